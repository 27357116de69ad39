//! `run --backend both`: runs the same seeds in both simulators, and lists their disagreements.
//!
//! Each simulator gets its own verdict and report. A failure that only one of them finds is worth a look: either the
//! product has a bug that only this simulator's order of events reveals, or the simulator has one.

use super::{Run, TrialResult, run_config};
use crate::setting::{Backend, Setting};
use crate::trial;
use anstream::println;
use campaign::{Exit, Flags, Output, is_interrupted, usage};
use std::collections::{BTreeMap, BTreeSet};

/// Runs the trials in each simulator, and prints the results and the disagreements. Returns the exit code of the first
/// simulator whose run did not pass.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn run(arguments: &Run) -> anyhow::Result<Exit> {
    let flags_of = |name: &str| Flags { out: arguments.flags.out.join(name), ..arguments.flags.clone() };
    for backend in [record::Backend::Madsim, record::Backend::Turmoil] {
        flags_of(backend.name()).check_out()?;
    }
    let config = |backend| trial::config(&Setting { backend, ..arguments.setting.clone() });
    let configs = [config(Backend::Madsim).map_err(usage)?, config(Backend::Turmoil).map_err(usage)?];
    let mut exits = Vec::new();
    let mut failed = Vec::new();
    for config in configs {
        let name = config.backend.name();
        if !arguments.flags.json {
            Output::Brief.line(&format!("under {name}:\n"));
        }
        let (exit, suite) = run_config(arguments, config, &flags_of(name))?;
        exits.push(exit);
        failed.push((name, failures(suite.results)));
        if is_interrupted() {
            break;
        }
    }
    if let [one, other] = &failed[..] {
        let lines = disagreements(one, other);
        if arguments.flags.json {
            println!("{}", serde_json::json!({ "disagreements": lines }));
        } else {
            let seeds = one.1.keys().filter(|seed| other.1.contains_key(seed)).count();
            println!("\nthe simulators disagree on {} of {seeds} seeds", lines.len());
            lines.iter().for_each(|line| println!("{line}"));
        }
    }
    Ok(exits.into_iter().find(|exit| *exit != Exit::HELD).unwrap_or(Exit::HELD))
}

/// Names of the failures, by seed.
type Failures = BTreeMap<u64, BTreeSet<String>>;

fn failures(results: BTreeMap<u64, TrialResult>) -> Failures {
    results.into_iter().map(|(seed, result)| (seed, result.failed)).collect()
}

/// Returns a line for each seed that ran in both simulators and had different failures.
fn disagreements(one: &(&str, Failures), other: &(&str, Failures)) -> Vec<String> {
    let mut lines = Vec::new();
    for (seed, failed) in &one.1 {
        let Some(also) = other.1.get(seed) else { continue };
        let alone = |name: &str, these: &BTreeSet<String>, those: &BTreeSet<String>| {
            let only: Vec<&str> = these.difference(those).map(String::as_str).collect();
            (!only.is_empty()).then(|| format!("{} only under {name}", only.join(", ")))
        };
        let parts: Vec<String> =
            [alone(one.0, failed, also), alone(other.0, also, failed)].into_iter().flatten().collect();
        if !parts.is_empty() {
            lines.push(format!("seed {seed} fails {}", parts.join(", and ")));
        }
    }
    lines
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_seeds_that_both_ran_can_disagree() {
        let failed = |seeds: &[(u64, &[&str])]| -> Failures {
            seeds.iter().map(|(seed, names)| (*seed, names.iter().map(|name| (*name).to_owned()).collect())).collect()
        };
        let madsim = ("madsim", failed(&[(1, &[]), (2, &["C1", "C2"]), (3, &["C6"]), (4, &["C1"]), (5, &["C3"])]));
        let turmoil = ("turmoil", failed(&[(1, &[]), (2, &["C1", "C9"]), (3, &["C6"]), (4, &[])]));
        assert_eq!(
            disagreements(&madsim, &turmoil),
            ["seed 2 fails C2 only under madsim, and C9 only under turmoil", "seed 4 fails C1 only under madsim"]
        );
    }
}
