//! Functions for autoscalers, webhooks, APIServices and devices.

use super::super::checks;
use super::super::walk::{Place, at, get, items, plain};
use crate::field::Errors;
use crate::webhook;

/// Checks that a metric of an autoscaler has only the source that matches its type.
pub(super) fn metric_source(place: &Place<'_>, errors: &mut Errors) {
    const SOURCES: [(&str, &str); 5] = [
        ("Object", "object"),
        ("Pods", "pods"),
        ("Resource", "resource"),
        ("External", "external"),
        ("ContainerResource", "containerResource"),
    ];
    let (path, kind) = (place.path(), plain(get(place.value, "type")));
    let wanted = SOURCES.iter().find(|(known, _)| *known == kind).map_or("", |(_, field)| field);
    let mut given: Vec<&str> =
        SOURCES.iter().map(|(_, field)| *field).filter(|field| !get(place.value, field).is_null()).collect();
    if !wanted.is_empty() && !given.contains(&wanted) {
        errors.required(&path.child(wanted), "must populate information for the given metric source");
    }
    if given.len() > 1 {
        given.retain(|field| *field != wanted);
        given.sort_unstable();
        for field in given {
            errors.forbidden(&path.child(field), "must populate the given metric source only");
        }
    }
}

/// Checks that an autoscaler that may scale to zero has a metric that exists without pods.
pub(super) fn metrics_without_pods(place: &Place<'_>, errors: &mut Errors) {
    if !items(place.value).iter().any(|metric| metric["type"] == "Object" || metric["type"] == "External") {
        let why = "must specify at least one Object or External metric to support scaling to zero replicas";
        errors.forbidden(&place.path(), why);
    }
}

/// Checks that the rules of a mutating policy do not name DELETE, which has no object to change.
pub(super) fn mutating_operations(place: &Place<'_>, errors: &mut Errors) {
    const SUPPORTED: &[&str] = &["*", "CONNECT", "CREATE", "UPDATE"];
    for operation in items(place.value).iter().flat_map(|rule| items(get(rule, "operations"))) {
        if !SUPPORTED.contains(&&*plain(operation)) {
            errors.not_supported(&place.path().child("operations"), &plain(operation), SUPPORTED);
        }
    }
}

/// Checks how a webhook is called: at a URL or through a Service.
pub(super) fn client_config(place: &Place<'_>, errors: &mut Errors) {
    let (path, url, service) = (place.path(), get(place.value, "url"), get(place.value, "service"));
    match (url.as_str(), service.is_null()) {
        (Some(url), true) => webhook::validate_url(url, &path.child("url"), errors),
        (None, false) => {}
        (Some(_), false) | (None, true) => errors.required(&path, "exactly one of url or service is required"),
    }
}

/// Checks that an APIService is called `VERSION.GROUP`.
pub(super) fn api_service_name(place: &Place<'_>, errors: &mut Errors) {
    let spec = get(place.object(), "spec");
    let expected = format!("{}.{}", plain(get(spec, "version")), plain(get(spec, "group")));
    let name = plain(place.value);
    if *name != expected {
        errors.invalid_text(&place.path(), &name, format!("must be `spec.version+\".\"+spec.group`: {expected:?}"));
    }
}

/// Checks a reference to a request of a ResourceClaim or its template: `request` or `request/subrequest`.
pub(super) fn device_request(place: &Place<'_>, errors: &mut Errors) {
    /// Longer lists are refused anyway, and searching them for each reference would take quadratic time.
    const MAX_REQUESTS: usize = 32;
    let (spec, reference) = (get(place.object(), "spec"), plain(place.value));
    let mut requests = at(spec.get("spec").unwrap_or(spec), "devices.requests");
    for name in reference.split('/') {
        let Some(request) = items(requests).iter().take(MAX_REQUESTS).find(|request| request["name"] == name) else {
            return errors.invalid_text(&place.path(), &reference, "must be the name of a request in the claim");
        };
        requests = get(request, "firstAvailable");
    }
}

/// Validates the names of a device's attributes or capacities.
pub(super) fn attribute_names(place: &Place<'_>, errors: &mut Errors) {
    for (name, _) in place.value.as_object().into_iter().flatten() {
        errors.each(&place.path().key(name), name, checks::attribute(name));
    }
}
