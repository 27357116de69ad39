//! Validation of a Job's status, which controllers other than ours can write (`managedBy`).

use super::super::cells::number;
use super::super::walk::{Place, at, get, is_empty, items, plain};
use super::workloads::parse_indexes;
use crate::field::{Errors, IMMUTABLE, STATUS};
use serde_json::Value;
use std::collections::BTreeSet;

/// The terminal conditions of a Job, each with the interim condition that precedes it.
const TERMINAL_CONDITIONS: [[&str; 2]; 2] = [["Complete", "SuccessCriteriaMet"], ["Failed", "FailureTarget"]];

/// Checks that a status is consistent internally and with the spec.
pub(super) fn check(place: &Place<'_>, errors: &mut Errors) {
    let (status, spec) = (place.value, get(place.object(), "spec"));
    let mut uncounted = BTreeSet::new();
    for list in ["uncountedTerminatedPods.succeeded", "uncountedTerminatedPods.failed"] {
        for (i, uid) in items(at(status, list)).iter().map(plain).enumerate() {
            if uid.is_empty() {
                errors.invalid_text(&STATUS.child(list).index(i), "", "must not be empty");
            } else if !uncounted.insert(uid.clone()) {
                errors.duplicate(&STATUS.child(list).index(i), &uid);
            }
        }
    }
    check_conditions(status, errors);
    check_indexes(status, spec, errors);
    if !holds(status, "Complete") && !holds(status, "Failed") {
        return;
    }
    for name in ["active", "terminating"].into_iter().filter(|name| number(get(status, name)) > 0) {
        errors.invalid(&STATUS.child(name), get(status, name), "must be 0 for a finished job");
    }
    if !uncounted.is_empty() {
        errors.invalid_omitted(&STATUS.child("uncountedTerminatedPods"), "must be empty for a finished job");
    }
    if get(status, "startTime").is_null() && spec["suspend"] != true && !holds(status, "Suspended") {
        errors.required(&STATUS.child("startTime"), "a finished job needs it");
    }
}

fn holds(status: &Value, kind: &str) -> bool {
    items(get(status, "conditions")).iter().any(|condition| condition["type"] == kind && condition["status"] == "True")
}

fn check_conditions(status: &Value, errors: &mut Errors) {
    let path = STATUS.child("conditions");
    for [end, announcement] in TERMINAL_CONDITIONS {
        if holds(status, end) && !holds(status, announcement) {
            errors.invalid_omitted(&path, &format!("cannot set {end}=True without {announcement}=True"));
        }
    }
    if TERMINAL_CONDITIONS.iter().all(|kinds| kinds.iter().any(|kind| holds(status, kind))) {
        errors.invalid_omitted(&path, "cannot set conditions of both success and failure");
    }
    let (path, end) = (STATUS.child("completionTime"), get(status, "completionTime"));
    match (end.as_str(), holds(status, "Complete")) {
        (None, true) => errors.required(&path, "a complete job needs it"),
        (Some(_), false) => errors.invalid(&path, end, "cannot be set without Complete=True"),
        // Decoded times are in UTC and whole seconds, so they sort as text.
        (Some(time), true) if Some(time) < get(status, "startTime").as_str() => {
            errors.invalid(&path, end, "must be equal to or after `startTime`");
        }
        (Some(_), true) | (None, false) => {}
    }
}

fn check_indexes(status: &Value, spec: &Value, errors: &mut Errors) {
    let mut intervals = Vec::new();
    for (name, is_allowed, needed) in [
        ("completedIndexes", spec["completionMode"] == "Indexed", "indexed completion mode"),
        ("failedIndexes", !is_empty(get(spec, "backoffLimitPerIndex")), "backoffLimitPerIndex"),
    ] {
        let Some(text) = get(status, name).as_str() else { continue };
        match parse_indexes(text, number(get(spec, "completions"))) {
            _ if !is_allowed => errors.invalid_text(&STATUS.child(name), text, format!("requires {needed}")),
            Ok(parsed) => intervals.extend(parsed),
            Err(why) => errors.invalid_text(&STATUS.child(name), text, format!("error parsing {name}: {why}")),
        }
    }
    intervals.sort_unstable();
    if intervals.windows(2).any(|pair| pair[1].0 <= pair[0].1) {
        errors.invalid(&STATUS.child("failedIndexes"), get(status, "failedIndexes"), "overlaps with completedIndexes");
    }
}

/// Checks that a status update reverts no result.
pub(super) fn compare(new: &Value, old: &Value, errors: &mut Errors) {
    let (spec, new, old) = (get(new, "spec"), get(new, "status"), get(old, "status"));
    for kind in TERMINAL_CONDITIONS.as_flattened().iter().filter(|kind| holds(old, kind) && !holds(new, kind)) {
        errors.invalid_omitted(&STATUS.child("conditions"), &format!("cannot disable the {kind}=True condition"));
    }
    // An indexed Job that is scaled down loses the successes of its highest indexes.
    for (name, may_decrease) in [("failed", false), ("succeeded", spec["completionMode"] == "Indexed")] {
        if !may_decrease && number(get(new, name)) < number(get(old, name)) {
            errors.invalid(&STATUS.child(name), number(get(new, name)), "cannot be decremented");
        }
    }
    let is_suspended = spec["suspend"] == true || holds(old, "Suspended");
    for (name, may_change) in [("completionTime", false), ("startTime", is_suspended)] {
        if !may_change && !get(old, name).is_null() && get(new, name) != get(old, name) {
            errors.invalid(&STATUS.child(name), get(new, name), IMMUTABLE);
        }
    }
}
