//! Decodes the schemas under `items` and `additionalProperties`. These fields hold one of several types, so the type
//! table of `api` passes them on as they are.

use serde_json::Value;

const SCHEMA_TYPE: &str = "io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps";

/// Drops unknown fields and zero values from nested schemas. Upstream does not report those fields. Idempotent.
///
/// The functions that prepare a write call it too, but can only fail with a 422.
///
/// # Errors
/// The reason for `api::schema::cannot_be_handled`: a keyword has a value of the wrong type.
pub fn decode_nested_schemas(crd: &mut Value) -> Result<(), String> {
    let versions = crd.pointer_mut("/spec/versions").and_then(Value::as_array_mut).into_iter().flatten();
    versions.filter_map(|version| version.pointer_mut("/schema/openAPIV3Schema")).try_for_each(decode_below)
}

fn decode(schema: &mut Value) -> Result<(), String> {
    let ty = api::schema::find(SCHEMA_TYPE).expect("the type table has JSONSchemaProps");
    *schema = api::schema::decode(ty, schema.take()).map_err(|error| error.message)?.value;
    decode_below(schema)
}

/// Walks a schema that is decoded except for the fields with several types.
fn decode_below(schema: &mut Value) -> Result<(), String> {
    let Value::Object(keywords) = schema else { return Ok(()) };
    for (keyword, value) in keywords {
        match (keyword.as_str(), value) {
            ("items" | "additionalProperties" | "additionalItems", value @ Value::Object(_)) => decode(value)?,
            ("items", Value::Array(schemas)) => schemas.iter_mut().try_for_each(decode)?,
            ("additionalProperties" | "additionalItems", value) if !value.is_boolean() => {
                return Err("boolean or JSON schema expected".to_owned());
            }
            ("not", schema) => decode_below(schema)?,
            ("allOf" | "anyOf" | "oneOf", Value::Array(schemas)) => schemas.iter_mut().try_for_each(decode_below)?,
            ("properties", Value::Object(schemas)) => schemas.values_mut().try_for_each(decode_below)?,
            _ => {}
        }
    }
    // Upstream treats any other value of `items` as absent.
    if !schema["items"].is_object() && crate::json::list(&schema["items"]).is_empty() {
        crate::json::remove(schema, "items");
    }
    Ok(())
}
