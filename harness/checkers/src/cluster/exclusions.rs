//! The one rule for excluded time. Work is expected whenever a healthy, connected majority of the servers exists and,
//! if the work needs another host, that host is healthy and connected to this majority.
//!
//! ```text
//! injected faults, with their strength ── faults::harm ──▶ impaired hosts, severed links ──▶ periods that count
//! ```
//!
//! A slow host is healthy, and its [slowness](crate::slowness) stretches the bounds.
//!
//! The rule reads no status, Lease or log, so the product cannot exclude time itself.

use crate::slowness::{Slowness, hosts};
use crate::store::timeline::majorities;
use faults::aim::{Host, Topology};
use faults::{Harm, Ns, Work};
use record::{ClusterEvent, Injection, Record, Vantage};
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};

/// The start and the end of a period.
pub(crate) type Period = (Ns, Ns);

/// A period in which some hosts could do a piece of work together.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct Able {
    pub(crate) period: Period,
    pub(crate) hosts: Vec<Host>,
}

impl Able {
    /// Returns its part within a period, if it has one.
    pub(crate) fn within(&self, period: Period) -> Option<Self> {
        Some(Self { period: overlap(self.period, period)?, hosts: self.hosts.clone() })
    }
}

/// The harm that a trial's hosts have suffered.
pub(crate) struct Exclusions {
    impairments: Vec<Impairment>,
    slowness: Slowness,
    /// Each minimal majority of the servers, with the periods in which it was no quorum.
    majorities: Vec<(Vec<Host>, Vec<Period>)>,
    ended_ns: Ns,
    /// The results of [`Self::calm`] by node, because checkers ask for each container.
    calm: RefCell<BTreeMap<Option<u32>, Vec<Period>>>,
}

struct Impairment {
    period: Period,
    hosts: Vec<Host>,
    impaired: Option<Work>,
    severed: BTreeSet<(Host, Host)>,
}

impl Exclusions {
    pub(crate) fn new(record: &Record) -> Self {
        let servers = || (0..record.config.members).map(Host::Member).collect();
        let down = |period, hosts| Impairment { period, hosts, impaired: Some(Work::Voting), severed: BTreeSet::new() };
        let mut impairments = Vec::new();
        for injection in record.injections.iter().filter(|injection| harms(record, injection)) {
            let period = (injection.from_ns, injection.until_ns + record.cluster.vantage.backoff_ns());
            let Harm { impaired, severed, .. } = harm(record, injection);
            impairments.push(Impairment {
                period,
                hosts: hosts(injection),
                impaired,
                severed: severed.into_iter().collect(),
            });
            // Kubernetes sets no bound while a server is faulty.
            if record.cluster.vantage == Vantage::Kubernetes && !injection.members.is_empty() {
                impairments.push(down(period, servers()));
            }
        }
        // The history before a restore is incomplete.
        impairments.extend(record.membership.restores.last().map(|restore| down((0, restore.at_ns), servers())));
        impairments.extend(absences(record).map(|(node, period)| down(period, vec![Host::Node(node)])));
        let (slowness, majorities) = (Slowness::new(record), quorums(record));
        Self { impairments, slowness, majorities, ended_ns: record.ended_ns, calm: RefCell::default() }
    }

    /// Returns the periods throughout which one and the same majority could do `work` together with `others`. Those of
    /// different majorities overlap.
    pub(crate) fn able(&self, work: Work, others: &[Host]) -> Vec<Able> {
        let of_majority = |(majority, outvoted): &(Vec<Host>, Vec<Period>)| {
            self.together(work, &[majority, others].concat(), outvoted)
        };
        self.majorities.iter().flat_map(of_majority).collect()
    }

    /// Returns the periods in which a client could call the containers of a node, which takes no server.
    pub(crate) fn reachable(&self, client: u32, node: u32) -> Vec<Able> {
        self.together(Work::Serving, &[Host::Client(client), Host::Node(node)], &[])
    }

    fn together(&self, work: Work, hosts: &[Host], excluded: &[Period]) -> Vec<Able> {
        let periods = gaps(self.harmed(work, hosts).chain(excluded.iter().copied()), self.ended_ns);
        periods.into_iter().map(|period| Able { period, hosts: hosts.to_vec() }).collect()
    }

    /// Returns the most time that the part of a period within an interval counts for.
    pub(crate) fn longest_counted_ns(&self, able: &[Able], within: Period) -> Ns {
        let counted_ns = |it: &Able| Some(self.slowness.counted_ns(&it.hosts, overlap(it.period, within)?));
        able.iter().filter_map(counted_ns).max().unwrap_or(0)
    }

    /// Returns the periods in which the servers could keep pace together with `others`, if only slowly, split wherever
    /// another server is harmed. This is for bounds that leave room for only one takeover.
    fn calm(&self, others: &[Host]) -> Vec<Period> {
        let of_servers = self.impairments.iter().filter(|it| it.hosts.iter().any(|host| host.member().is_some()));
        let starts = of_servers.map(|it| (it.period.0, it.period.0));
        let excluded = gaps(self.able(Work::KeepingPace, others).into_iter().map(|it| it.period), self.ended_ns);
        gaps(excluded.into_iter().chain(starts), self.ended_ns)
    }

    /// Returns the [calm](Self::calm) periods without the time in which the hosts are slow.
    pub(crate) fn steady(&self, others: &[Host]) -> Vec<Period> {
        let starts = self.calm(others).into_iter().map(|(from_ns, _)| (from_ns, from_ns));
        gaps(starts.chain(self.behind(others)), self.ended_ns)
    }

    /// Returns the most time that a [calm](Self::calm) period in an interval counts for, for a node or for the servers
    /// alone.
    pub(crate) fn longest_calm_ns(&self, node: Option<u32>, from_ns: Ns, until_ns: Ns) -> Ns {
        let others = node.map(Host::Node);
        let mut known = self.calm.borrow_mut();
        let periods = known.entry(node).or_insert_with(|| self.calm(others.as_slice()));
        // Any server may have a role, and keeps it unless it is much slower than another.
        let servers = self.majorities.iter().flat_map(|(majority, _)| majority.iter().copied());
        let hosts = Vec::from_iter(BTreeSet::from_iter(servers.chain(others)));
        let counted_ns = |it: &Period| Some(self.slowness.counted_ns(&hosts, overlap(*it, (from_ns, until_ns))?));
        periods.iter().filter_map(counted_ns).max().unwrap_or(0)
    }

    /// Returns the time within a period for which the servers alone could not work at their usual speed.
    pub(crate) fn excluded_ns(&self, within: Period) -> Ns {
        self.behind(&[]).iter().map(|it| overlap_ns(*it, within)).sum()
    }

    /// Returns the periods in which no majority could keep pace at its usual speed together with `others`.
    fn behind(&self, others: &[Host]) -> Vec<Period> {
        gaps(self.at_speed(Work::KeepingPace, others), self.ended_ns)
    }

    /// Returns the periods of [`Self::able`] without the time in which the hosts are slow.
    pub(crate) fn at_speed(&self, work: Work, others: &[Host]) -> Vec<Period> {
        let unslowed = |Able { period, hosts }| gaps(self.slowness.periods(&hosts).chain([(0, period.0)]), period.1);
        self.able(work, others).into_iter().flat_map(unslowed).collect()
    }

    /// Returns whether a node is still cut off from a part of every majority at the end.
    pub(crate) fn stays_cut_off(&self, node: u32) -> bool {
        let node = Host::Node(node);
        let lasting = || self.impairments.iter().filter(|it| it.period.1 >= self.ended_ns);
        let is_cut = |server: &Host| {
            lasting().any(|it| it.severed.contains(&(node, *server)) || it.severed.contains(&(*server, node)))
        };
        self.majorities.iter().all(|(majority, _)| majority.iter().any(is_cut))
    }

    /// Returns two nodes that are still cut apart at the end, although both reach the servers.
    pub(crate) fn split_nodes(&self) -> Option<(u32, u32)> {
        let cuts = self.impairments.iter().filter(|it| it.period.1 >= self.ended_ns).flat_map(|it| &it.severed);
        let mut pairs = cuts.filter_map(|(from, to)| from.node().zip(to.node()));
        pairs.find(|(from, to)| !self.stays_cut_off(*from) && !self.stays_cut_off(*to))
    }

    /// Returns the periods in which one of these hosts could not do `work`, or could not reach another.
    fn harmed(&self, work: Work, hosts: &[Host]) -> impl Iterator<Item = Period> {
        let hits = move |impairment: &&Impairment| {
            let is_impaired =
                |host| impairment.impaired.is_some_and(|it| it <= work) && impairment.hosts.contains(host);
            hosts
                .iter()
                .any(|host| is_impaired(host) || hosts.iter().any(|to| impairment.severed.contains(&(*host, *to))))
        };
        self.impairments.iter().filter(hits).map(|impairment| impairment.period)
    }
}

/// Returns whether a fault is strong enough to exclude any time.
pub(crate) fn harms(record: &Record, injection: &Injection) -> bool {
    harm(record, injection) != Harm::default()
}

pub(crate) fn harm(record: &Record, injection: &Injection) -> Harm {
    let config = &record.config;
    let nodes = config.cluster.as_ref().map_or(0, |cluster| cluster.nodes);
    let topology = Topology { members: config.members, client_hosts: config.client_hosts, nodes };
    let unknown = || Harm { impaired: Some(Work::Serving), ..Harm::default() };
    record.action(injection).map_or_else(unknown, |what| faults::harm(what, &hosts(injection), topology))
}

/// Returns the periods in which the harness ran no agent on a node.
fn absences(record: &Record) -> impl Iterator<Item = (u32, Period)> {
    let mut absences: BTreeMap<u32, Vec<Period>> = BTreeMap::new();
    for cluster_event in &record.cluster.cluster_events {
        let ClusterEvent::Agent { at_ns, node, up } = cluster_event else { continue };
        let periods = absences.entry(*node).or_default();
        match (up, periods.last_mut()) {
            // A fault hit a host whose agent had not started yet.
            (false, Some(last)) if last.1 == record.ended_ns => {}
            (false, _) => periods.push((*at_ns, record.ended_ns)),
            (true, Some(last)) => last.1 = *at_ns,
            // The agent joins late.
            (true, None) => periods.push((0, *at_ns)),
        }
    }
    absences.into_iter().flat_map(|(node, periods)| periods.into_iter().map(move |period| (node, period)))
}

/// Returns the sets of servers that were ever a minimal majority, each with the periods in which it was no quorum.
fn quorums(record: &Record) -> Vec<(Vec<Host>, Vec<Period>)> {
    let members = record.config.members;
    let changes = &record.membership.quorums;
    let is_quorum = |quorum: &record::Quorum, set: u32| quorum.is_met(|member| set & (1 << member) != 0);
    let mut sets = BTreeSet::from_iter(majorities(members, |set| set.count_ones() > members / 2));
    sets.extend(changes.iter().flat_map(|quorum| majorities(members, |set| is_quorum(quorum, set))));
    // Large clusters have too many majorities to list.
    sets.insert((1 << members) - 1);
    let with_periods = |set: u32| {
        let ends = changes.iter().skip(1).map(|next| next.at_ns).chain([record.ended_ns]);
        let outvoted = changes.iter().zip(ends).filter(|(quorum, _)| !is_quorum(quorum, set));
        let hosts = (0..members).filter(|member| set & (1 << member) != 0).map(Host::Member);
        (hosts.collect(), outvoted.map(|(quorum, until_ns)| (quorum.at_ns, until_ns)).collect())
    };
    sets.into_iter().map(with_periods).collect()
}

/// Returns the parts of a trial that none of the periods covers, in order. An empty period splits a part.
pub(crate) fn gaps(periods: impl IntoIterator<Item = Period>, ended_ns: Ns) -> Vec<Period> {
    let mut periods: Vec<Period> = periods.into_iter().chain([(ended_ns, Ns::MAX)]).collect();
    periods.sort_unstable();
    let mut covered_ns = 0;
    let mut gaps = Vec::new();
    for (from_ns, until_ns) in periods {
        gaps.extend((covered_ns < from_ns).then_some((covered_ns, from_ns)));
        covered_ns = covered_ns.max(until_ns);
    }
    gaps
}

/// Returns the longest time that one of the periods shares with `within`.
pub(crate) fn longest_overlap_ns(periods: &[Period], within: Period) -> Ns {
    periods.iter().map(|period| overlap_ns(*period, within)).max().unwrap_or(0)
}

/// Returns the time that two periods share, if there is any.
fn overlap(one: Period, other: Period) -> Option<Period> {
    Some((one.0.max(other.0), one.1.min(other.1))).filter(|(from_ns, until_ns)| from_ns < until_ns)
}

fn overlap_ns(one: Period, other: Period) -> Ns {
    overlap(one, other).map_or(0, |(from_ns, until_ns)| until_ns - from_ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::facts::SECOND_NS;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use faults::{Component, Cut, FaultAction, Kind, Target};

    /// Returns the excluded seconds, if a fault hits these servers from 10 s to 50 s.
    fn excluded(members: &[u32], action: impl Fn(Target) -> FaultAction, work: Work) -> Vec<Period> {
        let mut history = ClusterHistoryBuilder::new();
        history.injects(Kind::Kill, action(Target::Members(members.to_vec())), 10, 50).members = members.to_vec();
        let excluded =
            gaps(Exclusions::new(&history.record).able(work, &[]).iter().map(|it| it.period), history.record.ended_ns);
        excluded.iter().map(|(from_ns, until_ns)| (from_ns / SECOND_NS, until_ns / SECOND_NS)).collect()
    }

    #[test]
    fn only_the_lack_of_a_healthy_connected_majority_excuses() {
        let kill = |target| FaultAction::Kill { target };
        assert_eq!(excluded(&[0], kill, Work::KeepingPace), []);
        assert_eq!(excluded(&[0, 1], kill, Work::Writing), [(10, 50)]);
        assert_eq!(excluded(&[0, 1], |side| FaultAction::Partition { side, cut: Cut::Peers }, Work::Writing), []);
    }

    #[test]
    fn calm_time_excludes_a_nodes_faults_and_restarts_at_those_of_a_server() {
        let mut history = ClusterHistoryBuilder::new();
        history.inject(Kind::PartitionOne, 100, 120).members = vec![0];
        history.inject(Kind::NodeLink, 150, 200).nodes = vec![1];
        history.at(220).agent(0, false).at(230).agent(0, true);
        let calm_s = |record: &Record, node| {
            Exclusions::new(record).longest_calm_ns(node, 90 * SECOND_NS, 300 * SECOND_NS) / SECOND_NS
        };
        assert_eq!([None, Some(0), Some(1)].map(|node| calm_s(&history.record, node)), [200, 120, 100]);
        assert_eq!(calm_s(&history.on_kubernetes().record, None), 120);
    }

    #[test]
    fn a_fault_excuses_only_what_its_strength_can_stop() {
        let delay = |delay_ns| move |target| FaultAction::Delay { target, delay_ns, jitter_ns: 0 };
        assert_eq!(excluded(&[0, 1, 2], delay(5 * SECOND_NS), Work::KeepingPace), []);
        let hang = |target| FaultAction::Hang { target, component: Component::ApiNews };
        assert_eq!(excluded(&[0, 1, 2], hang, Work::Writing), []);
        assert_eq!(excluded(&[0, 1, 2], hang, Work::Watching), [(10, 50)]);
    }
}
