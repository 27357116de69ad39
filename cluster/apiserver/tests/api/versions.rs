//! Versions of kinds that are served from objects of another version.

use crate::common::{Api, block_on};
use serde_json::json;

const EVENTS: &str = "/apis/events.k8s.io/v1/namespaces/a/events";
const SCALERS: &str = "/apis/autoscaling/v1/namespaces/a/horizontalpodautoscalers";

#[test]
fn an_event_is_the_same_object_in_both_groups() {
    block_on(async {
        let api = Api::new().await;
        let mut watch = api.watch(&format!("{EVENTS}?watch=true")).await;
        let mut event = json!({
            "metadata": {"name": "e"}, "reportingController": "a.io/c", "reportingInstance": "c-1", "action": "Bind",
            "reason": "Bound", "type": "Normal", "note": "done",
            "regarding": {"kind": "Pod", "name": "p", "namespace": "a"},
        });
        let refused = api.call("POST", EVENTS, &event.to_string()).await;
        assert_eq!((refused.code, refused.body["details"]["causes"][0]["field"].as_str()), (422, Some("eventTime")));
        event["eventTime"] = "2026-01-01T00:00:00.000000Z".into();
        let created = api.call("POST", EVENTS, &event.to_string()).await;
        assert_eq!((created.code, &created.body["note"]), (201, &json!("done")), "{}", created.text);
        assert_eq!(created.body["apiVersion"], "events.k8s.io/v1");
        let core = api.call("GET", "/api/v1/namespaces/a/events/e", "").await.body;
        assert_eq!((&core["message"], &core["involvedObject"]["name"]), (&json!("done"), &json!("p")));
        let told = watch.next().await.expect("an event");
        assert_eq!((&told["type"], &told["object"]["regarding"]["name"]), (&json!("ADDED"), &json!("p")));
        let list = api.call("GET", &format!("{EVENTS}?fieldSelector=regarding.name%3Dp"), "").await.body;
        assert_eq!((&list["items"][0]["note"], list["items"].as_array().map(Vec::len)), (&json!("done"), Some(1)));
        let other = api.call("GET", &format!("{EVENTS}?fieldSelector=regarding.name%3Dq"), "").await.body;
        assert_eq!(other["items"], json!([]));

        let older = json!({"metadata": {"name": "o"}, "involvedObject": {"namespace": "a"}, "message": "one"});
        api.call("POST", "/api/v1/namespaces/a/events", &older.to_string()).await;
        let mut newer = api.call("GET", &format!("{EVENTS}/o"), "").await.body;
        newer["metadata"]["labels"] = json!({"a": "b"});
        let replaced = api.call("PUT", &format!("{EVENTS}/o"), &newer.to_string()).await;
        assert_eq!((replaced.code, &replaced.body["note"]), (200, &json!("one")), "{}", replaced.text);
        let mut changed = replaced.body;
        changed["note"] = "two".into();
        assert_eq!(api.call("PUT", &format!("{EVENTS}/o"), &changed.to_string()).await.code, 422);
    });
}

#[test]
fn an_autoscaler_of_version_1_keeps_the_fields_of_version_2() {
    block_on(async {
        let api = Api::new().await;
        let target = json!({"apiVersion": "apps/v1", "kind": "Deployment", "name": "d"});
        let scaler = json!({"metadata": {"name": "s"},
            "spec": {"maxReplicas": 5, "targetCPUUtilizationPercentage": 70, "scaleTargetRef": target}});
        let created = api.call("POST", SCALERS, &scaler.to_string()).await;
        assert_eq!((created.code, &created.body["spec"]["minReplicas"]), (201, &json!(1)), "{}", created.text);
        let newer = "/apis/autoscaling/v2/namespaces/a/horizontalpodautoscalers/s";
        let memory = json!({"type": "Resource",
            "resource": {"name": "memory", "target": {"type": "AverageValue", "averageValue": "1Gi"}}});
        let mut metrics = api.call("GET", newer, "").await.body["spec"]["metrics"].clone();
        metrics.as_array_mut().expect("a list").push(memory.clone());
        api.call("PATCH", newer, &json!({"spec": {"metrics": metrics}}).to_string()).await;
        let patch = json!({"spec": {"targetCPUUtilizationPercentage": 50}}).to_string();
        let patched = api.call("PATCH", &format!("{SCALERS}/s"), &patch).await;
        assert_eq!((patched.code, &patched.body["spec"]["targetCPUUtilizationPercentage"]), (200, &json!(50)));
        let metrics = &api.call("GET", newer, "").await.body["spec"]["metrics"];
        assert_eq!((&metrics[0]["resource"]["target"]["averageUtilization"], &metrics[1]), (&json!(50), &memory));
        let groups = api.call("GET", "/apis/autoscaling", "").await.body;
        assert_eq!(
            (&groups["preferredVersion"]["version"], &groups["versions"][1]["version"]),
            (&json!("v2"), &json!("v1"))
        );
    });
}
