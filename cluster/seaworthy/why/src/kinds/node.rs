//! Nodes, and the disruption budgets that hold up their drains.

use super::problems;
use crate::finding::{Finding, Subject};
use crate::planner::IF_IT_LASTS;
use crate::view::{Seen, View, or_empty};
use api::ObjectExt;
use api::core::v1::{Node, NodeCondition, Pod};
use api::matching::Selector;
use api::policy::v1::PodDisruptionBudget as Budget;
use controllers::pod;

pub(super) fn examine(view: &View<'_>, node: &Node) -> Seen<Finding> {
    if let Some(outage) = outage(view, node.name()) {
        return Ok(outage);
    }
    let is_bad = |it: &&NodeCondition| it.type_.ends_with("Pressure") || it.type_ == "NetworkUnavailable";
    let bad = conditions(node).filter(is_bad).filter(|it| it.status == "True");
    let cause = |it: &NodeCondition| {
        Finding::cause(format!("{}: {}", it.type_, or_empty(&it.message)), "correct that on the node's machine")
    };
    let mut findings: Vec<Finding> = bad.map(cause).collect();
    if node.spec.as_ref().is_none_or(|it| it.unschedulable != Some(true)) {
        return Ok(Finding::judged(findings, "is ready", "is ready, but repels new pods"));
    }
    let mut pods = view.pods_on(node.name())?;
    pods.retain(|it| !api::pod::is_mirror(it) && it.controller().is_none_or(|owner| owner.kind != "DaemonSet"));
    for pod in &pods {
        findings.extend(eviction(view, pod)?);
    }
    let healthy = format!("is ready and cordoned, and no budget holds up a drain (pods left: {})", pods.len());
    Ok(Finding::judged(findings, healthy, format!("is cordoned, and not drained (pods left: {})", pods.len())))
}

/// Returns a cause if a node is known to be missing or not ready.
pub(super) fn outage(view: &View<'_>, name: &str) -> Option<Finding> {
    let finding = match view.get::<Node>("", name).ok()?.map(|node| conditions(node).find(|it| it.type_ == "Ready")) {
        None => Finding::cause("does not exist", "add the node, or wait until its pods are deleted"),
        Some(Some(ready)) if ready.status == "True" => return None,
        Some(Some(ready)) if ready.status == "False" => {
            Finding::cause(format!("is not ready: {}", or_empty(&ready.message)), "read the log of its agent")
        }
        Some(_) => Finding::cause(
            "is not ready: its agent does not report",
            "check its machine, agent and network; delete the Node only if the machine is off for good",
        ),
    };
    Some(finding.about(Subject::named(Node::resource(), "", name)))
}

fn conditions(node: &Node) -> impl Iterator<Item = &NodeCondition> {
    node.status.iter().flat_map(|status| status.conditions.iter().flatten())
}

/// Returns what keeps a pod from leaving its node.
fn eviction(view: &View<'_>, pod: &Pod) -> Seen<Vec<Finding>> {
    if pod.is_terminating() {
        return Ok(problems(view, [pod]));
    }
    if api::pod::phase(pod) != "Running" {
        return Ok(Vec::new());
    }
    let budgets: Vec<&Budget> = view.list(pod.namespace())?.filter(|it| selector(it).matches(pod.labels())).collect();
    let obstacles = match budgets[..] {
        [first, second, ..] => {
            let text = format!("budgets {} and {} both select it", first.name(), second.name());
            vec![Finding::cause(text, "change their selectors so that each pod has one budget")]
        }
        [budget] if pod::is_ready(pod) || guards_unready_pods(budget) => problems(view, [budget]),
        _ => Vec::new(),
    };
    Ok(vec![Finding::judged(obstacles, "can be evicted", "cannot be evicted").about(Subject::of(pod))])
}

fn selector(budget: &Budget) -> Selector {
    Selector::new(budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()))
}

fn guards_unready_pods(budget: &Budget) -> bool {
    budget.spec.as_ref().is_some_and(|it| or_empty(&it.unhealthy_pod_eviction_policy) != "AlwaysAllow")
        && budget
            .status
            .as_ref()
            .is_none_or(|it| it.current_healthy < it.desired_healthy || it.desired_healthy == Some(0))
}

pub(super) fn budget(view: &View<'_>, budget: &Budget) -> Seen<Finding> {
    let status = budget.status.clone().unwrap_or_default();
    if let Some(failure) = status.conditions.iter().flatten().find(|it| it.reason == "SyncFailed") {
        let next = "select only pods of workloads with replicas, or set minAvailable to a number";
        return Ok(Finding::cause(format!("allows no eviction: {}", failure.message), next));
    }
    if status.observed_generation < budget.metadata.generation {
        return Ok(Finding::waiting("has a status that is older than its spec").next(IF_IT_LASTS));
    }
    let [allowed, desired, expected, healthy] =
        [status.disruptions_allowed, status.desired_healthy, status.expected_pods, status.current_healthy]
            .map(Option::unwrap_or_default);
    if allowed > 0 {
        return Ok(Finding::healthy(format!("allows evictions: {allowed} at once")));
    }
    let selector = selector(budget);
    let pods: Vec<&Pod> = view.list::<Pod>(budget.namespace())?.filter(|it| selector.matches(it.labels())).collect();
    let text = format!("allows no eviction: it needs {desired} of {expected} pods to be healthy, and has {healthy}");
    Ok(if pods.is_empty() {
        Finding::healthy("selects no pods, so it holds up nothing")
    } else if desired >= expected {
        Finding::cause(text, "relax the budget, or add replicas if it sets minAvailable")
    } else {
        Finding::waiting(text).with(problems(view, pods.into_iter().filter(|it| !api::pod::is_terminal(it))))
    })
}
