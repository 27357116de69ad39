//! The figures of the last nightly runs, which each run passes on to the next.

use crate::blocks::Block;
use crate::healing::seconds;
use crate::run::timestamp;
use crate::summary::Summary;
use record::Ns;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Number of nights that are kept. A month shows a trend, and its bars fit into a line of a terminal.
const MAX_NIGHTS: usize = 30;

const BARS: [char; 8] = ['▁', '▂', '▃', '▄', '▅', '▆', '▇', '█'];
/// Stands for a night without a value.
const MISSING: char = '·';

/// The figures of one nightly run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PastNight {
    begun_unix_s: u64,
    pub seed: u64,
    commit: Option<String>,
    trials: u64,
    failed: u64,
    /// The median time to heal, by scenario and kind of recovery.
    #[serde(default)]
    medians_ns: BTreeMap<String, Ns>,
    /// For each scenario with a list of cases, the seed after the last that ran.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub next_seeds: BTreeMap<String, u64>,
}

impl PastNight {
    /// Returns the figures of a run with these scenarios.
    pub fn of(seed: u64, begun_unix_s: u64, commit: Option<String>, scenarios: &[(&str, &Summary)]) -> Self {
        let medians = scenarios.iter().flat_map(|(scenario, summary)| {
            summary.medians_to_heal_ns().map(move |(recovery, ns)| (format!("{scenario}: {recovery}"), ns))
        });
        Self {
            begun_unix_s,
            seed,
            commit,
            trials: scenarios.iter().map(|(_, it)| it.trials).sum(),
            failed: scenarios.iter().map(|(_, it)| it.failed()).sum(),
            medians_ns: medians.collect(),
            next_seeds: BTreeMap::new(),
        }
    }
}

/// Returns the last nights in order of time. Files of several shards may list the same one.
pub fn last_nights(mut nights: Vec<PastNight>) -> Vec<PastNight> {
    nights.sort_by_key(|it| (it.begun_unix_s, it.seed));
    nights.dedup_by_key(|it| (it.begun_unix_s, it.seed));
    nights.split_off(nights.len().saturating_sub(MAX_NIGHTS))
}

/// Returns a row of bars for each figure, and a table of the nights. Returns nothing for a single night.
pub(super) fn blocks(nights: &[PastNight]) -> Vec<Block> {
    if nights.len() < 2 {
        return Vec::new();
    }
    let row = |name: &str, value: &dyn Fn(&PastNight) -> Option<u64>, text: fn(u64) -> String| {
        let values = Vec::from_iter(nights.iter().map(value));
        let known = || values.iter().flatten().copied();
        let figures = [known().min(), known().max(), values.last().copied().flatten()];
        let figures = figures.map(|it| it.map_or_else(|| "-".to_owned(), text));
        [name.to_owned(), bars(&values)].into_iter().chain(figures).collect()
    };
    let measures = BTreeSet::from_iter(nights.iter().flat_map(|it| it.medians_ns.keys()));
    let mut chart = vec![
        ["", "oldest first", "lowest", "highest", "last"].map(String::from).into(),
        row("failed new seeds", &|it| Some(it.failed), |it| it.to_string()),
        row("trials", &|it| Some(it.trials), |it| it.to_string()),
    ];
    chart.extend(measures.into_iter().map(|name| row(name, &|it| it.medians_ns.get(name).copied(), seconds)));
    let mut list = vec![["started (UTC)", "commit", "seed", "trials", "failed"].map(String::from).into()];
    list.extend(nights.iter().map(|PastNight { begun_unix_s, seed, commit, trials, failed, .. }| {
        let first = [timestamp(*begun_unix_s).replace('T', " "), commit.clone().unwrap_or_default()];
        first.into_iter().chain([seed, trials, failed].map(u64::to_string)).collect()
    }));
    vec![
        Block::Heading(format!("The last {} nights", nights.len())),
        Block::Text("Each bar is a night, and starts at 0. Times are the median times to heal.".to_owned()),
        Block::Table(chart),
        Block::Folded("Their dates and commits".to_owned(), vec![Block::Table(list)]),
    ]
}

/// Draws a bar for each value. Only 0 gets the lowest.
fn bars(values: &[Option<u64>]) -> String {
    let highest = u128::from(values.iter().flatten().copied().max().unwrap_or(0).max(1));
    let steps = BARS.len() as u128 - 1;
    let bar = |value: u64| BARS[(u128::from(value) * steps).div_ceil(highest) as usize];
    values.iter().map(|it| it.map_or(MISSING, bar)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::tests::S;
    use expect_test::expect;

    fn night(day: u64, failed: u64, median_s: Option<u64>) -> PastNight {
        let medians_ns = median_s.map(|it| ("squall: pods ready".to_owned(), it * S)).into_iter().collect();
        PastNight { trials: 700, failed, medians_ns, ..PastNight::of(day, day * 86_400, None, &[]) }
    }

    #[test]
    fn each_night_is_a_bar() {
        let nights = [night(1, 0, Some(2)), night(2, 100, None), night(3, 1, Some(14))];
        let Block::Table(chart) = &blocks(&nights)[2] else { panic!("no chart") };
        expect![[r#"
                                oldest first  lowest  highest  last
            failed new seeds    ▁█▂                0      100     1
            trials              ███              700      700   700
            squall: pods ready  ▂·█            2.0 s     14 s  14 s"#]]
        .assert_eq(&crate::blocks::aligned(chart));
    }

    #[test]
    fn the_history_is_bounded_and_has_each_night_once() {
        let nights = last_nights((1..=40).chain(1..=40).map(|day| night(day, 0, None)).collect());
        assert_eq!(Vec::from_iter(nights.iter().map(|it| it.seed)), Vec::from_iter(11..=40));
    }
}
