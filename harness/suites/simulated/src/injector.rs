//! The fault injector: applies a schedule of faults to the simulation.
//!
//! ```text
//! faults::Injector: injections and heals --> Injector::advance(now) --> actions on the simulation
//! ```
//!
//! Does no I/O: the caller applies the actions.
//!
//! **Invariant:** after `faults_ns` no fault is active, except those that outlast it by their kind
//! (`all_faults_end_with_the_fault_period`).

use crate::effects::{self, Action, Host, Situation, Topology, Wanted};
use faults::injector::{Active, Cluster, Due, Impact, Turn};
use faults::{Fault, FaultAction, Injection, Ns, Pods, Schedule};

#[derive(Debug)]
pub(crate) struct Injector {
    /// The schedule. Each active fault stores the hit count of its kind on its hosts at the time of injection, if hits
    /// of that kind are counted.
    pub(crate) faults: faults::Injector<u64>,
    topology: Topology,
    is: Wanted,
}

/// The current state of the hosts, as far as faults depend on it.
pub(crate) struct HostStates<'a> {
    /// The member that last reported that it leads.
    pub(crate) leader: Option<u32>,
    /// The members that believe that they lead.
    pub(crate) leading: Vec<u32>,
    /// The member whose controllers lead, and the one whose scheduler leads.
    pub(crate) elected: [Option<u32>; 2],
    /// Returns whether a host has work in progress.
    pub(crate) busy: &'a dyn Fn(Host) -> bool,
    /// Returns how many times faults of this kind have affected a host so far. `None` if that is not counted; a host
    /// then counts as affected if it was busy when the fault was injected.
    pub(crate) hit_count: &'a dyn Fn(&FaultAction, Host) -> Option<u64>,
    /// Notifies the administrator of a fault that is due. Returns false if it must not be injected.
    pub(crate) admit: &'a dyn Fn(&Fault, &[Host]) -> bool,
    /// Selects the pods of the fault with this id, and returns their nodes.
    pub(crate) select: &'a dyn Fn(u32, &Pods) -> Vec<Host>,
}

impl Injector {
    /// Returns the least delay that every majority of the servers has.
    pub(crate) fn delay_of_majority_ns(&self, config: &record::Config) -> Ns {
        let of_member = |member| {
            let faults = self.faults.active().values().filter(|it| it.hosts.contains(&Host::Member(member)));
            faults.map(|it| config.delay_ns(&it.fault.what, true)).sum()
        };
        let mut delays: Vec<Ns> = (0..config.members).map(of_member).collect();
        delays.sort_unstable();
        delays.get(delays.len() / 2).copied().unwrap_or(0)
    }

    /// Takes over the faults of a schedule, as [`faults::Injector::new`] does.
    pub(crate) fn new(schedule: &Schedule, topology: Topology, faults_ns: Ns) -> Self {
        Self { faults: faults::Injector::new(schedule, topology, faults_ns), topology, is: Wanted::default() }
    }

    /// Returns an injector without faults.
    pub(crate) fn over() -> Self {
        Self::new(&Schedule::default(), Topology { members: 0, client_hosts: 0, nodes: 0 }, 0)
    }

    /// Returns the time at which a fault next begins, ends or steps. Ignores faults that wait for an event.
    pub(crate) fn next_ns(&self, now_ns: Ns) -> Option<Ns> {
        let step = effects::next_step(self.faults.active(), now_ns);
        self.faults.next_ns().into_iter().chain(step).min()
    }

    /// Begins or ends all faults that are due. Returns the actions to apply to the simulation.
    pub(crate) fn advance(&mut self, now_ns: Ns, states: &HostStates<'_>) -> (Vec<Action>, Vec<Turn>) {
        let turns = self.faults.advance(now_ns, states);
        (self.actions(now_ns), turns)
    }

    /// Injects these faults, which waited for this instant. Returns the actions to apply to the simulation.
    pub(crate) fn inject_now(
        &mut self,
        now_ns: Ns,
        due: Vec<Due>,
        states: &HostStates<'_>,
    ) -> (Vec<Action>, Vec<Turn>) {
        let turns = self.faults.inject_at_once(now_ns, due, states);
        (self.actions(now_ns), turns)
    }

    fn actions(&mut self, now_ns: Ns) -> Vec<Action> {
        let wanted = effects::wanted(self.faults.active(), self.topology, now_ns, &self.is);
        let actions = effects::actions(&self.is, &wanted);
        self.is = wanted;
        actions
    }

    /// Returns the state of the simulation that results from the active faults.
    pub(crate) fn is(&self) -> &Wanted {
        &self.is
    }

    /// Returns all faults that were injected until the trial's end, in order of time.
    pub(crate) fn into_injections(self, ended_ns: Ns) -> Vec<Injection> {
        let mut injections = self.faults.into_injections();
        injections.iter_mut().for_each(|injection| injection.until_ns = injection.until_ns.min(ended_ns));
        injections
    }
}

impl Cluster for HostStates<'_> {
    type Effect = u64;

    fn situation(&self) -> Situation {
        let [controllers, scheduler] = self.elected;
        Situation { leader: self.leader, leading: self.leading.clone(), controllers, scheduler, marked: None }
    }

    fn nodes_of(&self, fault: u32, pods: &Pods) -> Vec<Host> {
        (self.select)(fault, pods)
    }

    fn is_busy(&self, host: Host) -> bool {
        (self.busy)(host)
    }

    fn begin(&self, fault: &Fault, hosts: &[Host], topology: Topology) -> Option<Impact<u64>> {
        if !(self.admit)(fault, hosts) {
            return None;
        }
        let hit_count = self.total(&fault.what, hosts).unwrap_or_default();
        Some(Impact { effect: hit_count, ..faults::consequences(&fault.what, hosts, topology) })
    }

    fn end(&self, active: &Active<u64>, injection: &mut Injection) -> bool {
        // The controllers poll the cloud all the time.
        if matches!(active.fault.what, FaultAction::Cloud(_)) {
            injection.busy = true;
        } else if let Some(hit_count) = self.total(&active.fault.what, &active.hosts) {
            injection.busy = hit_count > active.effect;
        }
        true
    }
}

impl HostStates<'_> {
    /// Returns how many times faults of this kind have affected any of these hosts; `None` if that is not counted.
    fn total(&self, what: &FaultAction, hosts: &[Host]) -> Option<u64> {
        hosts.iter().map(|host| (self.hit_count)(what, *host)).sum()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use faults::injector::Effect;
    use faults::{Actor, FaultAction, Kind, Swarm, Target, Trigger};

    const SECOND: Ns = 1_000_000_000;
    const TOPOLOGY: Topology = Topology { members: 3, client_hosts: 2, nodes: 0 };
    const HOSTS: faults::Hosts = faults::Hosts { members: 3, client_hosts: 2, nodes: 0, zones: 0 };

    fn kill(id: u32, when: Trigger, target: Target) -> Fault {
        Fault { id, kind: Kind::Kill, when, for_ns: SECOND, what: FaultAction::Kill { target } }
    }

    fn states<'a>(leader: Option<u32>, busy: &'a dyn Fn(Host) -> bool) -> HostStates<'a> {
        HostStates {
            leader,
            leading: leader.into_iter().collect(),
            elected: [None; 2],
            busy,
            hit_count: &|_, _| None,
            admit: &|_, _| true,
            select: &|_, _| Vec::new(),
        }
    }

    fn marked() -> Trigger {
        Trigger::Marked { from: SECOND, mark: "vote granted".into(), delay_ns: 5 }
    }

    #[test]
    fn a_timed_fault_hits_the_current_leader_and_ends() {
        let schedule = Schedule { faults: vec![kill(7, Trigger::At(SECOND), Target::Leader)] };
        let mut injector = Injector::new(&schedule, TOPOLOGY, 10 * SECOND);
        assert_eq!(injector.next_ns(0), Some(SECOND));
        let (actions, _) = injector.advance(SECOND, &states(Some(2), &|host| host == Host::Member(2)));
        assert_eq!(actions, [Action::Kill(Host::Member(2))]);
        assert!(injector.is().keeps_down(Host::Member(2)));
        assert_eq!(injector.next_ns(SECOND), Some(2 * SECOND));
        let (actions, turns) = injector.advance(2 * SECOND, &states(Some(0), &|_| false));
        assert_eq!((actions, turns), (vec![Action::Start(Host::Member(2))], vec![Turn::Healed(7)]));
        let injections = injector.into_injections(10 * SECOND);
        assert_eq!((injections[0].from_ns, injections[0].until_ns, injections[0].busy), (SECOND, 2 * SECOND, true));
        assert_eq!((&injections[0].members[..], &injections[0].disabled[..]), (&[2][..], &[2][..]));
    }

    #[test]
    fn a_fault_that_waits_for_a_mark_hits_its_emitter_once() {
        let schedule = Schedule { faults: vec![kill(7, marked(), Target::Marked)] };
        let mut injector = Injector::new(&schedule, TOPOLOGY, 10 * SECOND);
        assert_eq!(injector.next_ns(0), None);
        assert!(injector.faults.marked(3 * SECOND, Host::Member(1), "vote granted"));
        assert!(!injector.faults.marked(3 * SECOND, Host::Member(2), "vote granted"), "only once");
        assert_eq!(injector.next_ns(0), Some(3 * SECOND + 5));
        let (actions, _) = injector.advance(3 * SECOND + 5, &states(None, &|_| true));
        assert_eq!(actions, [Action::Kill(Host::Member(1))]);
        assert_eq!(injector.into_injections(10 * SECOND).len(), 1);
    }

    #[test]
    fn a_mark_that_comes_too_late_does_nothing() {
        let schedule = Schedule { faults: vec![kill(7, marked(), Target::Marked)] };
        let mut injector = Injector::new(&schedule, TOPOLOGY, 10 * SECOND);
        assert!(injector.faults.marked(9 * SECOND, Host::Member(1), "vote granted"));
        let (actions, turns) = injector.advance(9 * SECOND + 5, &states(None, &|_| true));
        assert_eq!((actions, turns), (vec![], vec![]));
    }

    #[test]
    fn an_effect_triggers_only_the_faults_that_wait_for_it() {
        let when = Trigger::Effect { from: SECOND, nth: 1, index: 1, before: true, of: Actor::Agent };
        let lag = Fault {
            kind: Kind::ApiLag,
            what: FaultAction::Lag { target: Target::Marked },
            ..kill(8, when.clone(), Target::Marked)
        };
        let faults = vec![kill(6, Trigger::At(SECOND), Target::Member(2)), kill(7, when, Target::Marked), lag];
        let mut injector = Injector::new(&Schedule { faults }, TOPOLOGY, 10 * SECOND);
        let effect = Effect { of: Actor::Agent, index: 1, before: true };
        let due = injector.faults.effect(SECOND, Host::Member(1), effect);
        let (actions, turns) = injector.inject_now(SECOND, due, &states(None, &|_| true));
        let m = Host::Member;
        assert_eq!(actions, [Action::Hold(m(0), m(1)), Action::Hold(m(2), m(1)), Action::Kill(m(1))]);
        assert_eq!(turns.len(), 2);
        let (actions, _) = injector.advance(SECOND, &states(None, &|_| true));
        assert_eq!(actions, [Action::Kill(m(2))], "at its own time");
    }

    #[test]
    fn a_byte_limit_counts_as_busy_if_it_broke_a_connection() {
        let fuse = |id, at_ns, member| {
            let what = FaultAction::Fuse { target: Target::Member(member), bytes: 0 };
            Fault { kind: Kind::ResponseDrop, what, ..kill(id, Trigger::At(at_ns), Target::Leader) }
        };
        let faults = vec![fuse(1, SECOND, 0), fuse(2, SECOND, 1)];
        let mut injector = Injector::new(&Schedule { faults }, TOPOLOGY, 10 * SECOND);
        let blown = |since: u64| move |_: &FaultAction, host| Some(if host == Host::Member(0) { since } else { 4 });
        injector.advance(SECOND, &HostStates { hit_count: &blown(2), ..states(None, &|_| true) });
        injector.advance(2 * SECOND, &HostStates { hit_count: &blown(3), ..states(None, &|_| true) });
        let busy: Vec<bool> = injector.into_injections(10 * SECOND).iter().map(|injection| injection.busy).collect();
        assert_eq!(busy, [true, false]);
    }

    #[test]
    fn faults_that_outlast_the_fault_period_stay_until_the_end() {
        let frozen =
            Fault { kind: Kind::Frozen, for_ns: 60 * SECOND, ..kill(1, Trigger::At(9 * SECOND), Target::Leader) };
        let too_long = Fault { for_ns: 60 * SECOND, ..kill(2, Trigger::At(9 * SECOND), Target::Leader) };
        let mut injector = Injector::new(&Schedule { faults: vec![frozen, too_long] }, TOPOLOGY, 10 * SECOND);
        injector.advance(9 * SECOND, &states(Some(1), &|_| true));
        injector.advance(68 * SECOND, &states(Some(1), &|_| true));
        assert!(injector.is().keeps_down(Host::Member(1)));
        let injections = injector.into_injections(40 * SECOND);
        assert_eq!(
            injections.iter().map(|injection| (injection.fault, injection.until_ns)).collect::<Vec<_>>(),
            [(1, 40 * SECOND)]
        );
    }

    /// Emits, from one member, every event that any fault waits for.
    fn trigger_all(injector: &mut Injector, schedule: &Schedule, at_ns: Ns, member: u32) {
        for fault in &schedule.faults {
            match &fault.when {
                Trigger::At(_) => {}
                Trigger::Marked { mark, .. } => drop(injector.faults.marked(at_ns, Host::Member(member), mark)),
                Trigger::Effect { nth, index, before, of, .. } => {
                    for _ in 0..*nth {
                        let effect = Effect { of: *of, index: *index, before: *before };
                        let due = injector.faults.effect(at_ns, Host::Member(member), effect);
                        injector.inject_now(at_ns, due, &states(Some(0), &|_| true));
                    }
                }
            }
        }
    }

    #[test]
    fn all_faults_end_with_the_fault_period() {
        for seed in 0..100 {
            let faults_ns = 60 * SECOND;
            let swarm = Swarm { kinds: Kind::all().collect(), ..Swarm::default() };
            let hosts = faults::Hosts { nodes: 4, zones: 2, ..HOSTS };
            let schedule = faults::draw(&swarm, seed, hosts, faults_ns);
            let mut injector = Injector::new(&schedule, Topology { nodes: 4, ..TOPOLOGY }, faults_ns);
            let mut now_ns = 0;
            let mut rounds = 0;
            while let Some(next_ns) = injector.next_ns(now_ns) {
                assert!(next_ns > now_ns || rounds == 0, "seed {seed}");
                if now_ns < 30 * SECOND && next_ns >= 30 * SECOND {
                    trigger_all(&mut injector, &schedule, 30 * SECOND, seed as u32 % 3);
                }
                now_ns = next_ns;
                injector.advance(now_ns, &states(Some(0), &|_| true));
                rounds += 1;
            }
            assert!(now_ns <= faults_ns && *injector.is() == Wanted::default(), "seed {seed}");
        }
    }
}
