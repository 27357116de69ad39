//! DaemonSet: one pod on each node that its template allows.
//!
//! ```text
//! revisions ─▶ pods by node ─▶ status ─▶ each node: create, or delete surplus pods ─▶ if nothing is left to do: update
//! ```
//!
//! The scheduler binds the pods: each has an affinity to its node alone.
//!
//! **Invariant:** a node has at most one active pod of a set, plus one of the old template during a surge (C24).

mod backoff;
mod nodes;
mod steps;
#[cfg(test)]
mod tests;

use crate::fields::{count, label, set_count};
use crate::history::{History, REVISION_LABEL, Templated, revision_of};
use crate::name::Names;
use crate::owner;
use crate::pod::{self, burst};
use api::apps::v1::{ControllerRevision, DaemonSet, DaemonSetSpec, DaemonSetStatus};
use api::core::v1::{Node, Pod};
use api::{Object, ObjectExt, Timestamp, selector};
use backoff::Backoff;
use client::{Caches, Controller, Key, Now, Plan, Premise, Watch, Write};
use nodes::{Fit, Place};
use std::collections::BTreeMap;
use steps::Step;

/// The controller. It remembers on which nodes pods have failed; a new leader tries them again at once.
#[derive(Default)]
pub struct DaemonSets {
    backoffs: BTreeMap<Key, Backoff>,
}

impl Controller for DaemonSets {
    fn name(&self) -> &'static str {
        "daemonset-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        vec![
            Watch::own::<DaemonSet>(),
            Watch::map::<Pod>(|caches, pod| owner::keys(caches, pod, selects)),
            Watch::map::<ControllerRevision>(|caches, revision| owner::keys(caches, revision, selects)),
            Watch::any::<Node>(|_| true, |caches| caches.all::<DaemonSet>().map(|set| Key::of(&**set)).collect())
                .if_changed(nodes::fits_differently),
        ]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let Some(set) = caches.get::<DaemonSet>(&key.namespace, &key.name) else {
            self.backoffs.remove(key);
            return Plan::nothing();
        };
        plan(caches, set, self.backoffs.entry(key.clone()).or_default(), now)
    }

    fn restart(&mut self) {
        self.backoffs.clear();
    }
}

fn selects<T: Object>(set: &DaemonSet, object: &T) -> bool {
    selector::matches(&set.spec.selector, object.labels())
}

/// A set with everything that its plan depends on.
struct View<'a> {
    set: &'a DaemonSet,
    spec: &'a DaemonSetSpec,
    places: Vec<Place<'a>>,
    /// Hashes of the revisions that equal the template. New pods get the first.
    hashes: Vec<&'a str>,
    now: Timestamp,
}

fn plan(caches: &Caches, set: &DaemonSet, backoff: &mut Backoff, now: Now) -> Plan {
    let spec = &set.spec;
    let is_present = |pod: &Pod| !(pod.is_terminating() && pod::is_terminal(pod));
    let pods = owner::claim(caches, set, is_present, |pod: &Pod| selects(set, pod));
    if !pods.writes.is_empty() {
        return Plan::writes(pods.writes);
    }
    let old = set.status.clone().unwrap_or_default();
    let templated = Templated {
        selector: &spec.selector,
        template: &spec.template,
        collisions: old.collision_count.unwrap_or(0),
        hash_label: REVISION_LABEL,
    };
    let history = History::of(caches, set, &templated);
    if let Some(waiting) = history.await_cache(caches, set) {
        return waiting;
    }
    let equal = history.older.iter().filter(|older| older.data == history.latest.data);
    let hashes = [&history.latest].into_iter().chain(equal).map(|revision| hash_of(revision)).collect();
    let view = View { set, spec, places: nodes::places(caches, &spec.template, &pods.own), hashes, now: now.wall };
    let mut plan = Plan::writes(history.writes.clone());
    let collision_count = Some(history.collisions).filter(|count| *count > 0).or(old.collision_count);
    let status = view.status(DaemonSetStatus { collision_count, ..old.clone() });
    if status != old {
        plan.writes.push(Write::update_status(&DaemonSet { status: Some(status), ..set.clone() }));
    }
    pod::requeue_when_available(&pods.own, spec.min_ready_seconds.unwrap_or(0), now.wall, &mut plan);
    if !set.is_terminating() {
        view.clear_failed(backoff, now, &mut plan);
        view.take(caches, &steps::next(&view), &mut plan);
        let is_used = |revision: &ControllerRevision| pods.own.iter().any(|pod| revision_of(pod) == hash_of(revision));
        plan.writes.extend(history.truncate(spec.revision_history_limit, is_used));
    }
    plan
}

fn hash_of(revision: &ControllerRevision) -> &str {
    revision.labels().get(REVISION_LABEL).map_or(revision.name(), String::as_str)
}

impl View<'_> {
    /// Returns the nodes that should have a pod.
    fn wanted(&self) -> impl Iterator<Item = &Place<'_>> {
        self.places.iter().filter(|place| place.fit == Fit::Wanted)
    }

    /// Returns the nodes that keep their pod until it is outdated, and get no new one.
    fn tolerated(&self) -> impl Iterator<Item = &Place<'_>> {
        self.places.iter().filter(|place| place.fit == Fit::Tolerated)
    }

    fn is_updated(&self, pod: &Pod) -> bool {
        self.hashes.contains(&revision_of(pod))
    }

    fn is_available(&self, pod: &Pod) -> bool {
        pod::is_active(pod) && pod::is_available(pod, self.spec.min_ready_seconds.unwrap_or(0), self.now)
    }

    fn status(&self, mut status: DaemonSetStatus) -> DaemonSetStatus {
        // During a surge the older pod represents its node.
        let number = |is: &dyn Fn(&Pod) -> bool| {
            self.wanted().filter(|place| place.pods.first().is_some_and(|pod| is(pod))).count()
        };
        let misplaced =
            self.places.iter().filter(|it| matches!(it.fit, Fit::Tolerated | Fit::Unfit) && !it.pods.is_empty());
        // As upstream, a terminating pod counts for as long as it is ready.
        let available = number(&|pod| pod::is_available(pod, self.spec.min_ready_seconds.unwrap_or(0), self.now));
        let desired = self.wanted().count();
        status.observed_generation = Some(self.set.generation());
        status.desired_number_scheduled = count(desired);
        status.current_number_scheduled = count(number(&|_| true));
        status.number_ready = count(number(&pod::is_ready));
        status.number_misscheduled = count(misplaced.count());
        set_count(&mut status.updated_number_scheduled, number(&|pod| self.is_updated(pod)));
        set_count(&mut status.number_available, available);
        set_count(&mut status.number_unavailable, desired - available);
        status
    }

    /// Deletes terminated pods, so that their nodes get new ones.
    fn clear_failed(&self, backoff: &mut Backoff, now: Now, plan: &mut Plan) {
        backoff.expire(self.set.generation(), now.monotonic);
        for place in &self.places {
            let Some(failed) = place.pods.iter().find(|pod| pod::is_terminal(pod)) else { continue };
            let wait = backoff.wait(place.node, failed.uid(), now.monotonic);
            if wait.is_zero() {
                let (pod, node) = (Key::of(*failed), place.node);
                let message = format!("Found failed daemon pod {pod} on node {node}, will try to kill it");
                plan.warn(self.set, "FailedDaemonPod", message);
                plan.writes.push(Write::delete_replica(failed).independent());
            } else {
                plan.requeue(wait);
            }
        }
    }

    /// Returns the state of a pod's node, if that is the reason to delete the pod.
    fn unfit_node(&self, caches: &Caches, pod: &Pod) -> Option<Premise> {
        let name = nodes::target(pod)?;
        let place = &self.places[self.places.binary_search_by_key(&name, |place| place.node).ok()?];
        match place.fit {
            Fit::Unfit => caches.get::<Node>("", name).map(|node| Premise::unchanged(&**node)),
            Fit::Missing => Some(Premise::absent(Node::resource(), "", name)),
            Fit::Wanted | Fit::Tolerated => None,
        }
    }

    fn take(&self, caches: &Caches, steps: &[Step<'_>], plan: &mut Plan) {
        let set = self.set;
        let mut names = Names::new(set.name(), set.uid(), caches.revision(Pod::resource()));
        for step in steps.iter().take(burst()) {
            match step {
                Step::Delete(pod) => {
                    plan.writes.push(Write::delete_replica(pod).only_if(self.unfit_node(caches, pod)).independent());
                    plan.note(set, "SuccessfulDelete", format!("Deleted pod: {}", pod.name()));
                }
                Step::CreateOn(node) => {
                    let mut pod = pod::from_template(&self.spec.template, set.namespace());
                    names.assign(&mut pod.metadata, |name| caches.get::<Pod>(set.namespace(), name).is_some());
                    pod.metadata.owner_references = Some(vec![set.controller_ref()]);
                    label(&mut pod.metadata, REVISION_LABEL, self.hashes[0]);
                    if let Some(generation) = set.annotations().get("deprecated.daemonset.template.generation") {
                        label(&mut pod.metadata, "pod-template-generation", generation);
                    }
                    nodes::pin(pod.spec.get_or_insert_default(), node);
                    plan.writes.push(Write::create(&pod).independent());
                    plan.note(set, "SuccessfulCreate", format!("Created pod: {}", pod.name()));
                }
            }
        }
    }
}
