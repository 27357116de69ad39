//! Custom resources whose versions differ, with a webhook that converts between them.

use super::definition::{Definition, definitions, strings};
use crate::backend::{Call, Reply};
use crate::behaviour::table;
use crate::context::{Context, SOON};
use crate::failure::{Outcome, equal};
use crate::values::{list, names};
use serde_json::{Value, json};
use std::sync::Arc;

table! {
    "CustomResourceConversionWebhook [Privileged:ClusterAdmin] should be able to convert from CR v1 to CR v2"
        => an_object_is_read_in_another_version,
    "CustomResourceConversionWebhook [Privileged:ClusterAdmin] should be able to convert a non homogeneous list of CRs"
        => a_list_of_objects_stored_in_two_versions_is_converted,
}

async fn an_object_is_read_in_another_version(context: &Context) -> Outcome {
    let definition = converted_definition(context).await?;
    create_with_host_and_port(&definition, "first").await?;
    ensure_converted(&definition, "v2", &definition.objects("v2").get("first").await?)?;
    definition.delete().await
}

async fn a_list_of_objects_stored_in_two_versions_is_converted(context: &Context) -> Outcome {
    let definition = converted_definition(context).await?;
    create_with_host_and_port(&definition, "first").await?;
    let store_v2 = |object: &mut Value| {
        object["spec"]["versions"][0]["storage"] = false.into();
        object["spec"]["versions"][1]["storage"] = true.into();
    };
    definitions(context).change(definition.name(), store_v2).await?;
    create_with_host_and_port(&definition, "second").await?;
    for version in ["v1", "v2"] {
        let items = definition.objects(version).list("").await?;
        equal("the names in the list", &json!(names(&items)), json!(["first", "second"]))?;
        items.iter().try_for_each(|item| ensure_converted(&definition, version, item))?;
    }
    definition.delete().await
}

async fn create_with_host_and_port(definition: &Definition<'_>, name: &str) -> Outcome {
    definition.objects("v1").create(&definition.object("v1", name, json!({"hostPort": "localhost:8080"}))).await?;
    Ok(())
}

fn ensure_converted(definition: &Definition<'_>, version: &str, object: &Value) -> Outcome {
    equal("the version", &object["apiVersion"], format!("{}/{version}", definition.group))?;
    let expected =
        if version == "v1" { json!(["localhost:8080", null, null]) } else { json!([null, "localhost", "8080"]) };
    equal("hostPort, host and port", &json!([object["hostPort"], object["host"], object["port"]]), expected)
}

/// Creates a resource that has `hostPort` in `v1`, and `host` and `port` in `v2`, all selectable. Returns once
/// conversion works.
pub(super) async fn converted_definition(context: &Context) -> Outcome<Definition<'_>> {
    let backend = context.serve(None, Arc::new(review)).await?;
    let mut definition = Definition::new(context, &["v1", "v2"], &strings(&["hostPort"]));
    let spec = &mut definition.manifest["spec"];
    spec["versions"][0]["selectableFields"] = json!([{"jsonPath": ".hostPort"}]);
    spec["versions"][1]["selectableFields"] = json!([{"jsonPath": ".host"}, {"jsonPath": ".port"}]);
    spec["versions"][1]["schema"]["openAPIV3Schema"] = strings(&["host", "port"]);
    spec["conversion"] = json!({
        "strategy": "Webhook",
        "webhook": {"clientConfig": backend.client_config("/convert"), "conversionReviewVersions": ["v1", "v1beta1"]},
    });
    definition.create().await?;
    let objects = definition.objects("v2");
    context.admits(&objects, &definition.object("v2", "probe", json!({})), SOON, &|_| true).await?;
    objects.delete("probe").await?;
    Ok(definition)
}

/// Handles a ConversionReview. Like upstream's webhook, it fails if an object is already in the desired version.
fn review(call: &Call) -> Reply {
    let request = &call.body["request"];
    let desired = &request["desiredAPIVersion"];
    let objects = list(&request["objects"]);
    let response = if call.head.uri.path() != "/convert" || objects.iter().any(|it| it["apiVersion"] == *desired) {
        json!({"uid": request["uid"], "result": {"status": "Failure", "message": "there is nothing to convert"}})
    } else {
        let converted: Value = objects.iter().map(|object| convert(object.clone(), desired)).collect();
        json!({"uid": request["uid"], "result": {"status": "Success"}, "convertedObjects": converted})
    };
    Reply::ok(json!({"apiVersion": call.body["apiVersion"], "kind": "ConversionReview", "response": response}))
}

fn convert(mut object: Value, desired: &Value) -> Value {
    object["apiVersion"] = desired.clone();
    let mut take = |field| Some(object.as_object_mut()?.remove(field)?.as_str()?.to_owned());
    let (both, host, port) = (take("hostPort"), take("host"), take("port"));
    if let Some((host, port)) = both.as_ref().and_then(|both| both.split_once(':')) {
        object["host"] = host.into();
        object["port"] = port.into();
    }
    if host.is_some() || port.is_some() {
        object["hostPort"] = format!("{}:{}", host.unwrap_or_default(), port.unwrap_or_default()).into();
    }
    object
}
