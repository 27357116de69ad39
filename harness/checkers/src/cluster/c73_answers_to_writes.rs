//! C73: the answer to a write shows an object that is at least as new as the request.
//!
//! A server that decides by an old copy, without asking the store, acknowledges a write that never takes effect.

use super::World;
use super::workloads::users_name;
use crate::findings::Findings;
use faults::Ns;
use record::{Answer, Guarantee, Verdict};
use std::collections::BTreeMap;

/// Checks each acknowledged write of a user against the last change of its object that was observed before the request.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C73);
    let mut changes: BTreeMap<String, Vec<(Ns, i64)>> = BTreeMap::new();
    for commit in world.commits {
        changes.entry(users_name(&commit.key)).or_default().push((commit.at_ns, commit.revision));
    }
    for write in &world.record.cluster.writes {
        let Answer::Ok { resource_version: answered @ 1.. } = write.outcome else { continue };
        let Some(all) = changes.get(&write.object) else { continue };
        let Some((_, revision)) = all[..all.partition_point(|(at_ns, _)| *at_ns < write.invoked_ns)].last() else {
            continue;
        };
        findings.tested(1);
        if answered < *revision {
            let (what, object) = (&write.what, &write.object);
            let text =
                format!("{what} {object} was answered with revision {answered}, but {revision} had replaced that");
            findings.violated(write.completed_ns, text);
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::history_builder::seconds;
    use serde_json::json;

    /// Returns a history in which a pod has revision 2 from 5 s on, and revision 3 from 10 s on.
    fn answered(at_s: u64, resource_version: i64) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.at(5).object("core/pods", "a", None, json!({})).at(10).object("core/pods", "a", None, json!({}));
        let write = history.asks("label", "pods default/a");
        (write.invoked_ns, write.completed_ns) = (seconds(at_s), seconds(at_s));
        write.outcome = Answer::Ok { resource_version };
        history
    }

    #[test]
    fn an_answer_may_not_show_what_was_replaced_before_the_request() {
        answered(7, 2).passes(check, Guarantee::C73, 1);
        answered(12, 3).passes(check, Guarantee::C73, 1);
        answered(12, 2).flags(check, "answered with revision 2, but 3 had replaced that");
    }
}
