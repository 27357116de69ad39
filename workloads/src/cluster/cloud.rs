//! Users of a cloud: pods that need more or fewer nodes, volumes that move and grow, and load balancers that change.

use super::requests::ApiWrite;
use super::routine::{NAMESPACE, Routine, change, create, delete, draining};
use super::tasks::Tasks;
use super::volumes::claims::claim;
use crate::random::one_of;
use record::{ELASTIC_LABEL, FOREIGN_VOLUME};
use rt::random::Random;
use serde_json::{Value, json};

const DRIVER: &str = "ebs.seaworthy.dev";
const CLAIMS: &str = "persistentvolumeclaims";

pub(crate) fn start(tasks: &mut Tasks) {
    for routine in [scaling(), database(), claims(), balancers()] {
        tasks.routine(|_| routine);
    }
    tasks.user(|setting, _| grow(setting));
}

fn replicated(name: &str, replicas: u32, cpu: &str) -> Value {
    let (labels, mut container) = (json!({ELASTIC_LABEL: name}), draining("hollow/web:1"));
    container["resources"] = json!({"requests": {"cpu": cpu}});
    let pod = json!({"terminationGracePeriodSeconds": 3, "containers": [container]});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template})
}

/// A Deployment with a disruption budget. Two of its pods fit on a node.
fn scaling() -> Routine {
    let budget = json!({"maxUnavailable": 1, "selector": {"matchLabels": {ELASTIC_LABEL: "shop"}}});
    Routine {
        first: vec![
            create("deployments", "shop", &replicated("shop", 1, "1500m")),
            create("poddisruptionbudgets", "shop", &budget),
        ],
        action: |random| vec![change("deployments", "shop", &json!({"replicas": random.range(0..6)}))],
        pause_ms: 10_000..60_000,
        last: Vec::new(),
    }
}

/// A StatefulSet whose pods write to their volumes.
fn database() -> Routine {
    let mut spec = replicated("ledger", 2, "500m");
    spec["podManagementPolicy"] = "Parallel".into();
    spec["persistentVolumeClaimRetentionPolicy"] = json!({"whenScaled": "Delete"});
    spec["volumeClaimTemplates"] = json!([{"metadata": {"name": "data"}, "spec": claim("gp3")}]);
    spec["template"]["spec"]["containers"][0]["volumeMounts"] = json!([{"name": "data", "mountPath": "/data"}]);
    let action = |random: &mut Random| {
        vec![match random.below(3) {
            0 => change("statefulsets", "ledger", &json!({"replicas": random.range(1..3)})),
            _ => ApiWrite::delete_pod(NAMESPACE, &format!("ledger-{}", random.below(2))),
        }]
    };
    Routine { first: vec![create("statefulsets", "ledger", &spec)], action, pause_ms: 10_000..40_000, last: Vec::new() }
}

/// Grows a volume of the StatefulSet. The API refuses that until the claim is bound.
async fn grow(setting: super::Setting) {
    let larger = change(CLAIMS, "data-ledger-0", &json!({"resources": {"requests": {"storage": "2500Mi"}}}));
    let (api, mut random) = (setting.client(0), crate::random::stream(setting.seed, "grow", 0));
    while super::user::pause_during_faults(&setting, random.range(20_000..90_000)).await {
        super::user::attempt(&setting, &api, &larger).await;
    }
}

/// Claims that are often deleted before they are bound, and a released PersistentVolume that refers to another
/// cluster's volume.
fn claims() -> Routine {
    let class = |name: &str, policy: &str| {
        let class = json!({"metadata": {"name": name}, "provisioner": DRIVER, "reclaimPolicy": policy});
        ApiWrite::create_object("storageclasses", "", name, class)
    };
    let foreign = json!({
        "metadata": {"name": "copied", "annotations": {"pv.kubernetes.io/provisioned-by": DRIVER}},
        "spec": {
            "accessModes": ["ReadWriteOnce"],
            "capacity": {"storage": "1Gi"},
            "claimRef": {"namespace": NAMESPACE, "name": "elsewhere", "uid": "elsewhere"},
            "csi": {"driver": DRIVER, "volumeHandle": FOREIGN_VOLUME},
            "persistentVolumeReclaimPolicy": "Delete",
        },
    });
    let action = |random: &mut Random| {
        let name = one_of(random, &["scratch", "scratch", "retained"]);
        vec![if random.chance(550) { create(CLAIMS, name, &claim(name)) } else { delete(CLAIMS, name, "Background") }]
    };
    let foreign = ApiWrite::create_object("persistentvolumes", "", "copied", foreign);
    let first = vec![class("scratch", "Delete"), class("retained", "Retain"), foreign];
    Routine { first, action, pause_ms: 1_000..20_000, last: Vec::new() }
}

/// Services whose ports, sources, traffic policy, scheme and type change.
fn balancers() -> Routine {
    fn spec(ports: &[u16], source: &str, policy: &str) -> Value {
        let port = |port: &u16| json!({"name": format!("p{port}"), "port": port, "targetPort": record::POD_PORT});
        json!({
            "type": "LoadBalancer",
            "selector": {ELASTIC_LABEL: "shop"},
            "ports": ports.iter().map(port).collect::<Vec<_>>(),
            "loadBalancerSourceRanges": [source],
            "externalTrafficPolicy": policy,
        })
    }
    let action = |random: &mut Random| {
        let name = one_of(random, &["door", "door", "gate"]);
        let ports = one_of::<&[u16]>(random, &[&[80], &[81], &[80, 443]]);
        let source = one_of(random, &["0.0.0.0/0", "192.0.2.0/24"]);
        let new = spec(ports, source, one_of(random, &["Cluster", "Cluster", "Local"]));
        vec![match random.below(9) {
            0..=2 => create("services", name, &new),
            3..=5 => change("services", name, &new),
            6 => delete("services", name, "Background"),
            7 => change("services", name, &json!({"type": "NodePort", "loadBalancerSourceRanges": null})),
            _ => {
                let internal = json!({"service.beta.kubernetes.io/aws-load-balancer-internal": "true"});
                ApiWrite::patch_object(
                    "change",
                    "services",
                    name,
                    NAMESPACE,
                    json!({"metadata": {"annotations": internal}}),
                )
            }
        }]
    };
    let first = vec![create("services", "door", &spec(&[80], "0.0.0.0/0", "Cluster"))];
    Routine { first, action, pause_ms: 2_000..35_000, last: Vec::new() }
}
