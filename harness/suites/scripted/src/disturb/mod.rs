//! Compares a disturbed run with a calm (fault-free) one: one disturbed call must not change a script's result (C83).
//!
//! ```text
//! calm run ─▶ its calls ─▶ disturbed run ─▶ differences ─▶ more calm runs ─▶ other seeds ─▶ finding
//! ```
//!
//! A disturbance also delays a call, and a delay may legitimately decide a race or let a timer expire. So an object
//! counts only if calm runs agree on it under other seeds, timings and orders, and if its difference repeats under
//! other seeds. These extra runs happen only while a difference remains.

mod disturbance;
mod front;
mod interceptor;
mod run;
#[cfg(test)]
mod tests;

pub use disturbance::Disturbance;
pub use run::{Outcome, Run, play};

use crate::Failure;
use crate::laws::NEVER_PULLS;
use disturbance::{Effect, USER};
use record::Guarantee;
use run::{RESPONSE, Variant};
use scripts::{Action, Difference, Model, Script, Summary, Verb};
use serde::{Deserialize, Serialize};
use simcluster::node_number;

/// Default number of disturbances per script. Beyond this, moving on to another script finds more bugs.
pub const DEFAULT_LIMIT: usize = 16;
/// Number of later steps to compare as well, because a component's corrupted state shows only when it is used.
const LATER_STEPS: usize = 2;
/// Extra idle time in each round of calm runs that verifies a difference, in seconds. The longest outlasts the retries
/// after one failure.
const EXTRA_RESTS_S: [u64; 4] = [0, 60, 20, 0];
/// A difference must recur with two of six other seeds. Not all, because some seeds reorder the calls, so that a
/// different call is disturbed.
const REPEATS: usize = 2;
const OTHER_SEEDS: u64 = 6;
/// Maximum number of differences that a finding shows.
const MAX_SHOWN: usize = 8;

/// A disturbance that changed the result of a script, or broke another guarantee.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// The disturbance.
    pub disturbance: Disturbance,
    /// The differences or the violation.
    pub failure: Failure,
}

/// A function that calls [`play`], usually in a new process. It returns `None` to end the search.
pub type Play<'a> = dyn FnMut(&Run) -> Option<Outcome> + 'a;

/// Tries up to `limit` disturbances of a script. Their order depends only on the script and the seed.
pub fn search(script: &Script, seed: u64, limit: usize, play: &mut Play<'_>) -> Vec<Finding> {
    let Some(calm) = play(&Run::calm(seed, script.steps.len())) else { return Vec::new() };
    let chosen = disturbance::rarest_first(&calm.calls, seed).into_iter().filter(|it| applies(script, &calm, it));
    chosen.take(limit).map_while(|it| judge(seed, &calm, &it, play)).flatten().collect()
}

/// Tries one disturbance.
pub fn check(script: &Script, seed: u64, disturbance: &Disturbance, play: &mut Play<'_>) -> Option<Finding> {
    let calm = play(&Run::calm(seed, script.steps.len())).filter(|calm| applies(script, calm, disturbance))?;
    judge(seed, &calm, disturbance, play)?
}

/// Returns true if the calm run makes the call, and calm runs are a valid reference for its disturbance.
fn applies(script: &Script, calm: &Outcome, Disturbance { step, call, nth, effect }: &Disturbance) -> bool {
    let joined = *step..=step + effect.held_steps();
    let (Some(calls), Some(steps)) = (calm.calls.get(joined.clone()), script.steps.get(joined)) else { return false };
    // A user's held commit needs a step with a single request: no calm run starts the next step between two requests.
    let is_atomic = || {
        calls[0].iter().filter(|it| it.component == USER).count() == 1
            && steps.iter().all(|step| matches!(&step.actions[..], [only] if only.verb != Verb::Sleep))
    };
    let loses_images = matches!(effect, Effect::RestartBefore | Effect::RestartAfter)
        && call.node().is_some()
        && script.steps.iter().flat_map(|step| &step.actions).any(|it| it.to_string().contains(NEVER_PULLS));
    // An agent that the script stops during the hold never gets the response, so the call is not merely late.
    let stops_agent = |it: &Action| it.body == "lost" && call.node().is_some() && node_number(&it.name) == call.node();
    let is_cut_short = effect.held_steps() > 0 && steps.iter().flat_map(|step| &step.actions).any(stops_agent);
    calls[0].iter().filter(|it| *it == call).count() >= *nth
        && !is_cut_short
        && !loses_images
        && (call.component != USER || *effect != Effect::HoldCommit || is_atomic())
}

/// Returns the finding of a disturbance if it has one, or `None` if the search has ended.
fn judge(seed: u64, calm: &Outcome, disturbance: &Disturbance, play: &mut Play<'_>) -> Option<Option<Finding>> {
    let held = disturbance.effect.held_steps();
    let steps = calm.calls.len().min(disturbance.step + 1 + if held > 0 { held } else { LATER_STEPS });
    let run = Run { disturbance: Some(disturbance.clone()), variant: Variant::Disturbed, ..Run::calm(seed, steps) };
    let disturbed = play(&run)?;
    let finding = |failure| Finding { disturbance: disturbance.clone(), failure };
    // Failures are reported first, because a difference is unconfirmed and must not hide them.
    if let Some(failure) =
        disturbed.failures.iter().find(|it| calm.failures.iter().all(|known| known.cause != it.cause))
    {
        return Some(Some(finding(failure.clone())));
    }
    // The steps of a hold share one summary. The first calm run has no such summary, so another one is needed.
    let model = if held > 0 { &play(&Run { variant: Variant::Calm, ..run.clone() })? } else { calm };
    let first = disturbed.summaries.iter().find_map(|(steps, found)| {
        let expected = model.summaries.get(steps).filter(|it| !differences(it, found).is_empty())?;
        Some((*steps, expected, found))
    });
    let Some((steps, expected, found)) = first else { return Some(None) };
    let run = Run { steps, ..run };
    let left = unexplained(&run, disturbance, expected, found, play)?;
    let left = repeated(&run, left, found, play)?;
    Some(Failure::of_differences(Guarantee::C83, &left[..left.len().min(MAX_SHOWN)]).map(finding))
}

/// Returns the differences of `found` in the objects on which all calm runs agree.
fn unexplained(
    run: &Run,
    Disturbance { call, effect, .. }: &Disturbance,
    expected: &Summary,
    found: &Summary,
    play: &mut Play<'_>,
) -> Option<Vec<Difference>> {
    // A late deletion must respect a write that was acknowledged before it, so only runs with the same responses are
    // comparable. Pods are exempt: as in Kubernetes, their controllers delete them by UID alone.
    let is_strict =
        effect.held_steps() > 0 && call.component != USER && call.verb == "delete" && call.resource != "pods";
    let variants: &[Variant] = match effect.held_steps() {
        0 if matches!(effect, Effect::RestartBefore | Effect::RestartAfter) => {
            &[Variant::Delayed, Variant::Restarted, Variant::Jittered]
        }
        0 => &[Variant::Delayed, Variant::Jittered, Variant::Calm],
        // Omits `Together`: with both steps at once, the deletion would be late in the calm run too.
        _ if is_strict => &[Variant::Swapped, Variant::Outage, Variant::Jittered],
        _ => &[Variant::Outage, Variant::Swapped, Variant::Together, Variant::Jittered],
    };
    // A hold can delay the creation of an object that a later step addresses. Runs in which that step finds the object
    // are not comparable.
    let hits = |summary: &Summary| {
        let responses = summary.objects.get(RESPONSE).into_iter().flatten();
        responses.filter(|line| call.verb == "create" || line.contains('*')).count()
    };
    let has_missed = effect.held_steps() > 0 && call.component != USER && hits(found) < hits(expected);
    let is_model =
        |calm: &Summary| !(is_strict || has_missed) || calm.objects.get(RESPONSE) == found.objects.get(RESPONSE);
    let mut model = is_model(expected).then(|| (expected.clone(), differences(expected, found)));
    let rounds = EXTRA_RESTS_S.iter().flat_map(|rest| variants.iter().map(move |variant| (*variant, *rest)));
    for ((variant, extra_rest_s), number) in rounds.zip(0..) {
        let outcome = play(&Run { seed: run.seed.wrapping_add(number), variant, extra_rest_s, ..run.clone() })?;
        let Some(calm) = outcome.summaries.get(&run.steps).filter(|it| is_model(it)) else { continue };
        let (expected, left) = model.get_or_insert_with(|| (calm.clone(), differences(calm, found)));
        let unstable = differences(expected, calm);
        left.retain(|it| !unstable.iter().any(|other| subject(other) == subject(it)));
        if left.is_empty() {
            break;
        }
    }
    Some(model.map(|(_, left)| left).unwrap_or_default())
}

/// Returns the differences that also occur with other seeds, after the longest idle time.
fn repeated(run: &Run, left: Vec<Difference>, found: &Summary, play: &mut Play<'_>) -> Option<Vec<Difference>> {
    let mut counts: Vec<_> = left.into_iter().map(|difference| (difference, 0)).collect();
    for number in 1..=OTHER_SEEDS {
        if counts.iter().all(|(_, count)| *count >= REPEATS) {
            break;
        }
        let outcome =
            play(&Run { seed: run.seed.wrapping_add(number), extra_rest_s: EXTRA_RESTS_S[1], ..run.clone() })?;
        let Some(changed) = outcome.summaries.get(&run.steps).map(|again| differences(found, again)) else { continue };
        for (difference, count) in &mut counts {
            *count += usize::from(!changed.iter().any(|it| subject(it) == subject(difference)));
        }
    }
    Some(counts.into_iter().filter(|(_, count)| *count >= REPEATS).map(|(difference, _)| difference).collect())
}

fn differences(expected: &Summary, found: &Summary) -> Vec<Difference> {
    expected.differences(found, Model::Seaworthy)
}

/// Returns the object of a difference. Each response and each count is an object of its own.
fn subject(difference: &Difference) -> (&str, &str) {
    (&difference.object, if difference.object.contains('/') { "" } else { &difference.field })
}
