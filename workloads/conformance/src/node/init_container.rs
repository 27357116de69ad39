//! Init containers, which run in sequence before the app containers start.

use crate::behaviour::table;
use crate::containers::{has_ended, name_of};
use crate::context::{Context, POD_START};
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::manifests::{BUSYBOX, PAUSE, condition, has_condition, one_shot};
use rt::time::Instant;
use serde_json::{Value, json};

table! {
    "InitContainer should invoke init containers on a RestartNever pod [NodeConformance]"
        => init_containers_run_with_restart_never,
    "InitContainer should invoke init containers on a RestartAlways pod [NodeConformance]"
        => init_containers_run_with_restart_always,
    "InitContainer should not start app containers if init containers fail on a RestartAlways pod [NodeConformance]"
        => a_failed_init_container_is_retried,
    "InitContainer should not start app containers and fail the pod if init containers fail on a RestartNever pod \
     [NodeConformance]"
        => a_failed_init_container_fails_a_pod_with_restart_never,
}

/// Returns a pod with two init containers that run these programs, and one app container.
fn pod(restart: &str, programs: [&str; 2], app: Value) -> Value {
    let mut pod = one_shot("init", &[app], &[]);
    pod["spec"]["restartPolicy"] = json!(restart);
    let [one, two] = programs.map(|program| json!({"image": BUSYBOX, "command": [program]}));
    pod["spec"]["initContainers"] = json!([one, two]);
    pod["spec"]["initContainers"][0]["name"] = json!("init1");
    pod["spec"]["initContainers"][1]["name"] = json!("init2");
    pod
}

fn exiting_container() -> Value {
    json!({"name": "run1", "image": BUSYBOX, "command": ["/bin/true"]})
}

fn long_running_container() -> Value {
    json!({"name": "run1", "image": PAUSE, "resources": {"limits": {"cpu": "100m"}}})
}

/// Creates a pod and watches it until `is_last` holds. Checks at each step that no app container has started before the
/// pod is initialized, and returns the last state.
async fn follow(context: &Context, pod: &Value, is_last: impl Fn(&Value) -> Outcome<bool> + Send) -> Outcome<Value> {
    let pods = context.objects("v1", "pods");
    let created = pods.create(pod).await?;
    let version = created["metadata"]["resourceVersion"].as_str().unwrap_or_default();
    let name = name_of(&created);
    let mut watch = pods.watch(&format!("fieldSelector=metadata.name%3D{name}&resourceVersion={version}")).await?;
    let begun = Instant::now();
    let mut was_initialized = false;
    loop {
        let event = watch.next(POD_START.saturating_sub(begun.elapsed())).await?;
        ensure(event.kind == "MODIFIED", format!("the pod is {} meanwhile", event.kind))?;
        let pod = event.object;
        let is_initialized = has_condition(&pod, "Initialized");
        ensure(is_initialized || !was_initialized, "the pod was initialized, and is not any more")?;
        was_initialized = is_initialized;
        for status in pod["status"]["containerStatuses"].as_array().into_iter().flatten() {
            if !is_initialized {
                equal("what the application waits for", &status["state"]["waiting"]["reason"], "PodInitializing")?;
                equal("the restarts of the application", &status["restartCount"], 0)?;
            }
        }
        if is_last(&pod)? {
            return Ok(pod);
        }
    }
}

/// Checks that both init containers have run.
fn is_initialized(pod: &Value) -> Outcome {
    equal("the pod is initialized", &json!(has_condition(pod, "Initialized")), true)?;
    let statuses = pod["status"]["initContainerStatuses"].as_array().map(Vec::as_slice).unwrap_or_default();
    ensure(statuses.len() == 2, format!("there are {} statuses of two containers", statuses.len()))?;
    for status in statuses {
        equal("a container is ready", &status["ready"], true)?;
        equal("a container's exit code", &status["state"]["terminated"]["exitCode"], 0)?;
    }
    Ok(())
}

async fn init_containers_run_with_restart_never(context: &Context) -> Outcome {
    let last =
        follow(context, &pod("Never", ["/bin/true", "/bin/true"], exiting_container()), |pod| Ok(has_ended(pod)))
            .await?;
    equal("the phase", &last["status"]["phase"], "Succeeded")?;
    is_initialized(&last)
}

async fn init_containers_run_with_restart_always(context: &Context) -> Outcome {
    let runs = |pod: &Value| {
        ensure(!has_ended(pod), "the pod has ended")?;
        Ok(pod["status"]["phase"] == "Running")
    };
    let last = follow(context, &pod("Always", ["/bin/true", "/bin/true"], long_running_container()), runs).await?;
    is_initialized(&last)
}

/// Checks that a pod's status names the init containers that have not completed.
fn expect_incomplete(pod: &Value, containers: &str) -> Outcome {
    let initialized = condition(pod, "Initialized").unwrap_or(&Value::Null);
    equal("the pod is initialized", &initialized["status"], "False")?;
    equal("the reason", &initialized["reason"], "ContainersNotInitialized")?;
    equal("the message", &initialized["message"], format!("containers with incomplete status: [{containers}]"))?;
    equal("the number of statuses", &json!(pod["status"]["initContainerStatuses"].as_array().map(Vec::len)), 2)
}

async fn a_failed_init_container_is_retried(context: &Context) -> Outcome {
    let was_tried_thrice = |pod: &Value| {
        let statuses = &pod["status"]["initContainerStatuses"];
        if statuses.as_array().map(Vec::len) != Some(2) {
            return Ok(false);
        }
        equal("what the second container waits for", &statuses[1]["state"]["waiting"]["reason"], "PodInitializing")?;
        let code = &statuses[0]["state"]["terminated"]["exitCode"];
        ensure(*code != 0, "the first container succeeds")?;
        let restarts = statuses[0]["restartCount"].as_u64().unwrap_or_default();
        Ok(!statuses[0]["lastState"]["terminated"].is_null() && restarts >= 3)
    };
    let last = follow(context, &pod("Always", ["/bin/false", "/bin/true"], long_running_container()), was_tried_thrice)
        .await?;
    equal("the phase", &last["status"]["phase"], "Pending")?;
    expect_incomplete(&last, "init1 init2")
}

async fn a_failed_init_container_fails_a_pod_with_restart_never(context: &Context) -> Outcome {
    let mut app = exiting_container();
    app["resources"] = json!({"limits": {"cpu": "100m"}});
    let last = follow(context, &pod("Never", ["/bin/true", "/bin/false"], app), |pod| Ok(has_ended(pod))).await?;
    let statuses = &last["status"]["initContainerStatuses"];
    equal("the first container's exit code", &statuses[0]["state"]["terminated"]["exitCode"], 0)?;
    let code = statuses[1]["state"]["terminated"]["exitCode"].as_i64();
    ensure(code.is_some_and(|code| code != 0), "the second container has not failed")?;
    equal("the phase", &last["status"]["phase"], "Failed")?;
    expect_incomplete(&last, "init2")?;
    if last["status"]["containerStatuses"][0]["state"]["waiting"].is_null() {
        return Err(Failure::from("the application does not wait"));
    }
    Ok(())
}
