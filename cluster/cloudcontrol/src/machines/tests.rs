use super::*;
use crate::fixtures::{group, local_volume, node, pod, steps, tainted};
use serde_json::json;

fn check(caches: &Caches, listing: &Listing, seconds: u64) -> String {
    let ready_servers: Arc<ReadyServers> = Arc::new(|| Box::pin(async { None }));
    steps(&mut Machines { timing: Timing::default(), surges: true, ready_servers }, caches, listing, seconds)
}

fn running(servers: Vec<Group>, groups: Vec<Group>) -> Listing {
    let all = servers.iter().chain(&groups).flat_map(members);
    let states = all.map(|member| (member.id.clone(), Some(InstanceState::Running))).collect();
    Listing { states, ready_servers: Some(servers.len()), servers, groups }
}

#[test]
fn termination_counts_at_once_and_absence_only_for_a_long_silent_node() {
    let state = |state| Listing { states: [("i-1".to_owned(), state)].into(), ..Listing::default() };
    let [ready, silent] = [node("i-1"), Node { status: None, ..node("i-1") }].map(|node| Caches::new().with(node));
    assert_eq!(check(&ready, &state(Some(InstanceState::Terminated)), 0), "patch nodes i-1");
    assert_eq!(check(&silent, &state(Some(InstanceState::ShuttingDown)), 9000), "");
    assert_eq!(check(&ready, &state(None), 9000), "");
    assert_eq!([899, 900].map(|seconds| check(&silent, &state(None), seconds)), ["", "patch nodes i-1"]);
}

#[test]
fn a_node_cannot_stand_for_another_instance() {
    let posing = |name, id| Node { spec: node(id).spec, ..node(name) };
    let caches = Caches::new().with(node("i-1")).with(posing("i-2", "i-3")).with(posing("laptop", "i-1"));
    assert_eq!(nodes::by_instance(&caches), [("i-1", &node("i-1"))].into());
}

#[test]
fn a_terminated_node_goes_after_its_pods() {
    let (ready, none) = (tainted("i-1", OUT_OF_SERVICE, TERMINATED), Listing::default());
    assert_eq!(check(&Caches::new().with(ready.clone()), &none, 0), "update nodes/status i-1");
    let down = Caches::new().with(Node { status: None, ..ready });
    assert_eq!(check(&down, &none, 0), "delete nodes i-1");
    assert_eq!(check(&down.with(pod("web", "1", json!({"nodeName": "i-1"}))), &none, 0), "");
}

#[test]
fn a_spot_notice_taints_the_node_and_evicts_its_pods() {
    let (mut noticed, caches) = (node("i-1"), Caches::new().with(pod("web", "1", json!({"nodeName": "i-1"}))));
    controllers::fields::annotate(&mut noticed.metadata, SPOT_NOTICE, "noon");
    let nodes = [noticed, tainted("i-1", nodes::DRAINING, SPOT)];
    let planned = nodes.map(|node| check(&caches.clone().with(node), &Listing::default(), 0));
    assert_eq!(planned, ["patch nodes i-1", "create pods/eviction shop/web"]);
}

#[test]
fn servers_are_replaced_first_singly_and_only_while_all_are_ready() {
    let servers = vec![group("a", &[("i-a", 2)]), group("b", &[("i-b", 1)]), group("c", &[("i-c", 1)])];
    let healthy = || running(servers.clone(), vec![group("n", &[("i-1", 1), ("i-2", 2)])]);
    let caches = Caches::new().with(node("i-1")).with(node("i-2"));
    assert_eq!(check(&caches, &healthy(), 119), "");
    assert_eq!(check(&caches, &healthy(), 120), "TerminateInstance { instance: i-b, decrement: false }");
    let troubles: [fn(&mut Listing); 4] = [
        |it| it.ready_servers = None,
        |it| it.ready_servers = Some(2),
        |it| it.servers[1].members[0].lifecycle = cloud::Lifecycle::Leaving,
        |it| it.states.extend([("i-a".to_owned(), Some(InstanceState::ShuttingDown))]),
    ];
    for trouble in troubles {
        let mut listing = healthy();
        trouble(&mut listing);
        assert_eq!(
            check(&caches, &listing, 900),
            "The upgrade waits until all servers are ready; run `seaworthy status`"
        );
    }
}

#[test]
fn nodes_are_replaced_singly_once_the_new_template_has_given_a_ready_one() {
    let old = Caches::new().with(node("i-1")).with(node("i-2"));
    assert_eq!(check(&old, &running(vec![], vec![group("a", &[("i-1", 1), ("i-2", 1)])]), 120), "");
    let listing = running(vec![], vec![group("a", &[("i-1", 1), ("i-2", 1), ("i-3", 2)])]);
    assert_eq!(check(&old, &listing, 120), "");
    let proven = old.with(node("i-3"));
    assert_eq!(check(&proven, &listing, 120), "patch nodes i-1");
    let pinned = check(&proven.clone().with(local_volume("i-1")), &listing, 120);
    assert_eq!(pinned, "The machine holds the volume local; move its data and delete it\npatch nodes i-2");
    let draining = proven.with(tainted("i-2", nodes::DRAINING, UPGRADE));
    assert_eq!(check(&draining, &listing, 120), "TerminateInstance { instance: i-2, decrement: false }");
    let busy = draining.with(pod("web", "1", json!({"nodeName": "i-2"})));
    assert_eq!(check(&busy, &listing, 9000), "create pods/eviction shop/web");
}
