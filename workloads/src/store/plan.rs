//! Chooses a client's next request, as a pure state machine that depends on a random stream, the responses so far, and
//! the time.
//!
//! ```text
//! Planner::next(now) -> Request -> (the store) -> Outcome -> Planner::learn -> Planner::next ...
//! ```
//!
//! The request mix is designed to cause conflicts: half of the requests use a few hot keys, and most compares use the
//! result of a recent read. Leases are kept alive for a while and then expire with their keys.
//!
//! **Invariant:** no value is written twice (`no_value_is_written_twice`).
//! **Invariant:** no branch of a transaction changes a key twice, which the store would refuse
//! (`generated_requests_are_valid`).

use crate::recorder::Ns;
use mark::sometimes;
use record::{Change, Compare, Config, Expect, KeyRange, KeyValue, Outcome, Refusal, Reply, Request};
use rt::random::Random;

/// Chooses the requests of one client.
#[derive(Debug)]
pub struct Planner {
    client: u32,
    keys: u32,
    /// Operations per second of all clients together, which is about the highest number of revisions per second.
    rate: u64,
    /// Longest TTL of a lease: the duration of the fault phase.
    longest_ttl_s: u64,
    random: Random,
    /// The keys that the client saw most recently, without duplicates, newest last.
    seen: Vec<KnownKey>,
    /// Newest revision that the client has seen.
    revision: i64,
    lease: Option<OwnLease>,
    leases_asked: i64,
    values_asked: u64,
    /// True if the client also uses the leases that it sees other clients use.
    pub shares_leases: bool,
    /// True if the client repeats writes whose outcome is unknown.
    pub repeats_writes: bool,
    /// The write to repeat.
    unknown: Option<Request>,
}

/// The state in which a client last saw a key. All fields are zero or empty if the key did not exist.
#[derive(Clone, Debug, Default, PartialEq)]
struct KnownKey {
    key: String,
    create_revision: i64,
    mod_revision: i64,
    value: String,
    lease: i64,
}

/// A lease of this client.
#[derive(Clone, Debug)]
struct OwnLease {
    lease: i64,
    ttl_s: i64,
    renewed_ns: Ns,
    /// Number of keep-alives that are left before the lease expires.
    renewals_left: u64,
}

/// Start of the range of all keys of the workload, including the prober's.
pub const ALL_FROM: &str = "k/";
/// End of that range, exclusive.
pub const ALL_UNTIL: &str = "k0";
/// The key that the prober writes.
pub const PROBE: &str = "k/probe";

/// Number of keys that a client remembers for compares. Older ones would mostly be stale.
const MAX_KNOWN_KEYS: usize = 8;
/// One in this many keys is hot.
const COLD_PER_HOT: u64 = 8;
/// Seconds that historical reads reach back: long enough that some revisions are already compacted.
const HISTORY_S: u64 = 14;
/// Average number of seconds of history that most compactions leave, so that watchers can resume.
const COMPACTION_LAG_S: u64 = 10;
/// Share of compactions that leave almost no history, in thousandths, so that some watchers cannot resume.
const AGGRESSIVE_COMPACTION_PERMILLE: u32 = 200;
/// TTL of leases, from 2 to 7 seconds: about as long as an election, and short enough for several leases in a trial.
const TTL_S: std::ops::Range<u64> = 2..8;
/// Share of leases with a longer TTL, which outlive several leaders, in thousandths.
const LONG_LEASE_PERMILLE: u32 = 150;
/// Maximum number of keep-alives of a lease before it expires: for the longest TTL, half a minute.
const MAX_RENEWALS: u64 = 10;
/// One in this many values is long enough that its log record spans sectors of the disk.
const LONG_VALUE_ONE_IN: u64 = 24;
/// Length of a long value, in bytes.
const LONG_VALUE: usize = 1400;
/// Lease ids of a client start at `(client + 1) * LEASES_PER_CLIENT`.
const LEASES_PER_CLIENT: i64 = 1_000_000;

const SECOND: Ns = 1_000_000_000;

impl Planner {
    /// Returns the planner of client `client` in a trial with this configuration.
    pub fn new(client: u32, config: &Config, random: Random) -> Self {
        let (keys, rate) = (config.keys.max(1), u64::from(config.rate.max(1)));
        let seen = Vec::with_capacity(MAX_KNOWN_KEYS + 1);
        Self {
            client,
            keys,
            rate,
            longest_ttl_s: (config.faults_ns / SECOND).max(TTL_S.end),
            random,
            seen,
            revision: 1,
            lease: None,
            leases_asked: 0,
            values_asked: 0,
            shares_leases: false,
            repeats_writes: false,
            unknown: None,
        }
    }

    /// Returns the client's next request.
    pub fn next(&mut self, now_ns: Ns) -> Request {
        if let Some(lease) = self.lease_to_renew(now_ns)
            && self.random.chance(700)
        {
            return Request::LeaseKeepAlive { lease };
        }
        if let Some(unknown) = self.unknown.take() {
            sometimes!("client repeats a write of unknown outcome");
            return self.with_new_values(unknown);
        }
        match self.random.below(1000) {
            0..220 => self.put(),
            220..280 => write(vec![Change::Delete { key: self.key() }]),
            280..490 => self.compare_and_swap(),
            490..600 => self.multi_key_transaction(),
            600..780 => Request::Read { range: KeyRange::key(self.key()), revision: 0 },
            780..860 => Request::Read { range: self.span(), revision: 0 },
            860..930 => self.historical_read(),
            930..965 => self.lease_grant(),
            965..985 => self.lease_revoke_or_late_renewal(),
            _ => self.compact(),
        }
    }

    /// Learns from the outcome of a request.
    pub fn learn(&mut self, now_ns: Ns, request: &Request, outcome: &Outcome) {
        match outcome {
            Outcome::Ok { revision, reply, .. } => {
                self.revision = self.revision.max(*revision);
                self.learn_reply(now_ns, request, *revision, reply);
            }
            Outcome::Refused { why } => self.learn_refusal(request, why),
            Outcome::Unknown { .. } => {
                let is_write = matches!(request, Request::Txn { .. });
                self.unknown = (self.repeats_writes && is_write).then(|| request.clone());
            }
        }
    }

    fn learn_reply(&mut self, now_ns: Ns, request: &Request, revision: i64, reply: &Reply) {
        match (request, reply) {
            (Request::Read { range, revision: 0 }, Reply::Read(found)) => self.learn_read(range, found),
            (Request::Txn { success, failure, .. }, Reply::Txn { succeeded }) => {
                let changes = if *succeeded { success } else { failure };
                changes.iter().for_each(|change| self.learn_change(revision, change));
            }
            (Request::LeaseGrant { lease, .. }, Reply::Lease { ttl_s }) => {
                let renewals_left = self.random.below(MAX_RENEWALS + 1);
                self.lease = Some(OwnLease { lease: *lease, ttl_s: *ttl_s, renewed_ns: now_ns, renewals_left });
            }
            (Request::LeaseKeepAlive { lease }, Reply::Lease { .. }) => {
                if let Some(held) = self.lease.as_mut().filter(|held| held.lease == *lease) {
                    held.renewed_ns = now_ns;
                    held.renewals_left = held.renewals_left.saturating_sub(1);
                }
            }
            (Request::LeaseRevoke { .. }, Reply::Done) => self.lease = None,
            // Historical reads and compactions reveal nothing about the current state. Other combinations of request
            // and reply do not occur.
            (
                Request::Read { .. }
                | Request::Txn { .. }
                | Request::LeaseGrant { .. }
                | Request::LeaseKeepAlive { .. }
                | Request::LeaseTimeToLive { .. }
                | Request::LeaseRevoke { .. }
                | Request::Compact { .. },
                _,
            ) => {}
        }
    }

    fn learn_read(&mut self, range: &KeyRange, found: &[KeyValue]) {
        for kv in found {
            let (create_revision, mod_revision) = (kv.create_revision, kv.mod_revision);
            let (key, value, lease) = (kv.key.clone(), kv.value.to_string(), kv.lease);
            self.remember(KnownKey { key, create_revision, mod_revision, value, lease });
        }
        if range.until.is_none() && found.is_empty() {
            self.remember(KnownKey { key: range.from.clone(), ..KnownKey::default() });
        }
    }

    fn learn_change(&mut self, revision: i64, change: &Change) {
        match change {
            Change::Put { key, value, lease } => {
                let before = self.seen.iter().find(|seen| seen.key == *key && seen.create_revision > 0);
                let create_revision = before.map_or(revision, |seen| seen.create_revision);
                let value = value.clone();
                let (key, lease) = (key.clone(), *lease);
                self.remember(KnownKey { key, create_revision, mod_revision: revision, value, lease });
            }
            Change::Delete { key } => self.remember(KnownKey { key: key.clone(), ..KnownKey::default() }),
        }
    }

    fn learn_refusal(&mut self, request: &Request, why: &Refusal) {
        match why {
            Refusal::LeaseNotFound => {
                self.lease = None;
                self.seen.iter_mut().for_each(|seen| seen.lease = 0);
            }
            Refusal::Compacted(_) | Refusal::LeaseExists | Refusal::FutureRevision | Refusal::Unavailable(_) => {}
        }
        if let Request::LeaseRevoke { .. } = request {
            self.lease = None;
        }
    }

    fn remember(&mut self, seen: KnownKey) {
        self.seen.retain(|other| other.key != seen.key);
        if self.seen.len() == MAX_KNOWN_KEYS {
            self.seen.remove(0);
        }
        self.seen.push(seen);
    }

    // Requests.

    fn put(&mut self) -> Request {
        let key = self.key();
        let change = self.put_change(key);
        write(vec![change])
    }

    /// Mostly compares with the client's last read, so that it succeeds unless another client wrote in between.
    fn compare_and_swap(&mut self) -> Request {
        let Some(seen) = self.recent() else {
            return Request::Read { range: KeyRange::key(self.key()), revision: 0 };
        };
        let compare = self.compare(&seen);
        let change = if self.random.chance(100) && seen.mod_revision > 0 {
            Change::Delete { key: seen.key }
        } else {
            self.put_change(seen.key)
        };
        Request::Txn { compares: vec![compare], success: vec![change], failure: vec![] }
    }

    fn multi_key_transaction(&mut self) -> Request {
        let mut compares = Vec::new();
        for _ in 0..self.random.below(3) {
            if let Some(seen) = self.recent() {
                compares.push(self.compare(&seen));
            }
        }
        let success = self.changes(3);
        let failure = if self.random.chance(500) { self.changes(2) } else { vec![] };
        Request::Txn { compares, success, failure }
    }

    fn historical_read(&mut self) -> Request {
        let back = self.random.below(HISTORY_S * self.rate) as i64;
        // A read at a future revision must be refused, not served with the current data.
        let revision = if self.random.chance(40) { self.revision + 1000 } else { (self.revision - back).max(1) };
        let range = if self.random.chance(300) { self.span() } else { KeyRange::key(self.key()) };
        Request::Read { range, revision }
    }

    fn lease_grant(&mut self) -> Request {
        self.leases_asked += 1;
        let lease = first_lease(self.client) + self.leases_asked;
        let ttl_s = if self.random.chance(LONG_LEASE_PERMILLE) { TTL_S.start..self.longest_ttl_s } else { TTL_S };
        Request::LeaseGrant { lease, ttl_s: self.random.range(ttl_s) as i64 }
    }

    fn lease_revoke_or_late_renewal(&mut self) -> Request {
        match self.lease.as_ref().map(|held| held.lease) {
            Some(lease) if self.random.chance(500) => Request::LeaseRevoke { lease },
            // The lease may have expired long ago. Then the request must be refused.
            Some(lease) => Request::LeaseKeepAlive { lease: self.others_lease().unwrap_or(lease) },
            None => self.lease_grant(),
        }
    }

    fn compact(&mut self) -> Request {
        let rude = self.random.chance(AGGRESSIVE_COMPACTION_PERMILLE);
        let lag = if rude { self.rate } else { COMPACTION_LAG_S * self.rate };
        let revision = self.revision - (lag / 2 + self.random.below(lag)) as i64;
        if revision <= 1 {
            return Request::Read { range: self.span(), revision: 0 };
        }
        Request::Compact { revision }
    }

    // Parts of requests.

    /// Returns the lease if it needs a keep-alive, because a third of its TTL has passed.
    fn lease_to_renew(&self, now_ns: Ns) -> Option<i64> {
        let held = self.lease.as_ref().filter(|held| held.renewals_left > 0)?;
        let third = held.ttl_s as u64 * SECOND / 3;
        (now_ns >= held.renewed_ns + third).then_some(held.lease)
    }

    fn changes(&mut self, most: u64) -> Vec<Change> {
        let mut changes: Vec<Change> = Vec::new();
        for _ in 0..1 + self.random.below(most) {
            let key = self.key();
            if changes.iter().any(|change| key_of(change) == key) {
                continue;
            }
            let change = if self.random.chance(150) { Change::Delete { key } } else { self.put_change(key) };
            changes.push(change);
        }
        changes
    }

    fn compare(&mut self, seen: &KnownKey) -> Compare {
        let expect = match self.random.below(10) {
            0..7 => Expect::ModRevision(seen.mod_revision),
            7..8 => Expect::CreateRevision(seen.create_revision),
            // An absent key has no value to compare.
            _ if seen.mod_revision == 0 => Expect::ModRevision(0),
            _ => Expect::Value(seen.value.clone()),
        };
        Compare { key: seen.key.clone(), expect }
    }

    fn put_change(&mut self, key: String) -> Change {
        let bound = self.lease.as_ref().map(|held| held.lease);
        let bound = self.others_lease().or(bound);
        let lease = bound.filter(|_| self.random.chance(300)).unwrap_or_default();
        let mut value = self.value();
        if self.random.below(LONG_VALUE_ONE_IN) == 0 {
            value.push('.');
            value.extend(std::iter::repeat_n('x', LONG_VALUE));
        }
        Change::Put { key, value, lease }
    }

    /// Returns a new value.
    fn value(&mut self) -> String {
        self.values_asked += 1;
        format!("{}.{}", self.client, self.values_asked)
    }

    /// Returns a lease that another client may have, if this one shares leases.
    fn others_lease(&mut self) -> Option<i64> {
        let own = first_lease(self.client);
        let is_other = |lease: &i64| *lease > 0 && !(own..own + LEASES_PER_CLIENT).contains(lease);
        let found = self.seen.iter().map(|seen| seen.lease).rev().find(is_other);
        let found = found.filter(|_| self.shares_leases && self.random.chance(500));
        if found.is_some() {
            sometimes!("client uses the lease of another");
        }
        found
    }

    /// Returns the same write with new values.
    fn with_new_values(&mut self, write: Request) -> Request {
        let Request::Txn { compares, success, failure } = write else { return write };
        let mut renewed = |change| match change {
            Change::Put { key, lease, .. } => Change::Put { key, value: self.value(), lease },
            Change::Delete { .. } => change,
        };
        let success = success.into_iter().map(&mut renewed).collect();
        Request::Txn { compares, success, failure: failure.into_iter().map(renewed).collect() }
    }

    fn recent(&mut self) -> Option<KnownKey> {
        let back = if self.random.chance(600) { 0 } else { self.random.below(MAX_KNOWN_KEYS as u64) as usize };
        let at = self.seen.len().checked_sub(1 + back.min(self.seen.len().saturating_sub(1)))?;
        self.seen.get(at).cloned()
    }

    fn key(&mut self) -> String {
        let all = u64::from(self.keys);
        let hot = all.div_ceil(COLD_PER_HOT);
        let number = if self.random.chance(500) { self.random.below(hot) } else { self.random.below(all) };
        key_name(number)
    }

    /// Returns a random range of keys, sometimes all of them.
    fn span(&mut self) -> KeyRange {
        if self.random.chance(150) {
            return everything();
        }
        let all = u64::from(self.keys);
        let from = self.random.below(all);
        let until = from + 1 + self.random.below(all.div_ceil(4));
        KeyRange { from: key_name(from), until: Some(key_name(until)) }
    }
}

/// Returns the lowest id of a client's leases.
pub(super) fn first_lease(client: u32) -> i64 {
    (i64::from(client) + 1) * LEASES_PER_CLIENT
}

/// Returns the range of all keys of the workload.
pub fn everything() -> KeyRange {
    KeyRange { from: ALL_FROM.to_owned(), until: Some(ALL_UNTIL.to_owned()) }
}

/// Returns the name of the key with this number. Names sort by number up to 9999.
pub fn key_name(number: u64) -> String {
    format!("{ALL_FROM}{number:04}")
}

fn write(success: Vec<Change>) -> Request {
    Request::Txn { compares: vec![], success, failure: vec![] }
}

fn key_of(change: &Change) -> &str {
    match change {
        Change::Put { key, .. } | Change::Delete { key } => key,
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    fn config(keys: u32) -> Config {
        Config {
            scenario: "store".into(),
            members: 3,
            one_more_permille: 0,
            freeze_minority_permille: 0,
            client_hosts: 2,
            faults_ns: SECOND,
            calm_ns: SECOND,
            rate: 30,
            keys,
            faults: true,
            cluster: None,
            rules: None,
            tests: None,
            workloads: None,
            has_focus_areas: false,
            steps: None,
            application: None,
            accepted: Vec::new(),
            ends_at_rest: false,
            small: None,
            shrunk: None,
            backend: <_>::default(),
        }
    }

    /// Returns the requests of a client whose store is always empty, while its revision grows.
    fn requests(seed: u64, count: usize) -> Vec<Request> {
        let mut planner = Planner::new(3, &config(40), Random::from_seed(seed));
        (1..=count)
            .map(|number| {
                let now_ns = number as u64 * SECOND / 3;
                let request = planner.next(now_ns);
                let reply = match &request {
                    Request::Read { .. } => Reply::Read(vec![]),
                    Request::Txn { .. } => Reply::Txn { succeeded: number % 3 > 0 },
                    Request::LeaseGrant { ttl_s, .. } => Reply::Lease { ttl_s: *ttl_s },
                    Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => Reply::Lease { ttl_s: 5 },
                    Request::LeaseRevoke { .. } | Request::Compact { .. } => Reply::Done,
                };
                planner.learn(now_ns, &request, &Outcome::Ok { revision: number as i64, member: 0, reply });
                request
            })
            .collect()
    }

    fn branches(request: &Request) -> Vec<&[Change]> {
        match request {
            Request::Txn { success, failure, .. } => vec![success, failure],
            Request::Read { .. }
            | Request::LeaseGrant { .. }
            | Request::LeaseKeepAlive { .. }
            | Request::LeaseTimeToLive { .. }
            | Request::LeaseRevoke { .. }
            | Request::Compact { .. } => vec![],
        }
    }

    #[test]
    fn the_same_seed_and_responses_give_the_same_requests() {
        assert_eq!(requests(1, 500), requests(1, 500));
        assert_ne!(requests(1, 500), requests(2, 500));
    }

    #[test]
    fn no_value_is_written_twice() {
        let requests = requests(5, 5000);
        let values: Vec<&String> = requests
            .iter()
            .flat_map(branches)
            .flatten()
            .filter_map(|change| match change {
                Change::Put { value, .. } => Some(value),
                Change::Delete { .. } => None,
            })
            .collect();
        assert!(values.len() > 1000);
        assert_eq!(values.iter().collect::<BTreeSet<_>>().len(), values.len());
    }

    #[test]
    fn generated_requests_are_valid() {
        for request in requests(9, 5000) {
            for branch in branches(&request) {
                let keys: BTreeSet<&str> = branch.iter().map(key_of).collect();
                assert_eq!(keys.len(), branch.len(), "{request:?}");
            }
            match &request {
                Request::Read { range, revision } => {
                    assert!(*revision >= 0 && range.until.as_ref().is_none_or(|until| range.from < *until));
                }
                Request::Txn { success, failure, .. } => assert!(!success.is_empty() || !failure.is_empty()),
                Request::LeaseGrant { lease, ttl_s } => assert!(*lease > 0 && *ttl_s >= 2),
                Request::LeaseKeepAlive { lease }
                | Request::LeaseTimeToLive { lease }
                | Request::LeaseRevoke { lease } => assert!(*lease > 0),
                Request::Compact { revision } => assert!(*revision > 1),
            }
        }
    }

    #[test]
    fn every_kind_of_request_is_generated() {
        let mut counts = [0_u32; 8];
        for request in requests(11, 3000) {
            let kind = match request {
                Request::Read { revision: 0, range: KeyRange { until: None, .. } } => 0,
                Request::Read { revision: 0, .. } => 1,
                Request::Read { .. } => 2,
                Request::Txn { .. } => 3,
                Request::LeaseGrant { .. } => 4,
                Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => 5,
                Request::LeaseRevoke { .. } => 6,
                Request::Compact { .. } => 7,
            };
            counts[kind] += 1;
        }
        assert!(counts.iter().all(|&count| count >= 10), "{counts:?}");
    }

    #[test]
    fn a_write_of_unknown_outcome_is_repeated_with_new_values() {
        let mut planner = Planner::new(0, &config(40), Random::from_seed(1));
        let first = planner.put();
        planner.learn(0, &first, &Outcome::Unknown { why: String::new() });
        assert!(planner.unknown.is_none(), "this client does not repeat writes");
        planner.repeats_writes = true;
        planner.learn(0, &first, &Outcome::Unknown { why: String::new() });
        let (before, after) = (first, planner.next(0));
        let key = |request: &Request| key_of(&branches(request)[0][0]).to_owned();
        assert_eq!(key(&before), key(&after));
        assert_ne!(before, after);
    }

    #[test]
    fn a_client_that_shares_leases_uses_those_it_saw() {
        let mut planner = Planner::new(0, &config(1), Random::from_seed(1));
        planner.shares_leases = true;
        let lease = 2 * LEASES_PER_CLIENT + 1;
        planner.remember(KnownKey { key: key_name(0), lease, ..KnownKey::default() });
        let used = (0..100)
            .filter(|_| matches!(planner.put_change(key_name(0)), Change::Put { lease: it, .. } if it == lease));
        assert!((5..40).contains(&used.count()));
    }

    #[test]
    fn compares_use_recent_reads() {
        let mut planner = Planner::new(0, &config(1), Random::from_seed(1));
        let range = KeyRange::key(key_name(0));
        let (create_revision, mod_revision) = (4, 7);
        let kv = KeyValue { key: key_name(0), value: "v".into(), create_revision, mod_revision, version: 2, lease: 0 };
        let outcome = Outcome::Ok { revision: 9, member: 0, reply: Reply::Read(vec![kv]) };
        planner.learn(0, &Request::Read { range, revision: 0 }, &outcome);
        for _ in 0..50 {
            let Request::Txn { compares, .. } = planner.compare_and_swap() else { panic!("it has seen a key") };
            let expected = [Expect::ModRevision(7), Expect::CreateRevision(4), Expect::Value("v".into())];
            assert!(expected.contains(&compares[0].expect), "{compares:?}");
        }
    }
}
