//! Finds the transaction that created each revision.
//!
//! The response to an acknowledged transaction contains its revision. A transaction with an unknown outcome is found by
//! its values, because each value is written once in a trial. If it only deletes, it is found by the keys that it
//! deletes. A revision that no transaction created is the removal of a lease, or has no origin. If several transactions
//! could have created a revision, they are assigned so that the fewest revisions remain without an origin.

use crate::log::{Entry, Log};
use faults::Ns;
use record::{
    Change, Compare, KeyValue, Observation, Operation, Outcome, Record, Reply, Request, SAMPLE_NS, WatchEvent,
};
use std::collections::{BTreeMap, BTreeSet};

/// All transactions of the record, and the origin of each revision.
pub(crate) struct Transactions<'a> {
    /// Sorted by invocation.
    pub(crate) all: Vec<Txn<'a>>,
    /// Origin of each entry of the log, by position.
    pub(crate) origins: Vec<RevisionOrigin>,
}

/// The origin of a revision.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum RevisionOrigin {
    /// The transaction at this position.
    Txn(usize),
    /// The expiry or revocation of this lease.
    LeaseEnd(i64),
    /// No known request.
    Nobody,
}

/// A transaction, with its place in the log.
pub(crate) struct Txn<'a> {
    pub(crate) op: &'a Operation,
    pub(crate) compares: &'a [Compare],
    success: &'a [Change],
    failure: &'a [Change],
    /// Revisions that contain the transaction's changes. More than one is a violation.
    pub(crate) in_log: Vec<LoggedBranch>,
}

/// A branch of a transaction, found in the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct LoggedBranch {
    pub(crate) revision: i64,
    pub(crate) branch: Branch,
    /// True if the revision contains exactly the branch's changes to the state before it.
    pub(crate) whole: bool,
}

/// A branch of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Branch {
    /// Runs if all compares hold.
    Success,
    /// Runs if a compare fails.
    Failure,
}

/// The effect of an acknowledged transaction, according to the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LoggedEffect {
    /// It created the revision in its response.
    Made,
    /// It is in the revision in its response, but with missing or extra changes.
    Torn,
    /// It had nothing to change, and changed nothing.
    Nothing,
    /// It should have changed something, but is not in the log.
    Lost,
    /// It created another revision than the one in its response, several revisions, or a revision with the other
    /// branch.
    Elsewhere,
}

impl<'a> Transactions<'a> {
    pub(crate) fn new(record: &'a Record, log: &Log<'a>) -> Self {
        let mut transactions = Self {
            all: record.operations.iter().filter_map(Txn::new).collect(),
            origins: vec![RevisionOrigin::Nobody; log.entries.len()],
        };
        let claims = transactions.place_acknowledged(log);
        transactions.place_by_value(log);
        transactions.place_deletions(record, log, &claims);
        transactions
    }

    /// Assigns revisions to acknowledged transactions whose responses name them and whose changes match. A transaction
    /// that only deletes may name a revision in which another one had already deleted its keys. Such claims are
    /// returned undecided, keyed by position in the log and in order of invocation.
    fn place_acknowledged(&mut self, log: &Log<'a>) -> BTreeMap<usize, Vec<usize>> {
        let mut claims: BTreeMap<usize, Vec<usize>> = BTreeMap::new();
        for (position, txn) in self.all.iter_mut().enumerate() {
            let Some((revision, branch)) = txn.answer() else {
                continue;
            };
            let Some(slot) = log.slot(revision) else {
                continue;
            };
            let changes = txn.changes(branch);
            if self.origins[slot] != RevisionOrigin::Nobody || !is_effect(log, &log.entries[slot], changes) {
                continue;
            }
            if values(changes).next().is_none() {
                claims.entry(slot).or_default().push(position);
            } else {
                self.origins[slot] = RevisionOrigin::Txn(position);
                txn.in_log.push(LoggedBranch { revision, branch, whole: true });
            }
        }
        claims
    }

    /// Assigns the remaining revisions that contain values of a transaction, whatever its outcome.
    fn place_by_value(&mut self, log: &Log<'a>) {
        let mut left: BTreeMap<&str, Vec<usize>> = BTreeMap::new();
        for (slot, entry) in log.entries.iter().enumerate() {
            if self.origins[slot] == RevisionOrigin::Nobody && !entry.is_from_orchestrator() {
                for kv in puts(entry) {
                    left.entry(kv.value.as_str()).or_default().push(slot);
                }
            }
        }
        if left.is_empty() {
            return;
        }
        let mut found: BTreeMap<usize, u64> = BTreeMap::new();
        for (position, txn) in self.all.iter_mut().enumerate() {
            for branch in [Branch::Success, Branch::Failure] {
                for value in values(txn.changes(branch)) {
                    for &slot in left.get(value).into_iter().flatten() {
                        *found.entry(slot).or_default() += 1;
                        self.origins[slot] = RevisionOrigin::Txn(position);
                        let entry = &log.entries[slot];
                        let whole = is_effect(log, entry, txn.changes(branch));
                        txn.in_log.push(LoggedBranch { revision: entry.revision, branch, whole });
                    }
                }
            }
            txn.in_log.sort_unstable();
            txn.in_log.dedup();
        }
        // A revision with a value that no transaction wrote has no origin, regardless of its other content.
        for (slot, known) in found {
            if known < puts(&log.entries[slot]).count() as u64 {
                self.origins[slot] = RevisionOrigin::Nobody;
            }
        }
    }

    /// Assigns the remaining revisions that only delete: to a transaction that claims the revision, to the end of a
    /// lease, or to a transaction whose outcome is unknown.
    fn place_deletions(&mut self, record: &Record, log: &Log<'a>, claims: &BTreeMap<usize, Vec<usize>>) {
        let deletes = |entry: &Entry<'_>| puts(entry).next().is_none() && !entry.events.is_empty();
        let left = self.origins.iter().zip(&log.entries).enumerate();
        let left: Vec<usize> = left
            .filter(|(_, (origin, entry))| **origin == RevisionOrigin::Nobody && deletes(entry))
            .map(|(slot, _)| slot)
            .collect();
        if left.is_empty() {
            return;
        }
        let ends = ends_of_leases(record);
        let news = RevisionTimes::new(record);
        let mut unknown: Vec<(usize, Vec<usize>)> = Vec::new();
        for slot in left {
            let entry = &log.entries[slot];
            let claims = claims.get(&slot).map_or(&[][..], Vec::as_slice);
            if let Some(position) = self.claimant(log, entry, claims, &news) {
                self.place_deletion(log, slot, position);
            } else if let Some(lease) = ended_lease(log, entry)
                && (ends.contains(&lease) || entry.at_ns + 2 * SAMPLE_NS > record.ended_ns)
            {
                self.origins[slot] = RevisionOrigin::LeaseEnd(lease);
            } else {
                unknown.push((slot, self.may_have_deleted(log, entry, &news)));
            }
        }
        let candidates: Vec<&[usize]> = unknown.iter().map(|(_, candidates)| candidates.as_slice()).collect();
        for ((slot, _), position) in unknown.iter().zip(matching(&candidates)) {
            let claims = claims.get(slot).and_then(|claims| claims.first().copied());
            if let Some(position) = position.or(claims) {
                self.place_deletion(log, *slot, position);
            }
        }
    }

    fn place_deletion(&mut self, log: &Log<'a>, slot: usize, position: usize) {
        let revision = log.entries[slot].revision;
        let txn = &mut self.all[position];
        let branch = txn.answer().map_or_else(|| txn.branch_at(log, revision - 1), |(_, branch)| branch);
        txn.in_log.push(LoggedBranch { revision, branch, whole: true });
        self.origins[slot] = RevisionOrigin::Txn(position);
    }

    /// Chooses the transaction that created a revision, among those that claim it and delete the same keys. Prefers one
    /// that cannot have found the keys deleted already, and otherwise takes the first one that was invoked in time.
    fn claimant(&self, log: &Log<'a>, entry: &Entry<'a>, claims: &[usize], news: &RevisionTimes) -> Option<usize> {
        let takes_its_branch_at = |position: &usize, revision: i64| {
            let txn = &self.all[*position];
            txn.answer().is_some_and(|(_, branch)| txn.branch_at(log, revision) == branch)
        };
        let able = |position: &&usize| takes_its_branch_at(position, entry.revision - 1);
        let made_it = |position: &&usize| able(position) && !takes_its_branch_at(position, entry.revision);
        let in_time = |position: &&usize| able(position) && self.all[**position].op.invoked_ns <= news.of(entry);
        claims.iter().find(made_it).or_else(|| claims.iter().find(in_time)).copied()
    }

    /// Returns all transactions without a response that have the entry's effect and were invoked in time, in order of
    /// invocation.
    fn may_have_deleted(&self, log: &Log<'a>, entry: &Entry<'a>, news: &RevisionTimes) -> Vec<usize> {
        let unplaced = |txn: &Txn<'_>| matches!(txn.op.outcome, Outcome::Unknown { .. }) && txn.in_log.is_empty();
        let candidates = self.all.iter().enumerate().filter(|(_, txn)| {
            unplaced(txn)
                && txn.op.invoked_ns <= news.of(entry)
                && is_effect(log, entry, txn.changes(txn.branch_at(log, entry.revision - 1)))
        });
        candidates.map(|(position, _)| position).collect()
    }
}

/// The time at which each revision became known. An operation invoked later cannot have created it.
struct RevisionTimes {
    /// Revisions in responses, ascending, each with the time of the first response that contained it or a newer one.
    returned: Vec<(i64, Ns)>,
}

impl RevisionTimes {
    fn new(record: &Record) -> Self {
        let answers = record.operations.iter().filter_map(|op| match (&op.request, &op.outcome) {
            (Request::Read { revision: 0, .. } | Request::Txn { .. }, Outcome::Ok { revision, .. }) => {
                Some((*revision, op.completed_ns))
            }
            _ => None,
        });
        let mut returned: Vec<(i64, Ns)> = answers.collect();
        returned.sort_unstable();
        let mut first = Ns::MAX;
        for (_, at_ns) in returned.iter_mut().rev() {
            first = first.min(*at_ns);
            *at_ns = first;
        }
        Self { returned }
    }

    /// Returns the time at which `entry` or a newer revision was first returned or observed.
    fn of(&self, entry: &Entry<'_>) -> Ns {
        let first = self.returned.partition_point(|(revision, _)| *revision < entry.revision);
        self.returned.get(first).map_or(entry.at_ns, |(_, at_ns)| entry.at_ns.min(*at_ns))
    }
}

/// Computes a maximum bipartite matching between slots and their candidates, with Kuhn's augmenting path algorithm.
fn matching(candidates: &[&[usize]]) -> Vec<Option<usize>> {
    let mut holders: BTreeMap<usize, usize> = BTreeMap::new();
    for asker in 0..candidates.len() {
        augment(asker, candidates, &mut holders, &mut BTreeSet::new());
    }
    let mut given = vec![None; candidates.len()];
    for (candidate, holder) in holders {
        given[holder] = Some(candidate);
    }
    given
}

/// Assigns a candidate to `asker`, if necessary by reassigning that candidate's holder. Returns whether this succeeded.
fn augment(
    asker: usize,
    candidates: &[&[usize]],
    holders: &mut BTreeMap<usize, usize>,
    tried: &mut BTreeSet<usize>,
) -> bool {
    for &candidate in candidates[asker] {
        if tried.insert(candidate) {
            let holder = holders.get(&candidate).copied();
            if holder.is_none_or(|holder| augment(holder, candidates, holders, tried)) {
                holders.insert(candidate, asker);
                return true;
            }
        }
    }
    false
}

impl<'a> Txn<'a> {
    fn new(op: &'a Operation) -> Option<Self> {
        match &op.request {
            Request::Txn { compares, success, failure } => {
                Some(Self { op, compares, success, failure, in_log: Vec::new() })
            }
            Request::Read { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseKeepAlive { .. }
            | Request::LeaseTimeToLive { .. }
            | Request::LeaseRevoke { .. }
            | Request::Compact { .. } => None,
        }
    }

    pub(crate) fn changes(&self, branch: Branch) -> &'a [Change] {
        match branch {
            Branch::Success => self.success,
            Branch::Failure => self.failure,
        }
    }

    /// Returns the revision and branch in the client's response. `None` if there was no response or the request was
    /// refused.
    pub(crate) fn answer(&self) -> Option<(i64, Branch)> {
        match self.op.outcome {
            Outcome::Ok { revision, reply: Reply::Txn { succeeded }, .. } => {
                Some((revision, if succeeded { Branch::Success } else { Branch::Failure }))
            }
            Outcome::Ok { .. } | Outcome::Refused { .. } | Outcome::Unknown { .. } => None,
        }
    }

    /// Returns the branch that must run on the state at `revision`.
    pub(crate) fn branch_at(&self, log: &Log<'a>, revision: i64) -> Branch {
        if self.compares.iter().all(|c| log.holds(c, revision)) { Branch::Success } else { Branch::Failure }
    }

    /// Returns the transaction's effect on the log if it was acknowledged.
    pub(crate) fn logged_effect(&self, log: &Log<'a>) -> Option<LoggedEffect> {
        let (revision, branch) = self.answer()?;
        let remains = |change: &Change| match change {
            Change::Put { .. } => true,
            Change::Delete { key } => log.at(key, revision).is_some(),
        };
        Some(match self.in_log.as_slice() {
            [logged] if (logged.revision, logged.branch) == (revision, branch) => {
                if logged.whole {
                    LoggedEffect::Made
                } else {
                    LoggedEffect::Torn
                }
            }
            [] if self.changes(branch).iter().any(remains) => LoggedEffect::Lost,
            [] => LoggedEffect::Nothing,
            [_, ..] => LoggedEffect::Elsewhere,
        })
    }
}

/// Returns whether `entry` contains exactly the effect of `changes` on the state before it. The store chooses the order
/// of events within a revision.
pub(crate) fn is_effect(log: &Log<'_>, entry: &Entry<'_>, changes: &[Change]) -> bool {
    let mut expected = 0;
    for change in changes {
        let found = match change {
            Change::Put { key, value, lease } => entry.events.iter().any(|event| {
                matches!(event, WatchEvent::Put(kv)
                    if kv.key == *key && kv.value == *value && kv.lease == *lease)
            }),
            Change::Delete { key } => {
                if log.at(key, entry.revision - 1).is_none() {
                    continue;
                }
                entry.events.iter().any(|event| matches!(event, WatchEvent::Delete { key: it, .. } if it == key))
            }
        };
        if !found {
            return false;
        }
        expected += 1;
    }
    expected > 0 && expected == entry.events.len()
}

/// Returns the lease whose end can explain `entry`: the entry deletes exactly the keys that were attached to the lease.
fn ended_lease(log: &Log<'_>, entry: &Entry<'_>) -> Option<i64> {
    let before = entry.revision - 1;
    let mut deleted: Vec<&str> = entry.events.iter().map(crate::log::key_of).collect();
    deleted.sort_unstable();
    let lease = log.at(deleted.first()?, before)?.lease;
    (lease != 0 && log.bound_to(lease, before).eq(deleted)).then_some(lease)
}

/// Returns every lease that was seen to be gone or may have been revoked.
fn ends_of_leases(record: &Record) -> BTreeSet<i64> {
    let gone = record.observations.iter().filter_map(|observation| match observation {
        Observation::LeaseGone { lease, .. } => Some(*lease),
        _ => None,
    });
    let revoked = record.operations.iter().filter_map(|op| match (&op.request, &op.outcome) {
        (_, Outcome::Refused { .. }) => None,
        (Request::LeaseRevoke { lease }, _) => Some(*lease),
        _ => None,
    });
    gone.chain(revoked).collect()
}

fn puts<'a>(entry: &Entry<'a>) -> impl Iterator<Item = &'a KeyValue> {
    entry.events.iter().filter_map(|event| match event {
        WatchEvent::Put(kv) => Some(kv),
        WatchEvent::Delete { .. } => None,
    })
}

fn values(changes: &[Change]) -> impl Iterator<Item = &str> {
    changes.iter().filter_map(|change| match change {
        Change::Put { value, .. } => Some(value.as_str()),
        Change::Delete { .. } => None,
    })
}
