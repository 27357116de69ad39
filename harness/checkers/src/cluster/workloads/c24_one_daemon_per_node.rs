//! C24: a node has at most one active pod of a DaemonSet, or two if the set surges.

use crate::cluster::World;
use crate::cluster::excerpts::daemon_node;
use crate::cluster::facts::{controller_uid, is_active};
use crate::findings::Findings;
use api::IntOrString;
use record::{Guarantee, Verdict};
use std::collections::{BTreeMap, BTreeSet};

/// Counts the active pods of the same set and node whenever a daemon's pod is created.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C24);
    let timeline = &world.timeline;
    let mut active: BTreeMap<(Option<&str>, &str), BTreeSet<&str>> = BTreeMap::new();
    for commit in world.commits {
        let (old, new) = commit.pods();
        if let Some(old) =
            old.filter(|old| !new.is_some_and(|new| is_active(new) && controller_uid(new) == controller_uid(old)))
        {
            active.entry((controller_uid(old), daemon_node(old))).or_default().remove(old.name());
        }
        let (Some(pod), Some(set)) = (new, timeline.creator(commit, "DaemonSet")) else { continue };
        let surge = set.spec.as_ref().and_then(|spec| spec.update_strategy.rolling_update.as_ref()?.max_surge.as_ref());
        let allowed = if surge.is_some_and(|surge| *surge != IntOrString::Int(0)) { 2 } else { 1 };
        let here = active.entry((controller_uid(pod), daemon_node(pod))).or_default();
        here.insert(pod.name());
        findings.tested(1);
        if here.len() > allowed {
            findings.violated(
                commit.at_ns,
                format!("node {} has too many pods of {}: {here:?}", daemon_node(pod), set.name()),
            );
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    fn placed(surge: u32, nodes: [&str; 2]) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.object(
            "apps/daemonsets",
            "d",
            None,
            json!({"spec": {"updateStrategy": {"rollingUpdate": {"maxSurge": surge}}}}),
        );
        for (name, node) in ["a", "b"].into_iter().zip(nodes) {
            history.object("core/pods", name, Some("apps/DaemonSet/d"), json!({"spec": {"nodeName": node}}));
        }
        history
    }

    #[test]
    fn only_a_surge_puts_two_pods_on_a_node() {
        placed(0, ["n1", "n2"]).passes(check, Guarantee::C24, 2);
        placed(1, ["n1", "n1"]).passes(check, Guarantee::C24, 2);
        placed(0, ["n1", "n1"]).flags(check, "too many pods");
    }
}
