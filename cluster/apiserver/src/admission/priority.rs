//! Priorities of pods, and the one class that is the default: upstream's admission plugin `Priority`.

use super::{AdmissionRequest, Change};
use crate::storage::stored::{map_at, meta_text};
use crate::storage::{keys, lookup};
use crate::txn::pending::PendingTxn;
use api::scheduling::v1::PriorityClass;
use api::{Resource, Status, resource};
use memchr::memmem;
use serde_json::Value;
use std::sync::Arc;
use store::mvcc::Tree;

/// Priority of pods if no class is the default.
const NO_PRIORITY: i32 = 0;

/// Fills in priority and preemption policy from the pod's class, or else from the default one.
///
/// # Errors
/// 403 if there is no such class, or if the pod contradicts it.
pub fn admit(tree: &Tree, pods: &Arc<Resource>, pod: &mut Value) -> Result<(), Status> {
    let name = meta_text(pod, "name").to_owned();
    let forbidden = |why: String| Status::forbidden(pods, &name, &why);
    let Some(spec) = map_at(pod, "spec") else { return Ok(()) };
    let class_name = spec.get("priorityClassName").and_then(Value::as_str).unwrap_or_default();
    let class: Option<PriorityClass> = if class_name.is_empty() {
        default_class(tree)?
    } else {
        let found = lookup::object(tree, classes(), "", class_name);
        let missing = || forbidden(format!("no PriorityClass with name {class_name} was found"));
        Some(found.ok_or_else(missing)?.parse()?)
    };
    let priority = class.as_ref().and_then(|class| class.value).unwrap_or(NO_PRIORITY);
    let policy = class.as_ref().and_then(|class| class.preemption_policy.as_deref()).unwrap_or("PreemptLowerPriority");
    if let Some(given) = spec.get("priority").and_then(Value::as_i64).filter(|given| *given != i64::from(priority)) {
        return Err(forbidden(format!(
            "the integer value of priority ({given}) must not be provided in pod spec; priority admission controller \
             computed {priority} from the given PriorityClass name"
        )));
    }
    if let Some(given) = spec.get("preemptionPolicy").and_then(Value::as_str).filter(|given| *given != policy) {
        return Err(forbidden(format!(
            "the string value of PreemptionPolicy ({given}) must not be provided in pod spec; priority admission \
             controller computed {policy} from the given PriorityClass name"
        )));
    }
    spec.insert("priority".to_owned(), priority.into());
    spec.insert("preemptionPolicy".to_owned(), policy.into());
    if let Some(name) = class.and_then(|class| class.metadata.name) {
        spec.insert("priorityClassName".to_owned(), name.into());
    }
    Ok(())
}

/// Keeps the priority of a pod if an update omits it.
pub fn keep(old: &Value, new: &mut Value) {
    let Some(spec) = map_at(new, "spec") else { return };
    for field in ["priority", "preemptionPolicy"] {
        let slot = spec.entry(field).or_insert(Value::Null);
        if slot.is_null() {
            *slot = old["spec"][field].clone();
        }
    }
}

/// Checks that no other class is the default if this one is.
///
/// # Errors
/// 403 if there is another one.
pub fn check_class(request: &AdmissionRequest<'_>, change: Change<'_>, txn: &mut PendingTxn) -> Result<(), Status> {
    let Some(new) = change.new.filter(|new| new.resource.is::<PriorityClass>()) else { return Ok(()) };
    if new.parse::<PriorityClass>()?.global_default != Some(true) {
        return Ok(());
    }
    let name = &request.target.name;
    let default = default_class(request.tree)?.and_then(|class| class.metadata.name);
    if let Some(other) = default.filter(|other| other != name) {
        let why = format!("PriorityClass {other} is already marked as default. Only one default can exist");
        return Err(Status::forbidden(&new.resource, name, &why));
    }
    txn.expect_nothing_newer(keys::collection(classes(), ""), request.tree.revision());
    Ok(())
}

/// Returns the default class. If there are several, which only an older version of this server allowed, the one with
/// the lowest value wins.
fn default_class(tree: &Tree) -> Result<Option<PriorityClass>, Status> {
    let mut lowest: Option<PriorityClass> = None;
    for class in lookup::objects(tree, classes(), "") {
        // Parses only classes that may be the default, because this runs for every new pod.
        if memmem::find(class.json()?, b"\"globalDefault\":true").is_none() {
            continue;
        }
        let class: PriorityClass = class.parse()?;
        if class.global_default == Some(true) && lowest.as_ref().is_none_or(|lowest| class.value < lowest.value) {
            lowest = Some(class);
        }
    }
    Ok(lowest)
}

fn classes() -> &'static Arc<Resource> {
    resource::of::<PriorityClass>()
}
