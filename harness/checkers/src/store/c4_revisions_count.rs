//! C4: the revision increases by exactly one with each transaction that changes something, and never decreases.

use super::order::{SerialPosition, stale_operations};
use super::transactions::LoggedEffect;
use crate::History;
use crate::findings::Findings;
use record::{Guarantee, Observation, Operation, Outcome, Request, Verdict};
use std::collections::BTreeMap;

pub(crate) fn check(h: &History<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C4);
    revisions_have_no_gap(h, &mut findings);
    transactions_have_their_own_revision(h, &mut findings);
    response_revisions_never_decrease(h, &mut findings);
    member_revisions_never_decrease(h, &mut findings);
    findings.verdict()
}

fn revisions_have_no_gap(h: &History<'_>, findings: &mut Findings) {
    let mut next = h.log.first + 1;
    for entry in &h.log.entries {
        findings.tested(1);
        if entry.revision != next {
            findings.violated(entry.at_ns, format!("found revision {}, expected revision {next}", entry.revision));
        }
        next = entry.revision + 1;
    }
}

/// Checks that all changes of a transaction have one revision, and that its response has this revision.
fn transactions_have_their_own_revision(h: &History<'_>, findings: &mut Findings) {
    for txn in &h.transactions.all {
        let (op, at_ns) = (txn.op, txn.op.completed_ns);
        let revisions: Vec<i64> = txn.in_log.iter().map(|logged| logged.revision).collect();
        if revisions.len() > 1 {
            findings.violated(
                at_ns,
                format!("operation {} of client {} created more than one revision: {revisions:?}", op.id, op.client),
            );
        } else if let (Some((returned, _)), Some(LoggedEffect::Elsewhere)) = (txn.answer(), txn.logged_effect(&h.log)) {
            findings.violated(
                at_ns,
                format!(
                    "operation {} of client {} returned revision {returned}, but created {}",
                    op.id, op.client, revisions[0]
                ),
            );
        }
    }
}

/// Checks that no response has an older revision than one that arrived before its request, across all clients.
fn response_revisions_never_decrease(h: &History<'_>, findings: &mut Findings) {
    let mut positions: Vec<SerialPosition<'_>> = h.record.operations.iter().filter_map(position).collect();
    findings.tested(positions.len() as u64);
    for stale in stale_operations(&mut positions, std::iter::empty()) {
        findings.violated(stale.position.op.completed_ns, stale.text());
    }
}

/// Returns the position of a response that went through the log. Reads at an old revision are excluded, and so are
/// keep-alives and queries of leases, which do not use the log.
fn position(op: &Operation) -> Option<SerialPosition<'_>> {
    let Outcome::Ok { revision, .. } = op.outcome else {
        return None;
    };
    let through_the_log = match op.request {
        Request::Read { revision: of, .. } => of == 0,
        Request::LeaseKeepAlive { .. } | Request::LeaseTimeToLive { .. } => false,
        // Some APIs return no revision here.
        Request::LeaseGrant { .. } | Request::LeaseRevoke { .. } | Request::Compact { .. } => revision > 0,
        Request::Txn { .. } => true,
    };
    through_the_log.then_some(SerialPosition { op, revision, answered: true, makes: false })
}

/// Checks that a member's revision never decreases while its process runs. After a restart, it applies its log again
/// from the last snapshot.
fn member_revisions_never_decrease(h: &History<'_>, findings: &mut Findings) {
    let mut newest: BTreeMap<u32, i64> = BTreeMap::new();
    for observation in &h.record.observations {
        match observation {
            Observation::Process { member, .. } => {
                newest.remove(member);
            }
            Observation::State { at_ns, member, revision, .. } => {
                let before = newest.insert(*member, *revision);
                if before.is_some_and(|before| before > *revision) {
                    findings.violated(
                        *at_ns,
                        format!("member {member} went back from revision {} to {revision}", before.unwrap_or_default()),
                    );
                }
            }
            Observation::Applied { .. }
            | Observation::LeaseGranted { .. }
            | Observation::LeaseGone { .. }
            | Observation::Leads { .. }
            | Observation::StepsDown { .. }
            | Observation::Commits { .. } => {}
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history_builder::{HistoryBuilder, changed_at, put};
    use record::WatchEvent;

    fn good() -> HistoryBuilder {
        let mut history = HistoryBuilder::new();
        history.put("a", "a1");
        history.txn(&[changed_at("a", 2)], &[put("a", "a2"), put("b", "b1")], &[]);
        history.txn(&[changed_at("a", 2)], &[put("a", "never")], &[]);
        history.delete("nothing");
        history.read("a");
        history
    }

    fn response_revision(history: &mut HistoryBuilder, id: usize) -> &mut i64 {
        match &mut history.op(id).outcome {
            Outcome::Ok { revision, .. } => revision,
            Outcome::Refused { .. } | Outcome::Unknown { .. } => panic!("it was answered"),
        }
    }

    #[test]
    fn one_revision_per_change_and_none_for_no_ops_passes() {
        // Two revisions, five responses.
        good().passes(Guarantee::C4, 7);
        HistoryBuilder::new().passes(Guarantee::C4, 0);
    }

    #[test]
    fn a_gap_in_the_revisions_is_flagged() {
        let mut history = good();
        history.put("c", "c1");
        history.remove_observation(3);
        history.flags(Guarantee::C4, "found revision 4, expected revision 3");
        let mut history = good();
        history.remove_observation(2);
        history.flags(Guarantee::C4, "found revision 3, expected revision 2");
    }

    #[test]
    fn a_transaction_spread_over_two_revisions_is_flagged() {
        let mut history = good();
        let Some(WatchEvent::Put(mut second)) = history.events(3).pop() else { panic!("it was a put") };
        (second.mod_revision, second.create_revision) = (4, 4);
        history.applied(4, vec![WatchEvent::Put(second)]);
        history.flags(Guarantee::C4, "operation 1 of client 1 created more than one revision: [3, 4]");
    }

    #[test]
    fn wrong_revision_in_a_write_response_is_flagged() {
        let mut history = good();
        *response_revision(&mut history, 0) = 1;
        history.flags(Guarantee::C4, "operation 0 of client 1 returned revision 1, but created 2");
    }

    #[test]
    fn response_older_than_an_earlier_one_is_flagged() {
        let mut history = good();
        *response_revision(&mut history, 4) = 2;
        history.flags(
            Guarantee::C4,
            "operation 4 of client 1 returned revision 2, but was invoked after operation 1 returned revision 3",
        );
        let mut history = good();
        let grant = history.grant(7, 5);
        *response_revision(&mut history, grant) = 1;
        history.flags(Guarantee::C4, "operation 5 of client 1 returned revision 1");
        // Some APIs return no revision for a lease.
        *response_revision(&mut history, grant) = 0;
        history.passes(Guarantee::C4, 7);
    }

    #[test]
    fn concurrent_responses_may_arrive_in_any_order() {
        let mut history = good();
        *response_revision(&mut history, 4) = 2;
        history.op(4).invoked_ns = history.record.operations[1].completed_ns;
        history.passes(Guarantee::C4, 7);
    }

    #[test]
    fn member_revision_may_decrease_only_after_a_restart() {
        let mut history = good();
        history.state(1, 2, 3, 0xa);
        history.process(1, history.now(), false);
        history.process(1, history.now(), true);
        history.state(1, 1, 2, 0xb);
        history.state(1, 2, 3, 0xa);
        history.passes(Guarantee::C4, 7);
        history.state(1, 2, 2, 0xa);
        history.flags(Guarantee::C4, "member 1 went back from revision 3 to 2");
    }
}
