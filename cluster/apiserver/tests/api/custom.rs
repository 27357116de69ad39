//! Custom resources: their life cycle, their versions, and the effect of a changed definition on stored objects.

use crate::common::{Api, brief};
use crate::outside::{Outside, Received};
use expect_test::expect;
use serde_json::{Value, json};
use simulator::block_on;

pub const DEFINITIONS: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions";
pub const DEFINITION: &str = "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/boats.sea.example";
pub const BOATS: &str = "/apis/sea.example/v1/namespaces/a/boats";
const BOATS_V2: &str = "/apis/sea.example/v2/namespaces/a/boats";

fn version(name: &str, fields: Value) -> Value {
    let schema = json!({"type": "object", "properties": {"spec": {"type": "object", "properties": fields}}});
    json!({"name": name, "served": true, "storage": name == "v1", "schema": {"openAPIV3Schema": schema}})
}

/// Returns a definition whose boats have a number of `sails`.
pub fn definition() -> Value {
    json!({"metadata": {"name": "boats.sea.example"}, "spec": {
        "group": "sea.example",
        "scope": "Namespaced",
        "names": {"plural": "boats", "kind": "Boat"},
        "versions": [version("v1", json!({"sails": {"type": "integer"}}))],
    }})
}

pub fn boat(name: &str, spec: Value) -> Value {
    json!({"apiVersion": "sea.example/v1", "kind": "Boat", "metadata": {"name": name}, "spec": spec})
}

/// Creates a definition and waits until it is served.
pub async fn establish(api: &Api, definition: &Value) {
    api.create(DEFINITIONS, definition).await;
    api.until(BOATS, |answer| answer.code == 200).await;
}

/// Adds the version v2, in which `sails` are called `canvas`, and returns the webhook that converts.
pub async fn with_webhook(definition: &mut Value) -> Outside {
    let webhook = Outside::start(|Received { body, .. }| {
        let request = &body["request"];
        let (from, to) =
            if request["desiredAPIVersion"] == "sea.example/v2" { ("sails", "canvas") } else { ("canvas", "sails") };
        let mut objects = request["objects"].clone();
        for object in objects.as_array_mut().into_iter().flatten() {
            object["apiVersion"] = request["desiredAPIVersion"].clone();
            object["spec"] = json!({to: object["spec"][from]});
        }
        let response = json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": objects});
        json!({"apiVersion": body["apiVersion"], "kind": "ConversionReview", "response": response})
    })
    .await;
    let mut second = version("v2", json!({"canvas": {"type": "integer"}}));
    second["selectableFields"] = json!([{"jsonPath": ".spec.canvas"}]);
    definition["spec"]["versions"].as_array_mut().expect("a list").push(second);
    let client = json!({"conversionReviewVersions": ["v1"], "clientConfig": {"url": webhook.url()}});
    definition["spec"]["conversion"] = json!({"strategy": "Webhook", "webhook": client});
    webhook
}

#[test]
fn a_webhook_converts_reads_writes_watches_and_selectors() {
    block_on(async {
        let (api, mut definition) = (Api::new().await, definition());
        let webhook = with_webhook(&mut definition).await;
        establish(&api, &definition).await;
        api.create(BOATS, &boat("a", json!({"sails": 1}))).await;
        api.create(BOATS, &boat("b", json!({"sails": 2}))).await;
        assert!(webhook.take().is_empty(), "the stored version needs no conversion");
        let listed = api.call("GET", &format!("{BOATS_V2}?fieldSelector=spec.canvas=2"), "").await;
        let items = listed.body["items"].as_array().unwrap();
        assert_eq!((items.len(), &items[0]["spec"], webhook.take().len()), (1, &json!({"canvas": 2}), 1));

        let mut watch = api.watch(&format!("{BOATS_V2}?watch=true&fieldSelector=spec.canvas=2")).await;
        for (name, canvas) in [("a", 2), ("b", 3)] {
            let patched = api
                .call("PATCH", &format!("{BOATS_V2}/{name}"), &json!({"spec": {"canvas": canvas}}).to_string())
                .await;
            assert_eq!(patched.body["spec"], json!({"canvas": canvas}));
        }
        assert_eq!(watch.events(3).await, ["ADDED b", "ADDED a", "DELETED b"]);
        assert_eq!(api.call("GET", &format!("{BOATS}/b"), "").await.body["spec"], json!({"sails": 3}));
        assert!(webhook.take().iter().all(|call| call.connection < 2), "connections are used again");
    });
}

#[test]
fn a_conversion_that_fails_changes_nothing_and_spares_the_stored_version() {
    block_on(async {
        let (api, mut definition) = (Api::new().await, definition());
        let _converting = with_webhook(&mut definition).await;
        let nonsense = Outside::start(|_| json!([1])).await;
        definition["spec"]["conversion"]["webhook"]["clientConfig"]["url"] = nonsense.url().into();
        establish(&api, &definition).await;
        let created = api.create(BOATS, &boat("a", json!({"sails": 1}))).await;
        let refused = api.call("PATCH", &format!("{BOATS_V2}/a"), r#"{"spec":{"canvas":2}}"#).await;
        assert!(
            refused.code == 500 && refused.text.contains("conversion webhook for sea.example/v1"),
            "{}",
            refused.text
        );
        assert_eq!(api.call("GET", &format!("{BOATS}/a"), "").await.body, created);
        assert_eq!(api.call("DELETE", DEFINITION, "").await.code, 200);
        api.until(DEFINITION, |answer| answer.code == 404).await;
    });
}

#[test]
fn a_new_schema_applies_to_stored_objects_and_ends_watches() {
    block_on(async {
        let api = Api::new().await;
        establish(&api, &definition()).await;
        api.create(BOATS, &boat("a", json!({"sails": 1}))).await;
        let mut watch = api.watch(&format!("{BOATS}?watch=true")).await;
        assert_eq!(watch.events(1).await, ["ADDED a"]);
        let versions = [version("v1", json!({"oars": {"type": "integer", "default": 2}}))];
        assert_eq!(api.call("PATCH", DEFINITION, &json!({"spec": {"versions": versions}}).to_string()).await.code, 200);
        assert_eq!(api.call("GET", &format!("{BOATS}/a"), "").await.body["spec"], json!({"oars": 2}));
        assert_eq!(watch.events(1).await, [""; 0]);
    });
}

#[test]
fn a_definition_is_deleted_after_its_objects_and_refuses_new_ones() {
    block_on(async {
        let api = Api::new().await;
        establish(&api, &definition()).await;
        let mut held = boat("held", json!({}));
        held["metadata"]["finalizers"] = json!(["sea.example/hold"]);
        api.create(BOATS, &held).await;
        let mut watch = api.watch(&format!("{BOATS}?watch=true")).await;
        assert_eq!(watch.events(1).await, ["ADDED held"]);
        api.call("DELETE", DEFINITION, "").await;
        assert_eq!(watch.events(1).await, ["MODIFIED held"]);
        expect![[r#"403 Forbidden: boats.sea.example "late" is forbidden: create not allowed while custom resource definition is terminating"#]]
            .assert_eq(&brief(&api.call("POST", BOATS, &boat("late", json!({})).to_string()).await));
        api.call("PATCH", &format!("{BOATS}/held"), r#"{"metadata":{"finalizers":null}}"#).await;
        assert_eq!(watch.events(2).await, ["DELETED held"]);
        assert_eq!((api.call("GET", DEFINITION, "").await.code, api.call("GET", BOATS, "").await.code), (404, 404));
    });
}

#[test]
fn a_definition_with_the_name_of_a_built_in_resource_neither_serves_nor_deletes_its_objects() {
    block_on(async {
        let (api, classes) = (Api::new().await, "/apis/scheduling.k8s.io/v1/priorityclasses");
        api.create(classes, &json!({"metadata": {"name": "high"}, "value": 1})).await;
        let mut twin = definition();
        twin["metadata"] = json!({"name": "priorityclasses.scheduling.k8s.io",
            "annotations": {"api-approved.kubernetes.io": "unapproved"}});
        twin["spec"]["group"] = "scheduling.k8s.io".into();
        twin["spec"]["scope"] = "Cluster".into();
        twin["spec"]["names"]["plural"] = "priorityclasses".into();
        api.create(DEFINITIONS, &twin).await;
        let path = format!("{DEFINITIONS}/priorityclasses.scheduling.k8s.io");
        api.until(&path, |answer| answer.text.contains("InitialNamesAccepted")).await;
        assert_eq!(api.call("GET", classes, "").await.body["kind"], "PriorityClassList");
        api.call("DELETE", &path, "").await;
        api.until(&path, |answer| answer.code == 404).await;
        assert_eq!(api.call("GET", &format!("{classes}/high"), "").await.code, 200);
    });
}

#[test]
fn a_kind_is_published_in_discovery_and_openapi() {
    block_on(async {
        let api = Api::new().await;
        establish(&api, &definition()).await;
        assert_eq!(api.call("GET", "/apis/sea.example", "").await.body["preferredVersion"]["version"], "v1");
        let url =
            |index: Value| index["paths"]["apis/sea.example/v1"]["serverRelativeURL"].as_str().unwrap().to_owned();
        let before = url(api.call("GET", "/openapi/v3", "").await.body);
        let sails = "/example.sea.v1.Boat/properties/spec/properties/sails/type";
        let v3 = api.call("GET", &before, "").await.body;
        let v2 = api.call("GET", "/openapi/v2", "").await.body;
        for schemas in [&v3["components"]["schemas"], &v2["definitions"]] {
            assert_eq!(schemas.pointer(sails), Some(&json!("integer")));
        }
        api.call("PATCH", DEFINITION, &json!({"spec": {"versions": [version("v1", json!({}))]}}).to_string()).await;
        assert_ne!(url(api.call("GET", "/openapi/v3", "").await.body), before, "clients cache documents by their URL");
    });
}
