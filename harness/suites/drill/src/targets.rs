//! Chooses the nodes and zones to lose from the placement of the pods, so that nodes that are alike are not each lost.

use crate::application::ZONE_LABEL;
use crate::judge;
use crate::outcome::{Case, Drill};
use crate::state::State;
use crate::trials::{self, Trial};
use crate::workload::Kind;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

/// Number of lost nodes up to which every subject loses its fullest node. In larger clusters any of its nodes will do,
/// unless the fullest would break an expectation.
const MAX_EXACT_NODES: usize = 6;

/// Maximum number of replicas above its floor with which a Deployment is likely to end up in too few places by chance.
const MAX_DRIFTING_SURPLUS: u32 = 2;

/// Places of which one has to be lost.
type Goal<'a> = BTreeSet<&'a str>;

/// Returns the losses of a trial, in the current state of its cluster.
pub(crate) fn choose(state: &State, trial: &Trial) -> Vec<Case> {
    let mut cases = Vec::new();
    for &drill in &trial.losses {
        let case = Case { drill: Some(drill), seed: trial.seed, target: None, after: trial.drill };
        let targets = match &trial.target {
            Some(target) => vec![target.as_str()],
            None if trial.is_thorough && drill == Drill::ZoneLoss => trials::places(&state.model, drill),
            None => worth_losing(state, &case, trial.is_thorough),
        };
        cases.extend(targets.into_iter().map(|it| Case { target: Some(it.to_owned()), ..case.clone() }));
    }
    cases
}

/// Returns the Deployments that survive the loss of any zone, or else of any node, but may not after another rollout.
pub(crate) fn may_drift(state: &State, seed: u64) -> Vec<usize> {
    let model = &state.model;
    let drill = if model.zones().len() > 1 { Drill::ZoneLoss } else { Drill::NodeLoss };
    let case = Case { drill: Some(drill), seed, target: None, after: Some(Drill::Rollout) };
    let may_drift = |index: &usize| {
        let workload = &model.workloads[*index];
        let floor = floor(state, &case, *index);
        // Such a constraint spreads each version by itself, whatever the old pods do.
        let mut constraints = workload.pod.topology_spread_constraints.iter().flatten();
        let is_spread = constraints.any(|it| {
            it.when_unsatisfiable == "DoNotSchedule"
                && it.match_label_keys.iter().flatten().any(|key| key == crate::input::DEPLOYMENT_HASH_LABEL)
                && (drill == Drill::NodeLoss || it.topology_key == ZONE_LABEL)
        });
        workload.kind == Kind::Deployment
            && workload.rolls()
            && workload.replicas <= floor.saturating_add(MAX_DRIFTING_SURPLUS)
            && !is_spread
            && survivors(&pods_by_place(state, &case, *index)) >= floor
    };
    (0..model.workloads.len()).filter(may_drift).collect()
}

/// Returns the number of a subject's pods on each node or in each zone, depending on the drill.
fn pods_by_place<'a>(state: &'a State, case: &Case, subject: usize) -> BTreeMap<&'a str, u32> {
    let zone_of = |name: &str| state.model.application.nodes.iter().find(|it| it.name == name)?.zone();
    let mut counts = BTreeMap::new();
    for node in state.nodes_of(subject) {
        if let Some(place) = if case.drill == Some(Drill::ZoneLoss) { zone_of(node) } else { Some(node) } {
            *counts.entry(place).or_default() += 1;
        }
    }
    counts
}

/// Returns the number of pods that survive the loss of the fullest place.
fn survivors(counts: &BTreeMap<&str, u32>) -> u32 {
    counts.values().sum::<u32>() - counts.values().max().unwrap_or(&0)
}

fn floor(state: &State, case: &Case, subject: usize) -> u32 {
    judge::floor(&state.model, case, subject).unwrap_or(1).max(1)
}

fn worth_losing<'a>(state: &'a State, case: &Case, is_thorough: bool) -> Vec<&'a str> {
    let model = &state.model;
    let [mut critical, mut fullest, mut any]: [Vec<Goal<'a>>; 3] = Default::default();
    for subject in (0..state.courses.len()).filter(|it| model.is_judged(*it)) {
        let counts = pods_by_place(state, case, subject);
        let Some(most) = counts.values().copied().max() else { continue };
        let worst: Goal<'a> = counts.iter().filter(|(_, count)| **count == most).map(|(place, _)| *place).collect();
        let limits = judge::limits(model, case, subject);
        // A single pod is lost in the same way wherever it runs, so once is enough.
        if survivors(&counts) < floor(state, case, subject)
            && !limits.ignore
            && (is_thorough || counts.values().sum::<u32>() > 1)
        {
            critical.push(worst.clone());
        }
        // The time to heal can depend on the pod, for example on its volume.
        if is_thorough && limits.max_heal_seconds.is_some() {
            critical.extend(counts.keys().map(|place| Goal::from([*place])));
        }
        fullest.push(worst);
        any.push(counts.into_keys().collect());
    }
    let mut chosen = Vec::new();
    cover(&mut chosen, critical, usize::MAX);
    if is_thorough {
        cover(&mut chosen, fullest, MAX_EXACT_NODES);
        cover(&mut chosen, any, usize::MAX);
        // One run shows that an application has no pods at all.
        if chosen.is_empty() {
            chosen.extend(model.application.nodes.first().map(|it| it.name.as_str()));
        }
    }
    chosen.sort_unstable();
    chosen
}

/// Adds places until every goal has one, or until there are `limit`. Each is the place that meets the most open goals.
fn cover<'a>(chosen: &mut Vec<&'a str>, mut goals: Vec<Goal<'a>>, limit: usize) {
    while chosen.len() < limit {
        goals.retain(|goal| !chosen.iter().any(|place| goal.contains(place)));
        let mut met: BTreeMap<&str, usize> = BTreeMap::new();
        goals.iter().flatten().for_each(|place| *met.entry(*place).or_default() += 1);
        let Some((best, _)) = met.into_iter().min_by_key(|(_, count)| Reverse(*count)) else { return };
        chosen.push(best);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_place_that_meets_most_goals_comes_first() {
        let covered = |limit| {
            let mut chosen = Vec::new();
            cover(&mut chosen, vec![["a", "b"].into(), ["b", "c"].into(), ["d"].into()], limit);
            chosen
        };
        assert_eq!([covered(1), covered(9)], [vec!["b"], vec!["b", "d"]]);
    }
}
