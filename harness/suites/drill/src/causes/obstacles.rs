//! Explains why a workload is incomplete or blocks a drain, from the scheduler's reasons, statuses and Events.

use super::manifests;
use crate::application::Mistake;
use crate::course::{Cause, Defect};
use crate::outcome::{Violation, Weakness};
use crate::state::{MAX_WAIT, Replica, State};
use crate::workload::containers::{Version, without_command};
use crate::workload::{Kind, Workload};
use api::core::v1::{Event, PersistentVolume, PersistentVolumeClaim, Pod};
use api::{ObjectExt, volume};
use client::Caches;
use controllers::pod;
use std::collections::{BTreeMap, BTreeSet};
use why::evidence::{clause, is_multi_attach, refusal_reason, scheduler_reason, toleration, undeclared_probe_port};

/// The status with which a budget refuses an eviction.
const TOO_MANY_REQUESTS: u16 = 429;

/// Explains why a workload's pod does not leave a drained node.
pub(crate) fn of_refusal(
    state: &State,
    index: usize,
    refusal: Option<&client::Error>,
    obstacles: &BTreeMap<usize, Cause>,
) -> Cause {
    let model = &state.model;
    let cause = |weakness, text| Cause { workload: index, weakness, text };
    let Some(error) = refusal else {
        return cause(Weakness::Other, "its evicted pod is never removed; check its finalizers".to_owned());
    };
    let detail = error.status().and_then(|status| status.details.causes.as_ref()?.first()?.message.clone());
    let message = clause(&detail.unwrap_or_else(|| error.to_string()));
    let budget = match model.workloads[index].budgets.as_slice() {
        [first, second, ..] => {
            let text =
                format!("budgets {} and {} both select its pods, which forbids evictions", first.name, second.name);
            return cause(Weakness::OverlappingBudgets, text);
        }
        [budget] if error.code() == TOO_MANY_REQUESTS => budget,
        _ => {
            let other = || cause(Weakness::Other, format!("its eviction is refused ({message})"));
            return of_webhook(state, "its eviction is refused").unwrap_or_else(other);
        }
    };
    let selected = || (0..model.workloads.len()).filter(|it| model.workloads[*it].budgets.contains(budget));
    let has_no_scale = |index: &usize| {
        matches!(model.workloads[*index].kind, Kind::Job | Kind::DaemonSet)
            && state.replicas().any(|it| it.workload == *index)
    };
    if let Some(workload) =
        selected().find(has_no_scale).filter(|_| !model.budget_spec(budget)["minAvailable"].is_u64())
    {
        let text = format!(
            "budget {} also selects the pods of {}, which has no scale, so it allows no eviction while they exist",
            budget.name, model.workloads[workload].subject
        );
        return Cause { workload, weakness: Weakness::SharedLabels, text };
    }
    match selected().find_map(|it| obstacles.get(&it)) {
        Some(obstacle) => {
            let text = format!("budget {} waits for a new pod, but {}", budget.name, obstacle.text);
            Cause { text, ..obstacle.clone() }
        }
        None => cause(Weakness::TightBudget, format!("budget {} allows no eviction ({message})", budget.name)),
    }
}

/// Blames `effect` on the webhook that last refused a request, if it is still down.
pub(crate) fn of_webhook(state: &State, effect: &str) -> Option<Cause> {
    let (service, webhook) = state.failing_webhook.as_ref()?;
    let mut endpoints = state.traffic.routings[*service].lagged.iter().flat_map(|it| state.traffic.serving(it));
    let has_pods = endpoints.any(|it| state.is_active(&it.pod_uid)) && state.model.is_scenario;
    let service = &state.model.services[*service];
    if let Some(cause) = manifests::missing_webhook_port(&state.model, service) {
        return Some(Cause { text: format!("{effect}, because {}", cause.text), ..cause });
    }
    let lack = if has_pods { "does not serve its port" } else { "has no ready endpoint" };
    let text = format!("{effect}, because webhook {webhook} has failurePolicy Fail and {} {lack}", service.subject);
    Some(Cause { workload: *service.workloads.first()?, weakness: Weakness::Webhook, text })
}

/// Returns a warning for each webhook that would never return if all of its pods were gone at once.
pub(crate) fn of_circular_webhooks(state: &State) -> impl Iterator<Item = Defect> {
    state.self_admitted.iter().map(|(&workload, webhook)| {
        let text = format!("its pods need their own webhook {webhook}, so they cannot return once all are gone");
        Defect::new(workload, Violation::Suspect, Cause { workload, weakness: Weakness::Webhook, text })
    })
}

/// The state of a cluster in which nothing changes any more.
pub(crate) struct Evidence<'a> {
    pub state: &'a State,
    pub caches: &'a Caches,
    pub warnings: &'a [Event],
}

impl Evidence<'_> {
    /// Returns the cause for each of the `incomplete` workloads.
    pub(crate) fn obstacles(&self, incomplete: Vec<usize>) -> BTreeMap<usize, Cause> {
        incomplete.into_iter().map(|workload| (workload, self.obstacle(workload))).collect()
    }

    fn obstacle(&self, index: usize) -> Cause {
        let workload = &self.state.model.workloads[index];
        if let Some(text) = manifests::invalid_image(workload) {
            return Cause { workload: index, weakness: Weakness::InvalidImage, text };
        }
        // The manifests tell why an object is absent, and the cluster only that it is.
        let is_own = |it: &&Mistake| {
            (it.weakness, it.violation, &it.subject) == (Weakness::Hook, Violation::CannotStart, &workload.subject)
        };
        let mistake = self.state.model.application.mistakes.iter().find(is_own);
        let waiting = self.state.replicas().filter(|it| it.workload == index && !it.counts);
        let found = waiting.filter_map(|replica| self.of_pod(workload, replica)).min();
        let (weakness, text) = found.unwrap_or_else(|| self.of_missing_pods(index));
        if let Some(mistake) =
            mistake.filter(|_| matches!(weakness, Weakness::Admission | Weakness::Volume | Weakness::Other))
        {
            let text = format!("pods of {} cannot start, since {}", workload.subject.name, mistake.text);
            return Cause { workload: index, weakness: Weakness::Hook, text };
        }
        let effect = format!("pods of {} cannot be created or started", workload.subject.name);
        let is_unexplained = weakness == Weakness::Other && self.state.traffic.down.is_empty();
        let webhook = of_webhook(self.state, &effect).filter(|_| is_unexplained || weakness == Weakness::Admission);
        webhook.unwrap_or(Cause { workload: index, weakness, text })
    }

    fn of_pod(&self, workload: &Workload, replica: &Replica) -> Option<(Weakness, String)> {
        let pod = &*replica.pod;
        let keeps_name = matches!(workload.kind, Kind::StatefulSet | Kind::Pod);
        // Generated names differ between runs, and would make one cause look like many.
        let name = if keeps_name { pod.name().to_owned() } else { format!("a pod of {}", workload.subject.name) };
        let is_lost = self.state.traffic.down.contains(pod::node(pod));
        if (pod.is_terminating() && workload.kind != Kind::StatefulSet) || (is_lost && workload.kind == Kind::DaemonSet)
        {
            return None;
        }
        let status = pod.status.as_ref()?;
        Some(if let Some(place) = self.lost_volume(pod) {
            (Weakness::Volume, format!("{name} cannot leave {place}: its volume is there"))
        } else if is_lost && pod.is_terminating() {
            (
                Weakness::Other,
                format!("{name} is not replaced until its lost Node is deleted or tainted out-of-service"),
            )
        } else if is_lost && toleration(pod).is_none_or(|time| time >= MAX_WAIT) {
            (Weakness::Toleration, format!("{name} tolerates its unreachable node, so it is not replaced"))
        } else if is_lost {
            (Weakness::Other, format!("{name} is not evicted, because too many nodes are unreachable"))
        } else if let Some(reason) = scheduler_reason(pod) {
            (weakness_in(&reason), format!("{name} cannot be scheduled ({reason})"))
        } else if let Some(message) = status.message.as_ref().filter(|_| api::pod::is_terminal(pod)) {
            (Weakness::Other, format!("{name} has failed ({})", clause(message)))
        } else if workload.kind == Kind::Pod && api::pod::is_terminal(pod) {
            (Weakness::Other, format!("{name} has ended, and no controller replaces it"))
        } else if replica.version == Version::Broken && workload.kind == Kind::StatefulSet {
            let text =
                format!("{name} keeps its broken version after the rollback, until someone deletes it (OrderedReady)");
            (Weakness::OrderedRollback, text)
        } else if let Some(text) = undeclared_probe_port(&workload.at(replica.version).pod) {
            (Weakness::ProbePort, text)
        } else if let Some(service) = self.state.traffic.missed_need(pod.uid()) {
            (
                Weakness::Other,
                format!(
                    "{name} is not ready, because it does not reach {}",
                    self.state.model.services[service].subject
                ),
            )
        } else if pod::restarts(pod) != (0, 0) && workload.is_passing() {
            (Weakness::Hook, format!("{name} has the restartPolicy Always, so Helm waits for its end in vain"))
        } else if pod::restarts(pod) != (0, 0)
            && (self.state.model.application.runs_code || self.state.traffic.has_served(pod.uid()))
        {
            (Weakness::Other, format!("{name} has restarted, and is not ready{}", self.last_warning(pod)))
        } else if pod::restarts(pod) != (0, 0) {
            let seconds = workload.timing.start_seconds;
            (
                Weakness::ImpatientProbe,
                format!("a liveness or startup probe kills {name} within its start time of {seconds} s"),
            )
        } else {
            self.of_waiting_pod(pod, &name)
        })
    }

    /// Returns the last warning about a pod in parentheses, after a space, or nothing.
    fn last_warning(&self, pod: &Pod) -> String {
        let mut own = self.warnings.iter().filter(|it| it.involved_object.uid.as_deref() == Some(pod.uid()));
        let message = own.rfind(|it| it.reason.as_deref() != Some("BackOff")).and_then(|it| it.message.as_deref());
        message.map(|it| format!(" ({})", clause(without_command(it)))).unwrap_or_default()
    }

    fn of_waiting_pod(&self, pod: &Pod, name: &str) -> (Weakness, String) {
        let own = self.warnings.iter().filter(|it| it.involved_object.uid.as_deref() == Some(pod.uid()));
        let messages: Vec<_> = own.filter_map(|it| it.message.as_deref()).collect();
        if messages.iter().any(|message| is_multi_attach(message)) {
            let (weakness, holder) = if self.state.traffic.down.is_empty() {
                (Weakness::MultiAttach, "another node")
            } else {
                (Weakness::Volume, "a lost Node, until that is deleted or tainted out-of-service")
            };
            let text =
                format!("{name} waits for a ReadWriteOnce volume that is attached to {holder} (Multi-Attach error)");
            return (weakness, text);
        }
        let condition = pod::condition(pod, "Ready").and_then(|it| it.message.as_deref());
        let message = messages.last().copied().or(condition).unwrap_or(api::pod::phase(pod));
        (Weakness::Other, format!("{name} does not become ready ({})", clause(message)))
    }

    /// Returns the place of a pod's volume, if all nodes that reach it are down.
    fn lost_volume(&self, pod: &Pod) -> Option<String> {
        let all = &self.state.model.application.nodes;
        volume::claims_of(pod).find_map(|(_, claim)| {
            let claim = self.caches.get::<PersistentVolumeClaim>(pod.namespace(), &claim)?;
            let reach = volume::nodes_of(self.caches.get::<PersistentVolume>("", volume::bound_volume(claim)?)?);
            let (near, far): (Vec<_>, Vec<_>) = all.iter().partition(|it| reach.matches(&it.name, &it.labels));
            let first = near.first().filter(|_| near.iter().all(|it| self.state.traffic.down.contains(&it.name)))?;
            let elsewhere: BTreeSet<_> = far.iter().filter_map(|it| it.zone()).collect();
            let zone = first.zone().filter(|zone| !elsewhere.contains(zone));
            Some(zone.map_or_else(|| format!("node {}", first.name), |zone| format!("zone {zone}")))
        })
    }

    fn of_missing_pods(&self, index: usize) -> (Weakness, String) {
        let workload = &self.state.model.workloads[index];
        let subject = &workload.subject;
        let changed = self.state.model.application.later.iter().flatten().rfind(|it| it.is(subject));
        let is_paused = changed.unwrap_or(&workload.manifest).object["spec"]["paused"] == true;
        let is_refusal = |event: &&Event| {
            let name = event.involved_object.name.as_deref().unwrap_or_default();
            // A Deployment's ReplicaSets have its name and a hash.
            let owner = name.rsplit_once('-').filter(|_| workload.kind == Kind::Deployment).map_or(name, |it| it.0);
            event.reason.as_deref() == Some("FailedCreate")
                && event.namespace() == subject.namespace
                && owner == subject.name
        };
        match self.warnings.iter().rfind(is_refusal).and_then(|event| event.message.as_deref()) {
            Some(message) => {
                (Weakness::Admission, format!("new pods of {} are refused ({})", subject.name, refusal_reason(message)))
            }
            None if workload.kind == Kind::Pod => (Weakness::Other, format!("no controller replaces {subject}")),
            None if self.state.gone.contains(&index) => (Weakness::Other, format!("{subject} no longer exists")),
            None if is_paused => (Weakness::Other, format!("{subject} is paused")),
            None => (Weakness::Other, format!("the controller of {subject} creates no further pods")),
        }
    }
}

fn weakness_in(scheduler_reason: &str) -> Weakness {
    let has = |words: &[&str]| words.iter().any(|word| scheduler_reason.contains(word));
    if has(&["Insufficient", "Too many pods"]) {
        Weakness::Capacity
    } else if has(&["anti-affinity", "free ports"]) {
        Weakness::Exclusion
    } else if has(&["topology spread"]) {
        Weakness::Skew
    } else if has(&["volume", "Volume"]) {
        Weakness::Volume
    } else {
        Weakness::Other
    }
}
