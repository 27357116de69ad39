//! Emulates the kubelets of a script run: renews leases, reports statuses and completes deletions.

use crate::player::{STRATEGIC_PATCH, now};
use crate::view::{has_ended, name, uid};
use crate::{Nodes, text};
use client::{Client, JSON, MERGE_PATCH, Method};
use rt::task::{AbortOnDrop, spawn};
use rt::time::{Instant, sleep, timeout};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

/// Half of the time after which a node counts as lost.
const HEARTBEAT_INTERVAL: Duration = Duration::from_secs(25);
/// Delay before nodes react to a change. It lets controllers finish first, as they do when real containers take time to
/// start and stop.
const REACTION_DELAY: Duration = Duration::from_millis(1500);
/// A pod with this grace period stays terminating until the script ends it.
const LINGERING_S: i64 = 600;

/// Nodes without containers, which behave the same on any control plane.
pub struct StandIn {
    /// Queue of this run's changes, which is drained in every round.
    inbox: UnboundedSender<Message>,
    _task: AbortOnDrop<()>,
}

enum Message {
    Changed(Arc<Value>),
    Deleted(Arc<Value>),
    Turned(Arc<Value>, String),
}

impl StandIn {
    /// Starts a task that serves the nodes until the result is dropped.
    pub fn start(client: Client) -> Arc<Self> {
        let (inbox, messages) = unbounded_channel();
        let kubelets = Kubelets { client, objects: BTreeMap::new(), modes: BTreeMap::new(), reported: BTreeMap::new() };
        Arc::new(Self { inbox, _task: spawn("stand-in", kubelets.run(messages)).abort_on_drop() })
    }
}

impl Nodes for StandIn {
    fn register_themselves(&self) -> bool {
        false
    }

    fn turn(&self, object: &Arc<Value>, mode: &str) {
        drop(self.inbox.send(Message::Turned(Arc::clone(object), mode.to_owned())));
    }

    fn see(&self, object: &Arc<Value>, is_deleted: bool) {
        if object["kind"] == "Pod" || object["kind"] == "Node" {
            let message = if is_deleted { Message::Deleted } else { Message::Changed };
            drop(self.inbox.send(message(Arc::clone(object))));
        }
    }
}

/// The state of the emulated kubelets. The maps are keyed by UID.
struct Kubelets {
    client: Client,
    objects: BTreeMap<String, Arc<Value>>,
    modes: BTreeMap<String, String>,
    reported: BTreeMap<String, String>,
}

impl Kubelets {
    async fn run(mut self, mut messages: UnboundedReceiver<Message>) {
        let mut renewed = Instant::now();
        loop {
            if let Ok(first) = timeout(HEARTBEAT_INTERVAL.saturating_sub(renewed.elapsed()), messages.recv()).await {
                let Some(first) = first else { return };
                sleep(REACTION_DELAY).await;
                self.receive(first).await;
                while let Ok(message) = messages.try_recv() {
                    self.receive(message).await;
                }
            }
            let is_live = |it: &&Arc<Value>| self.modes.get(uid(it)).is_none_or(|mode| mode != "lost");
            let (nodes, pods): (Vec<_>, Vec<_>) =
                self.objects.values().filter(is_live).cloned().partition(|it| it["kind"] == "Node");
            let is_due = renewed.elapsed() >= HEARTBEAT_INTERVAL;
            for node in &nodes {
                if is_due {
                    renewed = Instant::now();
                    self.renew_lease(name(node)).await;
                }
                for pod in &pods {
                    if pod["spec"]["nodeName"] == name(node) {
                        self.run_pod(pod).await;
                    }
                }
            }
            if nodes.is_empty() {
                renewed = Instant::now();
            }
        }
    }

    async fn receive(&mut self, message: Message) {
        match message {
            Message::Changed(object) => drop(self.objects.insert(uid(&object).to_owned(), object)),
            Message::Deleted(object) => drop(self.objects.remove(uid(&object))),
            Message::Turned(object, mode) => {
                let was_lost = self.modes.get(uid(&object)).is_some_and(|it| it == "lost");
                if object["kind"] == "Node" && was_lost != (mode == "lost") {
                    // Sends a heartbeat now, so that a loss is always detected after the same delay.
                    self.renew_lease(name(&object)).await;
                    if was_lost {
                        self.recover(name(&object)).await;
                    }
                }
                self.modes.insert(uid(&object).to_owned(), mode);
            }
        }
    }

    async fn renew_lease(&self, node: &str) {
        let leases = "/apis/coordination.k8s.io/v1/namespaces/kube-node-lease/leases";
        let spec = json!({"holderIdentity": node, "renewTime": format!("{:.6}", client::clock::wall())});
        let lease = json!({"metadata": {"name": node}, "spec": spec});
        if !self.send(Method::PATCH, &format!("{leases}/{node}"), MERGE_PATCH, &lease).await {
            self.send(Method::POST, leases, JSON, &lease).await;
        }
    }

    /// Marks a node as ready again, and resends the statuses of its pods.
    async fn recover(&mut self, node: &str) {
        let ready = json!({
            "type": "Ready", "status": "True", "reason": "KubeletReady", "lastHeartbeatTime": now(),
            "lastTransitionTime": now(),
        });
        let status = json!({"status": {"conditions": [ready]}});
        self.send(Method::PATCH, &format!("/api/v1/nodes/{node}/status"), MERGE_PATCH, &status).await;
        for pod in self.objects.values().filter(|it| it["spec"]["nodeName"] == node) {
            self.reported.entry(uid(pod).to_owned()).and_modify(String::clear);
        }
    }

    async fn run_pod(&mut self, pod: &Value) {
        let (metadata, spec, uid) = (&pod["metadata"], &pod["spec"], uid(pod));
        let path = format!("/api/v1/namespaces/{}/pods/{}", text(&metadata["namespace"]), name(pod));
        let mode = self.modes.get(uid).map_or(text(&spec["containers"][0]["image"]), String::as_str);
        let exits = mode.starts_with("exit-") || has_ended(pod);
        let grace = metadata["deletionGracePeriodSeconds"].as_i64();
        let leaves = grace.is_some_and(|seconds| exits || seconds < LINGERING_S);
        let mode = if leaves && !exits && spec["restartPolicy"] != "Always" { "exit-143" } else { mode };
        if !has_ended(pod) && self.reported.get(uid).is_none_or(|reported| reported != mode) {
            let unused = format!("10.200.{}.{}", self.reported.len() / 250, self.reported.len() % 250 + 1);
            let status = pod_status(pod, mode, pod["status"]["podIP"].as_str().unwrap_or(&unused));
            let patch = json!({"metadata": {"uid": uid}, "status": status});
            if self.send(Method::PATCH, &format!("{path}/status"), STRATEGIC_PATCH, &patch).await {
                self.reported.insert(uid.to_owned(), mode.to_owned());
            }
        }
        if leaves && grace != Some(0) {
            let options = json!({"gracePeriodSeconds": 0, "preconditions": {"uid": uid}});
            self.send(Method::DELETE, &path, JSON, &options).await;
        }
    }

    /// Returns true on success. After a failure, the next round tries again.
    async fn send(&self, method: Method, path: &str, media: &'static str, body: &Value) -> bool {
        self.client.request(method, path, media, body.to_string().into()).await.is_ok_and(|it| it.code < 300)
    }
}

/// Returns the status that a kubelet would report for a pod whose containers are in `mode`.
fn pod_status(pod: &Value, mode: &str, address: &str) -> Value {
    let now = now();
    let (phase, state) = match (mode, mode.strip_prefix("exit-").and_then(|code| code.parse::<u8>().ok())) {
        ("missing", _) => ("Pending", json!({"waiting": {"reason": "ImagePullBackOff"}})),
        ("crashing", _) => ("Running", json!({"waiting": {"reason": "CrashLoopBackOff"}})),
        (_, Some(code)) => (
            if code == 0 { "Succeeded" } else { "Failed" },
            json!({"terminated": {"exitCode": code, "finishedAt": now}}),
        ),
        (_, None) => ("Running", json!({"running": {"startedAt": now}})),
    };
    let ready = state["running"].is_object() && mode != "unready";
    let restarts = if mode == "crashing" { 3 } else { 0 };
    let containers = pod["spec"]["containers"].as_array().into_iter().flatten().map(|it| {
        json!({
            "name": it["name"], "image": it["image"], "imageID": "", "state": state, "ready": ready,
            "restartCount": restarts,
        })
    });
    json!({
        "phase": phase,
        "podIP": address,
        "podIPs": [{"ip": address}],
        "startTime": pod["status"]["startTime"].as_str().unwrap_or(&now),
        "conditions": [{"type": "Ready", "status": if ready { "True" } else { "False" }, "lastTransitionTime": now}],
        "containerStatuses": containers.collect::<Value>(),
    })
}
