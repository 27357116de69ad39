//! Replays the cases of MutatingAdmissionPolicy that `harness/upstream/compare/record_mutations.py` has recorded from
//! Kubernetes.

use crate::common::Api;
use serde_json::{Value, json};
use simulator::block_on;

/// Returns what is compared of a response. Messages from inside CEL and patch libraries have their own wording.
fn compared(mut response: Value) -> Value {
    if response["kind"] == "Status" {
        let message = response["message"].as_str().unwrap_or_default();
        let causes = response["details"]["causes"].as_array().into_iter().flatten();
        let fields: Vec<_> = causes.filter_map(|cause| cause.get("field")).collect();
        let policy = message.split_once(" denied request: ").map(|(start, _)| start);
        return json!([response["reason"], policy, fields]);
    }
    for chosen in ["uid", "resourceVersion", "creationTimestamp", "managedFields"] {
        response["metadata"].as_object_mut().expect("objects have metadata").remove(chosen);
    }
    response
}

#[test]
fn mutating_policies_act_as_in_kubernetes() {
    block_on(async {
        let api = Api::new().await;
        let mut differences = Vec::new();
        for line in include_str!("mutations.jsonl").lines() {
            let row: Value = serde_json::from_str(line).expect("a row");
            let text = |name: &str| row[name].as_str().expect("a string");
            let media = if row["method"] == "PATCH" { "application/merge-patch+json" } else { "application/json" };
            let body = row["body"].to_string();
            let ours = api.send(text("method"), text("path"), &[("content-type", media)], body.as_bytes()).await;
            let theirs = &row["response"];
            if row["code"] != ours.code || (!theirs.is_null() && compared(theirs.clone()) != compared(ours.body)) {
                differences.push(format!("{}:\n  ours {} {}\n  theirs {theirs}", text("case"), ours.code, ours.text));
            }
        }
        assert!(differences.is_empty(), "{}", differences.join("\n"));
    });
}
