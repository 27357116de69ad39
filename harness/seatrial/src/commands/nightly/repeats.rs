//! Plans the trials that repeat earlier failures: those of `--retry`, and the built-in regressions.

use super::known::Known;
use campaign::Shard;
use record::{Case, Config};
use std::path::Path;
use std::time::Duration;
use trials::setting::Setting;
use trials::{built_in, trial};

/// Limit on the trials of one shrunk failure in a night. One that shows in a third of them escapes once in 50 nights.
const MAX_TRIALS: usize = 10;

/// An earlier failure, as a scenario.
pub struct Repeat {
    pub config: Config,
    /// The seeds to run, as far as there is time.
    pub seeds: Vec<u64>,
    /// True if it is from `--retry`. It then goes before the built-in ones.
    pub is_retried: bool,
}

impl Repeat {
    /// Returns a failure of `--retry` for a run in the directory `out`. The error is one sentence.
    pub fn of_known(known: &Known, out: &Path, shard: Shard, fresh: u64) -> Result<Self, String> {
        let Some(text) = &known.trial else {
            let config = trial::config(&Setting { scenario: known.scenario.clone(), ..Setting::default() })?;
            return Ok(Self { config, seeds: vec![known.seed], is_retried: true });
        };
        let path = known.path(out);
        let case = Case::parse(&path, text).map_err(|error| error.to_string())?;
        Ok(Self {
            config: case.into_scenario(path.display().to_string()),
            seeds: seeds(shard, fresh),
            is_retried: true,
        })
    }

    /// Returns this shard's built-in regressions that were found in one of these scenarios.
    pub fn built_in(is_wanted: impl Fn(&str) -> bool, shard: Shard, fresh: u64) -> Vec<Self> {
        let all = built_in::names(built_in::REGRESSIONS).map(|name| format!("{}{name}", built_in::REGRESSIONS));
        // A user's test has no built-in scenarios.
        let all = all.filter_map(|scenario| trial::config(&Setting { scenario, ..Setting::default() }).ok());
        let is_ours = |case: &Case| is_wanted(&case.config.scenario) && shard.has(case.seed);
        let ours = all.filter(|config| config.shrunk.as_deref().is_some_and(is_ours));
        ours.map(|config| Self { config, seeds: seeds(shard, fresh), is_retried: false }).collect()
    }
}

/// Returns the seeds of a shrunk trial: 1, which is the trial as it failed, and then those from `fresh` on.
fn seeds(shard: Shard, fresh: u64) -> Vec<u64> {
    [1].into_iter().chain(fresh.max(2)..).filter(|seed| shard.has(*seed)).take(MAX_TRIALS).collect()
}

/// Removes the seeds that do not fit into `budget`. The failures take turns, and the first one depends on `night`, so
/// that none is left out every night.
pub fn fit(repeats: &mut [Repeat], night: u64, mut budget: Duration, cost: impl Fn(&Config) -> Duration) {
    let mut counts = vec![0; repeats.len()];
    let first = night.checked_rem(repeats.len() as u64).unwrap_or(0) as usize;
    let mut order = Vec::from_iter((first..repeats.len()).chain(0..first));
    order.sort_by_key(|at| !repeats[*at].is_retried);
    for round in 0..MAX_TRIALS {
        for &at in &order {
            let is_due = counts[at] == round && round < repeats[at].seeds.len();
            if let Some(left) = budget.checked_sub(cost(&repeats[at].config)).filter(|_| is_due) {
                budget = left;
                counts[at] += 1;
            }
        }
    }
    repeats.iter_mut().zip(counts).for_each(|(repeat, count)| repeat.seeds.truncate(count));
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn failures_take_turns_and_retried_ones_go_first() {
        let counts = |night, budget_s| {
            let mut repeats = [(1, false), (6, false), (7, false), (3, true)].map(|(rate, is_retried)| Repeat {
                config: Config { rate, ..simulated::scenario("calm").unwrap() },
                seeds: seeds(Shard::default(), 100),
                is_retried,
            });
            fit(&mut repeats, night, Duration::from_secs(budget_s), |it| Duration::from_secs(it.rate.into()));
            repeats.map(|it| it.seeds.len())
        };
        assert_eq!([0, 3].map(|budget_s| counts(0, budget_s)), [[0; 4], [0, 0, 0, 1]]);
        assert_eq!([0, 2].map(|night| counts(night, 11)), [[2, 1, 0, 1], [1, 0, 1, 1]]);
        assert_eq!(counts(0, 34), [2; 4]);
        assert_eq!(counts(0, 1000), [MAX_TRIALS; 4]);
    }

    #[test]
    fn every_regression_is_a_shrunk_trial_that_names_its_cause() {
        let repeats = Repeat::built_in(|_| true, Shard::default(), 0);
        assert_eq!(repeats.len(), built_in::names(built_in::REGRESSIONS).count());
        assert!(!repeats.is_empty());
        for Repeat { config, .. } in repeats {
            let text = built_in::file(&format!("{}.toml", config.scenario)).unwrap();
            assert!(text.contains("\n# Cause: "), "{}", config.scenario);
        }
    }
}
