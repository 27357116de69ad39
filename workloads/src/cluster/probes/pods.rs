//! The probe that scales a Deployment down and up, and the Deployment behind the Service that another probe calls.

use super::balancer::Balancer;
use super::{ATTEMPT_NS, Attempts, LAST_ATTEMPTS, RETRY_DELAY, is_calm, time_left, until_end};
use crate::cluster::Probing;
use crate::cluster::nodes::{changing_nodes, reserved_node};
use crate::cluster::requests::{ApiWrite, lost_node_tolerations};
use crate::cluster::user::perform;
use crate::cluster::workloads::steady_deployment::spread;
use crate::recorder::Ns;
use api::ObjectExt;
use api::core::v1::{Node, Pod};
use client::{Client, ListOptions};
use record::{Answer, POD_PORT, PROBE_DEPLOYMENT, PROBE_NAMESPACE, PROBE_SERVICE, Probe, TrialKind};
use rt::time::{Instant, sleep};
use serde_json::{Value, json};
use std::time::Duration;

const HOSTNAME: &str = "kubernetes.io/hostname";
/// Time from a running pod to the next round.
const PAUSE: Duration = Duration::from_secs(4);
/// Time after which the size is written again. A Deployment then gets a pod for each node, because its first pod may be
/// on a node whose loss is not detected yet.
const RESCALE_DELAY: Duration = Duration::from_secs(10);
/// Most replicas of the scaled and of the called Deployment, which keep large trials cheap.
const MAX_SCALED: u32 = 16;
const MAX_CALLED: u32 = 4;
/// Time until which the called Deployment waits for all nodes, so that its pods are spread.
const NODES_NS: Ns = 12_000_000_000;
/// The toleration of `--failover fast`, so that short trials see these pods move.
const TOLERATION_SECONDS: u32 = 4;

/// Runs rounds until the trial ends. Beside simulated users, the calm phase has only its first and its last round,
/// because new pods would wake a controller or scheduler that has missed their work.
pub(super) async fn scale(probing: &Probing, balancer: &Balancer) {
    // Pods would keep a cloud's spare machines, and disturb conformance tests.
    if matches!(probing.config.kind(), TrialKind::Cloud | TrialKind::Conformance) {
        return;
    }
    while probing.recorder.now_ns() < NODES_NS && !are_nodes_ready(probing, balancer).await && !is_calm(probing) {
        sleep(RETRY_DELAY).await;
    }
    let mut scaler = Scaler { probing, balancer, attempts: Attempts::new(probing, Probe::Pod, 0), from_ns: 0, turn: 0 };
    loop {
        let began_calm = is_calm(probing);
        let began = Instant::now();
        scaler.from_ns = probing.recorder.now_ns();
        scaler.scale_to(0).await;
        let pod = scaler.scale_to(1).await;
        scaler.attempts.record(scaler.from_ns, Ok(pod));
        // The last round must have the time to complete, also under a fault that makes each one slow.
        let last_round = LAST_ATTEMPTS + 2 * began.elapsed();
        if began_calm && time_left(probing) <= last_round {
            return;
        }
        if began_calm && probing.config.has_users() {
            until_end(probing, last_round).await;
        } else {
            let _ = rt::time::timeout(scaler.attempts.pause(PAUSE), until_end(probing, last_round)).await;
        }
    }
}

async fn are_nodes_ready(probing: &Probing, balancer: &Balancer) -> bool {
    let Ok(server) = balancer.pick(0) else { return false };
    let Ok(nodes) = server.api(probing).list::<Node>("", &ListOptions::default()).await else { return false };
    let accepts_pods =
        |it: &&Node| api::is_node_ready(it) && it.spec.iter().flat_map(|it| &it.taints).all(Vec::is_empty);
    nodes.items.iter().filter(accepts_pods).count() >= probing.cluster.nodes.min(MAX_CALLED) as usize
}

struct Scaler<'a> {
    probing: &'a Probing,
    balancer: &'a Balancer,
    attempts: Attempts<'a>,
    /// Start of the current attempt.
    from_ns: Ns,
    /// The server for the next request.
    turn: u32,
}

impl Scaler<'_> {
    /// Waits until the Deployment has no pod, or else a ready one, whose UID it returns.
    async fn scale_to(&mut self, mut replicas: u32) -> String {
        let mut written: Option<Instant> = None;
        loop {
            if written.take_if(|at| at.elapsed() >= RESCALE_DELAY).is_some() && replicas > 0 {
                replicas = self.probing.cluster.nodes.min(MAX_SCALED);
            }
            let mut result = Err("the Deployment cannot be scaled".to_owned());
            if written.is_none() {
                written = self.write(replicas).await.then(Instant::now);
            }
            sleep(RETRY_DELAY).await;
            if written.is_some() {
                result = self.pods().await.and_then(|pods| outcome(&pods, replicas));
            }
            let now_ns = self.probing.recorder.now_ns();
            match result {
                Ok(uid) => return uid,
                Err(_) if now_ns < self.from_ns + faults::stretched(ATTEMPT_NS, self.probing.delay_ns.get()) => {}
                Err(why) => self.attempts.record(std::mem::replace(&mut self.from_ns, now_ns), Err(why)),
            }
        }
    }

    fn api(&mut self) -> Result<Client, String> {
        self.turn = (self.turn + 1) % self.probing.config.members;
        self.balancer.pick(self.turn).map(|server| server.api(self.probing))
    }

    /// Sets the size, and returns whether that succeeded. Creates the objects at first, and after a restore.
    async fn write(&mut self, replicas: u32) -> bool {
        let Ok(api) = self.api() else { return false };
        let size = json!({"spec": {"replicas": replicas}});
        let scale = ApiWrite::patch_strategically("scale", "deployments", PROBE_NAMESPACE, PROBE_DEPLOYMENT, size);
        let answer = perform(self.probing, &api, &scale).await;
        if matches!(answer, Answer::Refused { code: 404, .. }) {
            for create in objects(self.probing) {
                let answer = perform(self.probing, &api, &create).await;
                if !matches!(answer, Answer::Ok { .. } | Answer::Refused { code: 409, .. }) {
                    break;
                }
            }
        }
        matches!(answer, Answer::Ok { .. })
    }

    /// Returns the Deployment's pods that are not being deleted.
    async fn pods(&mut self) -> Result<Vec<Pod>, String> {
        let options = ListOptions { label_selector: format!("probe={PROBE_DEPLOYMENT}"), ..ListOptions::default() };
        let pods = self.api()?.list::<Pod>(PROBE_NAMESPACE, &options).await.map_err(|error| error.to_string())?;
        Ok(pods.items.into_iter().filter(|pod| !pod.is_terminating() && !api::pod::is_terminal(pod)).collect())
    }
}

/// Returns the UID of a ready pod, or nothing for a Deployment that has to be empty. The error says what is missing.
fn outcome(pods: &[Pod], replicas: u32) -> Result<String, String> {
    let is_ready = |pod: &&Pod| {
        let mut conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
        conditions.any(|it| it.type_ == "Ready" && it.status == "True")
    };
    match (replicas, pods.first()) {
        (0, None) => Ok(String::new()),
        (0, Some(pod)) => Err(format!("the old pod {} is not deleted", pod.name())),
        (_, None) => Err("no pod is created".to_owned()),
        (_, Some(first)) => pods.iter().find(is_ready).map(|pod| pod.uid().to_owned()).ok_or_else(|| {
            match first.spec.as_ref().and_then(|spec| spec.node_name.as_ref()) {
                Some(node) => format!("pod {} is not ready on {node}", first.name()),
                None => format!("pod {} is not scheduled", first.name()),
            }
        }),
    }
}

/// Returns the requests that create the objects. The scaled Deployment is last, so that it implies the others.
fn objects(probing: &Probing) -> [ApiWrite; 3] {
    let spec = json!({"selector": {"probe": PROBE_SERVICE}, "ports": [{"port": 80, "targetPort": POD_PORT}]});
    let service = json!({"metadata": {"name": PROBE_SERVICE}, "spec": spec});
    let mut called = pod(probing, PROBE_SERVICE);
    let mut over_zones = called["topologySpreadConstraints"][0].clone();
    over_zones["topologyKey"] = json!("topology.kubernetes.io/zone");
    called["topologySpreadConstraints"] = json!([called["topologySpreadConstraints"][0], over_zones]);
    let check = json!({"httpGet": {"path": "/healthz", "port": POD_PORT}, "periodSeconds": 5});
    called["containers"][0]["livenessProbe"] = check;
    let mut scaled = pod(probing, PROBE_DEPLOYMENT);
    if probing.config.kind().has_fixed_faults() {
        // The probe then fails for as long as the sick node gets pods.
        let node = &probing.nodes[record::SICK_NODE as usize];
        let term = json!({"matchExpressions": [{"key": HOSTNAME, "operator": "In", "values": [node]}]});
        let preferred = json!([{"weight": 100, "preference": term}]);
        scaled["affinity"] = json!({"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}});
        scaled["topologySpreadConstraints"][0]["maxSkew"] = json!(1000);
    }
    [
        ApiWrite::create_object("services", PROBE_NAMESPACE, PROBE_SERVICE, service),
        deployment(PROBE_SERVICE, probing.cluster.nodes.min(MAX_CALLED), &called),
        deployment(PROBE_DEPLOYMENT, 0, &scaled),
    ]
}

/// Returns the spec of a pod that fits every working node, whatever the simulated users do to it.
pub(super) fn pod(probing: &Probing, name: &str) -> Value {
    let mut tolerations = lost_node_tolerations(TOLERATION_SECONDS).as_array().cloned().unwrap_or_default();
    let of_users = [
        "node.kubernetes.io/unschedulable",
        "node.kubernetes.io/memory-pressure",
        changing_nodes::TAINT,
        reserved_node::RESERVED,
    ];
    let keys = of_users.into_iter().chain(probing.tolerated.iter().map(String::as_str));
    tolerations.extend(keys.map(|key| json!({"key": key, "operator": "Exists"})));
    json!({
        "containers": [{"name": "main", "image": "hollow/web:1", "ports": [{"containerPort": POD_PORT}]}],
        "automountServiceAccountToken": false,
        "terminationGracePeriodSeconds": 3,
        "tolerations": tolerations,
        "topologySpreadConstraints": [spread(&json!({"probe": name}))],
    })
}

fn deployment(name: &str, replicas: u32, pod: &Value) -> ApiWrite {
    let labels = json!({"probe": name});
    let template = json!({"metadata": {"labels": labels}, "spec": pod});
    let spec = json!({"replicas": replicas, "selector": {"matchLabels": labels}, "template": template});
    ApiWrite::create_object("deployments", PROBE_NAMESPACE, name, json!({"metadata": {"name": name}, "spec": spec}))
}
