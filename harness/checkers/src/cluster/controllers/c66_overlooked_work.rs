//! C66: a controller or scheduler has queued everything that a newly elected one would do at once.
//!
//! Other guarantees detect a missed wake-up only if no later change masks it. An audit, which compares a running
//! component with a freshly started one, detects it for as long as it lasts.

use crate::cluster::World;
use crate::cluster::facts::{SECOND_NS, is_clock_fault, is_terminal};
use crate::findings::Findings;
use faults::Ns;
use record::{Guarantee, Overlooked, Verdict};

/// Maximum delay of a timer after its work is due. This is the interval of periodic controllers.
const MAX_TIMER_DELAY_NS: Ns = 15 * SECOND_NS;
/// Maximum time for which the DaemonSet controller of Kubernetes keeps a failed pod.
const MAX_DAEMON_BACKOFF_NS: Ns = 15 * 60 * SECOND_NS;

/// Checks that audits found no work, except for work that a timer requeues soon. Skips audits after a clock fault,
/// because a step of the wall clock changes which work is due without waking any controller.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C66);
    let has_true_clocks =
        |at_ns| world.injections_between(0, at_ns).all(|it| it.members.is_empty() || !is_clock_fault(it.kind));
    for audit in world.record.cluster.audits.iter().filter(|audit| has_true_clocks(audit.at_ns)) {
        findings.tested(1);
        for found in audit.overlooked.iter().filter(|found| !is_outdated(world, found, audit.at_ns)) {
            let timer = match found.due_in_ns {
                None => "has not queued it".to_owned(),
                Some(ns) if ns <= MAX_TIMER_DELAY_NS => continue,
                Some(ns) if ns <= MAX_DAEMON_BACKOFF_NS && replaces_failed_daemon(world, found) => continue,
                Some(ns) => format!("looks at it only in {} s", ns / SECOND_NS),
            };
            let (component, member, key, work) = (&found.component, audit.member + 1, &found.key, &found.work);
            findings.violated(audit.at_ns, format!("{component} on s{member} has work for {key}, but {timer}: {work}"));
        }
    }
    findings.verdict()
}

/// Returns whether the object to write has a change that the leader has not seen yet. The write would conflict, and the
/// change may still wake the leader. For example, a new pod and the update of its quota's usage reach the caches
/// separately.
fn is_outdated(world: &World<'_>, found: &Overlooked, at_ns: Ns) -> bool {
    let Some((key, known)) = &found.target else { return false };
    world.timeline.history(key).iter().any(|commit| commit.revision > *known && commit.since_ns <= at_ns)
}

/// Returns whether the work is to delete a DaemonSet's pod that has ended. The leader backs off if pods keep failing on
/// a node, and a new leader does not know of the earlier failures.
fn replaces_failed_daemon(world: &World<'_>, found: &Overlooked) -> bool {
    let pod = found.target.as_ref().and_then(|(key, known)| world.timeline.at_revision(key, *known)?.pod());
    found.component == "daemonset-controller" && pod.is_some_and(is_terminal)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use record::Audit;

    fn found(due_in_s: Option<u64>) -> ClusterHistoryBuilder {
        let (component, key, work) = ("job-controller".into(), "default/j".into(), "create pods default/j-1".into());
        let due_in_ns = due_in_s.map(|s| s * SECOND_NS);
        let overlooked = vec![Overlooked { component, key, work, target: None, due_in_ns }];
        let mut history = ClusterHistoryBuilder::new();
        history.record.cluster.audits.push(Audit { at_ns: SECOND_NS, overlooked, ..Audit::default() });
        history
    }

    #[test]
    fn work_must_be_queued_or_due_soon() {
        found(Some(3)).passes(check, Guarantee::C66, 1);
        found(Some(50)).flags(check, "looks at it only in 50 s");
        found(None).flags(check, "job-controller on s1 has work for default/j, but has not queued it");
    }

    #[test]
    fn only_a_failed_daemon_pod_may_wait_for_a_backoff() {
        let daemon = |phase: &str, due_in_s| {
            let mut history = found(due_in_s);
            let overlooked = &mut history.record.cluster.audits[0].overlooked[0];
            overlooked.component = "daemonset-controller".into();
            overlooked.target = Some(("/registry/core/pods/default/p".into(), i64::MAX));
            let pod = format!(r#"{{"metadata":{{"name":"p"}},"status":{{"phase":"{phase}"}}}}"#);
            history.put("core/pods/default/p", &pod);
            history
        };
        daemon("Failed", Some(50)).passes(check, Guarantee::C66, 1);
        daemon("Running", Some(50)).flags(check, "looks at it only in 50 s");
        daemon("Failed", Some(901)).flags(check, "looks at it only in 901 s");
        daemon("Failed", None).flags(check, "has not queued it");
    }

    #[test]
    fn conflicting_write_is_not_missed_work() {
        let audited = |at_s, known| {
            let mut history = found(None);
            let audit = &mut history.record.cluster.audits[0];
            audit.at_ns = at_s * SECOND_NS;
            audit.overlooked[0].target = Some(("/registry/core/resourcequotas/default/q".into(), known));
            history.at(20).put("core/resourcequotas/default/q", r#"{"metadata":{"name":"q"}}"#);
            history
        };
        audited(30, 0).passes(check, Guarantee::C66, 1);
        audited(30, i64::MAX).flags(check, "has not queued it");
        audited(10, 0).flags(check, "has not queued it");
    }
}
