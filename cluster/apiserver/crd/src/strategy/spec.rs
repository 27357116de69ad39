//! Validates the spec of a definition. The paths are those of upstream's internal type, which differ from the API's.

use super::versions::Versions;
use super::webhook;
use crate::json::{flag, list, text};
use crate::lifecycle::is_established;
use crate::metadata;
use crate::schema::Schema;
use crate::schema::rules::Evaluator;
use crate::steps::Steps;
use api::field::{Errors, Path, ROOT};
use api::names;
use serde_json::Value;

pub(super) const SPEC: Path<'static> = Path::Child(&ROOT, "spec");

/// Validates a spec. `old` is the stored definition, or null.
pub(super) fn validate(spec: &Value, old: &Value, errors: &mut Errors) {
    let (group, path) = (text(&spec["group"]), SPEC.child("group"));
    match &names::dns1123_subdomain(group)[..] {
        _ if group.is_empty() => errors.required(&path, ""),
        [] if !group.contains('.') => errors.invalid_text(&path, group, "should be a domain with at least one dot"),
        reasons => errors.joined(&path, group, reasons),
    }
    errors.one_of(&SPEC.child("scope"), text(&spec["scope"]), &["Cluster", "Namespaced"]);

    let versions = Versions::new(spec, &old["spec"]);
    versions.require_schemas(errors);
    let preserves = flag(&spec["preserveUnknownFields"]);
    let has_defaults = |version: &Value| Schema::parse(&version["schema"]["openAPIV3Schema"]).contains.defaults;
    if preserves && list(&spec["versions"]).iter().any(has_defaults) {
        let why = "must be false in order to use defaults in the schema";
        errors.invalid(&SPEC.child("preserveUnknownFields"), true, why);
    }
    // All versions share one budget for their defaults.
    let mut steps = Steps::default();
    let mut evaluator = Evaluator::new(&mut steps);
    versions.validate_each(&mut evaluator, errors);

    let path = SPEC.child("names");
    for name in ["plural", "singular", "kind", "listKind"] {
        if text(&spec["names"][name]).is_empty() {
            errors.required(&path.child(name), "");
        }
    }
    validate_names(&spec["names"], &path, errors);
    versions.validate_shared(&mut evaluator, errors);
    steps.report(errors);
    validate_conversion(&spec["conversion"], preserves, old, errors);
}

pub(super) fn validate_immutable(spec: &Value, old: &Value, errors: &mut Errors) {
    let fields =
        [("scope", "/scope"), ("names.kind", "/names/kind"), ("group", "/group"), ("names.plural", "/names/plural")];
    // Scope and kind can be corrected as long as there can be no objects.
    for (name, pointer) in &fields[if is_established(old) { 0 } else { 2 }..] {
        let new = spec.pointer(pointer);
        if new != old["spec"].pointer(pointer) {
            errors.invalid_text(&SPEC.child(name), new.map_or("", text), "field is immutable");
        }
    }
}

/// Validates the names that are present.
pub(super) fn validate_names(names: &Value, path: &Path<'_>, errors: &mut Errors) {
    let present = |name: &'static str| Some((name, text(&names[name]))).filter(|(_, value)| !value.is_empty());
    let validate_list = |name: &str, errors: &mut Errors| {
        for (i, value) in list(&names[name]).iter().enumerate() {
            validate_label(&path.child(name).index(i), text(value), errors);
        }
    };
    for (name, value) in ["plural", "singular"].into_iter().filter_map(present) {
        validate_label(&path.child(name), value, errors);
    }
    for (name, value) in ["kind", "listKind"].into_iter().filter_map(present) {
        metadata::validate_kind(value, &path.child(name), errors);
    }
    validate_list("shortNames", errors);
    if let Some((name, value)) = present("listKind").filter(|(_, value)| names["kind"] == *value) {
        errors.invalid_text(&path.child(name), value, "kind and listKind may not be the same");
    }
    validate_list("categories", errors);
}

pub(super) fn validate_label(path: &Path<'_>, value: &str, errors: &mut Errors) {
    errors.joined(path, value, &names::dns1035_label(value));
}

fn validate_conversion(conversion: &Value, preserves: bool, old: &Value, errors: &mut Errors) {
    let (strategy, path) = (text(&conversion["strategy"]), SPEC.child("conversion"));
    if preserves && strategy != "None" {
        errors.invalid_text(&path.child("strategy"), strategy, "must be None if spec.preserveUnknownFields is true");
    }
    errors.one_of(&path.child("strategy"), strategy, &["None", "Webhook"]);
    let webhook = &conversion["webhook"];
    if strategy == "Webhook" {
        return webhook::validate(webhook, old, &path, errors);
    }
    let why = "should not be set when strategy is not set to Webhook";
    if !webhook["clientConfig"].is_null() {
        errors.forbidden(&path.child("webhookClientConfig"), why);
    }
    if !list(&webhook["conversionReviewVersions"]).is_empty() {
        errors.forbidden(&path.child("conversionReviewVersions"), why);
    }
}
