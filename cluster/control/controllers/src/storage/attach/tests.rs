use super::*;
use crate::fake::{Fake, both_clocks};
use serde_json::{Value, json};

const NAME: &str = "kubernetes.io/csi/disks^h";

struct Fixture(Fake, AttachDetach);

impl Fixture {
    /// Returns a cluster whose pod `a` on the node `n1` uses a volume with this access mode.
    fn new(mode: &str) -> Self {
        let mut fake = Fake::new();
        let size = json!({"storage": "1Gi"});
        let source = json!({"driver": "disks", "volumeHandle": "h"});
        let spec = json!({
            "accessModes": [mode],
            "capacity": size,
            "csi": source,
            "claimRef": {"namespace": "d", "name": "c"},
        });
        fake.create::<PersistentVolume>("v", json!({"spec": spec}));
        let spec = json!({"accessModes": [mode], "resources": {"requests": size}, "volumeName": "v"});
        fake.create::<Claim>("c", json!({"metadata": {"annotations": {volume::BIND_COMPLETED: "yes"}}, "spec": spec}));
        ["n1", "n2"].iter().for_each(|node| fake.create::<Node>(node, json!({})));
        let mut scene = Fixture(fake, AttachDetach::default());
        scene.add_pod("a", "n1");
        assert_eq!(scene.settle(), "n1");
        scene.report("True", json!([NAME]));
        scene
    }

    fn add_pod(&mut self, name: &str, node: &str) {
        let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": "c"}}]);
        let spec = json!({"nodeName": node, "volumes": volumes, "containers": [{"name": "c", "image": "v1"}]});
        self.0.create::<Pod>(name, json!({"spec": spec}));
    }

    /// Reports the status of `n1` as its agent would.
    fn report(&mut self, ready: &str, in_use: Value) {
        let status = json!({"conditions": [{"type": "Ready", "status": ready}], "volumesInUse": in_use});
        self.0.patch::<Node>("n1", &json!({"status": status}));
    }

    /// Replaces the pod by one on `n2`.
    fn moved(mut self) -> Self {
        self.0.remove::<Pod>("d", "a");
        self.add_pod("b", "n2");
        assert_eq!(self.settle(), "n1");
        self
    }

    fn plan(&mut self) -> Plan {
        self.1.reconcile(&self.0.caches, &Key::new("disks", "h"), both_clocks(self.0.now))
    }

    /// Runs the controller and an attacher. Returns the nodes whose status lists the volume.
    fn settle(&mut self) -> String {
        for _ in 0..4 {
            let plan = self.plan();
            self.0.perform(&plan).unwrap();
            for name in self.0.names::<VolumeAttachment>() {
                self.0.patch::<VolumeAttachment>(&name, &json!({"status": {"attached": true}}));
            }
        }
        assert!(self.plan().is_empty());
        let nodes: Vec<_> =
            self.0.caches.all::<Node>().filter(|it| !attached(it).is_empty()).map(|it| it.name()).collect();
        nodes.join(" ")
    }
}

#[test]
fn a_volume_moves_only_after_its_node_has_released_it() {
    let mut scene = Fixture::new("ReadWriteOnce");
    scene.add_pod("b", "n2");
    assert_eq!(
        scene.plan().notes[0].message,
        r#"Multi-Attach error for volume "v" Volume is already used by pod(s) a"#
    );
    scene.0.remove::<Pod>("d", "a");
    assert_eq!(scene.settle(), "n1");
    scene.0.wait(1000);
    assert_eq!(scene.settle(), "n1", "a ready node is never forced");
    let attachment = scene.0.names::<VolumeAttachment>().remove(0);
    scene.0.patch::<VolumeAttachment>(&attachment, &json!({"metadata": {"finalizers": ["attacher/disks"]}}));
    scene.report("True", json!([]));
    assert_eq!(scene.settle(), "", "the attacher has not detached it yet");
    scene.0.remove::<VolumeAttachment>("", &attachment);
    assert_eq!(scene.settle(), "n2");
}

#[test]
fn a_shared_volume_is_attached_to_every_node_that_wants_it() {
    let mut scene = Fixture::new("ReadWriteMany");
    scene.add_pod("b", "n2");
    assert_eq!(scene.settle(), "n1 n2");
}

#[test]
fn a_node_that_takes_a_volume_back_keeps_it() {
    let mut scene = Fixture::new("ReadWriteOnce").moved();
    scene.report("True", json!([]));
    let stale = scene.plan();
    scene.report("True", json!([NAME]));
    assert!(scene.0.perform(&stale).is_err());
    assert_eq!(scene.settle(), "n1");
}

#[test]
fn a_lost_node_keeps_a_volume_for_six_minutes() {
    let mut scene = Fixture::new("ReadWriteOnce").moved();
    scene.report("Unknown", json!([NAME]));
    scene.0.wait(359);
    assert_eq!(scene.plan().requeue_after, Some(Duration::from_secs(1)));
    assert_eq!(scene.settle(), "n1");
    scene.0.wait(1);
    assert_eq!(scene.settle(), "n2");
}

#[test]
fn a_node_that_registers_again_releases_a_volume_that_was_deleted_meanwhile() {
    let mut scene = Fixture::new("ReadWriteOnce");
    scene.0.remove::<Node>("", "n1");
    scene.0.remove::<Pod>("d", "a");
    scene.0.remove::<PersistentVolume>("", "v");
    assert_eq!(scene.plan().requeue_after, Some(NODE_CHECK_INTERVAL));
    scene.0.create::<Node>("n1", json!({}));
    scene.settle();
    assert!(scene.0.names::<VolumeAttachment>().is_empty());
}

#[test]
fn a_node_that_is_out_of_service_loses_a_volume_at_once() {
    let mut scene = Fixture::new("ReadWriteOnce").moved();
    scene.0.patch::<Node>("n1", &json!({"spec": {"taints": [{"key": OUT_OF_SERVICE, "effect": "NoExecute"}]}}));
    assert_eq!(scene.settle(), "n2");
}

#[test]
fn a_driver_that_needs_no_attachment_gets_none() {
    let mut scene = Fixture::new("ReadWriteMany");
    scene.0.create::<CSIDriver>("disks", json!({"spec": {"attachRequired": false}}));
    scene.add_pod("b", "n2");
    assert_eq!(scene.settle(), "n1");
}
