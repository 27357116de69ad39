//! Checks a trial with restores by splitting it into one record for each cluster.
//!
//! ```text
//! cluster 0   2 ... committed ... (lost, and old members may continue for a while)
//! cluster 1   2 ... committed | a survivor's further entries | gap | revision ...
//! ```
//!
//! Clusters may serve at the same time. An observation belongs to the cluster of its host's directory, and a response
//! to the cluster of its revision. A request without a revision may have reached any of them.
//!
//! The orchestrator is checked on the last cluster only, and only against guarantees that still apply after a rollback.

use crate::findings::Findings;
use crate::log::Log;
use crate::{Assessment, History, cluster, store_verdicts};
use faults::Ns;
use record::{
    Assumption, ClusterEvent, Guarantee, KeyValue, MAX_VIOLATIONS, Observation, Operation, Outcome, Quorum, Record,
    Reply, Restore, Verdict, Watch, WatchEvent,
};
use std::collections::{BTreeMap, BTreeSet};

/// Returns the verdicts of all clusters together, in order of guarantee.
pub(crate) fn judge(record: &Record) -> Assessment {
    let mut last = Assessment::default();
    let restores = &record.membership.restores;
    let (mut verdicts, mut inherited) = (vec![ids_are_new(record)], Vec::new());
    for number in 0..=restores.len() {
        let part = part(record, number, std::mem::take(&mut inherited));
        let history = History { diverted_writes: diverted_writes(record, number), ..History::new(&part) };
        verdicts.extend(store_verdicts(&history));
        let log = Log::new(&part);
        if let Some(restore) = restores.get(number) {
            verdicts.extend([keeps_writes(&log, restore), raises_revision(&log, restore)]);
            inherited = inheritance(&log, restore);
        } else {
            last = cluster::judge(&part, &log);
            verdicts.append(&mut last.verdicts);
        }
    }
    Assessment { verdicts: merged(verdicts), outages: crate::elections::outages(record), ..last }
}

/// Returns the record of one cluster, whose history begins with the `inherited` revisions.
fn part(record: &Record, number: usize, inherited: Vec<Observation>) -> Record {
    let all = &record.membership;
    let mut part = record.clone();
    part.observations.retain(|it| all.cluster_of(it.member(), it.at_ns()) == number);
    part.observations.splice(..0, inherited);
    part.operations.retain(|op| match op.outcome {
        Outcome::Ok { revision, .. } => all.cluster_with(revision) == number,
        Outcome::Refused { .. } | Outcome::Unknown { .. } => true,
    });
    part.watches.retain(|watch| all.cluster_with(first_revision(watch)) == number);
    let compactions = all.restores.iter().map(|it| ClusterEvent::Compacts { at_ns: it.at_ns, revision: it.revision });
    part.cluster.cluster_events.extend(compactions);
    part.cluster.cluster_events.sort_by_key(ClusterEvent::at_ns);
    for injection in part.injections.iter_mut().filter(|injection| record.breaks(injection, &[Assumption::NoRestore])) {
        injection.members = (0..record.config.members).collect();
    }

    let own = &mut part.membership;
    own.restores.truncate(number);
    own.identities.retain(|it| all.cluster_of(it.member, it.at_ns) == number);
    // Progress is expected of a cluster only while it is the newest.
    let from_ns = own.restores.last().map_or(0, |restore| restore.at_ns);
    let until_ns = all.restores.get(number).map(|restore| restore.at_ns);
    let none = |at_ns| Quorum { at_ns, configurations: Vec::new() };
    own.quorums.retain(|it| (from_ns..until_ns.unwrap_or(Ns::MAX)).contains(&it.at_ns));
    own.quorums.insert(0, none(0));
    if let Some(until_ns) = until_ns {
        own.quorums.push(none(until_ns));
        part.healed_ns = record.ended_ns;
    }
    part
}

/// Returns the times at which the clusters before `number` acknowledged writes.
fn diverted_writes(record: &Record, number: usize) -> Vec<Ns> {
    let is_diverted = |op: &&Operation| match op.outcome {
        Outcome::Ok { revision, reply: Reply::Txn { .. }, .. } => record.membership.cluster_with(revision) < number,
        Outcome::Ok { .. } | Outcome::Refused { .. } | Outcome::Unknown { .. } => false,
    };
    record.operations.iter().filter(is_diverted).map(|op| op.completed_ns).collect()
}

fn first_revision(watch: &Watch) -> i64 {
    watch.messages.first().filter(|_| watch.start_revision == 0).map_or(watch.start_revision, |first| first.revision)
}

/// Returns the revisions that produce the restored keys: the committed ones, and synthetic ones for the remaining
/// differences.
fn inheritance(old: &Log<'_>, restore: &Restore) -> Vec<Observation> {
    let mut rest: BTreeMap<i64, Vec<WatchEvent>> = BTreeMap::new();
    for kv in restore.keys.iter().filter(|kv| kv.mod_revision > restore.committed) {
        rest.entry(kv.mod_revision).or_default().push(WatchEvent::Put(kv.clone()));
    }
    let deleted = |kv: &KeyValue| WatchEvent::Delete { key: kv.key.clone(), mod_revision: restore.revision };
    rest.entry(restore.revision).or_default().extend(missing(old, restore).map(deleted));
    let committed = old.entries[..old.after(restore.committed)].iter();
    committed
        .map(|entry| (entry.at_ns, entry.revision, entry.events.to_vec()))
        .chain(rest.into_iter().map(|(revision, events)| (restore.at_ns, revision, events)))
        .map(|(at_ns, revision, events)| Observation::Applied { at_ns, member: 0, revision, events })
        .collect()
}

/// Returns the committed keys that the restored cluster lacks.
fn missing<'a>(old: &Log<'a>, restore: &Restore) -> impl Iterator<Item = &'a KeyValue> {
    let kept: BTreeSet<&str> = restore.keys.iter().map(|kv| kv.key.as_str()).collect();
    old.all_at(restore.committed).filter(move |kv| !kept.contains(kv.key.as_str()))
}

/// C2: the new cluster has the state of one revision, with everything that was committed before the snapshot began.
fn keeps_writes(old: &Log<'_>, restore: &Restore) -> Verdict {
    let Restore { at_ns, snapshot_ns, committed, last, .. } = *restore;
    let mut findings = Findings::of(Guarantee::C2);
    findings.tested(1);
    if let Some(lost) = old.entries.get(old.after(committed)).filter(|next| Some(next.at_ns) < snapshot_ns) {
        findings.violated(at_ns, format!("the snapshot lacks revision {}, which is older than it", lost.revision));
    }
    let is_uncommitted = |kv: &KeyValue| (committed + 1..=last).contains(&kv.mod_revision);
    let changed = restore.keys.iter().filter(|kv| !is_uncommitted(kv) && old.at(&kv.key, committed) != Some(kv));
    for kv in changed.chain(missing(old, restore).filter(|_| last == committed)) {
        findings.violated(at_ns, format!("the restored cluster does not have {} as of revision {committed}", kv.key));
    }
    findings.verdict()
}

/// C4: the new cluster begins above every revision of the old one.
fn raises_revision(old: &Log<'_>, restore: &Restore) -> Verdict {
    let mut findings = Findings::of(Guarantee::C4);
    findings.tested(1);
    if restore.revision <= old.last() {
        let text = format!("a restore went back to revision {} from {}", restore.revision, old.last());
        findings.violated(restore.at_ns, text);
    }
    findings.verdict()
}

/// C5: each restore creates a new cluster ID, because it reuses terms.
fn ids_are_new(record: &Record) -> Verdict {
    let mut findings = Findings::of(Guarantee::C5);
    let mut numbers = BTreeMap::new();
    for it in &record.membership.identities {
        let number = record.membership.cluster_of(it.member, it.at_ns);
        if *numbers.entry(it.cluster_id).or_insert(number) != number {
            findings.violated(it.at_ns, format!("member {} has the cluster ID from before a restore", it.member));
        }
    }
    findings.verdict()
}

fn merged(mut verdicts: Vec<Verdict>) -> Vec<Verdict> {
    verdicts.sort_by_key(|verdict| verdict.guarantee);
    verdicts.dedup_by(|next, sum| {
        if next.guarantee != sum.guarantee {
            return false;
        }
        sum.tested += next.tested;
        sum.largest_ns = sum.largest_ns.max(next.largest_ns);
        sum.violations.append(&mut next.violations);
        sum.violations.sort_by_key(|violation| violation.at_ns);
        sum.violations.truncate(MAX_VIOLATIONS);
        true
    });
    verdicts
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history_builder::{HistoryBuilder, seconds};
    use record::Guarantee::{C1, C2, C4, C5, C6, C7};
    use record::{DirectoryChange, Identity, KeyRange, Request, VoterSet, WatchEnd, WatchMessage};

    /// Writes `a`, takes a snapshot, writes `b`, and restores the snapshot on member 1, which leads in the same term.
    fn restored() -> HistoryBuilder {
        let mut history = HistoryBuilder::new();
        history.leads(0, 1, 1);
        history.put("a", "1");
        let snapshot_ns = Some(history.now());
        history.put("b", "2");
        let (at_ns, keys) = (history.now(), vec![written(&mut history, 2)]);
        let membership = &mut history.record.membership;
        membership.restores.push(Restore { at_ns, snapshot_ns, committed: 2, last: 2, revision: 100, keys });
        membership.directories.push(DirectoryChange { at_ns, member: 1, cluster: 1, empty: false });
        history.leads(1, at_ns, 1);
        history
    }

    fn written(history: &mut HistoryBuilder, revision: i64) -> KeyValue {
        let WatchEvent::Put(kv) = history.events(revision)[0].clone() else { panic!("it is a put") };
        kv
    }

    fn read_restored(history: &mut HistoryBuilder, key: &str, found: Vec<KeyValue>) {
        let outcome = Outcome::Ok { revision: 100, member: 1, reply: Reply::Read(found) };
        history.asks(Request::Read { range: KeyRange::key(key), revision: 0 }, outcome);
    }

    fn holds(history: &HistoryBuilder) {
        crate::judge(&history.record).iter().for_each(|verdict| assert_eq!(verdict.violations, []));
    }

    #[test]
    fn each_cluster_serves_its_own_history() {
        let mut history = restored();
        let (a, b) = (written(&mut history, 2), written(&mut history, 3));
        read_restored(&mut history, "a", vec![a]);
        read_restored(&mut history, "b", vec![]);
        history.put("a", "in the old cluster");
        holds(&history);
        read_restored(&mut history, "b", vec![b]);
        history.flags(C1, "expected no more keys");
    }

    #[test]
    fn a_survivor_may_have_more_than_was_committed() {
        let mut history = restored();
        let keys = vec![written(&mut history, 3)];
        let restore = &mut history.record.membership.restores[0];
        (restore.snapshot_ns, restore.last, restore.keys) = (None, 4, keys.clone());
        read_restored(&mut history, "a", vec![]);
        read_restored(&mut history, "b", keys);
        holds(&history);
    }

    #[test]
    fn a_wrong_restore_is_flagged() {
        let with = |change: fn(&mut Restore)| {
            let mut history = restored();
            change(&mut history.record.membership.restores[0]);
            history
        };
        with(|it| it.snapshot_ns = Some(it.at_ns)).flags(C2, "lacks revision 3");
        with(|it| it.keys.clear()).flags(C2, "does not have a");
        with(|it| it.keys[0].version = 9).flags(C2, "does not have a");
        with(|it| it.revision = 3).flags(C4, "went back to revision 3");
    }

    #[test]
    fn a_restored_cluster_must_commit_once_its_clients_leave_the_old_one() {
        let mut history = restored();
        history.record.healed_ns = seconds(100);
        let configurations = vec![VoterSet { staying: [1].into(), ..VoterSet::default() }];
        history.record.membership.quorums.push(Quorum { at_ns: history.now(), configurations });
        read_restored(&mut history, "b", vec![]);
        for _ in 0..30 {
            history.wait(seconds(1));
            history.put("a", "in the old cluster");
        }
        read_restored(&mut history, "b", vec![]);
        holds(&history);
        history.wait(seconds(30));
        read_restored(&mut history, "b", vec![]);
        history.flags(C6, "committed nothing");
    }

    #[test]
    fn a_restored_cluster_has_a_new_id() {
        let mut history = restored();
        let identity = |at_ns| Identity { at_ns, member: 1, cluster_id: 7, raft_id: 1 };
        history.record.membership.identities = vec![identity(0), identity(history.now())];
        history.flags(C5, "from before a restore");
    }

    #[test]
    fn a_watch_ends_at_a_restore() {
        let mut history = restored();
        let watch = history.watch(2, 3);
        history.record.watches[watch].end = WatchEnd::Compacted(100);
        holds(&history);
        let bookmark = WatchMessage { at_ns: history.now(), revision: 100, events: vec![] };
        history.record.watches[watch].messages.push(bookmark);
        history.flags(C7, "the log ends at 3");
    }
}
