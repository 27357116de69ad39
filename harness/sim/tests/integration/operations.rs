//! Trials of the scenario `operations`.

use crate::trial::judge;
use sim::{Trial, run, scenario, trial};

#[test]
fn a_trial_with_real_certificates_holds_and_gives_the_same_log() {
    let again = || run(Trial { keep_log: true, ..trial(scenario("operations").expect("it is listed"), 1) });
    let (one, other) = (again(), again());
    judge(&one.record);
    assert!(one.log.as_ref().is_some_and(|log| log.contains("seaworthy server")));
    assert!(one.log == other.log);
}
