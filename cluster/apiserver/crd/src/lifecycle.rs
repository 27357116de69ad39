//! The life cycle of a definition: its names are accepted, it is established, and its objects are deleted before it is.
//!
//! Upstream has a controller for each condition, and passes through `Established: False (Installing)`. Here one status
//! has them all.

use crate::Names;
use crate::json::{entry, flag, list, object, replace, text};
use crate::metadata::finalizers;
use crate::schema::{Schema, structural};
use crate::strategy::approval::{self, Approval};
use crate::strategy::webhook::check_ca_bundle;
use api::Timestamp;
use api::field::{Errors, ROOT};
use api::go::{Quoted, aggregate};
use serde_json::Value;
use std::collections::BTreeSet;

/// The finalizer that keeps a definition until its objects are deleted.
pub const FINALIZER: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Returns the next `status` of a definition, or `None` if it is up to date. `others` are the other definitions; those
/// of other groups and the definition itself are skipped. The caller writes one status of a group at a time, and reads
/// it back before it decides the next one: otherwise two definitions can be given the same name.
pub fn next_status(crd: &Value, others: &[&Value], now: Timestamp) -> Option<Value> {
    let mut status = crd["status"].clone();
    let (names, conflict) = accept_names(crd, others);
    *entry(&mut status, "acceptedNames") = names.into_json();
    let accepted = conflict.is_none();
    let (reason, message) = conflict.unwrap_or(("NoConflicts", "no conflicts found".to_owned()));
    set_condition(&mut status, "NamesAccepted", Condition::new(accepted, reason, &message), now);
    // A definition stays established, under its old names, if it requests new ones that are taken.
    if !is_established(crd) {
        let condition = if !accepted {
            Condition::new(false, "NotAccepted", "not all names are accepted")
        } else if check_ca_bundle(&crd["spec"]["conversion"]["webhook"]).is_err() {
            Condition::new(false, "InvalidCABundle", "The conversion webhook CABundle is invalid")
        } else {
            Condition::new(true, "InitialNamesAccepted", "the initial names have been accepted")
        };
        set_condition(&mut status, "Established", condition, now);
    }
    if let Some((approval, message)) = approval::of(crd) {
        let reason = match approval {
            Approval::Approved => "ApprovedAnnotation",
            Approval::Unapproved => "UnapprovedAnnotation",
            Approval::Missing => "MissingAnnotation",
            Approval::Invalid => "InvalidAnnotation",
        };
        let condition = Condition::new(approval == Approval::Approved, reason, &message);
        set_condition(&mut status, "KubernetesAPIApprovalPolicyConformant", condition, now);
    }
    match non_structural(&crd["spec"]) {
        Some(condition) => set_condition(&mut status, "NonStructuralSchema", condition, now),
        None => {
            let others = list(&status["conditions"]).iter().filter(|it| it["type"] != "NonStructuralSchema");
            *entry(&mut status, "conditions") = others.cloned().collect();
        }
    }
    (status != crd["status"]).then_some(status)
}

/// Returns the accepted names of a definition, and the reason and message of the last conflict.
fn accept_names(crd: &Value, others: &[&Value]) -> (Names, Option<(&'static str, String)>) {
    let (mut resources, mut kinds) = (BTreeSet::new(), BTreeSet::new());
    for other in others {
        if other["spec"]["group"] == crd["spec"]["group"] && other["metadata"]["name"] != crd["metadata"]["name"] {
            let taken = Names::parse(&other["status"]["acceptedNames"]);
            resources.extend(taken.short_names.into_iter().chain([taken.plural, taken.singular]));
            kinds.extend([taken.kind, taken.list_kind]);
        }
    }
    let (wanted, mut names) = (Names::parse(&crd["spec"]["names"]), Names::parse(&crd["status"]["acceptedNames"]));
    let in_use = |name: &String| format!("{} is already in use", Quoted(name));
    let claim = |reason, wanted: String, name: &mut String, taken: &BTreeSet<String>| {
        if wanted != *name && taken.contains(&wanted) {
            return Some((reason, in_use(&wanted)));
        }
        *name = wanted;
        None
    };
    let own: BTreeSet<&String> = names.short_names.iter().collect();
    let taken = wanted.short_names.iter().filter(|name| !own.contains(name) && resources.contains(*name));
    let taken: Vec<String> = taken.map(in_use).collect();
    if taken.is_empty() {
        names.short_names = wanted.short_names;
    }
    names.categories = wanted.categories;
    let conflicts = [
        claim("PluralConflict", wanted.plural, &mut names.plural, &resources),
        claim("SingularConflict", wanted.singular, &mut names.singular, &resources),
        (!taken.is_empty()).then(|| ("ShortNamesConflict", aggregate(&taken))),
        claim("KindConflict", wanted.kind, &mut names.kind, &kinds),
        claim("ListKindConflict", wanted.list_kind, &mut names.list_kind, &kinds),
    ];
    (names, conflicts.into_iter().flatten().next_back())
}

/// Returns the condition for a spec that is not structural. Only an older release can have stored one.
fn non_structural(spec: &Value) -> Option<Condition> {
    let mut errors = Errors::default();
    if flag(&spec["preserveUnknownFields"]) {
        errors.invalid(&"spec.preserveUnknownFields", true, "must be false");
    }
    for (i, version) in list(&spec["versions"]).iter().enumerate() {
        let Some(schema) = version["schema"].get("openAPIV3Schema").map(Schema::parse) else { continue };
        if let Some(why) = structural::unsupported(&schema) {
            let message = format!("failed to check validation schema for version {}: {why}", text(&version["name"]));
            return Some(Condition { status: "Unknown", reason: "StructuralError", message });
        }
        let versions = ROOT.child("spec.versions");
        errors.extend(structural::violations(&schema, &versions.index(i).child("schema.openAPIV3Schema")));
    }
    errors.or_ok(()).err().map(|errors| Condition::new(true, "Violations", &aggregate(errors)))
}

/// Applies the first DELETE: sets `deletionTimestamp`, [`FINALIZER`] and the condition Terminating. Returns false and
/// changes nothing if the definition is being deleted already; the DELETE is then an ordinary one.
pub fn mark_deleted(crd: &mut Value, now: Timestamp) -> bool {
    if is_terminating(crd) {
        return false;
    }
    let held: Value = finalizers(crd).chain((!has_finalizer(crd)).then_some(FINALIZER)).collect();
    let metadata = entry(crd, "metadata");
    *entry(metadata, "deletionTimestamp") = time(now);
    *entry(metadata, "finalizers") = held;
    let message = "CustomResourceDefinition marked for deletion; CustomResource deletion will begin soon";
    set_condition(entry(crd, "status"), "Terminating", Condition::new(true, "InstanceDeletionPending", message), now);
    true
}

/// Returns whether the definition is being deleted and [`FINALIZER`] still holds it.
pub fn needs_cleanup(crd: &Value) -> bool {
    is_terminating(crd) && has_finalizer(crd)
}

/// The progress of deleting a definition's objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Cleanup<'a> {
    /// Objects are left.
    InProgress,
    /// The objects could not be deleted, for this reason.
    Failed(&'a str),
    /// No object is left.
    Done,
}

/// Returns the definition with its condition Terminating set, and without [`FINALIZER`] once the cleanup is done, or
/// `None` if nothing changes. The caller writes it to `status`, which accepts the change of finalizers.
pub fn after_cleanup(crd: &Value, cleanup: Cleanup<'_>, now: Timestamp) -> Option<Value> {
    if !needs_cleanup(crd) {
        return None;
    }
    let condition = match cleanup {
        Cleanup::InProgress => {
            Condition::new(true, "InstanceDeletionInProgress", "CustomResource deletion is in progress")
        }
        Cleanup::Failed(why) => {
            Condition::new(true, "InstanceDeletionFailed", &format!("could not issue all deletes: {why}"))
        }
        Cleanup::Done if is_established(crd) => {
            Condition::new(false, "InstanceDeletionCompleted", "removed all instances")
        }
        Cleanup::Done => Condition::new(false, "NeverEstablished", "resource was never established"),
    };
    let mut next = crd.clone();
    set_condition(entry(&mut next, "status"), "Terminating", condition, now);
    if cleanup == Cleanup::Done {
        let held: Vec<&str> = finalizers(crd).filter(|name| *name != FINALIZER).collect();
        replace(entry(&mut next, "metadata"), "finalizers", (!held.is_empty()).then(|| held.into()));
    }
    (next != *crd).then_some(next)
}

pub(crate) fn is_established(crd: &Value) -> bool {
    list(&crd["status"]["conditions"]).iter().any(|it| it["type"] == "Established" && it["status"] == "True")
}

pub(crate) fn is_terminating(crd: &Value) -> bool {
    !crd["metadata"]["deletionTimestamp"].is_null()
}

fn has_finalizer(crd: &Value) -> bool {
    finalizers(crd).any(|name| name == FINALIZER)
}

struct Condition {
    status: &'static str,
    reason: &'static str,
    message: String,
}

impl Condition {
    fn new(holds: bool, reason: &'static str, message: &str) -> Self {
        Self { status: if holds { "True" } else { "False" }, reason, message: message.to_owned() }
    }
}

/// Adds or replaces a condition. Its time changes only with its status.
fn set_condition(status: &mut Value, ty: &str, condition: Condition, now: Timestamp) {
    let mut conditions = list(&status["conditions"]).to_vec();
    let place = conditions.iter().position(|it| it["type"] == ty);
    let same = place.map(|place| &conditions[place]).filter(|old| old["status"] == condition.status);
    let since = same.map(|old| old["lastTransitionTime"].clone()).filter(|since| !since.is_null());
    let new = object([
        ("type", ty.into()),
        ("status", condition.status.into()),
        ("lastTransitionTime", since.unwrap_or_else(|| time(now))),
        ("reason", condition.reason.into()),
        ("message", condition.message.into()),
    ]);
    match place {
        Some(place) => conditions[place] = new,
        None => conditions.push(new),
    }
    *entry(status, "conditions") = conditions.into();
}

fn time(now: Timestamp) -> Value {
    format!("{now:.0}").into()
}
