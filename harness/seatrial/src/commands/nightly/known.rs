//! Seeds that have failed before: the built-in list, and the file that each nightly run writes for the next.

use anyhow::Context;
use serde::{Deserialize, Serialize};
use std::path::Path;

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

/// Adds the built-in seeds of the scenarios that `runs` accepts to `known`, and removes duplicates.
pub fn with_built_in(known: Vec<Known>, runs: impl Fn(&str) -> bool) -> Vec<Known> {
    let built_in = parse(BUILT_IN).expect("a test reads regressions.toml");
    distinct(built_in.into_iter().filter(|it| runs(&it.scenario)).chain(known).collect())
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
        let all = with_built_in(Vec::new(), |_| true);
        assert!(!all.is_empty());
        for Known { scenario, seed, reason } in all {
            assert!(
                scenario == crate::commands::scripts::NAME || storms::scenario(&scenario).is_some(),
                "seed {seed}: {scenario}"
            );
            assert!(reason.trim().len() > 20, "seed {seed} of {scenario} is here for no reason");
        }
    }
}
