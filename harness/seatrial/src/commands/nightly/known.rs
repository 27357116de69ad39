//! Seeds that have failed before: the built-in list, and the file that each nightly run writes for the next.

use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::path::Path;
use std::time::Duration;

const BUILT_IN: &str = include_str!("../../../regressions.toml");

/// Name of the file that lists the failing seeds of a nightly run.
pub const FILE: &str = "failing.toml";

/// A seed that has failed.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Known {
    pub scenario: String,
    pub seed: u64,
    /// A description of the failure, or of the bug behind it.
    pub reason: String,
}

#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct File {
    // An empty list is omitted instead of written as `known = []`, so that files can be concatenated.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    known: Vec<Known>,
}

/// Returns the seeds of a `failing.toml` or a `report.json`.
///
/// # Errors
/// Fails if the file cannot be read or parsed.
pub fn read(path: &Path) -> anyhow::Result<Vec<Known>> {
    if path.extension().is_some_and(|extension| extension == "json") {
        return campaign::failing_cases(path, super::NAME);
    }
    let known = std::fs::read_to_string(path).map_err(Into::into).and_then(|text| parse(&text));
    known.with_context(|| format!("cannot read {} as the {FILE} of a night", path.display()))
}

/// Returns the seeds of `regressions.toml`.
pub fn built_in() -> Vec<Known> {
    parse(BUILT_IN).expect("a test reads regressions.toml")
}

/// Splits seeds into those whose costs fit into `budget` together, and the others. The seed that has the first turn
/// depends on `night`, so that nights take turns with those that do not all fit.
pub fn within(
    mut seeds: Vec<Known>,
    night: u64,
    mut budget: Duration,
    cost: impl Fn(&Known) -> Duration,
) -> (Vec<Known>, Vec<Known>) {
    let first = night.checked_rem(seeds.len() as u64).unwrap_or(0);
    seeds.rotate_left(first as usize);
    seeds.into_iter().partition(|seed| budget.checked_sub(cost(seed)).map(|left| budget = left).is_some())
}

fn parse(text: &str) -> anyhow::Result<Vec<Known>> {
    Ok(toml::from_str::<File>(text)?.known)
}

/// Writes [`FILE`] into a directory.
///
/// # Errors
/// Returns errors of the file system.
pub fn write(out: &Path, known: &[Known]) -> anyhow::Result<()> {
    campaign::write_file(&out.join(FILE), &toml::to_string(&File { known: known.to_vec() })?)
}

/// Sorts the seeds and removes duplicates.
pub fn distinct(mut known: Vec<Known>) -> Vec<Known> {
    known.sort();
    known.dedup_by(|one, other| (&one.scenario, one.seed) == (&other.scenario, other.seed));
    known
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_known_seed_has_a_scenario_and_a_reason() {
        let all = built_in();
        assert!(!all.is_empty());
        for Known { scenario, seed, reason } in all {
            assert!(
                scenario == crate::commands::scripts::NAME || storms::scenario(&scenario).is_some(),
                "seed {seed}: {scenario}"
            );
            assert!(reason.trim().len() > 20, "seed {seed} of {scenario} is here for no reason");
        }
    }

    #[test]
    fn nights_take_turns_with_the_seeds_that_do_not_all_fit() {
        let seeds = [1, 6, 7, 11].map(|seed| Known { scenario: "squall".into(), seed, reason: String::new() });
        let fitting = |night| {
            let (fitting, _) =
                within(seeds.to_vec(), night, Duration::from_secs(10), |it| Duration::from_secs(it.seed));
            Vec::from_iter(fitting.iter().map(|it| it.seed))
        };
        assert_eq!([0, 1, 2, 3].map(fitting), [[1, 6], [6, 1], [7, 1], [1, 6]]);
    }
}
