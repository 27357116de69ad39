//! C47: no pod is created beyond a ResourceQuota.

use crate::cluster::facts::is_active;
use crate::cluster::{Object, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Counts the pods of each namespace with a pod quota, revision by revision. Lowering a quota below the current usage
/// is not a violation, but the next creation is. Terminating pods are not counted, because they release their quota
/// once their grace period has passed on the counting component's clock, even if their node is unreachable.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C47);
    let mut pods: BTreeMap<&str, BTreeSet<&str>> = BTreeMap::new();
    let mut limits: BTreeMap<&str, usize> = BTreeMap::new();
    for commit in world.commits {
        match (commit.old.as_deref(), commit.new.as_deref()) {
            (old, Some(Object::Pod(pod))) => {
                let there = pods.entry(pod.namespace()).or_default();
                if !is_active(pod) {
                    there.remove(&*commit.key);
                    continue;
                }
                there.insert(&commit.key);
                let limit = limits.get(pod.namespace()).filter(|_| old.is_none());
                let Some(limit) = limit else { continue };
                findings.tested(1);
                if there.len() > *limit {
                    let text =
                        format!("{} is pod {} of {limit} in revision {}", commit.key, there.len(), commit.revision);
                    findings.violated(commit.at_ns, text);
                }
            }
            (Some(Object::Pod(pod)), None) => drop(pods.entry(pod.namespace()).or_default().remove(&*commit.key)),
            (_, Some(Object::Quota(quota))) => match quota.pods {
                Some(limit) => drop(limits.insert(&quota.namespace, limit)),
                None => drop(limits.remove(&*quota.namespace)),
            },
            (Some(Object::Quota(quota)), None) => drop(limits.remove(&*quota.namespace)),
            _ => {}
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    fn pod(history: &mut ClusterHistoryBuilder, name: &str, phase: &str) {
        let json = format!(r#"{{"metadata":{{"name":"{name}","namespace":"a"}},"status":{{"phase":"{phase}"}}}}"#);
        history.put(&format!("core/pods/a/{name}"), &json);
    }

    fn quota(history: &mut ClusterHistoryBuilder, pods: u32) {
        let json = format!(r#"{{"metadata":{{"name":"q","namespace":"a"}},"status":{{"hard":{{"pods":"{pods}"}}}}}}"#);
        history.put("core/resourcequotas/a/q", &json);
    }

    #[test]
    fn quota_counts_only_active_pods() {
        let mut history = ClusterHistoryBuilder::new();
        pod(&mut history, "early", "Running");
        quota(&mut history, 2);
        pod(&mut history, "x", "Pending");
        pod(&mut history, "early", "Succeeded");
        pod(&mut history, "y", "Pending");
        quota(&mut history, 1);
        history.passes(check, Guarantee::C47, 2);
        pod(&mut history, "z", "Pending");
        history.flags(check, "is pod 3 of 1");
    }

    #[test]
    fn terminating_pod_on_lost_node_uses_no_quota() {
        let mut history = ClusterHistoryBuilder::new();
        quota(&mut history, 1);
        let leaving = r#"{"metadata":{"name":"x","namespace":"a","deletionTimestamp":"2030-01-01T00:00:00Z"}}"#;
        pod(&mut history, "x", "Running");
        history.put("core/pods/a/x", leaving);
        pod(&mut history, "y", "Pending");
        history.passes(check, Guarantee::C47, 2);
        pod(&mut history, "z", "Pending");
        history.flags(check, "is pod 2 of 1");
    }
}
