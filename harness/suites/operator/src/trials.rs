//! Trials of an operator over many seeds: undisturbed runs first, then runs with strikes, whose failures are reduced.

use crate::compare::Expected;
use crate::process::{self, Ended};
use crate::run::Ran;
use crate::strikes::{self, Aims, Strike};
use record::StrikeKind;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::thread;

/// Number of undisturbed runs. Their differences show which fields to ignore.
const UNDISTURBED: u64 = 3;

/// The trials of an operator, with the results of its undisturbed runs.
pub struct Trials {
    expected: Expected,
    pub aims: Aims,
    /// Number of objects at the end.
    pub objects: usize,
}

/// The verdict on a trial.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Judged {
    pub seed: u64,
    pub hit: Vec<Strike>,
    /// Everything that is wrong at the end. Empty if the trial passed.
    pub wrong: Vec<String>,
}

/// A failed trial, and the fewest strikes with which it still fails.
#[derive(Clone, Debug, Serialize)]
pub struct Finding {
    /// The verdict on the trial as it was drawn.
    pub judged: Judged,
    /// The reduced plan. If it has no strikes, the operator sometimes fails undisturbed.
    pub small: Plan,
    /// Everything that is wrong with the reduced plan.
    pub wrong: Vec<String>,
    /// Number of runs that the reduction took.
    pub tries: u32,
}

/// The verdict on a trial, and the finding if it failed.
type Tried = (Judged, Option<Finding>);

/// A trial as it is saved in a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Plan {
    /// Seed of everything but the strikes.
    pub seed: u64,
    #[serde(default)]
    pub strikes: Vec<Strike>,
}

/// The results of all trials.
#[derive(Clone, Debug, Default, Serialize)]
pub struct Sum {
    pub trials: u64,
    /// By kind of strike: the number that hit, and the number of those in failed trials.
    pub hits: BTreeMap<StrikeKind, [u64; 2]>,
    /// Failed trials, ordered by seed.
    pub findings: Vec<Finding>,
}

impl Trials {
    /// Runs the operator undisturbed.
    ///
    /// # Errors
    /// The operator does not come to rest, panics or writes nothing, so that there is nothing to test.
    pub fn new() -> Result<Self, String> {
        let mut states = Vec::new();
        let mut aims = Aims { writes: u64::MAX, changes: u64::MAX };
        for seed in 1..=UNDISTURBED {
            let Ran { state, passed, rests, panics, .. } = match process::run(&Plan { seed, strikes: vec![] })? {
                Ended::Ran(ran) => *ran,
                Ended::Broke(how) => return Err(format!("without faults, {how}")),
            };
            if let Some(panic) = panics.first() {
                return Err(format!("the operator panics without faults: {panic}"));
            }
            if !rests {
                return Err(
                    "without faults, the operator never stops writing after the last step of the users' script"
                        .to_owned(),
                );
            }
            aims = Aims { writes: aims.writes.min(passed.writes), changes: aims.changes.min(passed.changes) };
            states.push(state);
        }
        if aims.writes == 0 {
            return Err("the operator writes nothing; add steps to the users' script that it must react to".to_owned());
        }
        let objects = states.first().map_or(0, crate::compare::State::len);
        Ok(Self { expected: Expected::of(&states), aims, objects })
    }

    /// Runs a trial and judges it. If the process crashed or hung, there is no result of the run. It is then unknown
    /// which strikes hit, and all of them count as hits.
    ///
    /// # Errors
    /// The simulation itself panicked, or the machine is out of resources.
    pub fn judge(&self, plan: &Plan) -> Result<(Judged, Option<Ran>), String> {
        let ran = match process::run(plan)? {
            Ended::Ran(ran) => *ran,
            Ended::Broke(how) => {
                let judged = Judged { seed: plan.seed, hit: plan.strikes.clone(), wrong: vec![how] };
                return Ok((judged, None));
            }
        };
        let mut wrong: Vec<String> = ran.panics.iter().map(|panic| format!("the operator panicked: {panic}")).collect();
        wrong.extend((!ran.rests).then(|| "the operator never stops writing".to_owned()));
        wrong.extend(self.expected.differences(&ran.state));
        Ok((Judged { seed: plan.seed, hit: ran.hit.clone(), wrong }, Some(ran)))
    }

    /// Runs a trial for each seed with strikes of these kinds, and reduces those that fail. Calls `done` after each
    /// trial.
    ///
    /// # Errors
    /// A simulation itself panicked, or the machine is out of resources.
    pub fn run(
        &self,
        seeds: std::ops::Range<u64>,
        kinds: &[StrikeKind],
        jobs: usize,
        done: impl Fn(&Judged) + Sync,
    ) -> Result<Sum, String> {
        let next = AtomicU64::new(seeds.start);
        let results: Mutex<BTreeMap<u64, Result<Tried, String>>> = Mutex::default();
        thread::scope(|scope| {
            for _ in 0..jobs.max(1) {
                scope.spawn(|| {
                    loop {
                        let seed = next.fetch_add(1, Ordering::Relaxed);
                        if seed >= seeds.end {
                            return;
                        }
                        let result = self.one(seed, kinds);
                        if let Ok((judged, _)) = &result {
                            done(judged);
                        }
                        rt::lock(&results).insert(seed, result);
                    }
                });
            }
        });
        let mut sum = Sum::default();
        for result in results.into_inner().unwrap_or_else(PoisonError::into_inner).into_values() {
            let (judged, finding) = result?;
            sum.trials += 1;
            for strike in &judged.hit {
                let hits = sum.hits.entry(strike.kind()).or_default();
                hits[0] += 1;
                hits[1] += u64::from(finding.is_some());
            }
            sum.findings.extend(finding);
        }
        Ok(sum)
    }

    fn one(&self, seed: u64, kinds: &[StrikeKind]) -> Result<Tried, String> {
        let plan = Plan { seed, strikes: strikes::draw(seed, kinds, self.aims) };
        let (judged, _) = self.judge(&plan)?;
        if judged.wrong.is_empty() {
            return Ok((judged, None));
        }
        let mut tries = 0;
        let mut last = judged.wrong.clone();
        // Strikes that never hit have no effect and can go, as long as those that did hit stay.
        let hit = plan.strikes.iter().filter(|strike| judged.hit.contains(strike)).copied().collect();
        let strikes = strikes::shrink(hit, |strikes| {
            tries += 1;
            let judged = self.judge(&Plan { seed, strikes: strikes.to_vec() });
            let wrong = judged.map(|(judged, _)| judged.wrong).unwrap_or_default();
            let fails = !wrong.is_empty();
            if fails {
                last = wrong;
            }
            fails
        });
        let finding = Finding { judged: judged.clone(), small: Plan { seed, strikes }, wrong: last, tries };
        Ok((judged, Some(finding)))
    }
}
