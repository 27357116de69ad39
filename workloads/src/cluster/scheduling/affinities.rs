//! Pods with inter-pod constraints: affinity, anti-affinity, topology spread constraints and host ports.

use crate::cluster::pod_specs::requirement;
use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{NAMESPACE, Routine, change, create, create_pod, draining, relabel_pod};
use crate::cluster::tasks::Tasks;
use crate::random::one_of;
use rt::random::Random;
use serde_json::{Value, json};

/// Number of standalone pods: more than there are nodes, so that some stay pending.
const PODS: u64 = 8;

/// Values of the `team` label. There are few, so that pods often share one.
const TEAMS: [&str; 2] = ["red", "green"];
const TOPOLOGIES: [&str; 2] = ["kubernetes.io/hostname", "topology.kubernetes.io/zone"];
const REQUIRED: &str = "requiredDuringSchedulingIgnoredDuringExecution";

/// Namespace label that some affinity terms select by.
const OPEN: &str = "example.com/open";

/// Priority class below the default. Its pods are preempted by pods whose constraints they violate.
const MINOR: &str = "minor";

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(routine);
}

fn routine(random: &mut Random) -> Routine {
    let labels = json!({"team": "yellow"});
    let mut pod = plain();
    let rule = one_of(random, &[spread, add_anti_affinity]);
    rule(&mut pod, "yellow", one_of(random, &TOPOLOGIES));
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let set = json!({"replicas": random.range(2..5), "selector": {"matchLabels": labels}, "template": template});
    let class = json!({"metadata": {"name": MINOR}, "value": -3});
    let first =
        vec![ApiWrite::create_object("priorityclasses", "", MINOR, class), create("replicasets", "yellow", &set)];
    Routine { first, action, pause_ms: 200..3_000, last: Vec::new() }
}

fn action(random: &mut Random) -> Vec<ApiWrite> {
    let name = format!("choosy-{}", random.below(PODS));
    let labels = json!({"team": one_of(random, &TEAMS)});
    if random.chance(150) {
        // Recreates the pod under the same name while the scheduler is still processing the first one.
        let [first, second] = [(); 2].map(|()| create_pod(&name, &labels, &draw(random)));
        return vec![ApiWrite::force_pod(NAMESPACE, &name), first, ApiWrite::force_pod(NAMESPACE, &name), second];
    }
    if random.chance(100) {
        let mut gated = draw(random);
        gated["schedulingGates"] = json!([{"name": "example.com/queued"}]);
        return vec![create_pod(&name, &labels, &gated), change("pods", &name, &json!({"schedulingGates": null}))];
    }
    vec![match random.below(23) {
        0..=9 => create_pod(&name, &labels, &draw(random)),
        10..=13 => ApiWrite::delete_pod(NAMESPACE, &name),
        14..=16 => relabel_pod(&name, &labels),
        17 => ApiWrite::label_namespace(NAMESPACE, OPEN, one_of(random, &["yes", "no"])),
        18..=20 => ApiWrite::delete_pods_on(one_of(random, &["n1", "n2", "n3"]), NAMESPACE, "team", "yellow"),
        _ => change("replicasets", "yellow", &json!({"replicas": random.below(6)})),
    }]
}

fn plain() -> Value {
    // Terminates slowly, because a terminating pod counts for some scheduling rules and not for others.
    let container = draining("hollow/web:1");
    json!({"terminationGracePeriodSeconds": 3, "containers": [container]})
}

fn draw(random: &mut Random) -> Value {
    let (mut spec, team, topology) = (plain(), one_of(random, &TEAMS), one_of(random, &TOPOLOGIES));
    match random.below(10) {
        0..=1 => add_anti_affinity(&mut spec, team, topology),
        2..=3 => {
            let mut term = term(team, topology);
            term["namespaceSelector"] = json!(random.chance(300).then(|| json!({"matchLabels": {OPEN: "yes"}})));
            spec["affinity"]["podAffinity"][REQUIRED] = json!([term]);
        }
        4..=6 => spread(&mut spec, team, topology),
        7 => {
            let rack = requirement(random, "example.com/rack", "a");
            spec["affinity"]["nodeAffinity"][REQUIRED] = json!({"nodeSelectorTerms": [{"matchExpressions": [rack]}]});
        }
        _ => {}
    }
    // Pins most pods to a node, because pods with a choice of nodes would seldom block each other.
    if random.chance(600) {
        spec["nodeSelector"] = json!({"kubernetes.io/hostname": one_of(random, &["n1", "n1", "n2"])});
    }
    if random.chance(300) {
        spec["containers"][0]["ports"] = json!([{"containerPort": 8080, "hostPort": 9_010}]);
    }
    spec["priorityClassName"] = json!(random.chance(300).then_some(MINOR));
    spec
}

fn term(team: &str, topology: &str) -> Value {
    json!({"topologyKey": topology, "labelSelector": {"matchLabels": {"team": team}}})
}

fn add_anti_affinity(spec: &mut Value, team: &str, topology: &str) {
    spec["affinity"]["podAntiAffinity"][REQUIRED] = json!([term(team, topology)]);
}

fn spread(spec: &mut Value, team: &str, topology: &str) {
    let mut constraint = term(team, topology);
    (constraint["maxSkew"], constraint["whenUnsatisfiable"]) = (1.into(), "DoNotSchedule".into());
    // Otherwise a pod with a node selector would see only one topology domain.
    constraint["nodeAffinityPolicy"] = "Ignore".into();
    spec["topologySpreadConstraints"] = json!([constraint]);
}
