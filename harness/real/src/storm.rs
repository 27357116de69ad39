//! Applies a schedule of faults to real processes.
//!
//! ```text
//! faults::Storm: strikes and ends --> Storm::advance(now) --> the wanted state of each process
//! ```
//!
//! Does no I/O: the caller sends the signals. As in the simulator, several faults may hit a process at once. They are
//! kills, SIGTERMs, pauses and partitions, and faults of the nodes' container runtimes.
//!
//! **Invariant:** after the time for faults, nothing is down or paused (`everything_is_over_when_the_faults_are`).

use crate::containerd::Ailment;
use faults::aim::{Host, Situation, Topology, cut_links};
use faults::storm::{Active, Cluster, Impact};
use faults::{ContainerFault, Fault, FaultAction, Ns, Schedule, Strike};
use std::collections::BTreeSet;

/// The state that a process should be in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Wanted {
    /// Not running, and the way to stop it.
    pub(crate) down: Option<Down>,
    pub(crate) paused: bool,
    /// The fault of the containerd next to it.
    pub(crate) runtime: Option<Ailment>,
}

/// The way to stop a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Down {
    /// SIGTERM.
    Asked,
    /// SIGKILL.
    Killed,
}

/// The current state of the processes, as far as faults depend on it.
pub(crate) struct Senses<'a> {
    /// The member that last reported that it leads.
    pub(crate) leader: Option<u32>,
    /// Returns whether a process has work in progress.
    pub(crate) busy: &'a dyn Fn(Host) -> bool,
    /// Returns whether a process is running.
    pub(crate) runs: &'a dyn Fn(Host) -> bool,
}

/// The faults of a trial.
#[derive(Debug)]
pub(crate) struct Storm {
    faults: faults::Storm<Effect>,
    faults_ns: Ns,
    /// True if the network supports partitions.
    has_network: bool,
}

/// The effect of a fault on the processes that it hits.
#[derive(Debug)]
struct Effect {
    does: Does,
    /// Directed links on which all packets are lost.
    cut: Vec<(Host, Host)>,
}

/// The effect of a fault on a process.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Does {
    Cut,
    Pause,
    Down(Down),
    Runtime(Ailment),
}

impl Does {
    /// Returns the effect of a fault on real processes, or `None` if real processes do not support it.
    fn of(what: &FaultAction) -> Option<Self> {
        match what {
            FaultAction::Kill { .. } => Some(Does::Down(Down::Killed)),
            FaultAction::Restart { .. } => Some(Does::Down(Down::Asked)),
            FaultAction::Pause { .. } => Some(Does::Pause),
            FaultAction::Containers { fault, .. } => match fault {
                ContainerFault::RuntimeDown => Some(Does::Runtime(Ailment::Down)),
                // A stopped process answers late, or never to clients that do not wait long enough.
                ContainerFault::RuntimeMute | ContainerFault::RuntimeLate(_) | ContainerFault::RuntimeFlaky => {
                    Some(Does::Runtime(Ailment::Hangs))
                }
                ContainerFault::Crash
                | ContainerFault::OutOfMemory
                | ContainerFault::Hang
                | ContainerFault::Unready
                | ContainerFault::Flap
                | ContainerFault::IgnoreTerm
                | ContainerFault::Slow(_)
                | ContainerFault::NoPulls => None,
            },
            FaultAction::Partition { .. } => Some(Does::Cut),
            // The rows of the kinds say what else is possible: see `every_kind_for_real_processes_has_an_effect`.
            _ => None,
        }
    }
}

impl Storm {
    /// Takes over the faults of a schedule, as [`faults::Storm::new`] does.
    pub(crate) fn new(schedule: &Schedule, topology: Topology, faults_ns: Ns, has_network: bool) -> Self {
        Self { faults: faults::Storm::new(schedule, topology, faults_ns), faults_ns, has_network }
    }

    /// Schedules the faults that waited for this mark.
    pub(crate) fn said(&mut self, at_ns: Ns, member: u32, said: &str) {
        self.faults.marked(at_ns, member, said);
    }

    /// Starts and ends all faults that are due.
    pub(crate) fn advance(&mut self, now_ns: Ns, senses: &Senses<'_>) {
        let left_ns = self.faults_ns.saturating_sub(now_ns);
        self.faults.advance(now_ns, &Processes { senses, left_ns, has_network: self.has_network });
    }

    /// Returns the directed links on which all packets are currently lost.
    pub(crate) fn cut(&self) -> BTreeSet<(Host, Host)> {
        self.faults.active().values().flat_map(|active| &active.effect.cut).copied().collect()
    }

    /// Returns the state that a process should be in now.
    pub(crate) fn wanted(&self, host: Host) -> Wanted {
        let mut wanted = Wanted::default();
        for active in self.faults.active().values().filter(|active| active.hosts.contains(&host)) {
            match active.effect.does {
                Does::Down(down) => wanted.down = wanted.down.max(Some(down)),
                Does::Cut => {}
                Does::Pause => wanted.paused = true,
                Does::Runtime(ailment) => wanted.runtime = wanted.runtime.max(Some(ailment)),
            }
        }
        wanted
    }

    /// Returns all faults that struck, in order of time.
    pub(crate) fn into_strikes(self) -> Vec<Strike> {
        self.faults.into_strikes()
    }
}

/// The processes that faults strike.
struct Processes<'a> {
    senses: &'a Senses<'a>,
    /// Time that is left for faults.
    left_ns: Ns,
    has_network: bool,
}

impl Cluster for Processes<'_> {
    type Effect = Effect;

    fn situation(&self) -> Situation {
        Situation { leader: self.senses.leader, ..Situation::default() }
    }

    fn is_busy(&self, host: Host) -> bool {
        (self.senses.busy)(host)
    }

    fn begin(&self, fault: &Fault, hosts: &[Host], topology: Topology) -> Option<Impact<Effect>> {
        let does = Does::of(&fault.what)?;
        // On a busy machine, any fault may come too late.
        if fault.for_ns > self.left_ns || does == Does::Cut && !self.has_network {
            return None;
        }
        let cut = match &fault.what {
            FaultAction::Partition { cut, .. } => cut_links(hosts, cut, topology),
            _ => Vec::new(),
        };
        let severed = cut.iter().filter_map(|(from, to)| Some((from.member()?, to.member()?))).collect();
        let members = hosts.iter().filter_map(|host| host.member());
        let disabled = if does == Does::Cut { Vec::new() } else { members.collect() };
        Some(Impact { effect: Effect { does, cut }, disabled, severed })
    }

    /// A process that received SIGTERM gets the time that it needs to end.
    fn end(&self, active: &Active<Effect>, _: &mut Strike) -> bool {
        let runs = || active.hosts.iter().any(|host| (self.senses.runs)(*host));
        !(active.effect.does == Does::Down(Down::Asked) && runs())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::runtime::Runtime;
    use faults::{Cut, Hosts, Kind, Swarm, Target, Trigger};

    const TOPOLOGY: Topology = Topology { members: 3, client_hosts: 0, nodes: 2 };
    const LEADER: Host = Host::Member(2);

    fn fault(id: u32, when: Trigger, for_ns: Ns, what: FaultAction) -> Fault {
        Fault { id, kind: Kind::Kill, when, for_ns, what }
    }

    fn storm(faults: Vec<Fault>) -> Storm {
        Storm::new(&Schedule { faults }, TOPOLOGY, 100, true)
    }

    fn advance(storm: &mut Storm, now_ns: Ns, runs: bool) {
        storm.advance(now_ns, &Senses { leader: Some(2), busy: &|_| true, runs: &|_| runs });
    }

    fn down(storm: &Storm, host: Host) -> Option<Down> {
        storm.wanted(host).down
    }

    #[test]
    fn a_kill_keeps_the_leader_of_that_time_down() {
        let mut storm = storm(vec![fault(7, Trigger::At(10), 5, FaultAction::Kill { target: Target::Leader })]);
        advance(&mut storm, 9, true);
        assert_eq!(down(&storm, LEADER), None);
        advance(&mut storm, 11, true);
        assert_eq!(down(&storm, LEADER), Some(Down::Killed));
        assert_eq!(down(&storm, Host::Member(0)), None);
        advance(&mut storm, 16, false);
        assert_eq!(storm.wanted(LEADER), Wanted::default());
        let strikes = storm.into_strikes();
        assert_eq!((strikes[0].from_ns, strikes[0].until_ns, &strikes[0].members[..]), (11, 16, &[2][..]));
    }

    #[test]
    fn every_kind_for_real_processes_has_an_effect() {
        let swarm = Swarm { kinds: Runtime::Containerd.kinds(true), on_permille: 1000, ..Swarm::default() };
        let hosts = Hosts { members: 3, client_hosts: 0, nodes: 5, zones: 1 };
        for fault in (0..50).flat_map(|seed| faults::draw(&swarm, seed, hosts, 60_000_000_000).faults) {
            assert!(Does::of(&fault.what).is_some(), "{fault:?}");
        }
    }

    #[test]
    fn who_is_asked_to_end_is_waited_for() {
        let mut storm = storm(vec![fault(7, Trigger::At(10), 5, FaultAction::Restart { target: Target::Node(1) })]);
        advance(&mut storm, 10, true);
        advance(&mut storm, 30, true);
        assert_eq!(down(&storm, Host::Node(1)), Some(Down::Asked));
        advance(&mut storm, 31, false);
        assert_eq!(down(&storm, Host::Node(1)), None);
        assert_eq!(storm.into_strikes()[0].until_ns, 31);
    }

    #[test]
    fn faults_of_one_process_add_up() {
        let target = || Target::Nodes(vec![0, 9]);
        let mut storm = storm(vec![
            fault(1, Trigger::At(10), 50, FaultAction::Pause { target: target() }),
            fault(2, Trigger::At(20), 10, FaultAction::Kill { target: target() }),
            fault(3, Trigger::At(20), 10, FaultAction::Restart { target: target() }),
        ]);
        advance(&mut storm, 20, true);
        let wanted = |down| Wanted { down, paused: true, runtime: None };
        assert_eq!(storm.wanted(Host::Node(0)), wanted(Some(Down::Killed)));
        advance(&mut storm, 30, false);
        assert_eq!(storm.wanted(Host::Node(0)), wanted(None));
        assert_eq!(storm.into_strikes()[0].nodes, [0], "there is no tenth node");
    }

    #[test]
    fn a_runtime_is_struck_without_its_agent() {
        let fault = |id, for_ns, fault| {
            let what = FaultAction::Containers { target: Target::Node(1), fault };
            Fault { id, kind: Kind::ContainerRuntime, when: Trigger::At(10), for_ns, what }
        };
        let mut storm = storm(vec![
            fault(1, 50, ContainerFault::RuntimeLate(5)),
            fault(2, 10, ContainerFault::RuntimeDown),
            fault(3, 50, ContainerFault::Crash),
        ]);
        let wanted = |runtime| Wanted { runtime: Some(runtime), ..Wanted::default() };
        advance(&mut storm, 10, true);
        assert_eq!(storm.wanted(Host::Node(1)), wanted(Ailment::Down));
        advance(&mut storm, 20, true);
        assert_eq!(storm.wanted(Host::Node(1)), wanted(Ailment::Hangs));
        assert_eq!(storm.into_strikes().len(), 2, "nobody makes a real container crash");
    }

    #[test]
    fn partitions_cut_links_and_disable_nobody() {
        let what = || FaultAction::Partition { side: Target::Leader, cut: Cut::Outbound };
        let mut storm = storm(vec![fault(1, Trigger::At(10), 5, what())]);
        advance(&mut storm, 10, true);
        let from_leader = [Host::Member(0), Host::Member(1), Host::Node(0), Host::Node(1)].map(|to| (LEADER, to));
        assert_eq!(storm.cut(), from_leader.into());
        assert_eq!(storm.wanted(LEADER), Wanted::default());
        advance(&mut storm, 15, true);
        assert!(storm.cut().is_empty());
        let strikes = storm.into_strikes();
        assert_eq!((&strikes[0].disabled[..], &strikes[0].severed[..]), (&[][..], &[(2, 0), (2, 1)][..]));
        let mut still =
            Storm::new(&Schedule { faults: vec![fault(1, Trigger::At(10), 5, what())] }, TOPOLOGY, 100, false);
        advance(&mut still, 10, true);
        assert!(still.cut().is_empty() && still.into_strikes().is_empty());
    }

    #[test]
    fn a_fault_waits_for_its_mark() {
        let when = Trigger::Marked { from: 10, mark: "vote granted".into(), delay_ns: 3 };
        let mut storm = storm(vec![fault(1, when, 5, FaultAction::Kill { target: Target::Marked })]);
        storm.said(9, 0, "vote granted");
        storm.said(12, 0, "torn tail cut");
        advance(&mut storm, 20, true);
        assert_eq!(down(&storm, Host::Member(0)), None);
        storm.said(21, 1, "vote granted");
        advance(&mut storm, 23, true);
        assert_eq!(down(&storm, Host::Member(1)), None);
        advance(&mut storm, 24, true);
        assert_eq!(down(&storm, Host::Member(1)), Some(Down::Killed));
    }

    #[test]
    fn everything_is_over_when_the_faults_are() {
        let when = || Trigger::Marked { from: 10, mark: "m".into(), delay_ns: 0 };
        let mut storm = storm(vec![
            fault(1, Trigger::At(95), 6, FaultAction::Kill { target: Target::Leader }),
            fault(2, when(), 20, FaultAction::Kill { target: Target::Leader }),
            fault(3, when(), 5, FaultAction::Pause { target: Target::Leader }),
        ]);
        storm.said(90, 1, "m");
        advance(&mut storm, 95, true);
        assert_eq!(storm.wanted(LEADER), Wanted { paused: true, ..Wanted::default() });
        advance(&mut storm, 100, true);
        assert_eq!(storm.wanted(LEADER), Wanted::default());
        assert_eq!(storm.into_strikes().len(), 1);
    }
}
