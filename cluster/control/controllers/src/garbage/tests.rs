//! Golden tests with a line per object, `kind/name < owner owner! ...`. A `!` marks a reference that blocks deletion.

use super::*;
use crate::fake::Fake;
use api::apps::v1::{Deployment, ReplicaSet};
use api::core::v1::{ConfigMap, Node, Pod};
use api::{ObjectExt, Timestamp};
use expect_test::{Expect, expect};
use std::time::Duration;

const DEPLOYMENT: &str = "d";
const REPLICA_SET: &str = "r";

/// Returns the kind of an object, which is the first letter of its name: `d`eployment, `r`eplicaset, `p`od,
/// `c`onfigmap, `n`ode.
fn kind_of(name: &str) -> (&'static str, &'static str) {
    match &name[..1] {
        DEPLOYMENT => ("apps/v1", "Deployment"),
        REPLICA_SET => ("apps/v1", "ReplicaSet"),
        "p" => ("v1", "Pod"),
        "n" => ("v1", "Node"),
        "x" => ("example.org/v1", "Thing"),
        _ => ("v1", "ConfigMap"),
    }
}

/// Parses an owner such as `r1!` or `other/r1`. Its UID is the name with `-uid`, or that of a former object for `r1?`.
fn owner(text: &str) -> OwnerReference {
    let blocks = text.ends_with('!');
    let former = text.ends_with('?');
    let name = text.trim_end_matches(['!', '?']);
    let (api_version, kind) = kind_of(name);
    OwnerReference {
        api_version: api_version.to_owned(),
        kind: kind.to_owned(),
        name: name.to_owned(),
        uid: if former { format!("{name}-former") } else { format!("{name}-uid") },
        block_owner_deletion: blocks.then_some(true),
        controller: None,
    }
}

/// Parses and stores `namespace/name < owners`. A flag after the name, `[foregroundDeletion]` or `[orphan]`, says that
/// the object is being deleted with this finalizer.
fn put(fake: &mut Fake, line: &str) {
    let (head, owners) = line.split_once('<').unwrap_or((line, ""));
    let mut head = head.split_whitespace();
    let path = head.next().unwrap();
    let (namespace, name) = path.split_once('/').unwrap_or(("default", path));
    let flag = head.next().map(|flag| flag.trim_matches(['[', ']']).to_owned());
    let owners: Vec<OwnerReference> = owners.split_whitespace().map(owner).collect();
    let is_node = name.starts_with('n');
    let metadata = ObjectMeta {
        name: Some(name.to_owned()),
        namespace: (!is_node).then(|| namespace.to_owned()),
        uid: Some(format!("{name}-uid")),
        owner_references: (!owners.is_empty()).then_some(owners),
        deletion_timestamp: flag.as_ref().map(|_| api::Time(Timestamp::UNIX_EPOCH)),
        finalizers: flag.map(|flag| vec![flag]),
        ..ObjectMeta::default()
    };
    match &name[..1] {
        DEPLOYMENT => drop(fake.put(Deployment { metadata, ..Deployment::default() })),
        REPLICA_SET => drop(fake.put(ReplicaSet { metadata, ..ReplicaSet::default() })),
        "p" => drop(fake.put(Pod { metadata, ..Pod::default() })),
        "n" => drop(fake.put(Node { metadata, ..Node::default() })),
        _ => drop(fake.put(ConfigMap { metadata, ..ConfigMap::default() })),
    }
}

fn world(lines: &str) -> Fake {
    let mut fake = Fake::new();
    lines.lines().map(str::trim).filter(|line| !line.is_empty()).for_each(|line| put(&mut fake, line));
    fake
}

/// Returns the first plan that is not empty, in order of kinds and names, with the notes of all.
fn everything(caches: &Caches) -> Plan {
    let mut all = Plan::nothing();
    for resource in caches.resources() {
        for metadata in caches.metadata(resource) {
            let item = Item { resource, metadata };
            let next = reconcile(caches, &key_of(item), now());
            // One plan at a time, so that each sees the effects of the one before.
            if all.is_empty() {
                all.writes = next.writes;
            }
            all.notes.extend(next.notes);
        }
    }
    all
}

fn now() -> Now {
    Now { wall: Timestamp::UNIX_EPOCH, monotonic: Duration::ZERO }
}

/// Removes the pods that are being deleted, as their kubelets would.
fn end_pods(fake: &mut Fake) {
    let ended = fake.caches.all::<Pod>().filter(|pod| pod.is_terminating());
    let ended: Vec<(String, String)> = ended
        .filter(|pod| pod.metadata.finalizers.as_ref().is_none_or(Vec::is_empty))
        .map(|pod| (pod.namespace().to_owned(), pod.name().to_owned()))
        .collect();
    ended.iter().for_each(|(namespace, name)| fake.remove::<Pod>(namespace, name));
}

fn check(lines: &str, expect: Expect) -> Fake {
    let mut fake = world(lines);
    let mut log = Vec::new();
    for _ in 0..50 {
        let plan = everything(&fake.caches);
        if plan.is_empty() {
            break;
        }
        log.extend(plan.writes.iter().map(ToString::to_string));
        fake.perform(&plan).unwrap();
        end_pods(&mut fake);
    }
    assert!(everything(&fake.caches).is_empty(), "plans do not come to an end");
    expect.assert_eq(&log.join("\n"));
    fake
}

#[test]
fn objects_without_live_owners_are_deleted_top_down() {
    check(
        "
        r1 < d1!
        p1 < r1!
        p2 < r1!
        p3
        ",
        expect![[r#"
            delete replicasets default/r1
            delete pods default/p1
            delete pods default/p2"#]],
    );
}

#[test]
fn an_object_with_a_live_owner_is_kept() {
    check("d1\nr1 < d1!\np1 < r1!\nn1\nc1 < n1", expect![""]);
}

#[test]
fn an_owner_of_the_same_name_but_another_uid_is_no_owner() {
    check("r1\np1 < r1?", expect!["delete pods default/p1"]);
}

#[test]
fn references_to_deleted_owners_are_removed_while_others_exist() {
    let fake = check("d1\nc1 < d1 d2", expect!["patch configmaps default/c1"]);
    let config = fake.caches.get::<ConfigMap>("default", "c1").unwrap();
    assert_eq!(config.owners().iter().map(|owner| owner.name.as_str()).collect::<Vec<_>>(), ["d1"]);
}

#[test]
fn foreground_deletion_deletes_blocking_dependents_first() {
    check(
        "
        d1 [foregroundDeletion]
        r1 < d1!
        p1 < r1!
        c1 < d1
        ",
        expect![[r#"
            delete configmaps default/c1
            delete replicasets default/r1
            delete pods default/p1
            patch replicasets default/r1
            patch deployments default/d1"#]],
    );
}

#[test]
fn a_dependent_with_another_owner_does_not_block_foreground_deletion() {
    check(
        "d1 [foregroundDeletion]\nd2\nr1 < d1! d2",
        expect![[r#"
            patch replicasets default/r1
            patch deployments default/d1"#]],
    );
}

#[test]
fn foreground_deletion_of_a_cycle_terminates() {
    check(
        "
        c1 [foregroundDeletion] < c2!
        c2 < c1!
        ",
        expect![[r#"
            patch configmaps default/c2
            patch configmaps default/c1
            delete configmaps default/c2"#]],
    );
}

#[test]
fn orphans_lose_the_owner_and_stay() {
    let fake = check(
        "d1 [orphan]\nr1 < d1!\nr2 < d1!\np1 < r1",
        expect![[r#"
            patch replicasets default/r1
            patch replicasets default/r2
            patch deployments default/d1"#]],
    );
    assert!(fake.caches.get::<Deployment>("default", "d1").is_none());
    assert!(fake.caches.all::<ReplicaSet>().all(|set| set.owners().is_empty()));
}

#[test]
fn owners_in_the_wrong_namespace_delete_nothing_and_are_reported() {
    let fake = check("other/r1\np1 < r1\nn1 < r1", expect![""]);
    let notes = everything(&fake.caches).notes;
    let said: Vec<String> = notes.iter().map(|note| format!("{}: {}", note.reason, note.message)).collect();
    expect![[r#"
        OwnerRefInvalidNamespace: ownerRef [apps/v1/ReplicaSet, name: r1, uid: r1-uid] does not exist in namespace ""
        OwnerRefInvalidNamespace: ownerRef [apps/v1/ReplicaSet, name: r1, uid: r1-uid] does not exist in namespace "default""#]]
    .assert_eq(&said.join("\n"));
}

#[test]
fn deleting_an_owner_in_the_wrong_namespace_queues_its_dependents() {
    let before = world("other/r1\np1 < r1").caches;
    let resource = before.resource("apps", "ReplicaSet").unwrap();
    let metadata = before.metadata_of(resource, "other", "r1").unwrap();
    let mut after = before.clone();
    after.store_mut::<ReplicaSet>().remove("other", "r1");
    assert_eq!(affected_keys(&after, Item { resource, metadata }), [Key::new("default", "/Pod/p1")]);
}

#[test]
fn owners_of_unserved_kinds_are_assumed_to_exist() {
    check("p1 < x1\np2 < x1 r1", expect!["patch pods default/p2"]);
}

#[test]
fn dependents_of_a_deleted_owner_are_collected_after_its_kind_is_gone() {
    let mut caches = world("p1 < x1\np2 < x2\nn1 < x1\nn2 < x3").caches;
    caches.note_deleted_owner("default", "x1-uid");
    caches.note_deleted_owner("", "x3-uid");
    let keys = [("default", "/Pod/p1"), ("default", "/Pod/p2"), ("", "/Node/n1"), ("", "/Node/n2")];
    let deletes = keys.map(|(namespace, name)| reconcile(&caches, &Key::new(namespace, name), now()).writes.len());
    assert_eq!(deletes, [1, 0, 0, 1]);
}

#[test]
fn an_owner_of_an_unlisted_kind_is_checked_again() {
    let fake = world("d1\np1 < x1\np2 < d1");
    let delay = |name| reconcile(&fake.caches, &Key::new("default", &format!("/Pod/{name}")), now()).requeue_after;
    assert_eq!([delay("p1"), delay("p2")], [Some(lag::POLL), None]);
}

#[test]
fn a_stale_cache_causes_no_deletion() {
    // The cache of ReplicaSets is older than the pod, so the pod's owner may just not have arrived.
    let fake = world("p1 < r1");
    let mut stale = Caches::new();
    let pod = fake.caches.get::<Pod>("default", "p1").unwrap().clone();
    let version = pod.resource_version().parse::<i64>().unwrap();
    stale.store_mut::<Pod>().put(pod.clone());
    stale.store_mut::<Pod>().seen(version);
    stale.store_mut::<ReplicaSet>().seen(version - 1);
    let key = Key::new("default", "/Pod/p1");
    let plan = reconcile(&stale, &key, now());
    assert!(plan.is_empty() && plan.requeue_after.is_some());
    stale.store_mut::<ReplicaSet>().seen(version);
    let plan = reconcile(&stale, &key, now());
    expect![
        "[delete pods default/p1 Delete { uid: Some(\"p1-uid\"), resource_version: Some(\"2\"), grace_s: None, propagation: Some(Background) }]"
    ]
    .assert_eq(&format!("{:?}", plan.writes));
    // The cache is wrong, and the owner exists.
    let mut fake = world("p1 < r1");
    put(&mut fake, "r1");
    assert!(fake.perform(&plan).is_err());
    // Another owner was added since, so the delete, which names the old version, has to fail.
    let mut fake = world("p1 < r1");
    put(&mut fake, "r2");
    put(&mut fake, "p1 < r1 r2");
    assert!(fake.perform(&plan).is_err());
    assert!(!fake.caches.get::<Pod>("default", "p1").unwrap().is_terminating());
}

#[test]
fn finalizers_wait_until_all_dependents_are_known() {
    for flag in ["orphan", "foregroundDeletion"] {
        let fake = world(&format!("d1 [{flag}]"));
        let mut stale = fake.caches.clone();
        let key = Key::new("default", "apps/Deployment/d1");
        assert!(!reconcile(&stale, &key, now()).is_empty());
        *stale.store_mut::<ReplicaSet>() = client::cache::Store::default();
        let plan = reconcile(&stale, &key, now());
        assert!(plan.is_empty() && plan.requeue_after.is_some());
    }
}

#[test]
fn a_change_queues_deletion_candidates_and_waiting_owners() {
    let fake = world("d1\nr1 < d1!\np1 < r1!\nd2 [orphan]\nr2 < d2");
    let keys = |caches: &Caches, name: &str| {
        let (_, kind) = kind_of(name);
        let resource = caches.resources().find(|resource| resource.kind == kind).unwrap();
        let metadata = fake.caches.metadata_of(resource, "default", name).unwrap();
        let keys = affected_keys(caches, Item { resource, metadata });
        keys.iter().map(|key| key.name.clone()).collect::<Vec<_>>().join(" ")
    };
    // All owners exist.
    assert_eq!(keys(&fake.caches, "d1"), "");
    assert_eq!(keys(&fake.caches, "p1"), "");
    // `d2` orphans its dependents, so it needs to know when one changes.
    assert_eq!(keys(&fake.caches, "d2"), "apps/Deployment/d2 apps/ReplicaSet/r2");
    assert_eq!(keys(&fake.caches, "r2"), "apps/Deployment/d2");
    // The owner is gone.
    let mut after = fake.caches.clone();
    after.store_mut::<Deployment>().remove("default", "d1");
    assert_eq!(keys(&after, "d1"), "apps/ReplicaSet/r1");
}

/// Draws a number below `limit` from a sequence that is the same everywhere.
fn draw(state: &mut u64, limit: u64) -> u64 {
    *state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
    (*state >> 33) % limit
}

#[test]
fn exactly_the_objects_whose_owners_are_all_gone_are_deleted_in_any_graph() {
    for seed in 0..60 {
        let mut state = seed;
        let mut lines = String::new();
        let mut lives: Vec<bool> = Vec::new();
        for index in 0..12u64 {
            lines.push_str(&format!("c{index} <"));
            let count = draw(&mut state, 4);
            let mut alive = count == 0;
            for _ in 0..count {
                // The owner is an earlier object, or one that never existed.
                let owner = draw(&mut state, index + 2) as usize;
                alive |= lives.get(owner).copied().unwrap_or(false);
                let name = if owner < lives.len() { format!("c{owner}") } else { format!("c{}", 50 + owner) };
                lines.push_str(&format!(" {name}{}", if draw(&mut state, 2) == 0 { "!" } else { "" }));
            }
            lines.push('\n');
            lives.push(alive);
        }
        let mut fake = world(&lines);
        for _ in 0..100 {
            let plan = everything(&fake.caches);
            fake.perform(&plan).unwrap();
        }
        assert!(everything(&fake.caches).is_empty(), "{lines}");
        for (index, alive) in lives.iter().enumerate() {
            let exists = fake.caches.get::<ConfigMap>("default", &format!("c{index}")).is_some();
            assert_eq!(exists, *alive, "seed {seed}: c{index} of\n{lines}");
        }
    }
}

#[test]
fn the_name_of_an_owner_never_becomes_part_of_a_request() {
    let fake = world("p1\nc1 < p1/proxy/marker");
    let writes: Vec<String> = everything(&fake.caches).writes.iter().map(ToString::to_string).collect();
    assert!(matches!(&writes[..], [only] if only.contains("c1") && !only.contains("marker")), "{writes:?}");
}
