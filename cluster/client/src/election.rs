//! Decisions of a candidate about a Lease: the pure part of [`crate::leader`], after client-go's `leaderelection`.
//!
//! Wall clock times in the Lease are informational and never compared. Another process's lease counts as held until its
//! duration has passed *on this process's monotonic clock* since this process saw it change.

use crate::fence::Fence;
use crate::leader::LeaseConfig;
use api::coordination::v1::{Lease, LeaseSpec};
use api::meta::v1::MicroTime;
use api::{ObjectExt, ObjectMeta, Timestamp};
use std::collections::BTreeSet;
use std::time::Duration;

/// Time for which a server leaves the Lease to the others if its last process never renewed it: one poll.
const CRASH_LOOP_DELAY: Duration = Duration::from_secs(4);

/// The last observed state of a Lease.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct Observed {
    /// The Lease, or `None` if it does not exist.
    pub(crate) lease: Option<Lease>,
    /// Time of the monotonic clock at which this version was first seen.
    pub(crate) since: Duration,
    /// Hosts that are considered down. Their leases can be taken before they expire.
    pub(crate) gone_hosts: BTreeSet<String>,
    /// True until this process's server is a member of the store.
    pub(crate) is_joining: bool,
}

impl Observed {
    /// Records the Lease that was read at `now`.
    pub(crate) fn see(&mut self, lease: Option<Lease>, now: Duration) {
        let version = |lease: &Option<Lease>| {
            lease.as_ref().map(|lease| (lease.uid().to_owned(), lease.resource_version().to_owned()))
        };
        if version(&lease) != version(&self.lease) {
            self.since = now;
        }
        self.lease = lease;
    }

    /// Returns whether a free Lease must be taken, and not passed on: that was done already, or its holder is gone.
    pub(crate) fn is_urgent(&self) -> bool {
        let holder = self.lease.as_ref().and_then(|lease| lease.spec.as_ref()?.holder_identity.as_deref());
        holder.is_some_and(|it| it.ends_with('_') || host_of(it).is_some_and(|host| self.gone_hosts.contains(host)))
    }
}

/// Next action of a candidate.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum Action {
    /// Creates the Lease, because there has been no leader yet.
    Create(Lease),
    /// Takes the expired Lease in a new epoch, if it has not changed since.
    Take(Lease),
    /// Waits this long for the holder's lease to expire, unless it changes before.
    Wait(Duration),
}

/// Returns the action for the observed Lease at `now`. Epochs below `floor` are used up: the epochs of a Lease start
/// again if it is deleted, but the API server remembers the fences.
pub(crate) fn decide(observed: &Observed, now: Duration, wall: Timestamp, config: &LeaseConfig, floor: i32) -> Action {
    let Some(lease) = &observed.lease else {
        let metadata = ObjectMeta {
            name: Some(config.name.clone()),
            namespace: Some(config.namespace.clone()),
            ..ObjectMeta::default()
        };
        return Action::Create(Lease { metadata, spec: Some(held(config, wall, wall, floor)) });
    };
    // The store's leader may consider a host of this name gone, and would take the Lease away at once.
    if observed.is_joining {
        return Action::Wait(config.timing.duration);
    }
    let spec = lease.spec.clone().unwrap_or_default();
    let holder = spec.holder_identity.as_deref().unwrap_or_default();
    let seconds = spec.lease_duration_seconds.and_then(|seconds| u64::try_from(seconds).ok());
    let duration = seconds.map_or(config.timing.duration, Duration::from_secs);
    let until = observed.since + duration;
    let is_reserved = holder.strip_suffix('_').is_some_and(|host| Some(host) == host_of(&config.identity));
    // A lease that this process held earlier can be retaken at once: that term is over, and no other process can hold
    // it.
    if !config.sole && !holder.is_empty() && !is_reserved && holder != config.identity && until > now {
        let Some(host) = host_of(holder).filter(|host| observed.gone_hosts.contains(*host)) else {
            return Action::Wait(until - now);
        };
        // An earlier process of this host is certainly gone. If it never renewed the Lease, the server may be in a
        // crash loop, and must not keep the Lease from the others.
        let is_own = Some(host) == host_of(&config.identity);
        let was_renewed = spec.acquire_time.is_none() || spec.renew_time != spec.acquire_time;
        let due = until.min(observed.since + CRASH_LOOP_DELAY);
        if is_own && !was_renewed && due > now {
            return Action::Wait(due - now);
        }
        mark::sometimes!("lease taken from a holder that is gone");
    }
    // Each term has its own epoch, even a second one of the same process, because writes of the first may still be in
    // flight.
    let transitions = spec.lease_transitions.unwrap_or_default().saturating_add(1).max(floor);
    let spec = LeaseSpec { strategy: spec.strategy, ..held(config, wall, wall, transitions) };
    Action::Take(Lease { metadata: lease.metadata.clone(), spec: Some(spec) })
}

fn host_of(identity: &str) -> Option<&str> {
    identity.rsplit_once('_').map(|(host, _)| host)
}

/// Returns the same lease, renewed.
pub(crate) fn renewed(lease: &Lease, config: &LeaseConfig, wall: Timestamp) -> Lease {
    let spec = lease.spec.clone().unwrap_or_default();
    let acquired = spec.acquire_time.as_ref().map_or(wall, |time| time.0);
    let transitions = spec.lease_transitions.unwrap_or_default();
    let renewed = LeaseSpec { strategy: spec.strategy, ..held(config, acquired, wall, transitions) };
    Lease { metadata: lease.metadata.clone(), spec: Some(renewed) }
}

/// Returns the same lease, released: any candidate may take it at once.
pub(crate) fn released(lease: &Lease, config: &LeaseConfig, wall: Timestamp) -> Lease {
    let mut lease = renewed(lease, config, wall);
    if let Some(spec) = &mut lease.spec {
        spec.holder_identity = Some(String::new());
        spec.lease_duration_seconds = Some(1);
        spec.acquire_time = Some(micros(wall));
    }
    lease
}

/// Returns the same lease, reserved for a host: its holder names no process. Others wait for it until that host's
/// candidate has certainly looked.
pub(crate) fn reserved(lease: &Lease, host: &str, config: &LeaseConfig, wall: Timestamp) -> Lease {
    let mut lease = released(lease, config, wall);
    if let Some(spec) = &mut lease.spec {
        let time = (3 * config.timing.retry_period).min(config.timing.duration);
        spec.holder_identity = Some(format!("{host}_"));
        spec.lease_duration_seconds = i32::try_from(time.as_secs().max(1)).ok();
    }
    lease
}

/// Returns whether this process holds `lease` in the epoch of `fence`.
pub(crate) fn is_held(lease: &Lease, config: &LeaseConfig, fence: &Fence) -> bool {
    let spec = lease.spec.as_ref();
    let holder = spec.and_then(|spec| spec.holder_identity.as_deref());
    holder == Some(config.identity.as_str()) && transitions(lease) == fence.transitions
}

/// Returns the epoch of a Lease.
pub(crate) fn transitions(lease: &Lease) -> i32 {
    lease.spec.as_ref().and_then(|spec| spec.lease_transitions).unwrap_or_default()
}

fn held(config: &LeaseConfig, acquired: Timestamp, renewed: Timestamp, transitions: i32) -> LeaseSpec {
    LeaseSpec {
        acquire_time: Some(micros(acquired)),
        holder_identity: Some(config.identity.clone()),
        lease_duration_seconds: Some(i32::try_from(config.timing.duration.as_secs()).unwrap_or(i32::MAX)),
        lease_transitions: Some(transitions),
        renew_time: Some(micros(renewed)),
        ..LeaseSpec::default()
    }
}

/// Truncates `wall` to microseconds, the resolution of `metav1.MicroTime`.
fn micros(wall: Timestamp) -> MicroTime {
    MicroTime(Timestamp::from_microsecond(wall.as_microsecond()).unwrap_or(Timestamp::UNIX_EPOCH))
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::{Expect, expect};
    use rt::random::Random;

    const fn s(seconds: u64) -> Duration {
        Duration::from_secs(seconds)
    }

    fn config(identity: &str) -> LeaseConfig {
        LeaseConfig::new("kube-system", "controllers", identity)
    }

    /// Returns a lease of `holder` with the version `version`. Its renew time has no meaning.
    fn lease(holder: &str, version: &str, transitions: i32) -> Lease {
        let metadata = ObjectMeta { resource_version: Some(version.to_owned()), ..ObjectMeta::default() };
        let wall = Timestamp::from_second(4_000_000_000).expect("it is a time");
        Lease { metadata, spec: Some(held(&config(holder), wall, wall, transitions)) }
    }

    /// Checks the decision of `me` at `now`, after it saw `holder@version` at each of the given seconds.
    fn check(seen: &[(u64, Option<(&str, &str)>)], now: u64, expected: Expect) {
        let mut observed = Observed::default();
        for (at, what) in seen {
            observed.see(what.map(|(holder, version)| lease(holder, version, 4)), s(*at));
        }
        let action = match decide(&observed, s(now), Timestamp::UNIX_EPOCH, &config("me"), 0) {
            Action::Create(lease) => format!("create {}", transitions(&lease)),
            Action::Take(lease) => format!("take {} from {}", transitions(&lease), lease.resource_version()),
            Action::Wait(wait) => format!("wait {} s", wait.as_secs()),
        };
        expected.assert_eq(&action);
    }

    #[test]
    fn creates_a_missing_lease() {
        check(&[(0, None)], 5, expect!["create 0"]);
    }

    #[test]
    fn waits_for_the_lease_duration_after_the_last_observed_change() {
        check(&[(100, Some(("you", "7")))], 100, expect!["wait 15 s"]);
        check(&[(100, Some(("you", "7"))), (114, Some(("you", "7")))], 114, expect!["wait 1 s"]);
        check(&[(100, Some(("you", "7"))), (115, Some(("you", "7")))], 115, expect!["take 5 from 7"]);
        check(&[(100, Some(("you", "7"))), (114, Some(("you", "8")))], 115, expect!["wait 14 s"]);
    }

    #[test]
    fn takes_a_released_or_own_lease_immediately() {
        check(&[(100, Some(("", "7")))], 100, expect!["take 5 from 7"]);
        check(&[(100, Some(("me", "7")))], 100, expect!["take 5 from 7"]);
    }

    #[test]
    fn a_sole_candidate_does_not_wait() {
        let observed = Observed { lease: Some(lease("you", "7", 4)), since: s(0), ..Observed::default() };
        let config = LeaseConfig { sole: true, ..config("me") };
        match decide(&observed, s(0), Timestamp::UNIX_EPOCH, &config, 0) {
            Action::Take(lease) => assert_eq!(transitions(&lease), 5),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_holder_whose_host_is_gone_is_not_waited_for() {
        let takes = |holder: &str| {
            let gone_hosts = ["s_1".to_owned()].into();
            let observed = Observed { lease: Some(lease(holder, "7", 4)), gone_hosts, ..Observed::default() };
            matches!(decide(&observed, s(0), Timestamp::UNIX_EPOCH, &config("me"), 0), Action::Take(_))
        };
        assert_eq!(["s_1_0a", "s_10_0a", "s_0a"].map(takes), [true, false, false]);
    }

    #[test]
    fn a_restarted_server_waits_if_its_last_process_never_renewed_the_lease() {
        let decision = |lease| {
            let observed = Observed { lease: Some(lease), gone_hosts: ["s1".to_owned()].into(), ..Observed::default() };
            decide(&observed, s(1), Timestamp::UNIX_EPOCH, &config("s1_0b"), 0)
        };
        let taken = lease("s1_0a", "7", 4);
        assert!(matches!(decision(renewed(&taken, &config("s1_0a"), Timestamp::MAX)), Action::Take(_)));
        assert_eq!(decision(taken), Action::Wait(s(3)));
    }

    #[test]
    fn a_reserved_lease_goes_to_its_host_at_once_and_to_others_later() {
        let lease = reserved(&lease("s1_0a", "7", 4), "s2", &config("s1_0a"), Timestamp::UNIX_EPOCH);
        let observed = Observed { lease: Some(lease), ..Observed::default() };
        let takes_at = |identity| {
            let action = |now| decide(&observed, s(now), Timestamp::UNIX_EPOCH, &config(identity), 0);
            (0..).find(|now| matches!(action(*now), Action::Take(_)))
        };
        assert_eq!(["s2_0b", "s1_0a", "s3_0c"].map(takes_at), [0, 6, 6].map(Some));
        assert!(observed.is_urgent());
    }

    #[test]
    fn a_used_epoch_is_skipped() {
        let observed = Observed { lease: Some(lease("", "7", 4)), since: s(0), ..Observed::default() };
        match decide(&observed, s(0), Timestamp::UNIX_EPOCH, &config("me"), 64) {
            Action::Take(lease) => assert_eq!(transitions(&lease), 64),
            other => panic!("{other:?}"),
        }
    }

    #[test]
    fn a_renewal_keeps_the_epoch_and_a_release_clears_the_holder() {
        let now = Timestamp::from_nanosecond(1_234_567_891).expect("it is a time");
        let renewed = renewed(&lease("me", "7", 4), &config("me"), now);
        let fence = Fence { namespace: "kube-system".into(), name: "controllers".into(), transitions: 4 };
        assert!(is_held(&renewed, &config("me"), &fence));
        assert!(!is_held(&renewed, &config("you"), &fence));
        expect![[r#"{"apiVersion":"coordination.k8s.io/v1","kind":"Lease","metadata":{"resourceVersion":"7"},"spec":{"acquireTime":"2096-10-02T07:06:40.000000Z","holderIdentity":"me","leaseDurationSeconds":15,"leaseTransitions":4,"renewTime":"1970-01-01T00:00:01.234567Z"}}"#]]
            .assert_eq(&serde_json::to_string(&renewed).expect("it has a form in JSON"));
        let released = released(&renewed, &config("me"), now);
        assert!(!is_held(&released, &config("me"), &fence));
        assert_eq!(transitions(&released), 4);
    }

    /// Simulates a leader that renews for a while and then stops, and a candidate that polls the Lease. Both clocks
    /// drift by up to 10 %, requests take time, and the leader may not learn that a renewal succeeded.
    #[test]
    fn terms_of_leadership_never_overlap() {
        let mut random = Random::from_seed(5);
        let mut shortest = u64::MAX;
        for _ in 0..2000 {
            let config = config("other");
            let (leader_permille, other_permille) = (random.range(900..1101), random.range(900..1101));
            let clock = |true_ms: u64, permille: u64| Duration::from_micros(true_ms * permille);
            // In real milliseconds: the time at which a renewal is sent, the times at which renewals are stored, and
            // the leader's deadline.
            let (mut sent, mut stored, mut believed_until) = (0, Vec::new(), 0);
            for _ in 0..random.range(1..6) {
                stored.push(sent + random.below(3000));
                if random.chance(700) {
                    believed_until = sent
                        + u64::try_from(config.timing.renew_deadline.as_millis()).unwrap() * 1000 / leader_permille;
                }
                sent += 3000 + random.below(1000);
            }
            let mut observed = Observed::default();
            let mut at = random.below(5000);
            loop {
                let version = stored.iter().filter(|stored| **stored <= at).count();
                at += random.below(1000);
                let there = (version > 0).then(|| lease("leader", &version.to_string(), 0));
                observed.see(there, clock(at, other_permille));
                match decide(&observed, clock(at, other_permille), Timestamp::UNIX_EPOCH, &config, 0) {
                    Action::Take(_) => break,
                    Action::Create(_) | Action::Wait(_) => at += 2000 + random.below(2400),
                }
            }
            if stored.iter().all(|stored| *stored <= at) {
                assert!(at >= believed_until, "taken at {at} ms, believed until {believed_until} ms");
                shortest = shortest.min(at - believed_until);
            }
        }
        assert!(shortest < 5000, "the leader could be much more patient: {shortest} ms");
    }
}
