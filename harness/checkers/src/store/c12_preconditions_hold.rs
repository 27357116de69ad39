//! C12: a write whose precondition fails never applies.
//!
//! The precondition is evaluated at the transaction's place in the log, not at the time when a member may have checked
//! it first.

use super::transactions::Branch;
use crate::History;
use crate::findings::Findings;
use record::{Guarantee, Verdict};

pub(crate) fn check(h: &History<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C12);
    for txn in h.transactions.all.iter().filter(|txn| !txn.compares.is_empty()) {
        let op = txn.op;
        let name = || format!("operation {} of client {}", op.id, op.client);
        let answer = txn.answer();
        if answer.is_some_and(|(_, branch)| branch == Branch::Failure) || !txn.in_log.is_empty() {
            findings.tested(1);
        }
        for logged in &txn.in_log {
            if let Some((told, branch)) = answer
                && branch != logged.branch
            {
                let what = match branch {
                    Branch::Failure => "failed",
                    Branch::Success => "succeeded",
                };
                findings.violated(
                    op.completed_ns,
                    format!(
                        "{} {what} at revision {told}, but revision {} contains the writes of the other branch",
                        name(),
                        logged.revision
                    ),
                );
            }
            if txn.branch_at(&h.log, logged.revision - 1) != logged.branch {
                let what = match logged.branch {
                    Branch::Success => "although its precondition did not hold",
                    Branch::Failure => "as if its precondition had failed, but it held",
                };
                findings.violated(
                    op.completed_ns.min(h.record.ended_ns),
                    format!(
                        "{} created revision {} {what} at revision {}",
                        name(),
                        logged.revision,
                        logged.revision - 1
                    ),
                );
            }
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::history_builder::{HistoryBuilder, changed_at, put};
    use record::{Outcome, Reply, Request};

    /// One transaction whose precondition holds, and two whose precondition fails. One of those has a failure branch
    /// with changes.
    fn good() -> HistoryBuilder {
        let mut history = HistoryBuilder::new();
        history.put("a", "a1");
        history.txn(&[changed_at("a", 2)], &[put("a", "a2")], &[]);
        history.txn(&[changed_at("a", 2)], &[put("a", "never")], &[]);
        history.txn(&[changed_at("a", 2)], &[put("a", "never")], &[put("b", "else")]);
        history
    }

    fn answered(history: &mut HistoryBuilder, id: usize, told: bool) {
        match &mut history.op(id).outcome {
            Outcome::Ok { reply: Reply::Txn { succeeded }, .. } => *succeeded = told,
            _ => panic!("it was answered"),
        }
    }

    fn expecting(history: &mut HistoryBuilder, id: usize, revision: i64) {
        match &mut history.op(id).request {
            Request::Txn { compares, .. } => *compares = vec![changed_at("a", revision)],
            _ => panic!("it was a transaction"),
        }
    }

    #[test]
    fn respected_preconditions_pass() {
        good().passes(Guarantee::C12, 3);
        let mut history = HistoryBuilder::new();
        history.put("a", "a1");
        history.passes(Guarantee::C12, 0);
    }

    #[test]
    fn applied_transaction_reported_as_failed_is_flagged() {
        let mut history = good();
        answered(&mut history, 1, false);
        history.flags(
            Guarantee::C12,
            "operation 1 of client 1 failed at revision 3, but revision 3 contains the writes of the other branch",
        );
    }

    #[test]
    fn the_branch_not_taken_must_not_be_in_the_log() {
        let mut history = good();
        answered(&mut history, 3, true);
        history.flags(
            Guarantee::C12,
            "operation 3 of client 1 succeeded at revision 4, but revision 4 contains the writes of the other branch",
        );
    }

    #[test]
    fn precondition_that_held_only_at_invocation_is_flagged() {
        // The precondition held when it was checked, before revision 3, but not when the transaction was applied.
        let mut history = good();
        let late = history.txn(&[], &[put("a", "late")], &[]);
        expecting(&mut history, late, 2);
        history.flags(
            Guarantee::C12,
            "operation 4 of client 1 created revision 5 although its precondition did not hold at revision 4",
        );
        history.unanswered(late);
        history.flags(
            Guarantee::C12,
            "operation 4 of client 1 created revision 5 although its precondition did not hold at revision 4",
        );
    }

    #[test]
    fn the_other_branch_must_not_run_while_the_precondition_holds() {
        let mut history = good();
        expecting(&mut history, 3, 3);
        history.flags(
            Guarantee::C12,
            "operation 3 of client 1 created revision 4 as if its precondition had failed, but it held at revision 3",
        );
    }

    #[test]
    fn unapplied_transaction_is_not_a_test() {
        let mut history = good();
        history.unanswered(2);
        history.passes(Guarantee::C12, 2);
    }
}
