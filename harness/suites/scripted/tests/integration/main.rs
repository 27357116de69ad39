//! Tests of restarts and deletion at rest (C84, C85). In a script of one step, the pause follows that step.

use scripted::Run;
use scripts::Script;

fn script(actions: &str) -> Script {
    Script::parse(&format!("test: {{steps: [[{actions}]]}}")).expect("a script").remove(0)
}

fn failures(actions: &str) -> Vec<String> {
    let script = script(actions);
    let failures = scripted::check(1, &mut |run| Some(scripted::play(&script, run, checkers::judge_script)));
    failures.into_iter().map(|it| format!("{}: {}", it.cause, it.detail)).collect()
}

#[test]
fn a_restart_of_the_agent_does_not_prolong_a_crash_backoff() {
    assert_eq!(failures("{create Pod/web: {image: crashing}}, {sleep: 55}"), [""; 0]);
}

#[test]
fn a_job_with_a_backoff_limit_per_index_is_deleted_with_its_namespace() {
    assert_eq!(
        failures("{create Job/web: {completionMode: Indexed, completions: 1, backoffLimitPerIndex: 1}}"),
        [""; 0]
    );
}

#[test]
fn an_object_that_outlasts_the_deletion_is_reported() {
    let found = failures("{create ConfigMap/web: {metadata: {finalizers: [example.org/unknown]}}}");
    assert!(found[0].starts_with("C85") && found[0].contains("configmaps/s0/web is left"), "{found:?}");
}

#[test]
fn a_deadline_that_moves_with_a_restart_is_reported() {
    let [calm, moved] = [30, 60].map(|it| {
        let script = script(&format!("{{create Pod/web: {{pod: {{activeDeadlineSeconds: {it}}}}}}}"));
        scripted::play(&script, &Run { seed: 1, ..Run::default() }, checkers::judge_script)
    });
    let restarts_agent = |run: &Run| run.restarts.contains(&scripted::Component::Agent(0));
    let found = scripted::check(1, &mut |run| Some(if restarts_agent(run) { &moved } else { &calm }.clone()));
    assert!(found[0].cause == "C84" && found[0].detail.contains("the agent of n1"), "{found:?}");
}

#[test]
fn a_new_leader_may_wait_again_for_a_deleted_node() {
    let script = Script::parse("a: {steps: [[create Pod/web: {}, sleep: 5, delete Node/n1: {}]]}").expect("a script");
    assert_eq!(scripted::check(1, &mut |run| Some(scripted::play(&script[0], run, checkers::judge_script))), []);
}

#[test]
fn the_endpoints_of_a_deleted_service_do_not_come_back() {
    let script = script("{create Service/web: {}}, {sleep: 5}, {delete Service/web: {}}");
    for seed in 1..=4 {
        let log =
            scripted::play(&script, &Run { seed, keep_log: true, ..Run::default() }, |_| Vec::new()).log.expect("kept");
        assert_eq!(log.matches("stored /registry/core/endpoints/s0/web null").count(), 1, "seed {seed}");
    }
}
