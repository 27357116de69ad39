//! A user's application on the stage. The crate `drill` implements it, and a program [links](crate::link) it in.

use record::ApplicationHistory;
use roles::AgentConfig;
use rt::task::BoxFuture;
use simulator::HostId;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;
use workloads::cluster::Phases;

/// An application in a running trial. It sees the store and the faults directly, so it is measured without servers too.
pub trait Application: Send + Sync {
    /// Changes the configuration of an agent that starts on a node.
    fn equip(&self, node: u32, config: &mut AgentConfig);

    /// Receives changed objects by key, as JSON or as `None` for a deletion.
    fn stored(&self, changes: &[(&str, Option<&str>)]);

    /// Receives the moment at which a container stops accepting connections.
    fn container_stopped(&self, pod_uid: &str, container: &str);

    /// Receives the effect of the faults whenever one begins or ends.
    fn disrupted(&self, disruption: &Disruption);

    /// Returns the keys of the taints that its nodes have, or get from a step.
    fn taints(&self) -> Vec<String>;

    /// Installs the application, and finds out which clients can call it. Returns whether it has become ready.
    fn install(self: Arc<Self>, hosts: ClientHosts) -> BoxFuture<'static, bool>;

    /// Makes the scenario's changes. Returns once they and the fault phase are over.
    fn play(self: Arc<Self>, fault_phase: Duration) -> BoxFuture<'static, ()>;

    /// Returns whether it has healed, or is stuck.
    fn is_at_rest(&self) -> bool;

    /// Returns the measurements and the broken expectations, without [`ApplicationHistory::ready_ns`].
    fn finish(&self) -> ApplicationHistory;
}

/// The hosts from which an application is called.
#[derive(Clone)]
pub struct ClientHosts {
    /// A host that runs a proxy, and is not a node.
    pub outside: HostId,
    pub nodes: Vec<HostId>,
    /// The time for which pods stay on a node that is not ready.
    pub toleration: Duration,
    pub phases: rt::Live<Phases>,
    /// Adds a line to the event log.
    pub log: Arc<dyn Fn(&str) + Send + Sync>,
}

/// The effect of the active faults on requests to pods.
#[derive(Clone, Debug, Default)]
pub struct Disruption {
    /// Nodes without power. Their containers are dead.
    pub off: BTreeSet<u32>,
    /// Nodes that no client can reach.
    pub isolated: BTreeSet<u32>,
    /// UIDs of the pods that never respond.
    pub hung: BTreeSet<String>,
    /// True if a fault is active.
    pub has_faults: bool,
}
