//! The actions of faults: what they do, to which hosts, and how strongly.

use crate::{
    CloudFault, Component, ContainerFault, Cut, DiskFault, FailingCall, FailingWrites, FloodRequests, MembershipFault,
    Neighbour, Ns, Target,
};
use serde::{Deserialize, Serialize};

/// The action of a fault, and the hosts that it targets.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum FaultAction {
    /// The network is partitioned.
    Partition { side: Target, cut: Cut },
    /// Packets on all links from and to the target are lost with this probability, in thousandths.
    Loss {
        target: Target,
        /// Probability per packet, in thousandths.
        permille: u32,
    },
    /// All links from and to the target are slower.
    Delay {
        target: Target,
        /// Added to the latency of each packet.
        delay_ns: Ns,
        /// Upper bound of the random latency that is added on top.
        jitter_ns: Ns,
    },
    /// The bandwidth of all links from and to the target is limited.
    Rate {
        target: Target,
        /// Limit of each link in each direction, over all streams together.
        bytes_per_second: u64,
    },
    /// Everything that the target sends is held back, and is delivered all at once when the fault ends.
    Hold { target: Target },
    /// The process is killed and started again when the fault ends. Its host keeps running and keeps the process's
    /// data.
    Kill { target: Target },
    /// The process receives SIGTERM and is started again when the fault ends. The simulator, which has no signals,
    /// kills it instead.
    Restart { target: Target },
    /// The host loses power: unsynced writes are lost, torn or reordered. Power returns when the fault ends.
    PowerLoss { target: Target },
    /// The process is paused, and resumed when the fault ends. Its host's kernel still responds.
    Pause { target: Target },
    /// The wall clock is wrong by this much until the fault ends.
    ClockOffset {
        target: Target,
        /// Nanoseconds ahead, or behind if negative.
        offset_ns: i64,
    },
    /// Both clocks, wall and monotonic, run at this rate until the fault ends.
    ClockDrift {
        target: Target,
        /// In thousandths of true time: 1000 is the correct rate.
        permille: u32,
    },
    /// The wall clock steps back and forth every `every_ns` until the fault ends.
    ClockSteps { target: Target, step_ns: i64, every_ns: Ns },
    /// Both clocks, and therefore all timers, are frozen until the fault ends.
    ClockFreeze { target: Target },
    /// Containers on the target misbehave.
    Containers { target: Target, fault: ContainerFault },
    /// The host loses power and its disk permanently. Power returns when the fault ends, with an empty disk.
    Lost { target: Target },
    /// The node loses power, which returns when the fault ends. It then boots without the disk of its local volumes.
    LoseVolumes {
        target: Target,
        /// True if an empty disk has replaced that one. Otherwise it is back at the node's next boot.
        for_good: bool,
    },
    /// Every connection between the target and the store members is reset once, immediately.
    Reset { target: Target },
    /// The disk misbehaves.
    Disk { target: Target, fault: DiskFault },
    /// Everything that the other members send to the target is held back, and is delivered all at once when the fault
    /// ends. Traffic from the target, and all traffic of clients and nodes, passes.
    Lag { target: Target },
    /// Everything that the target sends to one member is held back, and is delivered all at once when the fault ends.
    /// Several overlapping faults of this kind can release the links in a different order than they stopped them.
    Clog {
        target: Target,
        /// The member that receives nothing.
        to: u32,
    },
    /// Everything that the target's API server sends on one connection is held back, and is delivered all at once when
    /// the fault ends, so that a single informer lags. The candidates are the connections that are open when the fault
    /// starts and that carry events, such as watches, most recently active first. `nth` selects one of them, modulo
    /// their number. A client whose timeout outlasts the fault sees a delay; other clients see a broken watch.
    Withhold { target: Target, nth: u32 },
    /// Each connection to the target's API server that is open when the fault starts is reset once the server has sent
    /// `bytes` more on it, if that happens before the fault ends. Those bytes arrive, and nothing after them.
    Fuse { target: Target, bytes: u64 },
    /// The credentials with which the target authenticates to API servers expire when the fault starts, and new ones
    /// are issued when it ends. Each server checks the expiry against its own wall clock. During the fault, requests
    /// fail with 401, while open watches continue.
    Expire {
        /// Owner of the credentials: a node's agent, or a member's controllers and scheduler.
        target: Target,
    },
    /// The process is killed, and restarted as another version when the fault ends: either one that supports the newest
    /// store format, or one that supports only an earlier one. If a schedule replaces any member's program, all members
    /// begin with the older version.
    Replace {
        target: Target,
        /// True for the newer version.
        newer: bool,
    },
    /// Both clocks jump ahead once, immediately, and run on from there, like those of a machine that was suspended. The
    /// end of the fault changes nothing.
    ClockJump { target: Target, ahead_ns: Ns },
    /// One component of the process hangs, as in a deadlock, until the fault or the process ends.
    Hang { target: Target, component: Component },
    /// Each step of one component begins `delay_ns` later, until the fault or the process ends.
    Slow { target: Target, component: Component, delay_ns: Ns },
    /// One component crashes each time it is started, until the fault or the process ends. The rest of the process
    /// keeps running.
    Crash { target: Target, component: Component },
    /// The target's API server responds, but its view of the store is frozen until the fault or the process ends:
    /// watches deliver no events, and lists and reads that accept any version are stale. Everything else works
    /// normally.
    StandStill { target: Target },
    /// Some writes of the target's API server to the store fail.
    FailWrites { target: Target, writes: FailingWrites },
    /// The process is killed, and started again with another configuration when the fault ends. It keeps that
    /// configuration, which has other limits, intervals and sizes; no guarantee depends on any of them.
    Reconfigure {
        target: Target,
        /// Number that selects a configuration. All members begin with 0.
        setting: u32,
    },
    /// `callers` clients of one ordinary user each send a request to the target's API server, and the next one a
    /// second after any response.
    Flood {
        target: Target,
        callers: u32,
        #[serde(default)]
        requests: FloodRequests,
    },
    /// All work on the host takes this many times as long.
    SlowCpu { target: Target, times: u32 },
    /// Every connection between the target and the store members is reset, immediately and then every `every_ns`.
    Reconnect { target: Target, every_ns: Ns },
    /// The node announces a shutdown as systemd does, and loses power [`SHUTDOWN_NS`](crate::SHUTDOWN_NS) later. Power
    /// returns when the fault ends.
    Shutdown { target: Target },
    /// The node's kernel loses its rules for Services and NetworkPolicies once, as when a firewall restarts.
    Flush { target: Target },
    /// A member loses its data or its place in the cluster.
    Membership { target: Target, fault: MembershipFault },
    /// The cloud misbehaves. This has no target, because a cloud's set of machines changes during a trial.
    Cloud(CloudFault),
    /// A validating webhook for the creation and update of every resource, with `failurePolicy: Ignore`, accepts
    /// connections and never responds.
    Webhook { timeout_seconds: u32 },
    /// Calls of the target's processes to their machine fail, hang or are slow, also after a restart.
    Call { target: Target, call: FailingCall },
    /// A tenant or an add-on misbehaves. Its objects are deleted when the fault ends.
    Neighbour(Neighbour),
}

/// Matches every action that has a target, and binds it.
macro_rules! targeting {
    ($target:ident) => {
        FaultAction::Partition { side: $target, .. }
            | FaultAction::Loss { target: $target, .. }
            | FaultAction::Delay { target: $target, .. }
            | FaultAction::Rate { target: $target, .. }
            | FaultAction::Hold { target: $target }
            | FaultAction::Kill { target: $target }
            | FaultAction::Restart { target: $target }
            | FaultAction::PowerLoss { target: $target }
            | FaultAction::Pause { target: $target }
            | FaultAction::ClockOffset { target: $target, .. }
            | FaultAction::ClockDrift { target: $target, .. }
            | FaultAction::ClockSteps { target: $target, .. }
            | FaultAction::ClockFreeze { target: $target }
            | FaultAction::Containers { target: $target, .. }
            | FaultAction::Lost { target: $target }
            | FaultAction::LoseVolumes { target: $target, .. }
            | FaultAction::Reset { target: $target }
            | FaultAction::Disk { target: $target, .. }
            | FaultAction::Lag { target: $target }
            | FaultAction::Clog { target: $target, .. }
            | FaultAction::Withhold { target: $target, .. }
            | FaultAction::Fuse { target: $target, .. }
            | FaultAction::Expire { target: $target }
            | FaultAction::Replace { target: $target, .. }
            | FaultAction::ClockJump { target: $target, .. }
            | FaultAction::Hang { target: $target, .. }
            | FaultAction::Slow { target: $target, .. }
            | FaultAction::Crash { target: $target, .. }
            | FaultAction::StandStill { target: $target }
            | FaultAction::FailWrites { target: $target, .. }
            | FaultAction::Reconfigure { target: $target, .. }
            | FaultAction::Membership { target: $target, .. }
            | FaultAction::SlowCpu { target: $target, .. }
            | FaultAction::Reconnect { target: $target, .. }
            | FaultAction::Shutdown { target: $target }
            | FaultAction::Flush { target: $target }
            | FaultAction::Call { target: $target, .. }
            | FaultAction::Flood { target: $target, .. }
    };
}

impl FaultAction {
    /// Returns the target of this action.
    pub fn target(&self) -> &Target {
        static NONE: Target = Target::Nodes(Vec::new());
        match self {
            FaultAction::Cloud(_) | FaultAction::Webhook { .. } | FaultAction::Neighbour(_) => &NONE,
            targeting!(target) => target,
        }
    }

    /// Returns whether only nodes can be the target of this action.
    pub fn needs_node(&self) -> bool {
        use FaultAction::*;
        matches!(
            self,
            Containers { .. } | Lost { .. } | LoseVolumes { .. } | Reconnect { .. } | Shutdown { .. } | Flush { .. }
        )
    }

    /// Returns the target for a change, or `None` if this action has none.
    pub fn target_mut(&mut self) -> Option<&mut Target> {
        match self {
            FaultAction::Cloud(_) | FaultAction::Webhook { .. } | FaultAction::Neighbour(_) => None,
            targeting!(target) => Some(target),
        }
    }
}
