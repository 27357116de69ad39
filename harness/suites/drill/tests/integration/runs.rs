//! The simulated cluster and its measurements.

use drill::application::{Application, Placed};
use drill::input::{self, Snapshot, Source};
use drill::settings::Settings;
use drill::{Drill, Options, Outcome, RunError, Severity, Violation};

pub const SOUND: &str = include_str!("sound.yaml");

pub fn source(text: &str) -> Source {
    Source { name: "test".to_owned(), bytes: text.into() }
}

/// Loads an application on three nodes, unless the settings have others. `old` is the rendering before an upgrade.
pub fn load(manifests: &str, old: Option<&str>, settings: &str) -> (Application, Settings) {
    let settings =
        if settings.contains("nodes") { settings.to_owned() } else { format!("nodes = [{{count = 3}}]\n{settings}") };
    let options = input::Options { settings: Some(source(&settings)), ..input::Options::default() };
    let read = |text| Snapshot::read(&[source(text)], &options).unwrap();
    let mut snapshot = read(manifests);
    if let Some(old) = old {
        snapshot.upgrade_from(read(old)).unwrap();
    }
    snapshot.complete(&options).unwrap()
}

pub fn run(manifests: &str, settings: &str, options: &Options) -> Result<Outcome, RunError> {
    let (application, settings) = load(manifests, None, settings);
    drill::run(&application, &settings, options)
}

pub fn only(drills: &[Drill]) -> Options {
    Options { drills: drills.to_vec(), seeds: 1..2, remedies: false, ..Options::default() }
}

#[test]
fn a_sound_application_passes_every_drill_and_heals_after_the_default_timeouts() {
    let outcome = run(SOUND, "", &only(&Drill::ALL)).unwrap();
    assert_eq!((outcome.findings, outcome.pods, outcome.runs, outcome.answers.len()), (vec![], 3, 9, 14));
    for answer in outcome.answers {
        let heal_seconds = answer.heal_ms.unwrap() / 1_000;
        match answer.drill {
            // Up to 55 s until the node counts as lost, 300 s of toleration, and the start.
            Drill::NodeLoss | Drill::ZoneLoss => assert!((345..375).contains(&heal_seconds), "{answer:?}"),
            Drill::Rollout | Drill::BadRollout | Drill::ControlPlaneLoss | Drill::Upgrade => {
                assert_eq!(answer.fewest_ready, 3)
            }
            Drill::Drain | Drill::Storm => assert!((1..3).contains(&answer.fewest_ready), "{answer:?}"),
        }
    }
}

#[test]
fn a_finding_repeats_alone() {
    // The pods of the second workload need a second branch of the same trial.
    let single = SOUND.replace("replicas: 3", "replicas: 1");
    let manifests = format!("{single}\n{}", single.replace("web", "shop"));
    let outcome = run(&manifests, "", &only(&[Drill::NodeLoss])).unwrap();
    assert_eq!((outcome.runs, outcome.findings.len()), (2, 2));
    for finding in &outcome.findings {
        let options = Options { target: finding.case.target.clone(), ..only(&[Drill::NodeLoss]) };
        let alone = run(&manifests, "", &options).unwrap();
        assert!(alone.findings.iter().any(|it| it.timeline == finding.timeline), "{}", finding.summary);
    }
}

#[test]
fn nodes_that_are_alike_are_not_each_lost() {
    let outcome = run(SOUND, "nodes = [{count = 12}]", &only(&[Drill::NodeLoss])).unwrap();
    assert_eq!((outcome.runs, outcome.answers[0].fewest_ready), (1, 2));
}

#[test]
fn a_terminating_pod_serves_until_its_replacement_is_ready() {
    // kube-proxy falls back to endpoints that are terminating and still serving (KEP-1669).
    let outage_ms = |sleep: &str| {
        let single = SOUND.replace("replicas: 3", "replicas: 1").replace("seconds: 5", sleep);
        let answers = run(&single, "", &only(&[Drill::Drain])).unwrap().answers;
        answers.into_iter().find(|it| it.subject.kind == "Service").unwrap().outage_ms
    };
    assert_eq!(outage_ms("seconds: 25"), 0);
    assert!(outage_ms("seconds: 1") > 0);
}

#[test]
fn warnings_fail_only_a_strict_run() {
    let hasty = SOUND.replace("lifecycle", "# lifecycle");
    let verdicts = ["", "strict = true"].map(|settings| {
        let outcome = run(&hasty, settings, &only(&[Drill::Rollout])).unwrap();
        (outcome.passed(), outcome.findings[0].severity)
    });
    assert_eq!(verdicts, [(true, Severity::Warning), (false, Severity::Failure)]);
}

#[test]
fn a_service_for_labels_that_are_set_at_run_time_is_not_judged() {
    let primary = SOUND.replace("{selector: {app: web}", "{selector: {app: web, role: primary}");
    let outcome = run(&primary, "", &only(&[Drill::Rollout])).unwrap();
    assert_eq!((outcome.findings, outcome.unjudged[0].subject.to_string()), (vec![], "Service web".to_owned()));
}

#[test]
fn the_service_of_one_member_may_be_down_with_it() {
    let member = "{selector: {app: web, statefulset.kubernetes.io/pod-name: web-1}";
    let manifests = SOUND.replace("kind: Deployment", "kind: StatefulSet").replace("{selector: {app: web}", member);
    let outcome = run(&manifests, "", &only(&[Drill::Rollout])).unwrap();
    assert_eq!((outcome.findings, outcome.unjudged, outcome.answers.len()), (vec![], vec![], 1));
}

#[test]
fn the_features_of_real_charts_come_up_and_move() {
    let settings = r#"nodes = [{count = 3, resources = {"nvidia.com/gpu" = 1}}]"#;
    let outcome = run(include_str!("chart.yaml"), settings, &only(&[Drill::Drain, Drill::Rollout])).unwrap();
    assert_eq!((outcome.passed(), outcome.pods), (true, 5), "{:?}", outcome.findings);
    assert!(outcome.answers.iter().all(|answer| answer.heal_ms.is_some()), "{:?}", outcome.answers);
}

#[test]
fn a_snapshot_keeps_a_placement_that_the_scheduler_would_not_choose() {
    let (mut application, settings) = load(SOUND, None, "");
    let [namespace, kind, workload, pod, node] = ["default", "Deployment", "web", "web-x", "node-2"].map(str::to_owned);
    application.placement = vec![Placed { namespace, kind, workload, pod, node }; 3];
    let outcome = drill::run(&application, &settings, &only(&[Drill::NodeLoss])).unwrap();
    let summary = &outcome.findings[0].summary;
    assert!(summary.ends_with("node-2 is lost: all 3 replicas of Deployment web were on one node."), "{summary}");
}

#[test]
fn no_setting_passes_an_application_that_does_not_come_up() {
    let large = SOUND.replace("# container", "resources: {requests: {cpu: 64}}");
    let rejected = large.replace("# pod", "nodeName: node-1");
    for (manifests, reason) in [(large, "3 Insufficient cpu"), (rejected, "didn't have enough resource: cpu")] {
        let outcome = run(&manifests, "expect = [{workload = 'web', ignore = true}]", &only(&Drill::ALL)).unwrap();
        assert_eq!((outcome.runs, outcome.drills, outcome.findings[0].violation), (1, vec![], Violation::NotUp));
        assert!(outcome.findings[0].summary.contains(reason), "{}", outcome.findings[0].summary);
    }
}

#[test]
fn an_outage_within_its_limit_passes() {
    let recreated = SOUND.replace("# spec", "strategy: {type: Recreate}");
    let findings = |seconds: u32| {
        let settings = format!("expect = [{{service = 'web', max_outage_seconds = {seconds}}}]");
        run(&recreated, &settings, &only(&[Drill::Rollout])).unwrap().findings.len()
    };
    assert_eq!([5, 30].map(findings), [1, 0]);
}

#[test]
fn a_remedy_that_makes_something_else_worse_is_not_shown() {
    // Only Recreate fits into this quota: a surge would end the outage, but also the rollout.
    let quota = "{apiVersion: v1, kind: ResourceQuota, metadata: {name: team}, spec: {hard: {pods: 1}}}";
    let manifests = SOUND.replace("replicas: 3", "replicas: 1").replace("# spec", "strategy: {type: Recreate}") + quota;
    let outcome = run(&manifests, "", &Options { remedies: true, ..only(&[Drill::Rollout]) }).unwrap();
    assert_eq!((outcome.findings[0].violation, &outcome.findings[0].remedy), (Violation::Outage, &None));
}

#[test]
fn drills_that_would_test_nothing_are_refused() {
    let refusal = |manifests: &str, settings, options| run(manifests, settings, &options).unwrap_err().to_string();
    let unknown = Options { target: Some("x".to_owned()), ..only(&[Drill::ZoneLoss]) };
    assert_eq!(refusal(SOUND, "", unknown), r#"no target is named "x"; targets are: a, b, c"#);
    let primary = SOUND.replace("{selector: {app: web}", "{selector: {app: web, role: primary}");
    let expected = refusal(&primary, "expect = [{service = 'web', max_outage_seconds = 0}]", only(&[Drill::Rollout]));
    assert!(expected.starts_with("Service web has an expectation but no pods"), "{expected}");
}

#[test]
fn an_old_rendering_without_hooks_gets_those_that_stay() {
    let hook = "Deployment\nmetadata: {annotations: {helm.sh/hook: post-install}, ";
    let new = SOUND.replace("web", "api").replace("Deployment\nmetadata: {", hook);
    let (_, old) = new.split_once("---").unwrap();
    let (application, settings) = load(&format!("{SOUND}---\n{new}"), Some(&format!("{SOUND}---\n{old}")), "");
    let outcome = drill::run(&application, &settings, &only(&[Drill::Upgrade])).unwrap();
    assert_eq!((outcome.findings, outcome.unjudged, outcome.pods), (vec![], vec![], 6));
}

#[test]
fn an_upgrade_judges_what_it_adds() {
    let added = SOUND.replace("web", "api");
    let (application, settings) = load(&format!("{SOUND}---\n{added}"), Some(SOUND), "");
    let outcome = drill::run(&application, &settings, &only(&[Drill::Upgrade])).unwrap();
    assert_eq!((outcome.findings, outcome.unjudged), (vec![], vec![]));
    let answer = outcome.answers.iter().find(|it| it.subject.name == "api").unwrap();
    assert_eq!((answer.fewest_ready, answer.replicas, answer.outage_ms), (3, 3, 0));
}
