//! Tests of whole cycles in a short notation: messages, sampling, ties, preemption.

use super::*;
use crate::cache::Cache;
use crate::nominated::Nominated;
use crate::testing::{node, pod, pod_in, selector};
use api::core::v1::Pod;
use api::meta::v1::Time;
use api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetSpec, PodDisruptionBudgetStatus};
use client::Caches;
use expect_test::{Expect, expect};
use std::collections::BTreeMap;

#[derive(Default)]
struct World {
    cache: Cache,
    caches: Caches,
    nominated: Nominated,
}

impl World {
    fn new(nodes: &[&str], pods: &[&str]) -> Self {
        let mut world = Self::default();
        nodes.iter().for_each(|text| drop(world.cache.put_node(node(text))));
        for text in pods {
            let pod = pod(text);
            if pod.node_name().is_empty() {
                let node = pod.nominated_node_name().to_owned();
                world.nominated.set(pod, &node);
            } else {
                world.cache.put_pod(pod);
            }
        }
        world.cache.settle();
        world
    }

    /// Adds a disruption budget for the pods with `app=NAME`.
    fn budget(mut self, name: &str, allowed: i32) -> Self {
        let mut budget = PodDisruptionBudget::default();
        budget.metadata.name = Some(name.to_owned());
        budget.metadata.namespace = Some("default".to_owned());
        let selector = Some(selector(&format!("app={name}")));
        budget.spec = Some(PodDisruptionBudgetSpec { selector, ..PodDisruptionBudgetSpec::default() });
        budget.status = Some(PodDisruptionBudgetStatus {
            disruptions_allowed: Some(allowed),
            ..PodDisruptionBudgetStatus::default()
        });
        self.caches = self.caches.with(budget);
        self
    }

    fn decide(&self, candidate: &str, input: CycleInput) -> (Decision, usize) {
        let view = View { cache: &self.cache, caches: &self.caches, nominated: &self.nominated };
        schedule_one(view, &pod(candidate), input)
    }

    fn decide_in(&self, profile: &str, candidate: &str) -> Decision {
        let view = View { cache: &self.cache, caches: &self.caches, nominated: &self.nominated };
        schedule_one(view, &pod_in(profile, candidate), CycleInput::default()).0
    }

    fn check(&self, candidate: &str, expected: Expect) {
        expected.assert_eq(&show(&self.decide(candidate, CycleInput::default()).0));
    }
}

fn show(decision: &Decision) -> String {
    let names = |pods: &[Arc<PodInfo>]| pods.iter().map(|it| it.name().to_owned()).collect::<Vec<_>>().join(" ");
    match decision {
        Decision::Bind(node) => format!("on {node}"),
        Decision::Fail(failure) => match &failure.nomination {
            Nomination::Keep => format!("{} (keep)", failure.message),
            Nomination::Clear => failure.message.clone(),
            Nomination::Preempt(it) => {
                let cleared = names(&it.no_longer_nominated);
                let cleared = if cleared.is_empty() { cleared } else { format!(", clear {cleared}") };
                format!("{} On {} without {}{cleared}", failure.message, it.node, names(&it.victims))
            }
        },
    }
}

#[test]
fn failure_messages_match_upstream() {
    World::new(&[], &[]).check("a", expect!["no nodes available to schedule pods"]);
    let nodes =
        ["n1 cpu=1", "n2 cpu=2", "n3 taint:x=y:NoSchedule", "n4 taint:x=y:NoSchedule", "n5 taint:x=y:NoSchedule"];
    World::new(&nodes, &["p on=n2 cpu=2"]).check(
        "a cpu=2",
        expect![
            "0/5 nodes are available: 2 Insufficient cpu, 3 node(s) had untolerated taint(s). preemption: 0/5 nodes are available: 1 No preemption victims found for incoming pod, 4 Preemption is not helpful for scheduling."
        ],
    );
    World::new(&nodes, &[]).check(
        "a cpu=3 never",
        expect![
            "0/5 nodes are available: 2 Insufficient cpu, 3 node(s) had untolerated taint(s). preemption: not eligible due to preemptionPolicy=Never. (keep)"
        ],
    );
    World::new(&["n1 cpu=1 mem=1Gi pods=1", "n2"], &["p on=n1 prio=5", "q on=n2 port=80"]).check(
        "a cpu=2 mem=2Gi port=80",
        expect![
            "0/2 nodes are available: 1 Insufficient cpu, 1 Insufficient memory, 1 Too many pods, 1 node(s) didn't have free ports for the requested pod ports. preemption: 0/2 nodes are available: 1 No preemption victims found for incoming pod, 1 Preemption is not helpful for scheduling."
        ],
    );
}

#[test]
fn a_missing_claim_is_named_instead_of_reasons_for_each_node() {
    World::new(&["n1", "n2"], &[]).check("a claim=data", expect![[r#"0/2 nodes are available: persistentvolumeclaim "data" not found. preemption: 0/2 nodes are available: 2 Preemption is not helpful for scheduling."#]]);
}

#[test]
fn only_the_nodes_that_an_affinity_names_are_examined() {
    let world = World::new(&["n1", "n2 cpu=1", "n3"], &[]);
    assert_eq!(world.decide("a require:name=n3", CycleInput::default()), (Decision::Bind("n3".into()), 1));
    assert_eq!(world.decide("a require:name=n3 require:zone=a", CycleInput::default()).1, 3);
    world.check(
        "a cpu=2 require:name=n2",
        expect![
            "0/3 nodes are available: 1 Insufficient cpu, 2 node(s) didn't satisfy plugin(s) [NodeAffinity]. preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling."
        ],
    );
    let (Decision::Fail(failure), _) = world.decide("a require:name=n4", CycleInput::default()) else {
        panic!("there is no such node")
    };
    assert_eq!(failure.rejectors, Plugins::only(Plugin::NodeAffinity));
}

#[test]
fn advice_is_about_the_node_that_came_closest() {
    let cases: [(&[&str], &[&str], &str); 17] = [
        (&[], &[], "a"),
        (&["n1 unschedulable"], &[], "a"),
        (&["n1 unschedulable", "n2 taint:secret=x:NoSchedule"], &[], "a"),
        (&["n1 taint:node.kubernetes.io/disk-pressure:NoSchedule"], &[], "a"),
        (&["n1 zone=a"], &[], "a require:zone=nowhere"),
        (&["n1"], &[], "a require:name=n2"),
        (&["n1"], &["p on=n1 port=80"], "a port=80"),
        (&["n1 cpu=1", "n2 unschedulable", "n3"], &["p on=n3 cpu=8 mem=16Gi"], "a cpu=2 mem=1Gi"),
        (&["n1 cpu=1"], &[], "a cpu=2"),
        (&["n1"], &[], "a gpu=1"),
        (&["n1 pods=0"], &[], "a"),
        (&["n1"], &[], "a claim=data"),
        (&["n1"], &[], "a spread:zone:1:hard:app=web"),
        (&["n1"], &[], "a near:host:app=db"),
        (&["n1"], &["p on=n1 label:app=db"], "a anti:host:app=db"),
        (&["n1"], &["p on=n1 cpu=8"], "a cpu=1 prio=1"),
        (&["n1"], &["p on=n1 cpu=8 preempted ending"], "a cpu=1 prio=1 nominated=n1"),
    ];
    let advice = |(nodes, pods, candidate)| match World::new(nodes, pods).decide(candidate, CycleInput::default()).0 {
        Decision::Fail(failure) => failure.advice + "\n",
        Decision::Bind(node) => panic!("{candidate} fits on {node}"),
    };
    expect![[r#"
        It would help to add a node to the cluster.
        It would help to uncordon node n1.
        It would help to remove the taints of node n2, or give the pod tolerations for them.
        It would help to repair node n1, which has the taint node.kubernetes.io/disk-pressure.
        It would help to label a node to match the pod's nodeSelector and node affinity, or relax them.
        It would help to add the node that the pod's node affinity names, or correct that name.
        It would help to choose another hostPort, remove the pod that uses it on node n1, or add a node.
        It would help to free cpu and memory on node n3, request less, or add a node.
        It would help to request less cpu, or add a node with more of it than node n1 has.
        It would help to add a node that offers example.com/gpu, or start its device plugin.
        It would help to remove a pod from node n1, which is at its limit of pods, or add a node.
        It would help to create the claim data.
        It would help to give node n1 the label topology.kubernetes.io/zone.
        It would help to start a pod that the pod's podAffinity selects, on a node with its topologyKey, or relax that affinity.
        It would help to add a node in another domain, or move the pod whose presence rules out node n1.
        Pods of lower priority are being evicted from node n1 to make room.
        Pods of lower priority are being evicted from node n1 to make room.
    "#]].assert_eq(&cases.map(advice).concat());
}

#[test]
fn a_profile_changes_filters_and_preemption() {
    let world = World::new(&["n1 zone=a taint:x:NoSchedule", "n2 zone=b"], &["p on=n2 cpu=8"]);
    let args = |name: &str, args: &str| format!("{{pluginConfig: [{{name: {name}, args: {{{args}}}}}]}}");
    let terms = "nodeSelectorTerms: [{matchExpressions: [{key: pool, operator: Exists}]}]";
    let added = format!("addedAffinity: {{requiredDuringSchedulingIgnoredDuringExecution: {{{terms}}}}}");
    let cases = [
        ("{plugins: {filter: {disabled: [{name: TaintToleration}]}}}", "a cpu=1"),
        ("{plugins: {postFilter: {disabled: [{name: DefaultPreemption}]}}}", "a cpu=1 prio=9"),
        (&args("NodeResourcesFit", "ignoredResourceGroups: [example.com]"), "a gpu=1"),
        (&args("NodeResourcesFit", "ignoredResources: [example.com/gpu]"), "a gpu=1"),
        (&args("NodeAffinity", &added), "a never"),
    ];
    let decided = cases.map(|(profile, candidate)| show(&world.decide_in(profile, candidate)) + "\n");
    expect![[r#"
        on n1
        0/2 nodes are available: 1 Insufficient cpu, 1 node(s) had untolerated taint(s).
        on n2
        on n2
        0/2 nodes are available: 1 node(s) didn't match scheduler-enforced node affinity, 1 node(s) had untolerated taint(s). preemption: not eligible due to preemptionPolicy=Never. (keep)
    "#]].assert_eq(&decided.concat());
}

#[test]
fn a_failure_records_the_rejecting_rules() {
    let world = World::new(&["n1 cpu=1", "n2 unschedulable"], &[]);
    let (Decision::Fail(failure), _) = world.decide("a cpu=2", CycleInput::default()) else {
        panic!("it fits nowhere")
    };
    expect!["{NodeUnschedulable, NodeResourcesFit}"].assert_eq(&format!("{:?}", failure.rejectors));
}

#[test]
fn ties_are_broken_uniformly() {
    let world = World::new(&["n1", "n2", "n3", "n4 cpu=1m"], &[]);
    let mut picked: BTreeMap<String, usize> = BTreeMap::new();
    for i in 0..300_u64 {
        let input = CycleInput { start: 0, draw: (u64::MAX / 300) * i + 1000 };
        *picked.entry(show(&world.decide("a cpu=1", input).0)).or_default() += 1;
    }
    expect![[r#"{"on n1": 100, "on n2": 100, "on n3": 100}"#]].assert_eq(&format!("{picked:?}"));
}

#[test]
fn large_clusters_are_sampled_and_the_next_cycle_continues_after_the_sample() {
    assert_eq!(
        [5, 99, 100, 250, 1000, 5000, 20_000].map(|nodes| feasible_nodes_to_find(nodes, 0)),
        [5, 99, 100, 120, 420, 500, 1000]
    );
    assert_eq!([99, 500, 5000].map(|nodes| feasible_nodes_to_find(nodes, 3)), [99, 100, 150]);
    let names: Vec<String> = (0..300).map(|i| format!("n{i:03}")).collect();
    let world = World::new(&names.iter().map(String::as_str).collect::<Vec<_>>(), &[]);
    let (_, first) = world.decide("a", CycleInput::default());
    assert_eq!(first, 144);
    let (decision, second) = world.decide("a", CycleInput { start: first, draw: 0 });
    assert_eq!((show(&decision), second), ("on n144".to_owned(), 144));
}

#[test]
fn a_nomination_keeps_out_pods_of_lower_priority() {
    let nominated = ["big cpu=6 prio=5 nominated=n1"];
    World::new(&["n1"], &nominated).check(
        "a cpu=3 prio=4",
        expect![
            "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: 1 No preemption victims found for incoming pod."
        ],
    );
    World::new(&["n1"], &nominated).check("a cpu=3 prio=6", expect!["on n1"]);
    World::new(&["n1"], &nominated).check("big cpu=6 prio=5 nominated=n1", expect!["on n1"]);
    // A nominated pod is not there yet, so it does not satisfy affinity.
    World::new(&["n1"], &["big prio=5 label:app=db nominated=n1"]).check(
        "a near:host:app=db",
        expect![
            "0/1 nodes are available: 1 node(s) didn't match pod affinity rules. preemption: 0/1 nodes are available: 1 Preemption is not helpful for scheduling."
        ],
    );
}

#[test]
fn preempts_the_fewest_and_least_important_pods() {
    let pods =
        ["low1 on=n1 cpu=3 prio=1", "low2 on=n1 cpu=3 prio=2", "mid on=n2 cpu=6 prio=3", "top on=n3 cpu=6 prio=9"];
    let world = World::new(&["n1", "n2", "n3"], &pods);
    world.check("a cpu=4 prio=5", expect!["0/3 nodes are available: 3 Insufficient cpu. On n1 without low1"]);
    world.check("a cpu=6 prio=5", expect!["0/3 nodes are available: 3 Insufficient cpu. On n1 without low2 low1"]);
    world.check(
        "a cpu=8 prio=2",
        expect![
            "0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available: 1 Insufficient cpu, 2 No preemption victims found for incoming pod."
        ],
    );
    world.check(
        "a cpu=4 prio=5 never",
        expect![
            "0/3 nodes are available: 3 Insufficient cpu. preemption: not eligible due to preemptionPolicy=Never. (keep)"
        ],
    );
    world.check(
        "a cpu=9 prio=5",
        expect![
            "0/3 nodes are available: 3 Insufficient cpu. preemption: 0/3 nodes are available: 3 Preemption is not helpful for scheduling."
        ],
    );
}

#[test]
fn spares_pods_whose_budget_is_exhausted() {
    let pods = ["web on=n1 cpu=4 prio=1 label:app=web", "db on=n1 cpu=4 prio=2 label:app=db", "big on=n2 cpu=8 prio=4"];
    World::new(&["n1"], &pods)
        .check("a cpu=4 prio=5", expect!["0/1 nodes are available: 1 Insufficient cpu. On n1 without web"]);
    World::new(&["n1"], &pods)
        .budget("web", 0)
        .check("a cpu=4 prio=5", expect!["0/1 nodes are available: 1 Insufficient cpu. On n1 without db"]);
    World::new(&["n1"], &pods)
        .budget("web", 1)
        .check("a cpu=4 prio=5", expect!["0/1 nodes are available: 1 Insufficient cpu. On n1 without web"]);
    // Fewer violated budgets matter more than lower priority.
    World::new(&["n1", "n2"], &pods)
        .budget("web", 0)
        .budget("db", 0)
        .check("a cpu=4 prio=5", expect!["0/2 nodes are available: 2 Insufficient cpu. On n2 without big"]);
}

#[test]
fn prefers_fewer_victims_then_the_youngest() {
    let nodes = ["n1", "n2", "n3"];
    let many = ["a1 on=n1 cpu=4 prio=1", "a2 on=n1 cpu=4 prio=1", "b on=n2 cpu=8 prio=1", "c on=n3 cpu=8 prio=2"];
    World::new(&nodes, &many)
        .check("a cpu=8 prio=5", expect!["0/3 nodes are available: 3 Insufficient cpu. On n2 without b"]);
    let ages = ["a on=n1 cpu=8 started=10", "b on=n2 cpu=8 started=30", "c on=n3 cpu=8 started=20"];
    World::new(&nodes, &ages)
        .check("p cpu=8 prio=5", expect!["0/3 nodes are available: 3 Insufficient cpu. On n2 without b"]);
}

#[test]
fn waits_for_terminating_victims() {
    let pods = ["v on=n1 cpu=8 preempted ending", "w on=n2 cpu=8"];
    World::new(&["n1", "n2"], &pods).check(
        "a cpu=8 prio=5 nominated=n1",
        expect![
            "0/2 nodes are available: 2 Insufficient cpu. preemption: not eligible due to a terminating pod on the nominated node. (keep)"
        ],
    );
    World::new(&["n1 unschedulable", "n2"], &pods).check(
        "a cpu=8 prio=5 nominated=n1",
        expect!["0/2 nodes are available: 1 Insufficient cpu, 1 node(s) were unschedulable. On n2 without w"],
    );
}

#[test]
fn a_pod_of_lower_priority_loses_its_nomination() {
    let pods = ["v on=n1 cpu=8", "mid cpu=8 prio=3 nominated=n1"];
    World::new(&["n1"], &pods)
        .check("a cpu=8 prio=5", expect!["0/1 nodes are available: 1 Insufficient cpu. On n1 without v, clear mid"]);
}

#[test]
fn preemption_resolves_anti_affinity_and_preserves_affinity() {
    let pods = ["v on=n1 label:app=web", "w on=n2 label:app=db prio=9 cpu=8"];
    World::new(&["n1", "n2"], &pods).check(
        "a prio=5 cpu=1 anti:host:app=web",
        expect![
            "0/2 nodes are available: 1 Insufficient cpu, 1 node(s) didn't match pod anti-affinity rules. On n1 without v"
        ],
    );
    World::new(&["n1"], &["v on=n1 cpu=8 label:app=web"]).check(
        "a prio=5 cpu=1 near:host:app=web",
        expect![
            "0/1 nodes are available: 1 Insufficient cpu. preemption: 0/1 nodes are available: 1 node(s) didn't match pod affinity rules."
        ],
    );
}

#[test]
fn the_same_view_gives_the_same_decision() {
    let pods = ["v on=n1 cpu=8", "w on=n2 cpu=8", "x on=n3 cpu=7"];
    let world = || World::new(&["n1", "n2", "n3"], &pods);
    for candidate in ["a cpu=8 prio=5", "a cpu=1", "a cpu=9"] {
        let input = CycleInput { start: 1, draw: 1 << 63 };
        assert_eq!(world().decide(candidate, input), world().decide(candidate, input));
    }
}

#[test]
fn a_pod_counts_as_preempted_if_it_terminates_for_that_reason() {
    let mut victim: Pod = (*crate::testing::pod_object("v preempted")).clone();
    assert!(!preemption::is_preempted(&victim));
    victim.metadata.deletion_timestamp = Some(Time(api::Timestamp::UNIX_EPOCH));
    assert!(preemption::is_preempted(&victim));
}
