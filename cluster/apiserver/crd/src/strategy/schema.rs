//! Validates the schema of a version: first its structure, then its defaults, then its keywords, and last its rules.

use super::rules::{self, Costs};
use super::{defaults, internal};
use crate::schema::programs::bound;
use crate::schema::rules::Evaluator;
use crate::schema::{Additional, META_FIELDS, Schema, structural};
use api::field::{Errors, Path};
use api::go::{Json, Quoted};
use serde_json::Value;
use std::collections::BTreeSet;
use std::fmt;

const TYPES: [&str; 6] = ["array", "boolean", "integer", "number", "object", "string"];

/// The keywords that the root may have next to the subresource `status`, by their names in upstream's message.
const ALLOWED_WITH_STATUS: &str = "Description Type Format Title Maximum ExclusiveMaximum Minimum ExclusiveMinimum \
    MaxLength MinLength Pattern MaxItems MinItems UniqueItems MultipleOf Required Items Properties ExternalDocs \
    Example XPreserveUnknownFields XValidations";

/// Checks that the root has no keyword that would prevent validating the status on its own.
pub(super) fn validate_root_for_status(json: &Value, path: &Path<'_>, errors: &mut Errors) {
    let place = "at the root of the schema if the status subresource is enabled";
    for (keyword, name) in internal::keywords().filter(|(keyword, _)| !json[*keyword].is_null()) {
        if let Some(ty) = json[keyword].as_str().filter(|ty| keyword == "type" && *ty != "object") {
            let why = format_args!("only \"object\" is allowed as the type {place}");
            return errors.invalid_text(&path.child("type"), ty, why);
        }
        if !ALLOWED_WITH_STATUS.split(' ').any(|allowed| allowed == name) {
            let why = format_args!("only [{ALLOWED_WITH_STATUS}] fields are allowed {place}");
            return errors.invalid(path, internal::schema(json), why);
        }
    }
}

/// Validates a schema. `root_is_valid` is the result of [`validate_root_for_status`].
pub(super) fn validate(
    schema: &Schema,
    path: &Path<'_>,
    root_is_valid: bool,
    evaluator: &mut Evaluator<'_>,
    errors: &mut Errors,
) {
    let at_start = errors.len();
    if schema.nullable {
        errors.forbidden(&path.child("nullable"), "nullable cannot be true at the root");
    }
    let (unsupported, before_structure) = (structural::unsupported(schema), errors.len());
    if unsupported.is_none() {
        let mut patterns = Errors::default();
        structural::check_patterns(schema, path, evaluator.steps, &mut patterns);
        let mut violations = [structural::violations(schema, path), patterns.into_vec()].concat();
        violations.sort_by_cached_key(ToString::to_string);
        errors.extend(violations);
        if errors.len() == before_structure {
            defaults::validate(schema, path, evaluator, errors);
        }
    }
    let compiles = unsupported.is_none() && errors.len() == before_structure && !errors.is_full();
    let mut walk = Walk { errors, rule_errors: Errors::default(), costs: Costs::default() };
    walk.node(schema, path, Context { compiles, cardinality: Some(1), ..Context::default() });
    let Walk { rule_errors, costs, .. } = walk;
    errors.extend(rule_errors.into_vec());
    // Most unsupported keywords have already been reported with a better message.
    if let Some(why) = unsupported.filter(|_| root_is_valid && errors.len() == at_start) {
        errors.invalid_text(path, "", why);
    }
    costs.report(path, errors);
}

/// The context that a node inherits from its ancestors.
#[derive(Clone, Copy, Default)]
pub(super) struct Context<'a> {
    /// True if rules can be compiled here.
    compiles: bool,
    /// Maximum number of values that an object can have for this node, if the lists and maps above it have bounds.
    pub cardinality: Option<u64>,
    /// The outermost list whose items have no old values.
    pub uncorrelated: Option<&'a Path<'a>>,
    /// True within the type and metadata of a resource.
    in_meta: bool,
    /// The place in which defaults are forbidden, in two parts.
    no_defaults: Option<(&'static str, &'a str)>,
}

struct Walk<'a> {
    errors: &'a mut Errors,
    /// The errors from compiling rules, which come after all others.
    rule_errors: Errors,
    costs: Costs,
}

impl Walk<'_> {
    fn node(&mut self, schema: &Schema, path: &Path<'_>, context: Context<'_>) {
        let at_start = self.errors.len();
        validate_keywords(schema, path, context, self.errors);
        self.children(schema, path, context);
        validate_extensions(schema, path, self.errors);
        rules::validate_fields(schema, path, self.errors);
        if context.compiles && !schema.rules.is_empty() && self.errors.len() == at_start {
            rules::compile(schema, path, context, &mut self.costs, &mut self.rule_errors);
        }
    }

    fn children(&mut self, schema: &Schema, path: &Path<'_>, outer: Context<'_>) {
        let per_value = match (schema.ty.as_str(), &schema.additional) {
            ("array", _) => bound(schema.max_items),
            ("object", Additional::Allowed(_) | Additional::Schema(_)) => bound(schema.max_properties),
            _ => Some(1),
        };
        let inner =
            Context { cardinality: outer.cardinality.zip(per_value).map(|(a, b)| a.saturating_mul(b)), ..outer };
        if let Some(values) = schema.map_values() {
            let in_meta = inner.in_meta.then_some(("inside additionalProperties applying to object metadata", ""));
            let context = Context { no_defaults: in_meta.or(inner.no_defaults), ..inner };
            self.node(values, &path.child("additionalProperties"), context);
        }
        for (name, property) in &schema.properties {
            let mut context = inner;
            if schema.is_resource() && META_FIELDS.contains(&name.as_str()) {
                context.in_meta = true;
                context.no_defaults =
                    (schema.id == 0).then_some(("in top-level ", name.as_str())).or(inner.no_defaults);
            }
            self.node(property, &path.child("properties").key(name), context);
        }
        structural::for_branches(schema, path, &mut |branch, path| {
            self.node(branch, path, Context { compiles: false, ..outer });
        });
        if let Some(items) = &schema.items {
            let uncorrelated = inner.uncorrelated.or((!schema.is_list_map()).then_some(path));
            self.node(items, &path.child("items"), Context { uncorrelated, ..inner });
        }
    }
}

fn validate_keywords(schema: &Schema, path: &Path<'_>, context: Context<'_>, errors: &mut Errors) {
    if !schema.ty.is_empty() {
        errors.supported(&path.child("type"), &schema.ty, &TYPES);
    }
    if let Some((place, name)) = context.no_defaults.filter(|_| schema.default.is_some()) {
        errors.forbidden(&path.child("default"), format_args!("must not be set {place}{name}"));
    }
    for keyword in ["id", "additionalItems", "patternProperties", "definitions", "dependencies", "$ref"] {
        if schema.has(keyword) {
            errors.forbidden(&path.child(keyword), format_args!("{keyword} is not supported"));
        }
    }
    let is_open = matches!(schema.additional, Additional::Absent | Additional::Allowed(true));
    for (keyword, wrong, why) in [
        ("type", schema.ty == "null", "type cannot be set to null, use nullable as an alternative"),
        ("items", schema.items.is_none(), "items must be a schema object and not an array"),
        ("x-kubernetes-embedded-resource", context.in_meta, "must not be used inside of resource meta"),
        ("uniqueItems", true, "uniqueItems cannot be set to true since the runtime complexity becomes quadratic"),
        (
            "additionalProperties",
            !is_open && !schema.properties.is_empty(),
            "additionalProperties and properties are mutual exclusive",
        ),
    ] {
        if wrong && schema.has(keyword) {
            errors.forbidden(&path.child(keyword), why);
        }
    }
}

fn validate_extensions(schema: &Schema, path: &Path<'_>, errors: &mut Errors) {
    let keyword = "x-kubernetes-preserve-unknown-fields";
    if schema.has(keyword) && !schema.preserve_unknown_fields {
        errors.invalid(&path.child(keyword), false, "must be true or undefined");
    }
    if let Some(map_type) = &schema.map_type {
        if schema.ty != "object" {
            let why = "must be object if x-kubernetes-map-type is specified";
            errors.required_or_invalid(&path.child("type"), &schema.ty, why);
        }
        errors.supported(&path.child("x-kubernetes-map-type"), map_type, &["atomic", "granular"]);
    }
    let (list_type, list_type_path) = (schema.list_type.as_deref(), path.child("x-kubernetes-list-type"));
    if let Some(list_type) = list_type {
        if schema.ty != "array" {
            let why = "must be array if x-kubernetes-list-type is specified";
            errors.required_or_invalid(&path.child("type"), &schema.ty, why);
        } else if let Some(items) = schema.items.as_ref().filter(|_| list_type == "set") {
            validate_set_items(items, &path.child("items"), errors);
        }
        errors.supported(&list_type_path, list_type, &["atomic", "set", "map"]);
    }
    if schema.is_list_map() {
        validate_list_map(schema, path, errors);
    } else if !schema.list_map_keys.is_empty() {
        let why = "must be map if x-kubernetes-list-map-keys is non-empty";
        errors.required_or_invalid(&list_type_path, list_type.unwrap_or_default(), why);
    }
    if let (Some(items), Some(list_type @ ("set" | "map"))) = (&schema.items, list_type) {
        if items.nullable {
            let why = format_args!("cannot be nullable when x-kubernetes-list-type is {list_type}");
            errors.forbidden(&path.child("items.nullable"), why);
        }
        if list_type == "map" {
            validate_keys_are_present(&schema.list_map_keys, items, &path.child("items.properties"), errors);
        }
    }
}

fn validate_set_items(items: &Schema, path: &Path<'_>, errors: &mut Errors) {
    let keyword = match items.ty.as_str() {
        "array" if items.list_type.as_ref().is_some_and(|ty| ty != "atomic") => "x-kubernetes-list-type",
        "object" if items.map_type.as_deref() != Some("atomic") => "x-kubernetes-map-type",
        _ => return,
    };
    // Upstream shows the list type in both cases.
    let value = fmt::from_fn(|f| match &items.list_type {
        Some(list_type) => write!(f, "{}", Quoted(list_type)),
        None => f.write_str("null"),
    });
    errors.invalid(&path.child(keyword), &value, "must be atomic as item of a list with x-kubernetes-list-type=set");
}

fn validate_list_map(schema: &Schema, path: &Path<'_>, errors: &mut Errors) {
    let (keys_path, items_path) = (path.child("x-kubernetes-list-map-keys"), path.child("items"));
    if schema.list_map_keys.is_empty() {
        errors.required(&keys_path, "must not be empty if x-kubernetes-list-type is map");
    }
    if !schema.has("items") {
        errors.required(&items_path, "must have a schema if x-kubernetes-list-type is map");
    }
    let Some(items) = &schema.items else { return };
    let condition = "if parent array's x-kubernetes-list-type is map";
    if items.ty != "object" {
        return errors.invalid_text(&items_path.child("type"), &items.ty, format_args!("must be object {condition}"));
    }
    let keys = Value::from(schema.list_map_keys.clone());
    let mut seen = BTreeSet::new();
    for key in &schema.list_map_keys {
        match items.properties.get(key).map(|property| property.ty.as_str()) {
            Some("array" | "object") => {
                let why = format_args!("must be a scalar type {condition}");
                errors.invalid_text(&items_path.child("properties").key(key).child("type"), &items.ty, why);
            }
            Some(_) => {}
            None => errors.invalid(&keys_path, Json(&keys), "entries must all be names of item properties"),
        }
        if !seen.insert(key) {
            errors.invalid(&keys_path, Json(&keys), "must not contain duplicate entries");
        }
    }
}

fn validate_keys_are_present(keys: &[String], items: &Schema, path: &Path<'_>, errors: &mut Errors) {
    let required: BTreeSet<&String> = items.required.iter().collect();
    for (key, property) in keys.iter().filter_map(|key| items.properties.get_key_value(key)) {
        let because = "this property is in x-kubernetes-list-map-keys, so it";
        if !required.contains(key) && property.default.is_none() {
            let why = format!("{because} must have a default or be a required property");
            errors.required(&path.key(key).child("default"), &why);
        }
        if property.nullable {
            errors.forbidden(&path.key(key).child("nullable"), format_args!("{because} cannot be nullable"));
        }
    }
}
