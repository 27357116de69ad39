//! StatefulSets, a DaemonSet, a ReplicaSet and an autoscaler.

use super::super::ask::{ApiWrite, MISSING_IMAGE};
use super::{
    DISK_DRIVER, NAMESPACE, POLICIES, QUEUE_LENGTH, Routine, change, create, create_pod, delete, draining, one_of,
    relabel_pod, volumes,
};
use api::volume::local_path;
use rt::random::Random;
use serde_json::{Value, json};

const IMAGES: [&str; 3] = ["hollow/web:1", "hollow/web:2", "hollow/web:3"];

/// Returns the part of a spec that sets the image.
fn with_image(name: &str, image: &str) -> Value {
    let container = draining(image);
    let pod = json!({"terminationGracePeriodSeconds": 3, "containers": [container]});
    json!({"selector": {"matchLabels": {"set": name}}, "template": {"metadata": {"labels": {"set": name}}, "spec": pod}})
}

fn draw_image(random: &mut Random) -> &'static str {
    if random.chance(300) { MISSING_IMAGE } else { one_of(random, &IMAGES) }
}

pub(super) fn stateful(random: &mut Random) -> Routine {
    fn partition(ordinal: u64) -> ApiWrite {
        change("statefulsets", "db", &json!({"updateStrategy": {"rollingUpdate": {"partition": ordinal}}}))
    }
    let action = |random: &mut Random| match random.below(14) {
        0..=2 => vec![change("statefulsets", "db", &json!({"replicas": random.below(5)}))],
        3..=6 => vec![change("statefulsets", "db", &with_image("db", draw_image(random)))],
        7..=8 => vec![ApiWrite::delete_pod(NAMESPACE, &format!("db-{}", random.below(3)))],
        9 => reset_replica(random),
        10 => vec![partition(random.below(3))],
        11 => vec![delete("statefulsets", "db", one_of(random, &POLICIES)), database(random)],
        _ => vec![database(random)],
    };
    let mut last = vec![change("statefulsets", "db", &with_image("db", IMAGES[0])), partition(0)];
    if random.chance(500) {
        last.extend(reset_replica(random));
    }
    Routine { first: vec![database(random)], action, pause_ms: 500..9_000, last }
}

/// Returns the requests that make a replica start again without its data.
fn reset_replica(random: &mut Random) -> Vec<ApiWrite> {
    let pod = format!("db-{}", random.below(3));
    vec![delete("persistentvolumeclaims", &format!("data-{pod}"), "Background"), ApiWrite::delete_pod(NAMESPACE, &pod)]
}

fn database(random: &mut Random) -> ApiWrite {
    let mut spec = with_image("db", IMAGES[0]);
    spec["replicas"] = 3.into();
    spec["minReadySeconds"] = one_of(random, &[0, 0, 2]).into();
    spec["revisionHistoryLimit"] = one_of(random, &[0, 10]).into();
    spec["podManagementPolicy"] = one_of(random, &["OrderedReady", "OrderedReady", "Parallel"]).into();
    if random.chance(700) {
        spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": volumes::claim("local-path")}]);
        for when in ["whenScaled", "whenDeleted"] {
            spec["persistentVolumeClaimRetentionPolicy"][when] = one_of(random, &["Retain", "Delete"]).into();
        }
    }
    create("statefulsets", "db", &spec)
}

/// Returns the routine of a StatefulSet whose storage class comes last. Until then its pod is pending, and its owner deletes its
/// claim in the hope that a new one does better.
pub(super) fn before_its_class() -> Routine {
    let mut spec = with_image("early", IMAGES[0]);
    spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": volumes::claim("late")}]);
    let class = json!({"metadata": {"name": "late"}, "provisioner": local_path::DRIVER, "volumeBindingMode": "WaitForFirstConsumer"});
    Routine {
        first: vec![create("statefulsets", "early", &spec)],
        action: |_| vec![delete("persistentvolumeclaims", "data-early-0", "Background")],
        pause_ms: 10_000..90_000,
        last: vec![ApiWrite::create_object("storageclasses", "", "late", class)],
    }
}

/// Returns the routine of a StatefulSet whose pods are replaced often, so that their disks move. Another disk serves two pods that
/// run once on different nodes, and stay after their end.
pub(super) fn on_disks() -> Routine {
    let class = json!({"metadata": {"name": "disks"}, "provisioner": DISK_DRIVER});
    let mut spec = with_image("vault", IMAGES[0]);
    spec["replicas"] = 2.into();
    spec["podManagementPolicy"] = "Parallel".into();
    spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": volumes::claim("disks")}]);
    spec["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let action = |random: &mut Random| {
        let pod = format!("vault-{}", random.below(2));
        vec![match random.below(10) {
            0..=4 => ApiWrite::delete_pod(NAMESPACE, &pod),
            5..=8 => ApiWrite::force_pod(NAMESPACE, &pod),
            _ => change("statefulsets", "vault", &json!({"replicas": random.range(1..3)})),
        }]
    };
    let first = vec![
        ApiWrite::create_object("storageclasses", "", "disks", class),
        create("statefulsets", "vault", &spec),
        create("persistentvolumeclaims", "archive", &volumes::claim("disks")),
        backup("n1"),
    ];
    Routine { first, action, pause_ms: 300..9_000, last: vec![backup("n2")] }
}

fn backup(node: &str) -> ApiWrite {
    let container =
        json!({"name": "main", "image": "hollow/job:1", "volumeMounts": [{"name": "data", "mountPath": "/data"}]});
    let volume = json!({"name": "data", "persistentVolumeClaim": {"claimName": "archive"}});
    let spec = json!({"restartPolicy": "Never", "nodeSelector": {"kubernetes.io/hostname": node}, "containers": [container], "volumes": [volume]});
    create_pod(&format!("backup-{node}"), &json!({"app": "backup"}), &spec)
}

/// Returns the routine of a ReplicaSet that is deleted without its pods. The next one adopts them, and one that was made by hand.
pub(super) fn orphaning() -> Routine {
    fn set() -> ApiWrite {
        let mut spec = with_image("nomads", IMAGES[0]);
        spec["replicas"] = 2.into();
        create("replicasets", "nomads", &spec)
    }
    let action = |random: &mut Random| {
        if random.chance(500) {
            return vec![set()];
        }
        if random.chance(300) {
            // The set releases the pod, or adopts it again.
            let labels = json!({"set": one_of(random, &["nomads", "settlers"])});
            return vec![relabel_pod(&format!("nomad-{}", random.below(4)), &labels)];
        }
        let deletion = delete("replicasets", "nomads", one_of(random, &["Orphan", "Orphan", "Background"]));
        let name = format!("nomad-{}", random.below(4));
        let mut pod = with_image("nomads", IMAGES[0])["template"].take();
        pod["metadata"]["name"] = name.as_str().into();
        vec![deletion, ApiWrite::create_object("pods", NAMESPACE, &name, pod)]
    };
    Routine { first: vec![set()], action, pause_ms: 500..5_000, last: vec![set()] }
}

fn daemon_set(random: &mut Random) -> ApiWrite {
    let (mut spec, surge) = (with_image("logs", IMAGES[0]), random.below(2));
    spec["updateStrategy"] = json!({"rollingUpdate": {"maxSurge": surge, "maxUnavailable": 1 - surge}});
    spec["minReadySeconds"] = one_of(random, &[0, 0, 2]).into();
    spec["revisionHistoryLimit"] = one_of(random, &[0, 10]).into();
    // As a network plug-in does, without which no node becomes ready.
    let early = json!([{"key": "node.kubernetes.io/not-ready", "operator": "Exists"}]);
    spec["template"]["spec"]["tolerations"] = json!(random.chance(500).then_some(early));
    create("daemonsets", "logs", &spec)
}

pub(super) fn daemons(random: &mut Random) -> Routine {
    let action = |random: &mut Random| {
        if random.chance(120) {
            return vec![delete("daemonsets", "logs", one_of(random, &POLICIES)), daemon_set(random)];
        }
        let mut spec = with_image("logs", draw_image(random));
        spec["template"]["spec"]["nodeSelector"] = json!(random.chance(250).then(|| json!({"example.com/rack": "a"})));
        vec![change("daemonsets", "logs", &spec)]
    };
    let last = vec![daemon_set(random), change("daemonsets", "logs", &with_image("logs", IMAGES[0]))];
    Routine { first: vec![daemon_set(random)], action, pause_ms: 1_000..20_000, last }
}

pub(super) fn autoscaled(random: &mut Random) -> Routine {
    const AUTOSCALERS: &str = "horizontalpodautoscalers";
    fn asking_for(replicas: u32) -> Value {
        let target = json!({"type": "AverageValue", "averageValue": (QUEUE_LENGTH / replicas).to_string()});
        json!({"metrics": [{"type": "External", "external": {"metric": {"name": "queue"}, "target": target}}]})
    }
    let mut spec = asking_for(2);
    spec["scaleTargetRef"] = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "elastic"});
    spec["maxReplicas"] = 3.into();
    spec["behavior"] = json!({"scaleDown": {"stabilizationWindowSeconds": one_of(random, &[0, 30, 90])}});
    Routine {
        first: vec![
            create("statefulsets", "elastic", &with_image("elastic", IMAGES[0])),
            create(AUTOSCALERS, "elastic", &spec),
        ],
        action: |random| vec![change(AUTOSCALERS, "elastic", &asking_for(one_of(random, &[1, 1, 4])))],
        pause_ms: 8_000..20_000,
        last: vec![delete(AUTOSCALERS, "elastic", "Background")],
    }
}
