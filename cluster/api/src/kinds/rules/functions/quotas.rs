//! Functions for LimitRanges and ResourceQuotas.

use super::super::super::amounts;
use super::super::object_in;
use super::super::walk::{Place, at, get, is_empty, items, plain};
use crate::QuantityText;
use crate::field::{Errors, Path, SPEC};
use crate::quantity::Quantity;
use serde_json::Value;
use std::collections::BTreeSet;

/// Adds the defaults of a limit for containers: each comes from the next stricter amount that is given.
pub(super) fn fill_limit(limit: &mut Value) {
    if get(limit, "type") != "Container" {
        return;
    }
    for (from, to) in [("max", "default"), ("default", "defaultRequest"), ("min", "defaultRequest")] {
        let amounts = get(limit, from).as_object().cloned().unwrap_or_default();
        if !amounts.is_empty() {
            let to = object_in(limit, to);
            for (name, amount) in amounts {
                to.entry(name).or_insert(amount);
            }
        }
    }
}

/// Rounds the quantities in a map up to thousandths.
pub(super) fn round(amounts: &mut Value) {
    for (_, value) in amounts.as_object_mut().into_iter().flatten() {
        if let Some(quantity) = amount(value) {
            *value = quantity.round_up_milli().to_string().into();
        }
    }
}

fn amount(value: &Value) -> Option<Quantity> {
    Quantity::parse(value.as_str()?).ok()
}

/// Validates a limit of a LimitRange.
pub(super) fn limit(place: &Place<'_>, errors: &mut Errors) {
    const FIELDS: [&str; 5] = ["max", "min", "default", "defaultRequest", "maxLimitRequestRatio"];
    let (limit, path) = (place.value, place.path());
    let kind = plain(get(limit, "type"));
    let mut names = BTreeSet::new();
    for field in FIELDS {
        let amounts = get(limit, field).as_object().into_iter().flatten();
        let path = path.child(field);
        if kind == "Pod" && matches!(field, "default" | "defaultRequest") {
            if amounts.count() > 0 {
                errors.forbidden(&path, "may not be specified when `type` is 'Pod'");
            }
            continue;
        }
        for name in amounts.map(|(name, _)| name) {
            let check = if matches!(&*kind, "Pod" | "Container") {
                amounts::validate_container_resource
            } else {
                amounts::validate_resource
            };
            check(name, &path.key(name), errors);
            names.insert(name);
        }
        let has_storage = |field| !at(limit, field)["storage"].is_null();
        if field == "defaultRequest" && kind == "PersistentVolumeClaim" && !has_storage("min") && !has_storage("max") {
            let why = "either minimum or maximum storage value is required, but neither was provided";
            errors.required(&place.path().child("limits"), why);
        }
    }
    for name in names {
        compare_amounts(limit, name, &path, errors);
    }
}

/// Checks that the amounts of a resource are correctly ordered.
fn compare_amounts(limit: &Value, name: &str, path: &Path<'_>, errors: &mut Errors) {
    let of = |field: &str| amount(get(get(limit, field), name));
    // A smaller and a larger amount, the field that the error is about, and the amount that it shows.
    let pairs = [
        ("min", "max", "min", "min"),
        ("min", "defaultRequest", "defaultRequest", "defaultRequest"),
        ("defaultRequest", "max", "defaultRequest", "defaultRequest"),
        ("defaultRequest", "default", "defaultRequest", "defaultRequest"),
        ("min", "default", "default", "min"),
        ("default", "max", "default", "max"),
    ];
    for (low, high, field, shown) in pairs {
        if let (Some(small), Some(large), Some(shown)) = (of(low), of(high), of(shown))
            && small > large
        {
            let what = |field| match field {
                "defaultRequest" => "default request",
                "default" if low == "defaultRequest" => "default limit",
                other => other,
            };
            let why = format!("{} value {small} is greater than {} value {large}", what(low), what(high));
            errors.invalid_text(&path.child(field).key(name), &shown.to_string(), &why);
        }
    }
    if let Some(ratio) = of("maxLimitRequestRatio") {
        let path = path.child("maxLimitRequestRatio");
        if ratio < Quantity::of(1) {
            errors.invalid_text(&path.key(name), &ratio.to_string(), format!("ratio {ratio} is less than 1"));
        }
        if let (Some(min), Some(max)) = (of("min"), of("max")) {
            #[expect(clippy::cast_precision_loss, reason = "upstream compares floating point numbers, too")]
            let (share, limit) = (ratio.nanos() as f64 / 1e9, max.nanos() as f64 / min.nanos() as f64);
            if share > limit {
                let why = format!("ratio {ratio} is greater than max/min = {limit:.6}");
                errors.invalid_text(&path.key(name), &ratio.to_string(), &why);
            }
        }
    }
    if let (Some(default), Some(request)) = (of("default"), of("defaultRequest"))
        && default != request
        && !amounts::may_overcommit(name)
    {
        let why = format!("default value {default} must equal to defaultRequest value {request} in {name}");
        errors.invalid_text(&path.child("defaultRequest").key(name), &request.to_string(), &why);
    }
}

/// Validates the amounts of a ResourceQuota.
pub(super) fn quota(place: &Place<'_>, errors: &mut Errors) {
    let path = place.path();
    for (name, value) in place.value.as_object().into_iter().flatten() {
        amounts::validate_quota_resource(name, &path.key(name), errors);
        amounts::validate_amount(name, &QuantityText(plain(value).into_owned()), &path.key(name), errors);
    }
}

/// Returns whether objects of a scope use a resource.
fn scope_has(scope: &str, resource: &str) -> bool {
    const COMPUTE: &[&str] = &["cpu", "memory", "limits.cpu", "limits.memory", "requests.cpu", "requests.memory"];
    match scope {
        "Terminating" | "NotTerminating" | "NotBestEffort" | "PriorityClass" | "CrossNamespacePodAffinity" => {
            resource == "pods" || COMPUTE.contains(&resource)
        }
        "BestEffort" => resource == "pods",
        "VolumeAttributesClass" => matches!(resource, "persistentvolumeclaims" | "requests.storage"),
        _ => true,
    }
}

fn is_scope(name: &str) -> bool {
    !scope_has(name, "secrets")
}

/// Validates the scopes of a ResourceQuota, both as a list and in a selector.
pub(super) fn scopes(place: &Place<'_>, errors: &mut Errors) {
    let (spec, path) = (place.value, place.path());
    let hard: Vec<&String> = get(spec, "hard").as_object().into_iter().flatten().map(|(name, _)| name).collect();
    let unused = |scope: &str| {
        let mut resources = hard.iter().filter(|name| amounts::is_quota_resource(name));
        resources.any(|name| !scope_has(scope, name))
    };
    let list = get(spec, "scopes");
    let listed: Vec<_> = items(list).iter().map(plain).collect();
    for scope in &listed {
        if !is_scope(scope) {
            errors.invalid(&path.child("scopes"), list, "unsupported scope");
        }
        if unused(scope) {
            errors.invalid(&path.child("scopes"), list, "unsupported scope applied to resource");
        }
    }
    let selector = get(spec, "scopeSelector");
    let path_selector = path.child("scopeSelector");
    let expressions = path_selector.child("matchExpressions");
    let mut selected = Vec::new();
    for requirement in items(get(selector, "matchExpressions")) {
        let scope = plain(get(requirement, "scopeName"));
        if !is_scope(&scope) {
            errors.invalid_text(&expressions.child("scopeName"), &scope, "unsupported scope");
        }
        if unused(&scope) {
            errors.invalid(&expressions, selector, "unsupported scope applied to resource");
        }
        requirement_of_scope(requirement, &scope, &expressions, errors);
        selected.push(scope);
    }
    for scopes in [listed, selected] {
        let has = |name: &str| scopes.iter().any(|scope| scope == name);
        if (has("BestEffort") && has("NotBestEffort")) || (has("Terminating") && has("NotTerminating")) {
            errors.invalid(&path.child("scopes"), list, "conflicting scopes");
        }
    }
}

fn requirement_of_scope(requirement: &Value, scope: &str, path: &Path<'_>, errors: &mut Errors) {
    let (operator, values) = (plain(get(requirement, "operator")), get(requirement, "values"));
    if !matches!(scope, "PriorityClass" | "VolumeAttributesClass") && is_scope(scope) && operator != "Exists" {
        let why = "must be 'Exists' when scope is any of ResourceQuotaScopeTerminating, \
                   ResourceQuotaScopeNotTerminating, ResourceQuotaScopeBestEffort, ResourceQuotaScopeNotBestEffort or \
                   ResourceQuotaScopeCrossNamespacePodAffinity";
        errors.invalid_text(&path.child("operator"), &operator, why);
    }
    match &*operator {
        "In" | "NotIn" if is_empty(values) => {
            let why = "must be at least one value when `operator` is 'In' or 'NotIn' for scope selector";
            errors.required(&path.child("values"), why);
        }
        "Exists" | "DoesNotExist" if !is_empty(values) => {
            let why = "must be no value when `operator` is 'Exist' or 'DoesNotExist' for scope selector";
            errors.invalid(&path.child("values"), values, why);
        }
        "In" | "NotIn" | "Exists" | "DoesNotExist" => {}
        _ => errors.invalid_text(&path.child("operator"), &operator, "not a valid selector operator"),
    }
}

/// Checks that the set of a ResourceQuota's scopes stays the same.
pub(super) fn compare_scopes(new: &Value, old: &Value, errors: &mut Errors) {
    let scopes = |object| items(at(object, "spec.scopes")).iter().map(plain).collect::<BTreeSet<_>>();
    if scopes(new) != scopes(old) {
        errors.invalid(&SPEC.child("scopes"), at(new, "spec.scopes"), super::super::IMMUTABLE);
    }
}

/// Warns about a quota that allows more requests than limits.
pub(super) fn warn_quota(place: &Place<'_>, warnings: &mut Vec<String>) {
    for name in ["cpu", "memory", "ephemeral-storage"] {
        let of = |prefix: &str| amount(get(place.value, &format!("{prefix}{name}")));
        if let (Some(request), Some(limit)) = (of("requests.").or_else(|| of("")), of("limits."))
            && request > limit
        {
            warnings
                .push(format!("ResourceQuota requests.{name} ({request}) should be less than limits.{name} ({limit})"));
        }
    }
}
