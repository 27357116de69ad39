//! Embedded resources (`x-kubernetes-embedded-resource`): their type and metadata are checked as those of any object.

use super::Schema;
use super::prune::Unknown;
use crate::metadata;
use api::field::{Errors, Path, ROOT};
use api::go::Shown;
use api::kinds::untyped;
use api::names;
use api::status::FieldError;
use serde_json::{Map, Value};

/// Decodes the type and metadata of all embedded resources in a value.
pub(crate) fn decode(
    schema: &Schema,
    value: &mut Value,
    path: &Path<'_>,
    unknown: &mut Unknown,
) -> Result<(), FieldError> {
    for_resources(schema, value, path, &mut |resource, path| decode_resource(resource, path, unknown))
}

/// Decodes the type and metadata of one resource.
pub(crate) fn decode_resource(
    resource: &mut Map<String, Value>,
    path: &Path<'_>,
    unknown: &mut Unknown,
) -> Result<(), FieldError> {
    for name in ["apiVersion", "kind"] {
        if let Some(value) = resource.get(name).filter(|value| !value.is_string()) {
            return Err(FieldError::invalid(path.child(name).to_string(), Shown(value), "must be a string"));
        }
    }
    let Some(value) = resource.get_mut("metadata") else { return Ok(()) };
    let path = path.child("metadata");
    let decoded =
        metadata::decode(value.clone()).map_err(|why| FieldError::invalid(path.to_string(), Shown(value), &why))?;
    decoded.unknown.iter().for_each(|name| unknown.record(&path.child(name)));
    *value = decoded.value;
    Ok(())
}

/// Like [`decode`], but for a value that cannot be refused: drops malformed fields.
pub(crate) fn repair(schema: &Schema, value: &mut Value) {
    let repaired = for_resources(schema, value, &ROOT, &mut |resource, _| {
        resource.retain(|name, value| value.is_string() || !matches!(&name[..], "apiVersion" | "kind"));
        if let Some(value) = resource.get_mut("metadata") {
            *value = metadata::decode_valid_fields(value.take());
        }
        Ok(())
    });
    assert!(repaired.is_ok(), "only the visitor can fail");
}

type Visitor<'a> = dyn FnMut(&mut Map<String, Value>, &Path<'_>) -> Result<(), FieldError> + 'a;

fn for_resources(
    schema: &Schema,
    value: &mut Value,
    path: &Path<'_>,
    visit: &mut Visitor<'_>,
) -> Result<(), FieldError> {
    match (value, &schema.items) {
        _ if !schema.contains.embedded_resources => {}
        (Value::Object(map), _) => {
            if schema.embedded_resource {
                visit(map, path)?;
            }
            for (name, value) in map {
                if let Some((field, path)) = schema.field_at(name, path) {
                    for_resources(field, value, &path, visit)?;
                }
            }
        }
        (Value::Array(items), Some(schema)) => {
            for (i, item) in items.iter_mut().enumerate() {
                for_resources(schema, item, &path.index(i), visit)?;
            }
        }
        _ => {}
    }
    Ok(())
}

/// Validates the type and metadata of all embedded resources in a decoded value.
pub(crate) fn validate(schema: &Schema, value: &Value, path: &Path<'_>, errors: &mut Errors) {
    if !schema.contains.embedded_resources {
        return;
    }
    if schema.embedded_resource && value.is_object() {
        validate_resource(value, path, errors);
    }
    schema.for_children(value, path, &mut |schema, value, path| validate(schema, value, path, errors));
}

/// Validates the type and metadata of one resource. It needs no name.
pub(crate) fn validate_resource(resource: &Value, path: &Path<'_>, errors: &mut Errors) {
    for name in ["apiVersion", "kind"].into_iter().filter(|name| resource.get(name).is_none()) {
        errors.required(&path.child(name), "");
    }
    for name in ["apiVersion", "kind"] {
        let path = path.child(name);
        match resource.get(name) {
            None => {}
            Some(Value::String(text)) if text.is_empty() => errors.invalid_text(&path, text, "must not be empty"),
            Some(Value::String(text)) if name == "kind" => metadata::validate_kind(text, &path, errors),
            Some(Value::String(text)) if text.matches('/').count() > 1 => {
                errors.invalid_text(&path, text, format_args!("unexpected GroupVersion string: {text}"));
            }
            Some(Value::String(_)) => {}
            Some(other) => errors.invalid(&path, Shown(other), "must be a string"),
        }
    }
    let Some(metadata) = resource.get("metadata") else { return };
    let mut metadata = untyped::parse(metadata);
    metadata.name.get_or_insert_with(|| "unnamed".to_owned());
    for error in untyped::validate(&metadata, metadata.namespace.is_some(), names::path_segment) {
        errors.push(&path.child(&error.field), error.reason, format_args!("{}", error.message));
    }
}
