//! `kubectl logs`.

use crate::behaviour::table;
use crate::context::{Context, POD_START};
use crate::failure::{Outcome, ensure};
use crate::manifests::BUSYBOX;
use rt::time::sleep;
use serde_json::Value;
use std::time::Duration;

table! {
    "Kubectl logs logs should be able to retrieve and filter logs" => a_log_is_read_in_parts,
}

/// Delay after which existing log lines are more than a second old, even with rounded timestamps.
const AGING_DELAY: Duration = Duration::from_millis(2500);

async fn a_log_is_read_in_parts(context: &Context) -> Outcome {
    let script =
        "for number in $(seq 100); do echo \"$number GET /api/v1/namespaces/kube-system/pods\"; sleep 0.2; done";
    let image = format!("--image={BUSYBOX}");
    let run = ["run", "writer", &image, "--restart=Never", "--pod-running-timeout=2m", "--", "sh", "-c", script];
    context.kubectl(&run, "").await?;
    let runs = |pod: &Value| matches!(pod["status"]["phase"].as_str(), Some("Running" | "Succeeded"));
    context.objects("v1", "pods").wait_for("writer", "runs", POD_START, runs).await?;

    let logs = async |flags: &[&str]| context.kubectl(&[&["logs", "writer", "writer"], flags].concat(), "").await;
    let mut wait = context.wait("the container has logged what it should", POD_START);
    while !logs(&[]).await?.contains("/api/v1/namespaces/kube-system") {
        wait.again().await?;
    }
    let last = logs(&["--tail=1"]).await?;
    ensure(last.trim_end().lines().count() == 1, format!("the last line is {last:?}"))?;
    let first = logs(&["--limit-bytes=1"]).await?;
    ensure(first.len() == 1, format!("the first byte is {first:?}"))?;
    let last = logs(&["--tail=1", "--timestamps"]).await?;
    let (time, rest) = last.split_once(' ').unwrap_or_default();
    let is_time = time.len() >= "2026-01-31T12:00:00Z".len() && time.as_bytes()[10] == b'T' && !rest.is_empty();
    ensure(is_time && last.trim_end().lines().count() == 1, format!("the last line with its time is {last:?}"))?;

    sleep(AGING_DELAY).await;
    let recent = logs(&["--since=1s"]).await?.lines().count();
    let all = logs(&["--since=24h"]).await?.lines().count();
    ensure(recent < all, format!("{recent} lines are of the last second, and {all} of the last day"))?;
    context.kubectl(&["delete", "pod", "writer"], "").await.map(drop)
}
