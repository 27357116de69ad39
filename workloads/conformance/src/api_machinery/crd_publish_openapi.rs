//! The schemas of custom resources in the OpenAPI documents, and how kubectl uses them.
//!
//! Without kubectl, as in the simulator, the tests send the requests that it would send, and skip `kubectl explain`.

use super::definition::{Definition, anything, definitions, new_group};
use crate::attempt::Attempt;
use crate::behaviour::table;
use crate::checks::is_newer;
use crate::containers::contains;
use crate::context::{Context, NOW, SOON};
use crate::failure::{Outcome, ensure};
use crate::objects::Patch;
use crate::values::list;
use serde_json::{Value, json};

table! {
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] works for CRD with validation schema"
        => a_schema_validates_and_explains,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] works for CRD without validation schema"
        => an_empty_schema_allows_everything,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] works for CRD preserving unknown fields at the schema root"
        => unknown_fields_may_be_at_the_root,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] works for CRD preserving unknown fields in an embedded \
     object"
        => unknown_fields_may_be_in_a_field,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] works for multiple CRDs of different groups"
        => two_groups_are_published,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] works for multiple CRDs of same group but different \
     versions"
        => two_versions_of_a_group_are_published,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] works for multiple CRDs of same group and version but \
     different kinds"
        => two_kinds_of_a_version_are_published,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] updates the published spec when one version gets renamed"
        => a_renamed_version_is_published_under_its_new_name,
    "CustomResourcePublishOpenAPI [Privileged:ClusterAdmin] removes definition from spec when one version gets \
     changed to not be served"
        => a_version_that_is_not_served_is_not_published,
}

fn ship() -> Value {
    let sailor = json!({
        "type": "object",
        "required": ["name"],
        "properties": {
            "name": {"type": "string", "description": "Name of the sailor."},
            "age": {"type": "string", "pattern": "young|old"},
            "knots": {"type": "array", "description": "Knots that the sailor can tie.", "items": {"type": "string"}},
            "mood": {"type": "string", "enum": ["Great", "Down"]},
        },
    });
    let crew = json!({"type": "array", "description": "The sailors on board.", "items": sailor});
    json!({
        "type": "object",
        "description": "A ship for testing.",
        "properties": {
            "spec": {"type": "object", "description": "Specification of the ship.", "properties": {"crew": crew}},
            "status": {"type": "object", "properties": {"afloat": {"type": "boolean"}}},
        },
    })
}

fn buoy() -> Value {
    json!({
        "type": "object",
        "description": "A buoy for testing.",
        "properties": {
            "spec": {"type": "object", "properties": {"lamp": {"type": "object"}}},
            "status": {"type": "object", "properties": {"visits": {"type": "array", "items": {"type": "object"}}}},
        },
    })
}

async fn a_schema_validates_and_explains(context: &Context) -> Outcome {
    let definition = Definition::new(context, &["v1"], &ship());
    publish(context, &definition, Some(&ship())).await?;
    let with = |spec: Value| definition.object("v1", "example", json!({"spec": spec}));
    accepts(context, &definition, &with(json!({"crew": [{"name": "Ann"}]}))).await?;
    let invalid = [
        (json!({"crew": [{"name": "Ann", "mood": "Unheard"}]}), 422, r#"Unsupported value: "Unheard""#),
        (json!({"sail": true}), 400, r#"unknown field "spec.sail""#),
        (json!({"crew": [{"age": "old"}]}), 422, "spec.crew[0].name: Required value"),
    ];
    for (spec, code, reason) in invalid {
        refuses(context, &definition, &with(spec), code, reason).await?;
    }

    let explained: [(&str, &[&str]); 4] = [
        (
            "",
            &[
                "DESCRIPTION:",
                "A ship for testing.",
                "FIELDS:",
                "apiVersion",
                "<string>",
                "APIVersion defines",
                "spec",
                "<Object>",
                "Specification of the ship.",
            ],
        ),
        (
            ".metadata",
            &[
                "DESCRIPTION:",
                "Standard object's metadata",
                "FIELDS:",
                "creationTimestamp",
                "<string>",
                "CreationTimestamp is a timestamp",
            ],
        ),
        (
            ".spec",
            &["DESCRIPTION:", "Specification of the ship.", "FIELDS:", "crew", "<[]Object>", "The sailors on board."],
        ),
        (
            ".spec.crew",
            &[
                "FIELD:",
                "crew",
                "<[]Object>",
                "DESCRIPTION:",
                "The sailors on board.",
                "FIELDS:",
                "knots",
                "<[]string>",
                "Knots that",
                "name",
                "<string>",
                "Name of the sailor.",
            ],
        ),
    ];
    for (field, texts) in explained {
        explains(context, &format!("{}{field}", definition.plural), texts).await?;
    }
    if context.programs().is_some() {
        let ended = context.run(&["kubectl", "explain", &format!("{}.spec.cargo", definition.plural)], "").await?;
        contains("kubectl's error", &ended.stderr, r#"field "cargo" does not exist"#)?;
    }
    unpublish(context, &definition).await
}

async fn an_empty_schema_allows_everything(context: &Context) -> Outcome {
    let definition = Definition::new(context, &["v1"], &anything());
    publish(context, &definition, Some(&json!({"type": "object"}))).await?;
    accepts(context, &definition, &definition.object("v1", "example", json!({"a": {"b": [{"c": "d"}]}}))).await?;
    explains(context, &definition.plural, &["DESCRIPTION:", "<empty>"]).await?;
    unpublish(context, &definition).await
}

async fn unknown_fields_may_be_at_the_root(context: &Context) -> Outcome {
    let mut schema = buoy();
    schema["x-kubernetes-preserve-unknown-fields"] = true.into();
    let definition = Definition::new(context, &["v1"], &schema);
    publish(context, &definition, None).await?;
    accepts(context, &definition, &definition.object("v1", "example", json!({"a": {"b": [{"c": "d"}]}}))).await?;
    explains(context, &definition.plural, &["KIND:", &definition.kind]).await?;
    unpublish(context, &definition).await
}

async fn unknown_fields_may_be_in_a_field(context: &Context) -> Outcome {
    let mut schema = buoy();
    schema["properties"]["spec"]["x-kubernetes-preserve-unknown-fields"] = true.into();
    let definition = Definition::new(context, &["v1"], &schema);
    publish(context, &definition, None).await?;
    let new = definition.object("v1", "example", json!({"spec": {"a": null, "b": [{"c": "d"}]}}));
    accepts(context, &definition, &new).await?;
    explains(context, &definition.plural, &["DESCRIPTION:", "A buoy for testing."]).await?;
    unpublish(context, &definition).await
}

async fn two_groups_are_published(context: &Context) -> Outcome {
    both_are_published(context, (new_group(context), "v1"), (new_group(context), "v1beta1")).await
}

async fn two_versions_of_a_group_are_published(context: &Context) -> Outcome {
    let definition = Definition::new(context, &["v2", "v3"], &ship());
    publish(context, &definition, Some(&ship())).await?;
    unpublish(context, &definition).await?;
    let group = new_group(context);
    both_are_published(context, (group.clone(), "v4"), (group, "v5")).await
}

async fn two_kinds_of_a_version_are_published(context: &Context) -> Outcome {
    let group = new_group(context);
    both_are_published(context, (group.clone(), "v6"), (group, "v6")).await
}

/// Publishes two resources, each given by its group and version, and checks that neither displaces the other.
async fn both_are_published(context: &Context, first: (String, &str), second: (String, &str)) -> Outcome {
    let ships = Definition::in_group(context, first.0, &[first.1], &ship());
    let buoys = Definition::in_group(context, second.0, &[second.1], &buoy());
    publish(context, &ships, Some(&ship())).await?;
    publish(context, &buoys, Some(&buoy())).await?;
    wait_published(context, &ships, &[first.1], Some(&ship()), &[]).await?;
    unpublish(context, &ships).await?;
    unpublish(context, &buoys).await
}

async fn a_renamed_version_is_published_under_its_new_name(context: &Context) -> Outcome {
    let mut definition = Definition::new(context, &["v2", "v3"], &ship());
    publish(context, &definition, Some(&ship())).await?;
    let patch = json!([{"op": "replace", "path": "/spec/versions/1/name", "value": "v4"}]);
    definitions(context).patch(definition.name(), Patch::Json, &patch).await?;
    wait_published(context, &definition, &["v2", "v4"], Some(&ship()), &["v3"]).await?;
    definition.manifest["spec"]["versions"][1]["name"] = "v4".into();
    unpublish(context, &definition).await
}

async fn a_version_that_is_not_served_is_not_published(context: &Context) -> Outcome {
    let definition = Definition::new(context, &["v5", "v6alpha1"], &ship());
    publish(context, &definition, Some(&ship())).await?;
    let all = definitions(context);
    let before = all.get(definition.name()).await?;
    let after = all.change(definition.name(), |object| object["spec"]["versions"][1]["served"] = false.into()).await?;
    is_newer(&after, &before)?;
    wait_published(context, &definition, &["v5"], Some(&ship()), &["v6alpha1"]).await?;
    unpublish(context, &definition).await
}

fn versions<'a>(definition: &'a Definition<'_>) -> Vec<&'a str> {
    list(&definition.manifest["spec"]["versions"]).iter().filter_map(|version| version["name"].as_str()).collect()
}

/// Creates a definition and waits until all its versions are published, with `schema` if it is given.
async fn publish(context: &Context, definition: &Definition<'_>, schema: Option<&Value>) -> Outcome {
    definition.create().await?;
    wait_published(context, definition, &versions(definition), schema, &[]).await
}

/// Deletes a definition and waits until none of its versions is published.
async fn unpublish(context: &Context, definition: &Definition<'_>) -> Outcome {
    definition.delete().await?;
    wait_published(context, definition, &[], None, &versions(definition)).await
}

/// Waits until OpenAPI v2 has the versions `present`, with `schema` if it is given, and lacks those `absent`.
async fn wait_published(
    context: &Context,
    definition: &Definition<'_>,
    present: &[&str],
    schema: Option<&Value>,
    absent: &[&str],
) -> Outcome {
    let group: Vec<&str> = definition.group.rsplit('.').collect();
    let mut wait = context.wait(&format!("OpenAPI has {present:?} and not {absent:?} of {}", definition.name()), SOON);
    loop {
        let document = context.read("/openapi/v2").await?;
        let own = |version: &&str| {
            without_server_fields(
                &document["definitions"][format!("{}.{version}.{}", group.join("."), definition.kind)],
            )
        };
        let (found, left): (Vec<Value>, Vec<Value>) =
            (present.iter().map(own).collect(), absent.iter().map(own).collect());
        let fits = |found: &Value| schema.map_or(!found.is_null(), |schema| found == schema);
        if found.iter().all(fits) && left.iter().all(Value::is_null) {
            return Ok(());
        }
        wait.again_after(&json!([found, left])).await?;
    }
}

/// Returns a published schema without the fields that the server adds.
fn without_server_fields(published: &Value) -> Value {
    let Some(mut schema) = published.as_object().cloned() else { return Value::Null };
    schema.remove("x-kubernetes-group-version-kind");
    schema.remove("x-kubernetes-selectable-fields");
    if let Some(properties) = schema.get_mut("properties").and_then(Value::as_object_mut) {
        properties.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind" | "metadata"));
        if properties.is_empty() {
            schema.remove("properties");
        }
    }
    schema.into()
}

/// Fails unless an object named `example` can be created, applied and deleted.
async fn accepts(context: &Context, definition: &Definition<'_>, new: &Value) -> Outcome {
    if context.programs().is_none() {
        let objects = definition.objects("v1");
        let path = format!("{}?fieldValidation=Strict&dryRun=All", objects.path());
        let headers = [(http::header::CONTENT_TYPE, client::JSON)];
        context.request(client::Method::POST, &path, &headers, new.to_string()).await?.success()?;
        objects.create(new).await?;
        objects.delete("example").await?;
        return Ok(());
    }
    for verb in ["create", "apply"] {
        context.kubectl(&[verb, "-f", "-"], &new.to_string()).await?;
        context.kubectl(&["delete", &definition.plural, "example"], "").await?;
    }
    Ok(())
}

/// Fails unless an object can be neither created nor applied, for `reason`.
async fn refuses(context: &Context, definition: &Definition<'_>, new: &Value, code: u16, reason: &str) -> Outcome {
    let mut attempt = Attempt::create(&definition.objects("v1"), new);
    attempt.path += "?fieldValidation=Strict";
    context.refuses(attempt, NOW, code, &[reason]).await?;
    if context.programs().is_some() {
        for verb in ["create", "apply"] {
            let words = ["kubectl", "--namespace", context.namespace(), verb, "-f", "-"];
            let ended = context.run(&words, &new.to_string()).await?;
            ensure(ended.code != 0, format!("kubectl {verb} accepts {new}"))?;
            contains("kubectl's error", &ended.stderr, reason)?;
        }
    }
    Ok(())
}

/// Fails unless `kubectl explain` prints `texts`, in this order.
async fn explains(context: &Context, field: &str, texts: &[&str]) -> Outcome {
    if context.programs().is_none() {
        return Ok(());
    }
    let explanation = context.kubectl(&["explain", field], "").await?;
    let mut rest = explanation.as_str();
    for text in texts {
        rest = rest.split_once(text).ok_or_else(|| format!("{text:?} is missing or too early in:\n{explanation}"))?.1;
    }
    Ok(())
}
