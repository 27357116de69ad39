//! The Node and its Lease: registration, status, heartbeats.
//!
//! The agent writes the status when it differs from the API's copy, and otherwise every five minutes. It renews the
//! Lease, which is cheap, every ten seconds (KEP-589).

use super::health::Health;
use super::registration::{self, architecture};
use super::view::AgentState;
use crate::config::AgentConfig;
use crate::csi::{Drivers, Mounter};
use crate::devices::Devices;
use crate::resources::Amounts;
use crate::upkeep::measure::to_signed;
use crate::upkeep::threshold::Condition;
use api::coordination::v1::{Lease, LeaseSpec};
use api::core::v1::{
    DaemonEndpoint, Node, NodeCondition, NodeDaemonEndpoints, NodeStatus, NodeSwapStatus, NodeSystemInfo,
};
use api::meta::v1::{MicroTime, OwnerReference};
use api::object::seconds;
use api::quantity::Quantity;
use api::{Object, ObjectExt, ObjectMeta, QuantityText, Timestamp, node_lease};
use client::{Client, Clock, Error, Subscription};
use linux::machine::Facts;
use mark::sometimes;
use rt::task::BoxFuture;
use std::sync::Arc;
use std::time::Duration;

/// Type of the condition that a Node has while an action of its agent keeps failing.
pub const FAILURE_CONDITION: &str = "seaworthy.dev/AgentFailure";

/// The namespace of nodes' Leases.
const LEASES: &str = "kube-node-lease";
/// Initial retry delay, as in Kubernetes for registrations and leases.
const RETRY_BASE: Duration = Duration::from_millis(200);
/// Maximum retry delay; see [`RETRY_BASE`].
const RETRY_LIMIT: Duration = Duration::from_secs(7);
/// Timeout of a request, so that it does not delay the next heartbeat.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum wait for the pod network before the first update of a Node that already has a pod CIDR.
const NETWORK_TIMEOUT: Duration = Duration::from_secs(10);
/// Maximum wait for the CSINode. It is never written for a Node that was deleted, which only the loop registers again.
const CSI_NODE_TIMEOUT: Duration = Duration::from_secs(30);
/// Maximum number of attempts at a conflicting update before the next heartbeat, as in Kubernetes.
const MAX_UPDATE_ATTEMPTS: u32 = 5;
/// Time within which a renewal shows that its server is not overloaded.
const PROMPT_RENEWAL: Duration = Duration::from_millis(500);

/// The facts that the Node's status depends on.
pub(super) struct StatusInputs {
    runtime: String,
    boot_id: String,
    trouble: Option<String>,
    health: Health,
    volumes_in_use: Vec<String>,
    /// The resources of device plug-ins, with the numbers of all devices and of healthy ones.
    devices: Vec<(String, usize, usize)>,
}

/// Returns the status that the Node should have now, based on the one that it has. Keeps the transition times of
/// unchanged conditions, and what others wrote: conditions, and resources that the agent does not know.
pub(super) fn status(
    config: &AgentConfig,
    known: &StatusInputs,
    before: Option<&NodeStatus>,
    wall: Timestamp,
) -> NodeStatus {
    let StatusInputs { runtime, boot_id, trouble, health, volumes_in_use, devices } = known;
    let mut status = before.cloned().unwrap_or_default();
    let mut capacity = status.capacity.take().unwrap_or_default();
    capacity.retain(|resource, _| resource.contains('/'));
    let mut allocatable = capacity.clone();
    capacity.extend(texts(config.capacity()));
    allocatable.extend(texts(config.allocatable()));
    let number = |count: &usize| Quantity::of(i64::try_from(*count).unwrap_or(i64::MAX)).to_text();
    for (resource, all, healthy) in devices {
        capacity.insert(resource.clone(), number(all));
        allocatable.insert(resource.clone(), number(healthy));
    }
    (status.capacity, status.allocatable) = (Some(capacity), Some(allocatable));
    status.volumes_in_use = Some(volumes_in_use.clone()).filter(|names| !names.is_empty());
    status.images = health.images.clone().or(status.images);
    status.addresses = Some(registration::addresses(config, status.addresses.take().unwrap_or_default()));
    let port = DaemonEndpoint { port: config.listen.map_or(0, |address| i32::from(address.port())) };
    status.daemon_endpoints = Some(NodeDaemonEndpoints { kubelet_endpoint: Some(port) });
    let facts = config.machine.as_ref().map(|machine| &machine.facts);
    let fact = |fact: fn(&Facts) -> &String, made_up: &str| facts.map_or(made_up, |facts| fact(facts)).to_owned();
    let swap = facts.map(|facts| to_signed(facts.swap_bytes)).filter(|bytes| *bytes > 0);
    status.node_info = Some(NodeSystemInfo {
        architecture: architecture(config).to_owned(),
        boot_id: boot_id.clone(),
        container_runtime_version: runtime.clone(),
        kernel_version: fact(|facts| &facts.kernel, ""),
        kubelet_version: api::release::version(),
        machine_id: fact(|facts| &facts.machine_id, &config.node),
        operating_system: "linux".to_owned(),
        os_image: fact(|facts| &facts.os_image, "Seaworthy"),
        swap: swap.map(|capacity| NodeSwapStatus { capacity: Some(capacity) }),
        system_uuid: fact(|facts| &facts.system_uuid, &config.node),
        ..NodeSystemInfo::default()
    });
    let ready = match trouble.as_deref() {
        None => ("Ready", true, "KubeletReady", health.remark.as_deref().unwrap_or("kubelet is posting ready status")),
        Some(trouble) if health.stalled.is_some() => ("Ready", false, client::Watchdog::STALLED, trouble),
        Some(trouble) => ("Ready", false, "KubeletNotReady", trouble),
    };
    let [memory, disk, pid] = [Condition::Memory, Condition::Disk, Condition::Pid].map(|condition| {
        let holds = health.pressure.contains(&condition);
        let (type_, reason, message) = pressure(condition, holds);
        (type_, holds, reason, message)
    });
    let failure = health.failure.as_ref().map(ToString::to_string);
    let failure = failure.as_deref().map(|message| (FAILURE_CONDITION, true, "LastingFailure", message));
    let conditions = status.conditions.get_or_insert_default();
    conditions.retain(|it| it.type_ != FAILURE_CONDITION || failure.is_some());
    for (type_, holds, reason, message) in [memory, disk, pid, ready].into_iter().chain(failure) {
        let holds = if holds { "True" } else { "False" };
        let since = conditions.iter().find(|it| it.type_ == type_ && it.status == holds);
        let since = since.and_then(|it| it.last_transition_time.clone());
        let condition = NodeCondition {
            type_: type_.to_owned(),
            status: holds.to_owned(),
            reason: Some(reason.to_owned()),
            message: Some(message.to_owned()),
            last_heartbeat_time: Some(seconds(wall)),
            last_transition_time: Some(since.unwrap_or_else(|| seconds(wall))),
        };
        match conditions.iter_mut().find(|it| it.type_ == type_) {
            Some(there) => *there = condition,
            None => conditions.push(condition),
        }
    }
    status
}

/// Returns type, reason and message of a pressure condition.
fn pressure(condition: Condition, holds: bool) -> (&'static str, &'static str, &'static str) {
    match (condition, holds) {
        (Condition::Memory, true) => {
            ("MemoryPressure", "KubeletHasInsufficientMemory", "kubelet has insufficient memory available")
        }
        (Condition::Memory, false) => {
            ("MemoryPressure", "KubeletHasSufficientMemory", "kubelet has sufficient memory available")
        }
        (Condition::Disk, true) => ("DiskPressure", "KubeletHasDiskPressure", "kubelet has disk pressure"),
        (Condition::Disk, false) => ("DiskPressure", "KubeletHasNoDiskPressure", "kubelet has no disk pressure"),
        (Condition::Pid, true) => {
            ("PIDPressure", "KubeletHasInsufficientPID", "kubelet has insufficient PID available")
        }
        (Condition::Pid, false) => ("PIDPressure", "KubeletHasSufficientPID", "kubelet has sufficient PID available"),
    }
}

fn texts(amounts: Amounts) -> impl Iterator<Item = (String, QuantityText)> {
    amounts.into_iter().map(|(resource, amount)| {
        let quantity = match resource.as_str() {
            "cpu" => Quantity::of_milli(amount),
            "pods" => Quantity::of(amount),
            _ => Quantity::of_bytes(amount),
        };
        (resource, quantity.to_text())
    })
}

/// Returns whether two statuses differ. Ignores heartbeat times, and empty values, which the API drops.
fn differs(one: &NodeStatus, other: &NodeStatus) -> bool {
    let timeless = |status: &NodeStatus| {
        let mut status = status.clone();
        status.volumes_in_use.take_if(|names| names.is_empty());
        status.images.take_if(|images| images.is_empty());
        for image in status.images.iter_mut().flatten() {
            image.names.take_if(|names| names.is_empty());
            image.size_bytes.take_if(|bytes| *bytes == 0);
        }
        for condition in status.conditions.iter_mut().flatten() {
            condition.last_heartbeat_time = None;
        }
        status
    };
    timeless(one) != timeless(other)
}

const DELETED: &str = "it was deleted; restart this agent to register it again";

/// Task that registers the Node and keeps its status up to date.
#[derive(Clone)]
pub(super) struct NodeStatusLoop {
    pub(super) config: AgentConfig,
    pub(super) client: Client,
    /// The client of the Lease. If only its connection works, the node must still report that it is not ready.
    pub(super) spare: Client,
    pub(super) shared: Arc<AgentState>,
    pub(super) mounter: Option<Arc<Mounter>>,
    pub(super) devices: Option<Arc<Devices>>,
    pub(super) clock: Clock,
}

impl NodeStatusLoop {
    /// Runs forever.
    pub(super) async fn run(self, mut nodes: Subscription) {
        let mut random = rt::random::stream("kubelet-node");
        let mut backoff = client::Backoff::new(RETRY_BASE, RETRY_LIMIT);
        let attempts = self.client.failures().attempts("register or update the Node");
        let mut node = loop {
            let registered = self.send(|client| Box::pin(self.register(client))).await;
            attempts.record(&registered);
            match registered {
                Ok(node) => break node,
                Err(_) => rt::time::sleep(backoff.next(&mut random)).await,
            }
        };
        let existence = self.client.failures().attempts("find the Node").with_patience(Duration::ZERO);
        self.shared.lock().registered = true;
        if let Some(drivers) = self.unannounced(&node)
            && rt::time::timeout(CSI_NODE_TIMEOUT, drivers.wait_until_announced()).await.is_err()
        {
            tracing::warn!("the CSINode is not written yet, so the first pods may exceed the node's limit of volumes");
        }
        self.await_network(&node).await;
        let mut report_at = Duration::ZERO;
        let mut earliest = Duration::ZERO;
        // A write without a response may still remove a volume from the status, until a later write has replaced it.
        let mut is_doubtful = true;
        backoff.reset();
        loop {
            let now = self.clock.now();
            let wanted = self.status(&node, now.wall);
            let changed = node.status.as_ref().is_none_or(|status| differs(status, &wanted));
            if let Some(mounter) = self.mounter.as_ref().filter(|_| !changed && !is_doubtful) {
                mounter.node_settled(&node);
            }
            let due = now.monotonic >= report_at || ((changed || is_doubtful) && now.monotonic >= earliest);
            if due {
                let written = self.send(|client| Box::pin(self.write(client, node.clone()))).await;
                is_doubtful = written.is_err();
                attempts.record(&written);
                match written {
                    Ok(written) => {
                        node = written;
                        backoff.reset();
                        // Kubernetes' jitter: the reports of nodes that started together drift apart.
                        let jitter = random.jitter(self.config.status_report / 10);
                        report_at =
                            now.monotonic + rt::knobs::timer("node status report", self.config.status_report) + jitter;
                        earliest = now.monotonic + self.config.status_interval;
                    }
                    Err(_) => {
                        let wait = backoff.next(&mut random);
                        earliest = now.monotonic + wait;
                        report_at = report_at.max(earliest);
                    }
                }
                continue;
            }
            let wake = if changed || is_doubtful { earliest.min(report_at) } else { report_at };
            tokio::select! {
                biased;
                () = self.shared.node_changed().notified() => {}
                changes = nodes.next() => {
                    let is_deleted = changes.last().is_some_and(|change| change.new::<Node>().is_none());
                    existence.record_for(&self.config.node, is_deleted.then_some(DELETED));
                    let seen = changes.iter().filter_map(client::Change::new::<Node>).next_back();
                    if let Some(seen) = seen
                        && super::writer::revision(&*seen) > super::writer::revision(&node)
                    {
                        node = (*seen).clone();
                    }
                }
                () = rt::time::sleep_until(self.clock.instant(wake)) => {}
            }
        }
    }

    /// Makes a request with the usual client, or else with the spare one.
    async fn send<'a>(&self, request: impl Fn(Client) -> BoxFuture<'a, Result<Node, Error>>) -> Result<Node, Error> {
        if !self.spare.hears_no_server() {
            match request(self.client.with_limits(REQUEST_TIMEOUT, 2)).await {
                Err(Error::Unreachable(_)) => {}
                result => return result,
            }
        }
        request(self.spare.with_limits(REQUEST_TIMEOUT, 2)).await
    }

    /// Waits for the pod network if an earlier agent had set it up. A Node that reports itself unready until then would
    /// make its pods unready too.
    async fn await_network(&self, node: &Node) {
        if node.spec.as_ref().is_none_or(|spec| spec.pod_cidr.is_none()) {
            return;
        }
        let ready = async {
            while !self.shared.lock().network_ready {
                self.shared.node_changed().notified().await;
            }
        };
        if rt::time::timeout(NETWORK_TIMEOUT, ready).await.is_err() {
            tracing::warn!("the pod network is not ready yet");
        }
    }

    /// Returns the drivers if an unready node has to announce them first. Its first pods would ignore their limits.
    fn unannounced(&self, node: &Node) -> Option<&Drivers> {
        self.config.drivers.as_ref().filter(|drivers| !api::is_node_ready(node) && drivers.has_unannounced_limit())
    }

    fn status(&self, node: &Node, wall: Timestamp) -> NodeStatus {
        // Only a Node that is being created reports this, because an announcement does not wake the loop.
        let unannounced = self.unannounced(node).filter(|_| node.uid().is_empty());
        let known = StatusInputs {
            runtime: self.shared.runtime_version(),
            boot_id: rt::boot_id(),
            trouble: self.shared.trouble().or_else(|| unannounced.map(|_| "CSINode is not yet initialized".to_owned())),
            health: self.shared.lock().health.clone(),
            volumes_in_use: self.mounter.as_ref().map(|mounter| mounter.in_use()).unwrap_or_default(),
            devices: self.devices.as_ref().map(|devices| devices.counts()).unwrap_or_default(),
        };
        NodeStatus { features: self.shared.node_features(), ..status(&self.config, &known, node.status.as_ref(), wall) }
    }

    /// Creates the Node, or adopts an existing one.
    async fn register(&self, client: Client) -> Result<Node, Error> {
        let mut new = registration::new_node(&self.config);
        new.status = Some(self.status(&new, self.clock.now().wall));
        match client.create(&new).await {
            Ok(node) => return Ok(node),
            Err(error) if error.is_already_exists() => {}
            Err(error) => return Err(error),
        }
        sometimes!("node agent adopts a Node that exists");
        let found = client.get::<Node>("", &self.config.node).await?;
        let node = registration::adopt(&self.config, found.clone());
        let node = if node == found { found } else { client.update(&node).await? };
        for remedy in registration::unapplied(&self.config.registration, &node) {
            tracing::warn!("the Node exists, and lacks a setting that only new Nodes take; to apply it, {remedy}");
        }
        Ok(node)
    }

    async fn write(&self, client: Client, mut node: Node) -> Result<Node, Error> {
        for _ in 0..MAX_UPDATE_ATTEMPTS {
            node.status = Some(self.status(&node, self.clock.now().wall));
            match client.update_status(&node).await {
                Err(error) if error.is_conflict() => node = client.get("", &self.config.node).await?,
                other => return other,
            }
        }
        Err(Error::Unreachable("too many conflicts while updating the Node".to_owned()))
    }
}

/// Task that renews the node's Lease, and checks at each renewal that the agent makes progress.
#[derive(Clone)]
pub(super) struct Leases {
    pub(super) config: AgentConfig,
    pub(super) client: Client,
    pub(super) shared: Arc<AgentState>,
}

impl Leases {
    /// Renews the Lease forever.
    pub(super) async fn run(self) {
        let mut random = rt::random::stream("kubelet-lease");
        let mut backoff = client::Backoff::new(RETRY_BASE, RETRY_LIMIT);
        let mut lease: Option<Lease> = None;
        let attempts = self.client.failures().attempts("renew the node's Lease");
        let mut owner: Option<OwnerReference> = None;
        let mut failing_renewals = 0;
        let mut cut_off = None;
        let mut interval = self.config.lease_interval;
        loop {
            // A dead connection must leave time for another within the grace period. After a failure, a slow server
            // gets the full timeout.
            let timeout = lease.as_ref().map_or(REQUEST_TIMEOUT, |it| REQUEST_TIMEOUT.min(2 * self.interval(it)));
            let client = self.client.with_limits(timeout, 2);
            let began = rt::time::Instant::now();
            let renewed = self.renew(&client, &mut owner, lease.take()).await;
            // Heartbeats share the connections of the informers, whose timeouts alone might come from overload.
            let is_cut_off = renewed.is_ok() && began.elapsed() < PROMPT_RENEWAL && client.hears_no_server();
            let stall = || client.progress("every connection to the servers but that of the Lease");
            cut_off = is_cut_off.then(|| cut_off.unwrap_or_else(stall));
            attempts.record(&renewed);
            let wait = match renewed {
                Ok(renewed) => {
                    self.check_progress();
                    failing_renewals = self.report_failure(failing_renewals);
                    interval = self.interval(&renewed);
                    lease = Some(renewed);
                    backoff.reset();
                    // Kubernetes' jitter of 4 percent.
                    interval + random.jitter(interval / 25)
                }
                Err(_) => {
                    failing_renewals = 0;
                    // Kubernetes waits up to 7 s between renewals of 10 s. A shorter grace period needs less.
                    backoff.next(&mut random).min(interval * 7 / 10)
                }
            };
            self.client.failures().jobs().pause("renew the node's Lease", wait).await;
        }
    }

    /// Makes the node unready while a loop has missed as many checks as a silent node may miss renewals.
    fn check_progress(&self) {
        let stall = self.client.watchdog().and_then(client::Watchdog::check);
        let stalled = stall.filter(|stall| stall.missed >= node_lease::RENEWALS).map(|stall| stall.name);
        if std::mem::replace(&mut self.shared.lock().health.stalled, stalled.clone()) == stalled {
            return;
        }
        if let Some(name) = stalled {
            sometimes!("a stalled agent makes its node unready");
            tracing::warn!("{name} makes no progress; check the disk and the container runtime, or restart the agent");
        }
        self.shared.node_changed().notify_one();
    }

    /// Shows a failure in the Node once it has outlasted several renewals in a row, which those of a lost connection do
    /// not. Returns the number of such renewals, given that before this one.
    fn report_failure(&self, earlier_renewals: u32) -> u32 {
        let lasting = self.client.failures().lasting();
        let renewals = if lasting.is_empty() { 0 } else { earlier_renewals.saturating_add(1) };
        let health = &mut self.shared.lock().health;
        // The first cause stays, because one that changes would be a write at each renewal.
        let shown = health.failure.clone().filter(|shown| lasting.iter().any(|it| it.action == shown.action));
        let failure = shown.or_else(|| lasting.into_iter().next().filter(|_| renewals > node_lease::RENEWALS));
        if std::mem::replace(&mut health.failure, failure) != health.failure {
            sometimes!("an agent reports a lasting failure, or its end");
            self.shared.node_changed().notify_one();
        }
        renewals
    }

    /// Renews the Lease as it was last written, or else as the API has it. Creates it if there is none.
    async fn renew(
        &self,
        client: &Client,
        owner: &mut Option<OwnerReference>,
        known: Option<Lease>,
    ) -> Result<Lease, Error> {
        if let Some(known) = known {
            match client.update(&self.renewed(client, known, owner).await).await {
                // Another client changed or deleted it.
                Err(error) if error.is_conflict() || error.is_not_found() => {}
                other => return other,
            }
        }
        match client.get::<Lease>(LEASES, &self.config.node).await {
            Ok(found) => client.update(&self.renewed(client, found, owner).await).await,
            Err(error) if error.is_not_found() => {
                let metadata = ObjectMeta {
                    namespace: Some(LEASES.to_owned()),
                    name: Some(self.config.node.clone()),
                    ..ObjectMeta::default()
                };
                let new = Lease { metadata, spec: None };
                client.create(&self.renewed(client, new, owner).await).await
            }
            Err(error) => Err(error),
        }
    }

    fn interval(&self, lease: &Lease) -> Duration {
        node_lease::asked_interval(lease).unwrap_or(self.config.lease_interval)
    }

    /// Returns the Lease with the present time. `owner` is the Node as it was last seen.
    async fn renewed(&self, client: &Client, mut lease: Lease, owner: &mut Option<OwnerReference>) -> Lease {
        if lease.owners().is_empty() {
            // The Node may have been created again, and the garbage collector deletes a Lease of the old one.
            if let Ok(node) = client.get::<Node>("", &self.config.node).await {
                *owner = Some(owner_of(&node));
            }
            lease.metadata.owner_references = owner.clone().map(|owner| vec![owner]);
        }
        let duration = self.interval(&lease) * node_lease::RENEWALS;
        let spec = lease.spec.get_or_insert_with(LeaseSpec::default);
        spec.holder_identity = Some(self.config.node.clone());
        spec.lease_duration_seconds = i32::try_from(duration.as_secs()).ok();
        spec.renew_time = Some(MicroTime(client::clock::wall()));
        lease
    }
}

/// Returns an owner reference to the Node. As in Kubernetes, it has neither `controller` nor `blockOwnerDeletion`.
fn owner_of<T: Object>(node: &T) -> OwnerReference {
    OwnerReference { controller: None, block_owner_deletion: None, ..node.controller_ref() }
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::{Value, json};

    #[test]
    fn empty_values_that_the_api_drops_are_no_change() {
        let status = |images: Value| serde_json::from_value(json!({"images": images})).unwrap();
        assert!(!differs(&status(json!([])), &status(Value::Null)));
        assert!(!differs(&status(json!([{"names": [], "sizeBytes": 0}])), &status(json!([{}]))));
        assert!(differs(&status(json!([{"sizeBytes": 1}])), &status(json!([{}]))));
    }
}
