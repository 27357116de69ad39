//! The simulated cluster and its measurements.

use drill::application::{Application, Placed};
use drill::input::{self, Source};
use drill::settings::Settings;
use drill::{Drill, Options, Outcome, RunError, Violation};

pub const SOUND: &str = include_str!("sound.yaml");

/// Loads an application on three nodes, unless the settings have others.
fn load(manifests: &str, settings: &str) -> (Application, Settings) {
    let source = |text: &str| Source { name: "test".to_owned(), bytes: text.into() };
    let nodes = (!settings.contains("nodes")).then_some(3);
    let options = input::Options { nodes, settings: Some(source(settings)), ..input::Options::default() };
    input::load(&[source(manifests)], &options).expect("the input is valid")
}

pub fn run(manifests: &str, settings: &str, options: &Options) -> Result<Outcome, RunError> {
    let (application, settings) = load(manifests, settings);
    drill::run(&application, &settings, options, &|_| {})
}

pub fn only(drills: &[Drill]) -> Options {
    Options { drills: drills.to_vec(), seeds: 1..2, remedies: false, ..Options::default() }
}

#[test]
fn a_sound_application_passes_every_drill_and_heals_after_the_default_timeouts() {
    let outcome = run(SOUND, "", &only(&Drill::ALL)).unwrap();
    assert_eq!((outcome.findings, outcome.pods, outcome.runs, outcome.answers.len()), (vec![], 3, 11, 14));
    for answer in outcome.answers {
        let heal_seconds = answer.heal_ms.unwrap() / 1_000;
        match answer.drill {
            // Up to 55 s until the node counts as lost, 300 s of toleration, and the start.
            Drill::NodeLoss | Drill::ZoneLoss => assert!((345..375).contains(&heal_seconds), "{answer:?}"),
            Drill::Rollout | Drill::BadRollout | Drill::ControlPlaneLoss => assert_eq!(answer.fewest_ready, 3),
            Drill::Drain | Drill::Storm => assert!((1..3).contains(&answer.fewest_ready), "{answer:?}"),
        }
    }
}

#[test]
fn a_finding_repeats_alone_and_with_any_number_of_jobs() {
    let single = SOUND.replace("replicas: 3", "replicas: 1");
    let options = only(&[Drill::NodeLoss, Drill::Storm]);
    let outcome = run(&single, "", &options).unwrap();
    assert_eq!(outcome, run(&single, "", &Options { jobs: 3, ..options }).unwrap());
    let first = &outcome.findings[0];
    let alone = run(&single, "", &Options { target: first.case.target.clone(), ..only(&[Drill::NodeLoss]) }).unwrap();
    assert_eq!((alone.runs, &alone.findings[0].timeline), (1, &first.timeline));
}

#[test]
fn the_features_of_real_charts_come_up_and_move() {
    let settings = r#"nodes = [{count = 3, resources = {"nvidia.com/gpu" = 1}}]"#;
    let outcome = run(include_str!("chart.yaml"), settings, &only(&[Drill::Drain, Drill::Rollout])).unwrap();
    assert_eq!((outcome.findings, outcome.pods), (vec![], 5));
    assert!(outcome.answers.iter().all(|answer| answer.heal_ms.is_some()), "{:?}", outcome.answers);
}

#[test]
fn a_snapshot_keeps_a_placement_that_the_scheduler_would_not_choose() {
    let (mut application, settings) = load(SOUND, "");
    let [namespace, kind, workload, pod, node] = ["default", "Deployment", "web", "web-x", "node-2"].map(str::to_owned);
    application.placement = vec![Placed { namespace, kind, workload, pod, node }; 3];
    let outcome = drill::run(&application, &settings, &only(&[Drill::NodeLoss]), &|_| {}).unwrap();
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
    let misspelt = SOUND.replace("{selector: {app: web}", "{selector: {app: wbe}");
    let expected = refusal(&misspelt, "expect = [{service = 'web', max_outage_seconds = 0}]", only(&[Drill::Rollout]));
    assert!(expected.starts_with("Service web has an expectation but no pods"), "{expected}");
}
