//! C61: the pages of a list show one revision, or end in 410.

use crate::cluster::World;
use crate::cluster::facts::Timeline;
use crate::findings::Findings;
use record::{Exchanged, Guarantee, ListEnd, PagedList, Verdict};

/// Compares each list that needed a continue token with the objects in the store at the revision of its first page.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C61);
    for exchange in &world.record.cluster.exchanges {
        let Exchanged::Paged(list) = &exchange.content else { continue };
        let Some(first) = list.pages.first() else { continue };
        findings.tested(u64::from(list.pages.len() > 1 || matches!(list.end, ListEnd::Refused(_))));
        if let Err(why) = judge(&world.timeline, list, first.revision) {
            findings
                .violated(exchange.at_ns, format!("a list of {} at revision {} {why}", list.prefix, first.revision));
        }
    }
    findings.verdict()
}

fn judge(timeline: &Timeline<'_>, list: &PagedList, revision: i64) -> Result<(), String> {
    if let Some(page) = list.pages.iter().find(|page| page.revision != revision) {
        return Err(format!("has a page of revision {}", page.revision));
    }
    let stored = timeline.list(&list.prefix, revision, |object| {
        let labels = object.metadata().labels.as_ref();
        list.label.as_ref().is_none_or(|label| labels.is_some_and(|all| all.contains_key(label)))
    });
    let mut stored = stored.iter().map(|(name, version)| (name, *version));
    for (name, version) in list.pages.iter().flat_map(|page| &page.items) {
        let expected = stored.next();
        if expected != Some((name, *version)) {
            return Err(format!("has {name} of revision {version} where the store had {expected:?}"));
        }
    }
    match list.end {
        ListEnd::Complete => stored.next().map_or(Ok(()), |(name, _)| Err(format!("ends before {name}"))),
        ListEnd::Refused(410) | ListEnd::Abandoned => Ok(()),
        ListEnd::Refused(code) => Err(format!("ends in status {code}")),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::ListPage;

    /// Returns a history in which `a` is written at revision 2, and `b` at 3 and 4. Each page has its revision and one
    /// object.
    fn lists(pages: &[(i64, &str, i64)], end: ListEnd) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.put("core/secrets/a", "{}").put("core/secrets/b", "{}").put("core/secrets/b", "{}");
        let pages = pages.iter().map(|&(revision, name, at)| ListPage { revision, items: vec![(name.into(), at)] });
        let list = PagedList { prefix: "/registry/core/secrets/".into(), label: None, pages: pages.collect(), end };
        history.exchanged(Exchanged::Paged(list));
        history
    }

    #[test]
    fn later_pages_show_the_revision_of_the_first() {
        lists(&[(3, "a", 2), (3, "b", 3)], ListEnd::Complete).passes(check, Guarantee::C61, 1);
        lists(&[(3, "a", 2), (4, "b", 4)], ListEnd::Complete).flags(check, "has a page of revision 4");
        lists(&[(3, "a", 2), (3, "b", 4)], ListEnd::Complete).flags(check, "has b of revision 4 where");
    }

    #[test]
    fn a_list_ends_early_only_in_410() {
        lists(&[(3, "a", 2)], ListEnd::Refused(410)).passes(check, Guarantee::C61, 1);
        lists(&[(3, "a", 2)], ListEnd::Refused(400)).flags(check, "ends in status 400");
        lists(&[(3, "a", 2)], ListEnd::Complete).flags(check, "ends before b");
    }
}
