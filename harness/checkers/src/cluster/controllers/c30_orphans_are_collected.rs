//! C30: dependents of a missing owner are deleted unless they are orphaned, have another owner, or are held by a
//! finalizer.

use crate::cluster::World;
use crate::cluster::documents::boats_definition_key;
use crate::cluster::workload_facts::{BOAT, is_being_deleted, owner_key, owners_of};
use crate::findings::Findings;
use api::ObjectMeta;
use faults::Ns;
use record::{Guarantee, Verdict};
use std::collections::BTreeMap;

/// Checks that no object whose owners are all gone is left at the end.
///
/// The work is done when the object is gone or marked for deletion. From then on a finalizer holds it or, if it is a
/// pod, its node (see C36). It is also done when its owners change, because it was adopted or released. An owner of a
/// kind that is not served may exist elsewhere, and a namespaced owner of a cluster-scoped object is a user's mistake.
/// Neither counts as missing.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C30);
    let timeline = &world.timeline;
    let (ends, boats_served_ns) = (ends(world), boats_served_since(world));
    for (key, history) in timeline.below(crate::cluster::objects::REGISTRY) {
        // Time since which the object has had these owners.
        let mut since_ns: Ns = 0;
        for (place, commit) in history.iter().enumerate() {
            let Some(new) = commit.new.as_deref() else { continue };
            let (uid, owners) = (new.uid(), owners_of(new.metadata()));
            let before = commit.old.as_deref().filter(|old| old.uid() == uid);
            if before.is_none_or(|old| owners_of(old.metadata()) != owners) {
                since_ns = commit.at_ns;
            }
            let missing_ns = missing_since(key, new.metadata(), &ends, boats_served_ns);
            let Some(missing_ns) = missing_ns.filter(|_| !is_being_deleted(new.metadata())) else { continue };
            let next = history.get(place + 1);
            let after = next.map(|next| next.new.as_deref().filter(|after| after.uid() == uid));
            let (over, until_ns) = match (next, after) {
                // The next version of the object is checked instead.
                (_, Some(Some(after)))
                    if !is_being_deleted(after.metadata()) && owners_of(after.metadata()) == owners =>
                {
                    continue;
                }
                (Some(next), _) => (true, next.at_ns),
                (None, _) => (false, world.record.ended_ns),
            };
            let from_ns = since_ns.max(missing_ns).max(world.quiet_ns);
            // If the owners change while one of them is alive, there is nothing to check.
            if over && until_ns < since_ns.max(missing_ns) {
                continue;
            }
            let says = || format!("{key} ({uid}) has no owner at revision {}, and is not deleted", commit.revision);
            let is_judged = world.judge_difference(None, (from_ns, until_ns), &mut findings, says);
            findings.tested(is_judged.into());
        }
    }
    findings.verdict()
}

/// Returns the removal time of each UID, or `None` if it still exists.
fn ends<'a>(world: &'a World<'_>) -> BTreeMap<&'a str, Option<Ns>> {
    let mut ends = BTreeMap::new();
    for commit in world.commits {
        if let Some(old) = commit.old.as_deref().filter(|_| commit.removes()) {
            ends.insert(old.uid(), Some(commit.at_ns));
        }
        if let Some(new) = commit.new.as_deref().filter(|_| commit.creates()) {
            ends.insert(new.uid(), None);
        }
    }
    ends
}

/// Returns the time at which the definition of the custom kind `Boat` last changed, or `None` if it is deleted at the
/// end.
fn boats_served_since(world: &World<'_>) -> Option<Ns> {
    let last = world.timeline.history(&boats_definition_key()).last()?;
    (!is_being_deleted(last.new.as_deref()?.metadata())).then_some(last.at_ns)
}

/// Returns the time since which all owners of an object have been missing, or 0 if none of them ever existed. `None` if
/// one may exist.
fn missing_since(
    key: &str,
    metadata: &ObjectMeta,
    ends: &BTreeMap<&str, Option<Ns>>,
    boats_served_ns: Option<Ns>,
) -> Option<Ns> {
    let mut since_ns = None;
    for owner in owners_of(metadata) {
        owner_key(key, owner)?;
        let served_ns = if owner.kind == BOAT { boats_served_ns? } else { 0 };
        let gone_ns = ends.get(owner.uid.as_str()).copied().unwrap_or(Some(0))?;
        since_ns = since_ns.max(Some(gone_ns.max(served_ns)));
    }
    since_ns
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    const OWNER: &str = "apps/replicasets/default/r";
    const POD: &str = "core/pods/default/a";
    const TERMINATING: &str = r#","deletionTimestamp":"2025-01-01T00:00:00Z""#;

    fn pod(owner: &str, more: &str) -> String {
        format!(
            r#"{{"metadata":{{"name":"a","namespace":"default","uid":"uid-a","ownerReferences":[{{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"r","uid":"{owner}"}}]{more}}}}}"#
        )
    }

    /// A pod whose owner is deleted at 200 s, 100 s into the quiet phase.
    fn builder() -> ClusterHistoryBuilder {
        let mut builder = ClusterHistoryBuilder::new();
        builder.put(OWNER, r#"{"metadata":{"name":"r","namespace":"default","uid":"uid-r"}}"#);
        builder.put(POD, &pod("uid-r", "")).at(200).delete(OWNER).put(POD, &pod("uid-r", r#","labels":{}"#));
        builder
    }

    #[test]
    fn timely_deletion_adoption_or_release_passes() {
        for next in [pod("uid-r", TERMINATING), pod("uid-other", ""), r#"{"metadata":{"uid":"uid-a"}}"#.to_owned()] {
            let mut builder = builder();
            builder.put("apps/replicasets/default/o", r#"{"metadata":{"name":"o","uid":"uid-other"}}"#);
            builder.at(260).put(POD, &next);
            builder.passes(check, Guarantee::C30, 1);
        }
        let mut gone = builder();
        gone.at(260).delete(POD);
        gone.passes(check, Guarantee::C30, 1);
    }

    #[test]
    fn owned_objects_and_pending_deadlines_are_not_judged() {
        let mut builder = builder();
        builder.record.ended_ns = crate::history_builder::seconds(260);
        builder.passes(check, Guarantee::C30, 0);
        let mut owned = ClusterHistoryBuilder::new();
        owned.put(OWNER, r#"{"metadata":{"name":"r","namespace":"default","uid":"uid-r"}}"#);
        owned.put(POD, &pod("uid-r", ""));
        owned.passes(check, Guarantee::C30, 0);
    }

    #[test]
    fn missing_deletion_is_flagged() {
        builder().flags(check, "(uid-a) has no owner at revision 5, and is not deleted, although nothing was pending");
        let mut never = ClusterHistoryBuilder::new();
        never.put(POD, &pod("uid-never", ""));
        never.flags(check, "nothing was pending from 100 s on");
    }

    #[test]
    fn a_custom_owner_is_missing_only_while_its_kind_is_served() {
        const DEFINITION: &str = "apiextensions.k8s.io/customresourcedefinitions/boats.sea.example.com";
        let defined = || {
            let mut builder = ClusterHistoryBuilder::new();
            builder.put(DEFINITION, r#"{"metadata":{"uid":"uid-d"}}"#);
            builder.put(POD, &pod("uid-never", "").replace("ReplicaSet", BOAT).replace("apps", record::CUSTOM_GROUP));
            builder
        };
        defined().flags(check, "is not deleted");
        defined().delete(DEFINITION).passes(check, Guarantee::C30, 0);
    }
}
