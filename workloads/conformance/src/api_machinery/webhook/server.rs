//! The admission webhooks of the tests, one at each path.

use crate::backend::{Call, Reply};
use crate::values::list;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Value, json};
use std::time::Duration;

/// Key of the label or data entry that selects a webhook's behaviour for an object.
pub(super) const BEHAVIOUR_KEY: &str = "webhook-test";

/// Time that the webhook at `/slow` takes.
const SLOW_DELAY: Duration = Duration::from_secs(5);
/// Longer than any API server waits for a webhook.
const FOREVER: Duration = Duration::from_secs(3600);

/// Handles an AdmissionReview.
pub(super) fn review(call: &Call) -> Reply {
    let request = &call.body["request"];
    let object = &request["object"];
    let (mut response, delay) = match call.head.uri.path() {
        "/slow" => (verdict(&[]), SLOW_DELAY),
        "/labels" if object["metadata"]["labels"][BEHAVIOUR_KEY] == "hang" => (verdict(&[]), FOREVER),
        path => (decide(path, request), Duration::ZERO),
    };
    response["uid"] = request["uid"].clone();
    let review = json!({"apiVersion": call.body["apiVersion"], "kind": "AdmissionReview", "response": response});
    Reply { delay, ..Reply::ok(review) }
}

fn decide(path: &str, request: &Value) -> Value {
    let object = &request["object"];
    match path {
        "/labels" => verdict(&[
            (object["metadata"]["labels"][BEHAVIOUR_KEY] == "deny", "unwanted label"),
            (list(&object["spec"]["containers"]).iter().any(|it| it["name"] == "deny"), "unwanted container name"),
        ]),
        "/data" => {
            let is_kept = request["operation"] == "DELETE" && request["oldObject"]["data"][BEHAVIOUR_KEY] == "keep";
            let mut response =
                verdict(&[(object["data"][BEHAVIOUR_KEY] == "deny", "unwanted data"), (is_kept, "must be kept")]);
            // Like upstream's webhook, returns a reason instead of a message. The API server must report either to the
            // client.
            if let Some(message) = response.pointer("/status/message").cloned() {
                response["status"] = json!({"reason": message});
            }
            response
        }
        "/attach" => {
            let is_attach = request["resource"]["resource"] == "pods" && request["subResource"] == "attach";
            let is_input = object["kind"] == "PodAttachOptions" && object["stdin"] == true;
            verdict(&[(is_attach && is_input && object["container"] == "pause", "attaching is not allowed")])
        }
        "/stages" if object["data"]["stage-1"] == "yes" => add("/data/stage-2", &json!("yes")),
        "/stages" if object["data"]["start"] == "yes" => add("/data/stage-1", &json!("yes")),
        "/stages" => verdict(&[]),
        "/init-container" => add("/spec/initContainers", &json!([{"name": "added", "image": "added-by-webhook"}])),
        "/annotate" => add("/metadata/annotations", &json!({"added": "yes"})),
        "/deny" => verdict(&[(true, "this webhook denies everything")]),
        _ => verdict(&[(true, "there is no webhook at this path")]),
    }
}

/// Returns a response that denies a request with all objections that apply, or allows it if none does.
fn verdict(objections: &[(bool, &str)]) -> Value {
    let reasons: Vec<&str> = objections.iter().filter(|(holds, _)| *holds).map(|(_, reason)| *reason).collect();
    if reasons.is_empty() {
        return json!({"allowed": true});
    }
    json!({"allowed": false, "status": {"message": reasons.join("; ")}})
}

/// Returns a response that adds a value to the object.
fn add(path: &str, value: &Value) -> Value {
    let patch = json!([{"op": "add", "path": path, "value": value}]).to_string();
    json!({"allowed": true, "patchType": "JSONPatch", "patch": STANDARD.encode(patch)})
}
