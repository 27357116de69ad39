//! Explains losses and standstills from the placement, the scheduler's reasons, refused evictions, statuses and Events.

use crate::observer::{Observer, Replica};
use crate::workload::{Kind, Model, Workload};
use api::core::v1::{Event, PersistentVolume, PersistentVolumeClaim, Pod, Taint};
use api::{ObjectExt, volume};
use client::Caches;
use controllers::pod;
use std::collections::BTreeSet;
use std::time::Duration;

#[derive(Clone, Debug)]
pub(crate) struct Cause {
    pub workload: usize,
    pub weakness: Weakness,
    /// A clause without a full stop.
    pub text: String,
}

/// The kinds of cause, in the order in which findings are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Weakness {
    SingleReplica,
    /// Too many replicas are on one node or in one zone.
    Colocation,
    Strategy,
    NoReadinessProbe,
    /// A budget is missing, or allows too many evictions.
    LooseBudget,
    TightBudget,
    Capacity,
    /// Other pods keep a pod from every node, by affinity or host ports.
    Exclusion,
    /// A spread constraint keeps a pod from every node.
    Skew,
    /// The API server refuses new pods, for example by a quota.
    Admission,
    ImpatientProbe,
    /// Pods stay bound to a lost node.
    Toleration,
    Volume,
    Other,
}

/// The kinds of action that take pods away.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Disruption {
    Node,
    Zone,
    Drain,
    Rollout,
    Deletion,
}

/// Explains why a subject has just lost pods of a workload.
pub(crate) fn of_loss(observer: &Observer, index: usize, subject: usize) -> Option<Cause> {
    let (workload, replicas) = (&observer.model.workloads[index], observer.courses[index].replicas);
    let (name, disruption) = (&workload.subject, observer.disruption?);
    let is_premature =
        |it: &Replica| it.workload == index && !it.counts && pod::is_ready(&it.pod) && pod::is_active(&it.pod);
    let is_unprobed = !workload.is_probed() && observer.replicas().any(is_premature);
    let unprobed = || {
        (
            Weakness::NoReadinessProbe,
            format!("{name} has no readiness probe, so new pods count as ready before they serve"),
        )
    };
    let (weakness, text) = match disruption {
        _ if observer.preempted.contains(&index) => {
            (Weakness::Capacity, format!("pods of {name} were preempted to make room for pods of higher priority"))
        }
        _ if workload.kind == Kind::Pod => {
            (Weakness::SingleReplica, format!("{name} is a single pod without a controller"))
        }
        _ if replicas > 1 && observer.courses[subject].replicas == 1 => {
            (Weakness::Other, format!("it selects only one pod of {name}"))
        }
        Disruption::Rollout if workload.strategy()["type"] == "Recreate" => (
            Weakness::Strategy,
            format!("{name} has the strategy Recreate, which stops all pods before it starts new ones"),
        ),
        Disruption::Rollout if is_unprobed => unprobed(),
        Disruption::Rollout if replicas > 1 || workload.kind == Kind::Deployment => {
            let set = &workload.strategy()["rollingUpdate"]["maxUnavailable"];
            let limit = if set.is_null() { "the default".to_owned() } else { set.to_string().replace('"', "") };
            (
                Weakness::Strategy,
                format!("maxUnavailable of {name} ({limit}) lets a rollout stop too many pods at once"),
            )
        }
        _ if replicas == 1 => (Weakness::SingleReplica, format!("{name} has only one replica")),
        Disruption::Node => (Weakness::Colocation, colocation(observer, index, "on one node")),
        Disruption::Zone => (Weakness::Colocation, colocation(observer, index, "in one zone")),
        Disruption::Drain => match workload.budgets.first() {
            None => (
                Weakness::LooseBudget,
                format!("{name} has no PodDisruptionBudget, so evictions do not wait for new pods"),
            ),
            Some(_) if is_unprobed => unprobed(),
            Some(budget) => {
                (Weakness::LooseBudget, format!("budget {} allows too many evictions at once", budget.name))
            }
        },
        Disruption::Rollout | Disruption::Deletion => (Weakness::Other, format!("{name} has no replica to spare")),
    };
    Some(Cause { workload: index, weakness, text })
}

fn colocation(observer: &Observer, index: usize, place: &str) -> String {
    let (workload, replicas) = (&observer.model.workloads[index], observer.courses[index].replicas as usize);
    let is_lost =
        |it: &&Replica| it.workload == index && pod::is_active(&it.pod) && observer.down.contains(pod::node(&it.pod));
    let (name, lost) = (&workload.subject, observer.replicas().filter(is_lost).count());
    let is_pinned = observer.model.nodes_for(workload).iter().all(|node| observer.down.contains(&node.name));
    let pinned = if is_pinned { " (the only one that its node selection allows)" } else { "" };
    match lost {
        1 => format!("1 of {replicas} replicas of {name} was {place}"),
        _ if lost < replicas => format!("{lost} of {replicas} replicas of {name} were {place}"),
        2 => format!("both replicas of {name} were {place}{pinned}"),
        _ => format!("all {lost} replicas of {name} were {place}{pinned}"),
    }
}

/// Explains why a workload's pod does not leave a drained node.
pub(crate) fn of_refusal(model: &Model, index: usize, refusal: Option<&client::Error>, obstacles: &[Cause]) -> Cause {
    let budgets = &model.workloads[index].budgets;
    let shares_budget = |it: &&Cause| model.workloads[it.workload].budgets.iter().any(|it| budgets.contains(it));
    let message = refusal.map(|error| {
        let cause = error.status().and_then(|status| status.details.causes.as_ref()?.first()?.message.clone());
        clause(&cause.unwrap_or_else(|| error.to_string()))
    });
    let (weakness, text) = match (message, budgets.as_slice(), obstacles.iter().find(shares_budget)) {
        (None, _, _) => (Weakness::Other, "its evicted pod is never removed; check its finalizers".to_owned()),
        (Some(_), [budget], Some(obstacle)) => {
            (obstacle.weakness, format!("budget {} waits for a new pod, but {}", budget.name, obstacle.text))
        }
        (Some(message), [budget], None) => {
            (Weakness::TightBudget, format!("budget {} allows no eviction ({message})", budget.name))
        }
        (Some(message), _, _) => (Weakness::Other, format!("its eviction is refused ({message})")),
    };
    Cause { workload: index, weakness, text }
}

/// The state of a cluster in which nothing changes any more.
pub(crate) struct Evidence<'a> {
    pub observer: &'a Observer,
    pub caches: &'a Caches,
    pub warnings: &'a [Event],
}

impl Evidence<'_> {
    /// Explains why a workload is not complete.
    pub(crate) fn obstacle(&self, index: usize) -> Cause {
        let workload = &self.observer.model.workloads[index];
        let waiting = self.observer.replicas().filter(|it| it.workload == index && !it.counts);
        let found = waiting.filter_map(|replica| self.of_pod(workload, replica)).min();
        let (weakness, text) = found.unwrap_or_else(|| self.of_missing_pods(workload));
        Cause { workload: index, weakness, text }
    }

    fn of_pod(&self, workload: &Workload, replica: &Replica) -> Option<(Weakness, String)> {
        let pod = &*replica.pod;
        let keeps_name = matches!(workload.kind, Kind::StatefulSet | Kind::Pod);
        // Generated names differ between runs, and would make one cause look like many.
        let name = if keeps_name { pod.name().to_owned() } else { format!("a pod of {}", workload.subject.name) };
        let is_lost = self.observer.down.contains(pod::node(pod));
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
        } else if is_lost && toleration(pod).is_none_or(|time| time >= crate::observer::MAX_PATIENCE) {
            (Weakness::Toleration, format!("{name} tolerates its unreachable node, so it is not replaced"))
        } else if is_lost {
            (Weakness::Other, format!("{name} is not evicted, because too many nodes are unreachable"))
        } else if let Some(reason) = scheduler_reason(pod) {
            (weakness_in(&reason), format!("{name} cannot be scheduled ({reason})"))
        } else if let Some(message) = status.message.as_ref().filter(|_| api::pod::is_terminal(pod)) {
            (Weakness::Other, format!("{name} has failed ({})", clause(message)))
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

    fn of_waiting_pod(&self, pod: &Pod, name: &str) -> (Weakness, String) {
        let own = self.warnings.iter().filter(|it| it.involved_object.uid.as_deref() == Some(pod.uid()));
        let messages: Vec<_> = own.filter_map(|it| it.message.as_deref()).collect();
        if messages.iter().any(|message| message.contains("Multi-Attach")) {
            let holder = if self.observer.down.is_empty() {
                "another node"
            } else {
                "a lost Node, until that is deleted or tainted out-of-service"
            };
            let text =
                format!("{name} waits for a ReadWriteOnce volume that is attached to {holder} (Multi-Attach error)");
            return (Weakness::Volume, text);
        }
        let condition = pod::condition(pod, "Ready").and_then(|it| it.message.as_deref());
        let message = messages.last().copied().or(condition).unwrap_or(api::pod::phase(pod));
        (Weakness::Other, format!("{name} does not become ready ({})", clause(message)))
    }

    /// Returns the place of a pod's volume, if all nodes that reach it are down.
    fn lost_volume(&self, pod: &Pod) -> Option<String> {
        let all = &self.observer.model.application.nodes;
        volume::claims_of(pod).find_map(|(_, claim)| {
            let claim = self.caches.get::<PersistentVolumeClaim>(pod.namespace(), &claim)?;
            let reach = volume::nodes_of(self.caches.get::<PersistentVolume>("", volume::bound_volume(claim)?)?);
            let (near, far): (Vec<_>, Vec<_>) = all.iter().partition(|it| reach.matches(&it.name, &it.labels));
            let first = near.first().filter(|_| near.iter().all(|it| self.observer.down.contains(&it.name)))?;
            let elsewhere: BTreeSet<_> = far.iter().filter_map(|it| it.zone()).collect();
            let zone = first.zone().filter(|zone| !elsewhere.contains(zone));
            Some(zone.map_or_else(|| format!("node {}", first.name), |zone| format!("zone {zone}")))
        })
    }

    fn of_missing_pods(&self, workload: &Workload) -> (Weakness, String) {
        let subject = &workload.subject;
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
                let reason = message.split_once("is forbidden: ").map_or(message, |(_, reason)| reason);
                (Weakness::Admission, format!("new pods of {} are refused ({})", subject.name, clause(reason)))
            }
            None if workload.kind == Kind::Pod => (Weakness::Other, format!("no controller replaces {subject}")),
            None if workload.spec()["paused"] == true => (Weakness::Other, format!("{subject} is paused")),
            None => (Weakness::Other, format!("the controller of {subject} creates no further pods")),
        }
    }
}

/// Returns the scheduler's reasons for a pod that fits nowhere, without those of its attempt to preempt.
pub(crate) fn scheduler_reason(pod: &Pod) -> Option<String> {
    let message = pod::condition(pod, "PodScheduled").filter(|it| it.status == "False")?.message.as_deref()?;
    message.split(". ").next().map(clause)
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

/// Returns the time for which a pod stays on an unreachable node, or `None` for no limit.
pub(crate) fn toleration(pod: &Pod) -> Option<Duration> {
    let taint = Taint { key: "node.kubernetes.io/unreachable".into(), effect: "NoExecute".into(), ..Taint::default() };
    let matching = pod.spec.as_ref()?.tolerations.iter().flatten().find(|it| api::matching::tolerates(it, &taint));
    let seconds = matching.map_or(Some(0), |it| it.toleration_seconds)?;
    Some(Duration::from_secs(seconds.max(0).unsigned_abs()))
}

fn clause(message: &str) -> String {
    message.trim_end_matches(['.', ' ']).to_owned()
}
