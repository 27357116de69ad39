//! C73: the response to a write shows an object that is at least as new as the request.
//!
//! A server that decides from a stale copy, without consulting the store, may acknowledge a write that never takes
//! effect, or reject one for an object that has since been created or deleted.

use crate::cluster::workload_facts::users_name;
use crate::cluster::{Commit, World};
use crate::findings::Findings;
use record::{Answer, Guarantee, UserWrite, Verdict};
use std::collections::BTreeMap;

/// Checks the response to each user write against the last change of its object that was observed before the request.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C73);
    let mut changes: BTreeMap<String, Vec<&Commit>> = BTreeMap::new();
    for commit in world.commits {
        changes.entry(users_name(&commit.key)).or_default().push(commit);
    }
    for write in &world.record.cluster.writes {
        let Some(judged) = judge(write, changes.get(&write.object).map_or(&[], Vec::as_slice)) else { continue };
        findings.tested(1);
        if let Err(why) = judged {
            findings.violated(write.completed_ns, format!("{} {} was answered with {why}", write.what, write.object));
        }
    }
    findings.verdict()
}

/// Returns `None` if the response has no information about the object.
fn judge(write: &UserWrite, changes: &[&Commit]) -> Option<Result<(), String>> {
    let (before, after) = changes.split_at(changes.partition_point(|commit| commit.at_ns < write.invoked_ns));
    let mut during = after.iter().take_while(|commit| commit.since_ns <= write.completed_ns);
    let wrong = match &write.outcome {
        Answer::Ok { resource_version: answered @ 1.. } => {
            let revision = before.last()?.revision;
            (*answered < revision).then(|| format!("revision {answered}, but {revision} had replaced that"))
        }
        Answer::Refused { code: 404, .. } => {
            // A collection always exists, even if its selector matches nothing.
            let is_collection = write.object.contains('=');
            let exists = is_collection || (!before.last()?.removes() && !during.any(|commit| commit.removes()));
            exists.then(|| "NotFound, although it existed".to_owned())
        }
        Answer::Refused { reason, .. } if reason == "AlreadyExists" => (before.last()?.removes()
            && during.next().is_none())
        .then(|| "AlreadyExists, although it was gone".to_owned()),
        Answer::Ok { .. } | Answer::Refused { .. } | Answer::Unknown { .. } => return None,
    };
    Some(wrong.map_or(Ok(()), Err))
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
    fn response_must_not_show_a_superseded_version() {
        answered(7, 2).passes(check, Guarantee::C73, 1);
        answered(12, 3).passes(check, Guarantee::C73, 1);
        answered(12, 2).flags(check, "answered with revision 2, but 3 had replaced that");
    }

    #[test]
    fn errors_must_match_whether_the_object_exists() {
        let refused = |at_s, object, code, reason: &str| {
            let mut history = ClusterHistoryBuilder::new();
            history.at(5).object("core/pods", "a", None, json!({})).at(10).delete("core/pods/default/a");
            let write = history.asks("write", object);
            (write.invoked_ns, write.completed_ns) = (seconds(at_s), seconds(at_s));
            write.outcome = Answer::Refused { code, reason: reason.to_owned() };
            history
        };
        refused(12, "pods default/a", 404, "NotFound").passes(check, Guarantee::C73, 1);
        refused(7, "pods default/a", 409, "AlreadyExists").passes(check, Guarantee::C73, 1);
        refused(7, "pods default/a", 404, "NotFound").flags(check, "although it existed");
        refused(12, "pods default/a", 409, "AlreadyExists").flags(check, "although it was gone");
        refused(12, "pods default/app=web", 404, "NotFound").flags(check, "although it existed");
    }
}
