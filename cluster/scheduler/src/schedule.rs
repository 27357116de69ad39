//! One scheduling cycle as a pure function: chooses a node for a pod, or finds out why there is none.

use crate::cache::{Cache, NodeId};
use crate::filter::{self, Rejection, State};
use crate::message;
use crate::node::{NodeFacts, NodeInfo};
use crate::nominated::Nominated;
use crate::plugin::{Plugin, Plugins};
use crate::pod::PodInfo;
use crate::{preemption, score};
use client::Caches;
use mark::sometimes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Number of feasible nodes that is always searched for, if there are as many nodes: upstream's
/// `minFeasibleNodesToFind`.
const MIN_FEASIBLE: usize = 100;
/// Lowest percentage of the nodes that has to be feasible before the search ends: upstream's
/// `minFeasibleNodesPercentageToFind`.
const MIN_PERCENT: usize = 5;

/// The state on which a decision is based.
#[derive(Clone, Copy)]
pub struct View<'a> {
    /// Nodes and the pods on them. [`Cache::settle`] must have been called.
    pub cache: &'a Cache,
    /// All other objects: disruption budgets, namespaces, Services.
    pub caches: &'a Caches,
    /// Pods for which a node is reserved.
    pub nominated: &'a Nominated,
}

/// Inputs that differ from cycle to cycle.
#[derive(Clone, Copy, Debug, Default)]
pub struct CycleInput {
    /// Position in the order of nodes at which the search begins, so that all nodes are used evenly.
    pub start: usize,
    /// A random number to break ties.
    pub draw: u64,
}

/// Decision about a pod.
#[derive(Clone, Debug, PartialEq)]
pub enum Decision {
    /// Bind the pod to this node.
    Bind(Arc<str>),
    /// The pod fits on no node at present.
    Fail(Failure),
}

/// Reason why a pod fits on no node, and the consequences.
#[derive(Clone, Debug, PartialEq)]
pub struct Failure {
    /// The reason, for human readers.
    pub message: String,
    /// The rules that rejected nodes. The result of one of them has to change before another attempt is useful.
    pub rejectors: Plugins,
    /// Change of the pod's nomination.
    pub nomination: Nomination,
}

/// Change of the nomination of a pod.
#[derive(Clone, Debug, PartialEq)]
pub enum Nomination {
    Keep,
    /// The pod is no longer nominated to any node.
    Clear,
    /// The pod is nominated to a node from which other pods have to be evicted.
    Preempt(Preemption),
}

/// Pods to evict for another pod.
#[derive(Clone, Debug, PartialEq)]
pub struct Preemption {
    /// The node to free.
    pub node: Arc<str>,
    /// The pods to evict, most important first.
    pub victims: Vec<Arc<PodInfo>>,
    /// Pods of lower priority that lose their nomination to this node.
    pub no_longer_nominated: Vec<Arc<PodInfo>>,
}

/// Decides about `pod`. Also returns the number of nodes examined; the next cycle continues after them.
pub fn schedule_one(view: View<'_>, pod: &PodInfo, chance: CycleInput) -> (Decision, usize) {
    if view.cache.order().is_empty() {
        let rejectors = Plugins::only(Plugin::NoNodes);
        let message = "no nodes available to schedule pods".to_owned();
        return (Decision::Fail(Failure { message, rejectors, nomination: Nomination::Clear }), 0);
    }
    let state = State::new(pod, view.cache, view.caches);
    if let Some(why) = &state.volumes.obstacle {
        let rejectors = Plugins::only(Plugin::VolumeBinding);
        let message = format!("0/{} nodes are available: {why}.", view.cache.order().len());
        return (Decision::Fail(Failure { message, rejectors, nomination: Nomination::Keep }), 0);
    }
    if let Some(node) = nominated_node(view, pod, &state) {
        sometimes!("pod was bound to the node that was held for it");
        return (Decision::Bind(node), 0);
    }
    let found = find(view, pod, &state, chance.start);
    if found.feasible.is_empty() {
        return (Decision::Fail(fail(view, pod, &state, &found.rejected, chance.draw)), found.examined);
    }
    let best = choose(view, pod, &found.feasible, chance.draw);
    (Decision::Bind(view.cache.info(best).name.clone()), found.examined)
}

/// Checks if `pod` may run on a node, with and without the pods of equal or higher priority that are nominated to it.
///
/// It has to fit in both cases: nominated pods may never arrive, and then affinity to them would not be satisfied.
pub fn check(
    view: View<'_>,
    pod: &PodInfo,
    info: &NodeInfo,
    facts: &NodeFacts,
    state: &State,
) -> Result<(), Rejection> {
    let counts = |other: &&Arc<PodInfo>| other.priority >= pod.priority && other.uid != pod.uid;
    let held: Vec<&Arc<PodInfo>> = view.nominated.on(&info.name).filter(counts).collect();
    if !held.is_empty() {
        let (mut info, mut state) = (info.clone(), state.clone());
        for other in held {
            info.add(other.clone());
            state.add(pod, other, facts, view.caches);
        }
        filter::check(pod, &info, facts, &state)?;
    }
    filter::check(pod, info, facts, state)
}

struct Found {
    feasible: Vec<NodeId>,
    rejected: BTreeMap<NodeId, Rejection>,
    examined: usize,
}

fn nominated_node(view: View<'_>, pod: &PodInfo, state: &State) -> Option<Arc<str>> {
    let name = view.nominated.node_of(&pod.uid).or(Some(pod.nominated_node_name()).filter(|name| !name.is_empty()))?;
    let (_, info) = view.cache.node(name)?;
    check(view, pod, info, info.facts.as_ref()?, state).ok()?;
    Some(info.name.clone())
}

/// Collects feasible nodes, starting at position `start`, until there are enough.
fn find(view: View<'_>, pod: &PodInfo, state: &State, start: usize) -> Found {
    let order = view.cache.order();
    let enough = enough_of(order.len());
    let mut found = Found { feasible: Vec::new(), rejected: BTreeMap::new(), examined: 0 };
    for i in 0..order.len() {
        if found.feasible.len() >= enough {
            break;
        }
        let id = order[(start + i) % order.len()];
        let info = view.cache.info(id);
        let Some(facts) = &info.facts else { continue };
        match check(view, pod, info, facts, state) {
            Ok(()) => found.feasible.push(id),
            Err(rejection) => drop(found.rejected.insert(id, rejection)),
        }
        found.examined += 1;
    }
    found
}

/// Returns the number of feasible nodes that is enough: all in a small cluster, a decreasing percentage in larger ones.
fn enough_of(nodes: usize) -> usize {
    if nodes < MIN_FEASIBLE {
        return nodes;
    }
    let percent = 50_usize.saturating_sub(nodes / 125).max(MIN_PERCENT);
    (nodes * percent / 100).max(MIN_FEASIBLE)
}

/// Returns the node with the best score. `draw` chooses among equal ones.
fn choose(view: View<'_>, pod: &PodInfo, feasible: &[NodeId], draw: u64) -> NodeId {
    if let [only] = feasible {
        return *only;
    }
    let scores = score::rank(pod, feasible, view.cache, view.caches);
    let best = scores.iter().copied().max().unwrap_or(0);
    let equal: Vec<NodeId> = feasible.iter().zip(&scores).filter(|(_, it)| **it == best).map(|(id, _)| *id).collect();
    equal[below(draw, equal.len())]
}

/// Converts a random number to an index below `n`, which must not be 0.
pub fn below(draw: u64, n: usize) -> usize {
    let place = (u128::from(draw) * n as u128) >> 64;
    usize::try_from(place).unwrap_or(0).min(n.saturating_sub(1))
}

fn fail(view: View<'_>, pod: &PodInfo, state: &State, rejected: &BTreeMap<NodeId, Rejection>, draw: u64) -> Failure {
    let reasons = rejected.values().flat_map(|it| it.reasons.iter().map(AsRef::as_ref));
    let mut message = message::unavailable(view.cache.order().len(), reasons);
    let (why_not, nomination) = preemption::preempt(view, pod, state, rejected, draw);
    if let Some(why_not) = why_not {
        message = format!("{message} preemption: {why_not}");
    }
    Failure { message, rejectors: rejected.values().map(|it| it.plugin).collect(), nomination }
}

#[cfg(test)]
mod tests;
