//! The order in which surplus pods are deleted. Upstream's `ActivePodsWithRanks`.

use crate::pod;
use api::core::v1::Pod;
use api::{ObjectExt, Timestamp};
use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Annotation with which a user sets the cost of deleting a pod, compared to the others.
const DELETION_COST: &str = "controller.kubernetes.io/pod-deletion-cost";

/// Active pods per node, of a set and of those that belong to the same Deployment.
pub type OnNode = BTreeMap<String, usize>;

/// Returns the `count` pods to delete first.
///
/// The order is upstream's, except for two pods whose ages are in the same power of two. Upstream then compares their
/// UIDs at once, so that three pods can precede each other in a cycle. Here they count as equal in age and the next
/// criterion decides, which gives a total order.
pub fn first(pods: &[Arc<Pod>], on_node: &OnNode, now: Timestamp, count: usize) -> Vec<Arc<Pod>> {
    let mut ranked: Vec<&Arc<Pod>> = pods.iter().collect();
    if count < ranked.len() {
        ranked.sort_by_cached_key(|pod| rank(pod, on_node, now));
    }
    ranked.into_iter().take(count).cloned().collect()
}

/// Sort key of a pod. Fields are compared in order, and the pod with the smaller value is deleted first.
#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct Rank {
    /// Pods without a node first.
    assigned: bool,
    /// Pending first, then unknown, then running.
    phase: u8,
    ready: bool,
    cost: i32,
    /// Pods on nodes with more pods of the same set or Deployment first.
    doubled_up: Reverse<usize>,
    /// Pods that are ready for a shorter time first, in powers of two; before them those whose time is unknown.
    ready_for: Option<i64>,
    /// Pods with more restarts first.
    restarts: Reverse<(i32, i32)>,
    /// Younger pods first, in powers of two.
    age: Option<i64>,
    uid: String,
    name: String,
}

fn rank(pod: &Pod, on_node: &OnNode, now: Timestamp) -> Rank {
    let node = pod::node(pod);
    Rank {
        assigned: !node.is_empty(),
        phase: match pod::phase(pod) {
            "Unknown" => 1,
            "Running" => 2,
            _ => 0,
        },
        ready: pod::is_ready(pod),
        cost: cost(pod),
        doubled_up: Reverse(on_node.get(node).copied().unwrap_or(0)),
        ready_for: pod::ready_since(pod).map(|since| magnitude(since, now)),
        restarts: Reverse(pod::restarts(pod)),
        age: pod.metadata.creation_timestamp.as_ref().map(|created| magnitude(created.0, now)),
        uid: pod.uid().to_owned(),
        name: pod.name().to_owned(),
    }
}

/// Returns the integer part of the binary logarithm of the nanoseconds since `since`, or -1 if that is not in the past.
/// Powers of two keep the youngest of several pods of about the same age from always being chosen.
fn magnitude(since: Timestamp, now: Timestamp) -> i64 {
    let elapsed = now.duration_since(since).as_nanos();
    if elapsed > 0 { i64::from(elapsed.ilog2()) } else { -1 }
}

fn cost(pod: &Pod) -> i32 {
    let Some(text) = pod.annotations().get(DELETION_COST) else { return 0 };
    // As upstream: a plus sign and leading zeros are invalid, and an invalid number counts as zero.
    let digits = text.strip_prefix('-').unwrap_or(text);
    if text.starts_with('+') || (digits.starts_with('0') && text != "0") {
        return 0;
    }
    text.parse().unwrap_or(0)
}
