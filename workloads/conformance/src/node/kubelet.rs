//! Containers that run simple commands: their logs, status and files.

use crate::behaviour::table;
use crate::containers::{escape, has_ended};
use crate::context::{Context, POD_START};
use crate::failure::{Outcome, ensure, equal};
use crate::manifests::{one_shot, shell};
use bytes::Bytes;
use client::Method;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Kubelet when scheduling a busybox command in a pod should print the output to logs [NodeConformance]"
        => the_output_of_a_command_is_logged,
    "Kubelet when scheduling a busybox command that always fails in a pod should have an terminated reason \
     [NodeConformance]"
        => a_command_that_fails_has_a_reason,
    "Kubelet when scheduling a busybox command that always fails in a pod should be possible to delete \
     [NodeConformance]"
        => a_pod_that_fails_can_be_deleted,
    "Kubelet when scheduling an agnhost Pod with hostAliases should write entries to /etc/hosts [NodeConformance]"
        => a_pod_has_host_aliases,
    "Kubelet when scheduling a read only busybox container should not write to root filesystem [LinuxOnly] \
     [NodeConformance]"
        => a_read_only_image_is_not_written,
}

const LOG_TIMEOUT: Duration = Duration::from_secs(60);

/// Waits until the log is exactly this text.
async fn has_log(context: &Context, path: &str, expected: &str) -> Outcome {
    let mut wait = context.wait(&format!("the log is {expected:?}"), LOG_TIMEOUT);
    loop {
        let answer = context.request(Method::GET, path, &[], Bytes::new()).await?;
        let log = answer.success().unwrap_or_default();
        if log == expected.as_bytes() {
            return Ok(());
        }
        wait.again_after(&json!(String::from_utf8_lossy(&log))).await?;
    }
}

async fn the_output_of_a_command_is_logged(context: &Context) -> Outcome {
    let pod = context.run_pod(&one_shot("hello", &[shell("hello", "echo 'Hello World' ; sleep 240")], &[])).await?;
    let since = escape(pod["metadata"]["creationTimestamp"].as_str().unwrap_or_default());
    let path = format!("{}/hello/log?sinceTime={since}", context.objects("v1", "pods").path());
    has_log(context, &path, "Hello World\n").await
}

fn failing() -> Value {
    let container = json!({"name": "false", "image": crate::manifests::BUSYBOX, "command": ["/bin/false"]});
    one_shot("false", &[container], &[])
}

async fn a_command_that_fails_has_a_reason(context: &Context) -> Outcome {
    let pods = context.objects("v1", "pods");
    pods.create(&failing()).await?;
    let has_reason = |pod: &Value| {
        let statuses = pod["status"]["containerStatuses"].as_array().map(Vec::as_slice).unwrap_or_default();
        let [status] = statuses else { return false };
        let ended = &status["state"]["terminated"];
        ended["exitCode"].as_i64().is_some_and(|code| code != 0)
            && ended["reason"].as_str().is_some_and(|it| !it.is_empty())
    };
    pods.wait_for("false", "has ended for a reason", POD_START, has_reason).await.map(drop)
}

async fn a_pod_that_fails_can_be_deleted(context: &Context) -> Outcome {
    let pods = context.objects("v1", "pods");
    pods.create(&failing()).await?;
    pods.delete("false").await?;
    Ok(())
}

async fn a_pod_has_host_aliases(context: &Context) -> Outcome {
    let mut pod = one_shot("aliases", &[shell("hosts", "cat /etc/hosts")], &[]);
    pod["spec"]["hostAliases"] = json!([{"ip": "123.45.67.89", "hostnames": ["foo", "bar"]}]);
    let pods = context.objects("v1", "pods");
    pods.create(&pod).await?;
    pods.wait_for("aliases", "ends", POD_START, has_ended).await?;
    let hosts = context.logs("aliases", "").await?;
    ensure(hosts.contains("123.45.67.89\tfoo\tbar"), format!("/etc/hosts lacks the aliases: {hosts}"))
}

async fn a_read_only_image_is_not_written(context: &Context) -> Outcome {
    let mut container = shell("writer", "echo test > /file; sleep 240");
    container["command"][0] = json!("/bin/sh");
    container["securityContext"] = json!({"readOnlyRootFilesystem": true});
    context.run_pod(&one_shot("writer", &[container], &[])).await?;
    let path = format!("{}/writer/log", context.objects("v1", "pods").path());
    has_log(context, &path, "/bin/sh: can't create /file: Read-only file system\n").await?;
    let ran = context.exec("writer", "", &["touch", "/file"]).await?;
    equal("writing succeeds", &json!(ran.code == 0), false)
}
