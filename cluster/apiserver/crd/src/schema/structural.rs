//! The conditions for a structural schema: every value has one type, declared outside of junctors such as `anyOf`.

use super::{Additional, Schema};
use crate::steps::Steps;
use api::field::{Errors, Path, ROOT};
use api::status::FieldError;
use cel::RegexError;

/// Keywords that a structural schema cannot have, with their names in upstream's message.
const UNSUPPORTED: [(&str, &str); 7] = [
    ("id", "id"),
    ("$schema", "schema"),
    ("$ref", "$ref"),
    ("patternProperties", "patternProperties"),
    ("dependencies", "dependencies"),
    ("additionalItems", "additionalItems"),
    ("definitions", "definitions"),
];

/// Keywords that must not appear within junctors such as `anyOf`, with upstream's word for their zero value.
const STRUCTURE: [(&str, &str); 12] = [
    ("type", "empty"),
    ("default", "undefined"),
    ("title", "empty"),
    ("description", "empty"),
    ("nullable", "false"),
    ("x-kubernetes-preserve-unknown-fields", "false"),
    ("x-kubernetes-embedded-resource", "false"),
    ("x-kubernetes-int-or-string", "false"),
    ("x-kubernetes-list-map-keys", "empty"),
    ("x-kubernetes-list-type", "undefined"),
    ("x-kubernetes-map-type", "undefined"),
    ("x-kubernetes-validations", "empty"),
];

/// The steps for each state of a compiled pattern. A few bytes can compile to megabytes; this keeps all patterns of a
/// definition within two million states, or about a hundred megabytes.
const STEPS_PER_STATE: usize = 25;

/// The steps for a pattern that is refused for its size, which is detected only after most of the work.
const OVERSIZED_PATTERN_STEPS: usize = 5_000_000;

pub(crate) fn is_structural(schema: &Schema) -> bool {
    unsupported(schema).is_none() && violations(schema, &ROOT).is_empty()
}

/// Returns the first use of a keyword that rules out a structural schema.
pub(crate) fn unsupported(schema: &Schema) -> Option<String> {
    let mut first = None;
    schema.visit(&mut |node| {
        if first.is_some() {
        } else if let Some((_, name)) = UNSUPPORTED.iter().find(|(keyword, _)| node.has(keyword)) {
            first = Some(format!("OpenAPIV3Schema '{name}' is not supported"));
        } else if node.has("x-kubernetes-preserve-unknown-fields") && !node.preserve_unknown_fields {
            first = Some("internal error: 'x-kubernetes-preserve-unknown-fields' must be true or undefined".to_owned());
        } else if node.has("items") && node.items.is_none() {
            first = Some("OpenAPIV3Schema 'items' must be a schema, but is an array".to_owned());
        }
    });
    first
}

/// Returns the reasons why a schema is not structural, sorted by their text. Patterns are not compiled.
pub(crate) fn violations(schema: &Schema, path: &Path<'_>) -> Vec<FieldError> {
    let mut errors = Errors::default();
    check_node(schema, "at the root", path, &mut errors);
    // Upstream looks for undeclared fields only in the branches of the root.
    for_branches(schema, path, &mut |branch, branch_path| {
        check_declared(branch, schema, path, branch_path, &mut errors);
    });
    let mut errors = errors.into_vec();
    errors.sort_by_cached_key(ToString::to_string);
    errors
}

/// Compiles all patterns, and reports those that are invalid.
pub(crate) fn check_patterns(schema: &Schema, path: &Path<'_>, steps: &mut Steps, errors: &mut Errors) {
    if !schema.pattern.is_empty() && steps.take(0) {
        match schema.regex() {
            Ok(regex) => {
                steps.take((regex.steps("") as usize).saturating_mul(STEPS_PER_STATE));
            }
            Err(error) => {
                steps.take(if matches!(error, RegexError::TooLarge(_)) { OVERSIZED_PATTERN_STEPS } else { 0 });
                let why = format!("must be a valid regular expression, but isn't: {error}");
                errors.invalid_text(&path.child("pattern"), &schema.pattern, why);
            }
        }
    }
    for_branches(schema, path, &mut |branch, path| check_patterns(branch, path, steps, errors));
    for (keyword, child) in [("items", schema.items.as_deref()), ("additionalProperties", schema.map_values())] {
        if let Some(child) = child {
            check_patterns(child, &path.child(keyword), steps, errors);
        }
    }
    for (name, property) in &schema.properties {
        check_patterns(property, &path.child("properties").key(name), steps, errors);
    }
}

/// `place` completes the message for a missing type.
fn check_node(schema: &Schema, place: &str, path: &Path<'_>, errors: &mut Errors) {
    match &schema.items {
        Some(items) => check_node(items, "for specified array items", &path.child("items"), errors),
        None if schema.ty == "array" => errors.required(&path.child("items"), "must be specified"),
        None => {}
    }
    for (name, property) in &schema.properties {
        check_node(property, "for specified object fields", &path.child("properties").key(name), errors);
    }
    if let Some(values) = schema.map_values() {
        check_node(values, "for specified object fields", &path.child("additionalProperties"), errors);
    }
    check_type(schema, place, path, errors);
    if schema.is_resource() {
        check_resource(schema, path, errors);
    }
    let first_of_all = schema.all_of.first().filter(|first| is_int_or_string(&first.any_of));
    for_branches(schema, path, &mut |branch, path| {
        if !is_exempt(branch, schema) {
            let exempt_any_of = first_of_all.is_some_and(|first| first.id == branch.id);
            check_branch(branch, exempt_any_of, path, errors);
        }
    });
}

fn check_type(schema: &Schema, place: &str, path: &Path<'_>, errors: &mut Errors) {
    let type_path = path.child("type");
    if schema.embedded_resource && schema.ty != "object" {
        errors.required_or_invalid(&type_path, &schema.ty, "must be object if x-kubernetes-embedded-resource is true");
    } else if schema.ty.is_empty() && !schema.int_or_string && !schema.preserve_unknown_fields {
        errors.required(&type_path, &format!("must not be empty {place}"));
    }
    if schema.id == 0 && !schema.ty.is_empty() && schema.ty != "object" {
        errors.invalid_text(&type_path, &schema.ty, "must be object at the root");
    }
    for keyword in ["x-kubernetes-preserve-unknown-fields", "x-kubernetes-embedded-resource"] {
        if schema.int_or_string && schema.has(keyword) {
            errors.invalid(&path.child(keyword), true, "must be false if x-kubernetes-int-or-string is true");
        }
    }
}

fn check_resource(schema: &Schema, path: &Path<'_>, errors: &mut Errors) {
    let properties = path.child("properties");
    if schema.has("additionalProperties") {
        let path = path.child("additionalProperties");
        if schema.id == 0 {
            errors.forbidden(&path, "must not be used at the root");
        }
        if schema.embedded_resource {
            errors.forbidden(&path, "must not be used if x-kubernetes-embedded-resource is set");
        }
    }
    for (name, ty) in [("apiVersion", "string"), ("kind", "string"), ("metadata", "object")] {
        if let Some(property) = schema.properties.get(name).filter(|property| property.ty != ty) {
            errors.invalid_text(&properties.key(name).child("type"), &property.ty, format_args!("must be {ty}"));
        }
    }
    if let Some(metadata) = schema.properties.get("metadata").filter(|_| schema.id == 0) {
        let plain = metadata.keywords.iter().all(|keyword| matches!(&keyword[..], "type" | "default" | "properties"));
        if !plain || !metadata.properties.keys().all(|name| name == "name" || name == "generateName") {
            let why =
                "must not specify anything other than name and generateName, but metadata is implicitly specified";
            errors.forbidden(&properties.key("metadata"), why);
        }
    }
    if schema.embedded_resource && !schema.preserve_unknown_fields && schema.properties.is_empty() {
        let why =
            "must not be empty if x-kubernetes-embedded-resource is true without x-kubernetes-preserve-unknown-fields";
        errors.required(&properties, why);
    }
}

/// Returns whether `anyOf` is `[{type: integer}, {type: string}]`, the one place where a branch may have a type.
fn is_int_or_string(any_of: &[Schema]) -> bool {
    let is_only = |branch: &Schema, ty: &str| branch.ty == ty && branch.keywords.len() == 1;
    matches!(any_of, [first, second] if is_only(first, "integer") && is_only(second, "string"))
}

fn is_exempt(branch: &Schema, parent: &Schema) -> bool {
    is_int_or_string(&parent.any_of) && parent.any_of.iter().any(|exempt| exempt.id == branch.id)
}

/// Checks that a node within a junctor such as `anyOf` only validates values.
fn check_branch(schema: &Schema, exempt_any_of: bool, path: &Path<'_>, errors: &mut Errors) {
    for_branches(schema, path, &mut |branch, path| {
        if !(exempt_any_of && is_exempt(branch, schema)) {
            check_branch(branch, false, path, errors);
        }
    });
    if let Some(items) = &schema.items {
        check_branch(items, false, &path.child("items"), errors);
    }
    for (name, property) in &schema.properties {
        check_branch(property, false, &path.child("properties").key(name), errors);
    }
    for (keyword, zero) in STRUCTURE.iter().filter(|(keyword, _)| schema.has(keyword)) {
        errors.forbidden(&path.child(keyword), format_args!("must be {zero} to be structural"));
    }
    if matches!(schema.additional, Additional::Allowed(true) | Additional::Schema(_)) {
        errors.forbidden(&path.child("additionalProperties"), "must be undefined to be structural");
    }
    if schema.properties.contains_key("metadata") {
        errors.forbidden(&path.child("properties").key("metadata"), "must not be specified in a nested context");
    }
}

/// Checks that all fields that a branch mentions are declared in `outer`, which describes the same value.
fn check_declared(branch: &Schema, outer: &Schema, outer_path: &Path<'_>, path: &Path<'_>, errors: &mut Errors) {
    for_branches(branch, path, &mut |inner, path| check_declared(inner, outer, outer_path, path, errors));
    let mut descend = |inner: &Schema, outer: Option<&Schema>, outer_path: &Path<'_>, path: &Path<'_>| match outer {
        Some(outer) => check_declared(inner, outer, outer_path, path, errors),
        None => {
            let message = format_args!("Required value: because it is defined in {path}");
            errors.push(outer_path, "FieldValueRequired", message);
        }
    };
    if let Some(items) = &branch.items {
        descend(items, outer.items.as_deref(), &outer_path.child("items"), &path.child("items"));
    }
    let (outer_path, path) = (outer_path.child("properties"), path.child("properties"));
    for (name, property) in &branch.properties {
        descend(property, outer.properties.get(name), &outer_path.key(name), &path.key(name));
    }
}

/// Calls a function for the schemas in `not`, `allOf`, `oneOf` and `anyOf`, in this order.
pub(crate) fn for_branches(schema: &Schema, path: &Path<'_>, visit: &mut dyn FnMut(&Schema, &Path<'_>)) {
    if let Some(not) = &schema.not {
        visit(not, &path.child("not"));
    }
    for (keyword, branches) in [("allOf", &schema.all_of), ("oneOf", &schema.one_of), ("anyOf", &schema.any_of)] {
        for (i, branch) in branches.iter().enumerate() {
            visit(branch, &path.child(keyword).index(i));
        }
    }
}
