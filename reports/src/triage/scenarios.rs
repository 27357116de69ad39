//! The tables of a nightly run that depend on the scenario. A time means little without it, and a seed nothing.

use crate::blocks::Block;
use crate::findings::titled;
use crate::healing::seconds;
use crate::summary::Summary;
use std::collections::BTreeSet;

/// Limit on the earlier failures that get a row although they did not fail again.
const MAX_HELD_ROWS: usize = 10;

/// A scenario of which a nightly run has trials.
pub struct Scenario<'a> {
    pub name: &'a str,
    /// The directory of its page.
    pub directory: String,
    pub summary: &'a Summary,
    /// If it is a shrunk trial, the failure for which it was shrunk.
    pub shrunk_for: Option<&'a str>,
}

/// Returns the longest counted outage of each probe, with the trial that had it.
pub(super) fn probes(scenarios: &[Scenario<'_>]) -> Option<Block> {
    let probes = BTreeSet::from_iter(scenarios.iter().flat_map(|it| it.summary.probes.keys()));
    let rows = probes.into_iter().map(|probe| {
        let all = scenarios.iter().filter_map(|it| Some((it.summary.probes.get(probe)?.longest_counted?, it.name)));
        let [time, scenario, seed] = match all.max() {
            Some((longest, name)) => [seconds(longest.ns), name.to_owned(), longest.seed.0.to_string()],
            None => ["none".to_owned(), String::new(), String::new()],
        };
        let bound = probe.guarantee().guaranteed().bound_ns.map(seconds).unwrap_or_default();
        vec![probe.name().to_owned(), time, bound, scenario, seed]
    });
    table(&["What users saw", "longest counted outage", "bound", "scenario", "seed"], rows)
}

/// Returns how often each shrunk trial had its failure again. Those that had it come first.
pub(super) fn shrunk(scenarios: &[Scenario<'_>]) -> Option<Block> {
    let shrunk = scenarios.iter().filter_map(|it| Some((it, it.shrunk_for?)));
    let (failed, held): (Vec<_>, Vec<_>) = shrunk.partition(|(it, fails)| it.summary.failed_by(fails) > 0);
    let (listed, others) = held.split_at(held.len().min(MAX_HELD_ROWS));
    let rows = failed.iter().chain(listed).map(|(Scenario { name, summary, .. }, fails)| {
        vec![(*name).to_owned(), titled(fails), format!("{} of {}", summary.failed_by(fails), summary.trials)]
    });
    let trials: u64 = others.iter().map(|(it, _)| it.summary.trials).sum();
    let rest =
        (!others.is_empty()).then(|| vec![format!("{} more", others.len()), String::new(), format!("0 of {trials}")]);
    table(&["earlier failure", "of", "failed again"], rows.chain(rest))
}

/// Returns the outages and times to heal of a scenario, and the link to its page.
pub(super) fn details(Scenario { name, directory, summary, .. }: &Scenario<'_>) -> Vec<Block> {
    let families = summary.families().into_iter();
    let families = families.map(|(name, it)| vec![name.clone(), it.faults.to_string(), it.describe()]);
    let healing = table(&["time to heal", "faults", "median (longest)"], families);
    let first = if *name == faults::matrix::SCENARIO { "The grid, timelines" } else { "Timelines" };
    let link = Block::Link(format!("{first}, faults and coverage of {name}"), format!("{directory}/index.html"));
    summary.probe_blocks().chain(healing).chain(summary.unfinished().map(Block::Text)).chain([link]).collect()
}

/// Returns a table, unless it has no rows.
pub(super) fn table(header: &[&str], rows: impl Iterator<Item = Vec<String>>) -> Option<Block> {
    let table = Vec::from_iter([header.iter().copied().map(String::from).collect()].into_iter().chain(rows));
    (table.len() > 1).then_some(Block::Table(table))
}
