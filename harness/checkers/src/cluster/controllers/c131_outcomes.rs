//! C131: in the quiet phase, the things that users look at converge to what the API's objects say.

use crate::cluster::World;
use crate::findings::Findings;
use faults::Ns;
use record::{CONVERGE_NS, Exchanged, Guarantee, Verdict};
use std::collections::BTreeMap;

/// Judges each subject by its last look. It may be wrong only if its hosts have not been calm for [`CONVERGE_NS`].
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C131);
    let mut subjects = BTreeMap::<(&str, Option<u32>), Vec<(Ns, Option<&str>)>>::new();
    for exchange in world.record.cluster.exchanges.iter().filter(|it| it.at_ns >= world.quiet_ns) {
        if let Exchanged::Looked { subject, node, wrong } = &exchange.content {
            subjects.entry((subject, *node)).or_default().push((exchange.at_ns, wrong.as_deref()));
        }
    }
    for ((subject, node), looks) in subjects {
        let last_wrong = looks.iter().rev().find_map(|(at_ns, wrong)| Some((*at_ns, (*wrong)?)));
        let calm_ns = last_wrong.map_or(0, |(at_ns, _)| world.exclusions.longest_calm_ns(node, world.quiet_ns, at_ns));
        let at_end = last_wrong.filter(|_| looks.last().is_some_and(|(_, wrong)| wrong.is_some()));
        if at_end.is_some() && calm_ns <= CONVERGE_NS {
            continue;
        }
        findings.tested(1);
        findings.took(calm_ns);
        if let Some((at_ns, wrong)) = at_end {
            findings.violated(at_ns, format!("{subject}: a user finds {wrong}"));
        }
    }
    findings.verdict()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::Kind;

    /// Returns a history with these looks at a subject of node 1, each with its second and whether it is right.
    fn looks(looks: &[(u64, bool)]) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.inject(Kind::NodeLink, 50, 300).nodes = vec![1];
        for &(at_s, is_right) in looks {
            let wrong = (!is_right).then(|| "503 instead of 200".to_owned());
            history.at(at_s).exchanged(Exchanged::Looked { subject: "the shop".into(), node: Some(1), wrong });
        }
        history
    }

    #[test]
    fn only_the_last_look_after_a_calm_time_counts() {
        looks(&[(310, false), (400, false), (410, true)]).passes(check, Guarantee::C131, 1);
        looks(&[(310, true), (400, false)]).flags(check, "the shop: a user finds 503 instead of 200");
        looks(&[(200, false), (350, false)]).passes(check, Guarantee::C131, 0);
    }
}
