//! Containers that exit: their restarts, status and termination messages.

use crate::behaviour::table;
use crate::containers::{POD_END, has_ended};
use crate::context::{Context, POD_START};
use crate::failure::{Outcome, equal};
use crate::manifests::{container_status, is_ready, one_shot, shell};
use serde_json::{Value, json};

table! {
    "Container Runtime blackbox test when starting a container that exits should run with the expected status \
     [NodeConformance]"
        => restarts_follow_the_policy,
    "Container Runtime blackbox test on terminated container should report termination message if \
     TerminationMessagePath is set as non-root user and at a non-default path [NodeConformance]"
        => any_user_writes_the_termination_message_to_any_path,
    "Container Runtime blackbox test on terminated container should report termination message from log output if \
     TerminationMessagePolicy FallbackToLogsOnError is set [NodeConformance]"
        => the_log_of_a_failure_is_the_termination_message,
    "Container Runtime blackbox test on terminated container should report termination message as empty when pod \
     succeeds and TerminationMessagePolicy FallbackToLogsOnError is set [NodeConformance]"
        => a_success_without_a_file_has_no_termination_message,
    "Container Runtime blackbox test on terminated container should report termination message from file when pod \
     succeeds and TerminationMessagePolicy FallbackToLogsOnError is set [NodeConformance]"
        => the_file_of_a_success_is_the_termination_message,
}

/// A script that fails on its first run, succeeds on its second, and keeps running on its third.
const THREE_RUNS: &str = "
f=/restart-count/runs
echo run >>$f
case $(wc -l <$f) in
  1) exit 1 ;;
  2) exit 0 ;;
esac
while true; do sleep 1; done";

async fn restarts_follow_the_policy(context: &Context) -> Outcome {
    let pods = context.objects("v1", "pods");
    for (policy, restarts, phase, state, ready) in [
        ("Always", 2, "Running", "running", true),
        ("OnFailure", 1, "Succeeded", "terminated", false),
        ("Never", 0, "Failed", "terminated", false),
    ] {
        let name = policy.to_lowercase();
        let mut container = shell("runs", THREE_RUNS);
        container["volumeMounts"] = json!([{"name": "restart-count", "mountPath": "/restart-count"}]);
        let volume = json!({"name": "restart-count", "emptyDir": {"medium": "Memory"}});
        let mut pod = one_shot(&name, &[container], &[volume]);
        pod["spec"]["restartPolicy"] = json!(policy);
        pods.create(&pod).await?;
        let is_as_expected = |pod: &Value| {
            container_status(pod, "runs")["restartCount"] == restarts
                && pod["status"]["phase"] == phase
                && is_ready(pod) == ready
        };
        let pod = pods.wait_for(&name, "follows its policy", POD_START, is_as_expected).await?;
        let states = container_status(&pod, "runs")["state"].as_object();
        equal("the state", &json!(states.map(|states| states.keys().collect::<Vec<_>>())), json!([state]))?;
        pods.delete(&name).await?;
        pods.wait_gone(&name, "", POD_END).await?;
    }
    Ok(())
}

/// Checks the termination message of a container with these fields, and the final phase of its pod.
async fn ends_with(context: &Context, script: &str, fields: Value, phase: &str, message: &str) -> Outcome {
    let mut container = shell("last-words", script);
    container["command"][0] = json!("/bin/sh");
    for (field, value) in fields.as_object().into_iter().flatten() {
        container[field] = value.clone();
    }
    let pods = context.objects("v1", "pods");
    pods.create(&one_shot("last-words", &[container], &[])).await?;
    let pod = pods.wait_for("last-words", "ends", POD_START, has_ended).await?;
    equal("the phase", &pod["status"]["phase"], phase)?;
    let ended = &container_status(&pod, "last-words")["state"]["terminated"];
    equal("the container has ended", &json!(ended.is_object()), true)?;
    equal("the last message", &json!(ended["message"].as_str().unwrap_or_default()), message)?;
    pods.delete("last-words").await?;
    Ok(())
}

async fn any_user_writes_the_termination_message_to_any_path(context: &Context) -> Outcome {
    let fields =
        json!({"terminationMessagePath": "/dev/termination-custom-log", "securityContext": {"runAsUser": 10000}});
    ends_with(context, "/bin/echo -n DONE > /dev/termination-custom-log", fields, "Succeeded", "DONE").await
}

fn fall_back() -> Value {
    json!({"terminationMessagePath": "/dev/termination-log", "terminationMessagePolicy": "FallbackToLogsOnError"})
}

async fn the_log_of_a_failure_is_the_termination_message(context: &Context) -> Outcome {
    ends_with(context, "/bin/echo -n DONE; /bin/false", fall_back(), "Failed", "DONE").await
}

async fn a_success_without_a_file_has_no_termination_message(context: &Context) -> Outcome {
    ends_with(context, "/bin/echo -n DONE; /bin/true", fall_back(), "Succeeded", "").await
}

async fn the_file_of_a_success_is_the_termination_message(context: &Context) -> Outcome {
    let script = "/bin/echo -n OK > /dev/termination-log; /bin/echo DONE; /bin/true";
    ends_with(context, script, fall_back(), "Succeeded", "OK").await
}
