//! Tests of the public API. Objects are written in YAML.

mod bounds;
mod conversion;
mod lifecycle;
mod upstream;

use crate::strategy;
use api::status::FieldError;
use serde_json::Value;

fn yaml(text: &str) -> Value {
    api::yaml::parse(text.as_bytes(), usize::MAX).unwrap().0
}

fn merged(mut value: Value, patch: Value) -> Value {
    api::patch::merge(&mut value, patch);
    value
}

/// Returns a patch that gives a definition one version: a plain one, changed by `patch`.
fn with_version(patch: Value) -> Value {
    let plain = yaml("{name: v1, served: true, storage: true, schema: {openAPIV3Schema: {type: object}}}");
    let mut crd = yaml("{spec: {}}");
    crd["spec"]["versions"] = [merged(plain, patch)].into();
    crd
}

/// Returns a patch that gives a definition one version with this schema.
fn with_schema(schema: Value) -> Value {
    let mut crd = with_version(yaml("{}"));
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"] = schema;
    crd
}

/// Returns a patch that gives a definition one version with this schema for `spec`.
fn with_spec(spec: Value) -> Value {
    let mut schema = yaml("{type: object}");
    schema["properties"]["spec"] = spec;
    with_schema(schema)
}

fn decoded(crd: Value) -> Value {
    let ty = api::schema::find("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.CustomResourceDefinition");
    api::schema::decode(ty.unwrap(), crd).unwrap().value
}

/// Returns the body for a definition of widgets, changed by `patch`.
fn widgets(patch: Value) -> Value {
    let plain = yaml(
        "{apiVersion: apiextensions.k8s.io/v1, kind: CustomResourceDefinition, metadata: {name: widgets.example.com},
          spec: {group: example.com, scope: Namespaced, names: {kind: Widget, plural: widgets}}}",
    );
    decoded(merged(merged(plain, with_version(yaml("{}"))), patch))
}

/// Returns a valid definition as it is stored at first.
fn created(patch: Value) -> Value {
    let mut crd = widgets(patch);
    strategy::prepare_create(&mut crd).unwrap();
    crd
}

fn widget(spec: Value) -> Value {
    let mut object = yaml("{apiVersion: example.com/v1, kind: Widget, metadata: {name: w, namespace: default}}");
    object["spec"] = spec;
    object
}

fn lines(errors: &[FieldError]) -> Vec<String> {
    errors.iter().map(|error| format!("{} {error}", error.reason.trim_start_matches("FieldValue"))).collect()
}
