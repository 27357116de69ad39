use super::*;
use crate::fixtures::{group, local_volume, node, over_quota, pod, steps, tainted};
use serde_json::{from_value, json};

fn listing(groups: Vec<Group>) -> Listing {
    let types = [("large", 4), ("small", 2)].map(|(name, cpus)| {
        let (name, architecture) = (name.to_owned(), "amd64".to_owned());
        (name.clone(), InstanceType { name, cpus, memory_mib: 16_384, architecture, max_volumes: None })
    });
    Listing { groups, types: types.into(), ..Listing::default() }
}

fn autoscaler() -> Autoscaler {
    Autoscaler::new(Timing::default(), Profiles::default(), true, true)
}

fn check(caches: &Caches, groups: Vec<Group>, seconds: u64) -> String {
    steps(&mut autoscaler(), caches, &listing(groups), seconds)
}

fn resized(group: &str, desired: u32) -> String {
    format!("SetDesiredCapacity {{ group: {group}, desired: {desired} }}")
}

#[test]
fn a_group_grows_from_zero_by_the_nodes_that_pods_and_daemons_need() {
    let pending =
        |caches: Caches, name| caches.with(pod(name, "2", json!({"nodeSelector": {scheduler::node::ZONE: "b"}})));
    let (caches, groups) =
        (["x", "y", "z"].into_iter().fold(Caches::new(), pending), vec![group("a", &[]), group("b", &[])]);
    assert_eq!(check(&caches, groups.clone(), 0), resized("b", 2));
    let spec = json!({"containers": [{"name": "main", "resources": {"limits": {"cpu": "1"}}}]});
    let daemons = json!({"metadata": {"name": "logs"}, "spec": {"selector": {}, "template": {"spec": spec}}});
    assert_eq!(check(&caches.with(from_value::<DaemonSet>(daemons).unwrap()), groups, 0), resized("b", 3));
}

#[test]
fn an_empty_group_does_not_count_on_reserved_memory() {
    let outcome_for = |memory: &str| {
        let mut pod = json!(pod("x", "1", json!({})));
        pod["spec"]["containers"][0]["resources"]["requests"]["memory"] = memory.into();
        check(&Caches::new().with(from_value::<api::core::v1::Pod>(pod).unwrap()), vec![group("a", &[])], 0)
    };
    // Of 16 GiB the kernel leaves 14.7, and the node reserves a tenth of that.
    assert_eq!(outcome_for("13Gi"), resized("a", 1));
    assert!(outcome_for("14Gi").contains("Insufficient memory"));
}

#[test]
fn requested_nodes_count_even_if_the_listing_is_stale() {
    let (caches, mut autoscaler) = (Caches::new().with(pod("x", "3", json!({}))), autoscaler());
    autoscaler.record_outcome(&Change::SetDesiredCapacity { group: "b".to_owned(), desired: 1 }, None, Duration::ZERO);
    assert_eq!(steps(&mut autoscaler, &caches, &listing(vec![group("a", &[]), group("b", &[])]), 60), "");
}

#[test]
fn a_pod_that_fits_no_group_gets_a_warning() {
    let tags = [(format!("{}gpu", cloud::tags::NODE_TAINT), "yes:NoSchedule".to_owned())].into();
    let groups = vec![group("a", &[]), Group { tags, ..group("b", &[]) }, Group { max: 0, ..group("c", &[]) }];
    let outcome_for = check(&Caches::new().with(pod("x", "5", json!({}))), groups, 0);
    let reasons = ["a: Insufficient cpu", "b: node(s) had untolerated taint", "c: it has its maximum size"];
    assert!(reasons.iter().all(|reason| outcome_for.contains(reason)), "{outcome_for}");
}

#[test]
fn a_zone_without_the_instance_type_is_reported_and_skipped() {
    let error = Error::of_activity("large is not supported in your requested Availability Zone", "r-1".to_owned());
    let groups = vec![Group { desired: 1, ..group("a", &[]) }, group("b", &[])];
    let mut listing = Listing { failures: [("a".to_owned(), error.clone())].into(), ..listing(groups) };
    let caches = Caches::new().with(pod("x", "3", json!({})));
    assert_eq!(steps(&mut autoscaler(), &caches, &listing, 10), "");
    let expected = [resized("a", 0), format!("The group a delivers no nodes: {error}"), resized("b", 1)];
    assert_eq!(steps(&mut autoscaler(), &caches, &listing, 30), expected.join("\n"));
    listing.groups.pop();
    assert!(steps(&mut autoscaler(), &caches, &listing, 30).ends_with(&format!("for the pod; a: {error}")));
}

#[test]
fn an_underutilized_node_is_removed_unless_pinned() {
    let on = |node: &str, cpu| pod(node, cpu, json!({"nodeName": node}));
    let base = || Caches::new().with(node("i-1")).with(node("i-2")).with(on("i-1", "1")).with(on("i-2", "2"));
    let groups = |min| vec![Group { min, ..group("a", &[("i-1", 2), ("i-2", 2)]) }];
    assert_eq!([599, 600].map(|seconds| check(&base(), groups(0), seconds)), ["", "patch nodes i-1"]);
    assert_eq!(check(&base(), groups(2), 600), "");
    let budget = json!({"metadata": {"namespace": "shop", "name": "all"}, "spec": {"selector": {}}});
    let mut bare = on("i-1", "1");
    bare.metadata.owner_references = None;
    let held = [
        base().with(from_value::<PodDisruptionBudget>(budget).unwrap()),
        base().with(bare),
        base().with(local_volume("i-1")),
        base().with(pod("i-1", "1", json!({"nodeName": "i-1", "volumes": [{"name": "files", "emptyDir": {}}]}))),
        base().with(on("i-2", "3500m")),
    ];
    assert_eq!(held.map(|caches| check(&caches, groups(0), 600)), [""; 5]);
    let draining = base().with(tainted("i-1", nodes::DRAINING, "scale-down"));
    let planned = [60, 600].map(|seconds| check(&draining, groups(0), seconds));
    assert_eq!(planned, ["create pods/eviction shop/i-1", "patch nodes i-1"]);
}

#[test]
fn a_silent_machine_is_removed_unless_most_are_silent() {
    let (silent, groups) = (|id| Node { status: None, ..node(id) }, vec![group("a", &[("i-1", 2), ("i-2", 2)])]);
    let one = Caches::new().with(silent("i-1")).with(node("i-2")).with(pod("x", "3", json!({"nodeName": "i-2"})));
    assert_eq!(check(&one, groups.clone(), 900), "TerminateInstance { instance: i-1, decrement: true }");
    assert_eq!(check(&one.with(silent("i-2")), groups, 900), "");
}

#[test]
fn an_upgrade_gets_one_spare_machine() {
    let caches = Caches::new().with(node("i-1"));
    assert_eq!(check(&caches, vec![group("a", &[("i-1", 1)])], 0), resized("a", 2));
    assert_eq!(check(&caches, vec![Group { desired: 2, ..group("a", &[("i-1", 1)]) }], 0), "");
    let (caches, groups) = (caches.with(node("i-2")), vec![group("a", &[("i-1", 1)]), group("b", &[("i-2", 1)])]);
    assert_eq!(check(&caches, groups.clone(), 0), resized("a", 2));
    for server in [group("s", &[("i-s", 1)]), Group { desired: 1, ..group("s", &[]) }] {
        assert_eq!(
            steps(&mut autoscaler(), &caches, &Listing { servers: vec![server], ..listing(groups.clone()) }, 0),
            ""
        );
    }
}

/// Returns the steps of an upgrade after its spare has failed and was canceled.
fn without_spare(caches: &Caches, error: Error) -> String {
    let (mut autoscaler, old) = (autoscaler(), group("a", &[("i-1", 1)]));
    let failures: Failures = [("a".to_owned(), error)].into();
    let asked = Listing { failures: failures.clone(), ..listing(vec![Group { desired: 2, ..old.clone() }]) };
    assert!(steps(&mut autoscaler, caches, &asked, 30).starts_with(&resized("a", 1)));
    steps(&mut autoscaler, caches, &Listing { failures, ..listing(vec![old]) }, 40)
}

#[test]
fn an_upgrade_skips_the_spare_only_if_the_pods_will_find_room() {
    let failure = |message| Error::of_activity(message, "r-1".to_owned());
    let alone = Caches::new().with(node("i-1")).with(pod("x", "3", json!({"nodeName": "i-1"})));
    let roomy = alone.clone().with(node("i-2"));
    assert_eq!(without_spare(&alone, over_quota()), "patch nodes i-1");
    assert_eq!(without_spare(&alone, failure("There is no Spot capacity available")), "");
    assert_eq!(without_spare(&roomy, failure("There is no Spot capacity available")), "patch nodes i-1");
    assert_eq!(without_spare(&roomy, failure("The image id does not exist")), "");
    let budget = json!({"metadata": {"namespace": "shop", "name": "all"}, "spec": {"selector": {}}});
    assert_eq!(
        without_spare(&alone.clone().with(from_value::<PodDisruptionBudget>(budget).unwrap()), over_quota()),
        ""
    );
    assert!(without_spare(&alone.with(pod("y", "3", json!({}))), over_quota()).starts_with("No group can add"));
}

#[test]
fn a_successor_waits_for_the_quota_of_its_predecessor_and_nodes_yield_it_to_a_server() {
    let mut replacing = group("a", &[("i-1", 1)]);
    replacing.members[0].lifecycle = Lifecycle::Leaving;
    let mut listing = Listing { failures: [("a".to_owned(), over_quota())].into(), ..listing(vec![replacing]) };
    assert_eq!(steps(&mut autoscaler(), &Caches::new(), &listing, 299), "");
    listing.servers.push(Group { desired: 1, ..group("s", &[]) });
    assert!(steps(&mut autoscaler(), &Caches::new(), &listing, 0).starts_with(&resized("a", 0)));
}

#[test]
fn a_suspended_group_is_skipped() {
    let groups = vec![Group { launch_suspended: true, ..group("a", &[]) }, group("b", &[])];
    assert_eq!(check(&Caches::new().with(pod("x", "3", json!({}))), groups, 0), resized("b", 1));
}

#[test]
fn a_group_of_several_types_is_sized_by_the_smallest() {
    let mixed = Group { instance_types: vec!["large".to_owned(), "small".to_owned()], ..group("a", &[("i-1", 2)]) };
    let full = Caches::new().with(node("i-1")).with(pod("x", "4", json!({"nodeName": "i-1"})));
    let outcome_for = |cpu, spec| check(&full.clone().with(pod("y", cpu, spec)), vec![mixed.clone()], 0);
    assert_eq!(outcome_for("2", json!({})), resized("a", 2));
    assert!(outcome_for("3", json!({})).contains("Insufficient cpu"));
    let choosy =
        Caches::new().with(pod("y", "1", json!({"nodeSelector": {"node.kubernetes.io/instance-type": "small"}})));
    assert!(
        check(&choosy, vec![Group { members: Vec::new(), desired: 0, ..mixed }], 0).starts_with("No group can add")
    );
}

#[test]
fn empty_nodes_wait_for_their_release_together_but_leave_the_minimum() {
    let caches = |taint| Caches::new().with(tainted("i-1", nodes::DRAINING, taint)).with(node("i-2"));
    let groups = |min| vec![Group { min, ..group("a", &[("i-1", 2), ("i-2", 2)]) }];
    assert_eq!([0, 1].map(|min| check(&caches("scale-down"), groups(min), 600)), ["patch nodes i-2", ""]);
    let released = check(&caches("scale-down.deregistered"), groups(1), 0);
    assert_eq!(released, "TerminateInstance { instance: i-1, decrement: true }");
}
