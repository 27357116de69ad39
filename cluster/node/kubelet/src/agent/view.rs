//! Snapshots of an agent's state as plain data, for reports and for the simulator's checks.

use super::entry::Entry;
use super::health::Health;
use super::records::Records;
use super::writer::Writer;
use crate::node_usage::NodeUsage;
use crate::pod::Verdict;
use crate::runtime::{ContainerRuntime, ContainerState};
use crate::server::{KnownPod, Pods};
use api::ObjectExt;
use api::core::v1::NodeFeatures;
use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use tokio::sync::Notify;

/// A snapshot of an agent's state.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AgentView {
    /// The node's name.
    pub node: String,
    /// True once the Node exists in the API.
    pub registered: bool,
    /// True once the pods bound here were listed.
    pub synced: bool,
    /// The reason why the node is not ready, if so.
    pub trouble: Option<String>,
    /// Number of pod statuses that wait to be written.
    pub statuses_waiting: usize,
    /// Pods in order of UID.
    pub pods: Vec<PodView>,
}

/// An agent's state of one pod.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct PodView {
    pub uid: String,
    pub namespace: String,
    pub name: String,
    /// The phase that was decided last.
    pub phase: String,
    pub ip: Option<String>,
    /// True if this node refused the pod.
    pub rejected: bool,
    /// True if the pod was admitted and counts against the node's resources.
    pub holds_resources: bool,
    /// True if the pod was ready at the last decision.
    pub ready: bool,
    /// True if the pod has to terminate.
    pub ending: bool,
    /// True if nothing of the pod runs any more or will run here.
    pub ended: bool,
    /// True if the pod is gone from the API.
    pub gone: bool,
    /// The step in progress.
    pub step: Option<String>,
    /// Error messages of failed steps.
    pub failures: Vec<String>,
    /// The pod's containers in the runtime, in order of name and attempt.
    pub containers: Vec<ContainerView>,
}

/// An agent's state of one container.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ContainerView {
    pub name: String,
    /// Index of this start, from 0.
    pub attempt: u32,
    pub id: String,
    pub running: bool,
    /// The exit code, if the container has terminated.
    pub exit_code: Option<i32>,
    /// The last result of the readiness probe; `None` without one.
    pub probed_ready: Option<bool>,
}

/// State that the agent's tasks share.
pub(super) struct AgentState {
    node: String,
    records: Arc<Records>,
    writer: Arc<Writer>,
    runtime: Arc<dyn ContainerRuntime>,
    inner: Mutex<Inner>,
}

#[derive(Default)]
pub(super) struct Inner {
    pub(super) registered: bool,
    pub(super) synced: bool,
    /// True once the runtime has the pod CIDR.
    pub(super) network_ready: bool,
    pub(super) health: Health,
    pub(super) pods: BTreeMap<String, Entry>,
}

impl AgentState {
    pub(super) fn new(
        node: &str,
        records: Arc<Records>,
        writer: Arc<Writer>,
        runtime: Arc<dyn ContainerRuntime>,
    ) -> Arc<AgentState> {
        Arc::new(AgentState { node: node.to_owned(), records, writer, runtime, inner: Mutex::default() })
    }

    /// Returns the signal for changes that the Node's status shows.
    pub(super) fn node_changed(&self) -> &Notify {
        &self.records.node_changed
    }

    pub(super) fn lock(&self) -> MutexGuard<'_, Inner> {
        rt::lock(&self.inner)
    }

    /// Returns the reason why the node cannot accept pods now, if any.
    pub(super) fn trouble(&self) -> Option<String> {
        let disk = self.records.trouble().or_else(|| self.runtime.trouble());
        disk.or_else(|| {
            let network = "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady \
                           message:Network plugin returns error: the node has no pod CIDR yet";
            let inner = self.lock();
            let missing = (!inner.network_ready).then(|| network.to_owned());
            let missing = missing.or_else(|| inner.health.network.clone());
            let stall = inner.health.stalled.as_ref().map(|it| format!("{it} makes no progress"));
            let missing = missing.or(stall);
            missing.or_else(|| inner.health.is_shutting_down.then(|| "node is shutting down".to_owned()))
        })
    }

    /// Returns the value of the Node's `status.features`.
    pub(super) fn node_features(&self) -> Option<NodeFeatures> {
        self.runtime.features().strict_groups.then_some(NodeFeatures { supplemental_groups_policy: Some(true) })
    }

    pub(super) fn runtime_version(&self) -> String {
        self.runtime.version()
    }

    pub(super) fn view(&self) -> AgentView {
        let trouble = self.trouble();
        let inner = self.lock();
        AgentView {
            node: self.node.clone(),
            registered: inner.registered,
            synced: inner.synced,
            trouble,
            statuses_waiting: self.writer.len(),
            pods: inner.pods.iter().map(|(uid, entry)| self.pod(uid, entry)).collect(),
        }
    }

    fn pod(&self, uid: &str, entry: &Entry) -> PodView {
        let record = self.records.get(uid);
        let status = &entry.status;
        let ready = status.conditions.iter().flatten().any(|it| it.type_ == "Ready" && it.status == "True");
        let container = |it: &crate::runtime::Container| {
            let probes = entry.facts.probes.get(&it.name).filter(|results| super::same_container(results, &it.id));
            ContainerView {
                name: it.name.clone(),
                attempt: it.attempt,
                id: it.id.clone(),
                running: matches!(it.state, ContainerState::Running { .. }),
                exit_code: match &it.state {
                    ContainerState::Exited(exit) => Some(exit.code),
                    ContainerState::Created | ContainerState::Running { .. } => None,
                },
                probed_ready: probes.and_then(|results| results.readiness),
            }
        };
        let mut containers: Vec<ContainerView> = entry.listing.containers.iter().map(container).collect();
        containers.sort();
        let verdict = record.as_ref().and_then(|record| record.verdict.as_ref());
        PodView {
            uid: uid.to_owned(),
            namespace: entry.pod.namespace().to_owned(),
            name: entry.pod.name().to_owned(),
            phase: status.phase.clone().unwrap_or_default(),
            ip: record.as_ref().and_then(|record| record.ip).map(|ip| ip.to_string()),
            rejected: matches!(verdict, Some(Verdict::Rejected { .. })),
            holds_resources: entry.holds_resources(verdict),
            ready,
            ending: entry.facts.ending.is_some(),
            ended: entry.ended,
            gone: entry.gone,
            step: entry.step_name(),
            failures: entry.facts.failures.iter().map(|(name, it)| format!("{name}: {}", it.message)).collect(),
            containers,
        }
    }
}

impl Pods for AgentState {
    fn find(&self, namespace: &str, name: &str) -> Option<KnownPod> {
        let inner = self.lock();
        let is_it = |entry: &&Entry| !entry.gone && entry.pod.name() == name && entry.pod.namespace() == namespace;
        inner.pods.values().find(is_it).map(known)
    }

    fn all(&self) -> Vec<KnownPod> {
        self.lock().pods.values().filter(|entry| !entry.gone).map(known).collect()
    }

    fn node(&self) -> Option<NodeUsage> {
        let inner = self.lock();
        let measured = inner.health.measured.as_ref()?;
        Some(NodeUsage { node_fs: measured.node_fs, image_fs: measured.image_fs, ..measured.node.clone() })
    }
}

fn known(entry: &Entry) -> KnownPod {
    KnownPod {
        pod: entry.pod.clone(),
        status: entry.status.clone(),
        listing: entry.listing.clone(),
        probed: entry.probed.clone(),
    }
}
