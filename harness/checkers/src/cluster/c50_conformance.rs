//! C50: conformance tests pass despite concurrent faults.

use super::World;
use crate::findings::Findings;
use record::{Guarantee, Verdict};

/// Checks the tests that finished. A test that is still running when the trial ends has neither passed nor failed; the
/// other guarantees cover the condition that it waits for.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C50);
    for test in &world.record.cluster.tests {
        findings.tested(1);
        if let Some(why) = &test.failure {
            findings.violated(test.ended_ns, format!("{}: {why}", test.name));
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::TestRun;

    #[test]
    fn a_test_that_failed_is_a_violation_with_its_reason() {
        let run = |failure: Option<&str>| TestRun {
            name: "Pods should be updated".into(),
            ended_ns: 7,
            failure: failure.map(str::to_owned),
        };
        let mut history = ClusterHistoryBuilder::new();
        history.record.cluster.tests = vec![run(None), run(None)];
        history.passes(check, Guarantee::C50, 2);
        history.record.cluster.tests.push(run(Some("the phase is null")));
        history.flags(check, "Pods should be updated: the phase is null");
    }
}
