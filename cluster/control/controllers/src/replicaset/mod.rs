//! ReplicaSet and ReplicationController: keep the wanted number of pods of a template. Upstream's `replica_set`
//! controller, which runs both kinds as well.
//!
//! ```text
//! pods ──claim──▶ own active pods ──▶ too few: create ─┐
//!                                └──▶ too many: rank, delete the first ─┴──▶ Plan (status first)
//! ```
//!
//! **Invariant:** there are never more pods than wanted, even after crashes (`converges_without_ever_overshooting`). A
//! plan creates only the pods that are missing in the versions that it read, and the next plan sees its pods.
//!
//! The status is written first. That update succeeds only for the version that was read, so the plan stops before it
//! creates anything if the set has been scaled since. It also makes sure that the status is right if all creates are
//! refused.

mod kind;
mod rank;
mod status;
#[cfg(test)]
mod tests;

pub use kind::{Counts, Replicated};
pub use rank::OnNode;

use crate::name::Names;
use crate::pod::burst;
use crate::refusal::Failure;
use crate::{owner, pace, pod};
use api::apps::v1::ReplicaSet;
use api::core::v1::{Pod, ReplicationController};
use api::{ObjectExt, Status, Timestamp};
use client::{Caches, Controller, Key, Now, Plan, Watch, Write};
use std::collections::BTreeMap;
use std::marker::PhantomData;
use std::sync::Arc;

/// Creates the controller of ReplicaSets.
pub fn replicasets() -> impl Controller {
    Sets::<ReplicaSet> { name: "replicaset-controller", failures: BTreeMap::new(), on_node, kind: PhantomData }
}

/// Creates the controller of ReplicationControllers.
pub fn replication_controllers() -> impl Controller {
    let on_node = |_: &Caches, _: &ReplicationController| OnNode::new();
    Sets::<ReplicationController> {
        name: "replication-controller",
        failures: BTreeMap::new(),
        on_node,
        kind: PhantomData,
    }
}

struct Sets<S> {
    name: &'static str,
    /// The creates and deletes that the API server refused, kept until the key is reconciled and they are reported in a
    /// condition and an Event. If an entry is lost, those wait for the next refusal. Bounded by the number of sets,
    /// since reconciling a key removes its entry.
    failures: BTreeMap<Key, Failure>,
    on_node: fn(&Caches, &S) -> OnNode,
    kind: PhantomData<fn() -> S>,
}

impl<S: Replicated> Controller for Sets<S> {
    fn name(&self) -> &'static str {
        self.name
    }

    fn watches(&self) -> Vec<Watch> {
        let of_pod =
            |caches: &Caches, pod: &Pod| owner::keys::<Pod, S>(caches, pod, |set, pod| set.selects(pod.labels()));
        vec![Watch::own::<S>(), Watch::map::<Pod>(of_pod)]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let failure = self.failures.remove(key);
        let Some(set) = caches.get::<S>(&key.namespace, &key.name) else { return Plan::nothing() };
        reconcile(caches, &**set, &|| (self.on_node)(caches, set), failure, now.wall)
    }

    fn refused(&mut self, key: &Key, write: &Write, status: &Status) {
        let Some(failure) = Failure::of(write, status) else { return };
        mark::sometimes!("a pod of a set was refused");
        self.failures.insert(key.clone(), failure);
    }
}

fn reconcile<S: Replicated>(
    caches: &Caches,
    set: &S,
    on_node: &dyn Fn() -> OnNode,
    failure: Option<Failure>,
    now: Timestamp,
) -> Plan {
    let claims = owner::claim(caches, set, pod::is_active, |pod: &Pod| set.selects(pod.labels()));
    let terminating = caches.controlled::<Pod>(set.uid()).filter(|pod| {
        pod.namespace() == set.namespace()
            && pod.is_terminating()
            && !pod::is_terminal(pod)
            && set.selects(pod.labels())
    });
    let view = ReplicaSetView { active: claims.own, terminating: terminating.count(), on_node, failure, caches };
    let rest = plan(set, &view, now);
    let writes = claims.writes.into_iter().chain(rest.writes).collect();
    Plan { writes, ..rest }
}

/// The inputs of a plan besides the set.
pub struct ReplicaSetView<'a> {
    /// Its active pods.
    pub active: Vec<Arc<Pod>>,
    /// Number of its pods that are being deleted.
    pub terminating: usize,
    /// Returns the active pods per node of this set and its siblings. Called only to choose between pods.
    pub on_node: &'a dyn Fn() -> OnNode,
    /// The last refused create or delete.
    pub failure: Option<Failure>,
    pub caches: &'a Caches,
}

/// Plans the next step for a set.
pub fn plan<S: Replicated>(set: &S, view: &ReplicaSetView<'_>, now: Timestamp) -> Plan {
    let mut plan = Plan::nothing();
    if let Some(failure) = &view.failure {
        // This plan may be refused as well, for instance by a quota, and the next one does not know of the failure.
        plan.saw_failure(set, failure.reason, failure.message.clone());
    }
    let counts = status::counts(set, &view.active, view.terminating, view.failure.as_ref(), now);
    if counts != set.counts() {
        plan.writes.push(Write::update_status(&set.with_counts(counts)));
    }
    pod::requeue_when_available(&view.active, set.min_ready_seconds(), now, &mut plan);
    // A set that is being deleted leaves its pods to the garbage collector.
    if !set.is_terminating() {
        scale(set, view, now, &mut plan);
    }
    plan
}

fn scale<S: Replicated>(set: &S, view: &ReplicaSetView<'_>, now: Timestamp, plan: &mut Plan) {
    let wanted = usize::try_from(set.replicas()).unwrap_or(0);
    let have = view.active.len();
    if have < wanted && !pace::awaits_backoff(view.caches, set, wanted, now, plan) {
        let room = pace::room_for_pods(view.caches, set, now, plan);
        create(set, view, (wanted - have).min(room), plan);
    }
    if have > wanted {
        for pod in rank::first(&view.active, &(view.on_node)(), now, (have - wanted).min(burst())) {
            plan.writes.push(Write::delete_replica(&pod).independent());
            plan.note(set, "SuccessfulDelete", format!("Deleted pod: {}", pod.name()));
        }
    }
}

fn create<S: Replicated>(set: &S, view: &ReplicaSetView<'_>, count: usize, plan: &mut Plan) {
    let Some(template) = set.template() else {
        plan.warn(set, "FailedCreate", "Error creating: unable to create pods, no template");
        plan.wait("it has no pod template");
        return;
    };
    let mut names = Names::new(set.name(), set.uid(), view.caches.revision(Pod::resource()));
    for _ in 0..count {
        let mut pod = pod::from_template(template, set.namespace());
        names.assign(&mut pod.metadata, |name| view.caches.get::<Pod>(set.namespace(), name).is_some());
        pod.metadata.owner_references = Some(vec![set.controller_ref()]);
        plan.note(set, "SuccessfulCreate", format!("Created pod: {}", pod.name()));
        plan.writes.push(Write::create(&pod).independent());
    }
}

/// Returns the active pods per node of all ReplicaSets of the same Deployment, so that scaling down one of them first
/// deletes pods on nodes that have more of them. A ReplicaSet without a controller gets no counts at all, as upstream.
fn on_node(caches: &Caches, set: &ReplicaSet) -> OnNode {
    let mut on_node = OnNode::new();
    let Some(controller) = set.controller() else { return on_node };
    for relative in caches.controlled::<ReplicaSet>(&controller.uid) {
        for pod in caches.controlled::<Pod>(relative.uid()).filter(|pod| pod::is_active(pod)) {
            *on_node.entry(pod::node(pod).to_owned()).or_default() += 1;
        }
    }
    on_node
}
