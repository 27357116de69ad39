//! Validates the defaults of a structural schema: each has to be a valid value of its own node.

use crate::json::object;
use crate::schema::prune::{self, Unknown};
use crate::schema::rules::Evaluator;
use crate::schema::values::Validator;
use crate::schema::{META_FIELDS, Schema, embedded};
use api::field::{Errors, Path, ROOT};
use api::go::{Shown, aggregate};
use serde_json::Value;

pub(super) fn validate(schema: &Schema, path: &Path<'_>, evaluator: &mut Evaluator<'_>, errors: &mut Errors) {
    visit(schema, path, None, evaluator, errors);
}

/// `in_meta` is the path from the resource if the node is within its type or metadata.
fn visit(
    schema: &Schema,
    path: &Path<'_>,
    in_meta: Option<&Path<'_>>,
    evaluator: &mut Evaluator<'_>,
    errors: &mut Errors,
) {
    if !schema.contains.defaults || evaluator.budget.is_none() || !evaluator.steps.take(1) {
        return;
    }
    let in_meta = in_meta.filter(|_| !schema.is_resource());
    if let Some(default) = &schema.default {
        validate_default(schema, default, &path.child("default"), in_meta, evaluator, errors);
    }
    if let Some(items) = &schema.items {
        visit(items, &path.child("items"), in_meta.map(|place| place.index(0)).as_ref(), evaluator, errors);
    }
    // Upstream does not validate the defaults under `additionalProperties`.
    for (name, property) in &schema.properties {
        let begins = schema.is_resource() && META_FIELDS.contains(&name.as_str());
        let in_meta = if begins { Some(&ROOT) } else { in_meta }.map(|place| place.child(name));
        visit(property, &path.child("properties").key(name), in_meta.as_ref(), evaluator, errors);
    }
}

fn validate_default(
    schema: &Schema,
    default: &Value,
    path: &Path<'_>,
    in_meta: Option<&Path<'_>>,
    evaluator: &mut Evaluator<'_>,
    errors: &mut Errors,
) {
    let mut value = default.clone();
    let mut found = Errors::default();
    if let Some(place) = in_meta {
        evaluator.steps.take(place.to_string().len());
        if let Err(why) = check_in_resource(default.clone(), place) {
            found.invalid(path, Shown(default), format_args!("must result in valid metadata: {why}"));
        }
    } else {
        let mut pruned = default.clone();
        prune::unknown_fields(schema, &mut pruned, &mut Unknown::ignored());
        if pruned != *default {
            errors.invalid(path, Shown(default), "must not have unknown fields");
        }
        match embedded::decode(schema, &mut value, path, &mut Unknown::ignored()) {
            Ok(()) if schema.id == 0 && value.is_object() => embedded::validate_resource(&value, path, &mut found),
            Ok(()) => embedded::validate(schema, &value, path, &mut found),
            Err(error) => found.extend(vec![error]),
        }
    }
    if found.is_empty() {
        Validator { base: path, is_default: true, steps: evaluator.steps }.validate(schema, &value, None, &mut found);
    }
    if found.is_empty() {
        evaluator.default(schema, &value, path, &mut found);
    }
    evaluator.steps.take(found.bytes());
    errors.extend(found.into_vec());
}

/// Validates a resource that has only a type and this value at this path.
fn check_in_resource(mut value: Value, mut place: &Path<'_>) -> Result<(), String> {
    loop {
        (value, place) = match place {
            Path::Root(_) => break,
            Path::Index(parent, _) => (Value::Array(vec![value]), parent),
            Path::Child(parent, name) | Path::Dotted(parent, name) | Path::Key(parent, name) => {
                (object([(name, value)]), parent)
            }
        };
    }
    if let Value::Object(resource) = &mut value {
        resource.entry("apiVersion").or_insert("validation/v1".into());
        resource.entry("kind").or_insert("Validation".into());
        embedded::decode_resource(resource, &ROOT, &mut Unknown::ignored()).map_err(|error| error.to_string())?;
    }
    let mut errors = Errors::default();
    embedded::validate_resource(&value, &ROOT, &mut errors);
    errors.or_ok(()).map_err(aggregate)
}
