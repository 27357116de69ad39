//! C49: terminating objects of every kind are removed.

use crate::cluster::cloud::exclusions::has_cloud_finalizer;
use crate::cluster::excerpts::CLAIMS;
use crate::cluster::facts::{deletion_grace_ns, grace_ns, is_active};
use crate::cluster::objects::REGISTRY;
use crate::cluster::workload_facts::{NAMESPACES, has_foreign_finalizer, is_being_deleted, namespace_of};
use crate::cluster::{Commit, World};
use crate::findings::Findings;
use faults::Ns;
use record::{Guarantee, Verdict};
use std::collections::BTreeMap;

/// Checks that no object is still being deleted at the end, unless a user's finalizer in its namespace is pending. A
/// namespace waits for its contents, an owner may wait for its dependents, and a claim waits for the pods that use it.
///
/// Pods, and objects that wait for them, may take their grace period: the longest one in the namespace applies. C36
/// checks the pods themselves, and C95 the objects that wait for a cloud.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C49);
    let timeline = &world.timeline;
    let held = DeletionBlockers::new(world);
    for (key, history) in timeline.below(REGISTRY) {
        let mut deleted: Option<&Commit> = None;
        for commit in history {
            if commit.removes()
                && let Some(deleted) = deleted.take()
            {
                judge(world, key, deleted, commit.at_ns, &held, &mut findings);
            }
            if commit.new.as_deref().is_some_and(|new| is_being_deleted(new.metadata()) && new.pod().is_none()) {
                deleted = deleted.or(Some(commit));
            }
        }
        if let Some(deleted) = deleted {
            judge(world, key, deleted, world.record.ended_ns, &held, &mut findings);
        }
    }
    findings.verdict()
}

fn judge(
    world: &World<'_>,
    key: &str,
    deleted: &Commit,
    until_ns: Ns,
    held: &DeletionBlockers<'_>,
    findings: &mut Findings,
) {
    if deleted.new.as_deref().is_some_and(|it| has_cloud_finalizer(it.metadata())) {
        return;
    }
    let namespace = scope(key).unwrap_or_default();
    let held_ns = held.until_ns.get(namespace).copied().unwrap_or(0);
    let grace_ns = held.grace_ns.get(namespace).copied().unwrap_or(0);
    let from_ns = world.quiet_ns.max(deleted.at_ns).max(held_ns).max(held.in_use_until_ns(key, deleted));
    if until_ns > from_ns {
        let says = || format!("{key} is still being deleted");
        let is_judged = world.judge_difference(None, (from_ns + grace_ns, until_ns), findings, says);
        findings.tested(is_judged.into());
    }
}

/// Returns an object's namespace, or its name if it is a namespace.
fn scope(key: &str) -> Option<&str> {
    key.strip_prefix(NAMESPACES).or_else(|| namespace_of(key))
}

/// The causes that may delay deletions in each namespace.
struct DeletionBlockers<'a> {
    /// Time from which no object has a user's finalizer.
    until_ns: BTreeMap<&'a str, Ns>,
    /// Longest grace period of a pod.
    grace_ns: BTreeMap<&'a str, Ns>,
    /// The pods that use each claim, by the claim's key. Each entry has the pod's creation revision and the time until
    /// which the pod is active.
    users: BTreeMap<String, Vec<(i64, Ns)>>,
}

impl<'a> DeletionBlockers<'a> {
    fn new(world: &World<'a>) -> Self {
        let mut held = Self { until_ns: BTreeMap::new(), grace_ns: BTreeMap::new(), users: BTreeMap::new() };
        for (key, history) in world.timeline.below(REGISTRY) {
            let Some(namespace) = scope(key) else { continue };
            let last = history
                .iter()
                .rposition(|commit| commit.new.as_deref().is_some_and(|new| has_foreign_finalizer(new.metadata())));
            if let Some(last) = last {
                let lifted_ns = history.get(last + 1).map_or(world.record.ended_ns, |commit| commit.at_ns);
                let until_ns = held.until_ns.entry(namespace).or_default();
                *until_ns = lifted_ns.max(*until_ns);
            }
            for pod in history.iter().filter_map(|commit| commit.pods().1) {
                let longest_ns = held.grace_ns.entry(namespace).or_default();
                *longest_ns = grace_ns(pod).max(deletion_grace_ns(pod).unwrap_or(0)).max(*longest_ns);
            }
        }
        for life in &world.lives {
            let born = life.born();
            let until_ns = life.first(|pod| !is_active(pod)).map_or(life.until_ns(world), |version| version.at_ns);
            let volumes = born.pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
            for claim in volumes.filter_map(|volume| volume.persistent_volume_claim.as_ref()) {
                let key = format!("{CLAIMS}{}/{}", born.pod.namespace(), claim.claim_name);
                held.users.entry(key).or_default().push((born.revision, until_ns));
            }
        }
        held
    }

    /// Returns the time until which a deleted claim has an active pod that is older than the deletion; 0 for other
    /// objects.
    fn in_use_until_ns(&self, key: &str, deleted: &Commit) -> Ns {
        let older = self.users.get(key).into_iter().flatten().filter(|(born, _)| *born < deleted.revision);
        older.map(|(_, until_ns)| *until_ns).max().unwrap_or(0)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    /// A namespace that is deleted at 120 s, with an object that a finalizer holds until `lifted_s`.
    fn history(lifted_s: u64, gone_s: Option<u64>) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let held = |held: &str| format!(r#"{{"metadata":{{"name":"a","uid":"uid-a","finalizers":[{held}]}}}}"#);
        history.put("core/namespaces/n", r#"{"metadata":{"name":"n","uid":"uid-n"}}"#);
        history.put("core/configmaps/n/a", &held(r#""example.com/x""#));
        let going = r#"{"metadata":{"name":"n","uid":"uid-n","deletionTimestamp":"2030-01-01T00:00:00Z"}}"#;
        history.at(120).put("core/namespaces/n", going);
        history.at(lifted_s).put("core/configmaps/n/a", &held(""));
        if let Some(gone_s) = gone_s {
            history.at(gone_s).delete("core/namespaces/n");
        }
        history
    }

    #[test]
    fn namespace_removed_after_its_last_finalizer_passes() {
        history(130, Some(189)).passes(check, Guarantee::C49, 1);
        history(300, Some(340)).passes(check, Guarantee::C49, 1);
        history(570, None).passes(check, Guarantee::C49, 0);
    }

    #[test]
    fn a_namespace_may_stay_while_a_finalizer_of_its_own_holds_it() {
        let mut history = ClusterHistoryBuilder::new();
        let metadata = r#""name":"n","uid":"uid-n","deletionTimestamp":"2030-01-01T00:00:00Z""#;
        history
            .at(120)
            .put("core/namespaces/n", &format!(r#"{{"metadata":{{{metadata},"finalizers":["example.com/x"]}}}}"#));
        history.passes(check, Guarantee::C49, 0);
        history.at(300).put("core/namespaces/n", &format!(r#"{{"metadata":{{{metadata}}}}}"#));
        history.flags(check, "from 300 s on");
    }

    #[test]
    fn a_namespace_that_stays_is_flagged() {
        history(130, None).flags(check, "namespaces/n is still being deleted, although nothing was pending from 130 s");
    }

    #[test]
    fn a_deleted_claim_stays_only_while_a_pod_runs_with_it() {
        let history = |claim: &str| {
            let mut history = ClusterHistoryBuilder::new();
            let volumes = json!([{"name": "data", "persistentVolumeClaim": {"claimName": claim}}]);
            history.object("core/pods", "p", None, json!({"spec": {"volumes": volumes}}));
            let going = json!({"metadata": {"deletionTimestamp": "2030-01-01T00:00:00Z"}});
            history.at(120).object("core/persistentvolumeclaims", "a", None, going);
            history
        };
        history("a").passes(check, Guarantee::C49, 0);
        history("b").flags(check, "is still being deleted");
    }
}
