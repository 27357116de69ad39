//! Remedies suit the workload, and work when the user applies them.

use crate::runs::{SOUND, only, run, source};
use drill::{Change, Drill, Evidence, Finding, Options, Remedy, Weakness};
use serde_json::{Value, json};

/// Returns the remedy for a weakness.
fn remedy(manifests: &str, settings: &str, drill: Drill, weakness: Weakness) -> Remedy {
    let findings = run(manifests, settings, &Options { remedies: true, ..only(&[drill]) }).unwrap().findings;
    let found = findings.iter().find(|it| it.weakness == weakness).and_then(|it| it.remedy.clone());
    found.unwrap_or_else(|| panic!("no remedy for {weakness:?} in {findings:#?}"))
}

fn only_patch(remedy: &Remedy) -> &Value {
    match &remedy.changes[..] {
        [Change::Patch { patch, .. }] | [Change::Expect { .. }, Change::Patch { patch, .. }] => patch,
        other => panic!("{other:?}"),
    }
}

fn expectations(remedy: &Remedy) -> &str {
    match &remedy.changes[0] {
        Change::Expect { settings } => settings,
        other => panic!("the remedy starts with {other:?}"),
    }
}

fn single() -> String {
    SOUND.replace("replicas: 3", "replicas: 1")
}

/// Returns one replica that mounts a ReadWriteOnce claim.
fn with_disk() -> String {
    single()
        .replace("# pod", "volumes: [{name: data, persistentVolumeClaim: {claimName: data}}]")
        .replace("# container", "volumeMounts: [{name: data, mountPath: /data}]")
}

#[test]
fn pods_with_data_never_get_more_replicas() {
    for manifests in [
        with_disk(),
        single().replace("kind: Deployment", "kind: StatefulSet"),
        single().replace("# pod", "volumes: [{name: data, hostPath: {path: /srv/db}}]"),
        single().replace("image: nginx", "image: example.com/library/redis:8"),
    ] {
        let remedy = remedy(&manifests, "", Drill::Drain, Weakness::SingleReplica);
        assert!(!format!("{remedy:?}").contains("replicas"), "{remedy:?}");
        assert!(expectations(&remedy).contains("max_outage_seconds"), "{remedy:?}");
        assert_eq!(run(&manifests, expectations(&remedy), &only(&[Drill::Drain])).unwrap().findings, []);
    }
}

#[test]
fn a_rollout_that_waits_for_its_own_volume_gets_recreate_and_an_expectation() {
    let over_nodes = with_disk().replace("topology.kubernetes.io/zone", "kubernetes.io/hostname");
    let nodes = "[[nodes]]\ncount = 2\nzones = ['a']\n";
    for (manifests, settings, weakness) in
        [(over_nodes, nodes, Weakness::MultiAttach), (with_disk(), "", Weakness::Skew)]
    {
        let remedy = remedy(&manifests, settings, Drill::Rollout, weakness);
        assert_eq!(*only_patch(&remedy), json!({"spec": {"strategy": {"type": "Recreate"}}}));
        let patched = manifests.replace("# spec", "strategy: {type: Recreate}");
        let settings = settings.to_owned() + expectations(&remedy);
        assert_eq!(run(&patched, &settings, &only(&[Drill::Rollout])).unwrap().findings, []);
    }
}

#[test]
fn of_two_budgets_one_is_removed() {
    let second = "{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web-2}, spec: {minAvailable: 1, \
        selector: {matchLabels: {app: web}}}}";
    let remedy = remedy(&SOUND.replace("# object", second), "", Drill::Drain, Weakness::OverlappingBudgets);
    assert!(matches!(&remedy.changes[..], [Change::Delete { subject }] if subject.name == "web-2"), "{remedy:?}");
}

#[test]
fn a_new_probe_checks_the_port_of_the_service() {
    let manifests = SOUND
        .replace("readinessProbe", "# readinessProbe")
        .replace(
            "[{containerPort: 80}]",
            "[{name: metrics, containerPort: 8080}, {name: webhook, containerPort: 7000}]",
        )
        .replace("[{port: 80}]", "[{port: 443, targetPort: webhook}]");
    let remedy = remedy(&manifests, "", Drill::BadRollout, Weakness::NoReadinessProbe);
    let container = json!({"name": "web", "readinessProbe": {"tcpSocket": {"port": 7000}}});
    assert_eq!(only_patch(&remedy)["spec"]["template"]["spec"]["containers"], json!([container]));
}

#[test]
fn a_sleep_outlasts_the_lag_of_routing_and_fits_the_grace_period() {
    let manifests = SOUND.replace("lifecycle", "# lifecycle");
    let remedy = remedy(&manifests, "routing_lag_seconds = 40", Drill::Rollout, Weakness::NoPreStop);
    let pod = &only_patch(&remedy)["spec"]["template"]["spec"];
    let sleep = pod["containers"][0]["lifecycle"]["preStop"]["sleep"]["seconds"].as_u64().unwrap();
    assert!(sleep >= 40 && pod["terminationGracePeriodSeconds"].as_u64().unwrap() > sleep, "{pod}");
}

#[test]
fn nodes_that_suffice_come_without_a_patch() {
    let large =
        |replicas| SOUND.replace("replicas: 3", replicas).replace("# container", "resources: {requests: {cpu: 3}}");
    let class = "{apiVersion: scheduling.k8s.io/v1, kind: PriorityClass, metadata: {name: high}, value: 1000}";
    let urgent = large("replicas: 4").replace("web", "urgent").replace("# pod", "priorityClassName: high");
    let manifests = large("replicas: 2") + &urgent + class;
    let remedy = remedy(&manifests, "nodes = [{count = 6}]", Drill::Rollout, Weakness::Capacity);
    assert!(matches!(&remedy.changes[..], [Change::AddNodes { like }] if like.len() == 3), "{remedy:?}");
}

#[test]
fn the_patch_of_a_custom_resource_has_its_own_fields() {
    let scaler = "{apiVersion: keda.sh/v1alpha1, kind: ScaledObject, metadata: {name: web}, spec: {\
        scaleTargetRef: {name: web}}}";
    let manifests = SOUND.replace("replicas: 3", "").replace("# object", scaler);
    let Remedy { changes, .. } = remedy(&manifests, "", Drill::Drain, Weakness::SingleReplica);
    let Change::Patch { subject, patch } = &changes[0] else { panic!("{changes:?}") };
    assert_eq!((subject.kind.as_str(), patch), ("ScaledObject", &json!({"spec": {"minReplicaCount": 2}})));

    let manifests = SOUND
        .replace("apiVersion: apps/v1\nkind: Deployment", "apiVersion: argoproj.io/v1alpha1\nkind: Rollout")
        .replace("# spec", "strategy: {canary: {maxUnavailable: 100%}}");
    let remedy = remedy(&manifests, "", Drill::BadRollout, Weakness::Strategy);
    let strategy = json!({"blueGreen": null, "canary": {"maxSurge": 1, "maxUnavailable": 0}});
    assert_eq!(*only_patch(&remedy), json!({"spec": {"strategy": strategy}}));
}

#[test]
fn a_cause_behind_the_first_is_named_and_other_workloads_change_no_remedy() {
    let weak = SOUND.replace("# spec", "strategy: {type: Recreate}").replace("readinessProbe", "# readinessProbe");
    let manifests = format!("{weak}\n{}", SOUND.replace("web", "shop"));
    let source = [source(&manifests)];
    let (application, settings) = drill::input::load(&source, &<_>::default()).unwrap();
    let options = Options { remedies: true, ..only(&[Drill::BadRollout]) };
    let finding = drill::run(&application, &settings, &options).unwrap().findings.remove(0);
    let summary = "For Deployment web, start each new pod before an old one stops and add a readiness probe.";
    assert_eq!((finding.weakness, finding.remedy.as_ref().unwrap().summary.as_str()), (Weakness::Strategy, summary));
    assert!(finding.summary.contains("starts new ones; and Deployment web has no readiness probe"), "{finding:?}");
    assert_eq!(results(&finding), [(Weakness::Strategy, true), (Weakness::NoReadinessProbe, true)]);
}

fn results(finding: &Finding) -> Vec<(Weakness, bool)> {
    finding.tried.iter().map(|it| (it.weakness, it.worked)).collect()
}

#[test]
fn the_remedy_that_works_decides_the_cause() {
    // No budget that allows a drain keeps three of three replicas.
    let manifests = SOUND.replace("maxUnavailable: 1", "maxUnavailable: 2");
    let settings = "expect = [{workload = 'web', min_ready = 3}]";
    let in_drain = |remedies| {
        let options = Options { remedies, ..only(&[Drill::NodeLoss, Drill::Drain]) };
        let findings = run(&manifests, settings, &options).unwrap().findings;
        findings.into_iter().find(|it| it.case.drill == Some(Drill::Drain)).unwrap()
    };
    let untried = in_drain(false);
    assert_eq!((untried.weakness, untried.evidence), (Weakness::LooseBudget, Evidence::Inferred));
    let finding = in_drain(true);
    assert_eq!((finding.weakness, finding.evidence), (Weakness::Colocation, Evidence::Confirmed));
    assert_eq!(results(&finding), [(Weakness::Colocation, true), (Weakness::LooseBudget, false)]);
    assert!(!finding.summary.contains("budget web"), "{finding:?}");
}

#[test]
fn a_cause_whose_remedy_fails_is_only_a_suspect() {
    let settings = "start_seconds = 120\nexpect = [{workload = 'web', max_heal_seconds = 100}]";
    let options = Options { remedies: true, target: Some("node-1".to_owned()), ..only(&[Drill::NodeLoss]) };
    let finding = run(SOUND, settings, &options).unwrap().findings.remove(0);
    assert_eq!((finding.evidence, results(&finding)), (Evidence::Unconfirmed, vec![(Weakness::Toleration, false)]));
    assert!(finding.summary.contains("no cause is confirmed (suspected: pods on an unreachable"), "{finding:?}");
}
