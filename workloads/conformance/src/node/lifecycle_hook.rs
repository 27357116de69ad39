//! The lifecycle hooks `postStart` and `preStop`.

use crate::behaviour::table;
use crate::containers::POD_END;
use crate::context::Context;
use crate::failure::Outcome;
use crate::manifests::{BUSYBOX, PAUSE, one_shot, shell};
use crate::servers;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Container Lifecycle Hook when create a pod with lifecycle hook should execute poststart exec hook properly \
     [NodeConformance]"
        => a_post_start_command_runs,
    "Container Lifecycle Hook when create a pod with lifecycle hook should execute prestop exec hook properly \
     [NodeConformance]"
        => a_pre_stop_command_runs,
    "Container Lifecycle Hook when create a pod with lifecycle hook should execute poststart http hook properly \
     [NodeConformance]"
        => a_post_start_request_is_sent,
    "Container Lifecycle Hook when create a pod with lifecycle hook should execute prestop http hook properly \
     [NodeConformance]"
        => a_pre_stop_request_is_sent,
}

const POST_START_TIMEOUT: Duration = Duration::from_secs(120);
const PRE_STOP_TIMEOUT: Duration = Duration::from_secs(30);

#[derive(Clone, Copy, PartialEq, Eq)]
enum Hook {
    PostStart,
    PreStop,
}

/// Checks that a pod's hook, a command or a request, reaches a server.
async fn reaches_a_server(context: &Context, hook: Hook, by_command: bool) -> Outcome {
    let server = one_shot("server", &[shell("server", &servers::http(8080))], &[]);
    let server = context.run_pod(&server).await?;
    let address = server["status"]["podIP"].as_str().unwrap_or_default();
    let (name, path) = match hook {
        Hook::PostStart => ("postStart", "/echo?msg=poststart"),
        Hook::PreStop => ("preStop", "/echo?msg=prestop"),
    };
    let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
    let handler = if by_command {
        json!({"exec": {"command": ["sh", "-c", format!("wget -q -O - 'http://{host}:8080{path}'")]}})
    } else {
        json!({"httpGet": {"path": path, "host": address, "port": 8080}})
    };
    let mut container = json!({"name": "hooked", "image": PAUSE, "lifecycle": {name: handler}});
    if by_command {
        container["image"] = json!(BUSYBOX);
        container["command"] = json!(["sleep", "1000000"]);
    }
    let mut pod = one_shot("hooked", &[container], &[]);
    pod["spec"]["restartPolicy"] = json!("Always");
    pod["spec"]["terminationGracePeriodSeconds"] = Value::Null;
    // Runs on the server's node, because other nodes may be unable to reach its pod IP.
    pod["spec"]["nodeName"] = server["spec"]["nodeName"].clone();
    context.run_pod(&pod).await?;
    let request = format!("GET {path}\n");
    if hook == Hook::PostStart {
        context.wait_for_log("server", "", &request, POST_START_TIMEOUT).await?;
    }
    let pods = context.objects("v1", "pods");
    pods.delete_with("hooked", &json!({"gracePeriodSeconds": 15})).await?;
    pods.wait_gone("hooked", "", POD_END).await?;
    if hook == Hook::PreStop {
        context.wait_for_log("server", "", &request, PRE_STOP_TIMEOUT).await?;
    }
    Ok(())
}

async fn a_post_start_command_runs(context: &Context) -> Outcome {
    reaches_a_server(context, Hook::PostStart, true).await
}

async fn a_pre_stop_command_runs(context: &Context) -> Outcome {
    reaches_a_server(context, Hook::PreStop, true).await
}

async fn a_post_start_request_is_sent(context: &Context) -> Outcome {
    reaches_a_server(context, Hook::PostStart, false).await
}

async fn a_pre_stop_request_is_sent(context: &Context) -> Outcome {
    reaches_a_server(context, Hook::PreStop, false).await
}
