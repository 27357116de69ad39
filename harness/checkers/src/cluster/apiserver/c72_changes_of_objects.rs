//! C72: user-owned fields change only when users write them, and monotonic fields never decrease.
//!
//! A component that writes from a stale copy of an object breaks one of these two rules.

use crate::cluster::documents::account_of_token;
use crate::cluster::facts::{is_cordoned, taints};
use crate::cluster::workload_facts::{is_being_deleted, is_foreign, is_spent, namespace_of, owners_of, users_name};
use crate::cluster::{Commit, Node, Object, Pod, World};
use crate::findings::Findings;
use api::ObjectMeta;
use record::{Answer, Guarantee, Verdict};

/// Prefix of the labels and taints that users give to nodes.
const USERS_PREFIX: &str = "example.com/";

/// Resources whose objects are deleted automatically: by eviction, a time to live or a reclaim policy.
const SHORT_LIVED: [&str; 3] = ["pods", "jobs", "persistentvolumes"];

/// Checks each update and removal of an object.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C72);
    for commit in world.commits {
        if commit.removes() && is_removal_unwanted(world, commit) {
            let text =
                format!("{} was removed at revision {}, and no user asked for that", commit.key, commit.revision);
            findings.violated(commit.at_ns, text);
        }
        let (Some(old), Some(new)) = (commit.old.as_deref(), commit.new.as_deref()) else { continue };
        findings.tested(1);
        let is_edited = is_edited(&commit.key, old, new);
        let wrong = if is_edited && !is_requested(world, commit) {
            Some("changed what only users write, and no user asked for that")
        } else if is_edited && old.node().is_none() && new.metadata().generation <= old.metadata().generation {
            Some("has a new spec, but no new generation")
        } else {
            wrong_metadata(old.metadata(), new.metadata()).or_else(|| wrong_status(old, new))
        };
        if let Some(what) = wrong {
            findings.violated(commit.at_ns, format!("{} at revision {} {what}", commit.key, commit.revision));
        }
    }
    findings.verdict()
}

/// Returns whether the removed object was created by a user, never had an owner, and no deletion was requested for it,
/// its namespace or, for Endpoints, its Service. Custom objects are deleted with their definition and are left to C60.
/// A token is deleted with its account, or when it expires.
fn is_removal_unwanted(world: &World<'_>, commit: &Commit) -> bool {
    let object = users_name(&commit.key);
    let Some((resource, name)) = object.split_once(' ') else { return false };
    if SHORT_LIVED.contains(&resource)
        || name.starts_with(record::EXPIRING_TOKENS)
        || commit.key.contains(record::CUSTOM_GROUP)
    {
        return false;
    }
    // Kubernetes' controller deletes Endpoints without a Service when it starts.
    if resource == "endpoints"
        && world.is_weaker(Guarantee::C72)
        && world.timeline.at_revision(&format!("/registry/core/services/{name}"), commit.revision).is_none()
    {
        return false;
    }
    let earlier = world.timeline.history(&commit.key).iter().rev().skip_while(|it| it.revision >= commit.revision);
    let mut unowned = earlier.take_while(|it| it.new.as_ref().is_some_and(|new| owners_of(new.metadata()).is_empty()));
    let Some(creation) = unowned.find(|it| it.creates()) else { return false };
    if let Some(account) = commit.old.as_deref().and_then(|old| account_of_token(&commit.key, old.metadata())) {
        let [first, last] =
            [*creation, commit].map(|at| world.timeline.at_revision(&account, at.revision).map(Object::uid));
        if first.is_none() || first != last {
            return false;
        }
    }
    let writes = || world.record.cluster.writes.iter();
    let created = Answer::Ok { resource_version: creation.revision };
    let mut causes = vec![format!("namespaces {}", namespace_of(&commit.key).unwrap_or_default())];
    causes.extend((resource == "endpoints").then(|| format!("services {name}")));
    let Some(create) = writes().find(|it| it.what == "create" && it.object == object && it.outcome == created) else {
        return false;
    };
    // Ignore deletions of an earlier object with the same name.
    let mut deletions = writes().filter(|it| it.what == "delete" && it.invoked_ns <= commit.at_ns);
    !deletions.any(|it| (it.object == object && !is_spent(it, create.invoked_ns)) || causes.contains(&it.object))
}

/// Returns whether an update changes a part that no component writes.
fn is_edited(key: &str, old: &Object, new: &Object) -> bool {
    match (old, new) {
        (Object::Deployment(old), Object::Deployment(new)) => old.spec != new.spec,
        (Object::Budget(old), Object::Budget(new)) => old.spec != new.spec,
        (Object::Node(old), Object::Node(new)) => written_by_users(old) != written_by_users(new),
        // Ignore replicas, which autoscalers set, and the specs of claims and volumes, which controllers bind.
        (Object::Excerpt(old), Object::Excerpt(new)) if key.contains("/apps/") || key.contains("/batch/") => {
            old.spec.as_ref().zip(new.spec.as_ref()).is_some_and(|(old, new)| {
                (&old.template, old.suspend, old.parallelism) != (&new.template, new.suspend, new.parallelism)
            })
        }
        _ => false,
    }
}

fn written_by_users(node: &Node) -> impl PartialEq {
    let labels: Vec<_> = node.labels().iter().filter(|(key, _)| key.starts_with(USERS_PREFIX)).collect();
    let taints = taints(node).iter().filter(|taint| taint.key.starts_with(USERS_PREFIX));
    (is_cordoned(node), labels, taints.map(|taint| (&taint.key, &taint.effect)).collect::<Vec<_>>())
}

/// Returns whether a user's request returned this revision, or may have taken effect without a response.
fn is_requested(world: &World<'_>, commit: &Commit) -> bool {
    let object = users_name(&commit.key);
    let mut writes =
        world.record.cluster.writes.iter().filter(|it| it.object == object && it.invoked_ns <= commit.at_ns);
    writes.any(|write| match write.outcome {
        // If the client sent it twice, the response to the second attempt may have a later revision.
        Answer::Ok { resource_version } => resource_version >= commit.revision,
        Answer::Refused { .. } => false,
        Answer::Unknown { .. } => true,
    })
}

fn wrong_metadata(old: &ObjectMeta, new: &ObjectMeta) -> Option<&'static str> {
    // As in Kubernetes, a definition has no grace period until a second deletion sets it to 0.
    let grace = |metadata: &ObjectMeta| metadata.deletion_grace_period_seconds.unwrap_or(0);
    let is_added =
        |finalizer: &String| is_foreign(finalizer) && !old.finalizers.iter().flatten().any(|it| it == finalizer);
    if (&old.uid, &old.creation_timestamp) != (&new.uid, &new.creation_timestamp) {
        Some("has another UID or time of creation")
    } else if new.generation < old.generation {
        Some("has a lower generation")
    } else if is_being_deleted(old) && !is_being_deleted(new) {
        Some("is no longer being deleted")
    } else if is_being_deleted(old) && grace(new) > grace(old) {
        Some("has a longer grace period")
    } else {
        (is_being_deleted(old) && new.finalizers.iter().flatten().any(is_added))
            .then_some("got a finalizer during its deletion")
    }
}

fn wrong_status(old: &Object, new: &Object) -> Option<&'static str> {
    let (before, after) = (observed_generation(old), observed_generation(new));
    if after < before || after > new.metadata().generation.unwrap_or(0) {
        return Some("has an observed generation that is lower than before, or beyond its generation");
    }
    match (old, new) {
        (Object::Pod(old), Object::Pod(new)) => has_fewer_restarts(old, new).then_some("has a lower restart count"),
        (Object::Excerpt(old), Object::Excerpt(new)) => {
            let failed = [old, new].map(|job| job.status.as_ref().map_or(0, |status| status.failed));
            let is_reopened = ["Complete", "Failed"].iter().any(|it| old.has_condition(it) && !new.has_condition(it));
            (failed[1] < failed[0] || is_reopened).then_some("has forgotten a failure or its end")
        }
        _ => None,
    }
}

fn observed_generation(object: &Object) -> i64 {
    let observed = match object {
        Object::Deployment(it) => it.status.as_ref().and_then(|status| status.observed_generation),
        Object::ReplicaSet(it) => it.status.as_ref().and_then(|status| status.observed_generation),
        Object::Budget(it) => it.status.as_ref().and_then(|status| status.observed_generation),
        Object::Excerpt(it) => it.status.as_ref().map(|status| status.observed_generation),
        _ => None,
    };
    observed.unwrap_or(0)
}

fn has_fewer_restarts(old: &Pod, new: &Pod) -> bool {
    let (Some(old), Some(new)) = (&old.status, &new.status) else { return false };
    new.containers
        .iter()
        .any(|after| old.containers.iter().any(|it| it.name == after.name && it.restarts > after.restarts))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::{Value, json};

    fn updated(resource: &str, old: Value, new: Value) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.object(resource, "a", None, old).object(resource, "a", None, new);
        history
    }

    #[test]
    fn a_spec_changes_only_at_a_users_request_and_with_its_generation() {
        let job = |generation: u32, suspend: bool| {
            json!({
                "metadata": {"generation": generation},
                "spec": {"suspend": suspend},
            })
        };
        let asked = |generation| {
            let mut history = updated("batch/jobs", job(1, true), job(generation, false));
            history.asks("change", "jobs default/a");
            history
        };
        asked(2).passes(check, Guarantee::C72, 1);
        asked(1).flags(check, "no new generation");
        updated("batch/jobs", job(1, true), job(2, false)).flags(check, "no user asked");
    }

    #[test]
    fn a_missing_grace_period_counts_as_zero() {
        let deleted = |grace: Option<u32>| {
            json!({
                "metadata": {"deletionTimestamp": "2025-01-01T00:00:00Z", "deletionGracePeriodSeconds": grace},
            })
        };
        updated("core/pods", deleted(None), deleted(Some(0))).passes(check, Guarantee::C72, 1);
        updated("core/pods", deleted(None), deleted(Some(1))).flags(check, "longer grace period");
    }

    #[test]
    fn monotonic_fields_never_decrease() {
        let deleted = json!({"metadata": {"deletionTimestamp": "2025-01-01T00:00:00Z"}});
        let restarted = |times: u32| json!({"status": {"containerStatuses": [{"name": "c", "restartCount": times}]}});
        let observed = |it: u32| json!({"metadata": {"generation": 2}, "status": {"observedGeneration": it}});
        for (resource, old, new, words) in [
            ("core/pods", deleted, json!({}), "no longer being deleted"),
            ("core/pods", restarted(2), restarted(1), "lower restart count"),
            ("apps/daemonsets", observed(2), observed(1), "observed generation"),
            ("batch/jobs", json!({"status": {"failed": 1}}), json!({"status": {}}), "forgotten a failure"),
        ] {
            updated(resource, new.clone(), old.clone()).passes(check, Guarantee::C72, 1);
            updated(resource, old, new).flags(check, words);
        }
    }

    #[test]
    fn user_objects_remain_until_deleted() {
        let removed = |deleted: &str| {
            let mut history = ClusterHistoryBuilder::new();
            history.asks("delete", "endpoints default/a");
            history.object("core/endpoints", "a", None, json!({})).asks("create", "endpoints default/a");
            history.at(5).delete("core/endpoints/default/a").asks("delete", deleted);
            history
        };
        for cause in ["endpoints default/a", "services default/a", "namespaces default"] {
            removed(cause).passes(check, Guarantee::C72, 0);
        }
        removed("services default/b").flags(check, "was removed at revision 3");
        removed("services default/b").on_kubernetes().passes(check, Guarantee::C72, 0);
    }
}
