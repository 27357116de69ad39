//! The status of PodDisruptionBudgets: how many of the selected pods may be evicted now. Upstream's `disruption`
//! controller.
//!
//! ```text
//! pods ──▶ healthy ─┐
//! their controllers' sizes ──▶ expected ──▶ desired ─┴──▶ disruptionsAllowed ◀── decremented by evictions
//! ```
//!
//! **Invariant:** a write of the status never undoes an eviction's decrement. It succeeds only for the version that was
//! read, and after a conflict everything is computed again from the newer version; upstream once wrote the old result
//! over it (kubernetes#82149). An evicted pod is listed in `disruptedPods` and does not count as healthy until the
//! cache of pods is as new as the budget, and its deletion is seen or two minutes have passed
//! (`an_evicted_pod_does_not_count_before_its_deletion_is_seen`).

mod expected;
#[cfg(test)]
mod tests;

use crate::{lag, pod};
use api::apps::v1::{Deployment, ReplicaSet, StatefulSet};
use api::core::v1::{Pod, ReplicationController};
use api::meta::v1::Condition;
use api::object::seconds;
use api::policy::v1::{PodDisruptionBudget, PodDisruptionBudgetStatus};
use api::{Object, ObjectExt, SignedDuration, Time, Timestamp, selector};
use client::{Answers, Caches, Controller, Key, Now, Plan, Watch, Write};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Time for which an evicted pod counts as disrupted although its deletion is not seen. Upstream's `DeletionTimeout`;
/// longer than any API server takes from the decrement to the deletion.
fn deletion_timeout() -> Duration {
    rt::knobs::timer("eviction timeout", Duration::from_secs(120))
}

/// Type of the condition that says whether pods may be evicted.
const DISRUPTION_ALLOWED: &str = "DisruptionAllowed";

/// Requeue delay for a budget that is newer than the pod cache.
const STALE_CACHE_DELAY: Duration = Duration::from_secs(1);

/// The controller. Its keys are budgets.
#[derive(Default)]
pub struct Budgets {
    /// The scales of custom controllers that were read for the next plan of a budget.
    scales: BTreeMap<Key, Answers>,
}

impl Controller for Budgets {
    fn name(&self) -> &'static str {
        "disruption-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        vec![
            Watch::own::<PodDisruptionBudget>(),
            Watch::map::<Pod>(|caches, pod| budgets(caches, pod.namespace(), pod.labels())),
            owners::<Deployment>(),
            owners::<StatefulSet>(),
            owners::<ReplicaSet>(),
            owners::<ReplicationController>(),
            Watch::every(
                |kind| expected::has_scale(kind) && api::resource::find(&kind.group, &kind.kind).is_none(),
                |caches, _, owner| {
                    let pods = caches.controlled::<Pod>(owner.uid.as_deref().unwrap_or_default());
                    pods.flat_map(|pod| budgets(caches, pod.namespace(), pod.labels())).collect()
                },
            ),
        ]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let scales = self.scales.remove(key).unwrap_or_default();
        let Some(budget) = caches.get::<PodDisruptionBudget>(&key.namespace, &key.name) else { return Plan::nothing() };
        let labels = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref()?.match_labels.as_ref());
        let pods: Vec<Arc<Pod>> = caches
            .labelled::<Pod>(&key.namespace, labels)
            .filter(|pod| selects(budget, pod.labels()))
            .cloned()
            .collect();
        let sized = pods.iter().filter(|_| expected::needs_sizes(budget));
        let paths: BTreeSet<String> = sized.filter_map(|pod| expected::scale_path(caches, pod)).collect();
        if paths.iter().any(|path| !scales.contains_key(path)) {
            return Plan { reads: paths.into_iter().collect(), ..Plan::nothing() };
        }
        let pods_revision = caches.revision(Pod::resource());
        let knows_all = budget.resource_version().parse().is_ok_and(|revision: i64| pods_revision >= revision);
        let scale = |pod: &Pod| expected::size_of(caches, &scales, pod);
        let mut plan = plan(budget, &BudgetView { pods: &pods, knows_all, scale: &scale }, now.wall);
        if !paths.is_empty() {
            // A read may have failed, or a change may have come just after it.
            plan.requeue(lag::POLL);
        }
        plan
    }

    fn answered(&mut self, key: &Key, answers: Answers) {
        self.scales.insert(key.clone(), answers);
    }

    fn restart(&mut self) {
        self.scales.clear();
    }
}

/// Watches owners of pods. Most of their updates are of the status, on which no budget depends.
fn owners<T: Object>() -> Watch {
    Watch::map::<T>(of_owner).if_changed::<T>(|old, new| {
        (old.uid(), old.metadata().generation, old.controller())
            != (new.uid(), new.metadata().generation, new.controller())
    })
}

/// Returns the keys of the budgets that select pods of an owner, so that a change of its size takes effect at once;
/// upstream notices it only when one of its pods changes. The template is not enough: pods can have other labels.
fn of_owner<T: Object>(caches: &Caches, owner: &T) -> Vec<Key> {
    if caches.list::<PodDisruptionBudget>(owner.namespace()).next().is_none() {
        return Vec::new();
    }
    let owners = caches.controlled::<ReplicaSet>(owner.uid()).map(|set| set.uid()).chain([owner.uid()]);
    let labels: BTreeSet<_> = owners.flat_map(|uid| caches.controlled::<Pod>(uid)).map(|pod| pod.labels()).collect();
    labels.into_iter().flat_map(|labels| budgets(caches, owner.namespace(), labels)).collect()
}

fn budgets(caches: &Caches, namespace: &str, labels: &BTreeMap<String, String>) -> Vec<Key> {
    let budgets = caches.selecting::<PodDisruptionBudget>(namespace, labels);
    budgets.filter(|budget| selects(budget, labels)).map(|budget| Key::of(&**budget)).collect()
}

/// Returns whether a budget selects these labels. No selector matches nothing, an empty one matches everything.
fn selects(budget: &PodDisruptionBudget, labels: &BTreeMap<String, String>) -> bool {
    let selector = budget.spec.as_ref().and_then(|spec| spec.selector.as_ref());
    selector.is_some_and(|selector| selector::matches(selector, labels))
}

/// The inputs of a plan besides the budget.
pub struct BudgetView<'a> {
    /// The selected pods.
    pub pods: &'a [Arc<Pod>],
    /// True if `pods` is at least as new as the budget, so that no pod is missing.
    pub knows_all: bool,
    /// Returns UID and size of a pod's controller, or the reason why they are unknown.
    pub scale: &'a dyn Fn(&Pod) -> expected::Size,
}

/// Plans the status update of a budget.
pub fn plan(budget: &PodDisruptionBudget, view: &BudgetView<'_>, now: Timestamp) -> Plan {
    let mut plan = Plan::nothing();
    let old = budget.status.clone().unwrap_or_default();
    let disrupted = disrupted(budget, view, now, &mut plan);
    let status = match expected::desired(budget.spec.as_ref(), view) {
        Ok(desired) => {
            let healthy = view.pods.iter().filter(|pod| is_healthy(pod, &disrupted)).count();
            counted(budget, desired, i32::try_from(healthy).unwrap_or(i32::MAX), disrupted, now)
        }
        Err(error) => {
            mark::sometimes!("a budget cannot be computed");
            failed(budget, &error, now)
        }
    };
    if let Some(bare) = view.pods.iter().find(|pod| expected::needs_sizes(budget) && pod.controller().is_none()) {
        let advice = "set minAvailable to a number to count such pods";
        plan.warn(
            budget,
            "UnmanagedPods",
            format!("Pod {} has no controller, so it is not expected; {advice}", bare.name()),
        );
    }
    if normal(&status) == normal(&old) {
        return plan;
    }
    if view.pods.is_empty() {
        plan.note(budget, "NoPods", "No matching pods found");
    }
    if let Some(failed) = status.conditions.iter().flatten().find(|condition| condition.reason == "SyncFailed") {
        let text = format!("Failed to calculate the number of expected pods: {}", failed.message);
        plan.warn(budget, "CalculateExpectedPodCountFailed", text);
    }
    plan.writes.push(Write::update_status(&PodDisruptionBudget { status: Some(status), ..budget.clone() }));
    plan
}

/// Returns the evicted pods whose deletion is not seen yet, each with the time of its eviction.
fn disrupted(
    budget: &PodDisruptionBudget,
    view: &BudgetView<'_>,
    now: Timestamp,
    plan: &mut Plan,
) -> BTreeMap<String, Time> {
    let timeout = SignedDuration::try_from(deletion_timeout()).unwrap_or(SignedDuration::MAX);
    let mut kept = BTreeMap::new();
    let old = budget.status.as_ref().and_then(|status| status.disrupted_pods.as_ref());
    for (name, since) in old.into_iter().flatten() {
        let pod = view.pods.iter().find(|pod| pod.name() == name);
        let left = timeout - now.duration_since(since.0);
        match pod {
            // A stale cache may lack the pod, or have an earlier one of that name. Clocks differ, so the time proves
            // nothing.
            _ if !view.knows_all => {
                mark::sometimes!("a budget knows an evicted pod before the pod is seen");
                plan.requeue(STALE_CACHE_DELAY);
                kept.insert(name.clone(), since.clone());
            }
            None => {}
            Some(pod) if pod.is_terminating() => {}
            Some(pod) if !left.is_positive() => {
                mark::sometimes!("an evicted pod was not deleted");
                let budget = format!("{}/{}", budget.namespace(), budget.name());
                plan.warn(
                    &**pod,
                    "NotDeleted",
                    format!("Pod was expected by PDB {budget} to be deleted but it wasn't"),
                );
            }
            // The clock that wrote the time may have been ahead, so never wait longer than the timeout.
            Some(_) => {
                plan.requeue(Duration::try_from(left).unwrap_or(Duration::ZERO).min(deletion_timeout()));
                kept.insert(name.clone(), since.clone());
            }
        }
    }
    kept
}

fn is_healthy(pod: &Pod, disrupted: &BTreeMap<String, Time>) -> bool {
    !pod.is_terminating() && !disrupted.contains_key(pod.name()) && pod::is_ready(pod)
}

fn counted(
    budget: &PodDisruptionBudget,
    expected::Desired { expected, desired }: expected::Desired,
    healthy: i32,
    disrupted: BTreeMap<String, Time>,
    now: Timestamp,
) -> PodDisruptionBudgetStatus {
    // A budget without pods allows no disruption, so that the first pods are protected before they are counted.
    let allowed = if expected > 0 { healthy.saturating_sub(desired).max(0) } else { 0 };
    let (truth, reason) = if allowed > 0 { ("True", "SufficientPods") } else { ("False", "InsufficientPods") };
    let generation = budget.generation();
    PodDisruptionBudgetStatus {
        conditions: Some(with_condition(budget, truth, reason, "", Some(generation), now)),
        current_healthy: Some(healthy),
        desired_healthy: Some(desired),
        disrupted_pods: (!disrupted.is_empty()).then_some(disrupted),
        disruptions_allowed: Some(allowed),
        expected_pods: Some(expected),
        observed_generation: Some(generation),
    }
}

/// Returns the status for a budget that cannot be computed: it allows no disruption and changes nothing else.
fn failed(budget: &PodDisruptionBudget, error: &str, now: Timestamp) -> PodDisruptionBudgetStatus {
    let old = budget.status.clone().unwrap_or_default();
    let conditions = with_condition(budget, "False", "SyncFailed", error, old.observed_generation, now);
    PodDisruptionBudgetStatus { disruptions_allowed: Some(0), conditions: Some(conditions), ..old }
}

/// Sets a condition of the budget. Its transition time changes only with its status.
fn with_condition(
    budget: &PodDisruptionBudget,
    status: &str,
    reason: &str,
    message: &str,
    observed_generation: Option<i64>,
    now: Timestamp,
) -> Vec<Condition> {
    let old = budget.status.as_ref().and_then(|status| status.conditions.clone()).unwrap_or_default();
    let same = old.iter().find(|condition| condition.type_ == DISRUPTION_ALLOWED && condition.status == status);
    let condition = Condition {
        type_: DISRUPTION_ALLOWED.to_owned(),
        status: status.to_owned(),
        reason: reason.to_owned(),
        message: message.to_owned(),
        observed_generation,
        last_transition_time: same.map_or_else(|| seconds(now), |same| same.last_transition_time.clone()),
    };
    let others = old.into_iter().filter(|condition| condition.type_ != DISRUPTION_ALLOWED);
    others.chain([condition]).collect()
}

/// Returns the status in a normal form, in which empty fields are absent.
fn normal(status: &PodDisruptionBudgetStatus) -> PodDisruptionBudgetStatus {
    let mut status = status.clone();
    status.disrupted_pods.take_if(|pods| pods.is_empty());
    for condition in status.conditions.iter_mut().flatten() {
        condition.observed_generation.take_if(|generation| *generation == 0);
    }
    status.observed_generation.take_if(|generation| *generation == 0);
    status
}
