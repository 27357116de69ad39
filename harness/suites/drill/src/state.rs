//! The pods, routes and measurements of a run at one instant. The observer keeps them, and the causes read them.

use crate::course::Course;
use crate::traffic::{ANY_PORT, Traffic};
use crate::workload::Model;
use crate::workload::containers::Version;
use api::ObjectExt;
use api::core::v1::{PersistentVolumeClaim, Pod};
use controllers::pod;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Maximum wait for the next step of any pod. Anything slower counts as never.
pub(crate) const MAX_WAIT: Duration = Duration::from_secs(2 * 3_600);

pub(crate) struct State {
    pub model: Arc<Model>,
    pub traffic: Traffic,
    /// By subject.
    pub courses: Vec<Course>,
    /// The latest action of the drill.
    pub disruption: Option<Disruption>,
    /// Workloads of which the scheduler has preempted a pod, and that have not healed since.
    pub preempted: BTreeSet<usize>,
    /// The subjects of a scenario whose objects have been deleted.
    pub gone: BTreeSet<usize>,
    /// The Service and the name of the webhook that last blocked a request, until it works again.
    pub failing_webhook: Option<(usize, String)>,
    /// The workloads that serve a webhook without which their own pods cannot be created, with its name.
    pub self_admitted: BTreeMap<usize, String>,
    /// By UID.
    pub replicas: BTreeMap<String, Replica>,
    /// By UID.
    pub claims: BTreeMap<String, Arc<PersistentVolumeClaim>>,
    /// The claims that had data when the measurement began.
    pub held: Vec<Held>,
}

/// A claim with data.
pub(crate) struct Held {
    pub claim: Arc<PersistentVolumeClaim>,
    /// The workload that mounts it.
    pub user: Option<usize>,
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

/// A pod of the application.
pub(crate) struct Replica {
    pub pod: Arc<Pod>,
    pub workload: usize,
    pub version: Version,
    pub counts: bool,
    /// True if a restart of its workload has to replace it.
    pub is_restarted: bool,
    pub stage: Stage,
}

/// The furthest point that a pod has reached. Only a later one is progress, so a crash loop is none.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Stage {
    Created,
    Unschedulable,
    Bound,
    Ready,
    Completed,
    Failed,
    Terminating,
}

impl State {
    pub(crate) fn replicas(&self) -> impl Iterator<Item = &Replica> {
        self.replicas.values()
    }

    /// Returns whether a pod exists, and is neither terminating nor finished.
    pub(crate) fn is_active(&self, uid: &str) -> bool {
        self.replicas.get(uid).is_some_and(|it| pod::is_active(&it.pod))
    }

    /// Returns whether a port of a Service leads to a pod that serves it, and is not terminating.
    pub(crate) fn serves(&self, service: usize, port: u16) -> bool {
        let routes = self.traffic.routings[service].lagged.iter().filter(|it| it.port == port || it.port == ANY_PORT);
        routes.flat_map(|it| self.traffic.serving(it)).any(|it| self.is_active(&it.pod_uid))
    }

    /// Returns the node of each pod that counts for a subject.
    pub(crate) fn nodes_of(&self, subject: usize) -> Vec<&str> {
        match subject.checked_sub(self.model.workloads.len()) {
            Some(service) => self.traffic.working_endpoints(service),
            None => {
                self.replicas().filter(|it| it.workload == subject && it.counts).map(|it| pod::node(&it.pod)).collect()
            }
        }
    }

    /// Returns the pods of a node with their workloads. The empty name gives those without a node.
    pub(crate) fn pods_on(&self, node: &str) -> Vec<(usize, Arc<Pod>)> {
        self.replicas().filter(|it| pod::node(&it.pod) == node).map(|it| (it.workload, it.pod.clone())).collect()
    }
}

/// Returns a pod's stage, and its description for the timeline.
pub(crate) fn stage(pod: &Pod) -> (Stage, String) {
    if pod.is_terminating() {
        let reason = disruption_reason(pod).map(|reason| format!(" ({reason})")).unwrap_or_default();
        (Stage::Terminating, format!("is terminating{reason}"))
    } else if api::pod::phase(pod) == "Succeeded" {
        (Stage::Completed, "has completed".to_owned())
    } else if api::pod::is_terminal(pod) {
        (Stage::Failed, "has failed".to_owned())
    } else if pod::is_ready(pod) {
        (Stage::Ready, "is ready".to_owned())
    } else if !pod::node(pod).is_empty() {
        (Stage::Bound, format!("is scheduled on {}", pod::node(pod)))
    } else if let Some(reason) = why::evidence::scheduler_reason(pod) {
        (Stage::Unschedulable, format!("cannot be scheduled: {reason}"))
    } else {
        (Stage::Created, String::new())
    }
}

pub(crate) fn is_preempted(pod: &Pod) -> bool {
    disruption_reason(pod) == Some("PreemptionByScheduler")
}

fn disruption_reason(pod: &Pod) -> Option<&str> {
    pod::condition(pod, "DisruptionTarget")?.reason.as_deref()
}
