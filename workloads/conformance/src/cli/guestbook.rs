//! A three-tier application, created and deleted with kubectl. Upstream has this test in `kubectl.go`, too.
//!
//! ```text
//! the API's proxy ──▶ frontend ──get──▶ replica ──▶ primary
//!                        └──────set───────────────────▲
//! ```

use crate::behaviour::table;
use crate::context::{Context, POD_START};
use crate::failure::Outcome;
use crate::manifests::BUSYBOX;
use client::Method;
use serde_json::{Value, json};
use std::time::Duration;

table! {
    "Kubectl client Guestbook application should create and stop a working application" => a_guestbook_keeps_its_entry,
}

/// Timeouts for the application's first response, and for later ones.
const FIRST_RESPONSE_TIMEOUT: Duration = Duration::from_secs(600);
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(180);

/// Server script that responds to each request with the variable `body`, which its `GET` or `SET` command sets.
const SERVER: &str = r#"
>/tmp/entry
cat >/tmp/answer <<'END'
#!/bin/sh
read -r method path version
while read -r header && [ ${#header} -gt 1 ]; do :; done
case $path in
  *cmd=set*) SET ;;
  *) GET ;;
esac
printf 'HTTP/1.1 200 OK\r\nConnection: close\r\nContent-Length: %d\r\n\r\n%s' ${#body} "$body"
END
chmod +x /tmp/answer
exec nc -ll -p PORT -e /tmp/answer
"#;

/// Returns the Service and the Deployment of a tier.
fn tier(name: &str, port: u16, replicas: u32, get: &str, set: &str) -> [Value; 2] {
    let labels = json!({"app": "guestbook", "tier": name});
    let script = SERVER.replace("GET", get).replace("SET", set).replace("PORT", &port.to_string());
    let container = json!({
        "name": name,
        "image": BUSYBOX,
        "command": ["sh", "-c", script],
        "resources": {"requests": {"cpu": "100m", "memory": "100Mi"}},
        "ports": [{"containerPort": port}],
    });
    let service = json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": name, "labels": labels},
        "spec": {"ports": [{"port": port}], "selector": labels},
    });
    let deployment = json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": name},
        "spec": {
            "replicas": replicas,
            "selector": {"matchLabels": labels},
            "template": {"metadata": {"labels": labels}, "spec": {"containers": [container]}},
        },
    });
    [service, deployment]
}

async fn a_guestbook_keeps_its_entry(context: &Context) -> Outcome {
    let ask = |whom: &str| format!(r#"body=$(wget -q -O - "http://{whom}:6379$path")"#);
    let read = r#"body="{\"data\":\"$(cat /tmp/entry)\"}""#;
    let write = r#"printf %s "${path##*value=}" >/tmp/entry; body='{"message":"Updated"}'"#;
    let parts = [
        tier("replica", 6379, 2, &ask("primary"), &ask("primary")),
        tier("primary", 6379, 1, read, write),
        tier("frontend", 80, 3, &ask("replica"), &ask("primary")),
    ];
    for part in parts.as_flattened() {
        context.kubectl(&["create", "-f", "-"], &part.to_string()).await?;
    }
    let run = |pods: &[Value]| pods.len() == 3 && pods.iter().all(|pod| pod["status"]["phase"] == "Running");
    let pods = context.objects("v1", "pods");
    pods.wait_for_list("?labelSelector=tier=frontend", "all frontends run", POD_START, run).await?;
    wait_response(context, "get", "", r#"{"data":""}"#, FIRST_RESPONSE_TIMEOUT).await?;
    wait_response(context, "set", "entry", r#"{"message":"Updated"}"#, RESPONSE_TIMEOUT).await?;
    wait_response(context, "get", "", r#"{"data":"entry"}"#, RESPONSE_TIMEOUT).await?;
    for part in parts.as_flattened() {
        let delete = ["delete", "--grace-period=0", "--force", "-f", "-"];
        context.kubectl(&delete, &part.to_string()).await?;
    }
    Ok(())
}

/// Polls the frontend through the API's proxy until it returns `expected`.
async fn wait_response(context: &Context, command: &str, value: &str, expected: &str, limit: Duration) -> Outcome {
    let services = context.objects("v1", "services");
    let path = format!("{}/frontend/proxy/guestbook?cmd={command}&key=messages&value={value}", services.path());
    let mut wait = context.wait(&format!("the guestbook answers {expected}"), limit);
    loop {
        let answer = context.request(Method::GET, &path, &[], "").await?;
        if answer.code == 200 && answer.body == expected {
            return Ok(());
        }
        wait.again_after(&String::from_utf8_lossy(&answer.body).into()).await?;
    }
}
