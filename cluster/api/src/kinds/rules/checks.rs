//! General checks of a value, and the formats of strings that rules can name.

use super::walk::{Condition, Place, Reference, is_empty, items, plain};
use crate::cron;
use crate::field::{Errors, Path};
use crate::names;
use serde_json::Value;
use std::collections::BTreeSet;

/// A function that validates strings of a format.
pub(super) type Format = fn(&str) -> Vec<String>;
/// A function that validates a value for which no general check suffices.
pub(super) type CheckFunction = fn(&Place<'_>, &mut Errors);

/// A check with its conditions.
#[derive(Clone, Debug)]
pub(super) struct Rule {
    pub check: Check,
    /// Conditions that must all hold for the check to apply.
    pub when: Vec<Condition>,
    /// The reason for users. If it is empty, the check's own reason is given.
    pub message: String,
}

/// A requirement for a value. All but the first two accept absent values.
#[derive(Clone, Debug)]
pub(super) enum Check {
    /// The value is present and not empty.
    Required,
    /// The conditions do not hold. If they do, a value is reported as missing.
    Missing,
    /// The value is absent.
    Forbidden,
    /// The value is absent. Otherwise it is reported as invalid, with this text, if any, shown in place of the value.
    Invalid(String),
    AtLeast(Bound),
    AtMost(Bound),
    /// The number is in this range.
    Between(i64, i64),
    /// The string is one of these. With a message, that is given instead of the list.
    OneOf(Vec<String>),
    Format(Format),
    /// The string has at most this many bytes.
    Bytes(usize),
    /// The list has at most this many items.
    Items(usize),
    /// No two items of the list have the same value in this field, or are the same if the name is empty.
    Unique(String),
    /// If the list contains this value, it contains no others.
    Alone(String),
    /// The object has exactly one of these fields.
    ExactlyOne(Vec<&'static str>),
    Function(CheckFunction),
}

/// A limit for a number.
#[derive(Clone, Debug)]
pub(super) enum Bound {
    Number(i64),
    /// The value of another field. If that is absent, there is no limit.
    Field(Reference),
    /// The value of another field that is omitted if it is zero.
    Count(Reference),
}

impl Bound {
    fn read(&self, place: &Place<'_>) -> Option<i64> {
        match self {
            Bound::Number(number) => Some(*number),
            Bound::Field(field) => field.read(place).as_i64(),
            Bound::Count(field) => Some(field.read(place).as_i64().unwrap_or_default()),
        }
    }
}

impl Rule {
    /// Checks the value at a place.
    pub fn run(&self, place: &Place<'_>, errors: &mut Errors) {
        if !self.when.iter().all(|condition| condition.holds(place)) {
            return;
        }
        let (value, path, message) = (place.value, place.path(), self.message.as_str());
        match &self.check {
            Check::Required if is_empty(value) => errors.required(&path, message),
            Check::Missing => errors.required(&path, message),
            Check::Function(function) => function(place, errors),
            _ if value.is_null() => {}
            Check::Required => {}
            Check::Forbidden => errors.forbidden(&path, message),
            Check::Invalid(shown) if shown.is_empty() => errors.invalid(&path, value, message),
            Check::Invalid(shown) => errors.invalid(&path, shown, message),
            Check::Format(format) => {
                // A second error adds nothing for a string that was just reported as missing.
                let is_reported = || errors.as_slice().last().is_some_and(|last| last.field == path.to_string());
                if let Some(text) = value.as_str().filter(|text| !text.is_empty() || !is_reported()) {
                    errors.each(&path, text, format(text));
                }
            }
            Check::ExactlyOne(names) => {
                let why = || format!("must specify exactly one of: `{}`", names.join("`, `"));
                match names.iter().filter(|name| !value[**name].is_null()).count() {
                    0 => errors.required(&path, &why()),
                    1 => {}
                    _ => errors.invalid(&path, value, why()),
                }
            }
            Check::Unique(name) => refuse_duplicates(value, name, &path, errors),
            limit if limit.is_satisfied(place) => {}
            _ if !message.is_empty() => errors.invalid(&path, value, message),
            limit => limit.report(place, &path, errors),
        }
    }
}

impl Check {
    /// Returns whether a value is within a limit.
    fn is_satisfied(&self, place: &Place<'_>) -> bool {
        let value = place.value;
        let number = value.as_i64();
        match self {
            Check::AtLeast(bound) => number.zip(bound.read(place)).is_none_or(|(number, limit)| number >= limit),
            Check::AtMost(bound) => number.zip(bound.read(place)).is_none_or(|(number, limit)| number <= limit),
            Check::Between(low, high) => number.is_none_or(|number| (*low..=*high).contains(&number)),
            Check::OneOf(allowed) => allowed.iter().any(|known| *known == plain(value)),
            Check::Bytes(limit) => plain(value).len() <= *limit,
            Check::Items(limit) => items(value).len() <= *limit,
            Check::Alone(one) => items(value).len() < 2 || !items(value).iter().any(|item| item == one),
            _ => true,
        }
    }

    /// Reports a value that violates a limit, for rules without a message.
    fn report(&self, place: &Place<'_>, path: &Path<'_>, errors: &mut Errors) {
        let value = place.value;
        let limit = |bound: &Bound| bound.read(place).unwrap_or_default();
        match self {
            Check::AtLeast(bound) => {
                errors.invalid(path, value, format!("must be greater than or equal to {}", limit(bound)));
            }
            Check::AtMost(bound) => {
                errors.invalid(path, value, format!("must be less than or equal to {}", limit(bound)));
            }
            Check::Between(low, high) => errors.invalid(path, value, names::between(*low, *high)),
            Check::OneOf(allowed) => {
                let allowed: Vec<&str> = allowed.iter().map(String::as_str).collect();
                errors.not_supported(path, &plain(value), &allowed);
            }
            Check::Bytes(limit) => errors.too_long(path, *limit),
            Check::Items(limit) => errors.too_many(path, items(value).len(), *limit),
            _ => errors.invalid(path, value, ""),
        }
    }
}

/// Reports every item that duplicates an earlier one. Compares the field `name`, or whole items if it is empty.
fn refuse_duplicates(list: &Value, name: &str, path: &Path<'_>, errors: &mut Errors) {
    let mut seen = BTreeSet::new();
    for (i, item) in items(list).iter().enumerate() {
        let (item, path) = (item.get(name).unwrap_or(item), path.index(i));
        let path = if name.is_empty() { path } else { path.child(name) };
        if !is_empty(item) && !seen.insert(item.to_string()) {
            errors.duplicate_value(&path, item);
        }
    }
}

/// Returns the format of a name.
pub(super) fn format(name: &str) -> Option<Format> {
    Some(match name {
        "label" => names::dns1123_label,
        "label-1035" => names::dns1035_label,
        "subdomain" => names::dns1123_subdomain,
        "segment" => names::path_segment,
        "subdomain-lower" => |value| names::dns1123_subdomain(&value.to_lowercase()),
        "three-labels" => three_labels,
        "qualified" => names::qualified_name,
        "qualified-lower" => |value| names::qualified_name(&value.to_lowercase()),
        "port-name" => names::port_name,
        "ip" => names::ip,
        "host" => host,
        "dns-name" => dns_name,
        "cidr" => cidr,
        "cron-job" => cron_job,
        "schedule" => |value| cron::Schedule::parse(value).err().into_iter().collect(),
        "time-zone" => time_zone,
        "label-value" => names::label_value,
        "variable" => names::env_name,
        "absolute" => |value| unless(value.starts_with('/'), "must be an absolute path"),
        "relative" => |value| unless(!value.starts_with('/'), "must be a relative path"),
        "no-backsteps" => |value| unless(value.split('/').all(|part| part != ".."), "must not contain '..'"),
        "api-version" => |value| unless(value.matches('/').count() < 2, "must be a version, or a group and a version"),
        "with-group" => |value| unless(value.find('/') > Some(0), "apiVersion must specify API group"),
        "with-domain" => |value| unless(value.contains('/'), "must be a standard name or fully qualified"),
        "subdomains" => |value| value.split('/').flat_map(names::dns1123_subdomain).take(1).collect(),
        "service-path" => crate::webhook::service_path,
        "url-pattern" => url_pattern,
        "reason" => reason,
        "iscsi-name" => iscsi_name,
        "attribute" => attribute,
        _ => return None,
    })
}

fn unless(is_valid: bool, why: &str) -> Vec<String> {
    if is_valid { Vec::new() } else { vec![why.to_owned()] }
}

/// Checks a non-resource URL of a FlowSchema.
fn url_pattern(value: &str) -> Vec<String> {
    let fixed = value.strip_suffix("/*").unwrap_or(value);
    let is_path = value.starts_with('/') && !value.contains("//") && !fixed.contains([' ', '*']);
    unless(value == "*" || is_path, "must be an absolute path without spaces, with '*' only as its last segment")
}

/// Checks the reason of a condition.
fn reason(value: &str) -> Vec<String> {
    let is_valid = value.starts_with(|c: char| c.is_ascii_alphabetic())
        && !value.ends_with([',', ':'])
        && value.chars().all(|c| c.is_ascii_alphanumeric() || "_,:".contains(c));
    unless(is_valid, "must start with a letter and consist of letters, digits and '_', with ',' or ':' between them")
}

/// Checks the name of an iSCSI target or initiator.
fn iscsi_name(value: &str) -> Vec<String> {
    let is_id = |id: &str, length: usize| id.len() == length && id.chars().all(|c| c.is_ascii_alphanumeric());
    let is_valid = match value.split_once('.') {
        Some(("eui", id)) => is_id(id, 16),
        Some(("naa", id)) => is_id(id, 32),
        Some(("iqn", rest)) => rest.split_once(':').is_some_and(|(authority, name)| {
            authority.replace(|c: char| c.is_ascii_digit(), "0").starts_with("0000-00.")
                && !name.is_empty()
                && !name.contains([',', ';', '*', '&', '$', '|', ' '])
        }),
        _ => false,
    };
    unless(is_valid, "must be valid format starting with iqn, eui, or naa")
}

/// Checks the name of a device's attribute or capacity: an identifier with an optional domain.
pub(super) fn attribute(value: &str) -> Vec<String> {
    let (domain, name) = value.split_once('/').map_or((None, value), |(domain, name)| (Some(domain), name));
    let is_identifier = (1..=32).contains(&name.len())
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.chars().all(|c| c.is_ascii_alphanumeric() || c == '_');
    let mut wrong = unless(is_identifier, "must be a C identifier of at most 32 characters");
    wrong.extend(domain.into_iter().flat_map(|domain| names::dns1123_subdomain(&domain.to_lowercase())));
    wrong
}

/// Checks the host of an Ingress: a DNS name, whose first label can be a wildcard.
fn host(value: &str) -> Vec<String> {
    if !value.contains('*') {
        return names::dns1123_subdomain(value);
    }
    let rest = value.strip_prefix("*.").unwrap_or_default();
    if names::dns1123_subdomain(rest).is_empty() { Vec::new() } else { vec![names::wildcard_form()] }
}

/// Checks a DNS name that must not be an IP address.
fn dns_name(value: &str) -> Vec<String> {
    if names::ip(value).is_empty() { vec!["must be a DNS name, not an IP address".to_owned()] } else { Vec::new() }
}

/// Checks a DNS name with at least three labels.
fn three_labels(value: &str) -> Vec<String> {
    let wrong = names::dns1123_subdomain(value);
    if wrong.is_empty() && value.split('.').count() < 3 {
        return vec!["should be a domain with at least three segments separated by dots".to_owned()];
    }
    if wrong.is_empty() { wrong } else { vec![wrong.join(",")] }
}

fn cidr(value: &str) -> Vec<String> {
    if names::cidr(value).is_some() {
        Vec::new()
    } else {
        vec!["must be a valid CIDR value, (e.g. 10.9.8.0/24 or 2001:db8::/64)".to_owned()]
    }
}

/// Checks the name of a CronJob. Its Jobs add eleven characters to it.
fn cron_job(value: &str) -> Vec<String> {
    const MAX: usize = names::LABEL_MAX - 11;
    let mut wrong = names::dns1123_subdomain(value);
    if value.len() > MAX {
        wrong.push(names::longer_than(MAX));
    }
    wrong
}

fn time_zone(value: &str) -> Vec<String> {
    if value.is_empty() {
        return vec!["timeZone must be nil or non-empty string".to_owned()];
    }
    if value.eq_ignore_ascii_case("Local") {
        return vec!["timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()];
    }
    cron::time_zone(value).err().into_iter().collect()
}
