//! Ephemeral containers, which are added to a running pod for debugging.

use crate::behaviour::table;
use crate::containers::contains;
use crate::context::{Context, SOON};
use crate::failure::{Outcome, equal};
use crate::manifests::{BUSYBOX, container_status, shell};
use crate::objects::Patch;
use serde_json::{Value, json};

table! {
    "Ephemeral Containers will start an ephemeral container in an existing pod [NodeConformance]"
        => a_running_pod_gets_a_container,
    "Ephemeral Containers should update the ephemeral containers in an existing pod [NodeConformance]"
        => a_running_pod_gets_a_second_container,
}

const POD: &str = "ephemeral-containers-target-pod";

async fn a_running_pod_gets_a_container(context: &Context) -> Outcome {
    let container = json!({"name": "test-container-1", "image": BUSYBOX, "command": ["/bin/sleep"], "args": ["10000"]});
    let spec = json!({"containers": [container], "terminationGracePeriodSeconds": 0});
    let pod = json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": POD}, "spec": spec});
    let pod = context.run_pod(&pod).await?;
    equal("the generation", &pod["metadata"]["generation"], 1)?;

    let mut debugger = shell("debugger", "while true; do echo polo; sleep 2; done");
    debugger["stdin"] = json!(true);
    debugger["tty"] = json!(true);
    let pods = context.objects("v1", "pods");
    let patch = json!({"spec": {"ephemeralContainers": [debugger]}});
    pods.patch(&format!("{POD}/ephemeralcontainers"), Patch::Strategic, &patch).await?;
    let runs = |pod: &Value| !container_status(pod, "debugger")["state"]["running"].is_null();
    let pod = pods.wait_for(POD, "runs the new container", SOON, runs).await?;
    equal("the generation", &pod["metadata"]["generation"], 2)?;

    let ran = context.exec(POD, "debugger", &["/bin/echo", "marco"]).await?;
    contains("the output of a command", &ran.stdout, "marco")?;
    context.wait_for_log(POD, "debugger", "polo", SOON).await
}

async fn a_running_pod_gets_a_second_container(context: &Context) -> Outcome {
    a_running_pod_gets_a_container(context).await?;
    let pods = context.objects("v1", "pods");
    let count = async || {
        let pod = pods.read(&format!("/{POD}/ephemeralcontainers")).await?;
        Outcome::Ok(json!(pod["spec"]["ephemeralContainers"].as_array().map(Vec::len)))
    };
    equal("the number of ephemeral containers", &count().await?, 1)?;
    let second = json!({"name": "debugger2", "image": BUSYBOX, "imagePullPolicy": "IfNotPresent",
        "terminationMessagePolicy": "File"});
    let add = |pod: &mut Value| {
        if let Some(containers) = pod["spec"]["ephemeralContainers"].as_array_mut() {
            containers.push(second.clone());
        }
    };
    pods.change_sub(POD, "ephemeralcontainers", add).await?;
    equal("the number of ephemeral containers", &count().await?, 2)
}
