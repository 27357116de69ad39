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
    /// All of them have to hold.
    pub when: Vec<Condition>,
    /// The reason for users. If it is empty, the check's own reason is given.
    pub message: String,
}

/// A requirement for a value. All but the first two accept absent values.
#[derive(Clone, Debug)]
pub(super) enum Check {
    /// The value is present and not empty.
    Required,
    /// The conditions do not hold: they stand for a missing value.
    Missing,
    /// The value is absent.
    Forbidden,
    /// The value is absent, and is reported with the message otherwise. A text stands for the value in the report.
    Invalid(String),
    AtLeast(Bound),
    AtMost(Bound),
    /// The number is in this range.
    Between(i64, i64),
    /// The string is one of these. With a message, that is given instead of the list.
    OneOf(Vec<String>),
    Format(Format),
    /// The string has at most so many bytes.
    Bytes(usize),
    /// The list has at most so many items.
    Items(usize),
    /// No two items of the list have the same value in this field, or are the same if the name is empty.
    Unique(String),
    /// The list has no others beside this value.
    Alone(String),
    Function(CheckFunction),
}

/// A limit for a number.
#[derive(Clone, Debug)]
pub(super) enum Bound {
    Number(i64),
    /// The value of another field. If that is absent, there is no limit.
    Field(Reference),
}

impl Bound {
    fn read(&self, place: &Place<'_>) -> Option<i64> {
        match self {
            Bound::Number(number) => Some(*number),
            Bound::Field(field) => field.read(place).as_i64(),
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
                if let Some(text) = value.as_str().filter(|text| !text.is_empty()) {
                    errors.each(&path, text, format(text));
                }
            }
            Check::Unique(name) => refuse_duplicates(value, name, &path, errors),
            limit if limit.is_kept(place) => {}
            _ if !message.is_empty() => errors.invalid(&path, value, message),
            limit => limit.report(place, &path, errors),
        }
    }
}

impl Check {
    /// Returns whether a value keeps to a limit.
    fn is_kept(&self, place: &Place<'_>) -> bool {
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

    /// Reports a value that does not keep to a limit, for rules without a message.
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

/// Reports every item that is the same as one before it, in a field if that has a name.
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
        "any" => |_| Vec::new(),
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
        _ => return None,
    })
}

/// Checks the host of an Ingress: a DNS name, whose first label can be a wildcard.
fn host(value: &str) -> Vec<String> {
    if !value.contains('*') {
        return names::dns1123_subdomain(value);
    }
    let rest = value.strip_prefix("*.").unwrap_or_default();
    if names::dns1123_subdomain(rest).is_empty() { Vec::new() } else { vec![names::wildcard_form()] }
}

/// Checks a name for which an address would be a mistake.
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
    if value.eq_ignore_ascii_case("Local") {
        return vec!["timeZone must be an explicit time zone as defined in https://www.iana.org/time-zones".to_owned()];
    }
    cron::time_zone(value).err().into_iter().collect()
}
