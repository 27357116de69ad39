//! The distribution of outages and times to heal over seeds. Each seed gives one value of each measure.
//!
//! **Invariant:** a percentile is given only if enough seeds support it (`a_percentile_needs_enough_seeds`).

use crate::blocks::Block;
use crate::healing::{self, seconds};
use crate::probes::{Longest, ProbeTally};
use crate::summary::Summary;
use record::Guarantee::{C109, C110, C116, C117};
use record::{Measure, Ns, Record, Recovery, SAMPLE_NS};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// Seeds from which a median is given. With five, the true median lies between the best and the worst in 15 of 16 runs.
pub(crate) const MEDIAN_SEEDS: u64 = 5;
/// Seeds from which a p99 is given. With fewer, it would only repeat the worst.
const P99_SEEDS: u64 = 100;

/// The end of the name of each measure of a recovery.
const TIME_TO_HEAL: &str = ": time to heal";

/// The values of one measure. They are rounded up to the interval of samples, which bounds the size.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Distribution {
    /// Number of seeds by duration.
    ended: BTreeMap<Ns, u64>,
    /// The same for those whose trial ended first. They rank by the time that they had lasted.
    open: BTreeMap<Ns, u64>,
    worst: Option<Longest>,
    #[serde(default)]
    longest_open: Option<Longest>,
}

/// A value of a distribution.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
pub struct Percentile {
    ns: Ns,
    /// True if the trial ended first, so that the true value is larger.
    is_open: bool,
}

/// The figures of a distribution. Percentiles that too few seeds support are `None`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct Figures {
    seeds: u64,
    median: Option<Percentile>,
    p99: Option<Percentile>,
    worst: Option<Longest>,
    /// Number of seeds whose trial ended first.
    open: u64,
    longest_open: Option<Longest>,
}

/// Adds the measures of a checked trial.
pub(crate) fn add(all: &mut BTreeMap<String, Distribution>, record: &Record) {
    for Measure { name, ns, is_open } in measures(record) {
        let ns = ns.next_multiple_of(SAMPLE_NS);
        let worst = Some(Longest { ns, is_open, seed: Reverse(record.given_seed()) });
        let mut one = Distribution { worst, longest_open: worst.filter(|_| is_open), ..<_>::default() };
        (if is_open { &mut one.open } else { &mut one.ended }).insert(ns, 1);
        all.entry(name).or_default().merge(&one);
    }
}

/// Returns the application's measures, the longest outage of each probe, and the longest recovery of each kind.
fn measures(record: &Record) -> Vec<Measure> {
    let mut measures = record.cluster.application.as_ref().map(|it| it.measures.clone()).unwrap_or_default();
    for availability in &record.cluster.availability {
        let longest = ProbeTally::of(record, availability).longest;
        let (ns, is_open) = longest.map_or((0, false), |it| (it.ns, it.is_open));
        measures.push(Measure { name: format!("{}: outage", availability.probe.name()), ns, is_open });
    }
    let mut longest: BTreeMap<Recovery, (bool, Ns)> = BTreeMap::new();
    for outage in &record.outages {
        let ns = outage.until_ns.unwrap_or(record.ended_ns).saturating_sub(outage.from_ns);
        let known = longest.entry(outage.recovery).or_default();
        *known = (outage.until_ns.is_none(), ns).max(*known);
    }
    let recovery = |(recovery, (is_open, ns))| Measure {
        name: format!("{}{TIME_TO_HEAL}", healing::event(recovery)),
        ns,
        is_open,
    };
    measures.extend(longest.into_iter().map(recovery));
    // The other tight bounds are those of recoveries.
    let measured = record.verdicts.iter().filter(|it| [C109, C110, C116, C117].contains(&it.guarantee));
    measures.extend(measured.filter_map(|it| {
        Some(Measure {
            name: format!("{}: longest time", it.guarantee.guaranteed().name),
            ns: it.largest_ns?,
            is_open: false,
        })
    }));
    measures
}

impl Distribution {
    pub(crate) fn merge(&mut self, other: &Self) {
        for (own, more) in [(&mut self.ended, &other.ended), (&mut self.open, &other.open)] {
            more.iter().for_each(|(ns, seeds)| *own.entry(*ns).or_default() += seeds);
        }
        self.worst = self.worst.max(other.worst);
        self.longest_open = self.longest_open.max(other.longest_open);
    }

    pub(crate) fn worst(&self) -> Option<Longest> {
        self.worst
    }

    fn figures(&self) -> Figures {
        let open = self.open.values().sum();
        let seeds = self.ended.values().sum::<u64>() + open;
        let ended = self.ended.iter().map(|(ns, times)| (*ns, false, *times));
        let mut values = Vec::from_iter(ended.chain(self.open.iter().map(|(ns, times)| (*ns, true, *times))));
        values.sort_unstable();
        let percentile = |percent: u64, needed: u64| {
            let rank = (seeds >= needed).then_some(u64::div_ceil(seeds * percent, 100))?;
            let mut seen = 0;
            values.iter().find_map(|&(ns, is_open, times)| {
                seen += times;
                (seen >= rank).then_some(Percentile { ns, is_open })
            })
        };
        let Self { worst, longest_open, .. } = *self;
        Figures {
            seeds,
            median: percentile(50, MEDIAN_SEEDS),
            p99: percentile(99, P99_SEEDS),
            worst,
            open,
            longest_open,
        }
    }
}

impl Summary {
    /// Returns the figures of each measure.
    pub fn figures(&self) -> BTreeMap<String, Figures> {
        self.distributions.iter().map(|(name, it)| (name.clone(), it.figures())).collect()
    }

    /// Returns the worst value of each measure. For a single trial, these are its values.
    pub fn worst_ns(&self) -> BTreeMap<String, Ns> {
        self.distributions.iter().filter_map(|(name, it)| Some((name.clone(), it.worst?.ns))).collect()
    }

    /// Returns the median time to heal of each kind of recovery that enough seeds have.
    pub fn medians_to_heal_ns(&self) -> impl Iterator<Item = (&str, Ns)> {
        let all = self.distributions.iter();
        all.filter_map(|(name, it)| Some((name.strip_suffix(TIME_TO_HEAL)?, it.figures().median?.ns)))
    }

    /// Returns a header and a row for each measure, worst first. Returns `None` if other tables say as much.
    pub(crate) fn distribution_table(&self) -> Option<Vec<Vec<String>>> {
        if self.distributions.is_empty() || (self.trials < MEDIAN_SEEDS && !self.has_application()) {
            return None;
        }
        let mut figures = Vec::from_iter(self.figures());
        figures.sort_by_key(|(_, it)| Reverse((it.open > 0, it.worst.map(|worst| worst.ns))));
        let time = |ns, is_open| format!("{}{}", if is_open { "over " } else { "" }, seconds(ns));
        let percentile = |it: Option<Percentile>| it.map_or("-".to_owned(), |it| time(it.ns, it.is_open));
        let row = |(name, Figures { seeds, median, p99, worst, .. }): (String, Figures)| {
            let seed = worst.filter(|it| it.ns > 0).map(|it| it.seed.0.to_string()).unwrap_or_default();
            let worst = worst.map(|it| time(it.ns, it.is_open)).unwrap_or_default();
            vec![name, seeds.to_string(), percentile(median), percentile(p99), worst, seed]
        };
        let header = ["Outages and healing", "seeds", "median", "p99", "worst", "in seed"].map(String::from).into();
        let rows = figures.into_iter().flat_map(|(name, figures)| {
            // An outage that never ended must not hide behind a longer one that did.
            let hidden = figures.longest_open.filter(|_| figures.longest_open != figures.worst);
            let open =
                hidden.map(|_| Figures { seeds: figures.open, median: None, p99: None, worst: hidden, ..figures });
            [(name, figures)].into_iter().chain(open.map(|it| ("  of which never ended".to_owned(), it))).map(row)
        });
        Some([header].into_iter().chain(rows).collect())
    }

    /// Returns a sentence about the percentiles that the table lacks, if it lacks any.
    pub(crate) fn missing_percentiles(&self) -> Option<String> {
        let lacks = self.distributions.values().any(|it| it.figures().p99.is_none());
        lacks.then(|| format!("A median needs {MEDIAN_SEEDS} seeds, and a p99 needs {P99_SEEDS}."))
    }

    /// Returns the table with its notes, for a document.
    pub(crate) fn distribution_blocks(&self) -> Vec<Block> {
        let Some(table) = self.distribution_table() else { return Vec::new() };
        let notes = self.missing_percentiles().into_iter().chain(self.assumptions.iter().cloned());
        [Block::Table(table)].into_iter().chain(notes.map(Block::Text)).collect()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::tests::S;
    use crate::summary::tests::record;
    use record::ApplicationHistory;

    /// Returns the rows of seeds whose outage in seconds equals the seed. In that of `open`, it is 1 s and never ends.
    fn rows(seeds: u64, open: u64) -> Vec<String> {
        let mut summary = Summary::default();
        for seed in (1..=seeds).rev() {
            let mut trial = record(seed);
            let is_open = seed == open;
            let measures = vec![Measure { name: "web".into(), ns: if is_open { S } else { seed * S }, is_open }];
            trial.cluster.application = Some(ApplicationHistory { measures, ..<_>::default() });
            summary.merge(&Summary::of(&trial, 1));
        }
        summary.guarantees.entry(record::Guarantee::C126).or_default();
        summary.distribution_table().unwrap()[1..].concat()
    }

    #[test]
    fn a_percentile_needs_enough_seeds() {
        assert_eq!(rows(4, 0), ["web", "4", "-", "-", "4.0 s", "4"]);
        assert_eq!(rows(5, 0), ["web", "5", "3.0 s", "-", "5.0 s", "5"]);
        assert_eq!(rows(99, 0), ["web", "99", "50 s", "-", "99 s", "99"]);
        assert_eq!(rows(200, 0), ["web", "200", "100 s", "198 s", "200 s", "200"]);
    }

    #[test]
    fn an_outage_that_never_ended_is_shown_and_no_percentile_exceeds_the_worst() {
        let open = ["  of which never ended", "1", "-", "-", "over 1.0 s", "2"];
        assert_eq!(rows(100, 2), [["web", "100", "50 s", "99 s", "100 s", "100"], open].concat());
        assert_eq!(rows(1, 1), ["web", "1", "-", "-", "over 1.0 s", "1"]);
    }
}
