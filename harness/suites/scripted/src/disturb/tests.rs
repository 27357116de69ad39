use super::disturbance::Call;
use super::*;

fn script() -> Script {
    let text = "a:\n  steps:\n  - create ReplicaSet/web: {replicas: 1}\n  - scale ReplicaSet/web: 0\n";
    Script::parse(text).expect("a script").remove(0)
}

/// Checks synthetic runs in which a pod has this phase. Returns the finding and the number of runs.
fn verdict(effect: &str, phase: fn(&Run) -> &'static str) -> (Option<String>, usize) {
    let disturbance: Disturbance = format!("1:kubelet@n1:update:pods.status:1:{effect}").parse().expect("valid");
    let mut runs = 0;
    let finding = check(&script(), 0, &disturbance, &mut |run| {
        runs += 1;
        let mut summary = Summary { step: 2, ..Summary::default() };
        summary.add("Pod/a", "phase", phase(run));
        let calls = vec![vec![disturbance.call.clone()]; 2];
        Some(Outcome { calls, summaries: [(2, summary)].into(), failures: Vec::new() })
    });
    (finding.map(|it| it.failure.detail), runs)
}

fn fails_if(condition: bool) -> &'static str {
    if condition { "Failed" } else { "Running" }
}

#[test]
fn a_harmless_disturbance_costs_one_more_run() {
    assert_eq!(verdict("refuse", |_| "Running"), (None, 2));
}

#[test]
fn a_result_that_no_calm_run_has_is_a_finding() {
    for effect in ["refuse", "restart-after", "hold"] {
        let (finding, _) = verdict(effect, |run| fails_if(run.variant == Variant::Disturbed));
        assert_eq!(finding.as_deref(), Some("step 2: Pod/a phase: expected Running, found Failed"));
    }
}

#[test]
fn chance_delay_order_and_slow_recovery_are_not_findings() {
    use Variant::{Delayed, Disturbed, Swapped};
    assert_eq!(verdict("refuse", |run| fails_if(run.variant == Disturbed || run.seed == 7)).0, None);
    assert_eq!(verdict("refuse", |run| fails_if(run.variant == Disturbed && run.seed == 0)).0, None);
    assert_eq!(verdict("refuse", |run| fails_if(matches!(run.variant, Disturbed | Delayed))).0, None);
    assert_eq!(verdict("hold", |run| fails_if(matches!(run.variant, Disturbed | Swapped))).0, None);
    assert_eq!(verdict("refuse", |run| fails_if(run.variant == Disturbed && run.extra_rest_s == 0)).0, None);
}

#[test]
fn a_calm_run_lists_requests_events_and_runtime_calls() {
    let calm = play(&script(), &Run::calm(1, 1), checkers::judge_script);
    for [component, verb, resource] in [
        ["user", "create", "replicasets"],
        ["kube-scheduler", "create", "pods.binding"],
        ["kubelet@n1", "ADDED", "pods"],
        ["kubelet@n1", "start_container", "runtime"],
    ] {
        let call = Call { component: component.into(), verb: verb.into(), resource: resource.into() };
        assert!(calm.calls[0].contains(&call), "{call:?}");
    }
}

#[test]
fn holds_keep_a_pod_from_starting_and_failures_do_not() {
    for (text, starts) in [
        ("1:kube-scheduler:create:pods.binding:1:hold", 0),
        ("1:kube-scheduler:create:pods.binding:1:hold-commit", 0),
        ("1:kubelet@n1:ADDED:pods:1:expire", 0),
        ("1:kubelet@n1:ADDED:pods:1:refuse", 1),
        ("1:kube-controller-manager:create:pods:1:lose-response", 1),
        ("1:kubelet@n1:start_container:runtime:1:restart-after", 1),
    ] {
        let run = Run { disturbance: text.parse().ok(), variant: Variant::Disturbed, ..Run::calm(1, 1) };
        let outcome = play(&script(), &run, checkers::judge_script);
        let counts = &outcome.summaries.values().next().expect(text).objects["Count"];
        for count in [format!("containers started\t{starts}"), "pods created\t1".to_owned()] {
            assert!(counts.contains(&count.into()), "{text}: {counts:?}");
        }
        assert_eq!(outcome.failures, [], "{text}");
    }
}

#[test]
fn a_start_counts_even_if_the_agent_dies_before_observing_it() {
    let script = Script::parse("a: {steps: [create ReplicaSet/web: {replicas: 3}]}").expect("a script").remove(0);
    for nth in 1..=6 {
        let disturbance = format!("1:kubelet@n1:update:pods.status:{nth}:restart-after").parse().ok();
        let outcome =
            play(&script, &Run { disturbance, variant: Variant::Disturbed, ..Run::calm(1, 1) }, |_| Vec::new());
        let counts = &outcome.summaries[&1].objects["Count"];
        assert!(counts.contains(&"containers started\t3".into()), "{nth}: {counts:?}");
    }
}

#[test]
fn no_call_is_held_until_its_agent_is_stopped() {
    let holds = |next: &str| {
        let script = Script::parse(&format!("a: {{steps: [create Pod/a: {{}}, {next}]}}")).expect("a script").remove(0);
        let disturbance: Disturbance = "1:kubelet@n1:get:configmaps:1:hold".parse().expect("valid");
        applies(
            &script,
            &Outcome { calls: vec![vec![disturbance.call.clone()]; 2], ..Outcome::default() },
            &disturbance,
        )
    };
    assert_eq!(["turn Node/n1: lost", "turn Node/n2: lost", "turn Node/n1: ready"].map(holds), [false, true, true]);
}

#[test]
fn a_scheduler_with_a_held_watch_may_bind_to_a_deleted_node() {
    let text = "a: {steps: [[delete Node/n1: {}, sleep: 30], create Pod/a: {}]}";
    let script = Script::parse(text).expect("a script").remove(0);
    let disturbance = "1:kube-scheduler:DELETED:nodes:1:hold".parse().ok();
    let run = Run { disturbance, variant: Variant::Disturbed, ..Run::calm(1, 2) };
    let outcome = play(&script, &run, checkers::judge_script);
    assert!(outcome.summaries[&2].objects["Pod/a"][0].contains("spec.nodeName"));
    assert_eq!(outcome.failures, []);
}

#[test]
fn a_lagging_server_admits_no_pod_of_a_deleted_class() {
    let text = "a:
  steps:
  - create PriorityClass/a: {value: 1}
  - delete PriorityClass/a:
  - create Pod/a: {pod: {priorityClassName: $story-a}}";
    let script = Script::parse(text).expect("a script").remove(0);
    let stale = "3:user:create:pods:1:stale".parse().expect("valid");
    assert_eq!(check(&script, 1, &stale, &mut |run| Some(play(&script, run, checkers::judge_script))), None);
}

#[test]
fn a_pod_without_restarts_runs_if_its_agent_restarts_around_the_creation_of_its_container() {
    let script =
        Script::parse("a: {steps: [create Pod/a: {pod: {restartPolicy: Never}}]}").expect("a script").remove(0);
    for effect in ["restart-before", "restart-after"] {
        let restart = format!("1:kubelet@n1:create_container:runtime:1:{effect}").parse().expect("valid");
        assert_eq!(check(&script, 1, &restart, &mut |run| Some(play(&script, run, checkers::judge_script))), None);
    }
}
