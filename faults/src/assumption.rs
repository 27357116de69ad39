//! The vocabulary that joins faults and guarantees. A fault's row says which assumptions it breaks, and a guarantee's
//! row says which it needs, so a checker handles a new kind of fault without knowing it.
//!
//! **Invariant:** no checker names a kind or an action of a fault (`checkers_name_no_single_fault`).

use crate::consequences::{MILD_LOSS_PERMILLE, TOLERATED_DRIFT_PERMILLE};
use crate::{CallEffect, Component, ContainerFault, Cut, DiskFault, FaultAction, Kind, Target};
use serde::{Deserialize, Serialize};

macro_rules! assumptions {
    ($($(#[doc = $doc:literal])* $id:ident $name:literal,)*) => {
        /// Something that is true of an undisturbed trial.
        #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
        #[serde(rename_all = "kebab-case")]
        pub enum Assumption {
            $($(#[doc = $doc])* $id,)*
        }

        impl Assumption {
            /// Returns the name and the description that the docs show.
            pub fn describe(self) -> (&'static str, &'static str) {
                match self {
                    $(Self::$id => ($name, concat!($($doc),*).trim_ascii()),)*
                }
            }
        }
    };
}

assumptions! {
    /// A healthy majority of the servers exists, and the nodes that do the work are healthy. Other time is excluded.
    Health "health",
    /// The other faults are over, except on a minority of the servers, and users have stopped writing.
    Quiet "quiet",
    /// No second fault makes a host unhealthy, from 15 s before the first one until its bound has passed.
    OneFault "one fault",
    /// No link is cut or held.
    Links "links",
    /// No link loses, delays or throttles packets.
    LinkQuality "link quality",
    /// A host can be reached by some other.
    Reachability "reachability",
    /// A server is not cut off from all other servers.
    PeerLinks "peer links",
    /// A node is not cut off from all servers.
    ServerLinks "server links",
    /// The heartbeats between two servers arrive.
    Heartbeats "heartbeats",
    /// No open connection to an API server breaks or stalls.
    Connections "connections",
    /// No process is killed.
    Processes "processes",
    /// No process is killed in the middle of a plan.
    WholeSteps "whole steps",
    /// The host keeps its power.
    Power "power",
    /// The process is not paused.
    NoPause "no pause",
    /// The node does not shut down.
    NoShutdown "no shutdown",
    /// The clocks show the right time. Some guarantees add the error to their bound instead.
    Clocks "clocks",
    /// The servers' clocks run at about the right rate, and do not jump.
    ClockRates "clock rates",
    /// A leader's timers fire on time, so that it notices the end of its term.
    ElectionTimers "election timers",
    /// The disk works.
    Disks "disks",
    /// Every sector of a server's files can be read. A server replaces its files if one cannot.
    Sectors "sectors",
    /// The node keeps the data on its disk.
    NodeData "node data",
    /// The node has the disk with a pod's local volumes. A pod whose volume is missing must not start.
    VolumeDisk "volume disk",
    /// Each server keeps its data, its address and its place in the cluster.
    Membership "membership",
    /// The cluster is not restored to an earlier state.
    NoRestore "no restore",
    /// No program, configuration or machine image is replaced.
    Versions "versions",
    /// No component of a running process hangs, lags or crashes.
    Components "components",
    /// The controllers and their caches work at their usual speed.
    ControllerSpeed "controller speed",
    /// No single cache lags behind the others.
    Caches "caches",
    /// No container is killed.
    Containers "containers",
    /// Containers respond, pass their probes and stop on time.
    ContainerHealth "container health",
    /// The container runtime responds.
    Runtime "runtime",
    /// A ready node can create sandboxes. As in Kubernetes, a pod that gets none is not moved.
    Sandboxes "sandboxes",
    /// The sandbox of a running pod stays alive. Otherwise, as in Kubernetes, all its containers start again.
    LiveSandboxes "live sandboxes",
    /// A node's calls take their usual time. No alarm names a node that is only slow.
    NodeSpeed "node speed",
    /// Images can be pulled.
    Registry "registry",
    /// No credential expires.
    Credentials "credentials",
    /// The kernel keeps its rules.
    Rules "rules",
    /// No clients flood the servers.
    NoLoad "no load",
    /// The processor has its usual speed.
    Cpu "processor",
    /// Links, disks, clocks and processors have their usual speed.
    Speed "speed",
    /// No webhook hangs.
    Webhooks "webhooks",
    /// No tenant or add-on misbehaves. A trial in which one does has no quiet phase, because its bystander keeps
    /// writing, and the neighbour's objects, containers and work in progress are not checked.
    Neighbours "neighbours",
    /// The cloud does what it is asked to.
    Cloud "cloud",
    /// The record has every change that a user requested. It lacks those of conformance tests, and those of an
    /// application's steps, hooks and autoscalers.
    RecordedRequests "recorded requests",
    /// An application's pods start and stop within seconds, and become ready. It has no Job or CronJob.
    QuickPods "quick pods",
    /// An application's containers run until they are stopped: it has no Job, no hook and no code of a test.
    LastingContainers "lasting containers",
    /// An application has no affinity between pods, and no hard topology spread, whose options the checker lacks.
    PlainPlacement "plain placement",
    /// An application has no webhook that can refuse any write, and its scenario does not fill the store.
    OpenAdmission "open admission",
    /// The nodes are called `n1`, `n2` and so on, and no step deletes one.
    NumberedNodes "numbered nodes",
}

impl Kind {
    /// Returns whether a fault of this kind breaks an assumption on its hosts. Some depend on the mode or the strength
    /// of its action, which a record may lack.
    pub fn breaks(self, assumption: Assumption, action: Option<&FaultAction>) -> bool {
        use Assumption::*;
        use FaultAction::{Call, ClockDrift, Delay, Disk, Hang, Loss, Partition, Rate, Slow, SlowCpu};
        // A frozen minority has the action of another kind.
        let of_action = action.filter(|_| self.outlasts()).and_then(|it| Kind::of_store().find(|kind| kind.fits(it)));
        let row = of_action.unwrap_or(self).row();
        let lists = |assumption| row.breaks.contains(&assumption);
        match (assumption, action) {
            (Reachability, Some(Partition { cut, .. })) => *cut == Cut::Symmetric,
            (Reachability, _) => lists(Power),
            (PeerLinks, Some(Partition { cut, .. })) => matches!(cut, Cut::Symmetric | Cut::Peers),
            // Retransmissions can silence a link that does not count as severed.
            (Heartbeats, Some(Loss { permille, .. })) => *permille > MILD_LOSS_PERMILLE,
            (Heartbeats, Some(action @ (Delay { .. } | Rate { .. } | SlowCpu { .. }))) => !action.is_mild(0),
            (Heartbeats, Some(action @ (Call { .. } | Disk { .. } | Hang { .. } | Slow { .. }))) => {
                action.stops_the_store()
            }
            (Heartbeats, _) => lists(Membership),
            (ElectionTimers, Some(ClockDrift { permille, .. })) => permille.abs_diff(1000) > TOLERATED_DRIFT_PERMILLE,
            (ElectionTimers, Some(Hang { component, .. })) => {
                matches!(component, Component::Election | Component::Scheduler)
            }
            (ElectionTimers, _) => {
                lists(NoPause) || lists(ClockRates) || matches!(self, Kind::Election | Kind::Scheduler)
            }
            (ControllerSpeed, Some(Slow { component, .. })) => {
                matches!(component, Component::Controllers | Component::Informers)
            }
            (Sectors, Some(Call { call, .. })) => call.is_bad_sector(),
            (Sandboxes, Some(Call { call, .. })) => call.fails_sandboxes(),
            (LiveSandboxes, Some(FaultAction::Containers { fault, .. })) => *fault == ContainerFault::SandboxCrash,
            (NodeSpeed, Some(Call { target: Target::Node(_), call })) => matches!(call.effect, CallEffect::Slow(_)),
            (Speed, Some(ClockDrift { .. } | Disk { fault: DiskFault::Slow(_), .. })) => true,
            (Speed, _) => lists(LinkQuality) || lists(Cpu),
            (other, _) => lists(other),
        }
    }
}
