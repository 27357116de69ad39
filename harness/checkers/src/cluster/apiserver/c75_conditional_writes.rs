//! C75: an update or deletion with a precondition applies only to the object that it names, and no write undoes a
//! concurrent patch.

use crate::cluster::{Object, World};
use crate::findings::Findings;
use record::{BASED_ON, COUNTERS, Exchanged, Guarantee, STAMP, Verdict};

/// Checks each change of the ConfigMaps that conditional writers share. Updates carry their precondition in an
/// annotation, and deletions are recorded in advance.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C75);
    for (key, history) in world.timeline.below(&format!("/registry/core/configmaps/{COUNTERS}/")) {
        for (before, commit) in history.iter().zip(&history[1..]) {
            let Some(old) = commit.old.as_deref() else { continue };
            findings.tested(1);
            let wrong = match commit.new.as_deref() {
                Some(new) => wrong_update(old, before.revision, new),
                None => (!is_deletion_wanted(world, old, before.revision)).then(|| "was deleted".to_owned()),
            };
            if let Some(what) = wrong {
                let text = format!("{key} of revision {} {what} at revision {}", before.revision, commit.revision);
                findings.violated(commit.at_ns, text);
            }
        }
    }
    findings.verdict()
}

fn wrong_update(old: &Object, revision: i64, new: &Object) -> Option<String> {
    let based_on = annotation(new, BASED_ON);
    if based_on != annotation(old, BASED_ON) && based_on != Some(&revision.to_string()) {
        return Some(format!("was overwritten by an update of {based_on:?}"));
    }
    let mut keys = old.metadata().annotations.iter().flat_map(|all| all.keys());
    keys.find(|key| key.starts_with(STAMP) && annotation(new, key).is_none()).map(|key| format!("lost {key}"))
}

fn annotation<'a>(object: &'a Object, key: &str) -> Option<&'a String> {
    object.metadata().annotations.as_ref()?.get(key)
}

fn is_deletion_wanted(world: &World<'_>, object: &Object, stored: i64) -> bool {
    world.record.cluster.exchanges.iter().any(|exchange| {
        let Exchanged::Deletes { uid, revision } = &exchange.content else { return false };
        uid == object.uid() && revision.is_none_or(|revision| revision == stored)
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::{Value, json};

    const KEY: &str = "core/configmaps/counters/a";

    /// Returns a history in which an object has these annotations, from revision 2 on.
    fn history(versions: &[Value]) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        for annotations in versions {
            history.put(KEY, &json!({"metadata": {"uid": "a", "annotations": annotations}}).to_string());
        }
        history
    }

    #[test]
    fn an_update_follows_the_version_that_it_has_read() {
        history(&[json!({}), json!({BASED_ON: "2"}), json!({BASED_ON: "2"})]).passes(check, Guarantee::C75, 2);
        history(&[json!({}), json!({}), json!({BASED_ON: "2"})]).flags(check, "of revision 3 was overwritten");
        history(&[json!({"example.com/stamp-1": ""}), json!({})]).flags(check, "lost example.com/stamp-1");
    }

    #[test]
    fn a_deletion_takes_only_the_object_that_it_names() {
        let deleted = |uid: &str, revision| {
            let mut history = history(&[json!({}), json!({})]);
            history.exchanged(Exchanged::Deletes { uid: uid.into(), revision }).delete(KEY);
            history
        };
        deleted("a", None).passes(check, Guarantee::C75, 2);
        deleted("a", Some(3)).passes(check, Guarantee::C75, 2);
        deleted("a", Some(2)).flags(check, "was deleted");
        deleted("b", None).flags(check, "was deleted");
    }
}
