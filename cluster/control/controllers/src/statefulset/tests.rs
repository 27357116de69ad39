use super::*;
use crate::fake::{Fake, with_image, workload};
use serde_json::{Value, json};

/// Runs controller and nodes in turns. Returns the controller's creates and deletes, with `|` between its turns.
fn rounds(fake: &mut Fake) -> String {
    let round = || {
        fake.run_pods();
        Some(fake.run::<StatefulSet>(&mut { ROW }, "db").replace("db-", "")).filter(|writes| !writes.is_empty())
    };
    std::iter::from_fn(round).take(50).collect::<Vec<_>>().join(" | ")
}

fn started(image: &str, fields: &Value) -> (Fake, String) {
    let mut fake = Fake::new();
    fake.create::<StatefulSet>("db", workload(image, fields));
    let writes = rounds(&mut fake);
    (fake, writes)
}

fn after(fake: &mut Fake, patch: &Value) -> String {
    fake.patch::<StatefulSet>("db", patch);
    rounds(fake)
}

#[test]
fn ordered_pods_start_upwards_and_are_updated_and_removed_downwards() {
    let (mut fake, writes) = started("v1", &json!({"replicas": 3, "ordinals": {"start": 9}}));
    assert_eq!(writes, "+9 | +10 | +11");
    assert_eq!(after(&mut fake, &with_image("v2")), "-11 | +11 | -10 | +10 | -9 | +9");
    assert_eq!(after(&mut fake, &json!({"spec": {"replicas": 1}})), "-11 | -10");
}

#[test]
fn parallel_pods_are_updated_within_max_unavailable_and_the_partition() {
    let strategy = json!({"rollingUpdate": {"maxUnavailable": "50%", "partition": 1}});
    let (mut fake, writes) =
        started("v1", &json!({"replicas": 4, "podManagementPolicy": "Parallel", "updateStrategy": strategy}));
    assert_eq!(writes, "+0 +1 +2 +3");
    assert_eq!(after(&mut fake, &with_image("v2")), "-3 -2 | +2 +3 | -1 | +1");
    fake.remove::<Pod>("d", "db-0");
    assert_eq!(rounds(&mut fake), "+0");
    assert_eq!(fake.read::<Pod>("db-0")["spec"]["containers"][0]["image"], "v1");
}

#[test]
fn a_broken_template_stops_at_one_pod_and_a_rollback_replaces_that() {
    let (mut fake, writes) = started("broken", &json!({"replicas": 2, "revisionHistoryLimit": 0}));
    assert_eq!(writes, "+0");
    assert_eq!(after(&mut fake, &with_image("v1")), "-0 | +0 | +1");
    assert_eq!(after(&mut fake, &with_image("broken")), "-1 | +1");
    assert_eq!(after(&mut fake, &with_image("v1")), "-1 | +1");
    assert_eq!(fake.caches.all::<ControllerRevision>().flat_map(|it| it.revision).collect::<Vec<_>>(), [4]);
}

#[test]
fn surplus_pods_of_a_broken_template_do_not_wait_for_each_other_once_it_is_fixed() {
    let (mut fake, _) = started("v1", &json!({"replicas": 3}));
    assert_eq!(after(&mut fake, &with_image("broken")), "-2 | +2");
    fake.remove::<Pod>("d", "db-1");
    assert_eq!(rounds(&mut fake), "+1");
    assert_eq!(after(&mut fake, &json!({"spec": {"replicas": 1}})), "");
    assert_eq!(after(&mut fake, &with_image("v2")), "-2 | -1 | -0 | +0");
}

#[test]
fn min_ready_seconds_and_on_delete_make_it_wait() {
    let (mut fake, writes) =
        started("v1", &json!({"replicas": 2, "minReadySeconds": 7, "updateStrategy": {"type": "OnDelete"}}));
    assert_eq!(writes, "+0");
    assert_eq!(fake.plan::<StatefulSet>(&mut { ROW }, "db").requeue_after.unwrap().as_secs(), 7);
    fake.wait(7);
    assert_eq!(rounds(&mut fake), "+1");
    fake.wait(7);
    assert_eq!(after(&mut fake, &with_image("v2")), "");
}

#[test]
fn the_retention_policy_decides_who_owns_a_claim() {
    let policy = |scaled, deleted| {
        json!({
            "persistentVolumeClaimRetentionPolicy": {"whenScaled": scaled, "whenDeleted": deleted},
        })
    };
    let owners = |fake: &Fake| {
        let claims = fake.caches.all::<PersistentVolumeClaim>();
        claims.map(|claim| claim.controller().map_or("-", |owner| &owner.name)).collect::<Vec<_>>().join(" ")
    };
    let (mut fake, _) = started(
        "v1",
        &json!({"replicas": 3, "volumeClaimTemplates": [{"metadata": {"name": "data"},
            "spec": {"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}}}]}),
    );
    assert_eq!(fake.read::<Pod>("db-1")["spec"]["volumes"][0]["persistentVolumeClaim"]["claimName"], "data-db-1");
    assert_eq!(owners(&fake), "- - -");
    after(&mut fake, &json!({"spec": policy("Retain", "Delete")}));
    after(&mut fake, &json!({"spec": {"replicas": 2}}));
    assert_eq!(owners(&fake), "db db db");
    after(&mut fake, &json!({"spec": policy("Delete", "Retain")}));
    after(&mut fake, &json!({"spec": {"replicas": 1}}));
    assert_eq!(owners(&fake), "- db-1 -");
    assert_eq!(after(&mut fake, &json!({"spec": {"replicas": 2}})), "", "its claim is about to be collected");
    let former = json!({"apiVersion": "apps/v1", "kind": "StatefulSet", "name": "db", "uid": "former"});
    fake.patch::<PersistentVolumeClaim>("data-db-1", &json!({"metadata": {"ownerReferences": [former]}}));
    assert_eq!(rounds(&mut fake), "", "so is that of a deleted set");
    fake.remove::<PersistentVolumeClaim>("d", "data-db-1");
    assert_eq!(rounds(&mut fake), "+1");
}

#[test]
fn a_huge_set_is_planned_in_bursts() {
    let mut fake = Fake::new();
    fake.create::<StatefulSet>("db", workload("v1", &json!({"replicas": i32::MAX, "podManagementPolicy": "Parallel"})));
    assert_eq!(fake.plan::<StatefulSet>(&mut { ROW }, "db").writes.len(), pod::burst());
}

fn set_ready(fake: &mut Fake, pod: &str, ready: &str, waiting: Option<&str>) {
    let container = json!({"name": "c", "state": {"waiting": {"reason": waiting}}});
    let status = json!({"conditions": [{"type": "Ready", "status": ready}], "containerStatuses": [container]});
    fake.patch::<Pod>(pod, &json!({"status": status}));
}

#[test]
fn a_bad_update_spares_the_pods_that_it_has_not_reached() {
    for policy in ["OrderedReady", "Parallel"] {
        let fields = json!({"replicas": 3, "podManagementPolicy": policy, "updateStrategy": {"type": "RollingUpdate"}});
        let (mut fake, _) = started("v1", &fields);
        assert_eq!(after(&mut fake, &with_image("broken")), "-2 | +2");
        set_ready(&mut fake, "db-0", "False", Some("CrashLoopBackOff"));
        assert_eq!(rounds(&mut fake), "");
        fake.remove::<Pod>("d", "db-0");
        assert_eq!(rounds(&mut fake), "+0");
        assert_eq!(fake.read::<Pod>("db-0")["spec"]["containers"][0]["image"], "v1");
        assert_eq!(after(&mut fake, &with_image("v2")), "-2 | +2 | -1 | +1 | -0 | +0");
    }
}

#[test]
fn a_crashing_pod_of_a_working_template_gets_no_untried_one_before_its_turn() {
    let (mut fake, _) = started("v1", &json!({"replicas": 2}));
    set_ready(&mut fake, "db-0", "False", Some("CrashLoopBackOff"));
    assert_eq!(after(&mut fake, &with_image("broken")), "");
    set_ready(&mut fake, "db-0", "True", None);
    assert_eq!(rounds(&mut fake), "-1 | +1");
}

#[test]
fn unready_parallel_pods_are_replaced_in_turn() {
    for (limit, unready, expected) in
        [(None, "012", "-2 | +2"), (None, "0", "-2 | +2"), (Some(1), "0", "-0 | +0"), (Some(2), "012", "-2 -1 | +1 +2")]
    {
        for waiting in [None, Some("CrashLoopBackOff")] {
            let rolling = limit.map(|limit| json!({"maxUnavailable": limit}));
            let strategy = json!({"type": "RollingUpdate", "rollingUpdate": rolling});
            let (mut fake, _) =
                started("v1", &json!({"replicas": 3, "podManagementPolicy": "Parallel", "updateStrategy": strategy}));
            unready.chars().for_each(|ordinal| set_ready(&mut fake, &format!("db-{ordinal}"), "False", waiting));
            assert_eq!(after(&mut fake, &with_image("broken")), expected, "{limit:?} {unready}");
        }
    }
}

#[test]
fn a_terminating_pod_is_available_while_it_is_ready() {
    let (mut fake, _) = started("v1", &json!({}));
    fake.patch::<StatefulSet>("db", &with_image("v2"));
    assert_eq!(fake.run::<StatefulSet>(&mut { ROW }, "db"), "-db-0");
    assert_eq!(fake.read::<StatefulSet>("db")["status"]["availableReplicas"], 1);
}

#[test]
fn a_claim_has_the_finalizers_of_its_template_and_keeps_another_controller() {
    let spec = json!({"accessModes": ["ReadWriteOnce"], "resources": {"requests": {"storage": "1Gi"}}});
    let templates = json!([{"metadata": {"name": "data", "finalizers": ["example.com/backup"]}, "spec": spec}]);
    let policy = json!({"whenDeleted": "Delete"});
    let (mut fake, _) =
        started("v1", &json!({"volumeClaimTemplates": templates, "persistentVolumeClaimRetentionPolicy": policy}));
    assert_eq!(fake.read::<PersistentVolumeClaim>("data-db-0")["metadata"]["finalizers"][0], "example.com/backup");
    let other = json!({"apiVersion": "example.com/v1", "kind": "Pool", "name": "p", "uid": "p", "controller": true});
    fake.patch::<PersistentVolumeClaim>("data-db-0", &json!({"metadata": {"ownerReferences": [other]}}));
    let plan = fake.plan::<StatefulSet>(&mut { ROW }, "db");
    assert_eq!((plan.writes.len(), plan.notes[0].reason), (0, "ConflictingController"));
}

#[test]
fn a_revision_restores_only_the_template_and_never_another_namespace() {
    let (mut fake, _) = started("v1", &json!({"replicas": 1, "updateStrategy": {"rollingUpdate": {"partition": 1}}}));
    let current = fake.names::<ControllerRevision>().remove(0);
    assert_eq!(after(&mut fake, &with_image("v2")), "");
    let elsewhere = json!({"namespace": "other", "name": "marker"});
    let template = json!({"metadata": elsewhere, "spec": {"priorityClassName": "edited"}});
    fake.patch::<ControllerRevision>(
        &current,
        &json!({"data": {"metadata": elsewhere, "spec": {"template": template}}}),
    );
    fake.remove::<Pod>("d", "db-0");
    assert_eq!(rounds(&mut fake), "+0");
    assert_eq!(fake.read::<Pod>("db-0")["spec"]["priorityClassName"], "edited");
    assert_eq!(fake.caches.all::<Pod>().map(|pod| pod.namespace()).collect::<Vec<_>>(), ["d"]);
}
