//! Finds remedies, and tries them on the same seeds.
//!
//! ```text
//! failures ─▶ fixes ─▶ a few failing cases ─ no further fix ─▶ all cases ─ nothing is worse ─▶ remedies
//!               ▲────────────┴── one weakness hid another ────────┘
//! ```
//!
//! The fixes of all workloads are tried together, so the cost does not grow with the number of findings.

mod fixes;

use crate::causes::Weakness;
use crate::course::Run;
use crate::judge::{self, Failure};
use crate::runner::Runner;
use crate::workload::Model;
use crate::{Case, Drill, Remedy, RunError, Violation};
use fixes::Fixes;
use std::collections::BTreeSet;
use std::sync::Arc;

/// Limit of attempts on a few cases before each attempt on all.
const MAX_PROBES: usize = 3;
/// Limit of attempts on all cases, each of which costs as much as the drills.
const MAX_ATTEMPTS: usize = 3;

/// Returns the remedy, if one is found, for each group of failures in `runs`.
pub(crate) fn search(
    runner: &Runner<'_>,
    model: &Model,
    runs: &[Run],
    groups: &[Vec<Failure<'_>>],
) -> Result<Vec<Option<Remedy>>, RunError> {
    let known: BTreeSet<_> = flaws(model, runs).iter().map(key).collect();
    let (mut fixes, mut remedies) = (Fixes::default(), vec![None; groups.len()]);
    let mut probes = fixes.extend(model, groups.iter().flatten());
    for _ in 0..MAX_ATTEMPTS {
        for _ in 0..MAX_PROBES {
            let Some((patched, tried)) = attempt(runner, model, &fixes, &probes)? else { break };
            probes = fixes.extend(model, judge::failures(&patched, &tried).iter());
        }
        let cases: Vec<Case> = runs.iter().map(|run| run.case.clone()).collect();
        let Some((patched, tried)) = attempt(runner, model, &fixes, &cases)? else { break };
        let (left, mut worse) = (judge::failures(&patched, &tried), flaws(&patched, &tried));
        worse.retain(|flaw| !known.contains(&key(flaw)) && may_follow_from(&fixes, flaw));
        if worse.is_empty() {
            let remedy = |group: &Vec<_>| fixes.remedy(model, fixed_workload(group, &left)?, cases.len());
            remedies = groups.iter().map(remedy).collect();
        }
        probes = fixes.extend(model, left.iter().chain(&worse));
        if probes.is_empty() && !fixes.withdraw(worse.iter().map(|flaw| flaw.cause.workload)) {
            break;
        }
    }
    Ok(remedies)
}

type Attempt = (Arc<Model>, Vec<Run>);

/// Runs cases with the fixes. Returns `None` if there is nothing to try, or if the API server refuses a fix.
fn attempt(runner: &Runner<'_>, model: &Model, fixes: &Fixes, cases: &[Case]) -> Result<Option<Attempt>, RunError> {
    let Some(patched) = fixes.apply(model).filter(|_| !cases.is_empty()).map(Arc::new) else { return Ok(None) };
    match runner.run_all("remedies", &patched, cases) {
        Ok(runs) => Ok(Some((patched, runs))),
        Err(RunError::Refused { .. } | RunError::Input(_)) => Ok(None),
        Err(error @ RunError::Simulation(_)) => Err(error),
    }
}

/// Returns the failures, and the workloads that never heal even if no expectation asks for that.
fn flaws<'a>(model: &Model, runs: &'a [Run]) -> Vec<Failure<'a>> {
    let mut flaws = judge::failures(model, runs);
    for run in runs {
        let causes = (0..model.workloads.len()).filter_map(|workload| run.obstacle(workload).cloned());
        flaws.extend(causes.map(|cause| Failure {
            run,
            subject: cause.workload,
            violation: Violation::SlowHealing,
            cause,
        }));
    }
    flaws
}

/// Returns the identity of a flaw. A storm hits other nodes once pods differ, so it counts as the loss of a node.
fn key(flaw: &Failure<'_>) -> (usize, Violation, Option<Drill>) {
    let drill = flaw.run.case.drill.map(|drill| if drill == Drill::Storm { Drill::NodeLoss } else { drill });
    (flaw.subject, flaw.violation, drill)
}

/// Returns whether fixes can have caused a new flaw. Any change also shuffles the placement of unchanged workloads,
/// which may then show a weakness of their own.
fn may_follow_from(fixes: &Fixes, flaw: &Failure<'_>) -> bool {
    fixes.changes_workload(flaw.cause.workload)
        || matches!(flaw.violation, Violation::NotUp | Violation::DrainStuck)
        || matches!(
            flaw.cause.weakness,
            Weakness::Capacity | Weakness::Exclusion | Weakness::Admission | Weakness::LooseBudget
        )
}

/// Returns the workload of a group of failures, if none of them is left.
fn fixed_workload(group: &[Failure<'_>], left: &[Failure<'_>]) -> Option<usize> {
    let keys: BTreeSet<_> = group.iter().map(key).collect();
    left.iter().all(|failure| !keys.contains(&key(failure))).then_some(group[0].cause.workload)
}
