//! Functions for Ingresses, NetworkPolicies and ServiceCIDRs.

use super::super::super::pod::validate_port;
use super::super::typed;
use super::super::walk::{Place, at, get, items, plain};
use crate::field::{Errors, Path, SPEC};
use crate::{IntOrString, names};
use ipnet::IpNet;
use serde_json::Value;

/// The annotation that was used for the class of an Ingress before the field existed.
const OLD_CLASS: &str = "kubernetes.io/ingress.class";

/// Validates the path in the rule of an Ingress.
pub(super) fn http_path(place: &Place<'_>, errors: &mut Errors) {
    let (kind, text) = (plain(get(place.value, "pathType")), plain(get(place.value, "path")));
    let path = place.path();
    let path = path.child("path");
    let is_exact = matches!(&*kind, "Exact" | "Prefix");
    if !text.starts_with('/') && (is_exact || (kind == "ImplementationSpecific" && !text.is_empty())) {
        errors.invalid_text(&path, &text, "must be an absolute path");
    }
    if is_exact {
        for part in ["//", "/./", "/../", "%2f", "%2F"].iter().filter(|part| text.contains(**part)) {
            errors.invalid_text(&path, &text, format!("must not contain '{part}'"));
        }
        for end in ["/..", "/."].iter().filter(|end| text.ends_with(**end)) {
            errors.invalid_text(&path, &text, format!("cannot end with '{end}'"));
        }
    }
}

/// Checks that the class of a new Ingress is the same in the annotation and in the field.
pub(super) fn ingress_class(place: &Place<'_>, errors: &mut Errors) {
    let (old, class) =
        (get(at(place.value, "metadata.annotations"), OLD_CLASS), at(place.value, "spec.ingressClassName"));
    if !old.is_null() && !class.is_null() && old != class {
        let path = Path::Root("annotations");
        errors.invalid(&path.child(OLD_CLASS), old, "must match `ingressClassName` when both are specified");
    }
}

/// Warns about the annotation that was used for the class.
pub(super) fn warn_class(place: &Place<'_>, warnings: &mut Vec<String>) {
    if !get(at(place.value, "metadata.annotations"), OLD_CLASS).is_null() {
        warnings.push(format!("annotation {OLD_CLASS:?} is deprecated, please use 'spec.ingressClassName' instead"));
    }
}

/// Validates the port or range of ports in a NetworkPolicy.
pub(super) fn policy_port(place: &Place<'_>, errors: &mut Errors) {
    let (path, end) = (place.path(), get(place.value, "endPort"));
    let port: Option<IntOrString> = typed(get(place.value, "port"));
    if let Some(port) = &port {
        validate_port(port, &path.child("port"), errors);
    }
    let path = path.child("endPort");
    let Some(last) = end.as_i64() else { return };
    match port {
        None => errors.invalid(&path, end, "may not be specified when `port` is not specified"),
        Some(IntOrString::String(_)) => errors.invalid(&path, end, "may not be specified when `port` is non-numeric"),
        Some(IntOrString::Int(first)) => {
            if last < i64::from(first) {
                errors.invalid(&path, end, "must be greater than or equal to `port`");
            }
            for why in names::port_number(last) {
                errors.invalid(&path, end, &why);
            }
        }
    }
}

/// Returns whether a network is a strict subnet of another.
fn is_within(inner: IpNet, outer: IpNet) -> bool {
    outer.contains(&inner) && inner.prefix_len() > outer.prefix_len()
}

/// Validates the exceptions from a block of addresses.
pub(super) fn ip_block(place: &Place<'_>, errors: &mut Errors) {
    let path = place.path();
    let Some(block) = names::cidr(&plain(get(place.value, "cidr"))) else { return };
    for (i, except) in items(get(place.value, "except")).iter().enumerate() {
        if names::cidr(&plain(except)).is_some_and(|except| !is_within(except, block)) {
            errors.invalid(&path.child("except").index(i), except, "must be a strict subset of `cidr`");
        }
    }
}

/// Checks that the networks of a ServiceCIDR are of different families.
pub(super) fn families(place: &Place<'_>, errors: &mut Errors) {
    let families: Vec<_> =
        items(place.value).iter().filter_map(|cidr| names::cidr(&plain(cidr))).map(|it| it.addr().is_ipv4()).collect();
    if families.len() == 2 && families[0] == families[1] {
        let why = "may specify no more than one IP for each IP family, i.e 192.168.0.0/24 and 2001:db8::/64";
        errors.invalid(&place.path(), place.value, why);
    }
}

/// Checks that a ServiceCIDR keeps its networks. A second one can be added.
pub(super) fn compare_cidrs(new: &Value, old: &Value, errors: &mut Errors) {
    let (path, all) = (SPEC.child("cidrs"), at(new, "spec.cidrs"));
    let (new, old) = (items(all), items(at(old, "spec.cidrs")));
    if new.len() < old.len() || (new.len() > old.len() && old.len() != 1) {
        errors.invalid(&path, all, super::super::IMMUTABLE);
        return;
    }
    for (i, (new, old)) in new.iter().zip(old).enumerate() {
        if new != old {
            errors.invalid(&path.index(i), new, super::super::IMMUTABLE);
        }
    }
}

/// Warns about a CIDR with host bits set, which may have been meant as a single address.
pub(super) fn warn_cidr(place: &Place<'_>, warnings: &mut Vec<String>) {
    if let Some(cidr) = names::cidr(plain(place.value).trim()).filter(|cidr| *cidr != cidr.trunc()) {
        let (path, network, single) = (place.path(), cidr.trunc(), IpNet::from(cidr.addr()));
        warnings.push(format!("{path}: CIDR value \"{cidr}\" is ambiguous; use \"{network}\" or \"{single}\""));
    }
}
