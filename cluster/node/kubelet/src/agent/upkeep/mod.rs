//! The loop that keeps the node healthy. It measures the node, and executes the decisions of the pure functions in
//! [`upkeep`](crate::upkeep).
//!
//! ```text
//! runtime, file systems, kernel ──▶ measure ──▶ pressure ──evict, reclaim──▶ the agent's loop (health.rs)
//!                                          ├──▶ logs       links, rotation, removal of those of pods that are gone
//!                                          ├──▶ images     removal of unused ones
//!                                          └──▶ groups     cgroups of QoS classes, and of pods that are gone
//! systemd ──▶ shutdown ──evict──▶ the agent's loop
//! ```
//!
//! The loop runs only on nodes with a kernel, real or simulated: others have nothing that could run out.
//!
//! Every action on a pod goes through the agent's loop and the pod's record, so that an eviction survives a restart.

mod files;
mod groups;
mod host_ports;
mod images;
mod logs;
mod measure;
mod pressure;
mod shutdown;

use super::Message;
use super::cgroups::Groups;
use super::health::UpkeepRequest;
use super::view::AgentState;
use crate::config::AgentConfig;
use crate::runtime::ContainerRuntime;
use crate::upkeep::images::ImageUse;
use crate::upkeep::threshold::Watch;
use api::core::v1::ObjectReference;
use client::{Clock, Note, Recorder};
use linux::Linux;
use rt::task::AbortOnDrop;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::mpsc;

/// Interval between two rounds, as in Kubernetes for evictions and log rotation.
const PERIOD: Duration = Duration::from_secs(10);
/// Interval between cleanups after deleted pods, as in Kubernetes.
const GARBAGE_PERIOD: Duration = Duration::from_secs(60);

/// Tasks that keep the node healthy.
#[derive(Clone)]
pub(super) struct UpkeepLoop {
    pub(super) removals: client::Attempts,
    pub(super) config: AgentConfig,
    pub(super) runtime: Arc<dyn ContainerRuntime>,
    pub(super) recorder: Recorder,
    pub(super) shared: Arc<AgentState>,
    pub(super) sender: mpsc::Sender<Message>,
    pub(super) clock: Clock,
    pub(super) linux: Linux,
    pub(super) groups: Option<Groups>,
    pub(super) metrics: telemetry::Registry,
}

/// State that is kept from one round to the next.
#[derive(Default)]
struct Memory {
    watch: Watch,
    uses: ImageUse,
    /// Times of the last listing of images, the last search for unused ones, and the last removal of garbage.
    images_listed: Option<Duration>,
    images_cleaned: Option<Duration>,
    garbage_removed: Option<Duration>,
    /// Disk usage by pod. Kept because measuring it reads whole directory trees.
    files: BTreeMap<String, files::Measuring>,
    /// Ids of containers whose logs are linked.
    linked: BTreeSet<String>,
    /// Numbers of processes that the kernel killed for lack of memory: in total, and in pods.
    oom_kills: Option<(u64, u64)>,
}

/// Returns whether a task is due that runs once per `period`. If so, sets `last` to `now`.
fn is_due(last: &mut Option<Duration>, period: Duration, now: Duration) -> bool {
    let due = last.is_none_or(|last| now.saturating_sub(last) >= period);
    if due {
        *last = Some(now);
    }
    due
}

impl UpkeepLoop {
    /// Starts the tasks.
    pub(super) fn start(self, failures: &telemetry::Failures) -> Vec<AbortOnDrop<()>> {
        let host_ports = self.clone().keep_host_ports(failures.clone());
        let mut tasks = vec![rt::task::spawn("kubelet-host-ports", host_ports).abort_on_drop()];
        if !self.config.upkeep.shutdown.is_empty() {
            let waiting = self.clone().await_shutdown();
            tasks.push(rt::task::spawn("kubelet-shutdown", waiting).abort_on_drop());
        }
        tasks.push(rt::task::spawn("kubelet-upkeep", self.run(failures.jobs().clone())).abort_on_drop());
        tasks
    }

    /// Updates the Node's status if the network of pods has failed or works again.
    fn check_network(&self) {
        let Some(guard) = &self.config.guard else { return };
        let now = (guard.trouble(), guard.remark());
        let mut inner = self.shared.lock();
        let health = &mut inner.health;
        if (&health.network, &health.remark) != (&now.0, &now.1) {
            (health.network, health.remark) = now;
            drop(inner);
            self.shared.node_changed().notify_one();
        }
    }

    /// Runs the rounds forever.
    async fn run(self, jobs: telemetry::Jobs) {
        let mut memory = Memory::default();
        loop {
            if self.shared.lock().synced {
                self.check_network();
                self.list_images(&mut memory).await;
                let evicted = self.relieve(&mut memory).await;
                self.note_kills(&mut memory).await;
                self.sync_logs(&mut memory).await;
                let now = self.clock.now().monotonic;
                if is_due(&mut memory.garbage_removed, GARBAGE_PERIOD, now) {
                    self.order(UpkeepRequest::FindStrays).await;
                    self.remove_logs().await;
                    self.sync_cgroups().await;
                }
                self.clean_images(&mut memory).await;
                if !evicted.is_empty() {
                    self.await_termination(&evicted).await;
                    continue;
                }
            }
            jobs.pause("check pressure and remove garbage", PERIOD).await;
        }
    }

    /// Sends a request to the agent's loop.
    async fn order(&self, order: UpkeepRequest) {
        // Sending fails only when the agent is gone.
        drop(self.sender.send(Message::Upkeep(order)).await);
    }

    /// Records an event on the Node.
    fn note(&self, warning: bool, reason: &'static str, message: String) {
        self.recorder.record(&Note { regarding: reference(&self.config.node), warning, reason, message });
    }
}

/// Returns the reference to the Node that the kubelet uses in events: `kubectl describe node` searches for the node's
/// name as the UID.
fn reference(node: &str) -> ObjectReference {
    ObjectReference {
        api_version: Some("v1".to_owned()),
        kind: Some("Node".to_owned()),
        name: Some(node.to_owned()),
        uid: Some(node.to_owned()),
        ..ObjectReference::default()
    }
}
