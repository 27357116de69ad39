//! Preemption: chooses pods of lower priority to evict so that another pod fits, like upstream's DefaultPreemption.
//!
//! For each node where preemption may help, a dry run removes all pods of lower priority. If the pod fits then, it puts
//! them back one by one, as long as the pod still fits: first those whose disruption budget would be violated, then the
//! others, each group by importance. Of the resulting candidates, the node with the smallest loss is chosen.

use crate::filter::{Rejection, State};
use crate::message;
use crate::node::{NodeFacts, NodeId, NodeInfo};
use crate::plugin::Plugin;
use crate::pod::PodInfo;
use crate::view::{View, below, check};
use api::core::v1::Pod;
use api::matching::Selector;
use api::policy::v1::PodDisruptionBudget;
use api::{ObjectExt, Timestamp};
use mark::sometimes;
use std::cmp::Reverse;
use std::sync::Arc;

const NEVER: &str = "not eligible due to preemptionPolicy=Never.";
const NOT_HELPFUL: &str = "Preemption is not helpful for scheduling";

/// Type of the condition of pods that are being evicted.
pub const DISRUPTION_TARGET: &str = "DisruptionTarget";
/// Reason of this condition if they are evicted for another pod.
pub const PREEMPTED: &str = "PreemptionByScheduler";

/// A node on which pods would have to be evicted.
#[derive(Clone, Debug)]
struct Candidate {
    node: Arc<str>,
    /// The pods to evict, most important first.
    victims: Vec<Arc<PodInfo>>,
    violations: usize,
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

/// Tries to find a node where preemption makes `pod` fit, which `rejected` keeps off every node. Returns the reason if
/// there is none, and the change of the pod's nomination.
pub fn preempt(
    view: View<'_>,
    pod: &PodInfo,
    state: &State<'_>,
    rejected: &[(NodeId, Rejection)],
    draw: u64,
) -> (Option<String>, Nomination) {
    if let Some(why_not) = not_eligible(view, pod, rejected) {
        return (Some(why_not.to_owned()), Nomination::Keep);
    }
    let nodes = view.cache.order().len();
    // Ordered by name. Indexes in the cache depend on its history.
    let mut potential: Vec<NodeId> = rejected.iter().filter(|(_, it)| !it.unresolvable).map(|(id, _)| *id).collect();
    potential.sort_by(|a, b| view.cache.info(*a).name.cmp(&view.cache.info(*b).name));
    let (candidates, why_not) = dry_run(view, pod, state, &potential, draw);
    let Some(best) = pick(candidates) else {
        let helpless = nodes - why_not.len();
        let reasons = why_not.iter().flat_map(|it| it.reasons.iter().map(AsRef::as_ref));
        return (Some(message::unavailable(nodes, reasons, (NOT_HELPFUL, helpless))), Nomination::Clear);
    };
    sometimes!("preemption nominated a node");
    let lower = view.nominated.on(&best.node).filter(|it| it.priority < pod.priority).cloned().collect();
    (None, Nomination::Preempt(Preemption { node: best.node, victims: best.victims, no_longer_nominated: lower }))
}

/// Returns the message that preemption cannot help a pod that an obstacle keeps off all `nodes`.
pub fn not_helpful(pod: &PodInfo, nodes: usize) -> String {
    if pod.may_preempt {
        message::unavailable(nodes, std::iter::empty(), (NOT_HELPFUL, nodes))
    } else {
        NEVER.to_owned()
    }
}

/// Returns the node to which a pod is nominated; empty if there is none.
pub fn nominated_node<'a>(view: View<'a>, pod: &'a PodInfo) -> &'a str {
    view.nominated.node_of(&pod.uid).unwrap_or_else(|| pod.nominated_node_name())
}

/// Returns whether a pod is being evicted for another pod.
pub fn is_preempted(pod: &Pod) -> bool {
    let conditions = pod.status.iter().flat_map(|status| status.conditions.iter().flatten());
    let mut conditions = conditions.filter(|it| it.type_ == DISRUPTION_TARGET && it.status == "True");
    pod.is_terminating() && conditions.any(|it| it.reason.as_deref() == Some(PREEMPTED))
}

fn not_eligible(view: View<'_>, pod: &PodInfo, rejected: &[(NodeId, Rejection)]) -> Option<&'static str> {
    if !pod.may_preempt {
        return Some(NEVER);
    }
    let (id, info) = view.cache.node(nominated_node(view, pod))?;
    if !rejected.iter().any(|(node, why)| *node == id && !why.unresolvable) {
        return None;
    }
    let leaving = info.pods.values().any(|it| it.priority < pod.priority && is_preempted(&it.pod));
    leaving.then_some("not eligible due to a terminating pod on the nominated node.")
}

/// Returns enough candidates, starting from a random node, and the reasons why the other nodes are not candidates.
fn dry_run(
    view: View<'_>,
    pod: &PodInfo,
    state: &State<'_>,
    potential: &[NodeId],
    draw: u64,
) -> (Vec<Candidate>, Vec<Rejection>) {
    let (mut candidates, mut why_not) = (Vec::new(), Vec::new());
    let enough = (potential.len() * pod.profile.min_candidates_percent / 100).max(pod.profile.min_candidates);
    let offset = if potential.is_empty() { 0 } else { below(draw, potential.len()) };
    let budgets = Budgets::new(view);
    let mut harmless = false;
    for i in 0..potential.len() {
        if harmless && candidates.len() >= enough {
            break;
        }
        let info = view.cache.info(potential[(offset + i) % potential.len()]);
        let Some(facts) = &info.facts else { continue };
        let lower: Vec<Arc<PodInfo>> = info.pods.values().filter(|it| it.priority < pod.priority).cloned().collect();
        if lower.is_empty() {
            why_not.push(Rejection::unresolvable(
                Plugin::NodeResourcesFit,
                "No preemption victims found for incoming pod",
            ));
            continue;
        }
        let dry_run = DryRun { view, pod, facts, info: info.clone(), state: state.clone() };
        match dry_run.run(lower, &budgets) {
            Ok(candidate) => {
                harmless |= candidate.violations == 0;
                candidates.push(candidate);
            }
            Err(rejection) => why_not.push(rejection),
        }
    }
    (candidates, why_not)
}

/// Simulated eviction of pods from a node.
struct DryRun<'a> {
    view: View<'a>,
    pod: &'a PodInfo,
    facts: &'a NodeFacts,
    info: NodeInfo,
    state: State<'a>,
}

impl DryRun<'_> {
    fn run(mut self, mut lower: Vec<Arc<PodInfo>>, budgets: &Budgets) -> Result<Candidate, Rejection> {
        lower.iter().for_each(|it| self.remove(it));
        self.check()?;
        lower.sort_by(|a, b| importance(a).cmp(&importance(b)));
        let (violating, others) = budgets.split(lower);
        let mut violations = 0;
        let mut victims = Vec::new();
        for victim in violating {
            if !self.reprieve(&victim) {
                violations += 1;
                victims.push(victim);
            }
        }
        for victim in others {
            if !self.reprieve(&victim) {
                victims.push(victim);
            }
        }
        victims.sort_by(|a, b| importance(a).cmp(&importance(b)));
        Ok(Candidate { node: self.info.name.clone(), victims, violations })
    }

    /// Puts a pod back if the other pod still fits. Returns whether it does.
    fn reprieve(&mut self, victim: &Arc<PodInfo>) -> bool {
        self.info.add(victim.clone());
        self.state.add(victim, &self.info);
        let fits = self.check().is_ok();
        if !fits {
            self.remove(victim);
        }
        fits
    }

    fn remove(&mut self, victim: &PodInfo) {
        self.info.remove(&victim.uid);
        self.state.remove(victim, &self.info);
    }

    fn check(&self) -> Result<(), Rejection> {
        check(self.view, self.pod, &self.info, self.facts, &self.state)
    }
}

/// Sort key by importance, most important first: by priority, then by running time.
fn importance(pod: &PodInfo) -> (Reverse<i32>, Timestamp, &str) {
    (Reverse(pod.priority), started(pod), &*pod.uid)
}

/// Returns the start time of a pod. A pod that has not started counts as the youngest.
fn started(pod: &PodInfo) -> Timestamp {
    pod.started().unwrap_or(Timestamp::MAX)
}

/// Disruption budgets, with the number of further disruptions that each allows.
struct Budgets(Vec<(Arc<PodDisruptionBudget>, Selector, i32)>);

impl Budgets {
    fn new(view: View<'_>) -> Self {
        let budget = |it: &Arc<PodDisruptionBudget>| {
            let selector = Selector::new(it.spec.as_ref().and_then(|spec| spec.selector.as_ref()));
            let allowed = it.status.as_ref().and_then(|status| status.disruptions_allowed).unwrap_or(0);
            (it.clone(), selector, allowed)
        };
        Self(view.caches.all::<PodDisruptionBudget>().map(budget).filter(|(_, it, _)| !it.is_everything()).collect())
    }

    /// Splits `pods` into those whose eviction, in this order, violates a budget, and the others.
    fn split(&self, pods: Vec<Arc<PodInfo>>) -> (Vec<Arc<PodInfo>>, Vec<Arc<PodInfo>>) {
        let mut left: Vec<i32> = self.0.iter().map(|(_, _, allowed)| *allowed).collect();
        pods.into_iter().partition(|pod| {
            let mut violated = false;
            for ((budget, selector, _), left) in self.0.iter().zip(&mut left) {
                let disrupted = budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
                let counts = budget.namespace() == pod.namespace()
                    && !pod.labels().is_empty()
                    && selector.matches(pod.labels())
                    // This pod's eviction has already been granted and counted.
                    && !disrupted.is_some_and(|pods| pods.contains_key(pod.name()));
                if counts {
                    *left -= 1;
                    violated |= *left < 0;
                }
            }
            violated
        })
    }
}

/// Chooses a candidate by upstream's criteria, in this order: fewest violated budgets, lowest priority of the most
/// important victim, lowest sum of priorities, fewest victims, latest start of the most important victims. Ties are
/// broken by name.
fn pick(candidates: Vec<Candidate>) -> Option<Candidate> {
    // If there are no victims, nothing is lost.
    let key = |it: &Candidate| {
        let highest = it.victims.first().map_or(i32::MIN, |victim| victim.priority);
        let sum: i64 = it.victims.iter().map(|victim| i64::from(victim.priority) - i64::from(i32::MIN)).sum();
        let oldest = it.victims.iter().filter(|victim| victim.priority == highest).map(|victim| started(victim)).min();
        let youngest = Reverse(oldest.unwrap_or(Timestamp::MAX));
        (!it.victims.is_empty(), it.violations, highest, sum, it.victims.len(), youngest, it.node.clone())
    };
    candidates.into_iter().min_by(|a, b| key(a).cmp(&key(b)))
}
