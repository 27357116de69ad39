//! C66: a controller or scheduler has queued everything that a newly elected one would do at once.
//!
//! Other guarantees see a missed wake-up only if no later change makes up for it. An audit sees it as long as it lasts.

use super::World;
use super::facts::{SECOND_NS, is_of_clocks};
use super::knowledge::Knowledge;
use crate::findings::Findings;
use faults::Ns;
use record::{Guarantee, Overlooked, Verdict};

/// Longest time by which a timer may be late for its work. Periodic controllers look this often.
const LATE_NS: Ns = 15 * SECOND_NS;

/// Checks that audits found no work, except for work that a timer brings up soon. Audits after a wrong clock are left out,
/// because a step of the wall clock changes what is due and wakes nobody.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C66);
    let knowledge = Knowledge::new(world, |_| false, std::iter::empty());
    let has_true_clocks =
        |at_ns| world.strikes_between(0, at_ns).all(|it| it.members.is_empty() || !is_of_clocks(it.kind));
    for audit in world.record.cluster.audits.iter().filter(|audit| has_true_clocks(audit.at_ns)) {
        findings.tested(1);
        for found in audit.overlooked.iter().filter(|found| !may_lack_a_charge(world, &knowledge, found, audit.at_ns)) {
            let timer = match found.due_in_ns {
                None => "has not queued it".to_owned(),
                Some(ns) if ns <= LATE_NS => continue,
                Some(ns) => format!("looks at it only in {} s", ns / SECOND_NS),
            };
            let (component, member, key, work) = (&found.component, audit.member + 1, &found.key, &found.work);
            findings.violated(audit.at_ns, format!("{component} on s{member} has work for {key}, but {timer}: {work}"));
        }
    }
    findings.verdict()
}

/// Returns whether the work is about a quota whose last change the leader may not know yet. An object and its charge reach the
/// caches separately. In between, a recount finds a difference, and its write would conflict with the charge.
fn may_lack_a_charge(world: &World<'_>, knowledge: &Knowledge, found: &Overlooked, at_ns: Ns) -> bool {
    let unknown = knowledge.known_ns(at_ns)..=at_ns + world.sample_ns();
    let changes = world.timeline.history(&format!("/registry/core/resourcequotas/{}", found.key));
    found.component == "resourcequota-controller" && changes.iter().any(|commit| unknown.contains(&commit.at_ns))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::{Audit, Kind};

    fn found(due_in_s: Option<u64>) -> ClusterHistoryBuilder {
        let (component, key, work) = ("job-controller".into(), "default/j".into(), "create pods default/j-1".into());
        let overlooked = vec![Overlooked { component, key, work, due_in_ns: due_in_s.map(|s| s * SECOND_NS) }];
        let mut history = ClusterHistoryBuilder::new();
        history.record.cluster.audits.push(Audit { at_ns: SECOND_NS, member: 0, overlooked });
        history
    }

    #[test]
    fn work_must_be_queued_or_due_soon() {
        found(Some(3)).passes(check, Guarantee::C66, 1);
        found(Some(50)).flags(check, "looks at it only in 50 s");
        found(None).flags(check, "job-controller on s1 has work for default/j, but has not queued it");
    }

    #[test]
    fn a_quota_is_not_judged_until_its_charge_must_be_known() {
        let audited_at = |at_s| {
            let mut history = found(None);
            let audit = &mut history.record.cluster.audits[0];
            (audit.at_ns, audit.overlooked[0].component) = (at_s * SECOND_NS, "resourcequota-controller".into());
            history.at(20).put("core/resourcequotas/default/j", r#"{"metadata":{"name":"j"}}"#);
            history
        };
        audited_at(20).passes(check, Guarantee::C66, 1);
        let mut later = audited_at(30);
        later.flags(check, "has not queued it");
        later.strike(Kind::EventsWithheld, 15, 40).members = vec![0];
        later.passes(check, Guarantee::C66, 1);
    }
}
