//! Applies a schedule to a cluster: decides when each fault starts, which hosts it affects, and when it ends.
//!
//! ```text
//! schedule, marks and effects of hosts --> Injector::advance(now) --> Cluster::begin, Cluster::end
//!                                                                `-> `Turn`s for the log, `Injection`s for the record
//! ```
//!
//! Does no I/O. The effect of a fault on a host is left to [`Cluster`], which the simulator and the harness for real
//! processes implement.

use crate::aim::{Host, Situation, Topology, resolve};
use crate::{Actor, Fault, Kind, Ns, Pods, Schedule, Target, Trigger};
use crate::{Cut, FaultAction};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Stands for any mark that the trial has seen fewer than [`RARE_BELOW`] times.
pub const RARE_MARK: &str = "*";

/// Once for each server, so that what all of them do at their start does not stay rare.
pub const RARE_BELOW: u32 = 3;

/// The cluster into which an [`Injector`] injects faults.
pub trait Cluster {
    /// State that the cluster keeps for an active fault until its end.
    type Effect;

    /// Returns the current state, by which targets are resolved.
    fn situation(&self) -> Situation;

    /// Returns the nodes of the pods that the fault with this id selects. It is not injected if there are none.
    fn nodes_of(&self, _fault: u32, _pods: &Pods) -> Vec<Host> {
        Vec::new()
    }

    /// Returns whether a host has work in progress.
    fn is_busy(&self, host: Host) -> bool;

    /// Starts a fault on these hosts and returns its impact, or `None` if it cannot be injected.
    fn begin(&self, fault: &Fault, hosts: &[Host], topology: Topology) -> Option<Impact<Self::Effect>>;

    /// Returns whether an expired fault has ended, and fills in the rest of `injection`.
    fn end(&self, active: &Active<Self::Effect>, injection: &mut Injection) -> bool;
}

/// The consequences of a fault for the affected hosts.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct Impact<E> {
    pub effect: E,
    /// See [`Injection::disabled`].
    pub disabled: Vec<u32>,
    /// See [`Injection::severed`].
    pub severed: Vec<(u32, u32)>,
}

/// The faults of a trial: future, active and past.
#[derive(Debug)]
pub struct Injector<E> {
    topology: Topology,
    faults_ns: Ns,
    /// Faults with a known start time, sorted so that the next one is last.
    scheduled: Vec<Due>,
    /// Faults that wait for an event of a host, by id.
    waiting: Vec<Fault>,
    /// The number of times that each mark was seen while a fault waited.
    marks: BTreeMap<String, u32>,
    active: BTreeMap<u32, Active<E>>,
    injections: Vec<Injection>,
}

/// A fault that is about to start.
#[derive(Clone, Debug, PartialEq)]
pub struct Due {
    at_ns: Ns,
    fault: Fault,
    /// The host whose event triggered it.
    host: Option<Host>,
}

/// A fault that has started and is not healed yet.
#[derive(Clone, Debug)]
pub struct Active<E> {
    pub fault: Fault,
    pub from_ns: Ns,
    /// The affected hosts.
    pub hosts: Vec<Host>,
    pub effect: E,
}

/// An event of a host that faults may wait for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Sign<'a> {
    /// The host emitted this mark.
    Mark(&'a str),
    /// A component of the host is about to perform the effect with this index of a plan, or knows its outcome.
    Effect(Effect),
}

/// A moment before or after an effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Effect {
    pub of: Actor,
    /// Number of the effect in its plan, from 0.
    pub index: u64,
    pub before: bool,
}

/// The start or end of a fault.
#[derive(Clone, Debug, PartialEq)]
pub enum Turn {
    FaultCount(Injection),
    /// The fault with this id is over.
    Healed(u32),
}

/// The record of an injected fault.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Injection {
    /// Id of the fault in the schedule.
    pub fault: u32,
    pub kind: Kind,
    pub from_ns: Ns,
    /// End of the fault itself, without the time that a restart or a healed network needs to recover.
    pub until_ns: Ns,
    /// Numbers of the affected members.
    pub members: Vec<u32>,
    /// Numbers of the affected client hosts.
    pub clients: Vec<u32>,
    /// Numbers of the affected nodes.
    pub nodes: Vec<u32>,
    /// True if the target was up and had applied or served something in the second before.
    pub busy: bool,
    /// Members that cannot be part of a serving majority during the fault: down, paused, frozen, with a clock that
    /// drifts too far, or without a disk. Empty for link faults.
    pub disabled: Vec<u32>,
    /// Directed links between members that are cut, held or too lossy during the fault, as pairs `(from, to)`.
    pub severed: Vec<(u32, u32)>,
}

impl Injection {
    /// Returns whether the fault lasts until the end of the trial, at `ended_ns`.
    pub fn is_frozen(&self, ended_ns: Ns) -> bool {
        self.until_ns >= ended_ns
    }
}

impl<E> Injector<E> {
    /// Loads the faults of a schedule. Drops those that would last beyond `faults_ns`, unless they never end.
    pub fn new(schedule: &Schedule, topology: Topology, faults_ns: Ns) -> Self {
        let in_time = schedule.faults.iter().filter(|fault| is_in_time(fault, fault.when.earliest(), faults_ns));
        let (timed, mut waiting): (Vec<Fault>, Vec<Fault>) =
            in_time.cloned().partition(|fault| matches!(fault.when, Trigger::At(_)));
        waiting.sort_by_key(|fault| fault.id);
        let due = |fault: Fault| Due { at_ns: fault.when.earliest(), fault, host: None };
        let scheduled = timed.into_iter().map(due).collect();
        let (marks, active, injections) = <_>::default();
        let mut injector = Self { topology, faults_ns, scheduled, waiting, marks, active, injections };
        injector.sort();
        injector
    }

    fn sort(&mut self) {
        self.scheduled.sort_by_key(|due| Reverse((due.at_ns, due.fault.id)));
    }

    /// Schedules the faults that wait for this mark. Returns whether there are any.
    pub fn marked(&mut self, at_ns: Ns, host: Host, text: &str) -> bool {
        if self.waiting.is_empty() {
            return false;
        }
        let seen = match self.marks.get_mut(text) {
            Some(seen) => seen,
            None => self.marks.entry(text.to_owned()).or_default(),
        };
        *seen = seen.saturating_add(1);
        // One rare mark starts one fault, so that the others wait for the next.
        let mut is_rare = *seen <= RARE_BELOW;
        let before = self.scheduled.len();
        self.waiting.retain(|fault| match &fault.when {
            Trigger::Marked { from, mark, delay_ns }
                if at_ns >= *from
                    && fault.awaits_node() == host.node().is_some()
                    && (mark == text || (mark == RARE_MARK && std::mem::take(&mut is_rare))) =>
            {
                self.scheduled.push(Due { at_ns: at_ns + delay_ns, fault: fault.clone(), host: Some(host) });
                false
            }
            Trigger::At(_) | Trigger::Marked { .. } | Trigger::Effect { .. } => true,
        });
        let is_awaited = self.scheduled.len() > before;
        if is_awaited {
            self.sort();
        }
        is_awaited
    }

    /// Counts an effect of a host, as [`Trigger::Effect`] describes. Returns the faults that it triggers, which must be
    /// injected before the host's process continues.
    pub fn effect(&mut self, at_ns: Ns, host: Host, effect: Effect) -> Vec<Due> {
        let is_last = |fault: &mut Fault| match &mut fault.when {
            Trigger::Effect { from, nth, index: lowest, before, of }
                if at_ns >= *from && effect.index >= *lowest && effect.before == *before && of.includes(effect.of) =>
            {
                *nth = nth.saturating_sub(1);
                *nth == 0
            }
            Trigger::At(_) | Trigger::Marked { .. } | Trigger::Effect { .. } => false,
        };
        let due = |fault| Due { at_ns, fault, host: Some(host) };
        self.waiting.extract_if(.., is_last).map(due).collect()
    }

    /// Returns the next time at which a fault starts or ends. Ignores faults that wait for an event.
    pub fn next_ns(&self) -> Option<Ns> {
        let injection = self.scheduled.last().map(|due| due.at_ns);
        let end = self.active.values().map(Active::until_ns).min();
        injection.into_iter().chain(end).min()
    }

    /// Starts or ends all faults that are due.
    pub fn advance(&mut self, now_ns: Ns, cluster: &impl Cluster<Effect = E>) -> Vec<Turn> {
        let mut turns = Vec::new();
        let injections = &mut self.injections;
        self.active.retain(|id, active| {
            let injection = injections.iter_mut().rev().find(|injection| injection.fault == *id);
            let injection = injection.expect("what is active was injected");
            let is_over = active.until_ns() <= now_ns && cluster.end(active, injection);
            if is_over {
                injection.until_ns = now_ns;
                turns.push(Turn::Healed(*id));
            }
            !is_over
        });
        while let Some(due) = self.scheduled.pop_if(|due| due.at_ns <= now_ns) {
            turns.extend(self.inject(now_ns, due, cluster));
        }
        turns
    }

    /// Injects only the given faults.
    pub fn inject_at_once(&mut self, now_ns: Ns, due: Vec<Due>, cluster: &impl Cluster<Effect = E>) -> Vec<Turn> {
        due.into_iter().filter_map(|due| self.inject(now_ns, due, cluster)).collect()
    }

    fn inject(&mut self, now_ns: Ns, due: Due, cluster: &impl Cluster<Effect = E>) -> Option<Turn> {
        let Due { fault, host, .. } = due;
        // The event may have come too late.
        if host.is_some() && !is_in_time(&fault, now_ns, self.faults_ns) {
            return None;
        }
        let situation = Situation { marked: host, ..cluster.situation() };
        let mut hosts = match fault.what.target() {
            Target::Pods(pods) => Some(cluster.nodes_of(fault.id, pods)).filter(|nodes| !nodes.is_empty())?,
            target => resolve(target, &situation, self.topology),
        };
        if let FaultAction::Partition { cut: Cut::Between(others), .. } = &fault.what {
            let others = resolve(others, &situation, self.topology);
            hosts.retain(|host| !others.contains(host));
            if hosts.is_empty() {
                return None;
            }
            hosts.extend(others);
        }
        let Impact { effect, disabled, severed } = cluster.begin(&fault, &hosts, self.topology)?;
        let injection = Injection {
            fault: fault.id,
            kind: fault.kind,
            from_ns: now_ns,
            until_ns: now_ns + fault.for_ns,
            members: hosts.iter().filter_map(|host| host.member()).collect(),
            clients: hosts.iter().filter_map(|host| host.client()).collect(),
            nodes: hosts.iter().filter_map(|host| host.node()).collect(),
            busy: hosts.iter().any(|host| cluster.is_busy(*host)),
            disabled,
            severed,
        };
        self.injections.push(injection.clone());
        self.active.insert(fault.id, Active { fault, from_ns: now_ns, hosts, effect });
        Some(Turn::FaultCount(injection))
    }

    /// Returns the active faults, by id.
    pub fn active(&self) -> &BTreeMap<u32, Active<E>> {
        &self.active
    }

    /// Returns all injected faults, in order of time.
    pub fn into_injections(self) -> Vec<Injection> {
        self.injections
    }
}

/// Returns whether a fault that starts at `from_ns` ends by `faults_ns`, or never ends.
fn is_in_time(fault: &Fault, from_ns: Ns, faults_ns: Ns) -> bool {
    from_ns + if fault.outlasts() { 0 } else { fault.for_ns } <= faults_ns
}

impl<E> Active<E> {
    fn until_ns(&self) -> Ns {
        self.from_ns + self.fault.for_ns
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::FaultAction;

    /// A cluster that accepts every fault and ignores it.
    struct NoopCluster;

    impl Cluster for NoopCluster {
        type Effect = ();

        fn situation(&self) -> Situation {
            Situation::default()
        }

        fn is_busy(&self, _: Host) -> bool {
            false
        }

        fn begin(&self, _: &Fault, _: &[Host], _: Topology) -> Option<Impact<()>> {
            Some(Impact::default())
        }

        fn end(&self, _: &Active<()>, _: &mut Injection) -> bool {
            true
        }
    }

    fn injector(when: Trigger) -> Injector<()> {
        let fault =
            Fault { id: 7, kind: Kind::Kill, when, for_ns: 5, what: FaultAction::Kill { target: Target::Marked } };
        Injector::new(&Schedule { faults: vec![fault] }, Topology { members: 3, client_hosts: 1, nodes: 0 }, 100)
    }

    fn affected_members(turns: &[Turn]) -> Vec<&[u32]> {
        let affected_members = turns.iter().filter_map(|turn| match turn {
            Turn::FaultCount(injection) => Some(&injection.members[..]),
            Turn::Healed(_) => None,
        });
        affected_members.collect()
    }

    #[test]
    fn fault_starts_with_a_delay_after_its_mark() {
        let mut injector = injector(Trigger::Marked { from: 10, mark: "vote granted".into(), delay_ns: 3 });
        assert!(!injector.marked(9, Host::Member(0), "vote granted"), "too early");
        assert!(!injector.marked(11, Host::Member(0), "torn tail cut"), "another mark");
        assert!(injector.marked(13, Host::Member(2), "vote granted"));
        assert!(!injector.marked(14, Host::Member(1), "vote granted"), "only once");
        assert_eq!(injector.next_ns(), Some(16));
        assert_eq!(injector.advance(15, &NoopCluster), []);
        assert_eq!(affected_members(&injector.advance(16, &NoopCluster)), [[2]]);
        assert_eq!(injector.advance(21, &NoopCluster), [Turn::Healed(7)]);
    }

    #[test]
    fn a_rare_mark_is_one_that_was_hardly_seen() {
        let mut injector = injector(Trigger::Marked { from: 10, mark: RARE_MARK.into(), delay_ns: 0 });
        (0..RARE_BELOW).for_each(|_| assert!(!injector.marked(9, Host::Member(0), "vote granted")));
        assert!(!injector.marked(11, Host::Member(0), "vote granted"), "it is common by now");
        assert!(!injector.marked(12, Host::Node(0), "pod adopted"), "this kind hits servers");
        assert!(injector.marked(13, Host::Member(1), "torn tail cut"));
    }

    #[test]
    fn fault_starts_at_the_instant_of_its_effect() {
        let when = |of| Trigger::Effect { from: 10, nth: 2, index: 1, before: true, of };
        let mut injector = injector(when(Actor::ControlPlane));
        let (m, effect) = (Host::Member, |of, index, before| Effect { of, index, before });
        let written = |index, before| effect(Actor::ControlPlane, index, before);
        assert_eq!(injector.effect(9, m(0), written(1, true)), [], "too early");
        assert_eq!(injector.effect(10, m(0), written(0, true)), [], "the first of its plan");
        assert_eq!(injector.effect(11, m(0), written(1, false)), [], "already performed");
        assert_eq!(injector.effect(11, Host::Node(0), effect(Actor::Agent, 1, true)), [], "somebody else's");
        assert_eq!(injector.effect(12, m(0), effect(Actor::Scheduler, 2, true)), [], "the first that counts");
        let due = injector.effect(13, m(2), written(1, true));
        assert_eq!(injector.effect(14, m(2), written(1, true)), [], "only once");
        assert_eq!(affected_members(&injector.inject_at_once(13, due, &NoopCluster)), [[2]]);
    }
}
