//! Tests the reading of input. The files are one application as printed by `helm template`, by `kubectl kustomize`, and
//! by `kubectl get` from Kubernetes 1.34. Each of its confidential values is "hunter2".

use drill::application::Application;
use drill::input::{self, InputError, Options, Snapshot, Source};
use expect_test::expect;
use serde_json::Value;

const HELM: &str = include_str!("inputs/helm.yaml");
const KUSTOMIZE: &str = include_str!("inputs/kustomize.yaml");
const CLUSTER: &str = include_str!("inputs/cluster.json");

const WEB: &str = "\
apiVersion: apps/v1
kind: Deployment
metadata:
  name: web
spec:
  replicas: 2
  selector: {matchLabels: {app: web}}
  template:
    metadata: {labels: {app: web}}
    spec:
      containers:
      - {name: proxy, image: proxy}
      - name: web
        image: web
        resources:
          requests: {cpu: 1}
";

fn read(bytes: impl Into<Vec<u8>>) -> Result<Snapshot, InputError> {
    Snapshot::read(&[Source { name: "app.yaml".into(), bytes: bytes.into() }], &Options::default())
}

/// Returns the application without its origins.
fn application(snapshot: Result<Snapshot, InputError>) -> Application {
    let (mut application, _) = snapshot.unwrap().complete(&Options::default()).unwrap();
    application.objects.iter_mut().for_each(|it| it.origin = None);
    application.mistakes.iter_mut().for_each(|it| it.site = None);
    application
}

fn with_settings(text: &str) -> Options {
    Options { settings: Some(Source { name: "drill.toml".into(), bytes: text.into() }), ..Options::default() }
}

/// Takes a snapshot of the namespace `shop`, as a user who may or may not read anything outside it.
fn take(is_admin: bool) -> Result<Snapshot, InputError> {
    let cluster: Value = serde_json::from_str(CLUSTER).unwrap();
    Snapshot::take(|arguments| {
        let is_listed = |object: &&Value| {
            let kind = object["kind"].as_str().unwrap().to_lowercase();
            let plural = format!("{kind}{}", if kind.ends_with('s') { "es" } else { "s" });
            arguments[0].split([',', '.']).any(|it| it == plural)
                && arguments.contains(&"--all-namespaces") == (object["metadata"]["namespace"] == "default")
        };
        let listed: Vec<Value> = cluster["items"].as_array().unwrap().iter().filter(is_listed).cloned().collect();
        let is_allowed = is_admin || listed.iter().all(|it| it["metadata"]["namespace"] == "shop");
        if is_allowed { Ok(listed) } else { Err("Error from server (Forbidden): cannot list".to_owned()) }
    })
}

fn describe(Application { objects, nodes, placement, assumptions, .. }: &Application) -> String {
    let objects = objects.iter().map(|it| format!("{} {}\n", it.kind(), it.name()));
    let nodes =
        nodes.iter().map(|it| format!("{} in {}: {} CPUs\n", it.name, it.zone().unwrap(), it.allocatable["cpu"]));
    let placement = placement.iter().map(|it| format!("{} {} on {}\n", it.kind, it.workload, it.node));
    objects.chain(nodes.take(3)).chain(placement).chain(assumptions.iter().map(|it| format!("{it}\n"))).collect()
}

#[test]
fn a_chart_gets_stand_ins_and_loses_what_cannot_run() {
    expect![[r#"
        PriorityClass high
        RuntimeClass sandbox
        StorageClass fast
        ServiceAccount web
        Service db
        Service web
        PodDisruptionBudget web
        ConfigMap flags
        ConfigMap web
        Secret db
        Secret tls
        StatefulSet db
        Deployment web
        Job migrate-00001
        HorizontalPodAutoscaler web
        node-1 in a: 4 CPUs
        node-2 in b: 4 CPUs
        node-3 in c: 4 CPUs
        The application's code does not run, and neither do operators.
        The cluster runs Kubernetes 1.37, whose API the input is validated against.
        Containers start in 5 s and shut down in 1 s. Routing lags by 2 s.
        Missing configuration is assumed to exist: ConfigMap flags, Secret tls.
        Missing objects have stand-ins: PriorityClass high, RuntimeClass sandbox, ServiceAccount web, StorageClass fast.
        Fields that need other controllers or real hosts are left out: csi of Deployment web.
        Helm's tests and other hooks that no drill runs are left out: Pod test-connection.
        Hooks run as in Helm without --wait, and their Jobs succeed: Job migrate-00001.
        Kinds without an effect on drills are left out: APIService, CustomResourceDefinition.
        There is no load, so autoscalers only keep workloads in their range: web.
    "#]]
    .assert_eq(&describe(&application(read(HELM))));
}

#[test]
fn a_snapshot_has_the_placement_and_the_load_of_other_namespaces() {
    expect![[r#"
        Namespace shop
        PriorityClass high
        RuntimeClass sandbox
        StorageClass fast
        ServiceAccount web
        PersistentVolume disk-1
        PersistentVolumeClaim data-db-0
        Service db
        Service web
        PodDisruptionBudget web
        ConfigMap flags
        ConfigMap web
        Secret db
        Secret tls
        StatefulSet db
        Deployment web
        HorizontalPodAutoscaler web
        worker-a.example.com in eu-a: 1250m CPUs
        worker-b.example.com in eu-b: 2 CPUs
        worker-c.example.com in eu-c: 2 CPUs
        StatefulSet db on worker-b.example.com
        Deployment web on worker-a.example.com
        Deployment web on worker-c.example.com
        The application's code does not run, and neither do operators.
        The cluster runs Kubernetes 1.37, whose API the input is validated against.
        Containers start in 5 s and shut down in 1 s. Routing lags by 2 s.
        Missing configuration is assumed to exist: ConfigMap flags, ConfigMap web, Secret db, Secret tls.
        Missing objects have stand-ins: Namespace shop, ServiceAccount web.
        Other pods (1) take room on their nodes, but are neither moved nor preempted.
        Fields that need other controllers or real hosts are left out: csi of Deployment web.
        There is no load, so autoscalers only keep workloads in their range: web.
    "#]]
    .assert_eq(&describe(&application(take(true))));
}

#[test]
fn a_snapshot_needs_rights_only_in_its_namespace() {
    expect![[r#"
        Namespace shop
        PriorityClass high
        RuntimeClass sandbox
        StorageClass fast
        ServiceAccount web
        PersistentVolumeClaim data-db-0
        Service db
        Service web
        PodDisruptionBudget web
        ConfigMap flags
        ConfigMap web
        Secret db
        Secret tls
        StatefulSet db
        Deployment web
        HorizontalPodAutoscaler web
        node-1 in a: 4 CPUs
        node-2 in b: 4 CPUs
        node-3 in c: 4 CPUs
        The application's code does not run, and neither do operators.
        The cluster runs Kubernetes 1.37, whose API the input is validated against.
        Containers start in 5 s and shut down in 1 s. Routing lags by 2 s.
        The nodes are not those of the cluster, so its pods are scheduled again.
        Missing configuration is assumed to exist: ConfigMap flags, ConfigMap web, Secret db, Secret tls.
        Missing objects have stand-ins: Namespace shop, PriorityClass high, RuntimeClass sandbox, ServiceAccount web, StorageClass fast, the volumes of PersistentVolumeClaim data-db-0.
        The snapshot lacks what its user may not list: nodes, persistentvolumes, pods of other namespaces, priorityclasses, runtimeclasses, storageclasses.
        Fields that need other controllers or real hosts are left out: csi of Deployment web.
        There is no load, so autoscalers only keep workloads in their range: web.
    "#]].assert_eq(&describe(&application(take(false))));
}

#[test]
fn a_snapshot_fails_if_the_connection_does() {
    let pod = || Ok(vec![serde_json::json!({"metadata": {"namespace": "shop"}})]);
    let taken = Snapshot::take(|arguments| if arguments == ["nodes"] { Err("timeout".to_owned()) } else { pod() });
    assert_eq!(taken.unwrap_err().0, "cannot read the cluster: timeout");
}

#[test]
fn other_nodes_replace_the_placement_and_the_volumes() {
    let (application, _) = take(true).unwrap().complete(&Options { nodes: Some(4), ..Options::default() }).unwrap();
    assert_eq!((application.nodes.len(), application.placement.len()), (4, 0));
    assert!(!format!("{:?}", application.objects).contains("disk-1"));
}

#[test]
fn a_snapshot_leaks_nothing() {
    for snapshot in [take(true), read(CLUSTER), read(HELM), read(KUSTOMIZE)] {
        let saved = snapshot.unwrap().to_json();
        assert!(!saved.contains("hunter2") && !saved.contains("managedFields"), "{saved}");
    }
}

#[test]
fn a_saved_snapshot_gives_the_same_application() {
    for snapshot in [take(true), take(false), read(CLUSTER), read(HELM), read(KUSTOMIZE)] {
        assert_eq!(application(read(snapshot.as_ref().unwrap().to_json())), application(snapshot));
    }
}

#[test]
fn hooks_of_the_same_name_and_their_mistakes_survive_a_snapshot() {
    let account = |events: &str| {
        let annotations = format!("{{helm.sh/hook: {events}, helm.sh/hook-delete-policy: hook-succeeded}}");
        format!("---\n{{apiVersion: v1, kind: ServiceAccount, metadata: {{name: web, annotations: {annotations}}}}}\n")
    };
    let chart = format!("{WEB}      serviceAccountName: web\n{}{}", account("pre-upgrade"), account("pre-install"));
    let direct = application(read(chart.as_str()));
    assert_eq!((direct.objects.len(), direct.mistakes.len()), (3, 1));
    assert_eq!(application(read(read(chart).unwrap().to_json())), direct);
}

#[test]
fn the_form_of_the_input_changes_nothing() {
    let documents: Vec<&str> = KUSTOMIZE.split("\n---\n").collect();
    let values: Vec<Value> = documents.iter().map(|it| api::yaml::parse(it.as_bytes(), 1 << 20).unwrap().0).collect();
    let list = serde_json::json!({"apiVersion": "v1", "kind": "List", "items": values});
    let expected = application(read(KUSTOMIZE));
    for form in [
        format!("\u{feff}{}", KUSTOMIZE.replace('\n', "\r\n")),
        format!("%YAML 1.1\n---\n{}", documents.join("\n...\n--- # empty\n\n---\nnull\n---\n\u{feff}# comment\n")),
        format!("{KUSTOMIZE}---\n{KUSTOMIZE}"),
        documents.iter().rev().map(|it| format!("{it}\n---\n")).collect(),
        values.iter().map(|it| format!("{it:#}\n").replace("  ", "\t")).collect(),
        list["items"].to_string(),
        api::yaml::write(&list),
    ] {
        assert_eq!(application(read(form.as_str())), expected, "{form}");
    }
    let utf16: Vec<u8> = format!("\u{feff}{KUSTOMIZE}").encode_utf16().flat_map(u16::to_le_bytes).collect();
    assert_eq!(application(read(utf16)), expected);
}

#[test]
fn the_last_definition_counts() {
    let application = application(read(format!("{WEB}---\n{}", WEB.replace("replicas: 2", "replicas: 3"))));
    assert_eq!(application.objects[0].object["spec"]["replicas"], 3);
    assert!(application.assumptions.concat().contains("several definitions"));
}

#[test]
fn messages_of_helm_before_the_manifests_are_skipped() {
    for preamble in ["Pulled: example.com/web:1\nDigest: sha256:0a\n", "WARNING: the file is readable. Location: /x\n"]
    {
        let application = application(read(format!("{preamble}---\n{WEB}")));
        assert!(application.objects.len() == 1 && application.assumptions.concat().contains("app.yaml:1 is not a"));
    }
    let without_kind = format!("{}---\n{WEB}", WEB.replace("kind: Deployment\n", ""));
    assert!(read(without_kind).unwrap_err().0.contains("kind: Required value"));
}

#[test]
fn an_object_knows_its_template() {
    let (application, _) = read(HELM).unwrap().complete(&Options::default()).unwrap();
    let template = |kind| application.objects.iter().find(|it| it.kind() == kind)?.origin.clone()?.template;
    assert_eq!(template("StatefulSet").unwrap(), "shop/templates/db.yaml");
    assert_eq!(template("Deployment").unwrap(), "shop/templates/web.yaml");
}

#[test]
fn a_webhook_takes_part_if_its_service_is_in_the_input() {
    let load = |namespace: &str| {
        let options = Options { namespace: Some(namespace.into()), ..Options::default() };
        let (application, _) = input::load(&[Source { name: "helm".into(), bytes: HELM.into() }], &options).unwrap();
        (application.objects.last().unwrap().kind().to_owned(), application.unjudged.len())
    };
    assert_eq!(load("shop"), ("ValidatingWebhookConfiguration".to_owned(), 1));
    assert_eq!(load("other"), ("HorizontalPodAutoscaler".to_owned(), 2));
}

#[test]
fn errors_name_file_line_and_field() {
    let nameless = WEB.replace("image: web", "image: ''");
    let aliases: String = (1..9).map(|n| format!("a{n}: &a{n} [{}]\n", format!("*a{},", n - 1).repeat(9))).collect();
    let errors = [
        WEB.replace("replicas: 2", "replicas: two"),
        WEB.replace("replicas: 2", "replica: 2"),
        WEB.replace("replicas: 2", "replicas: {{ .Values.replicas }}"),
        WEB.replace("replicas: 2", "replicas: 2000000000"),
        WEB.replace("cpu: 1", "cpu: much"),
        WEB.replace("cpu: 1", "cpu: -1"),
        WEB.replace("apps/v1", "extensions/v1beta1"),
        format!("# Source: shop/web.yaml\n{}", WEB.replace("apps/v1", "apps/v1beta2")),
        WEB.replace("apps/v1", "apps.k8s.io/v1"),
        WEB.replace("Deployment", "Deploymnt"),
        WEB.replace("  name: web\n", ""),
        format!("{WEB}---\n{nameless}"),
        format!("kind: List\nitems:\n- {}", nameless.replace('\n', "\n  ")),
        WEB.repeat(2),
        format!("a0: &a0 {}\n{aliases}", "x".repeat(input::MAX_BYTES >> 12)),
        "replicaCount: 1".to_owned(),
        "\n\nnot found".to_owned(),
        "# nothing".to_owned(),
        "\0".to_owned(),
    ]
    .map(|text| read(text).and_then(|it| it.complete(&Options::default())).unwrap_err().0 + "\n");
    expect![[r#"
        app.yaml:6: Deployment web: spec.replicas: expected int32, found string
        app.yaml:6: Deployment web: spec.replica: unknown field in Kubernetes 1.37; correct it, or if a newer release has it, pass --ignore-unknown-fields
        app.yaml:6: invalid YAML: invalid map key: {".Values.replicas":null}; if this is a template, render it first
        app.yaml:1: Deployment web: with it there are 2000000000 pods, and the limit is 5000; drill fewer replicas
        app.yaml:16: Deployment web: spec.template.spec.containers[1].resources.requests.cpu: expected a quantity such as 2, 500m or 16Gi
        app.yaml:16: Deployment web: spec.template.spec.containers[1].resources.requests[cpu]: Invalid value: "-1": must be greater than or equal to 0
        app.yaml:1: Deployment web: apiVersion: extensions/v1beta1 is not served; use apps/v1
        app.yaml:2: Deployment web: apiVersion: apps/v1beta2 is not served; use apps/v1, or pass --api-versions apps/v1/Deployment to helm template
        app.yaml:1: Deployment web: apiVersion: apps.k8s.io/v1 is not served; use apps/v1
        app.yaml:2: Deploymnt web: kind: apps/v1 has no such kind
        app.yaml:3: Deployment: metadata.name: Required value: name or generateName is required
        app.yaml:31: Deployment web: spec.template.spec.containers[1].image: Required value
        app.yaml:16: Deployment web: spec.template.spec.containers[1].image: Required value
        app.yaml:18: kind is set twice; separate objects with a line of ---
        app.yaml:1: the document has more than 33554432 bytes, with aliases expanded
        app.yaml:1: kind: Required value; pass only Kubernetes manifests
        app.yaml:3: expected a Kubernetes object with apiVersion, kind and metadata
        nothing to drill: found no Deployment, StatefulSet, DaemonSet, ReplicaSet, Rollout or Pod
        app.yaml: not a text in UTF-8; unpack it, or save it as UTF-8
    "#]].assert_eq(&errors.concat());
}

#[test]
fn the_documented_settings_take_effect() {
    let page = include_str!("../../../../../docs/testbed/drills.md");
    let example = page.split("```").filter_map(|block| block.strip_prefix("toml")).last().unwrap();
    let (application, settings) = read(HELM).unwrap().complete(&with_settings(example)).unwrap();
    let zones: String = application.nodes.iter().filter_map(|it| it.zone()).collect();
    let last = application.nodes.last().unwrap();
    assert_eq!(
        [&zones, &last.labels["pool"], &last.taints[0].key, &last.allocatable["cpu"]],
        ["abcabcab", "db", "pool", "8"]
    );
    let subject =
        |kind: &str, name: &str| drill::Subject { namespace: "default".into(), name: name.into(), kind: kind.into() };
    assert_eq!(settings.timing_of(&subject("StatefulSet", "db")).start_seconds, 60);
    assert_eq!(settings.timing_of(&subject("Deployment", "web")).start_seconds, 10);
    assert_eq!((settings.routing_lag_seconds, settings.strict), (5, true));
    assert_eq!(application.objects.iter().filter(|it| it.declared_kind() == "Cluster").count(), 1);
    assert_eq!(settings.limits("drain", &subject("StatefulSet", "db")).min_ready, Some(2));
    assert_eq!(settings.limits("zone-loss", &subject("Service", "web")).max_outage_seconds, Some(400));
    assert_eq!(settings.limits("drain", &subject("Service", "web")).max_outage_seconds, None);
}

#[test]
fn errors_in_settings_name_the_line() {
    let errors = [
        "start = 5",
        "\nstart_seconds = 100000",
        "[[nodes]]\ncount = 0",
        "[[nodes]]\n[[nodes]]\ncount = 4000000000",
        "[[nodes]]\nmemory = '16GB'",
        "[[nodes]]\nmemory = 16",
        "[[nodes]]\ncpu = 4000",
        "[[nodes]]\nnames = ['big', 'big']",
        "[[nodes]]\nlabels = {rack = 1}",
        "[[nodes]]\ntaints = ['gpu']",
        "[[pods]]\nowner = 'db'\nreplicas = 3",
        "[[pods]]\nowner = 'Cluster/db'\nreplicas = 3\nrequests = {cpu = 'much'}",
        "\n[[expect]]\nworkload = 'wbe'\nmin_ready = 1",
        "[[expect]]\nworkload = 'web'",
        "[[expect]]\nignore = true\ndrills = ['fire']",
    ]
    .map(|text| read(WEB).unwrap().complete(&with_settings(text)).unwrap_err().0 + "\n");
    expect![[r#"
        drill.toml:1: invalid TOML settings: unknown field `start`, expected one of `start_seconds`, `shutdown_delay_seconds`, `shutdown_seconds`, `routing_lag_seconds`, `strict`, `nodes`, `pods`, `timing`, `expect`, `accept`, `calls`; the nearest is `start_seconds`
        drill.toml:2: invalid TOML settings: must be at most 3600 seconds
        drill.toml:2: invalid TOML settings: invalid value: integer `0`, expected a nonzero u32
        drill.toml:2: 4000000006 nodes exceed the limit of 500; choose fewer with count or --nodes
        drill.toml:1: Node node-1: status.allocatable.memory: expected a quantity such as 2, 500m or 16Gi
        drill.toml:1: memory = 16 means 16 bytes; write "16Gi" or "16Mi"
        drill.toml:1: cpu = 4000 means 4000 CPUs; write "4000m" for millicores
        drill.toml:1: two nodes are named big; change names
        drill.toml:2: invalid TOML settings: a label needs a string or a list of strings
        drill.toml:1: Node node-1: metadata.taints[0].effect: Required value
        drill.toml:1: write owner as KIND/NAME, such as Cluster/db
        drill.toml:1: Cluster db: spec.template.spec.containers[0].resources.requests.cpu: expected a quantity such as 2, 500m or 16Gi
        drill.toml:2: nothing matches "wbe"; the nearest is "web"; the input has Deployment/web in default
        drill.toml:1: nothing is expected; set max_outage_seconds, max_lost_requests_seconds, min_ready, max_heal_seconds or ignore
        drill.toml:1: no drill is named "fire"; drills are: node-loss, zone-loss, drain, rollout, bad-rollout, control-plane-loss, storm, upgrade
    "#]].assert_eq(&errors.concat());
}
