//! Observations of an orchestrator in a trial: its containers and nodes, the requests of its users, the answers of its
//! Services, and the state of its processes at the end.
//!
//! API objects are not here. Every change of an object is a change of a key below `/registry/` in
//! [`Observation::Applied`](crate::Observation::Applied), whose value is the object as stored.

use crate::{CloudHistory, Exchange, Reading, Vantage};
use faults::Ns;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};

/// The orchestrator's part of a trial's configuration.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Cluster {
    /// Number of machines that run pods.
    pub nodes: u32,
    /// Number of zones. Nodes are assigned to them in turn.
    pub zones: u32,
    /// Number of Deployments that users keep changing. Each has a Service, and some have a PodDisruptionBudget.
    pub apps: u32,
    /// Maximum number of replicas of all Deployments together.
    pub pods: u32,
    /// Writes of users per thousand simulated seconds.
    pub writes_per_ks: u32,
    /// Calls to Services per simulated second.
    pub calls_per_s: u32,
    /// Probability of each habit that extends the API, in thousandths.
    #[serde(default)]
    pub extensions_permille: u32,
    /// True if the servers run with `--failover fast`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub fast_failover: bool,
}

/// Observations of an orchestrator. Empty in the record of a trial without one.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct ClusterHistory {
    #[serde(default, skip_serializing_if = "Vantage::is_inside")]
    pub vantage: Vantage,
    /// Events of containers, nodes and leaders, in order of time. Their times are exact.
    pub sights: Vec<ClusterEvent>,
    /// Write requests of users to the API, in order of invocation.
    pub writes: Vec<UserWrite>,
    /// Calls to Services and pods, in order of invocation.
    pub calls: Vec<Call>,
    /// State of the processes at the end of the trial.
    pub end: EndState,
    /// Requests that all API servers answered, for each simulated second since the trial began.
    pub requests: Vec<u64>,
    /// Conformance tests that ran, in the order in which they ended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tests: Vec<TestRun>,
    /// Events of the storage system, in order of time. Their times are exact.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub volumes: Vec<VolumeEvent>,
    /// Observations of the clients that extend the API, in order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub exchanges: Vec<Exchange>,
    /// Rules for Services that nodes lost other than by a reboot, in order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub removed_rules: Vec<RemovedRule>,
    /// Changes of the nodes to which each node leads the connections of Services, in order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub routes: Vec<Routes>,
    /// Samples of the ConfigMaps and Secrets that containers saw, in order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub readings: Vec<Reading>,
    /// Audits of the leading controllers and schedulers, in order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub audits: Vec<Audit>,
    /// Writes of Secrets whose stored form can be judged, in order of time.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub secrets: Vec<StoredSecret>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cloud: Option<CloudHistory>,
}

/// The other nodes, as one node treats them from a time on.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Routes {
    pub at_ns: Ns,
    pub node: u32,
    /// The nodes to which its kernel leads some connections of a Service, but not all.
    pub shared: Vec<u32>,
    /// The nodes that its proxy has decided to avoid.
    pub avoided: Vec<u32>,
}

/// The form in which a Secret was stored.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StoredSecret {
    pub at_ns: Ns,
    pub key: String,
    /// True if its JSON was visible without a key.
    pub readable: bool,
    /// True if every server could read encrypted values.
    pub upgraded: bool,
}

/// A comparison of a member's controllers and scheduler with new ones that have the same caches.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Audit {
    pub at_ns: Ns,
    pub member: u32,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub overlooked: Vec<Overlooked>,
    /// For each component that leads, the resource whose cache is oldest, and the revision of that cache.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub oldest_caches: BTreeMap<String, (String, i64)>,
}

/// Work that a new component would do at once, and that the running one has not queued.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Overlooked {
    pub component: String,
    pub key: String,
    /// The first thing to do.
    pub work: String,
    /// Key in the store of the object to write, and the revision up to which the component knows its changes.
    #[serde(default)]
    pub target: Option<(String, i64)>,
    /// Time until a timer brings up the key anyway, if one does.
    pub due_in_ns: Option<Ns>,
}

/// The end of a node's rule for an address of a Service.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct RemovedRule {
    /// Time of the first sample without the rule.
    pub at_ns: Ns,
    pub node: u32,
    pub address: SocketAddr,
}

/// Something that really happened to a volume on a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct VolumeEvent {
    pub at_ns: Ns,
    pub node: u32,
    /// Name of the PersistentVolume.
    pub volume: String,
    pub change: VolumeChange,
}

/// The kind of a [`VolumeEvent`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum VolumeChange {
    Attached,
    Detached,
    /// The node mounted the volume's file system.
    Staged,
    /// The node unmounted it, or was rebooted.
    Unstaged,
    /// The volume left the folder of a pod.
    Unmounted {
        pod_uid: String,
    },
    /// A container read the number in the volume, 0 if there was none, and wrote a new one.
    Written {
        pod_uid: String,
        found: u64,
        wrote: u64,
    },
}

/// A conformance test that ran.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TestRun {
    pub name: String,
    pub ended_ns: Ns,
    /// The reason why it failed, if it did.
    pub failure: Option<String>,
}

/// An event that the harness observed directly.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum ClusterEvent {
    /// A container really started.
    Started(Container),
    /// A container was sent SIGTERM or SIGKILL.
    Signalled {
        container: Container,
        /// True for SIGKILL, false for SIGTERM.
        kill: bool,
    },
    /// A container really exited.
    Exited { container: Container, code: i32 },
    /// A node lost its containers, because its power failed or the container runtime that held them did.
    NodeDown {
        at_ns: Ns,
        node: u32,
        /// True if the node also lost its disk.
        wiped: bool,
    },
    /// A node agent's process started or ended.
    Agent {
        at_ns: Ns,
        node: u32,
        /// True if the process started, false if it ended.
        up: bool,
    },
    /// A process started or ceased to believe that it leads a group of controllers.
    Elected {
        at_ns: Ns,
        /// Host number of the control plane.
        member: u32,
        /// The group's Lease, as `namespace/name`.
        lease: String,
        /// `spec.leaseTransitions` of the Lease during this leadership.
        epoch: i64,
        /// True if the process believes from now on that it leads.
        leads: bool,
    },
    /// A leader started one write of a plan.
    Effect {
        at_ns: Ns,
        /// Host number of the control plane.
        member: u32,
        /// Name of the controller that made the plan.
        controller: String,
        /// Key of the plan: `namespace/name`, or another form that the controller uses for its keys.
        key: String,
    },
    /// A member of the store has compacted its history. Where this is only seen some time later, there is an event for
    /// each revision that may have been the first to remain.
    Compacts {
        at_ns: Ns,
        /// First revision that remains after the compaction.
        revision: i64,
    },
    /// A component warned that the API server refused its write as invalid.
    InvalidWrite { at_ns: Ns, warning: String },
}

impl ClusterEvent {
    /// Returns the time of the event.
    pub fn at_ns(&self) -> Ns {
        match self {
            ClusterEvent::Started(container)
            | ClusterEvent::Signalled { container, .. }
            | ClusterEvent::Exited { container, .. } => container.at_ns,
            ClusterEvent::NodeDown { at_ns, .. }
            | ClusterEvent::Agent { at_ns, .. }
            | ClusterEvent::Elected { at_ns, .. }
            | ClusterEvent::Effect { at_ns, .. }
            | ClusterEvent::InvalidWrite { at_ns, .. }
            | ClusterEvent::Compacts { at_ns, .. } => *at_ns,
        }
    }
}

/// A container, with the time of an event that concerns it.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Container {
    /// Time of the event.
    pub at_ns: Ns,
    pub node: u32,
    pub pod_uid: String,
    /// Name of the container in its pod.
    pub name: String,
    /// Id that the runtime gave to this instance of the container.
    pub id: String,
    /// The address with which it runs. Only starts in a simulator have one.
    #[serde(default)]
    pub address: Option<IpAddr>,
}

/// A write request of a user.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct UserWrite {
    /// Time at which the request was sent.
    pub invoked_ns: Ns,
    /// Time at which the answer arrived or the user gave up.
    pub completed_ns: Ns,
    /// Name of the action: `scale`, `roll`, `create`, `delete`, `evict`, `cordon`, ...
    pub what: String,
    /// Object that the request is about, such as `deployments default/app-1`.
    pub object: String,
    pub outcome: Answer,
}

/// The API's answer to a write request.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Answer {
    /// The write succeeded.
    Ok {
        /// The object's `resourceVersion` after the write. 0 if the answer has none.
        resource_version: i64,
    },
    /// The request was refused and had no effect.
    Refused {
        /// HTTP status code.
        code: u16,
        /// The `reason` of the API's status.
        reason: String,
    },
    /// No answer arrived. The write may have happened, may still happen, or may never happen.
    Unknown {
        /// Error that the client saw.
        why: String,
    },
}

/// A client's call to a Service, to a pod, or to an API server in the name of a guest.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Call {
    /// Time at which the call was made.
    pub invoked_ns: Ns,
    /// Time at which the answer arrived or the client gave up.
    pub completed_ns: Ns,
    /// Number of the client host.
    pub client: u32,
    pub to: Callee,
    /// UID of the pod that answered, or the error.
    pub answer: Result<String, String>,
}

/// What a client calls.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Callee {
    Service {
        /// The Service, as `namespace/name`.
        name: String,
        /// True if the client used the Service's name, through cluster DNS; false if it used the cluster IP.
        by_name: bool,
    },
    /// A pod, at its own address.
    Pod { uid: String },
    /// An API server, from which a guest wants to read the ConfigMaps of a namespace. The answer is `Ok` if it may, and
    /// otherwise the refusal.
    Api {
        /// Name of the guest, who has only the rights that somebody gives and takes away during the trial.
        guest: String,
        namespace: String,
        /// Number of the server.
        member: u32,
    },
    /// An API server, to which a program shows the token of a service account. The answer is `Ok` if the server knows it.
    Known {
        token: IssuedToken,
        /// Number of the server.
        member: u32,
    },
}

/// A token of a service account.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct IssuedToken {
    /// The pod or the account with which the token ends, as `pods/NAMESPACE/NAME` or `serviceaccounts/NAMESPACE/NAME`.
    pub object: String,
    /// Its UID; empty if there is only one object of that name in a trial.
    pub uid: String,
    /// Start and end of the request for the token.
    pub asked_ns: Ns,
    pub received_ns: Ns,
    /// Lifetime.
    pub seconds: u32,
}

/// Shortest lifetime of tokens in trials, so that they end during a fault.
pub const TOKEN_SECONDS: u32 = 8;

/// Maximum difference between servers' clocks that tokens allow in trials.
pub const TOKEN_LEEWAY_SECONDS: u32 = 4;

/// The verb of a [`UserWrite`] that deletes a pod without a grace period.
pub const FORCE_DELETE: &str = "force";

/// Port on which the pods of a trial serve.
pub const POD_PORT: u16 = 8080;

/// Returns the address of a client host in the simulated network.
pub fn client_address(client: u32) -> IpAddr {
    // A trial has a handful of client hosts, and the last byte of an address holds up to 254.
    let last = u8::try_from(client + 1).expect("a trial has fewer than 255 client hosts");
    IpAddr::V4(Ipv4Addr::new(10, 0, 1, last))
}

/// The state of the processes at the end of a trial.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct EndState {
    /// Cache of each process that watches the API, by a name such as `s1/kube-controller-manager` or `n3/kubelet`.
    pub caches: BTreeMap<String, Cached>,
    /// Number of requests that the running API servers had answered, by verb, resource and status code.
    pub requests: BTreeMap<String, u64>,
    /// Proxy table of each node, by node number: the addresses of Services, as `ip:port`, with their backends in order.
    pub proxies: BTreeMap<u32, BTreeMap<String, Vec<String>>>,
    /// Largest length of each queue, and the longest time that a key in it had been due, in nanoseconds. The keys name
    /// the process and the queue. Sampled every few seconds during the whole trial.
    pub queues: BTreeMap<String, (u64, Ns)>,
    /// Addresses of some pods, about which the nodes' filters were asked.
    #[serde(default, skip_serializing_if = "BTreeSet::is_empty")]
    pub probed: BTreeSet<IpAddr>,
    /// For each of these addresses, those among them from which its node refuses connections to [`POD_PORT`].
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub refused: BTreeMap<IpAddr, BTreeSet<IpAddr>>,
    /// UIDs of the pods that have a folder or a mount on each node, by node number.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub pod_folders: BTreeMap<u32, BTreeSet<String>>,
}

/// The content of a process's cache for one or more kinds.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Cached {
    /// Registry prefixes of the kinds that the process caches completely, such as `/registry/core/pods/`.
    pub prefixes: Vec<String>,
    /// `resourceVersion` of each cached object, by registry key.
    pub objects: BTreeMap<String, i64>,
}
