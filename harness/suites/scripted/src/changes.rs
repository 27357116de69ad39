//! Runs a script in a baseline build and in this build, and lists the differences in behavior.
//!
//! ```text
//! trace of the baseline ─┬─▶ differences ─▶ more seeds in both builds ─▶ change
//! trace of this build ───┘
//! ```
//!
//! Any edit of the sources changes the order of events, so a field counts only if the baseline gives it one value under
//! all seeds, and this build never gives it that value.

use crate::laws::comes_to_rest;
use crate::{Failure, Setup, simulate};
use scripts::{Difference, Model, QUIET, Script, Summary};
use simcluster::NoHooks;
use std::sync::Arc;

/// The cause of a difference between two builds.
pub const CHANGE: &str = "change";

/// Number of extra seeds that must confirm a difference. A random difference passes less than once in 60,000 times.
const CONFIRMATIONS: u64 = 7;
/// Maximum number of differences that a change shows.
const MAX_SHOWN: usize = 8;

/// The summary of each step after which the cluster settled, including its intermediate states.
pub type Trace = Vec<Summary>;

/// One of the builds that are compared.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Build {
    Baseline,
    This,
}

/// Runs one simulation of a script with real agents. Returns an empty trace on failure, which the `laws` checks report.
pub fn trace(script: &Script, seed: u64) -> Trace {
    let (setup, script) =
        (Setup { seed, nodes: script.nodes, keep_log: false, hooks: Arc::new(NoHooks) }, script.clone());
    let played = simulate(setup, |cluster| async move {
        let (player, mut trace) = (cluster.player(), Vec::new());
        player.set_up(&script).await?;
        player.rest(QUIET).await?;
        player.keep_course();
        for (number, step) in (1..).zip(&script.steps) {
            if !comes_to_rest(&cluster, &player, number, step).await? {
                break;
            }
            trace.push(player.summary());
        }
        Ok::<_, Failure>(trace)
    });
    played.flatten().unwrap_or_default()
}

/// Returns the first step whose result differs between two builds. `play` calls [`trace`], or returns `None` to stop.
pub fn check(seed: u64, play: &mut dyn FnMut(Build, u64) -> Option<Trace>) -> Option<Failure> {
    let expected = play(Build::Baseline, seed)?;
    let mut left = differences(&expected, &play(Build::This, seed)?);
    // The baseline runs first: most differences are random, and its reruns rule those out soonest.
    for build in [Build::Baseline, Build::This] {
        for number in 1..=CONFIRMATIONS {
            left.first()?;
            let again = play(build, seed.wrapping_add(number))?;
            let others = differences(&expected, &again);
            let differs = |it: &Difference| others.iter().any(|other| covers(other, it));
            left.retain(|it| it.step <= again.len() && differs(it) == (build == Build::This));
        }
    }
    let step = left.first()?.step;
    left.retain(|it| it.step == step);
    let change = Failure::of_differences(CHANGE, &left[..left.len().min(MAX_SHOWN)])?;
    Some(Failure { detail: format!("The expected values are those of the baseline.\n{}", change.detail), ..change })
}

fn differences(expected: &Trace, found: &Trace) -> Vec<Difference> {
    expected.iter().zip(found).flat_map(|(expected, found)| expected.differences(found, Model::Seaworthy)).collect()
}

/// Returns whether a difference concerns the same field as another, or the existence of that field's object.
fn covers(one: &Difference, other: &Difference) -> bool {
    (one.step, &one.object) == (other.step, &other.object) && (one.field == other.field || one.field == "exists")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn changed(phase: impl Fn(Build, u64) -> &'static str) -> Option<String> {
        let mut play = |build, seed| {
            let mut summary = Summary { step: 1, ..Summary::default() };
            summary.add("Pod/web", "status.phase", phase(build, seed));
            Some(vec![summary])
        };
        check(0, &mut play)?.detail.lines().last().map(String::from)
    }

    #[test]
    fn a_field_counts_only_if_chance_does_not_decide_it() {
        let phase = |is_other| if is_other { "Failed" } else { "Running" };
        let expected = "step 1: Pod/web status.phase: expected Running, found Failed";
        assert_eq!(changed(|build, _| phase(build == Build::This)).as_deref(), Some(expected));
        assert_eq!(changed(|_, _| "Running"), None);
        assert_eq!(changed(|build, seed| phase(build == Build::This || seed == CONFIRMATIONS)), None);
        assert_eq!(changed(|build, seed| phase(build == Build::This && seed != CONFIRMATIONS)), None);
    }

    #[test]
    fn a_trace_has_passing_states_and_renewed_times() {
        let text = "a: {steps: [create Pod/a: {pod: {terminationGracePeriodSeconds: 600}}, delete Pod/a: {}, delete \
                    Pod/a: {gracePeriodSeconds: 500}]}";
        let trace = trace(&Script::parse(text).unwrap()[0], 1);
        let has = |step: usize, line: &str| trace[step].objects["Pod/a during the step"].iter().any(|it| **it == *line);
        assert!(has(0, "status.phase\tPending") && has(0, "status.phase\tRunning"));
        assert!(has(2, "metadata.deletionTimestamp\tANOTHER TIME") && !has(2, "status.phase\tRunning"));
    }
}
