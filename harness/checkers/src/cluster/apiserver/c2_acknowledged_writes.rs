//! C2 in trials of real processes, where no test client uses the store directly: writes that the API acknowledged are
//! durable.

use crate::cluster::workload_facts::users_name;
use crate::cluster::{Commit, World};
use crate::findings::Findings;
use record::{Answer, ApiRead, Exchanged, Freshness, Guarantee, ObjectFilter, UserWrite, Verdict};
use std::collections::BTreeMap;

/// Checks that watches showed each acknowledged write, and that later consistent lists have it or a newer version.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C2);
    let mut changes: BTreeMap<String, Vec<&Commit>> = BTreeMap::new();
    for commit in world.commits {
        changes.entry(users_name(&commit.key)).or_default().push(commit);
    }
    let lists = world.record.cluster.exchanges.iter().filter_map(|exchange| match &exchange.content {
        Exchanged::Read(read) if read.selection.filter == ObjectFilter::All => Some(read),
        _ => None,
    });
    let lists: Vec<&ApiRead> = lists.collect();
    // A collection delete has a selector in place of a name, and its response has the revision of a list.
    for write in world.record.cluster.writes.iter().filter(|write| !write.object.contains('=')) {
        let Answer::Ok { resource_version: revision @ 1.. } = write.outcome else { continue };
        findings.tested(1);
        if let Some(how) =
            describe_lost_write(write, revision, changes.get(&write.object).map_or(&[], Vec::as_slice), &lists)
        {
            let text = format!("{} {} was acknowledged with revision {revision}, but {how}", write.what, write.object);
            findings.violated(write.completed_ns, text);
        }
    }
    findings.verdict()
}

fn describe_lost_write(write: &UserWrite, revision: i64, changes: &[&Commit], lists: &[&ApiRead]) -> Option<String> {
    let Some(at) = changes.iter().position(|commit| commit.revision == revision) else {
        return Some("no watch showed it".to_owned());
    };
    lists.iter().find_map(|ApiRead { selection, freshness, found }| {
        let name = changes[at].key.strip_prefix(&selection.prefix)?;
        let is_later = matches!(freshness, Freshness::Current(sent_ns) if *sent_ns > write.completed_ns);
        let is_kept = match found.items.iter().find(|(listed, _)| listed == name) {
            Some((_, version)) => *version >= revision,
            None => changes[at..].iter().any(|commit| commit.removes() && commit.revision <= found.revision),
        };
        (is_later && !is_kept).then(|| format!("a later list of revision {} lacks it", found.revision))
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::history_builder::seconds;
    use record::{ListPage, Selection, Vantage};
    use serde_json::json;

    /// Returns a history in which a pod has the revisions 2 and 3, and a list follows an acknowledged write.
    fn history(acknowledged: i64, listed: &[i64]) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.object("core/pods", "a", None, json!({})).object("core/pods", "a", None, json!({}));
        history.asks("label", "pods default/a").outcome = Answer::Ok { resource_version: acknowledged };
        history.exchanged(Exchanged::Read(ApiRead {
            selection: Selection { prefix: "/registry/core/pods/".into(), filter: ObjectFilter::All },
            freshness: Freshness::Current(seconds(100)),
            found: ListPage { revision: 4, items: listed.iter().map(|it| ("default/a".into(), *it)).collect() },
        }));
        history
    }

    #[test]
    fn an_acknowledged_write_stays_until_it_is_replaced() {
        history(2, &[3]).passes(check, Guarantee::C2, 1);
        history(3, &[]).delete("core/pods/default/a").passes(check, Guarantee::C2, 1);
        history(3, &[]).flags(check, "lacks it");
        history(3, &[2]).flags(check, "lacks it");
        history(4, &[3]).flags(check, "no watch showed it");
    }

    #[test]
    fn both_vantages_together_judge_all_that_either_does() {
        let judged = |vantage| {
            let mut history = history(4, &[3]);
            history.record.cluster.vantage = vantage;
            crate::judge(&history.record)
        };
        let ids = |verdicts: Vec<Verdict>| verdicts.into_iter().map(|it| it.guarantee).collect::<Vec<_>>();
        let both = judged(Vantage::Both);
        assert!(both.iter().any(|it| it.guarantee == Guarantee::C2 && it.violations.len() == 1));
        let both = ids(both);
        assert_eq!(both, ids(judged(Vantage::Inside)));
        assert!(ids(judged(Vantage::Outside)).iter().all(|id| both.contains(id)));
    }
}
