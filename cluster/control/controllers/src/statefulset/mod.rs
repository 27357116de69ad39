//! StatefulSet: one pod for each ordinal, with a stable name and claims of its own.
//!
//! ```text
//! revisions ─▶ status ─▶ owners of claims ─▶ fill ordinals upwards ─▶ remove surplus downwards ─▶ update downwards
//! ```
//!
//! With the policy `OrderedReady`, the first pod that is not available ends the plan.
//!
//! **Invariant:** an identity has at most one pod, because the pod's name is the identity and no delete here is forced
//! (C13).
//!
//! **Invariant:** a template that fails replaces no further pod
//! (`a_bad_update_spares_the_pods_that_it_has_not_reached`).
//!
//! Unlike upstream, a pod that cannot start is replaced when the template changes, so rollbacks need no manual delete.

mod claims;
mod steps;
#[cfg(test)]
mod tests;

use crate::fields::{count, label, set_count};
use crate::history::{History, REVISION_LABEL, Templated, revision_of};
use crate::{owner, pod};
use api::apps::v1::{ControllerRevision, StatefulSet, StatefulSetSpec, StatefulSetStatus};
use api::core::v1::{PersistentVolumeClaim, Pod};
use api::{Object, ObjectExt, ObjectMeta, Timestamp, revision, selector};
use client::{Caches, Key, Now, Plan, Row, Watch, Write};
use std::collections::BTreeMap;
use std::ops::Range;

/// The controller.
pub const ROW: Row = Row { name: "statefulset-controller", watches, reconcile };

fn watches() -> Vec<Watch> {
    vec![
        Watch::own::<StatefulSet>(),
        // By name, because a set also waits for the pod of another owner that has taken one of its names.
        Watch::map::<Pod>(|caches, pod| {
            let named = split_name(pod.name()).and_then(|(set, _)| caches.get::<StatefulSet>(pod.namespace(), set));
            named.into_iter().chain(owner::of(caches, pod)).map(|set| Key::of(&**set)).collect()
        }),
        Watch::map::<ControllerRevision>(|caches, revision| owner::keys(caches, revision, selects)),
        Watch::map::<PersistentVolumeClaim>(|caches, claim| {
            // A claim is named TEMPLATE-SET-ORDINAL, and both names may have hyphens.
            let stem = split_name(claim.name()).map_or("", |(stem, _)| stem);
            let names = stem.match_indices('-').map(|(at, _)| &stem[at + 1..]);
            let sets = names.filter_map(|name| caches.get::<StatefulSet>(claim.namespace(), name));
            sets.map(|set| Key::of(&**set)).collect()
        }),
    ]
}

fn selects<T: Object>(set: &StatefulSet, object: &T) -> bool {
    selector::matches(&set.spec.selector, object.labels())
}

/// Splits a name such as `web-2`.
fn split_name(name: &str) -> Option<(&str, i64)> {
    let (prefix, digits) = name.rsplit_once('-')?;
    let is_canonical = digits == "0" || !digits.starts_with('0');
    Some((prefix, digits.parse().ok().filter(|_| is_canonical)?))
}

/// A set with everything that its plan depends on.
struct View<'a> {
    caches: &'a Caches,
    set: &'a StatefulSet,
    spec: &'a StatefulSetSpec,
    /// Its pods by ordinal.
    pods: BTreeMap<i64, &'a Pod>,
    /// The last revision that was rolled out completely.
    current: &'a ControllerRevision,
    /// The revision of the template.
    update: &'a ControllerRevision,
    now: Timestamp,
}

fn reconcile(caches: &Caches, key: &Key, now: Now) -> Plan {
    let Some(set) = caches.get::<StatefulSet>(&key.namespace, &key.name) else { return Plan::nothing() };
    let set @ StatefulSet { spec, .. } = &**set;
    let ordinal = |pod: &Pod| split_name(pod.name()).filter(|(name, _)| *name == set.name()).map(|it| it.1);
    let pods = owner::claim(caches, set, |_| true, |pod: &Pod| ordinal(pod).is_some() && selects(set, pod));
    if !pods.writes.is_empty() {
        return Plan::writes(pods.writes);
    }
    let old = set.status.clone().unwrap_or_default();
    let templated = Templated {
        selector: &spec.selector,
        template: &spec.template,
        collisions: old.collision_count.unwrap_or(0),
        hash_label: "controller.kubernetes.io/hash",
    };
    let history = History::of(caches, set, &templated);
    if let Some(waiting) = history.await_cache(caches, set) {
        return waiting;
    }
    let current = history.older.iter().find(|revision| revision.metadata.name == old.current_revision);
    let view = View {
        caches,
        set,
        spec,
        pods: pods.own.iter().filter_map(|pod| Some((ordinal(pod)?, &**pod))).collect(),
        current: current.unwrap_or(&history.latest),
        update: &history.latest,
        now: now.wall,
    };
    let mut plan = Plan::writes(history.writes.clone());
    let status = view.status(StatefulSetStatus { collision_count: Some(history.collisions), ..old.clone() });
    if status != old {
        plan.writes.push(Write::update_status(&StatefulSet { status: Some(status), ..set.clone() }));
    }
    pod::requeue_when_available(&pods.own, view.min_ready_seconds(), now.wall, &mut plan);
    if !set.is_terminating() {
        claims::set_owners(&view, &mut plan);
        steps::plan(&view, &mut plan);
        let is_used = |name: &str| name == view.current.name() || pods.own.iter().any(|pod| revision_of(pod) == name);
        plan.writes.extend(history.truncate(spec.revision_history_limit, |revision| is_used(revision.name())));
    }
    plan
}

impl View<'_> {
    /// Returns the ordinals that should have a pod.
    fn ordinals(&self) -> Range<i64> {
        let start = i64::from(self.spec.ordinals.as_ref().and_then(|ordinals| ordinals.start).unwrap_or(0));
        start..start + i64::from(self.spec.replicas.unwrap_or(1))
    }

    /// Returns the lowest ordinal that gets the latest template.
    fn partition(&self) -> i64 {
        let rolling = self.spec.update_strategy.as_ref().and_then(|strategy| strategy.rolling_update.as_ref());
        self.ordinals().start + i64::from(rolling.and_then(|rolling| rolling.partition).unwrap_or(0))
    }

    /// Returns the active pods of a revision that are above an ordinal and not surplus.
    fn above(&self, ordinal: i64, revision: &ControllerRevision) -> impl Iterator<Item = &Pod> {
        let pods = self.pods.range(ordinal + 1..self.ordinals().end).map(|(_, pod)| *pod);
        pods.filter(move |pod| pod::is_active(pod) && revision_of(pod) == revision.name())
    }

    /// Returns whether a new template has an unavailable pod above an ordinal.
    fn is_update_failing(&self, ordinal: i64) -> bool {
        self.update.name() != self.current.name() && self.above(ordinal, self.update).any(|pod| !self.is_available(pod))
    }

    /// Returns whether the pods above an ordinal favor the old template: the new one fails, or only the old one has
    /// worked.
    fn prefers_current(&self, ordinal: i64) -> bool {
        let works = |revision| self.above(ordinal, revision).any(pod::is_ready);
        self.is_update_failing(ordinal) || (works(self.current) && !works(self.update))
    }

    /// Returns whether a new pod gets the old template. As upstream, the partition alone decides if there is one.
    fn is_held_back(&self, ordinal: i64) -> bool {
        let strategy = self.spec.update_strategy.as_ref().filter(|it| it.type_.as_deref() == Some("RollingUpdate"));
        ordinal < self.partition()
            || (strategy.is_some_and(|it| it.rolling_update.is_none()) && self.prefers_current(ordinal))
    }

    fn is_ordered(&self) -> bool {
        self.spec.pod_management_policy.as_deref() != Some("Parallel")
    }

    fn min_ready_seconds(&self) -> i32 {
        self.spec.min_ready_seconds.unwrap_or(0)
    }

    fn is_available(&self, pod: &Pod) -> bool {
        pod::is_active(pod) && pod::is_available(pod, self.min_ready_seconds(), self.now)
    }

    fn pod_name(&self, ordinal: i64) -> String {
        format!("{}-{ordinal}", self.set.name())
    }

    /// Sets the labels by which a Service selects a single pod.
    fn label_identity(&self, metadata: &mut ObjectMeta, ordinal: i64) {
        label(metadata, "statefulset.kubernetes.io/pod-name", self.pod_name(ordinal));
        label(metadata, "apps.kubernetes.io/pod-index", ordinal);
    }

    fn new_pod(&self, ordinal: i64) -> Pod {
        let held_back = self.is_held_back(ordinal).then(|| revision::template(self.current)).flatten();
        let (template, revision) =
            held_back.as_ref().map_or((&self.spec.template, self.update), |template| (template, self.current));
        let mut pod = pod::from_template(template, self.set.namespace());
        pod.metadata.name = Some(self.pod_name(ordinal));
        pod.metadata.generate_name = Some(format!("{}-", self.set.name()));
        pod.metadata.owner_references = Some(vec![self.set.controller_ref()]);
        label(&mut pod.metadata, REVISION_LABEL, revision.name());
        self.label_identity(&mut pod.metadata, ordinal);
        let spec = pod.spec.get_or_insert_default();
        spec.hostname = Some(self.pod_name(ordinal));
        spec.subdomain.clone_from(&self.spec.service_name);
        claims::add_volumes(self, ordinal, spec);
        pod
    }

    fn status(&self, mut status: StatefulSetStatus) -> StatefulSetStatus {
        let number = |is: &dyn Fn(&Pod) -> bool| self.pods.values().filter(|pod| is(pod)).count();
        let at =
            |revision: &ControllerRevision| number(&|pod| !pod.is_terminating() && revision_of(pod) == revision.name());
        // As upstream, a terminating pod counts for as long as it is ready.
        let is_ready = |pod: &Pod| !pod::is_terminal(pod) && pod::is_ready(pod);
        let available = number(&|pod| is_ready(pod) && pod::is_available(pod, self.min_ready_seconds(), self.now));
        let (ready, updated) = (number(&is_ready), at(self.update));
        let wanted = self.spec.replicas.unwrap_or(1);
        let is_rolled_out = [self.pods.len(), ready, updated].map(count) == [wanted; 3];
        let current = if is_rolled_out { self.update } else { self.current };
        status.observed_generation = Some(self.set.generation());
        status.replicas = count(self.pods.len());
        status.current_revision.clone_from(&current.metadata.name);
        status.update_revision.clone_from(&self.update.metadata.name);
        set_count(&mut status.ready_replicas, ready);
        set_count(&mut status.available_replicas, available);
        set_count(&mut status.current_replicas, at(current));
        set_count(&mut status.updated_replicas, updated);
        status
    }
}
