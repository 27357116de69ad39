//! `survey`: writes the tables from which [small trials](simulated::small) take their cases.

use anstream::println;
use anyhow::Context;
use campaign::{Exit, Workers, cargo};
use clap::Args;
use record::{Case, Config, Observation, UserWorkload, WatchEvent};
use serde::{Deserialize, Serialize};
use simulated::small::{self, Cases};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use trials::trial;

/// The directory of the tables, from the root.
const TABLES: &str = "harness/suites/simulated/src/small";

/// Number of writes of a resource, beyond those of an idle cluster, from which a workload counts as using it. A
/// namespace with its account and its ConfigMap takes fewer.
const USED_FROM: u64 = 4;

/// Number of calm trials of each workload. Some users stop early, or take other steps.
const CALM_SEEDS: u64 = 2;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  # After a change of a workload or of the marks
  cargo trial-optimised survey
  # Only what each workload uses, which takes a minute
  cargo trial-optimised survey --trials 0")]
pub struct Survey {
    /// Number of small trials in which to look for marks; a mark that none has keeps its earlier row
    #[arg(long, value_name = "N", default_value_t = 1000, value_parser = clap::value_parser!(u64).range(..=1_000_000))]
    pub trials: u64,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
}

/// A trial for a worker to observe.
#[derive(Serialize, Deserialize)]
pub struct Job(Case);

/// The writes and marks of a trial.
#[derive(Serialize, Deserialize)]
pub struct Observed {
    marks: BTreeSet<String>,
    /// The number of writes of each resource.
    writes: BTreeMap<String, u64>,
}

impl campaign::Job for Job {
    type Output = Observed;

    fn run(&self) -> anyhow::Result<Observed> {
        let record = simulated::run(simulated::of_case(&self.0)).record;
        let mut writes: BTreeMap<String, u64> = BTreeMap::new();
        for observation in &record.observations {
            let Observation::Applied { events, .. } = observation else { continue };
            let keys = events.iter().map(|event| match event {
                WatchEvent::Put(put) => &put.key,
                WatchEvent::Delete { key, .. } => key,
            });
            let resources = keys.filter_map(|key| key.strip_prefix("/registry/")?.split('/').nth(1));
            resources.for_each(|resource| *writes.entry(resource.to_owned()).or_default() += 1);
        }
        Ok(Observed { marks: record.marks.into_keys().collect(), writes })
    }

    fn timeout(&self) -> Duration {
        trial::timeout(&self.0.config)
    }
}

/// Runs the trials, and writes both tables into the checkout.
///
/// # Errors
/// Fails outside of a checkout, or if a worker dies.
pub fn survey(&Survey { trials, jobs }: &Survey) -> anyhow::Result<Exit> {
    let (directory, workers) = (cargo::root()?.join(TABLES), Workers::new(jobs));
    let config = simulated::scenario(small::SCENARIO).context("it is built in")?;
    let uses = uses(&config, workers)?;
    campaign::write_file(&directory.join("uses.tsv"), &uses)?;
    let cases = Cases::new(&uses, "");
    let drawn = (1..=trials).map(|seed| (cases.draw(config.clone(), seed), seed));
    let drawn = Vec::from_iter(drawn.map(|((config, schedule), seed)| Case::of(config, seed, schedule)));
    let pairs = Vec::from_iter(drawn.iter().filter_map(|it| Some(it.config.small.clone()?.case)));
    let marks = observe(workers, drawn)?.into_iter().map(|it| it.marks);
    campaign::write_file(&directory.join("marks.tsv"), &marks_table(&Vec::from_iter(pairs.into_iter().zip(marks))))?;
    println!("wrote uses.tsv and marks.tsv in {TABLES}");
    Ok(Exit::HELD)
}

fn observe(workers: Workers, cases: Vec<Case>) -> anyhow::Result<Vec<Observed>> {
    let outcomes = workers.all("trials", cases.into_iter().map(Job).collect())?;
    outcomes.into_iter().map(|outcome| outcome.map_err(anyhow::Error::msg)).collect()
}

/// Returns the table of the resources that each workload writes.
fn uses(config: &Config, workers: Workers) -> anyhow::Result<String> {
    let is_of_cluster = |it: &UserWorkload| !it.is_of_store() && !it.is_part_of_cluster();
    let workloads = Vec::from_iter(UserWorkload::ALL.iter().copied().filter(is_of_cluster));
    let all = [None].into_iter().chain(workloads.iter().copied().map(Some));
    let cases = all.flat_map(|it| {
        (1..=CALM_SEEDS).map(move |seed| Case::of(small::calm(config.clone(), it), seed, <_>::default()))
    });
    let observed = observe(workers, cases.collect())?;
    let (idle, busy) = observed.split_at(CALM_SEEDS as usize);
    let row = |(workload, trials): (&UserWorkload, &[Observed])| {
        let used = trials.iter().zip(idle).flat_map(|(busy, idle)| {
            let is_used = |(name, count): &(&String, &u64)| **count >= idle.writes.get(*name).unwrap_or(&0) + USED_FROM;
            busy.writes.iter().filter(is_used).map(|(name, _)| name.as_str())
        });
        format!("{}\t{}\n", workload.row().name, Vec::from_iter(BTreeSet::from_iter(used)).join(" "))
    };
    Ok(workloads.iter().zip(busy.chunks(CALM_SEEDS as usize)).map(row).collect())
}

/// Returns a row for each mark of the product. `seen` has the marks of each pair that was tried.
fn marks_table(seen: &[(String, BTreeSet<String>)]) -> String {
    let earlier: BTreeMap<&str, &str> = small::MARKS.lines().filter_map(|line| line.split_once('\t')).collect();
    let row = |mark: &str| {
        let pair = likeliest(mark, seen).or_else(|| earlier.get(mark).copied());
        format!("{mark}\t{}\n", pair.unwrap_or("-"))
    };
    trial::marks_of_product().into_iter().map(row).collect()
}

/// Returns the pair whose workload and whose attack most reliably lead to a mark.
fn likeliest<'a>(mark: &str, seen: &'a [(String, BTreeSet<String>)]) -> Option<&'a str> {
    let halves = |pair: &'a str| pair.split(" under ");
    let mut counts: BTreeMap<&str, (f64, f64)> = BTreeMap::new();
    for (half, marks) in seen.iter().flat_map(|(pair, marks)| halves(pair).map(move |half| (half, marks))) {
        let (with, all) = counts.entry(half).or_default();
        (*with, *all) = (*with + f64::from(marks.contains(mark)), *all + 1.0);
    }
    // A half that was tried only once proves little.
    let chance = |pair: &'a str| halves(pair).map(|it| counts[it].0 / (counts[it].1 + 1.0)).product::<f64>();
    let pairs = seen.iter().filter(|(_, marks)| marks.contains(mark)).map(|(pair, _)| pair.as_str());
    pairs.max_by(|a, b| chance(a).total_cmp(&chance(b)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_mark_goes_with_the_pair_whose_halves_most_often_have_it() {
        let seen = [("a under x", true), ("a under y", false), ("b under x", true), ("b under y", true)];
        let seen = seen.map(|(pair, has)| (pair.to_owned(), BTreeSet::from_iter(has.then(|| "m".to_owned()))));
        assert_eq!([likeliest("m", &seen), likeliest("n", &seen)], [Some("b under x"), None]);
    }

    #[test]
    fn each_mark_of_the_product_has_a_row() {
        let rows = BTreeSet::from_iter(small::MARKS.lines().filter_map(|line| line.split('\t').next()));
        let marks = trial::marks_of_product();
        let differing = Vec::from_iter(rows.symmetric_difference(&marks));
        assert!(differing.is_empty(), "{differing:?}: run `cargo trial survey --trials 0`");
    }
}
