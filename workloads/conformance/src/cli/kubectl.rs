//! The effects and output of kubectl's commands.

use crate::behaviour::table;
use crate::context::{Context, POD_START, SOON};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{AGNHOST, BUSYBOX, is_ready, pod};
use crate::programs::ensure_lines;
use crate::values::{list, names};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Kubectl client Update Demo should create and stop a replication controller" => a_controller_is_created_and_deleted,
    "Kubectl client Update Demo should scale a replication controller" => a_controller_is_scaled,
    "Kubectl client Kubectl api-versions should check if v1 is in available api versions"
        => versions_of_the_api_are_listed,
    "Kubectl client Kubectl cluster-info should check if Kubernetes control plane services is included in cluster-info"
        => the_address_of_the_control_plane_is_shown,
    "Kubectl client Kubectl describe should check if kubectl describe prints relevant information for rc and pods"
        => objects_are_described,
    "Kubectl client Kubectl diff should check if kubectl diff finds a difference for Deployments"
        => a_difference_is_shown,
    "Kubectl client Kubectl expose should create services for rc" => expose_creates_services,
    "Kubectl client Kubectl label should update the label on a resource" => labels_are_set_and_removed,
    "Kubectl client Kubectl patch should add annotations for pods in rc" => pods_are_patched,
    "Kubectl client Kubectl replace should update a single-container pod's image" => a_pod_is_replaced,
    "Kubectl client Kubectl run pod should create a pod from an image when restart is Never" => a_pod_is_run,
    "Kubectl client Kubectl server-side dry-run should check if kubectl can dry-run update Pods"
        => a_dry_run_changes_nothing,
    "Kubectl client Kubectl version should check is all data is printed" => versions_are_printed,
    "Kubectl client Proxy server should support proxy with --port 0" => a_proxy_chooses_a_port,
    "Kubectl client Proxy server should support --unix-socket=/path" => a_proxy_listens_on_a_socket,
}

/// Image of a server that responds with the name of its picture.
const NAUTILUS: &str = "registry.k8s.io/e2e-test-images/nautilus:1.7";

/// Time that kubectl may wait for a pod.
const RUNNING_TIMEOUT: &str = "--pod-running-timeout=2m";

const SERVICE_START_TIMEOUT: Duration = Duration::from_secs(180);

/// Returns a ReplicationController whose pods have these labels and one container with this name, image and port.
fn controller(name: &str, replicas: u32, labels: &Value, container: &str, image: &str, port: u16) -> Value {
    let containers = json!([{"name": container, "image": image, "ports": [{"name": "server", "containerPort": port}]}]);
    json!({
        "apiVersion": "v1",
        "kind": "ReplicationController",
        "metadata": {"name": name, "labels": labels},
        "spec": {
            "replicas": replicas,
            "selector": labels,
            "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
        },
    })
}

fn primary() -> Value {
    controller("primary", 1, &json!({"app": "agnhost", "role": "primary"}), "primary", AGNHOST, 6379)
}

/// Creates an object from the standard input.
async fn create(context: &Context, object: &Value) -> Outcome {
    context.kubectl(&["create", "-f", "-"], &object.to_string()).await.map(drop)
}

/// Deletes the described object, and waits until all objects that match the selector are gone or terminating.
async fn delete(context: &Context, object: &Value, selector: &str) -> Outcome {
    context.kubectl(&["delete", "--grace-period=0", "--force", "-f", "-"], &object.to_string()).await?;
    let staying = "go-template={{range .items}}{{if not .metadata.deletionTimestamp}}{{.metadata.name}} {{end}}{{end}}";
    let mut wait = context.wait("everything is deleted", SOON);
    loop {
        let owners = context.kubectl(&["get", "rc,svc", "-l", selector, "--no-headers"], "").await?;
        let pods = context.kubectl(&["get", "pods", "-l", selector, "-o", staying], "").await?;
        if owners.is_empty() && pods.is_empty() {
            return Ok(());
        }
        wait.again_after(&format!("{owners}{pods}").into()).await?;
    }
}

/// Waits until this many pods of the demo run the right image and respond.
async fn wait_demo(context: &Context, replicas: usize) -> Outcome {
    let get = async |pod: &str, template: &str| {
        context.kubectl(&["get", "pods", pod, "-o", "template", &format!("--template={template}")], "").await
    };
    let running = r#"{{if (exists . "status" "containerStatuses")}}{{range .status.containerStatuses}}{{if (exists . "state" "running")}}{{.name}}{{end}}{{end}}{{end}}"#;
    let image = "{{range .spec.containers}}{{.image}}{{end}}";
    let mut wait = context.wait("the pods of the demo run and answer", POD_START);
    loop {
        let template = "--template={{range .items}}{{.metadata.name}} {{end}}";
        let all = context.kubectl(&["get", "pods", "-l", "name=demo", "-o", "template", template], "").await?;
        // Like upstream, inspects no pod until the count is right, because a surplus pod can disappear at any moment.
        if all.split_whitespace().count() != replicas {
            wait.again_after(&all.into()).await?;
            continue;
        }
        let mut good = 0;
        for pod in all.split_whitespace() {
            if get(pod, running).await? == "demo" && get(pod, image).await? == NAUTILUS {
                // The image responds with the name of its picture.
                let path = format!("/api/v1/namespaces/{}/pods/{pod}/proxy/data.json", context.namespace());
                let answer = context.read(&path).await.unwrap_or_default();
                good += usize::from(answer["image"].as_str().is_some_and(|image| image.contains("nautilus")));
            }
        }
        if good == replicas {
            return Ok(());
        }
        wait.again_after(&all.into()).await?;
    }
}

fn demo() -> Value {
    controller("demo", 2, &json!({"name": "demo", "version": "nautilus"}), "demo", NAUTILUS, 80)
}

async fn a_controller_is_created_and_deleted(context: &Context) -> Outcome {
    create(context, &demo()).await?;
    wait_demo(context, 2).await?;
    delete(context, &demo(), "name=demo").await
}

async fn a_controller_is_scaled(context: &Context) -> Outcome {
    create(context, &demo()).await?;
    wait_demo(context, 2).await?;
    for replicas in [1, 2] {
        let flag = format!("--replicas={replicas}");
        context.kubectl(&["scale", "rc", "demo", &flag, "--timeout=5m"], "").await?;
        wait_demo(context, replicas).await?;
    }
    delete(context, &demo(), "name=demo").await
}

async fn versions_of_the_api_are_listed(context: &Context) -> Outcome {
    let versions = context.kubectl(&["api-versions"], "").await?;
    ensure(versions.lines().any(|line| line == "v1"), format!("v1 is not among {versions}"))
}

async fn the_address_of_the_control_plane_is_shown(context: &Context) -> Outcome {
    let shown = context.kubectl(&["cluster-info"], "").await?;
    // There may be colour codes between the words.
    ensure_lines(&shown, &[&["Kubernetes control plane", "is running at"]])
}

/// Waits until the controller's only pod runs, and returns its name.
async fn wait_primary(context: &Context) -> Outcome<String> {
    let run = |pods: &[Value]| pods.iter().any(|pod| pod["status"]["phase"] == "Running");
    let pods = context.objects("v1", "pods");
    let found = pods.wait_for_list("?labelSelector=app=agnhost", "a pod runs", POD_START, run).await?;
    Ok(names(&found)[0].to_owned())
}

async fn objects_are_described(context: &Context) -> Outcome {
    let describe = async |kind: &str, name: &str| context.kubectl(&["describe", kind, name], "").await;
    let namespace = context.namespace();
    create(context, &primary()).await?;
    let labels = json!({"app": "agnhost", "role": "primary"});
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "primary", "labels": labels},
        "spec": {"selector": labels, "ports": [{"port": 6379, "targetPort": "server"}]},
    });
    create(context, &service).await?;
    let pod = wait_primary(context).await?;
    let pod_rows: &[&[&str]] = &[
        &["Name:", "primary-"],
        &["Namespace:", namespace],
        &["Node:"],
        &["Labels:", "app=agnhost"],
        &["role=primary"],
        &["Annotations:"],
        &["Status:", "Running"],
        &["IP:"],
        &["Controlled By:", "ReplicationController/primary"],
        &["Image:", AGNHOST],
        &["State:", "Running"],
        &["QoS Class:", "BestEffort"],
    ];
    ensure_lines(&describe("pod", &pod).await?, pod_rows)?;

    let controller_rows: &[&[&str]] = &[
        &["Name:", "primary"],
        &["Namespace:", namespace],
        &["Selector:", "app=agnhost,role=primary"],
        &["Labels:", "app=agnhost"],
        &["role=primary"],
        &["Annotations:"],
        &["Replicas:", "1 current", "1 desired"],
        &["Pods Status:", "1 Running", "0 Waiting", "0 Succeeded", "0 Failed"],
        &["Pod Template:"],
        &["Image:", AGNHOST],
        &["Events:"],
    ];
    let mut wait = context.wait("the controller is described", SOON);
    while let Err(failure) = ensure_lines(&describe("rc", "primary").await?, controller_rows) {
        wait.again_after(&failure.to_string().into()).await?;
    }

    let service_rows: &[&[&str]] = &[
        &["Name:", "primary"],
        &["Namespace:", namespace],
        &["Labels:", "app=agnhost"],
        &["role=primary"],
        &["Annotations:"],
        &["Selector:", "app=agnhost", "role=primary"],
        &["Type:", "ClusterIP"],
        &["IP:"],
        &["Port:", "<unset>", "6379/TCP"],
        &["Endpoints:"],
        &["Session Affinity:", "None"],
    ];
    ensure_lines(&describe("service", "primary").await?, service_rows)?;

    let nodes = context.cluster("v1", "nodes").list("").await?;
    let node = *names(&nodes).first().ok_or("there are no nodes")?;
    let node_rows: &[&[&str]] = &[
        &["Name:", node],
        &["Labels:"],
        &["Annotations:"],
        &["CreationTimestamp:"],
        &["Conditions:"],
        &["Type", "Status", "LastHeartbeatTime", "LastTransitionTime", "Reason", "Message"],
        &["Addresses:"],
        &["Capacity:"],
        &["Version:"],
        &["Kernel Version:"],
        &["OS Image:"],
        &["Container Runtime Version:"],
        &["Kubelet Version:"],
        &["Kube-Proxy Version:"],
        &["Pods:"],
    ];
    ensure_lines(&describe("node", node).await?, node_rows)?;
    let namespace_rows: &[&[&str]] = &[&["Name:", namespace], &["Labels:"], &["Annotations:"], &["Status:", "Active"]];
    ensure_lines(&describe("namespace", namespace).await?, namespace_rows)
}

async fn a_difference_is_shown(context: &Context) -> Outcome {
    let labels = json!({"app": "agnhost"});
    let deployment = |image: &str| {
        let containers = json!([{"name": "agnhost", "image": image, "ports": [{"containerPort": 80}]}]);
        json!({
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {"name": "deployment"},
            "spec": {
                "selector": {"matchLabels": labels},
                "template": {"metadata": {"labels": labels}, "spec": {"containers": containers}},
            },
        })
    };
    create(context, &deployment(AGNHOST)).await?;
    let other = deployment(BUSYBOX).to_string();
    let compared = context.run(&["kubectl", "--namespace", context.namespace(), "diff", "-f", "-"], &other).await?;
    ensure(compared.code == 1, format!("kubectl diff exits with {}: {}", compared.code, compared.stderr))?;
    for image in [AGNHOST, BUSYBOX] {
        ensure(compared.stdout.contains(image), format!("{image} is not in the difference:\n{}", compared.stdout))?;
    }
    context.kubectl(&["delete", "-f", "-"], &other).await.map(drop)
}

async fn expose_creates_services(context: &Context) -> Outcome {
    create(context, &primary()).await?;
    wait_primary(context).await?;
    for (kind, name, new, port) in [("rc", "primary", "first", 1234), ("service", "first", "second", 2345)] {
        let (named, at) = (format!("--name={new}"), format!("--port={port}"));
        context.kubectl(&["expose", kind, name, &named, &at, "--target-port=6379"], "").await?;
        let services = context.objects("v1", "services");
        let service = services.wait_for(new, "exists", SERVICE_START_TIMEOUT, |_| true).await?;
        let slices = context.objects("discovery.k8s.io/v1", "endpointslices");
        let query = format!("?labelSelector=kubernetes.io/service-name={new}");
        let has_endpoint = |slices: &[Value]| slices.iter().any(|slice| !list(&slice["endpoints"]).is_empty());
        let found =
            slices.wait_for_list(&query, "the Service has an endpoint", SERVICE_START_TIMEOUT, has_endpoint).await?;
        let endpoints: usize = found.iter().map(|slice| list(&slice["endpoints"]).len()).sum();
        ensure(endpoints == 1, format!("the Service has {endpoints} endpoints, not 1"))?;
        for slice in found.iter().filter(|slice| !list(&slice["endpoints"]).is_empty()) {
            equal("the port of the endpoint", &slice["ports"][0]["port"], 6379)?;
        }
        let ports = list(&service["spec"]["ports"]);
        ensure(ports.len() == 1, format!("the Service has {} ports, not 1", ports.len()))?;
        equal("the port of the Service", &ports[0]["port"], port)?;
        equal("the target port of the Service", &ports[0]["targetPort"], 6379)?;
    }
    Ok(())
}

async fn labels_are_set_and_removed(context: &Context) -> Outcome {
    let paused = pod("paused", &json!({"name": "paused"}));
    create(context, &paused).await?;
    context.objects("v1", "pods").wait_for("paused", "is ready", POD_START, is_ready).await?;
    let shown = async || context.kubectl(&["get", "pod", "paused", "-L", "test-label"], "").await;
    context.kubectl(&["label", "pods", "paused", "test-label=test-value"], "").await?;
    ensure(shown().await?.contains("test-value"), "the label was not set")?;
    context.kubectl(&["label", "pods", "paused", "test-label-"], "").await?;
    ensure(!shown().await?.contains("test-value"), "the label was not removed")?;
    delete(context, &paused, "name=paused").await
}

async fn pods_are_patched(context: &Context) -> Outcome {
    create(context, &primary()).await?;
    let pod = wait_primary(context).await?;
    context.kubectl(&["patch", "pod", &pod, "-p", r#"{"metadata":{"annotations":{"x":"y"}}}"#], "").await?;
    let patched = context.objects("v1", "pods").get(&pod).await?;
    equal("the annotation", &patched["metadata"]["annotations"]["x"], "y")
}

/// Fails unless the pod has a single container, with this image.
async fn ensure_image(context: &Context, name: &str, image: &str) -> Outcome<Value> {
    let pod = context.objects("v1", "pods").get(name).await?;
    let images: Vec<&Value> = list(&pod["spec"]["containers"]).iter().map(|container| &container["image"]).collect();
    ensure(images == [image], format!("the images are {images:?}, not {image}"))?;
    Ok(pod)
}

async fn a_pod_is_replaced(context: &Context) -> Outcome {
    let image = format!("--image={AGNHOST}");
    context.kubectl(&["run", "pod", &image, RUNNING_TIMEOUT, "--labels=run=pod"], "").await?;
    let runs = |pod: &Value| pod["status"]["phase"] == "Running" && is_ready(pod);
    context.objects("v1", "pods").wait_for("pod", "runs", POD_START, runs).await?;
    let shown = context.kubectl(&["get", "pod", "pod", "-o", "json"], "").await?;
    ensure(shown.contains(r#""name": "pod""#), format!("the pod has no name in {shown}"))?;
    let mut changed: Value = serde_json::from_str(&shown).map_err(|error| error.to_string())?;
    changed["spec"]["containers"][0]["image"] = BUSYBOX.into();
    context.kubectl(&["replace", "-f", "-"], &changed.to_string()).await?;
    ensure_image(context, "pod", BUSYBOX).await?;
    context.kubectl(&["delete", "pods", "pod"], "").await.map(drop)
}

async fn a_pod_is_run(context: &Context) -> Outcome {
    let image = format!("--image={AGNHOST}");
    context.kubectl(&["run", "pod", "--restart=Never", RUNNING_TIMEOUT, &image], "").await?;
    let pod = ensure_image(context, "pod", AGNHOST).await?;
    equal("the restart policy", &pod["spec"]["restartPolicy"], "Never")?;
    context.kubectl(&["delete", "pods", "pod"], "").await.map(drop)
}

async fn a_dry_run_changes_nothing(context: &Context) -> Outcome {
    let image = format!("--image={AGNHOST}");
    context.kubectl(&["run", "pod", &image, RUNNING_TIMEOUT, "--labels=run=pod"], "").await?;
    let patch = json!({"spec": {"containers": [{"name": "pod", "image": BUSYBOX}]}}).to_string();
    context.kubectl(&["patch", "pod", "pod", "-p", &patch, "--dry-run=server"], "").await?;
    ensure_image(context, "pod", AGNHOST).await?;
    context.kubectl(&["delete", "pods", "pod"], "").await.map(drop)
}

async fn versions_are_printed(context: &Context) -> Outcome {
    let versions = context.kubectl(&["version"], "").await?;
    for whose in ["Client Version: v", "Server Version: v"] {
        let version = versions.lines().find_map(|line| line.strip_prefix(whose)).unwrap_or_default();
        let parts: Vec<&str> = version.splitn(3, '.').collect();
        let is_number = |part: &&str| part.starts_with(|first: char| first.is_ascii_digit());
        ensure(parts.len() == 3 && parts.iter().all(is_number), format!("{whose}{version} is not a version"))?;
    }
    Ok(())
}

/// Runs a script that starts a proxy and requests the API versions through it.
async fn query_proxy(context: &Context, script: &str) -> Outcome {
    let ended = context.run(&["bash", "-c", script], "").await?;
    ensure(ended.code == 0, format!("the proxy does not answer: {}", ended.stderr))?;
    let answer: Value = serde_json::from_str(&ended.stdout).map_err(|error| error.to_string())?;
    ensure(!list(&answer["versions"]).is_empty(), format!("the answer has no versions: {answer}"))
}

async fn a_proxy_chooses_a_port(context: &Context) -> Outcome {
    let script = r#"
        exec 3< <(exec kubectl proxy --port=0)
        trap "kill $!" EXIT
        read -r line <&3
        curl --silent --show-error --fail --noproxy "*" "http://127.0.0.1:${line##*:}/api/"
    "#;
    query_proxy(context, script).await
}

async fn a_proxy_listens_on_a_socket(context: &Context) -> Outcome {
    let script = r#"
        folder=$(mktemp -d)
        exec 3< <(exec kubectl proxy --unix-socket="$folder/proxy")
        trap "kill $!; rm -r '$folder'" EXIT
        read -r line <&3
        curl --silent --show-error --fail --unix-socket "$folder/proxy" http://localhost/api
    "#;
    query_proxy(context, script).await
}
