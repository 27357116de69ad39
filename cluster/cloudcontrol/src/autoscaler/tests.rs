use super::*;
use crate::fixtures::{group, local_volume, node, pod, steps, tainted};
use serde_json::{from_value, json};

fn listing(groups: Vec<Group>) -> Listing {
    let size = InstanceType { name: "large".to_owned(), cpus: 4, memory_mib: 16_384, architecture: "amd64".to_owned() };
    Listing { groups, types: [(size.name.clone(), size)].into(), ..Listing::default() }
}

fn autoscaler() -> Autoscaler {
    Autoscaler::new(Timing::default(), Profiles::default(), true)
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
    let told = |memory: &str| {
        let mut pod = json!(pod("x", "1", json!({})));
        pod["spec"]["containers"][0]["resources"]["requests"]["memory"] = memory.into();
        check(&Caches::new().with(from_value::<api::core::v1::Pod>(pod).unwrap()), vec![group("a", &[])], 0)
    };
    // Of 16 GiB the kernel leaves 14.7, and the node reserves a tenth of that.
    assert_eq!(told("13Gi"), resized("a", 1));
    assert!(told("14Gi").contains("Insufficient memory"));
}

#[test]
fn requested_nodes_count_even_if_the_listing_is_stale() {
    let (caches, mut autoscaler) = (Caches::new().with(pod("x", "3", json!({}))), autoscaler());
    autoscaler.answered(&Change::SetDesiredCapacity { group: "b".to_owned(), desired: 1 }, None, Duration::ZERO);
    assert_eq!(steps(&mut autoscaler, &caches, &listing(vec![group("a", &[]), group("b", &[])]), 60), "");
}

#[test]
fn a_pod_that_no_group_can_hold_is_told_why() {
    let tags = [(format!("{}gpu", cloud::tags::NODE_TAINT), "yes:NoSchedule".to_owned())].into();
    let groups = vec![group("a", &[]), Group { tags, ..group("b", &[]) }, Group { max: 0, ..group("c", &[]) }];
    let told = check(&Caches::new().with(pod("x", "5", json!({}))), groups, 0);
    let reasons = ["a: Insufficient cpu", "b: node(s) had untolerated taint", "c: it has its maximum size"];
    assert!(reasons.iter().all(|reason| told.contains(reason)), "{told}");
}

#[test]
fn a_zone_without_the_instance_type_is_reported_and_passed_over() {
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
fn a_little_used_node_goes_unless_something_holds_it() {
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
}
