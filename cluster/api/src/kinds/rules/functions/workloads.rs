//! Functions for kinds that create pods.

use super::super::super::meta::selects;
use super::super::super::policy::{validate_at_most_all, validate_int_or_percent};
use super::super::super::{pod, replicas, warnings, without_empty_names};
use super::super::walk::{Place, at, get, is_empty, items, plain, same};
use super::super::{object_in, typed};
use crate::codec::Encode;
use crate::core::v1::{PersistentVolumeClaimVolumeSource, PodTemplateSpec, Volume};
use crate::field::{Errors, METADATA, Path, SPEC};
use crate::meta::v1::LabelSelector;
use crate::{IntOrString, names};
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

/// Holds the generation of a DaemonSet's template, which has no field of its own any more.
const TEMPLATE_GENERATION: &str = "deprecated.daemonset.template.generation";

/// The labels that tie pods to their Job, and whether their value is the Job's UID instead of its name.
const JOB_LABELS: [(&str, bool); 4] = [
    ("job-name", false),
    ("batch.kubernetes.io/job-name", false),
    ("controller-uid", true),
    ("batch.kubernetes.io/controller-uid", true),
];

/// Sets the defaults of a pod template.
pub(super) fn fill_template(value: &mut Value) {
    if let Some(mut template) = typed::<PodTemplateSpec>(value) {
        replicas::fill_template(&mut template);
        *value = without_empty_names(template.to_value());
    }
}

/// Generates the selector and pod labels of a new Job, unless it has a manual selector. A Job without labels gets those
/// of its template.
pub(super) fn prepare_job(job: &mut Value, old: Option<&Value>) {
    if old.is_none() && *at(job, "spec.manualSelector") != true {
        let (name, uid) = (at(job, "metadata.name").clone(), at(job, "metadata.uid").clone());
        let template = object_in(&mut job["spec"], "template");
        let metadata = template.entry("metadata").or_insert_with(|| Value::Object(serde_json::Map::new()));
        let labels = object_in(metadata, "labels");
        for (label, is_uid) in JOB_LABELS {
            let value = if is_uid { &uid } else { &name };
            labels.entry(label).or_insert_with(|| plain(value).into());
        }
        object_in(&mut job["spec"], "selector");
        let selected = object_in(&mut job["spec"]["selector"], "matchLabels");
        selected.entry(JOB_LABELS[3].0).or_insert_with(|| plain(&uid).into());
    }
    let labels = at(job, "spec.template.metadata.labels").clone();
    if at(job, "metadata.labels").as_object().is_none_or(serde_json::Map::is_empty) && !labels.is_null() {
        job["metadata"]["labels"] = labels;
    }
}

/// Counts the changes of a DaemonSet's template, in an annotation.
pub(super) fn prepare_daemon_set(set: &mut Value, old: Option<&Value>) {
    let recorded = |set: &Value| {
        plain(get(at(set, "metadata.annotations"), TEMPLATE_GENERATION)).parse::<i64>().unwrap_or(1).max(1)
    };
    let generation = match old {
        // A restored DaemonSet keeps its count, which its pods have in a label.
        None => recorded(set),
        Some(old) => recorded(old).saturating_add(i64::from(!same(at(set, "spec.template"), at(old, "spec.template")))),
    };
    object_in(&mut set["metadata"], "annotations")
        .insert(TEMPLATE_GENERATION.to_owned(), generation.to_string().into());
}

/// Validates a number of pods or a percentage.
pub(super) fn int_or_percent(place: &Place<'_>, errors: &mut Errors) {
    if let Some(value) = typed::<IntOrString>(place.value) {
        validate_int_or_percent(&value, &place.path(), errors);
    }
}

/// Refuses percentages above 100%.
pub(super) fn at_most_all(place: &Place<'_>, errors: &mut Errors) {
    if let Some(value) = typed::<IntOrString>(place.value) {
        validate_at_most_all(&value, &place.path(), errors);
    }
}

/// Validates a pod template.
pub(super) fn template(place: &Place<'_>, errors: &mut Errors) {
    if let Some(template) = typed(place.value) {
        pod::validate_template(&template, &place.path(), errors);
    }
}

/// Validates the pod template of a StatefulSet as its pods will have it: with volumes for the claims, and with another
/// host name.
pub(super) fn stateful_template(place: &Place<'_>, errors: &mut Errors) {
    let Some(mut template) = typed::<PodTemplateSpec>(place.value) else { return };
    let spec = template.spec.get_or_insert_default();
    (spec.hostname, spec.subdomain) = (None, None);
    let claims = items(place.around("volumeClaimTemplates")).iter().map(|claim| plain(at(claim, "metadata.name")));
    // The rules of the claim templates report invalid names.
    let mut claims: BTreeSet<String> =
        claims.filter(|name| names::dns1123_label(name).is_empty()).map(String::from).collect();
    let of_claim = |name: String| Volume {
        persistent_volume_claim: Some(PersistentVolumeClaimVolumeSource { claim_name: name.clone(), read_only: None }),
        name,
        ..Volume::default()
    };
    let volumes = spec.volumes.get_or_insert_default();
    for volume in volumes.iter_mut() {
        if let Some(name) = claims.take(&volume.name) {
            *volume = of_claim(name);
        }
    }
    volumes.extend(claims.into_iter().map(of_claim));
    pod::validate_template(&template, &place.path(), errors);
}

/// Checks that a Job without a manual selector has its own labels, and not those of a Job that it was copied from.
pub(super) fn generated_selector(place: &Place<'_>, errors: &mut Errors) {
    let (job, path) = (place.value, SPEC.child("template.metadata.labels"));
    let mut own = BTreeMap::new();
    for (label, is_uid) in JOB_LABELS {
        let expected = plain(at(job, if is_uid { "metadata.uid" } else { "metadata.name" }));
        let found = plain(get(at(job, "spec.template.metadata.labels"), label));
        if found != expected {
            errors.invalid_text(&path.key(label), &found, format!("must be '{expected}'"));
        }
        own.insert(label.to_owned(), expected.into_owned());
    }
    let selector = at(job, "spec.selector");
    if typed(selector).is_some_and(|selector| !selects(&selector, &own)) {
        errors.invalid(&SPEC.child("selector"), selector, "`selector` not auto-generated");
    }
}

/// Checks that the selector of a spec selects the pods of its template.
pub(super) fn selects_template(place: &Place<'_>, errors: &mut Errors) {
    let labels = at(place.value, "template.metadata.labels");
    let selector: Option<LabelSelector> = typed(get(place.value, "selector"));
    let of_pods: BTreeMap<String, String> = typed(labels).unwrap_or_default();
    if selector.is_none_or(|selector| !selects(&selector, &of_pods)) {
        let path = place.path();
        errors.invalid(&path.child("template.metadata.labels"), labels, "`selector` does not match template `labels`");
    }
}

/// Checks that pods of an indexed Job, whose names end with their index, have valid host names.
pub(super) fn indexed_names(place: &Place<'_>, errors: &mut Errors) {
    let name = plain(at(place.object(), "metadata.name"));
    let last = get(place.value, "completions").as_i64().unwrap_or_default() - 1;
    let host = format!("{name}-{last}");
    if last >= 0 && !names::dns1123_label(&host).is_empty() {
        let why = format!("will not able to create pod with invalid DNS label: {host}");
        errors.invalid_text(&METADATA.child("name"), &name, &why);
    }
}

/// Checks a name with a domain, such as `acme.io/foo`.
pub(super) fn domain_path(place: &Place<'_>, errors: &mut Errors) {
    let (text, path) = (plain(place.value), place.path());
    match text.split_once('/') {
        _ if place.value.is_null() => {}
        _ if text.is_empty() => errors.required(&path, ""),
        Some((domain, rest)) if !domain.is_empty() && !rest.is_empty() => {
            errors.each(&path, domain, names::dns1123_subdomain(domain));
            errors.each(&path, rest, names::url_path(rest));
        }
        _ => errors.invalid_text(&path, &text, "must be a domain-prefixed path (such as \"acme.io/foo\")"),
    }
}

/// Checks the exit codes and container name of a pod failure rule.
pub(super) fn exit_codes(place: &Place<'_>, errors: &mut Errors) {
    let path = place.path();
    let container = get(place.value, "containerName");
    // The template is beside the policy, in the spec of a Job or of a CronJob's template.
    let template = place.around("template");
    let known = ["containers", "initContainers"].iter().flat_map(|name| items(get(get(template, "spec"), name)));
    if !container.is_null() && !known.into_iter().any(|known| get(known, "name") == container) {
        let why = "must be one of the container or initContainer names in the pod template";
        errors.invalid(&path.child("containerName"), container, why);
    }
    let (values_path, values) = (path.child("values"), get(place.value, "values"));
    if is_empty(values) {
        errors.invalid(&values_path, values, "at least one value is required");
    }
    let codes: Vec<i64> = items(values).iter().filter_map(Value::as_i64).collect();
    let mut seen = BTreeSet::new();
    for (i, code) in codes.iter().enumerate() {
        if *code == 0 && get(place.value, "operator") == "In" {
            errors.invalid(&values_path.index(i), code, "must not be 0 for the In operator");
        }
        if !seen.insert(code) {
            errors.duplicate_value(&values_path.index(i), code);
        }
    }
    if !codes.is_sorted() {
        errors.invalid(&values_path, values, "must be ordered");
    }
}

/// Checks that a pod failure rule matches either exit codes or conditions.
pub(super) fn failure_rule(place: &Place<'_>, errors: &mut Errors) {
    let (codes, conditions) = (get(place.value, "onExitCodes"), get(place.value, "onPodConditions"));
    match (codes.is_null(), is_empty(conditions)) {
        (false, false) => {
            errors.invalid_omitted(&place.path(), "specifying both OnExitCodes and OnPodConditions is not supported");
        }
        (true, true) => {
            errors.invalid_omitted(&place.path(), "specifying one of OnExitCodes and OnPodConditions is required")
        }
        (true, false) | (false, true) => {}
    }
}

/// Checks the indexes and count in a success policy rule of an indexed Job.
pub(super) fn success_rule(place: &Place<'_>, errors: &mut Errors) {
    let (path, indexes, count) =
        (place.path(), get(place.value, "succeededIndexes"), get(place.value, "succeededCount").as_i64());
    let completions = place.around("completions").as_i64().unwrap_or_default();
    let listed = match indexes.as_str().map(|text| parse_indexes(text, completions)) {
        Some(Err(why)) => {
            errors.invalid(&path.child("succeededIndexes"), indexes, format!("error parsing succeededIndexes: {why}"));
            Some(0)
        }
        Some(Ok(listed)) => Some(listed.iter().map(|(first, last)| last - first + 1).sum::<i64>()),
        None => None,
    };
    let limits = [
        (Some(completions), "the number of specified completions"),
        (listed, "the number of indexes in the specified succeededIndexes field"),
    ];
    for (limit, what) in limits {
        if let (Some(count), Some(limit)) = (count, limit)
            && count > limit
        {
            errors.invalid(
                &path.child("succeededCount"),
                count,
                format!("must be less than or equal to {limit} ({what})"),
            );
        }
    }
}

/// Returns the first and last index of each interval in a text such as `1,3-5`.
pub(super) fn parse_indexes(text: &str, completions: i64) -> Result<Vec<(i64, i64)>, String> {
    let number = |part: &str| match part.parse::<i64>() {
        Ok(index) if index >= completions => Err(format!("too large index: {part:?}")),
        Ok(index) => Ok(index),
        Err(_) => Err(format!("cannot convert string to integer for index: {part:?}")),
    };
    let order = |before: i64, next: i64| {
        if before < next { Ok(()) } else { Err(format!("non-increasing order, previous: {before}, current: {next}")) }
    };
    let (mut last, mut intervals) = (None, Vec::new());
    for interval in text.split(',').filter(|_| !text.is_empty()) {
        let parts: Vec<&str> = interval.split('-').collect();
        let (first, end) = match parts[..] {
            [only] => (number(only)?, number(only)?),
            [first, end] => {
                let (first, end) = (number(first)?, number(end)?);
                order(first, end)?;
                (first, end)
            }
            _ => {
                return Err(format!(
                    "the fragment {interval:?} violates the requirement that an index interval can have at most two \
                     parts separated by '-'"
                ));
            }
        };
        last.map_or(Ok(()), |last| order(last, first))?;
        last = Some(end);
        intervals.push((first, end));
    }
    Ok(intervals)
}

/// Checks the fields of a Job that can change in some states only.
pub(super) fn compare_jobs(new: &Value, old: &Value, errors: &mut Errors) {
    let (completions, before) = (at(new, "spec.completions"), at(old, "spec.completions"));
    if !same(completions, before) {
        let path = SPEC.child("completions");
        if at(new, "spec.completionMode") != "Indexed" {
            errors.invalid(&path, completions, super::super::IMMUTABLE);
        } else if !completions.is_null() && completions != at(new, "spec.parallelism") {
            errors.invalid(&path, completions, "can only be modified in tandem with spec.parallelism");
        }
    }
    let (template, mut before) = (at(new, "spec.template"), at(old, "spec.template").clone());
    if is_idle(old) {
        for list in ["containers", "initContainers"] {
            let containers = before["spec"].get_mut(list).and_then(Value::as_array_mut).into_iter().flatten();
            for (before, new) in containers.zip(items(get(get(template, "spec"), list))) {
                before["resources"] = get(new, "resources").clone();
            }
        }
        for (part, field) in [
            ("metadata", "labels"),
            ("metadata", "annotations"),
            ("spec", "nodeSelector"),
            ("spec", "tolerations"),
            ("spec", "schedulingGates"),
        ] {
            before[part][field] = get(get(template, part), field).clone();
        }
        let node_affinity = at(template, "spec.affinity.nodeAffinity");
        if !node_affinity.is_null() || !at(&before, "spec.affinity").is_null() {
            object_in(&mut before["spec"], "affinity").insert("nodeAffinity".to_owned(), node_affinity.clone());
        }
    }
    if !same(&without_nulls(template), &without_nulls(&before)) {
        errors.invalid(&SPEC.child("template"), template, super::super::IMMUTABLE);
    }
}

/// Returns whether a Job is suspended and has no pods, so that a queue can still decide where and how they run.
fn is_idle(job: &Value) -> bool {
    let is_suspension = |condition: &Value| condition["type"] == "Suspended" && condition["status"] == "True";
    *at(job, "spec.suspend") == true
        && (at(job, "status.startTime").is_null() || items(at(job, "status.conditions")).iter().any(is_suspension))
        && at(job, "status.active").as_i64().unwrap_or_default() == 0
}

/// Removes fields that are null, and an affinity that has no others.
fn without_nulls(value: &Value) -> Value {
    match value {
        Value::Object(map) => {
            let fields = map.iter().map(|(name, value)| (name.clone(), without_nulls(value)));
            let is_nothing = |name: &str, value: &Value| {
                value.is_null() || (name == "affinity" && value.as_object().is_some_and(serde_json::Map::is_empty))
            };
            Value::Object(fields.filter(|(name, value)| !is_nothing(name, value)).collect())
        }
        Value::Array(items) => items.iter().map(without_nulls).collect(),
        other => other.clone(),
    }
}

/// Checks that the number of collisions in a status does not decrease.
pub(super) fn compare_collisions(new: &Value, old: &Value, errors: &mut Errors) {
    let count = |object| at(object, "status.collisionCount").as_i64().unwrap_or_default();
    if count(new) < count(old) {
        errors.invalid(&Path::Root("status").child("collisionCount"), count(new), "cannot be decremented");
    }
}

/// Warns about a pod template.
pub(super) fn warn_template(place: &Place<'_>, warnings: &mut Vec<String>) {
    warnings::of_template(place.value, &place.path(), warnings);
}

/// Warns about a negative limit on the revisions of a StatefulSet.
pub(super) fn warn_history(place: &Place<'_>, warnings: &mut Vec<String>) {
    if place.value.as_i64().is_some_and(|limit| limit < 0) {
        warnings.push(format!("{}: a negative value keeps all revisions; use 0 or more", place.path()));
    }
}

/// Warns about an affinity term or a spread constraint without a selector.
pub(super) fn warn_selector(place: &Place<'_>, warnings: &mut Vec<String>) {
    if get(place.value, "labelSelector").is_null() {
        warnings.push(format!("{}.labelSelector: a null labelSelector results in matching no pod", place.path()));
    }
}
