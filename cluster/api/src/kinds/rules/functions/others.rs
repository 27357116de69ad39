//! Functions for autoscalers, webhooks and APIServices.

use super::super::super::errors::Errors;
use super::super::walk::{Place, get, plain};

/// Checks that a metric of an autoscaler has the source that its type says, and no other.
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

/// Checks how a webhook is called: at a URL or through a Service.
pub(super) fn client_config(place: &Place<'_>, errors: &mut Errors) {
    let (path, url, service) = (place.path(), get(place.value, "url"), get(place.value, "service"));
    match (url.as_str(), service.is_null()) {
        (Some(url), true) => webhook_url(url, &Place::field(place, "url"), errors),
        (None, false) => {}
        (Some(_), false) | (None, true) => errors.required(&path, "exactly one of url or service is required"),
    }
}

fn webhook_url(url: &str, place: &Place<'_>, errors: &mut Errors) {
    const FORM: &str = "; desired format: https://host[/path]";
    let path = place.path();
    let (scheme, rest) = url.split_once("://").unwrap_or_default();
    let (rest, fragment) = rest.split_once('#').unwrap_or((rest, ""));
    let (rest, query) = rest.split_once('?').unwrap_or((rest, ""));
    let authority = rest.split('/').next().unwrap_or_default();
    let (user, host) = authority.rsplit_once('@').unwrap_or(("", authority));
    if scheme != "https" {
        errors.text(&path, scheme, &format!("'https' is the only allowed URL scheme{FORM}"));
    }
    if host.is_empty() {
        errors.text(&path, host, &format!("host must be specified{FORM}"));
    }
    if !user.is_empty() {
        errors.text(&path, user, "user information is not permitted in the URL");
    }
    if !fragment.is_empty() {
        errors.text(&path, fragment, "fragments are not permitted in the URL");
    }
    if !query.is_empty() {
        errors.text(&path, query, "query parameters are not permitted in the URL");
    }
}

/// Checks that an APIService is called `VERSION.GROUP`.
pub(super) fn api_service_name(place: &Place<'_>, errors: &mut Errors) {
    let spec = get(place.object(), "spec");
    let expected = format!("{}.{}", plain(get(spec, "version")), plain(get(spec, "group")));
    let name = plain(place.value);
    if *name != expected {
        errors.text(&place.path(), &name, &format!("must be `spec.version+\".\"+spec.group`: {expected:?}"));
    }
}
