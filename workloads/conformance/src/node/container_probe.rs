//! Probes, which decide when a container is ready and when it is restarted.

use crate::behaviour::table;
use crate::context::{Context, POD_START};
use crate::failure::{Failure, Outcome, ensure, equal};
use crate::manifests::{condition, container_status, is_ready, restarts, seconds, shell};
use crate::servers;
use rt::time::{Instant, sleep};
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Probing container with readiness probe should not be ready before initial delay and never restart \
     [NodeConformance]"
        => a_container_is_ready_after_the_delay_of_its_probe,
    "Probing container with readiness probe that fails should never be ready and never restart [NodeConformance]"
        => a_container_whose_probe_fails_is_not_ready,
    "Probing container should be restarted with a exec \"cat /tmp/health\" liveness probe [NodeConformance]"
        => a_command_that_fails_restarts_a_container,
    "Probing container should *not* be restarted with a exec \"cat /tmp/health\" liveness probe [NodeConformance]"
        => a_successful_command_causes_no_restart,
    "Probing container should be restarted with a /healthz http liveness probe [NodeConformance]"
        => an_http_error_restarts_a_container,
    "Probing container should *not* be restarted with a tcp:8080 liveness probe [NodeConformance]"
        => an_open_port_causes_no_restart,
    "Probing container should have monotonically increasing restart count [NodeConformance]" => restarts_are_counted,
    "Probing container should *not* be restarted with a /healthz http liveness probe [NodeConformance]"
        => an_http_success_causes_no_restart,
    "Probing container should *not* be restarted with a GRPC liveness probe [NodeConformance]"
        => a_healthy_grpc_service_causes_no_restart,
    "Probing container should be restarted with a GRPC liveness probe [NodeConformance]"
        => a_closed_port_restarts_a_container,
}

/// Time for which a container is observed.
const OBSERVATION_PERIOD: Duration = Duration::from_secs(240);

fn pod(script: &str, probe: &str, how: Value) -> Value {
    let mut container = shell("probed", script);
    container[probe] = how;
    json!({
        "apiVersion": "v1",
        "kind": "Pod",
        "metadata": {"name": "probed"},
        "spec": {"containers": [container], "terminationGracePeriodSeconds": 0},
    })
}

async fn a_container_is_ready_after_the_delay_of_its_probe(context: &Context) -> Outcome {
    const DELAY_S: i64 = 15;
    let probe = json!({"httpGet": {"path": "/", "port": 80}, "initialDelaySeconds": DELAY_S});
    let pod = context.run_pod(&pod(&servers::hostname(80), "readinessProbe", probe)).await?;
    let ready = condition(&pod, "Ready").and_then(|ready| seconds(&ready["lastTransitionTime"]));
    let started = seconds(&container_status(&pod, "probed")["state"]["running"]["startedAt"]);
    let (Some(ready), Some(started)) = (ready, started) else {
        return Err(Failure::from(format!("the pod does not say when it was started and ready: {pod}")));
    };
    ensure(ready - started >= DELAY_S, format!("the container was ready {} s after its start", ready - started))?;
    equal("the restarts", &json!(restarts(&pod)), 0)
}

async fn a_container_whose_probe_fails_is_not_ready(context: &Context) -> Outcome {
    // Nothing listens on this port.
    let probe = json!({"httpGet": {"path": "/", "port": 81}});
    let pods = context.objects("v1", "pods");
    pods.create(&pod(&servers::hostname(80), "readinessProbe", probe)).await?;
    let begun = Instant::now();
    loop {
        let pod = pods.get("probed").await?;
        ensure(!is_ready(&pod), "the pod is ready")?;
        if begun.elapsed() >= Duration::from_secs(60) {
            return equal("the restarts", &json!(restarts(&pod)), 0);
        }
        sleep(Duration::from_secs(1)).await;
    }
}

/// Checks that a container with this probe is restarted `expected` times within `limit`, or never if that is 0.
async fn is_restarted(context: &Context, script: &str, probe: Value, expected: u64, limit: Duration) -> Outcome {
    let pods = context.objects("v1", "pods");
    pods.create(&pod(script, "livenessProbe", probe)).await?;
    let has_started = |pod: &Value| {
        let state = &container_status(pod, "probed")["state"];
        !state["running"].is_null() || !state["terminated"].is_null()
    };
    let first = restarts(&pods.wait_for("probed", "has started", POD_START, has_started).await?);
    let deadline = Instant::now() + limit;
    let mut last = first;
    while Instant::now() < deadline {
        let now = restarts(&pods.get("probed").await?);
        ensure(now >= last, format!("the number of restarts falls from {last} to {now}"))?;
        last = now;
        ensure(expected > 0 || now == first, "the container is started again")?;
        if expected > 0 && now >= first + expected {
            return Ok(());
        }
        sleep(Duration::from_secs(2)).await;
    }
    ensure(expected == 0, format!("the container was started again {} times, not {expected}", last - first))
}

fn cat_health() -> Value {
    let command = json!({"command": ["cat", "/tmp/health"]});
    json!({"exec": command, "initialDelaySeconds": 15, "timeoutSeconds": 5, "failureThreshold": 1})
}

async fn a_command_that_fails_restarts_a_container(context: &Context) -> Outcome {
    let script = "echo ok >/tmp/health; sleep 10; rm -rf /tmp/health; sleep 600";
    is_restarted(context, script, cat_health(), 1, OBSERVATION_PERIOD).await
}

async fn a_successful_command_causes_no_restart(context: &Context) -> Outcome {
    is_restarted(context, "echo ok >/tmp/health; sleep 600", cat_health(), 0, OBSERVATION_PERIOD).await
}

async fn an_http_error_restarts_a_container(context: &Context) -> Outcome {
    let probe =
        json!({"httpGet": {"path": "/healthz", "port": 8080}, "initialDelaySeconds": 15, "failureThreshold": 1});
    is_restarted(context, &servers::http(8080), probe, 1, OBSERVATION_PERIOD).await
}

async fn an_open_port_causes_no_restart(context: &Context) -> Outcome {
    let probe = json!({"tcpSocket": {"port": 8080}, "initialDelaySeconds": 15, "failureThreshold": 1});
    is_restarted(context, &servers::hostname(8080), probe, 0, OBSERVATION_PERIOD).await
}

async fn restarts_are_counted(context: &Context) -> Outcome {
    let probe = json!({"httpGet": {"path": "/healthz", "port": 8080}, "initialDelaySeconds": 5, "failureThreshold": 1});
    // The restart backoff grows to minutes.
    is_restarted(context, &servers::http(8080), probe, 5, OBSERVATION_PERIOD + Duration::from_secs(600)).await
}

async fn an_http_success_causes_no_restart(context: &Context) -> Outcome {
    let probe = json!({"httpGet": {"path": "/", "port": 80}, "initialDelaySeconds": 15, "timeoutSeconds": 5,
        "failureThreshold": 5});
    is_restarted(context, &servers::hostname(80), probe, 0, OBSERVATION_PERIOD).await
}

async fn a_healthy_grpc_service_causes_no_restart(context: &Context) -> Outcome {
    let probe = json!({"grpc": {"port": 5000}, "initialDelaySeconds": 15, "timeoutSeconds": 5, "failureThreshold": 1});
    is_restarted(context, &servers::healthy_grpc(5000), probe, 0, OBSERVATION_PERIOD).await
}

async fn a_closed_port_restarts_a_container(context: &Context) -> Outcome {
    let probe = json!({"grpc": {"port": 2333}, "initialDelaySeconds": 60, "timeoutSeconds": 5, "failureThreshold": 1});
    is_restarted(context, &servers::healthy_grpc(5000), probe, 1, OBSERVATION_PERIOD).await
}
