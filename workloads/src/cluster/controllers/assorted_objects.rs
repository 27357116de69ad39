//! Kinds and fields that other workloads do not cover. Each object has a row that generates it, and all get the same
//! actions, so that any two of them are created and deleted in any order.

use crate::cluster::requests::ApiWrite;
use crate::cluster::routine::{POLICIES, Routine, draining, one_of};
use crate::cluster::tasks::Tasks;
use record::ASSORTED;
use rt::random::Random;
use serde_json::{Value, json};

/// The resource and name of an object, and the function that draws it.
type Row = (&'static str, &'static str, fn(&mut Random) -> Value);

const ROWS: [Row; 17] = [
    ("clusterroles", "assorted-all", aggregated_role),
    ("clusterroles", "assorted-1", role),
    ("clusterroles", "assorted-2", role),
    ("configmaps", "kube-root-ca.crt", |_| json!({"data": {"stray": "key"}})),
    ("serviceaccounts", "default", labelled),
    ("serviceaccounts", "robot", labelled),
    ("secrets", "robot-token", token),
    ("replicationcontrollers", "old", replication_controller),
    ("replicationcontrollers", "rival", replication_controller),
    ("statefulsets", "shards", stateful_set),
    ("pods", "stray-1", pod),
    ("pods", "stray-2", pod),
    ("poddisruptionbudgets", "budget", budget),
    ("services", "entry", service),
    ("ingresses", "entry", ingress),
    ("resourcequotas", "objects", object_quota),
    ("resourcequotas", "scoped", |_| json!({"spec": {"scopes": ["NotTerminating"], "hard": {"pods": "50"}}})),
];

pub(crate) fn start(tasks: &mut Tasks) {
    tasks.routine(|_| routine());
}

fn routine() -> Routine {
    Routine { first: vec![ApiWrite::namespace(ASSORTED)], action, pause_ms: 100..3_000, last: Vec::new() }
}

/// Applies one action to some adjacent rows, as `kubectl` does to the objects of a file.
fn action(random: &mut Random) -> Vec<ApiWrite> {
    let rows = ROWS.iter().cycle().skip(random.below(ROWS.len() as u64) as usize).take(random.range(1..5) as usize);
    let verb = random.below(8);
    rows.flat_map(|&(resource, name, draw)| {
        let namespace = if resource == "clusterroles" { "" } else { ASSORTED };
        let mut object = draw(random);
        object["metadata"]["name"] = name.into();
        let create = ApiWrite::create_object(resource, namespace, name, object.clone());
        let delete =
            |policy: &str| ApiWrite::delete_object(resource, namespace, name, json!({"propagationPolicy": policy}));
        if resource == "pods" {
            object["spec"] = json!({"activeDeadlineSeconds": 3_600});
        }
        match verb {
            0..=1 => vec![create],
            2..=4 => vec![ApiWrite::patch_object("change", resource, name, namespace, object)],
            5 => vec![delete(one_of(random, &POLICIES))],
            _ => vec![delete("Background"), create],
        }
    })
    .collect()
}

fn labels(random: &mut Random) -> Value {
    json!({"shelf": one_of(random, &["upper", "upper", "lower"])})
}

fn labelled(random: &mut Random) -> Value {
    json!({"metadata": {"labels": labels(random)}})
}

fn aggregated_role(random: &mut Random) -> Value {
    json!({"aggregationRule": {"clusterRoleSelectors": [{"matchLabels": labels(random)}]}})
}

fn role(random: &mut Random) -> Value {
    let rule = json!({"apiGroups": [""], "resources": ["pods"], "verbs": [one_of(random, &["get", "list", "watch"])]});
    json!({"metadata": {"labels": labels(random)}, "rules": [rule]})
}

fn token(_: &mut Random) -> Value {
    let annotations = json!({"kubernetes.io/service-account.name": "robot"});
    json!({"metadata": {"annotations": annotations}, "type": "kubernetes.io/service-account-token", "data": null})
}

fn pod(random: &mut Random) -> Value {
    let container = draining(one_of(random, &["hollow/web:1", "hollow/web:2"]));
    // A token would block the pod's start while its service account is missing.
    let spec =
        json!({"terminationGracePeriodSeconds": 2, "automountServiceAccountToken": false, "containers": [container]});
    json!({"metadata": {"labels": labels(random)}, "spec": spec})
}

/// Draws a ReplicationController. Unlike that of a ReplicaSet, its selector can change.
fn replication_controller(random: &mut Random) -> Value {
    let template = pod(random);
    json!({"spec": {"replicas": random.below(3), "selector": template["metadata"]["labels"], "template": template}})
}

fn stateful_set(random: &mut Random) -> Value {
    let mut template = pod(random);
    template["metadata"]["labels"]["shelf"] = "own".into();
    json!({"spec": {
        "replicas": random.below(3),
        "ordinals": {"start": random.below(3)},
        "podManagementPolicy": "Parallel",
        "updateStrategy": {"type": one_of(random, &["OnDelete", "RollingUpdate"]), "rollingUpdate": null},
        "selector": {"matchLabels": template["metadata"]["labels"]},
        "template": template,
    }})
}

fn budget(random: &mut Random) -> Value {
    let selector = json!({"matchLabels": {"shelf": one_of(random, &["upper", "lower", "own"])}});
    json!({"spec": {"selector": selector, "maxUnavailable": one_of(random, &["30%", "100%"])}})
}

fn service(random: &mut Random) -> Value {
    let type_ = one_of(random, &["ClusterIP", "NodePort", "LoadBalancer", "ExternalName"]);
    let name = (type_ == "ExternalName").then_some("db.example.com");
    // The load balancers of apps compete for port 80, and no load balancer gets the SSH port.
    let ports = json!([{"port": ([80, 81, 22][random.below(3) as usize])}]);
    json!({"spec": {"type": type_, "externalName": name, "selector": labels(random), "ports": ports}})
}

fn ingress(random: &mut Random) -> Value {
    let backend = json!({"service": {"name": "entry", "port": {"number": 80}}});
    json!({"spec": {"ingressClassName": random.chance(300).then_some("other"), "defaultBackend": backend}})
}

/// Draws a quota whose limits are never reached.
fn object_quota(random: &mut Random) -> Value {
    let resources = ["configmaps", "secrets", "serviceaccounts", "services", "replicationcontrollers"];
    let limits = resources.iter().filter(|_| random.chance(700)).map(|resource| (format!("count/{resource}"), "50"));
    json!({"spec": {"hard": limits.collect::<Value>()}})
}
