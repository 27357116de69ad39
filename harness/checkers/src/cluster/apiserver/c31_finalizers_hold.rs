//! C31: finalizers block removal; a namespace is empty when it is removed; nothing is created in a terminating
//! namespace.

use crate::cluster::facts::Timeline;
use crate::cluster::workload_facts::{
    FOREGROUND, NAMESPACES, ORPHAN, has_foreign_finalizer, is_being_deleted, is_foreign, namespace_of, owners_of,
    users_name,
};
use crate::cluster::{Commit, Object, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Namespaces that cannot be deleted, so that a creation in them tests nothing.
const PERMANENT_NAMESPACES: [&str; 4] = ["default", "kube-node-lease", "kube-public", "kube-system"];

/// Tests each removal of an object with finalizers, each removal of a namespace, and each creation in a namespace that
/// can be deleted.
///
/// The write that removes an object's last finalizer also removes the object, so its last stored version still has this
/// finalizer. A removal is certainly wrong
/// - if no deletion was requested, or if the object had finalizers of several parties, because no single write may
///   remove them all;
/// - if the object had a user's finalizer, and no user was removing a finalizer at the time;
/// - if the garbage collector had to keep the object for a dependent that still blocks it or is not orphaned yet, and
///   that dependent already did so before the object's last version. This does not apply if a user deleted the object
///   again, because that may have changed the propagation policy.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C31);
    let timeline = &world.timeline;
    let mut places = ExistingObjects::default();
    for commit in world.commits {
        if commit.removes() {
            removal(world, timeline, &places, commit, &mut findings);
        }
        if commit.creates() {
            creation(timeline, commit, &mut findings);
        }
        places.apply(commit);
    }
    findings.verdict()
}

/// The existing objects, by namespace and by owner.
#[derive(Default)]
struct ExistingObjects<'a> {
    by_namespace: BTreeMap<&'a str, BTreeSet<&'a str>>,
    /// Dependents by the UID of their owner.
    dependents: BTreeMap<&'a str, BTreeMap<&'a str, &'a Object>>,
}

impl<'a> ExistingObjects<'a> {
    fn apply(&mut self, commit: &'a Commit) {
        let key = &*commit.key;
        if let Some(old) = &commit.old {
            if let Some(inside) = namespace_of(key).and_then(|namespace| self.by_namespace.get_mut(namespace)) {
                inside.remove(key);
            }
            for owner in owners_of(old.metadata()) {
                self.dependents.entry(&owner.uid).or_default().remove(key);
            }
        }
        if let Some(new) = &commit.new {
            if let Some(namespace) = namespace_of(key) {
                self.by_namespace.entry(namespace).or_default().insert(key);
            }
            for owner in owners_of(new.metadata()) {
                self.dependents.entry(&owner.uid).or_default().insert(key, new);
            }
        }
    }
}

fn removal(
    world: &World<'_>,
    timeline: &Timeline<'_>,
    places: &ExistingObjects<'_>,
    commit: &Commit,
    findings: &mut Findings,
) {
    let Some(old) = commit.old.as_deref() else { return };
    let (key, revision) = (&commit.key, commit.revision);
    if let Some(name) = key.strip_prefix(NAMESPACES) {
        findings.tested(1);
        if let Some(left) = places.by_namespace.get(name).and_then(BTreeSet::first) {
            findings.violated(
                commit.at_ns,
                format!("{key} was removed at revision {revision} while it still contained {left}"),
            );
        }
    }
    let holders = finalizers(old);
    if holders.is_empty() {
        return;
    }
    findings.tested(1);
    // The finalizer in the spec of a namespace is removed by its controller.
    let is_lifted = !has_foreign_finalizer(old.metadata())
        || world.count_user_requests(&["lift"], &users_name(key), commit.since_ns, commit.at_ns) > 0;
    let is_released = is_being_deleted(old.metadata()) && holders.len() == 1 && is_lifted;
    if holders.iter().any(|holder| is_foreign(holder)) && !is_released {
        let asked = if is_being_deleted(old.metadata()) { "" } else { " and its deletion had not been requested" };
        let text = format!("{key} was removed at revision {revision} while it had the finalizers {holders:?}{asked}");
        findings.violated(commit.at_ns, text);
    } else if let Some(dependent) = dependent(timeline, places, commit, old, &holders) {
        if is_deleted_again(world, commit) {
            return;
        }
        let text = format!(
            "{key} was removed at revision {revision} while it had the finalizers {holders:?} and the dependent \
             {dependent}"
        );
        findings.violated(commit.at_ns, text);
    }
}

/// Returns whether a user deleted an object that was already being deleted, by a user or by a controller.
fn is_deleted_again(world: &World<'_>, removal: &Commit) -> bool {
    let earlier =
        || world.timeline.history(&removal.key).iter().rev().filter(|other| other.revision < removal.revision);
    let born_ns = earlier().find(|other| other.creates()).map_or(0, |born| born.since_ns);
    let is_marked = |other: &&&Commit| other.new.as_deref().is_some_and(|new| is_being_deleted(new.metadata()));
    let marked_ns = earlier().take_while(is_marked).last().map_or(removal.at_ns, |first| first.at_ns);
    let asked = |until_ns| world.count_user_requests(&["delete"], &users_name(&removal.key), born_ns, until_ns);
    let job = removal.old.as_deref().and_then(Object::excerpt).filter(|job| job.is_finished());
    let may_have_expired = job.and_then(|job| job.spec.as_ref()?.ttl_seconds_after_finished).is_some();
    asked(removal.at_ns) > if may_have_expired { 0 } else { asked(marked_ns).min(1) }
}

/// Returns a dependent for which a finalizer of the garbage collector still has to keep the object.
fn dependent<'a>(
    timeline: &Timeline<'_>,
    places: &ExistingObjects<'a>,
    commit: &Commit,
    old: &Object,
    holders: &[&str],
) -> Option<&'a str> {
    let history = timeline.history(&commit.key);
    let place = history.partition_point(|other| other.revision < commit.revision);
    let last = history.get(place.checked_sub(1)?)?.revision;
    let waits_for = |dependent: &Object| {
        owners_of(dependent.metadata()).iter().any(|owner| {
            owner.uid == old.uid()
                && (holders.contains(&ORPHAN)
                    || (holders.contains(&FOREGROUND) && owner.block_owner_deletion == Some(true)))
        })
    };
    let namespace = namespace_of(&commit.key);
    let can_depend = |key: &str| namespace.is_none() || namespace_of(key) == namespace;
    places.dependents.get(old.uid())?.iter().find_map(|(key, now)| {
        let then = timeline.at_revision(key, last)?;
        (can_depend(key) && then.uid() == now.uid() && waits_for(then) && waits_for(now)).then_some(*key)
    })
}

fn finalizers(object: &Object) -> Vec<&str> {
    let own = object.metadata().finalizers.iter().flatten();
    let of_spec = match object {
        Object::Namespace(namespace) => namespace.spec.as_ref().and_then(|spec| spec.finalizers.as_ref()),
        _ => None,
    };
    own.chain(of_spec.into_iter().flatten()).map(String::as_str).collect()
}

fn creation(timeline: &Timeline<'_>, commit: &Commit, findings: &mut Findings) {
    let Some(name) = namespace_of(&commit.key).filter(|name| !PERMANENT_NAMESPACES.contains(name)) else { return };
    findings.tested(1);
    // A namespace and its default service account are created in the same revision.
    let namespace = timeline.at_revision(&format!("{NAMESPACES}{name}"), commit.revision);
    let why = match namespace {
        None => "does not exist",
        Some(namespace) if is_being_deleted(namespace.metadata()) => "is terminating",
        Some(_) => return,
    };
    let text = format!("{} was created at revision {} in a namespace that {why}", commit.key, commit.revision);
    findings.violated(commit.at_ns, text);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::history_builder::seconds;
    use record::{Answer, UserWrite};

    fn object(uid: &str, more: &str) -> String {
        format!(r#"{{"metadata":{{"name":"x","uid":"{uid}"{more}}}}}"#)
    }

    const TERMINATING: &str = r#","deletionTimestamp":"2025-01-01T00:00:00Z""#;

    fn namespace(more: &str, finalizers: &str) -> String {
        format!(r#"{{"metadata":{{"name":"team","uid":"uid-team"{more}}},"spec":{{"finalizers":[{finalizers}]}}}}"#)
    }

    fn owned(blocks: bool) -> String {
        object(
            "uid-d",
            &format!(
                r#","ownerReferences":[{{"apiVersion":"v1","kind":"ConfigMap","name":"x","uid":"uid-o","blockOwnerDeletion":{blocks}}}]"#
            ),
        )
    }

    fn held(finalizers: &str) -> String {
        object("uid-o", &format!(r#"{TERMINATING},"finalizers":[{finalizers}]"#))
    }

    #[test]
    fn attacher_removes_its_own_finalizer() {
        let (mut builder, key) = (ClusterHistoryBuilder::new(), "storage.k8s.io/volumeattachments/x");
        builder.put(key, &held(r#""external-attacher/disks""#)).delete(key).passes(check, Guarantee::C31, 1);
    }

    #[test]
    fn orderly_deletion_passes() {
        let mut builder = ClusterHistoryBuilder::new();
        builder.put("core/namespaces/team", &namespace("", r#""kubernetes""#));
        builder.put("core/configmaps/team/x", &held(r#""mine""#)).delete("core/configmaps/team/x");
        builder.flags(check, r#"while it had the finalizers ["mine"]"#);
        builder.asks("lift", "configmaps team/x");
        builder.put("core/namespaces/team", &namespace(TERMINATING, r#""kubernetes""#)).delete("core/namespaces/team");
        // A creation in the default namespace tests nothing, but the removal of an object with a finalizer does.
        builder.put("core/configmaps/default/x", &held(r#""foregroundDeletion""#));
        // The dependent is created too late for the collector to see it.
        builder.put("core/secrets/default/d", &owned(true)).delete("core/configmaps/default/x");
        builder.passes(check, Guarantee::C31, 5);
    }

    #[test]
    fn removal_despite_finalizers_is_flagged() {
        let mut builder = ClusterHistoryBuilder::new();
        builder.put("core/configmaps/default/x", &object("uid-x", r#","finalizers":["mine"]"#));
        builder.delete("core/configmaps/default/x");
        builder.flags(
            check,
            r#"was removed at revision 3 while it had the finalizers ["mine"] and its deletion had not been requested"#,
        );
        let mut builder = ClusterHistoryBuilder::new();
        builder.put("core/configmaps/default/x", &held(r#""mine","yours""#)).delete("core/configmaps/default/x");
        builder.flags(check, r#"was removed at revision 3 while it had the finalizers ["mine", "yours"]"#);
    }

    #[test]
    fn removal_before_dependents_is_flagged() {
        for (finalizer, blocks, wrong) in [(FOREGROUND, true, true), (FOREGROUND, false, false), (ORPHAN, false, true)]
        {
            let mut builder = ClusterHistoryBuilder::new();
            builder.put("core/secrets/default/d", &owned(blocks));
            builder.put("core/configmaps/default/x", &held(&format!("{finalizer:?}")));
            builder.delete("core/configmaps/default/x");
            if wrong {
                builder.flags(check, "and the dependent /registry/core/secrets/default/d");
            } else {
                builder.passes(check, Guarantee::C31, 1);
            }
        }
    }

    #[test]
    fn second_deletion_is_assumed_to_change_the_policy() {
        let mut builder = ClusterHistoryBuilder::new();
        builder.put("core/secrets/default/d", &owned(true));
        builder.at(5).put("core/configmaps/default/x", &held(r#""foregroundDeletion""#)).at(9);
        builder.delete("core/configmaps/default/x");
        let write = |what: &str, at_s| UserWrite {
            invoked_ns: seconds(at_s),
            completed_ns: seconds(at_s + 1),
            what: what.into(),
            object: "configmaps default/x".into(),
            outcome: Answer::Ok { resource_version: 0 },
        };
        builder.record.cluster.writes = vec![write("delete", 4), write("scale", 8)];
        builder.flags(check, "and the dependent");
        builder.record.cluster.writes = vec![write("delete", 4), write("delete", 4)];
        builder.passes(check, Guarantee::C31, 1);
        // A controller deleted it first, as happens to a Job whose time to live has expired.
        builder.record.cluster.writes = vec![write("delete", 8)];
        builder.passes(check, Guarantee::C31, 1);
    }

    #[test]
    fn removal_of_non_empty_namespace_is_flagged() {
        let mut builder = ClusterHistoryBuilder::new();
        builder.put("core/namespaces/team", &namespace(TERMINATING, r#""kubernetes""#));
        builder.put("core/configmaps/team/x", &object("uid-x", "")).delete("core/namespaces/team");
        builder.flags(
            check,
            "namespaces/team was removed at revision 4 while it still contained /registry/core/configmaps/team/x",
        );
        builder.flags(check, "configmaps/team/x was created at revision 3 in a namespace that is terminating");
    }

    #[test]
    fn create_in_missing_namespace_is_flagged() {
        let mut builder = ClusterHistoryBuilder::new();
        builder.put("core/configmaps/team/x", &object("uid-x", ""));
        builder.flags(check, "configmaps/team/x was created at revision 2 in a namespace that does not exist");
    }

    #[test]
    fn a_job_may_expire_just_before_a_user_deletes_it() {
        let deleted = |ttl_seconds: Option<u32>| {
            let mut job: serde_json::Value = serde_json::from_str(&held(r#""foregroundDeletion""#)).unwrap();
            job["spec"] = serde_json::json!({"ttlSecondsAfterFinished": ttl_seconds});
            job["status"] = serde_json::json!({"conditions": [{"type": "Complete", "status": "True"}]});
            let mut builder = ClusterHistoryBuilder::new();
            builder.put("core/secrets/default/d", &owned(true)).asks("delete", "jobs default/x");
            builder.put("batch/jobs/default/x", &job.to_string()).delete("batch/jobs/default/x");
            builder
        };
        deleted(Some(1)).passes(check, Guarantee::C31, 1);
        deleted(None).flags(check, "and the dependent");
    }
}
