//! Facts about Deployments, ReplicaSets, owners and Services, computed without the product's code.

use super::facts::{self, SECOND_NS, Timeline, condition, is_active, is_ready, pod_node};
use super::objects::REGISTRY;
use super::{Commit, Object, Pod, ReplicaSet, World};
use crate::findings::Findings;
use api::apps::v1::DeploymentSpec;
use api::core::v1::{PodSpec, PodTemplateSpec};
use api::meta::v1::OwnerReference;
use api::resource::{self, Resource};
use api::{IntOrString, ObjectMeta};
use faults::Ns;
use record::{Answer, CUSTOM_GROUP, FORCE_DELETE, UserWrite};
use std::collections::BTreeMap;

/// Registry prefix of Services.
pub(crate) const SERVICES: &str = "/registry/core/services/";
/// Registry prefix of namespaces.
pub(crate) const NAMESPACES: &str = "/registry/core/namespaces/";

/// Finalizer by which the garbage collector keeps an object until its dependents are deleted.
pub(crate) const FOREGROUND: &str = "foregroundDeletion";

/// Finalizer by which the garbage collector keeps an object until its dependents have other owners.
pub(crate) const ORPHAN: &str = "orphan";

/// Longest backoff before a crashed container restarts.
pub(crate) const BACKOFF_NS: Ns = 300 * SECOND_NS;

/// Image for workload versions that must fail to start. Simulated users choose it, and the harness fails every pull of
/// it.
const MISSING_IMAGE: &str = "hollow/missing";

impl Commit {
    /// Returns whether the commit creates an object.
    pub(crate) fn creates(&self) -> bool {
        match (&self.old, &self.new) {
            (None, Some(_)) => true,
            (Some(old), Some(new)) => old.uid() != new.uid(),
            (_, None) => false,
        }
    }

    /// Returns whether the commit removes the object that existed before.
    pub(crate) fn removes(&self) -> bool {
        match (&self.old, &self.new) {
            (Some(_), None) => true,
            (Some(old), Some(new)) => old.uid() != new.uid(),
            (None, _) => false,
        }
    }
}

/// Returns an object's UID, or an empty string in a test without UIDs.
pub(crate) fn uid_of(metadata: &ObjectMeta) -> &str {
    metadata.uid.as_deref().unwrap_or_default()
}

/// Returns the UID of the owner that controls an object.
pub(crate) fn controller_of(metadata: &ObjectMeta) -> Option<&str> {
    owners_of(metadata).iter().find(|owner| owner.controller == Some(true)).map(|owner| owner.uid.as_str())
}

/// Returns all owners of an object.
pub(crate) fn owners_of(metadata: &ObjectMeta) -> &[OwnerReference] {
    metadata.owner_references.as_deref().unwrap_or_default()
}

/// Returns whether an object is being deleted.
pub(crate) fn is_being_deleted(metadata: &ObjectMeta) -> bool {
    metadata.deletion_timestamp.is_some()
}

/// Returns the namespace in a registry key, or `None` for a cluster-scoped object.
pub(crate) fn namespace_of(key: &str) -> Option<&str> {
    let mut parts = key.strip_prefix(super::objects::REGISTRY)?.split('/').skip(2);
    let namespace = parts.next()?;
    parts.next().map(|_| namespace)
}

/// Returns the registry key of an object.
pub(crate) fn key_of(resource: &Resource, namespace: &str, name: &str) -> String {
    let group = if resource.group.is_empty() { "core" } else { &resource.group };
    let namespace = if resource.namespaced { format!("{namespace}/") } else { String::new() };
    format!("/registry/{group}/{}/{namespace}{name}", resource.plural)
}

/// Returns the registry key of an owner of the object at `key`. `None` if the owner's kind is not served, or if the
/// owner is namespaced and the object is not, so that it cannot own the object.
pub(crate) fn owner_key(key: &str, owner: &OwnerReference) -> Option<String> {
    let group = owner.api_version.split_once('/').map_or("", |(group, _)| group);
    if group == CUSTOM_GROUP {
        return Some(format!("{REGISTRY}{group}/{}s/{}/{}", owner.kind.to_lowercase(), namespace_of(key)?, owner.name));
    }
    let resource = resource::find(group, &owner.kind)?;
    let namespace = namespace_of(key);
    if resource.namespaced && namespace.is_none() {
        return None;
    }
    Some(key_of(resource, namespace.unwrap_or_default(), &owner.name))
}

/// Returns the number of pods that a ReplicaSet wants.
pub(crate) fn set_size(set: &ReplicaSet) -> i64 {
    set.spec.as_ref().and_then(|spec| spec.replicas).unwrap_or(1).into()
}

/// Returns whether the ReplicaSet's status reports the newest generation of its spec, which proves that its controller
/// has read that spec.
pub(crate) fn set_observed(set: &ReplicaSet) -> bool {
    let observed = set.status.as_ref().and_then(|status| status.observed_generation).unwrap_or(0);
    observed > 0 && observed >= set.metadata.generation.unwrap_or(0)
}

/// Returns the number of pods that a Deployment wants.
pub(crate) fn deployment_size(spec: &DeploymentSpec) -> i64 {
    spec.replicas.unwrap_or(1).into()
}

/// The limits that a Deployment sets for its rollouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Bounds {
    pub(crate) replicas: i64,
    /// True if old pods are replaced step by step instead of all at once.
    pub(crate) rolling: bool,
    pub(crate) paused: bool,
    /// Maximum number of pods above `replicas`.
    pub(crate) surge: i64,
    /// Maximum number of unavailable pods.
    pub(crate) unavailable: i64,
}

impl Bounds {
    /// Returns the limits of a Deployment. Surge is rounded up and unavailability down. If both are 0, one pod may be
    /// unavailable.
    pub(crate) fn of(spec: &DeploymentSpec) -> Self {
        let replicas = deployment_size(spec);
        let strategy = spec.strategy.as_ref();
        let rolling = strategy.and_then(|strategy| strategy.type_.as_deref()) != Some("Recreate");
        let update = strategy.and_then(|strategy| strategy.rolling_update.as_ref());
        let surge = part(update.and_then(|update| update.max_surge.as_ref()), replicas, true);
        let unavailable = part(update.and_then(|update| update.max_unavailable.as_ref()), replicas, false);
        let unavailable = if surge == 0 && unavailable == 0 { 1 } else { unavailable };
        let unavailable = unavailable.min(replicas);
        Self { replicas, rolling, paused: spec.paused == Some(true), surge, unavailable }
    }

    /// Returns the maximum total size of the Deployment's ReplicaSets.
    pub(crate) fn most(&self) -> i64 {
        self.replicas + self.surge
    }

    /// Returns the minimum number of available pods.
    pub(crate) fn least(&self) -> i64 {
        self.replicas - self.unavailable
    }
}

fn part(value: Option<&IntOrString>, of: i64, up: bool) -> i64 {
    match value {
        // The API server writes its defaults into the object. If the value is missing anyway, use the strictest limit.
        None => 0,
        Some(IntOrString::Int(number)) => i64::from(*number).max(0),
        Some(IntOrString::String(text)) => {
            let percent: i64 = text.strip_suffix('%').and_then(|digits| digits.parse().ok()).unwrap_or(0);
            let hundredths = percent.max(0) * of;
            if up { (hundredths + 99) / 100 } else { hundredths / 100 }
        }
    }
}

/// Returns the names and images of a pod's containers.
pub(crate) fn images(spec: Option<&PodSpec>) -> Vec<(&str, &str)> {
    let containers = spec.into_iter().flat_map(|spec| &spec.containers);
    containers.map(|container| (container.name.as_str(), container.image.as_deref().unwrap_or_default())).collect()
}

/// Returns whether pods of a template can run: none of its images is the missing one.
pub(crate) fn can_run(template: Option<&PodTemplateSpec>) -> bool {
    images_exist(template.and_then(|template| template.spec.as_ref()))
}

/// Returns whether none of a pod's images is the missing one.
pub(crate) fn images_exist(spec: Option<&PodSpec>) -> bool {
    images(spec).iter().all(|(_, image)| image.split_once(':').map_or(*image, |(name, _)| name) != MISSING_IMAGE)
}

/// Returns the UID of each ReplicaSet's Deployment, by the UID of the ReplicaSet, according to its first version.
pub(crate) fn deployments_of_sets<'a>(world: &'a World<'_>) -> BTreeMap<&'a str, &'a str> {
    let mut of = BTreeMap::new();
    for commit in world.commits {
        let Some(Object::ReplicaSet(set)) = commit.new.as_deref() else { continue };
        if let Some(deployment) = controller_of(&set.metadata) {
            of.entry(uid_of(&set.metadata)).or_insert(deployment);
        }
    }
    of
}

/// The numbers of an owner's active pods, of the ready ones among them, and of those that the orchestrator cannot make
/// ready.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Pods {
    pub(crate) active: i64,
    pub(crate) ready: i64,
    /// Pods with a crashed container that waits for its restart.
    pub(crate) backing_off: i64,
    /// Pods that fit on no node.
    pub(crate) unplaced: i64,
}

impl Pods {
    /// Returns the counts for a single pod.
    pub(crate) fn of(pod: &Pod) -> Self {
        if !is_active(pod) {
            return Self::default();
        }
        let unplaced = pod_node(pod).is_empty()
            && condition(pod, "PodScheduled").is_some_and(|scheduled| {
                scheduled.status == "False" && scheduled.reason.as_deref() == Some("Unschedulable")
            });
        Self {
            active: 1,
            ready: is_ready(pod).into(),
            backing_off: is_backing_off(pod).into(),
            unplaced: unplaced.into(),
        }
    }

    pub(crate) fn add(&mut self, other: Self, times: i64) {
        self.active += times * other.active;
        self.ready += times * other.ready;
        self.backing_off += times * other.backing_off;
        self.unplaced += times * other.unplaced;
    }
}

fn is_backing_off(pod: &Pod) -> bool {
    let Some(status) = &pod.status else { return false };
    status.waiting.iter().any(|reason| reason == "CrashLoopBackOff")
}

/// Tracks the time since which a condition has held without interruption.
#[derive(Clone, Debug, Default)]
pub(crate) struct Settling {
    /// Start of the current period in which the condition holds.
    since_ns: Option<Ns>,
    /// Earliest time from which the condition can be expected.
    from_ns: Ns,
}

impl Settling {
    /// Declares that the condition cannot be expected before `at_ns`.
    pub(crate) fn not_before(&mut self, at_ns: Ns) {
        self.from_ns = self.from_ns.max(at_ns);
    }

    /// Records whether the condition holds from `at_ns` on.
    pub(crate) fn is(&mut self, at_ns: Ns, good: bool) {
        self.since_ns = good.then(|| self.since_ns.unwrap_or(at_ns));
    }

    /// Returns the time since which the condition holds, but at least the time from which it can be expected. `None` if
    /// it does not hold.
    pub(crate) fn settled_ns(&self) -> Option<Ns> {
        self.since_ns.map(|since_ns| since_ns.max(self.from_ns))
    }

    /// Checks that the condition holds at the end, unless it may take `extra_ns` more. `says` describes it.
    pub(crate) fn judge(
        &self,
        world: &World<'_>,
        extra_ns: Ns,
        findings: &mut Findings,
        says: impl FnOnce() -> String,
    ) {
        let due_ns = self.from_ns.max(world.quiet_ns).saturating_add(extra_ns);
        let until_ns = self.since_ns.map_or(world.record.ended_ns, |since_ns| since_ns.min(world.record.ended_ns - 1));
        let is_judged = world.judge_difference(None, (due_ns, until_ns), findings, says);
        findings.tested(is_judged.into());
    }
}

impl World<'_> {
    /// Returns how many requests of users about `object`, with an action in `what`, may have had an effect in this
    /// interval.
    pub(crate) fn count_user_requests(&self, what: &[&str], object: &str, from_ns: Ns, until_ns: Ns) -> usize {
        let writes = self.record.cluster.writes.iter().filter(|write| write.invoked_ns <= until_ns);
        let effective = writes.filter(|write| match &write.outcome {
            Answer::Ok { .. } => write.completed_ns >= from_ns,
            // The request may still take effect long after the user gave up.
            Answer::Unknown { .. } => true,
            Answer::Refused { .. } => false,
        });
        effective.filter(|write| what.contains(&write.what.as_str()) && write.object == object).count()
    }

    /// Returns whether a user may have deleted or evicted the object that a commit changes, by its name or by one of
    /// its labels.
    pub(crate) fn is_deleted_by_user(&self, commit: &Commit) -> bool {
        let name = users_name(&commit.key);
        let mut history = self.timeline.history(&commit.key).iter();
        let born_ns = history.rfind(|it| it.revision < commit.revision && it.creates()).map_or(0, |it| it.since_ns);
        let selects = |object: &str| {
            let (key, value) = object.strip_prefix(name.split_inclusive('/').next()?)?.split_once('=')?;
            Some(commit.old.as_deref()?.metadata().labels.as_ref()?.get(key)? == value)
        };
        let writes = self
            .record
            .cluster
            .writes
            .iter()
            .filter(|it| it.invoked_ns <= commit.at_ns && !is_spent(it, born_ns.saturating_sub(1)));
        writes.filter(|write| ["delete", "evict", FORCE_DELETE].contains(&write.what.as_str())).any(|write| {
            // The deletion of a collection that fails may still have deleted some objects.
            (write.object == name && !matches!(write.outcome, Answer::Refused { .. }))
                || selects(&write.object) == Some(true)
        })
    }
}

/// Returns whether a request can have no effect after this time. A slow one may have been sent twice, and its first
/// attempt may still be in flight.
pub(crate) fn is_spent(write: &UserWrite, at_ns: Ns) -> bool {
    let is_answered = !matches!(write.outcome, Answer::Unknown { .. });
    is_answered && write.completed_ns <= at_ns && write.completed_ns - write.invoked_ns < SECOND_NS
}

/// Returns the maximum time that a ready pod takes to become available. This includes the clock skew, because the wait
/// counts from a timestamp of the pod's node.
pub(crate) fn min_ready_ns(world: &World<'_>, min_ready_seconds: Option<i32>) -> Ns {
    match min_ready_seconds.and_then(|seconds| u64::try_from(seconds).ok()) {
        None | Some(0) => 0,
        Some(seconds) => (seconds * facts::SECOND_NS).saturating_add(facts::largest_skew_ns(world.record)),
    }
}

/// Returns an object's name as users write it, such as `pods default/a`, for its registry key.
pub(crate) fn users_name(key: &str) -> String {
    let parts: Vec<&str> = key.trim_start_matches('/').splitn(4, '/').skip(2).collect();
    parts.join(" ")
}

/// Returns the registry key of an owner of the object at `key` that is alive at `revision`: it still has the UID in the
/// reference, and was not deleted in the foreground. Another finalizer can keep it after the foreground finalizer is
/// removed.
pub(crate) fn living_owner(timeline: &Timeline<'_>, key: &str, metadata: &ObjectMeta, revision: i64) -> Option<String> {
    owners_of(metadata).iter().find_map(|owner| {
        let at = owner_key(key, owner)?;
        let found = timeline.at_revision(&at, revision)?;
        let earlier = timeline.history(&at).iter().take_while(|commit| commit.revision <= revision);
        let mut versions = earlier.filter_map(|commit| commit.new.as_deref()).filter(|it| it.uid() == owner.uid);
        let has_waited = versions.any(|it| is_being_deleted(it.metadata()) && has_finalizer(it.metadata(), FOREGROUND));
        (found.uid() == owner.uid && !has_waited).then_some(at)
    })
}

/// The custom kind whose objects own others in trials, and are deleted.
pub(crate) const BOAT: &str = "Boat";

/// Finalizer of pods that their Job has not counted yet.
pub(crate) const JOB_TRACKING: &str = "batch.kubernetes.io/job-tracking";

/// Finalizer of definitions whose objects API servers still have to delete.
const CLEANUP: &str = "customresourcecleanup.apiextensions.k8s.io";

/// Returns whether this finalizer must be removed by a user rather than a controller.
pub(crate) fn is_foreign(finalizer: &str) -> bool {
    !matches!(
        finalizer,
        FOREGROUND | ORPHAN | JOB_TRACKING | CLEANUP | "kubernetes.io/pvc-protection" | "kubernetes.io/pv-protection"
    ) && !["external-attacher/", "ebs.seaworthy.dev/", "seaworthy.dev/load-balancer"]
        .iter()
        .any(|it| finalizer.starts_with(it))
}

/// Returns whether the object has a finalizer that a user must remove.
pub(crate) fn has_foreign_finalizer(metadata: &ObjectMeta) -> bool {
    metadata.finalizers.iter().flatten().any(|finalizer| is_foreign(finalizer))
}

/// Returns whether an object has this finalizer.
pub(crate) fn has_finalizer(metadata: &ObjectMeta, finalizer: &str) -> bool {
    metadata.finalizers.iter().flatten().any(|held| held == finalizer)
}

/// Returns the UID of an active pod's ReplicaSet.
pub(crate) fn set_of(pod: Option<&Pod>) -> Option<&str> {
    pod.filter(|pod| is_active(pod)).and_then(facts::controller_uid)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bounds_are_rounded_and_never_both_zero() {
        let bounds = |replicas: i32, surge: &str, unavailable: &str| {
            let json = format!(
                r#"{{"replicas":{replicas},"selector":{{}},"template":{{}},"strategy":{{"rollingUpdate":{{"maxSurge":{surge},"maxUnavailable":{unavailable}}}}}}}"#
            );
            let bounds = Bounds::of(&serde_json::from_str(&json).unwrap());
            (bounds.most(), bounds.least())
        };
        assert_eq!(bounds(10, r#""25%""#, r#""25%""#), (13, 8));
        assert_eq!(bounds(3, "1", "0"), (4, 3));
        assert_eq!(bounds(3, "0", r#""25%""#), (3, 2));
        assert_eq!(bounds(2, "0", "7"), (2, 0));
    }

    #[test]
    fn owner_key_respects_the_owners_scope() {
        let owner = |kind: &str, version: &str| OwnerReference {
            api_version: version.into(),
            kind: kind.into(),
            name: "x".into(),
            ..OwnerReference::default()
        };
        let pod = "/registry/core/pods/default/a";
        let key = |key, kind, version| owner_key(key, &owner(kind, version)).unwrap_or_default();
        assert_eq!(key(pod, "ReplicaSet", "apps/v1"), "/registry/apps/replicasets/default/x");
        assert_eq!(key(pod, "Node", "v1"), "/registry/core/nodes/x");
        assert_eq!(key("/registry/core/nodes/n1", "Pod", "v1"), "");
        assert_eq!(key(pod, "Whatever", "example.com/v1"), "");
        assert_eq!(users_name(pod), "pods default/a");
        assert_eq!(namespace_of(pod), Some("default"));
        assert_eq!(namespace_of("/registry/core/nodes/n1"), None);
    }

    #[test]
    fn a_template_with_a_missing_image_cannot_run() {
        let template = |image: &str| {
            let json = format!(r#"{{"spec":{{"containers":[{{"name":"web","image":"{image}"}}]}}}}"#);
            serde_json::from_str(&json).unwrap()
        };
        assert!(can_run(Some(&template("hollow/web:3"))) && can_run(None));
        assert!(!can_run(Some(&template("hollow/missing:3"))) && !can_run(Some(&template("hollow/missing"))));
    }
}
