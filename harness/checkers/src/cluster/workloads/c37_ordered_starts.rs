//! C37: a StatefulSet with the policy `OrderedReady` creates a pod only after those of lower ordinals were ready.

use crate::cluster::World;
use crate::cluster::facts::is_ready;
use crate::findings::Findings;
use record::{Guarantee, Verdict};

/// Checks at each creation that the latest pod of every lower ordinal has been ready. It may have become unready since,
/// without the controller's knowledge. In trials, the ordinals of ordered sets start at 0.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C37);
    let timeline = &world.timeline;
    for commit in world.commits.iter().filter(|commit| commit.pods().1.is_some()) {
        let spec = timeline.creator(commit, "StatefulSet").and_then(|set| set.spec.as_ref());
        let ordered = spec.filter(|spec| spec.pod_management_policy == "OrderedReady");
        let Some((prefix, ordinal)) = ordered.and(commit.key.rsplit_once('-')) else { continue };
        for lower in 0..ordinal.parse::<u32>().unwrap_or(0) {
            let earlier =
                timeline.history(&format!("{prefix}-{lower}")).iter().rev().filter(|it| it.revision < commit.revision);
            findings.tested(1);
            if !earlier.take_while(|it| !it.creates()).any(|it| it.pods().1.is_some_and(is_ready)) {
                findings.violated(commit.at_ns, format!("{} was created before ordinal {lower} was ready", commit.key));
            }
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    fn second_after(policy: &str, ready: &str) -> ClusterHistoryBuilder {
        let (mut history, set) = (ClusterHistoryBuilder::new(), Some("apps/StatefulSet/db"));
        history.object("apps/statefulsets", "db", None, json!({"spec": {"podManagementPolicy": policy}}));
        history.object("core/pods", "db-0", set, json!({}));
        history.object(
            "core/pods",
            "db-0",
            set,
            json!({"status": {"conditions": [{"type": "Ready", "status": ready}]}}),
        );
        history.object("core/pods", "db-1", set, json!({}));
        history
    }

    #[test]
    fn only_a_parallel_set_need_not_wait() {
        second_after("OrderedReady", "True").passes(check, Guarantee::C37, 1);
        second_after("Parallel", "False").passes(check, Guarantee::C37, 0);
        second_after("OrderedReady", "False").flags(check, "before ordinal 0 was ready");
    }
}
