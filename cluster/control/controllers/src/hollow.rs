//! Taints the hollow nodes of a cluster that has a real one, which evicts their pods.
//!
//! The API server taints a hollow node that registers after a real one. This controller covers the other order. It
//! removes the taint only from a node that has become real, because the only real node may be gone just to be installed
//! again.

use crate::taints::{self, NO_EXECUTE};
use api::core::v1::{Node, Taint};
use api::hollow::{self, TAINT};
use client::{Caches, Key, Now, Plan, Row, Watch};

/// The controller. Its keys are nodes.
pub const ROW: Row = Row { name: "hollow-node-controller", watches, reconcile };

fn watches() -> Vec<Watch> {
    let affected = |caches: &Caches, node: &Node| {
        let others = hollow::is_real(node).then(|| caches.all::<Node>().map(|other| &**other));
        let others = others.into_iter().flatten().filter(|other| lacks_taint(other));
        others.chain(wanted(caches, node).map(|_| node)).map(Key::of).collect()
    };
    vec![Watch::map::<Node>(affected)]
}

fn reconcile(caches: &Caches, key: &Key, _now: Now) -> Plan {
    let Some(node) = caches.get::<Node>("", &key.name) else { return Plan::nothing() };
    let Some(taints) = wanted(caches, node) else { return Plan::nothing() };
    let mut plan = Plan::write(taints::replace(node, taints));
    if hollow::is_hollow(node) {
        let message = format!("The cluster has real nodes, so this hollow one keeps only pods that tolerate {TAINT}");
        plan.note(&**node, "HollowNodeTainted", message);
    }
    plan
}

/// Returns the taints that a node should have, if it has others.
fn wanted(caches: &Caches, node: &Node) -> Option<Vec<Taint>> {
    let taints = taints::of(node);
    if hollow::is_real(node) && taints::has(node, TAINT, NO_EXECUTE) {
        return Some(taints.iter().filter(|taint| taint.key != TAINT).cloned().collect());
    }
    let is_due = lacks_taint(node) && caches.all::<Node>().any(|other| hollow::is_real(other));
    is_due.then(|| [taints, &[hollow::taint()]].concat())
}

fn lacks_taint(node: &Node) -> bool {
    hollow::is_hollow(node) && !taints::has(node, TAINT, NO_EXECUTE)
}
