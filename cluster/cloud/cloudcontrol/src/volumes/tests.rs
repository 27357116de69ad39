use super::*;
use crate::fixtures::{instance, node, steps};
use cloud::{Attachment, AttachmentState};
use rt::time::Timestamp;
use serde_json::{Value, from_value, json};

fn check(caches: &Caches, listing: &Listing, seconds: u64) -> String {
    steps(&mut Volumes::new(Timing::default(), 7), caches, listing, seconds)
}

fn class(name: &str, parameters: &Value) -> StorageClass {
    let metadata = json!({"name": name, "annotations": {DEFAULT_CLASS[0]: "true"}});
    from_value(json!({"metadata": metadata, "provisioner": DRIVER, "parameters": parameters})).unwrap()
}

fn cluster() -> Caches {
    Caches::new().with(class(GP3, &json!({}))).with(node("i-1"))
}

/// Returns a claim whose provisioning has begun.
fn claim(mode: &str) -> Claim {
    let annotations = json!({"volume.kubernetes.io/storage-provisioner": DRIVER, "ebs.seaworthy.dev/attempt": "b/0"});
    let metadata =
        json!({"namespace": "shop", "name": "db", "uid": "u", "annotations": annotations, "finalizers": [FINALIZER]});
    let spec =
        json!({"storageClassName": GP3, "accessModes": [mode], "resources": {"requests": {"storage": "1100Mi"}}});
    from_value(json!({"metadata": metadata, "spec": spec})).unwrap()
}

fn released(name: &str, policy: &str) -> PersistentVolume {
    let annotations = json!({volume::PROVISIONED_BY: DRIVER});
    let metadata = json!({"name": name, "uid": "v", "annotations": annotations, "finalizers": [FINALIZER]});
    let claim = json!({"namespace": "shop", "name": "db", "uid": "u"});
    let csi = json!({"driver": DRIVER, "volumeHandle": "vol-1"});
    let spec = json!({"csi": csi, "claimRef": claim, "persistentVolumeReclaimPolicy": policy});
    from_value(json!({"metadata": metadata, "spec": spec, "status": {"phase": "Released"}})).unwrap()
}

fn listing(held: Option<(&str, AttachmentState)>) -> Listing {
    let since = Timestamp { unix_ns: 0 };
    let volume = Volume {
        id: "vol-1".to_owned(),
        state: if held.is_some() { VolumeState::InUse } else { VolumeState::Available },
        zone: "a".to_owned(),
        size_gib: 2,
        created: since,
        attachment: held.map(|(id, state)| Attachment { instance: id.to_owned(), device: String::new(), state, since }),
        tags: [(tags::UID.to_owned(), "u".to_owned())].into(),
    };
    Listing { volumes: [(volume.id.clone(), volume)].into(), instances: vec![instance("i-1")], ..Listing::default() }
}

#[test]
fn the_class_replaces_local_path_as_the_default() {
    let local = class("local-path", &json!({}));
    assert_eq!(check(&Caches::new().with(local.clone()), &Listing::default(), 0), "create storageclasses gp3");
    assert_eq!(check(&cluster().with(local), &Listing::default(), 0), "patch storageclasses local-path");
}

#[test]
fn a_claim_gets_a_volume_in_its_recorded_zone_or_a_reason() {
    let with =
        |parameters, mode| check(&cluster().with(class(GP3, &parameters)).with(claim(mode)), &Listing::default(), 0);
    let created = with(json!({"type": "io2", "iops": "500"}), "ReadWriteOnce");
    assert!(created.contains("token: u-0, zone: b, size_gib: 2, volume_type: io2, iops: Some(500)"), "{created}");
    assert!(
        with(json!({"iops": "many"}), "ReadWriteOnce").starts_with("The StorageClass gp3 has the parameter iops: many")
    );
    assert!(with(json!({}), "ReadWriteMany").starts_with("An EBS volume has one node"));
    assert_eq!(check(&cluster().with(claim("ReadWriteOnce")), &listing(None), 0), "create persistentvolumes pvc-u");
}

#[test]
fn a_claim_deleted_early_waits_for_its_volume_to_be_listed() {
    let mut deleted = claim("ReadWriteOnce");
    deleted.metadata.deletion_timestamp = Some(seconds(api::Timestamp::UNIX_EPOCH));
    let caches = cluster().with(deleted);
    assert_eq!(
        [119, 120].map(|it| check(&caches, &Listing::default(), it)),
        ["", "patch persistentvolumeclaims shop/db"]
    );
    assert_eq!(check(&caches, &listing(None), 120), "DeleteVolume { volume: vol-1 }");
}

#[test]
fn a_volume_is_deleted_only_if_all_of_its_objects_say_so() {
    let (delete, retain) = (released("one", "Delete"), released("two", "Retain"));
    assert_eq!(check(&cluster(), &listing(None), 9000), "");
    assert_eq!(check(&cluster().with(retain.clone()), &listing(None), 9000), "");
    let caches = cluster().with(delete);
    assert_eq!(check(&caches, &listing(None), 0), "DeleteVolume { volume: vol-1 }");
    assert_eq!(check(&caches, &Listing::default(), 9000), not_listed("vol-1"));
    assert!(check(&caches.with(retain), &listing(None), 0).starts_with("The PersistentVolume two also uses vol-1"));
}

const DELETE: &str = "DeleteVolume { volume: vol-1 }";
const MARK: &str = "ebs.seaworthy.dev/original";

#[test]
fn a_volume_of_another_claim_stays() {
    let deletes = |name, tags: &[(&str, &str)]| {
        let mut listing = listing(None);
        listing.volumes.get_mut("vol-1").unwrap().tags = tags.iter().map(|it| (it.0.into(), it.1.into())).collect();
        let planned = check(&cluster().with(released(name, "Delete")), &listing, 0);
        assert!(planned == DELETE || planned.ends_with("set its tag seaworthy.dev/claim to shop/db"), "{planned}");
        planned == DELETE
    };
    let of_namesake = [(tags::UID, "earlier"), (tags::CLAIM, "shop/db")];
    assert!(!deletes("one", &of_namesake) && !deletes("one", &[(tags::CLAIM, "shop/logs")]) && !deletes("one", &[]));
    assert!(deletes("pvc-earlier", &of_namesake) && deletes("one", &[(tags::CLAIM, "shop/db")]));
}

#[test]
fn a_restored_or_copied_object_deletes_no_volume() {
    let marked = |mark| {
        let mut persistent = released("one", "Delete");
        annotate(&mut persistent.metadata, MARK, mark);
        cluster().with(persistent)
    };
    assert_eq!(check(&marked("7/v"), &listing(None), 0), DELETE);
    let bound: Claim = from_value(json!({"metadata": {"namespace": "shop", "name": "db", "uid": "u"}})).unwrap();
    assert_eq!(check(&marked("7/v").with(bound.clone()), &listing(None), 0), "");
    for mark in ["6/v", "7/saved"] {
        assert!(check(&marked(mark), &listing(None), 9000).ends_with(&format!("annotate pv one {MARK}-`")));
        assert_eq!(check(&marked(mark).with(bound.clone()), &listing(None), 0), "patch persistentvolumes one");
    }
    for (mark, expected) in [("7/u", DELETE), ("6/u", "patch persistentvolumeclaims shop/db")] {
        let mut deleted = claim("ReadWriteOnce");
        deleted.metadata.deletion_timestamp = Some(seconds(api::Timestamp::UNIX_EPOCH));
        annotate(&mut deleted.metadata, MARK, mark);
        assert_eq!(check(&cluster().with(deleted), &listing(None), 0), expected);
    }
}

#[test]
fn a_claim_from_before_its_provisioning_gets_its_volume_back() {
    let mut restored = claim("ReadWriteOnce");
    restored.metadata.finalizers = None;
    assert_eq!(check(&cluster().with(restored), &listing(None), 0), "create persistentvolumes pvc-u");
}

#[test]
fn a_claim_that_misses_its_reserved_volume_gets_no_empty_one() {
    let (mut reserved, claim) = (released("restored", "Delete"), claim("ReadWriteOnce"));
    reserved.spec.as_mut().unwrap().claim_ref.as_mut().unwrap().uid = None;
    let planned = check(&cluster().with(reserved).with(claim), &Listing::default(), 0);
    assert!(planned.starts_with("The PersistentVolume restored is reserved for this claim, but does not"), "{planned}");
}

#[test]
fn stuck_and_dangling_attachments_are_undone_unless_the_volume_may_be_in_use() {
    const DETACH: &str = "DetachVolume { volume: vol-1, instance: i-1 }";
    let (caches, attached) =
        (cluster().with(released("one", "Retain")), listing(Some(("i-1", AttachmentState::Attached))));
    assert_eq!(check(&caches, &attached, 0), DETACH);
    assert_eq!(check(&caches, &listing(Some(("i-rescue", AttachmentState::Attached))), 9000), "");
    let mut user = node("i-1");
    user.status.as_mut().unwrap().volumes_in_use = Some(vec![format!("kubernetes.io/csi/{DRIVER}^vol-1")]);
    assert_eq!(check(&caches.clone().with(user), &attached, 9000), "");
    let spec = json!({"attacher": DRIVER, "nodeName": "i-1", "source": {"persistentVolumeName": "one"}});
    let wanted = json!({"metadata": {"name": "a", "finalizers": [FINALIZER]}, "spec": spec});
    let caches = caches.with(from_value::<VolumeAttachment>(wanted).unwrap());
    let stuck = listing(Some(("i-1", AttachmentState::Attaching)));
    assert_eq!([89, 90].map(|seconds| check(&caches, &stuck, seconds).ends_with(DETACH)), [false, true]);
}
