//! C42: a controller creates at most as many pods as were requested or lost.

use crate::cluster::facts::{condition, controller_uid};
use crate::cluster::workload_facts::{namespace_of, set_of, set_size, uid_of};
use crate::cluster::{Commit, Object, Pod, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Checks, at each pod creation for a ReplicaSet, that the number of pods created for it so far is at most the sum of:
/// - its initial size and all later increases;
/// - the pods that it lost;
/// - the creations that repeated the name of an earlier pod. A create without a response is retried with the same name,
///   and succeeds a second time if the first pod was deleted in the meantime.
///
/// A pod is lost if it terminated, was released, or if a client other than its controller requested its deletion or
/// that of its namespace: a user, or a component that set the condition DisruptionTarget. Other deletions are the
/// controller's own, because it had one pod too many. They do not justify another creation, so a controller that
/// alternately creates and deletes pods is detected.
///
/// Each ReplicaSet with a creation counts as one test of the guarantee.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C42);
    let mut sets: BTreeMap<&str, Demand<'_>> = BTreeMap::new();
    let mut tested: BTreeSet<&str> = BTreeSet::new();
    for commit in world.commits {
        if let Some(Object::ReplicaSet(set)) = commit.new.as_deref() {
            let demand = sets.entry(uid_of(&set.metadata)).or_default();
            let wanted = set_size(set);
            demand.asked += (wanted - demand.wanted).max(0);
            demand.wanted = wanted;
        }
        let (old, new) = commit.pods();
        if let Some(demand) = set_of(old).and_then(|set| sets.get_mut(set)) {
            let leaves = set_of(old) != set_of(new) || commit.creates();
            demand.lost += i64::from(leaves && is_lost(world, commit, old, new));
        }
        let Some(set) = new.filter(|_| commit.creates()).and_then(controller_uid) else { continue };
        let Some(demand) = sets.get_mut(set) else { continue };
        if tested.insert(set) {
            findings.tested(1);
        }
        demand.created += 1;
        demand.repeated += i64::from(!demand.names.insert(&*commit.key));
        if demand.created > demand.asked + demand.lost + demand.repeated {
            let Demand { asked, lost, created, .. } = demand;
            let text = format!(
                "{} was created for set {set} at revision {} as its pod number {created}, but only {asked} were \
                 requested and {lost} lost",
                commit.key, commit.revision
            );
            findings.violated(commit.at_ns, text);
        }
    }
    findings.verdict()
}

/// The demand for pods of a ReplicaSet.
#[derive(Default)]
struct Demand<'a> {
    wanted: i64,
    /// First size plus all increases.
    asked: i64,
    lost: i64,
    created: i64,
    /// Registry keys of its pods.
    names: BTreeSet<&'a str>,
    /// Number of creations that repeated an earlier name.
    repeated: i64,
}

/// Returns whether a ReplicaSet lost an active pod by this change, instead of deleting it itself.
fn is_lost(world: &World<'_>, commit: &Commit, old: Option<&Pod>, new: Option<&Pod>) -> bool {
    let Some(old) = old else { return false };
    let new = new.filter(|new| new.uid() == old.uid());
    let deleted = new.is_none_or(|new| new.metadata.deletion_timestamp.is_some());
    let namespace = format!("namespaces {}", namespace_of(&commit.key).unwrap_or_default());
    let is_disrupted = |pod: &Pod| condition(pod, "DisruptionTarget").is_some_and(|target| target.status == "True");
    !deleted
        || is_disrupted(old)
        || new.is_some_and(is_disrupted)
        || world.is_deleted_by_user(commit)
        || world.count_user_requests(&["delete"], &namespace, 0, commit.at_ns) > 0
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::FORCE_DELETE;

    fn sized(history: &mut ClusterHistoryBuilder, replicas: u32) {
        let json =
            format!(r#"{{"metadata":{{"name":"r","uid":"uid-r"}},"spec":{{"replicas":{replicas},"selector":{{}}}}}}"#);
        history.put("apps/replicasets/default/r", &json);
    }

    fn pod(history: &mut ClusterHistoryBuilder, name: &str, metadata: &str, status: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"{name}","uid":"uid-{name}","ownerReferences":[{{"apiVersion":"apps/v1","kind":"ReplicaSet","name":"r","uid":"uid-r","controller":true}}]{metadata}}},"status":{{{status}}}}}"#
        );
        history.put(&format!("core/pods/default/{name}"), &json);
    }

    /// The size is set to 2, 1 and 3. Three pods are lost: one fails, one is disrupted, and a user deletes one.
    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        sized(&mut history, 2);
        pod(&mut history, "a", "", "");
        pod(&mut history, "b", "", "");
        sized(&mut history, 1);
        history.delete("core/pods/default/b");
        sized(&mut history, 3);
        pod(&mut history, "c", "", "");
        pod(&mut history, "d", "", "");
        pod(&mut history, "a", "", r#""phase":"Failed""#);
        pod(&mut history, "e", "", "");
        let target = r#""conditions":[{"type":"DisruptionTarget","status":"True"}]"#;
        pod(&mut history, "c", "", target);
        pod(&mut history, "c", r#","deletionTimestamp":"2025-01-01T00:00:00Z""#, target);
        pod(&mut history, "f", "", "");
        history.delete("core/pods/default/c");
        history.asks("delete", "pods default/d");
        history.delete("core/pods/default/d");
        pod(&mut history, "g", "", "");
        history
    }

    #[test]
    fn a_create_that_is_sent_again_after_its_pod_was_deleted_passes() {
        let mut history = ClusterHistoryBuilder::new();
        sized(&mut history, 1);
        pod(&mut history, "a", "", "");
        // The garbage collector deletes the pod, which is no reason to replace it.
        history.delete("core/pods/default/a");
        pod(&mut history, "a", "", "");
        history.passes(check, Guarantee::C42, 1);
        history.delete("core/pods/default/a");
        pod(&mut history, "b", "", "");
        history.flags(check, "its pod number 3, but only 1 were requested and 0 lost");
    }

    #[test]
    fn a_pod_is_lost_if_a_user_deletes_it_by_force_by_label_or_with_its_namespace() {
        for (what, object) in
            [(FORCE_DELETE, "pods default/a"), ("delete", "pods default/team=red"), ("delete", "namespaces default")]
        {
            let mut history = ClusterHistoryBuilder::new();
            sized(&mut history, 1);
            pod(&mut history, "a", r#","namespace":"default","labels":{"team":"red"}"#, "");
            history.asks(what, object);
            history.delete("core/pods/default/a");
            pod(&mut history, "b", "", "");
            history.passes(check, Guarantee::C42, 1);
        }
    }

    #[test]
    fn creations_for_requested_and_lost_pods_pass() {
        history().passes(check, Guarantee::C42, 1);
    }

    #[test]
    fn extra_creation_is_flagged() {
        let mut history = history();
        pod(&mut history, "h", "", "");
        let text = "core/pods/default/h was created for set uid-r at revision 18 as its pod number 8, but only 4 were \
                    requested and 3 lost";
        history.flags(check, text);
    }

    #[test]
    fn alternating_creates_and_deletes_are_flagged() {
        let mut history = ClusterHistoryBuilder::new();
        sized(&mut history, 1);
        for name in ["a", "b"] {
            pod(&mut history, name, "", "");
            history.delete(&format!("core/pods/default/{name}"));
        }
        history.flags(
            check,
            "core/pods/default/b was created for set uid-r at revision 5 as its pod number 2, but only 1",
        );
    }

    #[test]
    fn a_deletion_by_label_does_not_cover_later_pods() {
        let mut history = ClusterHistoryBuilder::new();
        history.asks("delete", "pods default/team=red");
        sized(history.at(20), 1);
        pod(history.at(30), "a", r#","namespace":"default","labels":{"team":"red"}"#, "");
        history.delete("core/pods/default/a");
        pod(&mut history, "b", "", "");
        history.flags(check, "only 1 were requested and 0 lost");
    }
}
