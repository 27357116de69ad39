//! The taints of a node that follow from its conditions.

use crate::taints::{NO_EXECUTE, NO_SCHEDULE, NOT_READY, UNREACHABLE, UNSCHEDULABLE, of};
use api::Timestamp;
use api::core::v1::{Node, NodeCondition, Taint};

/// Condition of a node, its status, and the taint that follows from them.
const BY_CONDITION: &[(&str, &str, &str)] = &[
    ("Ready", "False", NOT_READY),
    ("Ready", "Unknown", UNREACHABLE),
    ("MemoryPressure", "True", "node.kubernetes.io/memory-pressure"),
    ("DiskPressure", "True", "node.kubernetes.io/disk-pressure"),
    ("NetworkUnavailable", "True", "node.kubernetes.io/network-unavailable"),
    ("PIDPressure", "True", "node.kubernetes.io/pid-pressure"),
];

/// Change to the NoExecute taint of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum NoExecute {
    /// Leaves it as it is.
    Keep,
    /// Sets the taint with this key.
    Set(&'static str),
    /// Removes it.
    Clear,
}

/// Returns a condition of a node.
pub(super) fn condition<'a>(node: &'a Node, type_: &str) -> Option<&'a NodeCondition> {
    node.status.as_ref()?.conditions.as_ref()?.iter().find(|condition| condition.type_ == type_)
}

/// Returns the key of the NoExecute taint for the condition Ready, or `None` if the node is ready or lacks it.
pub(super) fn evicting(node: &Node) -> Option<&'static str> {
    match condition(node, "Ready")?.status.as_str() {
        "True" => None,
        "False" => Some(NOT_READY),
        _ => Some(UNREACHABLE),
    }
}

/// Returns the taints that the node should have, or `None` if it has them already.
pub(super) fn change(node: &Node, no_execute: NoExecute, now: Timestamp) -> Option<Vec<Taint>> {
    let wanted = no_schedule(node);
    let has_ready_condition = condition(node, "Ready").is_some();
    let keep = |taint: &Taint| match (taint.effect.as_str(), taint.key.as_str()) {
        // A node without the condition Ready keeps the taint with which it was created.
        (NO_SCHEDULE, NOT_READY | UNREACHABLE) if !has_ready_condition => true,
        (NO_SCHEDULE, key) if is_ours(key) => wanted.contains(&key),
        (NO_EXECUTE, key @ (NOT_READY | UNREACHABLE)) => match no_execute {
            NoExecute::Keep => true,
            NoExecute::Set(set) => key == set,
            NoExecute::Clear => false,
        },
        _ => true,
    };
    let mut taints: Vec<Taint> = of(node).iter().filter(|taint| keep(taint)).cloned().collect();
    let mut add = |key: &str, effect: &str| {
        if !taints.iter().any(|taint| taint.key == key && taint.effect == effect) {
            let time_added = Some(api::object::seconds(now));
            taints.push(Taint { key: key.to_owned(), effect: effect.to_owned(), time_added, value: None });
        }
    };
    wanted.iter().for_each(|key| add(key, NO_SCHEDULE));
    match no_execute {
        NoExecute::Set(key) => add(key, NO_EXECUTE),
        NoExecute::Keep | NoExecute::Clear => {}
    }
    (taints != of(node)).then_some(taints)
}

/// Returns the keys of the NoSchedule taints that the node should have.
fn no_schedule(node: &Node) -> Vec<&'static str> {
    let holds =
        |(type_, status, _): &&(&str, &str, &str)| condition(node, type_).is_some_and(|is| is.status == *status);
    let mut keys: Vec<&'static str> = BY_CONDITION.iter().filter(holds).map(|(_, _, key)| *key).collect();
    if node.spec.as_ref().is_some_and(|spec| spec.unschedulable == Some(true)) {
        keys.push(UNSCHEDULABLE);
    }
    keys
}

fn is_ours(key: &str) -> bool {
    key == UNSCHEDULABLE || BY_CONDITION.iter().any(|(_, _, ours)| *ours == key)
}
