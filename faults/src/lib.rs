//! Faults as values (kind, target, start and duration), and fault schedules generated from a seed.
//!
//! A [`Schedule`] is generated before the trial and kept in the trial's record, so that it can be edited, shrunk and
//! replayed without changing any other random choice. The simulator and the harness for real processes use the same
//! values; this crate depends on neither.
//!
//! ```text
//! seed -> draw(swarm, seed) -> Schedule { faults } -> `Injector` injects each on time -> record: the injected faults
//! ```
//!
//! Times are nanoseconds of true time since the trial began.

use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

mod action;
pub mod aim;
pub mod aimed;
mod assumption;
pub mod calls;
mod cloud;
mod component;
mod consequences;
mod draw;
mod example;
pub mod injector;
mod kind;
mod long;
pub mod matrix;
mod members;
mod membership;
mod neighbour;
mod nodes;
mod parts;
mod writes;
pub use action::FaultAction;
pub use assumption::Assumption;
pub use calls::{CallEffect, FailingCall};
pub use cloud::CloudFault;
pub use component::{Component, Informer};
pub use consequences::{
    Harm, MILD_DELAY_NS, MILD_DISK_SLOWDOWN, MILD_LOSS_PERMILLE, MILD_STALL_NS, STRETCH_NS, Work, consequences, harm,
    stretched,
};
pub use draw::{Hosts, MOMENTS, Swarm, draw};
pub use injector::{Injection, Injector};
pub use kind::{Kind, Needs, Real, Row, Scope, Simulators};
pub use long::{Failover, prolong};
pub use members::freeze;
pub use membership::MembershipFault;
pub use neighbour::{NEIGHBOUR, Neighbour};
pub use writes::{FailingWrites, WriteFailure, WrittenResource};

/// True time since the trial began, in nanoseconds.
pub type Ns = u64;

/// The duration of a fault that never ends. Any time of a trial can be added to it, and the sum still fits TOML.
pub const FOREVER_NS: Ns = 1_000_000_000_000_000_000;

/// Time from the announcement of a planned shutdown to the loss of power.
pub const SHUTDOWN_NS: Ns = 9_000_000_000;

/// All faults of a trial, in order of time.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Schedule {
    /// Sorted by `when`. Ids are unique and survive editing.
    pub faults: Vec<Fault>,
}

/// One fault: it starts when its trigger fires, lasts `for_ns`, and is then healed.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Fault {
    /// Identifies this fault in logs, records and shrunk schedules.
    pub id: u32,
    /// Category under which reports count it. Follows from `what` and the size of the cluster.
    pub kind: Kind,
    pub when: Trigger,
    /// Time until it is healed. For a kill or a power loss: time until the process is started again.
    pub for_ns: Ns,
    pub what: FaultAction,
}

impl Fault {
    /// Makes the fault start later by `ns`.
    pub fn postpone(&mut self, ns: Ns) {
        let (Trigger::At(from) | Trigger::Marked { from, .. } | Trigger::Effect { from, .. }) = &mut self.when;
        *from += ns;
    }

    /// Returns whether a mark that the fault waits for must come from a node.
    pub fn awaits_node(&self) -> bool {
        self.kind.is_of_nodes() && *self.what.target() == Target::Marked
    }

    /// Returns whether the fault stays on after the fault phase.
    pub fn outlasts(&self) -> bool {
        self.kind.outlasts() || self.for_ns >= FOREVER_NS
    }
}

/// The trigger of a fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum Trigger {
    /// At this time.
    At(Ns),
    /// `delay_ns` after a host first emits the mark `mark`, counting from `from`. [`Target::Marked`] is the host that
    /// emitted it. With that target, a kind of nodes waits for a node. All other faults wait for a member.
    Marked {
        /// Earliest time of the mark.
        from: Ns,
        /// The text of the mark, or [`injector::RARE_MARK`].
        mark: String,
        delay_ns: Ns,
    },
    /// At the instant at which a process reports a matching effect (one action of a component's plan) for the `nth`
    /// time since `from`. With `before`, the process is about to perform the effect; otherwise it has just learned the
    /// outcome. If the fault kills the process, nothing that the process does after that instant is visible.
    /// [`Target::Marked`] is the host that reported the effect.
    Effect {
        from: Ns,
        /// Counted from 1, over all hosts.
        nth: u32,
        /// Minimum index, from 0, that an effect must have in its plan to be counted. With 1 or more, an earlier effect
        /// of the same plan precedes it.
        index: u64,
        /// True for the moment before the effect begins, false for the moment after its outcome is known.
        before: bool,
        /// The components whose effects count.
        #[serde(default, skip_serializing_if = "Actor::is_default")]
        of: Actor,
    },
}

/// The components whose effects a [`Trigger::Effect`] counts.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Actor {
    /// Controllers and schedulers, which write to the API.
    #[default]
    ControlPlane,
    Scheduler,
    /// The agents of nodes, which act on containers and write to the API.
    Agent,
    /// The service proxies of nodes, which replace the rules of their hosts.
    Proxy,
}

impl Actor {
    fn is_default(&self) -> bool {
        *self == Actor::default()
    }

    /// Returns whether this includes the effects of `other`.
    pub fn includes(self, other: Actor) -> bool {
        self == other || (self, other) == (Actor::ControlPlane, Actor::Scheduler)
    }
}

/// The hosts that a fault affects. Resolved when the fault starts.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Target {
    /// The store member with this index, from 0.
    Member(u32),
    Members(Vec<u32>),
    /// The member that most recently reported being leader; member 0 if none has.
    Leader,
    /// The member whose index follows the leader's, so never the leader itself.
    Follower,
    /// Every member that considers itself leader: two while an old leader is unaware of the new one. The same as
    /// [`Target::Leader`] if there is none.
    Leaders,
    /// The member that runs the leading controllers; member 0 if there are none.
    Controllers,
    /// The member that runs the leading scheduler; member 0 if there is none.
    Scheduler,
    /// The host that emitted the event which triggered [`Trigger::Marked`] or [`Trigger::Effect`]; member 0 for other
    /// triggers.
    Marked,
    /// The client host with this index, from 0.
    Client(u32),
    /// The node with this index, from 0.
    Node(u32),
    Nodes(Vec<u32>),
    /// Members and nodes together, such as one side of a partition between zones.
    Hosts {
        members: Vec<u32>,
        nodes: Vec<u32>,
    },
    /// The nodes of these pods. A fault of containers affects only the pods themselves.
    Pods(Pods),
}

/// The pods that have some labels, are bound to a node, and are not terminating.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Pods {
    pub labels: BTreeMap<String, String>,
    /// True to select only the first by name.
    pub is_single: bool,
}

impl Pods {
    /// Returns whether a pod has the labels. `label` returns the value of one of its own.
    pub fn matches<'a>(&self, label: impl Fn(&str) -> Option<&'a str>) -> bool {
        self.labels.iter().all(|(key, value)| label(key) == Some(value))
    }

    /// Returns the maximum number of pods that are selected.
    pub fn limit(&self) -> usize {
        if self.is_single { 1 } else { usize::MAX }
    }
}

/// Shape of a partition.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum Cut {
    /// The targets and all other hosts, clients included, cannot reach each other.
    Symmetric,
    /// Everything that the targets send is lost; they still receive.
    Outbound,
    /// Everything sent to the targets is lost; they can still send.
    Inbound,
    /// The targets and the other members cannot reach each other; clients reach both.
    Peers,
    /// The other members are split into two halves. Both reach the target, but not each other.
    Bridge,
    /// The target reaches only one other member, the next by index. That member reaches all members.
    Thread,
    /// The targets and the store members cannot reach each other; the targets reach all other hosts.
    ControlPlane,
    /// Each member reaches a majority, and no two reach the same one. The members form a ring, the targets first and in
    /// the given order, then the others by index. Each reaches as many neighbours on both sides as it needs for a
    /// majority. In a ring of three, where all would be neighbours, the first reaches both others, as with
    /// [`Cut::Bridge`]. Clients reach all members.
    Ring,
    /// The targets and these hosts cannot reach each other. Both reach all others, and both count as hit.
    Between(Target),
}

/// The requests of a flood, for the idle objects of its scenario.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum FloodRequests {
    /// Lists of all of them, with gzip.
    #[default]
    Lists,
    /// Watches that begin with all of them, and last a second.
    Watches,
    /// Updates of ConfigMaps of their size.
    Writes,
}

/// The failure of a disk.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub enum DiskFault {
    /// Each write fails with EIO with this probability, in thousandths.
    WriteErrors(u32),
    /// Each sync fails with EIO with this probability, in thousandths. The affected data never becomes durable.
    SyncErrors(u32),
    /// Each read fails with EIO with this probability, in thousandths.
    ReadErrors(u32),
    /// No operation completes until the fault is healed.
    Stall,
    /// Every operation takes this many times as long.
    Slow(u32),
    /// Every operation that needs new space fails.
    Full,
}

/// A failure of the containers that are running when the fault starts, or of their runtime.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ContainerFault {
    /// All of them exit once, immediately, with code 1.
    Crash,
    /// All of them are OOM-killed once, immediately.
    OutOfMemory,
    /// The sandboxes of their pods exit once, immediately, while they keep running.
    SandboxCrash,
    /// They accept connections but never respond, until the fault is healed.
    Hang,
    /// They fail all probes until the fault is healed.
    Unready,
    /// They fail every other probe until the fault is healed.
    Flap,
    /// They ignore SIGTERM, until the fault is healed.
    IgnoreTerm,
    /// They take this long to respond, in milliseconds, until the fault is healed.
    Slow(u64),
    /// Running containers continue, but images that the node does not have cannot be pulled, until the fault is healed.
    NoPulls,
    /// Running containers continue, but the container runtime accepts no calls, until the fault is healed.
    RuntimeDown,
    /// Calls to the container runtime take effect, but their responses are lost, until the fault is healed.
    RuntimeMute,
    /// Everything that the container runtime reports about its containers arrives this late, in milliseconds, until the
    /// fault is healed.
    RuntimeLate(u64),
    /// Individual calls to the container runtime are refused, delayed or get no response, and the runtime keeps pod
    /// mounts busy, until the fault is healed.
    RuntimeFlaky,
}
