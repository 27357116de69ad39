//! C126: the application of a scenario meets its expectations. The code of drills has judged them during the trial.

use crate::findings::Findings;
use record::{Guarantee, Record, UnprovenCause, Verdict};

pub(crate) fn check(record: &Record) -> Option<Verdict> {
    let history = record.cluster.application.as_ref()?;
    let focus = record.config.application.as_ref()?.focus.as_ref();
    let mut findings = Findings::of(Guarantee::C126);
    findings.tested(history.judged);
    for broken in history.broken.iter().filter(|it| focus.is_none_or(|focus| *focus == it.expectation)) {
        findings.violated(history.ready_ns + broken.at_ns, broken.text.clone());
    }
    let unhealed = history.unproven.iter().filter(|it| it.cause == UnprovenCause::Unexplained && focus.is_none());
    for unhealed in unhealed.filter(|it| history.broken.is_empty() && !record.config.accepted.contains(&it.subject)) {
        let text = format!("{}; if that is intended, write `accept = [{:?}]`", unhealed.obstacle, unhealed.subject);
        findings.violated(record.ended_ns, text);
    }
    Some(findings.verdict())
}
