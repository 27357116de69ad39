//! Translates a scheduled fault into actions on machines. Does no I/O.

use crate::names;
use crate::placement::Placement;
use faults::aim::{Host, cut_links, links_of};
use faults::{CallEffect, ContainerFault, DiskFault, FailingCall, FaultAction, MembershipFault};
use hosts::{Fault, Victim};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// A delay of syncs that outlasts every fault.
const STALL: Duration = Duration::from_secs(3600);

/// The part of a fault that one machine carries out.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Action {
    Lease(Fault),
    /// Removes the server's data directory.
    Wipe,
    Reboot,
}

/// The machines and processes that faults can target.
#[derive(Debug)]
pub(crate) struct Victims {
    pub(crate) placement: Placement,
    /// The names of the daemons, with their owners.
    pub(crate) daemons: Vec<(Host, String)>,
    /// The containerd of each node.
    pub(crate) runtimes: Vec<Victim>,
}

/// Returns whether real hosts have an equivalent of a fault.
pub(crate) fn is_supported(what: &FaultAction) -> bool {
    let placement = Placement { names: Vec::new(), servers: Vec::new(), nodes: Vec::new() };
    Victims { placement, daemons: Vec::new(), runtimes: Vec::new() }.actions(what, &[]).is_some()
}

impl Victims {
    /// Returns the actions that inject a fault into these hosts, in order and each with its machine. Returns `None` if
    /// real hosts have no equivalent of the fault.
    pub(crate) fn actions(&self, what: &FaultAction, hosts: &[Host]) -> Option<Vec<(usize, Action)>> {
        let topology = self.placement.topology();
        let on_each = |action: Action| hosts.iter().map(|it| (self.placement.machine(*it), action.clone())).collect();
        let kills = || self.on_daemons(hosts, |name| Fault::Kill(Victim::Process(name)));
        Some(match *what {
            FaultAction::Partition { ref cut, .. } => {
                self.on_links(cut_links(hosts, cut, topology), |from| Fault::Cut { from })
            }
            FaultAction::Loss { permille, .. } => {
                self.on_links(links_of(hosts, topology), |from| Fault::Loss { from, permille })
            }
            // The links are listed in both directions, so the peers that a machine receives from are also those that it
            // sends to.
            FaultAction::Delay { delay_ns, jitter_ns, .. } => {
                let [delay, jitter] = [delay_ns, jitter_ns].map(Duration::from_nanos);
                self.on_links(links_of(hosts, topology), |to| Fault::Delay { to, delay, jitter })
            }
            FaultAction::Kill { .. } => kills(),
            FaultAction::Restart { .. } => self.on_daemons(hosts, Fault::Stop),
            FaultAction::Pause { .. } => self.on_daemons(hosts, |name| Fault::Pause(Victim::Process(name))),
            FaultAction::Containers { fault: ContainerFault::RuntimeDown, .. } => self.on_runtimes(hosts, Fault::Kill),
            // A paused process responds late, or not at all if the client times out.
            FaultAction::Containers {
                fault: ContainerFault::RuntimeMute | ContainerFault::RuntimeLate(_) | ContainerFault::RuntimeFlaky,
                ..
            } => self.on_runtimes(hosts, Fault::Pause),
            FaultAction::Disk { fault: DiskFault::Full, .. } => on_each(Action::Lease(Fault::FullDisk)),
            FaultAction::Disk { fault: DiskFault::Slow(_), .. } => {
                on_each(Action::Lease(Fault::SlowSyncs { delay: Duration::from_nanos(what.delay_ns()) }))
            }
            FaultAction::Disk { fault: DiskFault::Stall, .. } => {
                on_each(Action::Lease(Fault::SlowSyncs { delay: STALL }))
            }
            FaultAction::SlowCpu { times, .. } => {
                on_each(Action::Lease(Fault::Starve { permille: 1000 / times.max(1) }))
            }
            FaultAction::Membership { fault: MembershipFault::Wipe, .. } => [kills(), on_each(Action::Wipe)].concat(),
            FaultAction::ClockOffset { offset_ns, .. } => {
                on_each(Action::Lease(Fault::Clock { offset_ns, every: None }))
            }
            FaultAction::ClockSteps { step_ns, every_ns, .. } => {
                on_each(Action::Lease(Fault::Clock { offset_ns: step_ns, every: Some(Duration::from_nanos(every_ns)) }))
            }
            FaultAction::PowerLoss { .. } => on_each(Action::Reboot),
            FaultAction::Call { ref call, .. } if *call == FailingCall::of_silent_name_server() => {
                self.on_daemons(hosts, |name| Fault::Pause(Victim::Process(names::first_server(&name))))
            }
            FaultAction::Call { ref call, .. } if *call == FailingCall::of_log(call.effect.clone()) => self
                .on_daemons(hosts, if call.effect == CallEffect::Hang { Fault::StalledLog } else { Fault::ClosedLog }),
            // The cases above must match the table of fault kinds; `a_schedule_has_the_chosen_kinds_and_no_others`
            // checks that.
            _ => return None,
        })
    }

    /// Returns a fault for the receiving machine of each link, built from the names of the sending machines.
    fn on_links(
        &self,
        links: impl IntoIterator<Item = (Host, Host)>,
        fault: impl Fn(Vec<String>) -> Fault,
    ) -> Vec<(usize, Action)> {
        let mut senders: BTreeMap<usize, BTreeSet<String>> = BTreeMap::new();
        let links = links.into_iter().map(|(from, to)| (self.placement.machine(from), self.placement.machine(to)));
        for (from, to) in links.filter(|(from, to)| from != to) {
            senders.entry(to).or_default().insert(self.placement.names[from].clone());
        }
        senders.into_iter().map(|(to, from)| (to, Action::Lease(fault(from.into_iter().collect())))).collect()
    }

    fn on_daemons(&self, hosts: &[Host], fault: fn(String) -> Fault) -> Vec<(usize, Action)> {
        let affected = self.daemons.iter().filter(|(owner, _)| hosts.contains(owner));
        affected.map(|(owner, name)| (self.placement.machine(*owner), Action::Lease(fault(name.clone())))).collect()
    }

    fn on_runtimes(&self, hosts: &[Host], fault: fn(Victim) -> Fault) -> Vec<(usize, Action)> {
        let affected = (0..).map(Host::Node).zip(&self.runtimes).filter(|(node, _)| hosts.contains(node));
        affected.map(|(node, victim)| (self.placement.machine(node), Action::Lease(fault(victim.clone())))).collect()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use faults::aim::{Situation, resolve};
    use faults::{Cut, Target};

    /// Returns the machines a, b and c with a server each. The only node is on a.
    pub(crate) fn victims() -> Victims {
        let names = ["a", "b", "c"].map(str::to_owned).into();
        let placement = Placement { names, servers: vec![0, 1, 2], nodes: vec![0] };
        let daemons = placement.topology().hosts().zip(["s1", "s2", "s3", "n1"].map(str::to_owned)).collect();
        Victims { placement, daemons, runtimes: vec![Victim::Process("containerd".to_owned())] }
    }

    fn check(what: &FaultAction, expected: &str) {
        let victims = victims();
        let hosts = resolve(what.target(), &Situation::default(), victims.placement.topology());
        assert_eq!(format!("{:?}", victims.actions(what, &hosts).unwrap()).replace('"', ""), expected);
    }

    #[test]
    fn receivers_cut_links_but_never_within_a_machine() {
        let partition = |cut| FaultAction::Partition { side: Target::Member(0), cut };
        check(&partition(Cut::Inbound), "[(0, Lease(Cut { from: [b, c] }))]");
        check(&partition(Cut::Outbound), "[(1, Lease(Cut { from: [a] })), (2, Lease(Cut { from: [a] }))]");
        check(&partition(Cut::Bridge), "[(1, Lease(Cut { from: [c] })), (2, Lease(Cut { from: [b] }))]");
    }

    #[test]
    fn faults_of_processes_spare_their_neighbours() {
        check(&FaultAction::Restart { target: Target::Node(0) }, "[(0, Lease(Stop(n1)))]");
        let runtime = FaultAction::Containers { target: Target::Node(0), fault: ContainerFault::RuntimeMute };
        check(&runtime, "[(0, Lease(Pause(Process(containerd))))]");
        let wipe = FaultAction::Membership { target: Target::Member(0), fault: MembershipFault::Wipe };
        check(&wipe, "[(0, Lease(Kill(Process(s1)))), (0, Wipe)]");
    }
}
