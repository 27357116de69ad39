//! Controllers whose pods serve their names.

use crate::containers::name_of;
use crate::context::{Context, POD_START};
use crate::failure::{Outcome, equal};
use crate::manifests::{is_ready, shell};
use crate::servers;
use bytes::Bytes;
use client::Method;
use serde_json::{Value, json};
use std::time::Duration;

/// Port of the pods.
const PORT: u16 = 9376;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(120);

/// Creates a controller with one pod and checks that the pod serves its name.
pub async fn serves(context: &Context, api_version: &str, plural: &str, kind: &str, selector: Value) -> Outcome {
    let mut container = shell("server", &servers::hostname(PORT));
    container["ports"] = json!([{"containerPort": PORT}]);
    let spec = json!({"containers": [container], "terminationGracePeriodSeconds": 0});
    let template = json!({"metadata": {"labels": {"name": "serving"}}, "spec": spec});
    let controller = json!({"apiVersion": api_version, "kind": kind, "metadata": {"name": "serving"},
        "spec": {"replicas": 1, "selector": selector, "template": template}});
    context.objects(api_version, plural).create(&controller).await?;
    let pods = context.objects("v1", "pods");
    let is_one = |pods: &[Value]| pods.len() == 1 && is_ready(&pods[0]);
    let ready = pods.wait_for_list("?labelSelector=name%3Dserving", "the pod is ready", POD_START, is_one).await?;
    let name = name_of(&ready[0]);
    let path = format!("{}/{name}/proxy/", pods.path());
    let mut wait = context.wait("the pod answers", RESPONSE_TIMEOUT);
    loop {
        let answer = context.request(Method::GET, &path, &[], Bytes::new()).await?;
        let text = String::from_utf8_lossy(&answer.body).trim().to_owned();
        if answer.code == 200 {
            return equal("the answer", &json!(text), name);
        }
        wait.again_after(&json!(text)).await?;
    }
}
