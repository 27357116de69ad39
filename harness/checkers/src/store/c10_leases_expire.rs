//! C10: a lease without keep-alives expires in time. It may live for its TTL, a tenth longer by a slow clock, plus the
//! time without a leader, plus one checkpoint interval for each leader change, plus [`PROGRESS_NS`].

use super::leases::{Lease, seconds_ns};
use crate::History;
use crate::findings::Findings;
use crate::slowness::Slowness;
use faults::Ns;
use faults::aim::Host;
use record::bounds::CHECKPOINT_NS;
use record::{Guarantee, Operation, PROGRESS_NS, Record, Verdict};

pub(crate) fn check(h: &History<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C10);
    let (slowness, members) = (Slowness::new(h.record), Vec::from_iter((0..h.record.config.members).map(Host::Member)));
    for (id, lease) in &h.leases {
        let Some((seen_ns, ttl_s)) = lease.seen else {
            continue;
        };
        let until_ns = lease.gone_ns.unwrap_or(h.record.ended_ns);
        if lease.revoked_ns.is_some_and(|revoked_ns| lease.gone_ns.is_some_and(|gone_ns| revoked_ns <= gone_ns)) {
            continue;
        }
        let from_ns = last_possible_renewal_ns(h.record, lease, until_ns).max(seen_ns);
        // Allow for a clock that is a tenth too slow, for times without a leader, and for checkpoints that a new leader
        // lacks.
        let ttl_ns = seconds_ns(ttl_s);
        let due_ns = ttl_ns
            + ttl_ns / 10
            + h.timeline.leaderless_ns(from_ns, until_ns)
            + CHECKPOINT_NS * h.timeline.leader_changes(from_ns, until_ns);
        let late_ns = slowness.counted_ns(&members, (from_ns.saturating_add(due_ns).min(until_ns), until_ns));
        if lease.gone_ns.is_none() && late_ns <= PROGRESS_NS {
            continue;
        }
        findings.tested(1);
        findings.took(late_ns);
        if late_ns > PROGRESS_NS {
            let state = if lease.gone_ns.is_some() { "expired only" } else { "still exists" };
            findings.violated(
                until_ns,
                format!(
                    "lease {id} with a TTL of {ttl_s} s, last kept alive at {from_ns} ns, {state} at {until_ns} ns, \
                     {late_ns} ns late"
                ),
            );
        }
    }
    findings.verdict()
}

/// Returns the latest time at which a request invoked before `until_ns` can have renewed the lease.
fn last_possible_renewal_ns(record: &Record, lease: &Lease<'_>, until_ns: Ns) -> Ns {
    let promised =
        lease.promises.iter().map(|(op, _)| *op).filter(|op| op.invoked_ns <= until_ns).map(|op| op.completed_ns);
    let unknown_renewals =
        lease.unknown_renewals.iter().filter(|op| op.invoked_ns <= until_ns).map(|op| arrives_by(record, op));
    promised.chain(unknown_renewals).max().unwrap_or(0).min(until_ns)
}

/// Returns the latest time at which a request without a response can arrive. A fault may hold the request until the
/// fault ends. If the fault lasts until the end of the trial, the request never arrives.
fn arrives_by(record: &Record, op: &Operation) -> Ns {
    let heals = record.injections.iter().filter(|s| !s.is_frozen(record.ended_ns));
    let holds = heals.filter(|s| s.from_ns <= op.completed_ns && op.invoked_ns <= s.until_ns);
    holds.map(|s| s.until_ns).max().unwrap_or(0).max(op.completed_ns)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history_builder::{HistoryBuilder, seconds};
    use record::Observation;

    /// One leader all the time, and a lease of 10 s that is kept alive once, at 5 s.
    fn kept_alive() -> HistoryBuilder {
        let mut history = HistoryBuilder::new();
        history.leads(0, 0, 1);
        history.grant(7, 10);
        history.end(seconds(5));
        history.keep_alive(7, 10);
        history
    }

    fn gone_after(mut history: HistoryBuilder, at: Ns) -> HistoryBuilder {
        history.end(at);
        history.gone(7);
        history
    }

    #[test]
    fn timely_expiry_passes() {
        let history = gone_after(kept_alive(), seconds(17));
        history.passes(Guarantee::C10, 1);
        // 17 s, minus 5.005 s for the last keep-alive, minus 11 s for the TTL by a slow clock.
        assert_eq!(history.verdict(Guarantee::C10).largest_ns, Some(995_000_000));
        gone_after(kept_alive(), seconds(36)).passes(Guarantee::C10, 1);
    }

    #[test]
    fn late_or_missing_expiry_is_flagged() {
        gone_after(kept_alive(), seconds(37)).flags(
            Guarantee::C10,
            "lease 7 with a TTL of 10 s, last kept alive at 5005000000 ns, expired only at 37000000000 ns",
        );
        let mut history = kept_alive();
        history.end(seconds(36));
        history.passes(Guarantee::C10, 0);
        history.end(seconds(37));
        history.flags(Guarantee::C10, "still exists at 37000000000 ns");
    }

    #[test]
    fn revoked_lease_is_not_judged() {
        let mut history = kept_alive();
        let revoke = history.revoke(7);
        history.op(revoke).invoked_ns = 0;
        history.passes(Guarantee::C10, 0);
    }

    #[test]
    fn time_without_a_working_leader_is_added() {
        let led = |disabled_until: Ns| {
            let mut history = kept_alive();
            history.disabled(0, seconds(10), disabled_until);
            gone_after(history, seconds(41))
        };
        led(seconds(15)).passes(Guarantee::C10, 1);
        led(seconds(14)).flags(Guarantee::C10, "expired only at 41000000000 ns");
    }

    #[test]
    fn each_leader_change_adds_a_checkpoint_interval() {
        let mut history = kept_alive();
        history.leads(1, seconds(12), 2);
        gone_after(history, seconds(41)).passes(Guarantee::C10, 1);
    }

    #[test]
    fn an_unanswered_keep_alive_may_have_arrived_when_the_fault_that_held_it_ended() {
        let held = |until_ns: Ns| {
            let mut history = kept_alive();
            history.inject(faults::Kind::LinkHold, seconds(5), until_ns);
            history.unanswered(1);
            gone_after(history, seconds(41))
        };
        held(seconds(11)).passes(Guarantee::C10, 1);
        held(seconds(9)).flags(Guarantee::C10, "last kept alive at 9000000000 ns");
    }

    #[test]
    fn lease_granted_without_a_response_must_expire_too() {
        let mut history = HistoryBuilder::new();
        history.leads(0, 0, 1);
        history.observe(Observation::LeaseGranted { at_ns: seconds(1), member: 2, lease: 9, ttl_s: 2 });
        history.end(seconds(24));
        history.flags(Guarantee::C10, "lease 9 with a TTL of 2 s, last kept alive at 1000000000 ns, still exists");
    }
}
