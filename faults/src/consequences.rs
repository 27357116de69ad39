//! The availability that may be expected during a fault, in the simulator and on real hosts.

use crate::aim::{Host, Topology, clogged_links, cut_links, lagging_links, links_from, links_of};
use crate::storm::Impact;
use crate::{Component, DiskFault, FaultAction, Kind, Needs, Ns, Scope};

/// Delay above which a link counts as severed. Two such faults, one in each direction, add up to the heartbeat timeout.
const SEVERING_DELAY_NS: Ns = 100_000_000;
/// Packet loss above which a link counts as severed, because TCP then spends seconds in retransmissions.
const SEVERING_LOSS_PERMILLE: u32 = 100;
/// Bandwidth, in bytes per second, below which a link counts as severed: heartbeats behind a burst then arrive too
/// late.
const SEVERING_RATE: u64 = 1 << 20;
/// Clock drift up to which the store guarantees to work.
const TOLERATED_DRIFT_PERMILLE: u32 = 100;
/// Slowdown factor at which a disk counts as unusable: a sync then takes as long as an election.
const DISABLING_SLOWNESS: u32 = 50;

/// Returns the impact of a fault on the expected availability: the members that cannot be part of a serving majority,
/// and the links between members that are unusable.
pub fn consequences<E: Default>(what: &FaultAction, hosts: &[Host], topology: Topology) -> Impact<E> {
    let disabled = || Impact { disabled: hosts.iter().filter_map(|host| host.member()).collect(), ..Impact::default() };
    let severed = |links: Vec<(Host, Host)>| {
        let between_members = links.into_iter().filter_map(|(from, to)| Some((from.member()?, to.member()?)));
        Impact { severed: between_members.collect(), ..Impact::default() }
    };
    match what {
        FaultAction::Partition { cut, .. } => severed(cut_links(hosts, cut, topology)),
        FaultAction::Loss { permille, .. } if *permille > SEVERING_LOSS_PERMILLE => {
            severed(links_of(hosts, topology).collect())
        }
        FaultAction::Delay { delay_ns, jitter_ns, .. } if delay_ns + jitter_ns > SEVERING_DELAY_NS => {
            severed(links_of(hosts, topology).collect())
        }
        FaultAction::Rate { bytes_per_second, .. } if *bytes_per_second < SEVERING_RATE => {
            severed(links_of(hosts, topology).collect())
        }
        FaultAction::Hold { .. } => severed(links_from(hosts, topology).collect()),
        FaultAction::Lag { .. } => severed(lagging_links(hosts, topology).collect()),
        FaultAction::Clog { to, .. } => severed(clogged_links(hosts, *to, topology).collect()),
        FaultAction::Kill { .. }
        | FaultAction::Restart { .. }
        | FaultAction::Replace { .. }
        | FaultAction::PowerLoss { .. }
        | FaultAction::Lost { .. }
        | FaultAction::Pause { .. }
        | FaultAction::Reconfigure { .. }
        | FaultAction::Hang { component: Component::Store, .. }
        | FaultAction::Slow { component: Component::Store, .. }
        | FaultAction::ClockJump { .. }
        | FaultAction::ClockFreeze { .. } => disabled(),
        FaultAction::ClockDrift { permille, .. } if permille.abs_diff(1000) > TOLERATED_DRIFT_PERMILLE => disabled(),
        FaultAction::Disk { fault: DiskFault::Slow(times), .. } if *times < DISABLING_SLOWNESS => Impact::default(),
        FaultAction::Disk { .. } => disabled(),
        FaultAction::Membership { fault, .. } if fault.keeps_down() => disabled(),
        FaultAction::Loss { .. }
        | FaultAction::Delay { .. }
        | FaultAction::Rate { .. }
        | FaultAction::ClockOffset { .. }
        | FaultAction::ClockSteps { .. }
        | FaultAction::Containers { .. }
        | FaultAction::Reset { .. }
        | FaultAction::Fuse { .. }
        | FaultAction::Withhold { .. }
        | FaultAction::Expire { .. }
        | FaultAction::Hang { .. }
        | FaultAction::Slow { .. }
        | FaultAction::Crash { .. }
        | FaultAction::StandStill { .. }
        | FaultAction::FailWrites { .. }
        | FaultAction::Flood { .. }
        | FaultAction::Cloud(_)
        | FaultAction::Membership { .. }
        | FaultAction::ClockDrift { .. } => Impact::default(),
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
