//! Trials of the scenario `operations`.

use crate::trial::judge;
use simulated::{Trial, run, scenario, trial};

#[test]
fn a_trial_with_real_certificates_holds_and_gives_the_same_log() {
    simulated::link(simulated::Linked {
        program: seaworthy::cli::run_embedded,
        conformance: |_| unreachable!(),
        read_application: |_| unreachable!(),
        test_scenario: || None,
        expect_only_recovery: |_| unreachable!(),
        application: |_, _, _| unreachable!(),
    });
    let mut short = Trial { keep_log: true, ..trial(scenario("operations").expect("it is listed"), 1) };
    short.config.steps.as_mut().expect("steps are drawn").truncate(2);
    let (one, other) = (run(short.clone()), run(short));
    judge(&one.record);
    assert!(one.log.as_ref().is_some_and(|log| log.contains("seaworthy server")));
    assert!(one.log == other.log);
}
