//! The availability that may be expected during a fault, in the simulator and on real hosts.

use crate::aim::{Host, Topology, clogged_links, cut_links, lagging_links, links_from, links_of};
use crate::injector::Impact;
use crate::{Component, ContainerFault, DiskFault, FaultAction, Kind, Needs, Ns, Scope, WrittenResource};

/// The delay that makes every bound twice as long.
pub const STRETCH_NS: Ns = 1_000_000_000;
/// Time of a sync on a healthy disk, and of a request on a healthy processor.
const STEP_NS: Ns = 1_000_000;
/// The bytes for which a message waits on a link with little bandwidth: a list of small objects.
const BURST_BYTES: u64 = 64 << 10;
/// Packet loss above which a link counts as severed, because TCP then spends seconds in retransmissions.
const SEVERING_LOSS_PERMILLE: u32 = 100;
/// Clock drift up to which the store guarantees to work.
pub(crate) const TOLERATED_DRIFT_PERMILLE: u32 = 100;
/// Delay of each event or status up to which a component only lags.
const LAG_NS: Ns = 1_000_000_000;
/// Share of failing writes, in thousandths, up to which a client that retries succeeds within seconds.
const RETRIED_PERMILLE: u32 = 500;
/// Strengths up to which a fault is within the variation of healthy machines and networks, and excludes no time.
const HARMLESS_DELAY_NS: Ns = 10_000_000;
const HARMLESS_LOSS_PERMILLE: u32 = 10;

const NO_HOSTS: Topology = Topology { members: 0, client_hosts: 0, nodes: 0 };

/// Highest packet loss that must cause no failover.
pub const MILD_LOSS_PERMILLE: u32 = 50;
/// Longest delay of a link that must cause no failover.
pub const MILD_DELAY_NS: Ns = 200_000_000;
/// Longest pause or stall of a disk that must cause no failover.
pub const MILD_STALL_NS: Ns = 500_000_000;
/// Largest slowdown of a disk that must cause no failover.
pub const MILD_DISK_SLOWDOWN: u32 = 50;

/// Returns the impact of a fault on the expected availability: the members that cannot be part of a serving majority,
/// and the links between members that are unusable.
pub fn consequences<E: Default>(what: &FaultAction, hosts: &[Host], topology: Topology) -> Impact<E> {
    let Harm { impaired, severed, .. } = harm(what, hosts, topology);
    let disables = impaired.is_some_and(|work| work <= Work::Voting);
    Impact {
        effect: E::default(),
        disabled: hosts.iter().filter(|_| disables).filter_map(|host| host.member()).collect(),
        severed: severed.into_iter().filter_map(|(from, to)| Some((from.member()?, to.member()?))).collect(),
    }
}

/// The work of a host, from the least demanding. A host that cannot do one cannot do the later ones either.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Work {
    /// A node's running containers respond.
    Serving,
    /// A member takes part in the store.
    Voting,
    /// An API server commits writes.
    Writing,
    /// It delivers them to watches.
    Watching,
    /// Controllers, the scheduler or an agent act on them.
    Reconciling,
    /// They do so at their usual speed, by a correct clock.
    KeepingPace,
}

/// The effects of an active fault on hosts and links. The default is a fault too weak to matter.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Harm {
    /// The first work that its hosts cannot be expected to do.
    pub impaired: Option<Work>,
    /// The directed links that are unusable.
    pub severed: Vec<(Host, Host)>,
    /// The time that it adds to a sync, a round trip or a request of its hosts. It [stretches](stretched) the bounds.
    pub delay_ns: Ns,
}

/// Returns a bound for hosts that have this delay: each [`STRETCH_NS`] of it adds the bound once more.
pub fn stretched(bound_ns: Ns, delay_ns: Ns) -> Ns {
    bound_ns.saturating_add((bound_ns / 1000).saturating_mul(delay_ns / (STRETCH_NS / 1000)))
}

/// Returns the harm of a fault on these hosts, from its action and its strength.
pub fn harm(what: &FaultAction, hosts: &[Host], topology: Topology) -> Harm {
    use FaultAction::*;
    let impairs = |work| Harm { impaired: Some(work), ..Harm::default() };
    let slows = |matters: bool| if matters { impairs(Work::KeepingPace) } else { Harm::default() };
    let severs = |severed| Harm { severed, ..Harm::default() };
    let delays =
        |delay_ns| Harm { delay_ns: if delay_ns > HARMLESS_DELAY_NS { delay_ns } else { 0 }, ..<_>::default() };
    match what {
        Partition { cut, .. } => severs(cut_links(hosts, cut, topology)),
        Loss { permille, .. } if *permille > SEVERING_LOSS_PERMILLE => severs(links_of(hosts, topology).collect()),
        Loss { permille, .. } => slows(*permille > HARMLESS_LOSS_PERMILLE),
        Delay { delay_ns, jitter_ns, .. } => delays(2 * (delay_ns + jitter_ns)),
        Rate { bytes_per_second, .. } => delays(BURST_BYTES * STRETCH_NS / bytes_per_second.max(&1)),
        Disk { fault: DiskFault::Slow(times), .. } | SlowCpu { times, .. } => delays(Ns::from(*times) * STEP_NS),
        Hold { .. } => severs(links_from(hosts, topology).collect()),
        Lag { .. } => severs(lagging_links(hosts, topology).collect()),
        Clog { to, .. } => severs(clogged_links(hosts, *to, topology).collect()),
        PowerLoss { .. } | Lost { .. } | LoseVolumes { .. } | Shutdown { .. } => impairs(Work::Serving),
        Containers { fault: ContainerFault::Hang | ContainerFault::Slow(_), .. }
        | Containers { fault: ContainerFault::Unready | ContainerFault::Flap, .. } => impairs(Work::Serving),
        ClockDrift { permille, .. } if permille.abs_diff(1000) <= TOLERATED_DRIFT_PERMILLE => Harm::default(),
        Membership { fault, .. } if !fault.keeps_down() => impairs(Work::Writing),
        // Hollow containers are tasks of their agent's process.
        Kill { .. } | Restart { .. } | Replace { .. } | Pause { .. } | Reconfigure { .. } => impairs(Work::Serving),
        Call { call, .. } if call.is_harmless() => Harm::default(),
        // Any work of the host may depend on the call.
        Call { .. } => impairs(Work::Serving),
        ClockJump { .. } | ClockFreeze { .. } | ClockDrift { .. } | Disk { .. } | Membership { .. } => {
            impairs(Work::Voting)
        }
        Slow { component, delay_ns, .. } if *component != Component::Store && *delay_ns <= HARMLESS_DELAY_NS => {
            Harm::default()
        }
        Slow { component: Component::Informer(_) | Component::Statuses, delay_ns, .. } if *delay_ns <= LAG_NS => {
            slows(true)
        }
        Hang { component, .. } | Slow { component, .. } | Crash { component, .. } => impairs(match component {
            Component::Store => Work::Voting,
            Component::ApiServer => Work::Writing,
            Component::ApiNews => Work::Watching,
            _ => Work::Reconciling,
        }),
        FailWrites { writes, .. } if writes.permille <= RETRIED_PERMILLE => slows(true),
        FailWrites { writes, .. } if writes.resource == WrittenResource::Any => impairs(Work::Writing),
        StandStill { .. } => impairs(Work::Watching),
        ClockOffset { offset_ns: ns, .. } | ClockSteps { step_ns: ns, .. } => {
            slows(ns.unsigned_abs() > HARMLESS_DELAY_NS)
        }
        Reset { .. } | Reconnect { .. } | Fuse { .. } | Flush { .. } => slows(true),
        FailWrites { .. } | Containers { .. } | Withhold { .. } | Expire { .. } => impairs(Work::Reconciling),
        Flood { .. } | Cloud(_) | Webhook { .. } | Neighbour(_) => Harm::default(),
    }
}

impl FaultAction {
    /// Returns whether the action must cause no failover if it lasts this long.
    pub fn is_mild(&self, for_ns: Ns) -> bool {
        match self {
            Self::Loss { permille, .. } => *permille <= MILD_LOSS_PERMILLE,
            Self::Delay { delay_ns, jitter_ns, .. } => delay_ns + jitter_ns <= MILD_DELAY_NS,
            Self::Pause { .. } | Self::Disk { fault: DiskFault::Stall, .. } => for_ns <= MILD_STALL_NS,
            Self::Disk { fault: DiskFault::Slow(times), .. } => *times <= MILD_DISK_SLOWDOWN,
            other => matches!(other, Self::Flood { .. }),
        }
    }

    /// Returns whether the action is over as soon as it has begun.
    pub fn happens_once(&self) -> bool {
        use ContainerFault::{Crash, OutOfMemory, SandboxCrash};
        matches!(self, Self::Reset { .. } | Self::ClockJump { .. } | Self::Flush { .. })
            || matches!(self, Self::Containers { fault: Crash | OutOfMemory | SandboxCrash, .. })
    }

    /// Returns the error of a clock on which the action has been for `lasted_ns`. Only an offset ends with its fault.
    pub fn skew_ns(&self, lasted_ns: Ns, is_active: bool) -> Ns {
        match self {
            Self::ClockOffset { offset_ns: ns, .. } | Self::ClockSteps { step_ns: ns, .. } if is_active => {
                ns.unsigned_abs()
            }
            Self::ClockDrift { permille, .. } => lasted_ns / 1000 * Ns::from(permille.abs_diff(1000)),
            Self::ClockFreeze { .. } => lasted_ns,
            Self::ClockJump { ahead_ns, .. } => *ahead_ns,
            _ => 0,
        }
    }

    /// Returns the rate of a clock that drifts, in thousandths.
    pub fn drift_permille(&self) -> Option<u32> {
        if let Self::ClockDrift { permille, .. } = self { Some(*permille) } else { None }
    }

    /// Returns [`Harm::delay_ns`].
    pub fn delay_ns(&self) -> Ns {
        harm(self, &[], NO_HOSTS).delay_ns
    }

    pub(crate) fn stops_the_store(&self) -> bool {
        harm(self, &[], NO_HOSTS).impaired.is_some_and(|work| work <= Work::Voting)
    }
}

impl Kind {
    /// Returns whether a fault of this kind can depose the store's leader even without disabling or disconnecting it.
    pub fn strains_store(self) -> bool {
        // Wall clock faults cannot, because Raft reads no wall clock. A store that hangs already counts as disabled.
        self.row().needs == Needs::Members
            && !matches!(self, Kind::ClockOffset | Kind::ClockSteps | Kind::ComponentHang)
    }

    /// Returns whether a node fault can stop running containers. Hollow containers also stop when the real agent
    /// process that imitates them exits.
    pub fn stops_containers(self) -> bool {
        self.row().scope == Scope::Host
            || matches!(self, Kind::ContainerCrash | Kind::ContainerSick | Kind::NodeKill | Kind::NodeRestart)
    }

    /// Returns whether a node fault can make pods unready, through failed probes or missed node heartbeats.
    pub fn makes_unready(self) -> bool {
        match self.row().scope {
            Scope::Link | Scope::Host | Scope::Disk | Scope::Clock => true,
            Scope::Container => !matches!(self, Kind::ImagePull | Kind::ContainerSlow),
            Scope::Api => matches!(self, Kind::CredentialsExpired | Kind::ApiWrites),
            Scope::Process => {
                !matches!(self, Kind::Informers | Kind::Informer | Kind::NodePods | Kind::NodeStatus | Kind::NodeProxy)
            }
        }
    }
}
