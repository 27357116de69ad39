//! The `preStop` hook of a terminating container.

use crate::behaviour::table;
use crate::context::{Context, POD_START};
use crate::failure::Outcome;
use crate::manifests::{BUSYBOX, one_shot, shell};
use crate::servers;
use bytes::Bytes;
use client::Method;
use serde_json::json;
use std::time::Duration;

table! {
    "PreStop should call prestop when killing a pod" => a_pre_stop_command_notifies_a_server,
}

const NOTIFICATION_TIMEOUT: Duration = Duration::from_secs(60);

async fn a_pre_stop_command_notifies_a_server(context: &Context) -> Outcome {
    let mut container = shell("server", &servers::http(8080));
    container["ports"] = json!([{"containerPort": 8080}]);
    let server = context.run_pod(&one_shot("server", &[container], &[])).await?;
    let address = server["status"]["podIP"].as_str().unwrap_or_default();
    let host = if address.contains(':') { format!("[{address}]") } else { address.to_owned() };
    let tell = json!(["wget", "-O-", "--post-data={\"Source\": \"prestop\"}", format!("http://{host}:8080/write")]);
    let container = json!({"name": "tester", "image": BUSYBOX, "command": ["sleep", "600"],
        "lifecycle": {"preStop": {"exec": {"command": tell}}}});
    let pods = context.objects("v1", "pods");
    let pod =
        json!({"apiVersion": "v1", "kind": "Pod", "metadata": {"name": "tester"}, "spec": {"containers": [container]}});
    pods.create(&pod).await?;
    pods.wait_for("tester", "runs", POD_START, |pod| pod["status"]["phase"] == "Running").await?;
    pods.delete("tester").await?;

    let path = format!("{}/server/proxy/read", pods.path());
    let mut wait = context.wait("the server was told", NOTIFICATION_TIMEOUT);
    loop {
        let answer = context.request(Method::GET, &path, &[], Bytes::new()).await?;
        let received = String::from_utf8_lossy(&answer.body).into_owned();
        if answer.code == 200 && received.contains("\"prestop\"") {
            return Ok(());
        }
        wait.again_after(&json!(received)).await?;
    }
}
