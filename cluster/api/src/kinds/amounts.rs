//! Quantities of resources that containers request and nodes have.

use crate::QuantityText;
use crate::core::v1::ResourceRequirements;
use crate::field::{Errors, Path};
use crate::names;
use crate::quantity::Quantity;
use std::collections::BTreeMap;

/// Quantities by the name of their resource.
pub(super) type Amounts = BTreeMap<String, QuantityText>;

/// Parses a quantity. An invalid one, which only objects stored before this check can have, counts as zero.
pub(super) fn amount(text: &QuantityText) -> Quantity {
    Quantity::parse(&text.0).unwrap_or(Quantity::ZERO)
}

/// Calls `visit` for every quantity in `amounts`.
pub(super) fn visit(amounts: &mut Option<Amounts>, visit: &mut dyn FnMut(&mut QuantityText)) {
    amounts.iter_mut().flat_map(BTreeMap::values_mut).for_each(visit);
}

/// Rounds quantities up to thousandths, the finest stored precision.
pub(super) fn round(amounts: &mut Option<Amounts>) {
    for text in amounts.iter_mut().flat_map(BTreeMap::values_mut) {
        if let Ok(quantity) = Quantity::parse(&text.0) {
            *text = quantity.round_up_milli().to_text();
        }
    }
}

/// Returns whether a resource is one of Kubernetes' own: its name has no domain, or that of Kubernetes.
pub(crate) fn is_native(name: &str) -> bool {
    !name.contains('/') || name.contains("kubernetes.io/")
}

pub(super) fn is_huge_pages(name: &str) -> bool {
    name.starts_with("hugepages-")
}

/// Returns whether the limits for a resource may exceed the requests.
pub(super) fn may_overcommit(name: &str) -> bool {
    is_native(name) && !is_huge_pages(name)
}

/// Returns whether a resource is an extended one, such as the devices of a vendor.
pub(crate) fn is_extended(name: &str) -> bool {
    !is_native(name) && !name.starts_with("requests.") && names::qualified_name(&format!("requests.{name}")).is_empty()
}

fn is_standard(name: &str) -> bool {
    const STANDARD: &[&str] = &[
        "cpu",
        "memory",
        "ephemeral-storage",
        "requests.cpu",
        "requests.memory",
        "requests.ephemeral-storage",
        "limits.cpu",
        "limits.memory",
        "limits.ephemeral-storage",
        "pods",
        "resourcequotas",
        "services",
        "replicationcontrollers",
        "secrets",
        "configmaps",
        "persistentvolumeclaims",
        "storage",
        "requests.storage",
        "services.nodeports",
        "services.loadbalancers",
    ];
    STANDARD.contains(&name) || is_huge_pages(name) || name.starts_with("requests.hugepages-")
}

/// Validates the name of any resource.
pub(super) fn validate_resource(name: &str, path: &Path<'_>, errors: &mut Errors) {
    let wrong = names::qualified_name(name);
    if !wrong.is_empty() {
        errors.each(path, name, wrong);
    } else if !name.contains('/') && !is_standard(name) {
        errors.invalid_text(path, name, "must be a standard resource type or fully qualified");
    }
}

/// Validates the name of a resource that a ResourceQuota limits.
pub(super) fn validate_quota_resource(name: &str, path: &Path<'_>, errors: &mut Errors) {
    validate_resource(name, path, errors);
    if !is_quota_resource(name) && !name.contains('/') {
        errors.invalid_text(path, name, "must be a standard resource for quota");
    }
}

/// Returns whether a resource without a domain can be limited by a ResourceQuota.
pub(super) fn is_quota_resource(name: &str) -> bool {
    is_standard(name) && name != "storage"
}

/// Validates the name of a resource that containers can use.
pub(super) fn validate_container_resource(name: &str, path: &Path<'_>, errors: &mut Errors) {
    let wrong = names::qualified_name(name);
    if !wrong.is_empty() {
        errors.each(path, name, wrong);
    } else if !name.contains('/') {
        if !is_standard(name) {
            errors.invalid_text(path, name, "must be a standard resource type or fully qualified");
        }
        if !matches!(name, "cpu" | "memory" | "ephemeral-storage") && !is_huge_pages(name) {
            errors.invalid_text(path, name, "must be a standard resource for containers");
        }
    } else if !is_native(name) && !is_extended(name) {
        errors.invalid_text(path, name, "doesn't follow extended resource name standard");
    }
}

/// Validates a quantity of a resource.
pub(super) fn validate_amount(name: &str, text: &QuantityText, path: &Path<'_>, errors: &mut Errors) {
    let value = amount(text);
    if value.is_negative() {
        errors.invalid_text(path, &text.0, "must be greater than or equal to 0");
    }
    const OBJECTS: &[&str] = &[
        "pods",
        "services",
        "services.nodeports",
        "services.loadbalancers",
        "secrets",
        "configmaps",
        "resourcequotas",
        "replicationcontrollers",
        "persistentvolumeclaims",
    ];
    let whole = is_extended(name) || OBJECTS.contains(&name);
    if whole && !value.is_whole() {
        errors.invalid_text(path, &text.0, "must be an integer");
    }
}

/// Validates the resource requests and limits of a container.
pub(super) fn validate_requirements(requirements: &ResourceRequirements, path: &Path<'_>, errors: &mut Errors) {
    let empty = Amounts::new();
    let limits = requirements.limits.as_ref().unwrap_or(&empty);
    let requests = requirements.requests.as_ref().unwrap_or(&empty);
    let (limits_path, requests_path) = (path.child("limits"), path.child("requests"));
    for (name, text) in limits {
        let path = limits_path.key(name);
        validate_container_resource(name, &path, errors);
        validate_amount(name, text, &path, errors);
        if let Some(size) = name.strip_prefix("hugepages-") {
            let size = Quantity::parse(size).ok().filter(|size| size.is_whole() && size.value() > 0);
            if size.is_none_or(|size| amount(text).value() % size.value() != 0) {
                errors.invalid_text(&path, &text.0, format!("{} is not positive integer multiple of {name}", text.0));
            }
        }
    }
    let has = |is_it: fn(&str) -> bool| limits.keys().chain(requests.keys()).any(|name| is_it(name));
    if has(is_huge_pages) && !has(|name| matches!(name, "cpu" | "memory")) {
        errors.forbidden(path, "HugePages require cpu or memory");
    }
    for (name, text) in requests {
        let path = requests_path.key(name);
        validate_container_resource(name, &path, errors);
        validate_amount(name, text, &path, errors);
        let request = amount(text);
        match limits.get(name) {
            Some(limit) if !may_overcommit(name) && request != amount(limit) => {
                errors.invalid_text(&requests_path, &text.0, format!("must be equal to {name} limit of {}", limit.0));
            }
            Some(limit) if request > amount(limit) => {
                let why = format!("must be less than or equal to {name} limit of {}", limit.0);
                errors.invalid_text(&requests_path, &text.0, &why);
            }
            Some(_) => {}
            None if may_overcommit(name) => {}
            None => errors.required(&limits_path, "Limit must be set for non overcommitable resources"),
        }
    }
}
