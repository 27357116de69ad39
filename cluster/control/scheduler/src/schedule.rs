//! One scheduling cycle as a pure function: chooses a node for a pod, or finds out why there is none.

use crate::filter::{Obstacle, Rejection, State};
use crate::node::NodeId;
use crate::plugin::{Plugin, Plugins};
use crate::pod::PodInfo;
use crate::preemption::{self, Nomination};
use crate::view::{View, below, check};
use crate::{advice, message, score};
use mark::sometimes;
use std::sync::Arc;

/// Number of feasible nodes that is always searched for, if there are as many nodes: upstream's
/// `minFeasibleNodesToFind`.
const MIN_FEASIBLE: usize = 100;
/// Lowest percentage of the nodes that has to be feasible before the search ends: upstream's
/// `minFeasibleNodesPercentageToFind`.
const MIN_PERCENT: usize = 5;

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
    /// The human-readable reason.
    pub message: String,
    /// A sentence that suggests a remedy.
    pub advice: String,
    /// The rules that rejected nodes. The result of one of them has to change before another attempt is useful.
    pub rejectors: Plugins,
    /// Change of the pod's nomination.
    pub nomination: Nomination,
}

/// Decides about `pod`. Also returns the number of nodes examined; the next cycle continues after them.
pub fn schedule_one(view: View<'_>, pod: &PodInfo, input: CycleInput) -> (Decision, usize) {
    if view.cache.order().is_empty() {
        let rejectors = Plugins::only(Plugin::NoNodes);
        let (message, advice) = ("no nodes available to schedule pods".to_owned(), advice::sentence(advice::ADD_NODE));
        return (Decision::Fail(Failure { message, advice, rejectors, nomination: Nomination::Clear }), 0);
    }
    let state = match State::new(pod, view.cache, view.caches) {
        Ok(state) => state,
        Err(obstacle) => return (Decision::Fail(obstructed(view, pod, &obstacle)), 0),
    };
    if let Some(node) = nominated_node(view, pod, &state) {
        sometimes!("pod was bound to the node that was held for it");
        return (Decision::Bind(node), 0);
    }
    let found = match &pod.node_names {
        Some(names) => {
            let named: Vec<NodeId> = names.iter().filter_map(|name| Some(view.cache.node(name)?.0)).collect();
            find(view, pod, &state, &named, input.start)
        }
        None => find(view, pod, &state, view.cache.order(), input.start),
    };
    if found.feasible.is_empty() {
        return (Decision::Fail(fail(view, pod, &state, &found.rejected, input.draw)), found.examined);
    }
    let best = choose(view, pod, &found.feasible, input.draw);
    (Decision::Bind(view.cache.info(best).name.clone()), found.examined)
}

struct Found {
    feasible: Vec<NodeId>,
    rejected: Vec<(NodeId, Rejection)>,
    examined: usize,
}

fn nominated_node(view: View<'_>, pod: &PodInfo, state: &State<'_>) -> Option<Arc<str>> {
    let name = view.nominated.node_of(&pod.uid).or(Some(pod.nominated_node_name()).filter(|name| !name.is_empty()))?;
    let (_, info) = view.cache.node(name)?;
    check(view, pod, info, info.facts.as_ref()?, state).ok()?;
    Some(info.name.clone())
}

/// Collects feasible ones among `nodes`, starting at position `start`, until there are enough.
fn find(view: View<'_>, pod: &PodInfo, state: &State<'_>, nodes: &[NodeId], start: usize) -> Found {
    let is_scored = pod.profile.weights.iter().any(|weight| *weight > 0);
    let enough = if is_scored { feasible_nodes_to_find(nodes.len(), pod.profile.percentage_of_nodes) } else { 1 };
    let mut found = Found { feasible: Vec::new(), rejected: Vec::new(), examined: 0 };
    let (before, after) = nodes.split_at(start % nodes.len().max(1));
    for id in after.iter().chain(before) {
        if found.feasible.len() >= enough {
            break;
        }
        let info = view.cache.info(*id);
        let Some(facts) = &info.facts else { continue };
        match check(view, pod, info, facts, state) {
            Ok(()) => found.feasible.push(*id),
            Err(rejection) => found.rejected.push((*id, rejection)),
        }
        found.examined += 1;
    }
    found
}

/// Returns the number of feasible nodes that is enough: all in a small cluster, and a percentage in larger ones. If
/// `percent` is 0, the percentage decreases with the number of nodes.
fn feasible_nodes_to_find(nodes: usize, percent: usize) -> usize {
    if nodes < MIN_FEASIBLE {
        return nodes;
    }
    let percent = if percent > 0 { percent } else { 50_usize.saturating_sub(nodes / 125).max(MIN_PERCENT) };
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

fn obstructed(view: View<'_>, pod: &PodInfo, obstacle: &Obstacle) -> Failure {
    let nodes = view.cache.order().len();
    let mut message = format!("0/{nodes} nodes are available: {}.", obstacle.reason);
    if pod.profile.preempts {
        message = format!("{message} preemption: {}", preemption::not_helpful(pod, nodes));
    }
    let advice = advice::sentence(&obstacle.remedy);
    Failure { message, advice, rejectors: Plugins::only(obstacle.plugin), nomination: Nomination::Clear }
}

fn fail(view: View<'_>, pod: &PodInfo, state: &State<'_>, rejected: &[(NodeId, Rejection)], draw: u64) -> Failure {
    let nodes = view.cache.order().len();
    // Only a node affinity that names its nodes leaves others unexamined.
    let unnamed = nodes - rejected.len();
    let reasons = rejected.iter().flat_map(|(_, it)| it.reasons.iter().map(AsRef::as_ref));
    let rest = ("node(s) didn't satisfy plugin(s) [NodeAffinity]", unnamed);
    let mut message = message::unavailable(nodes, reasons, rest);
    let plugins = rejected.iter().map(|(_, it)| it.plugin);
    let rejectors = plugins.chain((unnamed > 0).then_some(Plugin::NodeAffinity)).collect();
    let (why_not, nomination) = if pod.profile.preempts {
        preemption::preempt(view, pod, state, rejected, draw)
    } else {
        (None, Nomination::Clear)
    };
    if let Some(why_not) = why_not {
        message = format!("{message} preemption: {why_not}");
    }
    let advice = match &nomination {
        Nomination::Preempt(preemption) => advice::evicting(&preemption.node),
        Nomination::Keep if pod.may_preempt => advice::evicting(preemption::nominated_node(view, pod)),
        Nomination::Keep | Nomination::Clear => advice::advise(pod, rejected, view.cache),
    };
    Failure { message, advice, rejectors, nomination }
}

#[cfg(test)]
mod tests;
