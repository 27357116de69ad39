//! Reads and replaces the taints of a node.

use api::core::v1::{Node, NodeSpec, Taint};
use api::{ObjectExt, ObjectMeta};
use client::Write;

/// Effect: no new pods are scheduled.
pub const NO_SCHEDULE: &str = "NoSchedule";
/// Effect: running pods are evicted.
pub const NO_EXECUTE: &str = "NoExecute";

/// The node reports that it is not ready.
pub const NOT_READY: &str = "node.kubernetes.io/not-ready";
/// The node does not report anything.
pub const UNREACHABLE: &str = "node.kubernetes.io/unreachable";
/// An administrator cordoned the node.
pub const UNSCHEDULABLE: &str = "node.kubernetes.io/unschedulable";
/// An administrator says that the machine is shut down.
pub const OUT_OF_SERVICE: &str = "node.kubernetes.io/out-of-service";

/// Returns the taints of a node.
pub fn of(node: &Node) -> &[Taint] {
    node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
}

/// Returns whether the node has a taint with this key and effect.
pub fn has(node: &Node, key: &str, effect: &str) -> bool {
    of(node).iter().any(|taint| taint.key == key && taint.effect == effect)
}

/// Creates the write that replaces the taints of a node, if the node still has this version.
pub fn replace(node: &Node, taints: Vec<Taint>) -> Write {
    let patch = Node {
        metadata: ObjectMeta {
            uid: Some(node.uid().to_owned()),
            resource_version: Some(node.resource_version().to_owned()),
            ..ObjectMeta::default()
        },
        spec: Some(NodeSpec { taints: Some(taints), ..NodeSpec::default() }),
        status: None,
    };
    Write::patch(node, &patch)
}
