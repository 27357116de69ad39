//! Validation of unknown and duplicate fields.

use super::definition::{Definition, anything, strings};
use crate::attempt::Attempt;
use crate::behaviour::table;
use crate::context::{Context, NOW};
use crate::failure::{Outcome, ensure, equal};
use client::Method;
use http::header::CONTENT_TYPE;
use serde_json::{Value, json};

table! {
    "FieldValidation should detect unknown and duplicate fields of a typed object"
        => strict_requests_have_each_known_field_once,
    "FieldValidation should detect unknown metadata fields of a typed object"
        => strict_requests_have_only_known_metadata,
    "FieldValidation should create/apply a valid CR for CRD with validation schema"
        => a_valid_custom_resource_is_applied,
    "FieldValidation should create/apply a CR with unknown fields for CRD with no validation schema"
        => no_field_is_unknown_without_a_schema,
    "FieldValidation should create/apply an invalid CR with extra properties for CRD with validation schema"
        => an_undeclared_field_cannot_be_applied,
    "FieldValidation should detect unknown metadata fields in both the root and embedded object of a CR"
        => unknown_metadata_cannot_be_applied,
    "FieldValidation should detect duplicates in a CR when preserving unknown fields"
        => a_duplicate_field_cannot_be_applied,
}

/// Creates a Deployment with additional text in its metadata and spec, and fails unless it is refused for `reason`.
async fn ensure_refused(context: &Context, metadata: &str, spec: &str, reason: &str) -> Outcome {
    let labels = r#"{"app": "nginx"}"#;
    let deployment = format!(
        r#"{{
            "apiVersion": "apps/v1",
            "kind": "Deployment",
            "metadata": {{"name": "strict", {metadata} "labels": {labels}}},
            "spec": {{
                {spec}
                "selector": {{"matchLabels": {labels}}},
                "template": {{
                    "metadata": {{"labels": {labels}}},
                    "spec": {{"containers": [{{"name": "nginx", "image": "nginx:latest"}}]}}
                }}
            }}
        }}"#
    );
    let deployments = context.objects("apps/v1", "deployments");
    let path = format!("{}?fieldManager=field_validation_mgr&fieldValidation=Strict", deployments.path());
    let headers = [(CONTENT_TYPE, "application/json")];
    let answer = context.request(Method::POST, &path, &headers, deployment).await?;
    match answer.success() {
        Err(error) => ensure(error.to_string().contains(reason), format!("{error:?} does not name {reason}")),
        Ok(_) => Err("the Deployment is accepted".into()),
    }
}

async fn strict_requests_have_each_known_field_once(context: &Context) -> Outcome {
    let spec = r#""unknownField": "foo", "replicas": 2, "replicas": 3,"#;
    let reason = r#"strict decoding error: unknown field "spec.unknownField", duplicate field "spec.replicas""#;
    ensure_refused(context, "", spec, reason).await
}

async fn strict_requests_have_only_known_metadata(context: &Context) -> Outcome {
    let reason = r#"strict decoding error: unknown field "metadata.unknownMeta""#;
    ensure_refused(context, r#""unknownMeta": "foo","#, "", reason).await
}

/// The spec that [`schema`] describes, in YAML.
const SPEC: &str = r#"spec:
  foo: foo1
  cronSpec: "* * * * */5"
  ports:
  - name: x
    containerPort: 80
    protocol: TCP
"#;

fn schema(preserves_unknown_fields: bool) -> Value {
    let mut port = strings(&["name", "protocol"]);
    port["properties"]["containerPort"] = json!({"type": "integer", "format": "int32"});
    port["required"] = json!(["containerPort", "protocol"]);
    let mut spec = json!({
        "type": "object",
        "properties": {
            "foo": {"type": "string"},
            "cronSpec": {"type": "string", "pattern": r"^(\d+|\*)(/\d+)?(\s+(\d+|\*)(/\d+)?){4}$"},
            "ports": {
                "type": "array",
                "x-kubernetes-list-type": "map",
                "x-kubernetes-list-map-keys": ["containerPort", "protocol"],
                "items": port,
            },
            "template": {
                "type": "object",
                "x-kubernetes-embedded-resource": true,
                "properties": {"metadata": strings(&["name"]), "spec": {"type": "object"}},
            },
        },
    });
    if preserves_unknown_fields {
        spec["x-kubernetes-preserve-unknown-fields"] = true.into();
    }
    json!({"type": "object", "properties": {"spec": spec}})
}

async fn defined<'a>(context: &'a Context, schema: &Value) -> Outcome<Definition<'a>> {
    let definition = Definition::new(context, &["v1beta1", "v1beta2"], schema).cluster_scoped();
    definition.create().await?;
    Ok(definition)
}

/// Returns a strict server-side apply request. Its YAML is four header lines, the last with the object's name, followed
/// by `rest`.
fn apply(definition: &Definition<'_>, rest: &str) -> Attempt {
    let Definition { group, kind, .. } = definition;
    let objects = definition.objects("v1beta1");
    Attempt {
        method: Method::PATCH,
        path: format!("{}/strict?fieldManager=field_validation_mgr&fieldValidation=Strict", objects.path()),
        content_type: "application/apply-patch+yaml",
        content: format!("apiVersion: {group}/v1beta1\nkind: {kind}\nmetadata:\n  name: strict\n{rest}"),
    }
}

/// Applies an object of a new definition, and returns it.
async fn applied(context: &Context, schema: &Value, rest: &str) -> Outcome<Value> {
    let Attempt { method, path, content_type, content } = apply(&defined(context, schema).await?, rest);
    Ok(crate::request::body(context.request(method, &path, &[(CONTENT_TYPE, content_type)], content).await?)?)
}

async fn a_valid_custom_resource_is_applied(context: &Context) -> Outcome {
    equal("the port", &applied(context, &schema(false), SPEC).await?["spec"]["ports"][0]["containerPort"], 80)
}

async fn no_field_is_unknown_without_a_schema(context: &Context) -> Outcome {
    let object = applied(context, &anything(), &format!("{SPEC}  unknown: kept\n")).await?;
    equal("the unknown field", &object["spec"]["unknown"], "kept")
}

async fn an_undeclared_field_cannot_be_applied(context: &Context) -> Outcome {
    let attempt = apply(&defined(context, &schema(false)).await?, &format!("unknownField: unknown\n{SPEC}"));
    context.refuses(attempt, NOW, 500, &[".unknownField: field not declared in schema"]).await
}

async fn unknown_metadata_cannot_be_applied(context: &Context) -> Outcome {
    let definition = defined(context, &schema(true)).await?;
    let root = apply(&definition, &format!("  unknownMeta: unknown\n{SPEC}"));
    context.refuses(root, NOW, 500, &[".metadata.unknownMeta: field not declared in schema"]).await?;
    let template = "  template: {apiVersion: foo/v1, kind: Sub, metadata: {name: sub, unknownSubMeta: unknown}}\n";
    let embedded = apply(&definition, &format!("{SPEC}{template}"));
    context.refuses(embedded, NOW, 500, &[".spec.template.metadata.unknownSubMeta: field not declared in schema"]).await
}

async fn a_duplicate_field_cannot_be_applied(context: &Context) -> Outcome {
    let attempt = apply(&defined(context, &schema(true)).await?, "spec:\n  unknown: kept\n  foo: foo1\n  foo: foo2\n");
    context.refuses(attempt, NOW, 400, &[r#"line 8: key "foo" already set in map"#]).await
}
