//! Tests the verdict itself: with damage that comes late or hides, and with generated scenarios.

use crate::commands::Folder;
use rt::random::Random;
use std::fs;

const HEAD: &str = "manifests = ['web.yaml']\ntopology = { servers = 1, nodes = 3, zones = 3 }\n";

/// An application that follows the usual advice, so that no harmless step can make a request fail.
const WEB: &str = "apiVersion: apps/v1
kind: Deployment
metadata: {name: web}
spec:
  replicas: 3
  strategy: {rollingUpdate: {maxUnavailable: 0}}
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - name: web
        image: 'web:1'
        imagePullPolicy: Always
        resources: {requests: {cpu: 100m}}
        envFrom: [{configMapRef: {name: web}}]
        ports: [{name: http, containerPort: 80}]
        readinessProbe: {httpGet: {port: 80}, periodSeconds: 2}
        lifecycle: {preStop: {sleep: {seconds: 5}}}
---
{apiVersion: v1, kind: Service, metadata: {name: web}, spec: {selector: {app: web}, ports: [{port: 80}]}}
---
{apiVersion: v1, kind: ConfigMap, metadata: {name: web}, data: {MODE: fast}}
---
{apiVersion: policy/v1, kind: PodDisruptionBudget, metadata: {name: web},
  spec: {maxUnavailable: 1, selector: {matchLabels: {app: web}}}}
";

/// A pod that the Service selects, and that listens on another port.
const STRAY: &str = "{apiVersion: v1, kind: Pod, metadata: {name: stray, labels: {app: web}},
  spec: {containers: [{name: stray, image: stray, ports: [{containerPort: 9}]}]}}";

const DEAD_WEBHOOK: &str = "{apiVersion: admissionregistration.k8s.io/v1, kind: ValidatingWebhookConfiguration,
  metadata: {name: dead}, webhooks: [{name: dead.example.com, sideEffects: None, admissionReviewVersions: [v1],
    clientConfig: {service: {name: gone, namespace: default}},
    namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: default}},
    rules: [{apiGroups: [''], apiVersions: [v1], operations: [CREATE], resources: [pods]}]}]}";

const LARGE: &str = "{apiVersion: batch/v1, kind: CronJob, metadata: {name: report}, spec: {schedule: '@daily',
  jobTemplate: {spec: {template: {spec: {restartPolicy: Never,
    containers: [{name: report, image: report, resources: {requests: {cpu: 500}}}]}}}}}}";

/// Its default limit is below the request in [`WEB`].
const LIMITS: &str = "{apiVersion: v1, kind: LimitRange, metadata: {name: small},
  spec: {limits: [{type: Container, default: {cpu: 50m}}]}}";

const JOB: &str = "{apiVersion: batch/v1, kind: Job, metadata: {name: migrate},
  spec: {activeDeadlineSeconds: 10, ttlSecondsAfterFinished: 5, template: {spec: {restartPolicy: Never,
    containers: [{name: migrate, image: migrate, envFrom: [{secretRef: {name: gone}}]}]}}}}";

/// It admits nobody to a copy of [`WEB`].
const SHUT: &str = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: shut},
  spec: {podSelector: {matchLabels: {app: db}}}}";

/// It allows all pods of the namespace, but not cluster DNS.
const NO_DNS: &str = "{apiVersion: networking.k8s.io/v1, kind: NetworkPolicy, metadata: {name: closed},
  spec: {podSelector: {}, policyTypes: [Egress], egress: [{to: [{podSelector: {}}]}]}}";

/// Steps after which something is wrong for good, each with what the report says about it.
const HARMFUL: &[(&str, &str)] = &[
    ("fault = 'node-proxy', target = 'n1'", "n1 is not ready"),
    (
        "patch = 'service/web', with.spec.ports = [{ port = 80, '$patch' = 'delete' }, { port = 81 }]",
        "host unreachable",
    ),
    ("delete = 'cm/web'", "ConfigMap web"),
    ("patch = 'ns/default', with.metadata.labels.'pod-security.kubernetes.io/enforce' = 'restricted'", "PodSecurity"),
    ("apply = 'limits.yaml'", "must be less than or equal"),
    ("apply = 'shut.yaml'", "no client reaches Service db"),
    ("apply = 'job.yaml'", "Job migrate has failed (DeadlineExceeded), because Secret gone"),
    ("apply = 'probe.yaml'", "probes port 9999"),
    ("apply = 'large.yaml'", "requests more than"),
    ("apply = 'webhook.yaml'", "dead.example.com"),
    ("apply = 'stray.yaml'", "max_failed_percent is 15"),
    ("fault = 'container-slow', target = 'pod:app=web', delay = '4s'", "2 of 3 replicas"),
];

fn folder(name: &str) -> Folder {
    let folder = Folder::new(name);
    let files = [("web", WEB), ("stray", STRAY), ("webhook", DEAD_WEBHOOK), ("large", LARGE), ("closed", NO_DNS)];
    let probe = WEB.replace("httpGet: {port: 80}", "httpGet: {port: 9999}");
    let shut = format!("{SHUT}\n---\n{}", WEB.replace("web", "db"));
    for (file, text) in files.into_iter().chain([("limits", LIMITS), ("job", JOB), ("shut", &shut), ("probe", &probe)])
    {
        fs::write(folder.0.join(format!("{file}.yaml")), text).unwrap();
    }
    folder
}

/// Returns a step that harms no user of [`WEB`], whatever else is going on. `number` makes its effect a new one.
fn harmless_step(random: &mut Random, number: usize) -> String {
    let node = random.range(1..4);
    match random.below(7) {
        0 => format!("scale = 'deployment/web', replicas = {}", random.range(3..7)),
        1 => format!("patch = 'deployment/web', with.spec.template.metadata.labels.version = 'v{number}'"),
        2 => format!("patch = 'configmap/web', with.data.MODE = 'mode{number}'"),
        3 => format!("drain = 'n{node}', for = '{}s'", random.range(20..90)),
        4 => format!("patch = 'node/n{node}', with.metadata.labels.rack = 'r{number}'"),
        5 => format!("fault = 'link-delay', target = 'n{node}', delay = '5ms', for = '{}s'", random.range(5..90)),
        _ => format!("fault = 'kill', target = 's1', for = '{}s'", random.range(1..15)),
    }
}

/// Returns up to five harmless steps at any pace, and then the given one.
fn steps(seed: u64, last: Option<&str>) -> String {
    let mut random = Random::from_seed(seed);
    let harmless: Vec<_> = (0..random.range(2..6) as usize).map(|number| harmless_step(&mut random, number)).collect();
    let mut at = 0;
    let steps = harmless.iter().map(String::as_str).chain(last).map(|step| {
        at += 1 << random.below(8);
        format!("{{ at = '{at}s', {step} }}")
    });
    format!("steps = [\n{}\n]\n", Vec::from_iter(steps).join(",\n"))
}

fn check_harmless_steps(name: &str, seeds: std::ops::Range<u64>) {
    let folder = folder(name);
    let ended = seeds.map(|seed| steps(seed, None)).map(|steps| (folder.scenario(&format!("{HEAD}{steps}")), steps));
    let wrong = ended.filter(|(ended, _)| ended.code != Some(0)).map(|(ended, steps)| format!("{steps}{ended:?}\n\n"));
    let wrong = String::from_iter(wrong);
    assert!(wrong.is_empty(), "{wrong}");
}

/// Runs each scenario as it is, and with 15 more minutes of calm. Two of three end with a harmful step.
fn check_idle_time(name: &str, seeds: std::ops::Range<u64>) {
    let folder = folder(name);
    let mut wrong = String::new();
    for seed in seeds {
        let harmful = HARMFUL.get(seed as usize % (HARMFUL.len() * 3 / 2)).map(|(step, _)| *step);
        let text = format!("{HEAD}{}", steps(seed, harmful));
        let [early, late] = [30, 930].map(|calm| folder.scenario(&format!("{text}time.calm_seconds = {calm}")));
        if early.code != late.code || !matches!((harmful, early.code), (Some(_), Some(11 | 14)) | (None, Some(0))) {
            wrong += &format!("{text}{early:?}\n{late:?}\n\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
#[ignore = "needs time: a sweep"]
fn harmless_steps_pass_in_any_order_and_at_any_pace() {
    check_harmless_steps("harmless", 0..4);
}

#[test]
#[ignore = "nightly: needs time"]
fn every_order_of_harmless_steps_passes() {
    check_harmless_steps("harmless-all", 4..64);
}

#[test]
#[ignore = "needs time: a sweep"]
fn more_idle_time_changes_no_verdict() {
    check_idle_time("idle", 0..1);
}

#[test]
#[ignore = "nightly: needs time"]
fn every_verdict_stays_with_more_idle_time() {
    check_idle_time("idle-all", 1..19);
}

#[test]
#[ignore = "nightly: needs time"]
fn every_lasting_damage_is_named_whatever_the_limits_allow() {
    check_damage("damage-all", HARMFUL);
}

#[test]
#[ignore = "needs time: a sweep"]
fn a_sample_of_lasting_damage_is_named() {
    check_damage("damage", &[HARMFUL[3], HARMFUL[HARMFUL.len() - 2]]);
}

fn check_damage(name: &str, cases: &[(&str, &str)]) {
    let folder = folder(name);
    let expect = "expect = [{ service = 'web', max_outage_seconds = 3000, max_failed_percent = 15 }]";
    let mut wrong = String::new();
    for (step, says) in cases {
        let ended = folder.scenario(&format!("{HEAD}{expect}\nsteps = [{{ at = '100s', {step} }}]"));
        if !matches!(ended.code, Some(11 | 14)) || !ended.out.contains(says) {
            wrong += &format!("{step}: {ended:?}\n\n");
        }
    }
    assert!(wrong.is_empty(), "{wrong}");
}

#[test]
fn a_rolling_drain_passes_and_is_reported() {
    let ended = folder("drain").scenario(&format!("{HEAD}steps = [{{ at = '10s', drain = 'nodes', for = '60s' }}]"));
    assert!(ended.code == Some(0) && ended.out.contains("  drain "), "{ended:?}");
}

#[test]
#[ignore = "needs time: a sweep"]
fn an_apply_keeps_what_a_patch_has_added() {
    let folder = folder("paused");
    fs::write(folder.0.join("v2.yaml"), WEB.replace("web:1", "web:2")).unwrap();
    let pause = |at, is_paused| format!("{{ at = '{at}s', patch = 'deployment/web', with.spec.paused = {is_paused} }}");
    let steps = format!("{HEAD}steps = [{}, {{ at = '2s', apply = 'v2.yaml' }}", pause(1, true));
    let ended = folder.scenario(&format!("{steps}]"));
    assert!(ended.code == Some(11) && ended.out.contains("Deployment web is paused"), "{ended:?}");
    let ended = folder.scenario(&format!("{steps}, {}]", pause(9, false)));
    assert_eq!(ended.code, Some(0), "{ended:?}");
}

#[test]
#[ignore = "needs time: a sweep"]
fn a_full_quota_is_harmless_unless_a_replacement_would_not_fit() {
    let folder = folder("quota");
    for (pods, code) in [(3, 0), (2, 14)] {
        let quota =
            format!("{{apiVersion: v1, kind: ResourceQuota, metadata: {{name: q}}, spec: {{hard: {{pods: {pods}}}}}}}");
        fs::write(folder.0.join("quota.yaml"), quota).unwrap();
        let ended = folder.scenario(&format!("{HEAD}steps = [{{ at = '1s', apply = 'quota.yaml' }}]"));
        assert_eq!(ended.code, Some(code), "{ended:?}");
    }
}

#[test]
fn a_container_that_always_pulls_waits_for_the_registry() {
    let text = "expect = [{ service = 'web', max_outage_seconds = 30 }]
        steps = [
          { at = '1s', fault = 'image-pull', target = 'nodes', for = '45s' },
          { at = '2s', fault = 'container-crash', target = 'pods:app=web' },
        ]";
    let ended = folder("pull").scenario(&format!("{HEAD}{text}"));
    assert!(ended.code == Some(11) && ended.out.contains("max_outage_seconds is 30"), "{ended:?}");
}

#[test]
#[ignore = "needs time: a sweep"]
fn a_workload_is_not_ready_without_the_service_that_it_needs() {
    let folder = folder("calls");
    fs::write(folder.0.join("web.yaml"), format!("{WEB}---\n{}", WEB.replace("web", "db"))).unwrap();
    let text = "calls = [{ from = 'web', to = 'db', needed = true }]\nsteps = [{ at = '1s', apply = 'closed.yaml' }]";
    let ended = folder.scenario(&format!("{HEAD}{text}"));
    assert!(ended.code == Some(11) && ended.out.contains("does not reach Service db"), "{ended:?}");
}

#[test]
#[ignore = "needs time: a sweep"]
fn a_step_may_close_a_service_to_all_but_its_named_callers() {
    let folder = folder("restricted");
    fs::write(folder.0.join("web.yaml"), format!("{WEB}---\n{}", WEB.replace("web", "db"))).unwrap();
    let text = "calls = [{ from = 'web', to = 'db' }]\nsteps = [{ at = '1s', apply = 'only.yaml' }]";
    for (app, code) in [("web", 0), ("typo", 11)] {
        let rule = format!("db}}}}, ingress: [{{from: [{{podSelector: {{matchLabels: {{app: {app}}}}}}}]}}]");
        fs::write(folder.0.join("only.yaml"), SHUT.replace("db}}", &rule)).unwrap();
        let ended = folder.scenario(&format!("{HEAD}{text}"));
        assert_eq!(ended.code, Some(code), "{ended:?}");
    }
}
