//! The faults of a small trial: few, strong, and aimed at what its workloads use.
//!
//! ```text
//! the resources that a workload writes ─▶ Uses ─▶ attacks() ─▶ one Attack ─┬─ alone
//!                                                                         ├─ with another attack
//!                                                                         └─ with restarts at rare marks
//! ```
//!
//! A short fault rarely overlaps a step that happens once in a trial, so an attack lasts or recurs. Most attacks leave
//! the leaders in place, so that no successor masks work that a leader missed.
//!
//! **Invariant:** a schedule has only faults that fit their kinds, and that end in time unless they are meant to last
//! minutes (`every_attack_gives_valid_faults`).

use crate::draw::{Draw, MS, SECOND, stream_seed};
use crate::injector::RARE_MARK;
use crate::long::{LONG_NS, LONGEST_NS};
use crate::{Component, FailingWrites, Fault, FaultAction, Hosts, Informer, Kind, Ns, Pods, Schedule, Scope};
use crate::{Target, Trigger, WriteFailure, WrittenResource};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Longest duration of a fault that recurs. Users must get something done between two of them.
const RECURRING_NS: Ns = 8 * SECOND;

/// Time without a renewal after which another server has taken a Lease.
const DEPOSING_NS: Ns = 18 * SECOND;

/// Time by which a process has passed the marks of its start.
const STARTED_NS: Ns = 5 * SECOND;

/// The resources and pods that the workloads of a trial use.
#[derive(Clone, Debug, Default)]
pub struct Uses {
    /// The plural names of the resources that they write, or make controllers write.
    pub resources: BTreeSet<String>,
    /// The labels of each kind of pod that faults should aim at.
    pub pods: Vec<BTreeMap<String, String>>,
}

/// A kind of fault, and the way in which it is made strong.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Attack {
    pub kind: Kind,
    shape: Shape,
    /// The fewest servers on which it makes sense.
    pub servers: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Shape {
    /// Several short faults.
    Recurring,
    /// One fault for much of the trial.
    Lasting,
    /// One fault of a leader, which it outlives.
    Deposing,
    /// One fault of a node, for minutes.
    Long,
    /// A share of all writes fails in this way.
    Writes(WriteFailure),
    /// This cache lags, hangs or lists again.
    Cache(Informer),
    /// Many caches lag, each by another amount.
    Skew,
    /// Many caches list again and again, so that they see only the result of several changes.
    Relists,
}

/// A part of the product.
#[derive(Clone, Copy)]
enum Part {
    Api,
    Controllers,
    Pods,
    Network,
    Volumes,
}

/// The attacks on each part, with the servers that they need. Those on single caches are added to these.
const ROWS: &[(Part, u32, Shape, &[Kind])] = {
    use Kind::*;
    use Shape::*;
    &[
        (Part::Api, 1, Recurring, &[Kill, PowerLoss, ResponseDrop, WatchCut, EventsWithheld, ApiWatches]),
        (Part::Api, 1, Writes(WriteFailure::Refused), &[ApiWrites]),
        (Part::Api, 1, Writes(WriteFailure::Lost), &[ApiWrites]),
        (Part::Api, 1, Writes(WriteFailure::Unanswered), &[ApiWrites]),
        (Part::Api, 1, Writes(WriteFailure::Slow), &[ApiWrites]),
        (Part::Api, 1, Writes(WriteFailure::Late), &[ApiWrites]),
        (Part::Api, 3, Recurring, &[ApiStale, Pause]),
        (Part::Api, 3, Lasting, &[ApiStale, ApiLag, PartitionOne]),
        (Part::Controllers, 1, Recurring, &[CrashPoint, Controllers]),
        (Part::Controllers, 1, Skew, &[CacheSkew]),
        (Part::Controllers, 1, Relists, &[Informer]),
        (Part::Controllers, 3, Deposing, &[Pause, ClockFreeze, Election]),
        (Part::Pods, 1, Recurring, &[SchedulerCrashPoint, NodeKill, NodeCrashPoint, NodePowerLoss, NodeLost]),
        (Part::Pods, 1, Recurring, &[ContainerCrash, ContainerSick, NodeDisk]),
        (Part::Pods, 1, Lasting, &[ContainerRuntime, ContainerSlow, NodeLink, NodeClock, NodeStatus, NodeKill]),
        (Part::Pods, 1, Long, &[NodeLost, NodePartition]),
        (Part::Network, 1, Recurring, &[ProxyCrashPoint, NodeProxy, RulesFlush]),
        (Part::Volumes, 1, Recurring, &[NodeVolumes]),
    ]
};

/// The kinds that restart, delay, depose or cut off the process that has passed a mark. Likelier ones stand twice.
const REACTIONS: [Kind; 11] = {
    use Kind::*;
    [Kill, Kill, Kill, PowerLoss, Pause, PartitionOne, Controllers, NodeKill, NodeKill, NodePowerLoss, NodePartition]
};

impl Uses {
    /// Returns the attacks that can meet these workloads.
    pub fn attacks(&self) -> Vec<Attack> {
        let rows = ROWS.iter().filter(|(part, ..)| self.has_part(*part));
        let of_rows =
            rows.flat_map(|&(_, servers, shape, kinds)| kinds.iter().map(move |&kind| Attack { kind, shape, servers }));
        let of_caches = self.informers().map(|it| Attack { kind: Kind::Informer, shape: Shape::Cache(it), servers: 1 });
        of_rows.chain(of_caches).collect()
    }

    /// Returns whether the workloads write this resource.
    pub fn has(&self, resource: &str) -> bool {
        self.resources.contains(resource)
    }

    fn has_part(&self, part: Part) -> bool {
        match part {
            Part::Api => true,
            Part::Controllers => self.informers().next().is_some(),
            Part::Pods => self.has("pods"),
            Part::Network => self.has("endpointslices") || self.has("networkpolicies"),
            Part::Volumes => self.has("persistentvolumeclaims"),
        }
    }

    fn informers(&self) -> impl Iterator<Item = Informer> {
        Component::OF_MEMBERS.into_iter().chain(Component::OF_NODES).filter_map(|component| match component {
            Component::Informer(informer) if self.has(informer.needs()) => Some(informer),
            _ => None,
        })
    }
}

impl Attack {
    /// Returns an attack in which a kind recurs, and one in which it lasts.
    pub fn of(kind: Kind, servers: u32) -> [Self; 2] {
        [Shape::Recurring, Shape::Lasting].map(|shape| Self { kind, shape, servers })
    }

    /// Returns whether it takes a node away for minutes.
    pub fn is_long(self) -> bool {
        self.shape == Shape::Long
    }
}

impl fmt::Display for Attack {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = self.kind.name();
        match self.shape {
            Shape::Recurring => write!(f, "recurring {kind}"),
            Shape::Lasting | Shape::Skew => write!(f, "lasting {kind}"),
            Shape::Deposing => write!(f, "{kind} of a leader"),
            Shape::Long => write!(f, "long {kind}"),
            Shape::Writes(failure) => write!(f, "{} {kind}", heck::AsKebabCase(format!("{failure:?}"))),
            Shape::Cache(informer) => write!(f, "{kind} {}", heck::AsKebabCase(format!("{informer:?}"))),
            Shape::Relists => write!(f, "relists"),
        }
    }
}

/// The faults that join the first attack.
#[derive(Clone, Copy, Debug)]
pub enum Company<'a> {
    /// None, and the attack itself is cut down to one fault.
    None,
    /// Those that the seed chooses: none, another of these attacks, or some of their kinds at rare marks.
    OneOf(&'a [Attack]),
    /// A crash or a delay of the process that passes this mark.
    AtMark(&'a str),
}

/// The trial that attacks are drawn for.
#[derive(Clone, Copy, Debug)]
pub struct Aim<'a> {
    pub uses: &'a Uses,
    pub hosts: Hosts,
    pub faults_ns: Ns,
    pub seed: u64,
}

impl Aim<'_> {
    /// Generates the faults of the trial. This is a pure function.
    pub fn schedule(self, first: Attack, company: Company<'_>) -> Schedule {
        let mut draw = Draw::new(first.kind, stream_seed(self.seed, "aimed"), self.hosts, self.faults_ns);
        let mut faults = draw.aimed(first, self.uses);
        let more = match company {
            Company::None => {
                faults = Vec::from_iter(faults.into_iter().find(|it| it.kind == first.kind));
                Vec::new()
            }
            Company::OneOf(attacks) => draw.company(first, &faults, attacks, self.uses),
            Company::AtMark(mark) => draw.at_mark(mark),
        };
        faults.extend(more);
        faults.sort_by_key(|fault| fault.when.earliest());
        faults.iter_mut().zip(0..).for_each(|(fault, id)| fault.id = id);
        Schedule { faults }
    }
}

impl Draw {
    fn aimed(&mut self, Attack { kind, shape, .. }: Attack, uses: &Uses) -> Vec<Fault> {
        self.kind = kind;
        let mut faults = match shape {
            Shape::Recurring => (0..self.between(2, 5)).flat_map(|_| self.short_injection()).collect(),
            Shape::Lasting => self.lasting_injection(),
            Shape::Deposing => self.deposing(uses),
            Shape::Long => return self.long_absence(),
            Shape::Writes(failure) => self.failing_writes_of(failure, uses),
            Shape::Cache(informer) => match self.between(0, 9) {
                0..=5 => self.lagging(informer),
                6..=7 => self.hanging(informer),
                _ => self.relisting(informer),
            },
            Shape::Skew => self.some_informers(uses).into_iter().flat_map(|it| self.lagging(it)).collect(),
            Shape::Relists => self.some_informers(uses).into_iter().flat_map(|it| self.relisting(it)).collect(),
        };
        self.aim_at_pods(&mut faults, uses);
        faults
    }

    /// Returns one injection of the current kind, as a swarm has it.
    fn injection(&mut self) -> Vec<Fault> {
        let before = self.faults.len();
        (self.kind.row().draw)(self);
        self.faults[before..].to_vec()
    }

    /// Returns the first fault of an injection that has the current kind.
    fn single_fault(&mut self) -> Option<Fault> {
        self.injection().into_iter().find(|it| it.kind == self.kind)
    }

    fn short_injection(&mut self) -> Vec<Fault> {
        let mut faults = self.injection();
        if let [fault] = &mut faults[..]
            && fault.for_ns > RECURRING_NS
        {
            fault.for_ns = self.between(SECOND, RECURRING_NS);
            if let Trigger::At(at_ns) = &mut fault.when {
                *at_ns = self.time_for(fault.for_ns);
            }
        }
        faults
    }

    /// Stretches an injection, unless it is a sequence whose order matters.
    fn lasting_injection(&mut self) -> Vec<Fault> {
        let mut faults = self.injection();
        let own = Vec::from_iter(faults.iter_mut().filter(|it| it.kind == self.kind));
        if let Ok([fault]) = <[_; 1]>::try_from(own)
            && matches!(fault.when, Trigger::At(_))
            && !fault.what.happens_once()
        {
            (fault.when, fault.for_ns) = self.much_of_the_trial();
        }
        faults
    }

    /// Picks a time in the first half of the fault phase, and a duration. Most last until the end of the phase, when no
    /// later change can mask missed work.
    fn much_of_the_trial(&mut self) -> (Trigger, Ns) {
        let at_ns = self.between(SECOND.min(self.faults_ns / 2), self.faults_ns / 2);
        let rest_ns = (self.faults_ns - at_ns).saturating_sub(MS);
        (Trigger::At(at_ns), if self.chance(600) { rest_ns } else { self.between(rest_ns / 2, rest_ns) })
    }

    fn deposing(&mut self, uses: &Uses) -> Vec<Fault> {
        let Some(mut fault) = self.single_fault() else { return Vec::new() };
        let is_of_scheduler = uses.has("pods") && self.kind != Kind::Election && self.chance(350);
        retarget(&mut fault, if is_of_scheduler { Target::Scheduler } else { Target::Controllers });
        fault.for_ns = self.between(DEPOSING_NS, DEPOSING_NS * 3 / 2).min(self.faults_ns * 2 / 3);
        fault.when = Trigger::At(self.between(STARTED_NS, self.faults_ns - fault.for_ns - MS));
        vec![fault]
    }

    /// Takes away the first node, or sometimes cuts off all of them, once their pods run.
    fn long_absence(&mut self) -> Vec<Fault> {
        let Some(mut fault) = self.single_fault() else { return Vec::new() };
        let hits_all = self.kind == Kind::NodePartition && self.chance(300);
        retarget(&mut fault, if hits_all { self.all_nodes() } else { Target::Node(0) });
        let at_ns = self.between(self.faults_ns / 2, self.faults_ns);
        (fault.when, fault.for_ns) = (Trigger::At(at_ns), self.faults_ns - at_ns + self.between(LONG_NS, LONGEST_NS));
        vec![fault]
    }

    fn failing_writes_of(&mut self, failure: WriteFailure, uses: &Uses) -> Vec<Fault> {
        use WrittenResource::*;
        let named = [(Pods, "pods"), (Pods, "pods"), (Pods, "pods"), (Nodes, "nodes"), (ReplicaSets, "replicasets")];
        let named = named.into_iter().chain([(Deployments, "deployments"), (EndpointSlices, "endpointslices")]);
        let used = named.filter(|(_, name)| uses.has(name)).map(|(resource, _)| resource);
        let resource = self.take(&mut used.chain([Any; 4]).collect());
        let writes = FailingWrites { resource, failure, permille: self.between(150, 550) as u32 };
        vec![self.throughout(FaultAction::FailWrites { target: self.all_members(), writes })]
    }

    fn lagging(&mut self, informer: Informer) -> Vec<Fault> {
        let (component, delay_ns) = (Component::Informer(informer), self.between(100 * MS, 1500 * MS));
        vec![self.throughout(FaultAction::Slow { target: self.hosts_of(component), component, delay_ns })]
    }

    fn hanging(&mut self, informer: Informer) -> Vec<Fault> {
        let (component, (when, for_ns)) = (Component::Informer(informer), self.much_of_the_trial());
        vec![self.fault(when, for_ns, FaultAction::Hang { target: self.hosts_of(component), component })]
    }

    fn relisting(&mut self, informer: Informer) -> Vec<Fault> {
        let component = Component::Informer(informer);
        let (mut faults, mut at_ns) = (Vec::new(), self.between(SECOND, RECURRING_NS));
        while at_ns + SECOND < self.faults_ns {
            let for_ns = self.between(SECOND, RECURRING_NS).min(self.faults_ns - at_ns - MS);
            let what = FaultAction::Crash { target: self.hosts_of(component), component };
            faults.push(self.fault(Trigger::At(at_ns), for_ns, what));
            at_ns += for_ns + self.between(2 * SECOND, 5 * SECOND);
        }
        faults
    }

    /// Picks about half of the informers that the workloads use, and at least one.
    fn some_informers(&mut self, uses: &Uses) -> Vec<Informer> {
        let certain = self.take(&mut uses.informers().collect());
        uses.informers().filter(|it| self.chance(450) || *it == certain).collect()
    }

    fn throughout(&mut self, what: FaultAction) -> Fault {
        let at_ns = self.between(SECOND, STARTED_NS).min(self.faults_ns / 2);
        self.fault(Trigger::At(at_ns), self.faults_ns - at_ns - MS, what)
    }

    fn fault(&self, when: Trigger, for_ns: Ns, what: FaultAction) -> Fault {
        Fault { id: 0, kind: self.kind, when, for_ns, what }
    }

    /// Often moves the faults of single nodes to where the pods are: to the given pods, or else to all nodes.
    fn aim_at_pods(&mut self, faults: &mut [Fault], uses: &Uses) {
        let target = if !uses.pods.is_empty() {
            Target::Pods(Pods { labels: self.take(&mut uses.pods.clone()), is_single: self.chance(600) })
        } else if self.kind.row().scope != Scope::Host && self.chance(600) {
            self.all_nodes()
        } else {
            return;
        };
        let of_nodes = faults.iter_mut().filter(|it| matches!(it.what.target(), Target::Node(_)));
        of_nodes.for_each(|fault| retarget(fault, target.clone()));
    }

    fn company(&mut self, first: Attack, faults: &[Fault], attacks: &[Attack], uses: &Uses) -> Vec<Fault> {
        let fits = |it: &&Attack| it.servers <= self.hosts.members && !it.is_long() && it.kind != first.kind;
        let mut others: Vec<Attack> = attacks.iter().filter(fits).copied().collect();
        match self.between(0, 99) {
            0..=14 => Vec::new(),
            15..=44 => self.at_rare_marks(faults, attacks),
            _ if others.is_empty() => Vec::new(),
            _ => {
                let second = self.take(&mut others);
                let mut more = self.aimed(second, uses);
                // The faults of a store rarely matter together unless they hit one member at one time.
                if let ([first], [second], 0) = (faults, &mut more[..], self.hosts.nodes)
                    && [first, second].iter().all(|it| is_one_member(it))
                    && self.chance(600)
                {
                    (second.when, second.for_ns) = (first.when.clone(), first.for_ns.min(second.for_ns));
                    retarget(second, first.what.target().clone());
                }
                more
            }
        }
    }

    /// Hits the processes that take a rare branch while the first attack lasts.
    fn at_rare_marks(&mut self, first: &[Fault], attacks: &[Attack]) -> Vec<Fault> {
        let is_possible = |kind: &Kind| attacks.iter().any(|it| it.kind == *kind && it.servers <= self.hosts.members);
        let kinds: Vec<Kind> = REACTIONS.into_iter().filter(is_possible).collect();
        let Some(begin_ns) = first.iter().map(|it| it.when.earliest()).min().filter(|_| !kinds.is_empty()) else {
            return Vec::new();
        };
        let end_ns = Schedule { faults: first.to_vec() }.healed_ns(self.faults_ns);
        let mut reaction = |_| {
            let kind = self.take(&mut kinds.clone());
            let from = self.between(begin_ns.max(STARTED_NS), begin_ns + (end_ns - begin_ns) * 2 / 3);
            self.reaction(kind, RARE_MARK, from)
        };
        (0..3).filter_map(&mut reaction).collect()
    }

    /// Crashes or delays the first process that passes a mark, and one that passes it later. The mark may be one of
    /// servers or one of nodes.
    fn at_mark(&mut self, mark: &str) -> Vec<Fault> {
        let kinds = if self.chance(650) { [Kind::Kill, Kind::NodeKill] } else { [Kind::Pause, Kind::NodePause] };
        let kinds = &kinds[..if self.hosts.nodes > 0 { 2 } else { 1 }];
        let times = [0, self.between(STARTED_NS, self.faults_ns * 2 / 3)];
        let all = times.into_iter().flat_map(|from| kinds.iter().map(move |kind| (*kind, from)));
        all.filter_map(|(kind, from)| self.reaction(kind, mark, from)).collect()
    }

    fn reaction(&mut self, kind: Kind, mark: &str, from: Ns) -> Option<Fault> {
        self.kind = kind;
        let mut fault = self.single_fault()?;
        retarget(&mut fault, Target::Marked);
        let deposes = self.hosts.members > 1 && matches!(kind, Kind::Pause | Kind::PartitionOne) && self.chance(500);
        let for_ns = if deposes { DEPOSING_NS } else { fault.for_ns.min(self.between(100 * MS, 3 * SECOND)) };
        let delay_ns = if self.chance(500) { 0 } else { self.between(0, 20 * MS) };
        let when = Trigger::Marked { from, mark: mark.to_owned(), delay_ns };
        Some(Fault { when, for_ns: for_ns.min(self.faults_ns / 3), ..fault })
    }
}

fn retarget(fault: &mut Fault, to: Target) {
    fault.what.target_mut().into_iter().for_each(|target| *target = to.clone());
}

fn is_one_member(fault: &Fault) -> bool {
    matches!(fault.what.target(), Target::Leader | Target::Follower | Target::Member(_))
        && matches!(fault.when, Trigger::At(_))
}

#[cfg(test)]
mod tests {
    use super::*;

    const FAULTS_NS: Ns = 45 * SECOND;

    fn uses(resources: &str) -> Uses {
        Uses { resources: resources.split(' ').map(str::to_owned).collect(), pods: Vec::new() }
    }

    fn schedule(uses: &Uses, attack: Attack, company: Company<'_>, seed: u64) -> Vec<Fault> {
        let hosts = Hosts { members: attack.servers, client_hosts: 1, nodes: 2, zones: 2 };
        Aim { uses, hosts, faults_ns: FAULTS_NS, seed }.schedule(attack, company).faults
    }

    #[test]
    fn a_workload_meets_only_the_faults_of_what_it_uses() {
        let names = |resources| Vec::from_iter(uses(resources).attacks().iter().map(Attack::to_string)).join(", ");
        assert!(!names("roles").contains("informer") && !names("roles").contains("node"), "{}", names("roles"));
        assert!(names("jobs").ends_with("election of a leader, informer controllers-jobs"), "{}", names("jobs"));
        assert!(names("pods").contains("recurring node-kill") && !names("pods").contains("proxy"));
    }

    #[test]
    fn every_attack_gives_valid_faults() {
        let uses = uses("pods nodes endpointslices persistentvolumeclaims jobs");
        let of_kinds = Kind::all().chain(Kind::of_cloud()).flat_map(|kind| Attack::of(kind, 3));
        let attacks = Vec::from_iter(uses.attacks().into_iter().chain(of_kinds));
        for (attack, seed) in attacks.iter().flat_map(|attack| (0..30).map(move |seed| (*attack, seed))) {
            let faults = schedule(&uses, attack, Company::OneOf(&attacks), seed);
            assert!(faults.iter().any(|it| it.kind == attack.kind), "{attack}, seed {seed}");
            let healed_ns = Schedule { faults: faults.clone() }.healed_ns(FAULTS_NS);
            assert_eq!(healed_ns > FAULTS_NS, attack.is_long(), "{attack}, seed {seed}");
            for (fault, id) in faults.iter().zip(0..) {
                let is_in_time =
                    fault.when.earliest() + fault.for_ns <= healed_ns || !matches!(fault.when, Trigger::At(_));
                assert!(fault.id == id && fault.kind.fits(&fault.what) && is_in_time, "{attack}: {fault:?}");
            }
            assert_eq!(schedule(&uses, attack, Company::None, seed).len(), 1, "{attack}, seed {seed}");
        }
    }

    #[test]
    fn a_mark_is_awaited_on_servers_and_on_nodes() {
        let uses = uses("pods");
        let faults = schedule(&uses, uses.attacks()[2], Company::AtMark("bind conflict"), 1);
        let awaits = |it: &&Fault| matches!(&it.when, Trigger::Marked { mark, .. } if mark == "bind conflict");
        let (of_nodes, of_servers): (Vec<_>, Vec<_>) = faults.iter().filter(awaits).partition(|it| it.awaits_node());
        assert_eq!((of_nodes.len(), of_servers.len()), (2, 2));
    }
}
