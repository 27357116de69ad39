//! Summarizes the longest outage of each probe, its failed attempts, and the time that was excluded.

use crate::blocks::Block;
use crate::gaps::is_excluded_for_good;
use crate::healing::seconds;
use crate::summary::Summary;
use crate::table::percent;
use record::{Availability, Ns, Probe, ProbeOutage, Record};
use serde::{Deserialize, Serialize};
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The results of one probe in some trials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ProbeTally {
    /// The longest outage, as users saw it.
    pub longest: Option<Longest>,
    /// The longest part of an outage outside excluded time, which the guarantee bounds.
    #[serde(rename = "longest_unexcused")]
    pub longest_counted: Option<Longest>,
    pub attempts: u64,
    pub failed_attempts: u64,
    /// The excluded part of `fault_phase_ns`.
    #[serde(rename = "excused_ns")]
    pub excluded_ns: Ns,
    pub fault_phase_ns: Ns,
    /// Outages that a fault which never ends still excluded at the end of their trial.
    #[serde(rename = "open_excused")]
    pub open_excluded: u64,
}

/// The longest of some times. Among equals, the lowest seed wins.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Longest {
    pub ns: Ns,
    /// True if the trial ended first.
    pub is_open: bool,
    pub seed: Reverse<u64>,
}

/// Adds the probes of a checked trial.
pub(crate) fn add(probes: &mut BTreeMap<Probe, ProbeTally>, record: &Record) {
    for availability in &record.cluster.availability {
        probes.entry(availability.probe).or_default().merge(&ProbeTally::of(record, availability));
    }
}

impl ProbeTally {
    pub(crate) fn of(record: &Record, availability: &Availability) -> Self {
        let Availability { probe, outages, excluded } = availability;
        let seed = Reverse(record.given_seed());
        // A written fault that stays is often the last step, and so begins as the fault phase ends.
        let stays = crate::gaps::written_faults(record).any(faults::Fault::outlasts);
        let fault_phase_ns = if stays { record.ended_ns } else { record.healed_ns };
        let whole = |it: &ProbeOutage| Longest { ns: it.until_ns - it.from_ns, is_open: it.is_open, seed };
        let counted = |it: &ProbeOutage| Longest { ns: it.judged_ns, is_open: false, seed };
        let attempts = || record.cluster.probes.iter().filter(|it| it.probe == *probe);
        Self {
            longest: outages.iter().map(whole).max(),
            longest_counted: outages.iter().map(counted).filter(|it| it.ns > 0).max(),
            attempts: attempts().count() as u64,
            failed_attempts: attempts().filter(|it| it.result.is_err()).count() as u64,
            excluded_ns: excluded.iter().map(|(from, until)| fault_phase_ns.min(*until).saturating_sub(*from)).sum(),
            fault_phase_ns,
            open_excluded: outages.iter().filter(|it| is_excluded_for_good(record, availability, it)).count() as u64,
        }
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        self.longest = self.longest.max(other.longest);
        self.longest_counted = self.longest_counted.max(other.longest_counted);
        self.attempts += other.attempts;
        self.failed_attempts += other.failed_attempts;
        self.excluded_ns += other.excluded_ns;
        self.fault_phase_ns += other.fault_phase_ns;
        self.open_excluded += other.open_excluded;
    }
}

impl Summary {
    /// Returns the tables of the application, the probes and the distributions with their notes, for a document.
    pub(crate) fn probe_blocks(&self) -> impl Iterator<Item = Block> {
        let probes = self.probe_table().map(Block::Table).into_iter().chain(self.open_excluded().map(Block::Text));
        self.application_blocks().into_iter().chain(probes).chain(self.distribution_blocks())
    }

    /// Returns a header and a row for each probe, or `None` if no probe ran.
    pub(crate) fn probe_table(&self) -> Option<Vec<Vec<String>>> {
        let describe = |longest: Option<Longest>| {
            let Some(Longest { ns, is_open, seed }) = longest else { return "none".to_owned() };
            let seed = if self.trials > 1 { format!(", seed {}", seed.0) } else { String::new() };
            format!("{}{}{seed}", if is_open { "over " } else { "" }, seconds(ns))
        };
        let title = if self.has_application() { "Seaworthy's probes" } else { "What users saw" };
        let header = [title, "longest outage", "counted", "bound", "failed", "time excluded"];
        let rows = self.probes.iter().map(|(probe, tally)| {
            vec![
                probe.name().to_owned(),
                self.unprobed(*probe)
                    .map_or_else(|| describe(tally.longest), |it| format!("{} unprobed", seconds(it.ns))),
                describe(tally.longest_counted),
                probe.guarantee().guaranteed().bound_ns.map(seconds).unwrap_or_default(),
                format!("{} of {}", tally.failed_attempts, tally.attempts),
                percent(tally.excluded_ns, tally.fault_phase_ns),
            ]
        });
        (!self.probes.is_empty()).then(|| [header.map(String::from).into()].into_iter().chain(rows).collect())
    }

    /// Returns the longest time for which a probe made no attempt, if that is beyond its bound and its longest outage.
    /// A watch has nothing to deliver while writes fail.
    fn unprobed(&self, probe: Probe) -> Option<Longest> {
        let of = |probe| self.probes.get(&probe)?.longest;
        of(Probe::Write).filter(|it| probe == Probe::Watch && it.ns > record::PROGRESS_NS && Some(*it) > of(probe))
    }

    pub(crate) fn has_failed(&self, probe: Probe) -> bool {
        self.guarantees.get(&probe.guarantee()).is_some_and(|it| it.failed > 0)
    }

    /// Returns a sentence about the outages that are excluded for good, if there are any.
    pub(crate) fn open_excluded(&self) -> Option<String> {
        let count: u64 = self.probes.values().map(|it| it.open_excluded).sum();
        (count > 0).then(|| format!("Outages still open at the end, and excluded by a fault that never ends: {count}"))
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use crate::summary::tests::record;
    use record::{ProbeAttempt, Verdict};

    pub(crate) const S: Ns = 1_000_000_000;

    /// Returns a trial of 100 s, of which 80 s have faults. Each probe succeeds once a second.
    pub(crate) fn probed(seed: u64) -> Record {
        let mut trial = Record { healed_ns: 80 * S, ..record(seed) };
        for probe in [Probe::Write, Probe::Watch, Probe::Pod, Probe::Call] {
            let attempt = |at| ProbeAttempt { probe, client: 0, from_ns: at, until_ns: at + S, result: Ok("a".into()) };
            trial.cluster.probes.extend((0..100).map(|second| attempt(second * S)));
            trial.cluster.availability.push(Availability { probe, outages: vec![], excluded: vec![] });
            let guarantee = probe.guarantee();
            trial.verdicts.push(Verdict { guarantee, tested: 1, violations: vec![], largest_ns: None });
        }
        trial
    }

    /// Adds an outage, of which all after the first `judged_s` is excluded.
    pub(crate) fn outage(trial: &mut Record, probe: Probe, seconds: std::ops::Range<u64>, judged_s: u64) {
        let from_ns = seconds.start * S;
        let until_ns = seconds.end * S;
        let judged_ns = judged_s * S;
        let availability = &mut trial.cluster.availability[probe as usize];
        availability.outages.push(ProbeOutage { from_ns, until_ns, judged_ns, is_open: until_ns == trial.ended_ns });
        availability.excluded.extend((from_ns + judged_ns < until_ns).then_some((from_ns + judged_ns, until_ns)));
        let attempts = trial.cluster.probes.iter_mut().filter(|it| it.probe == probe);
        attempts.filter(|it| seconds.contains(&(it.from_ns / S))).for_each(|it| it.result = Err("timeout".into()));
    }

    #[test]
    fn each_longest_time_has_its_own_seed_and_only_the_fault_phase_counts_as_excused() {
        let mut summary = Summary::default();
        for (seed, seconds, judged_s) in [(1, 54..90, 2), (3, 10..17, 7), (2, 10..17, 7)] {
            let mut trial = probed(seed);
            outage(&mut trial, Probe::Write, seconds, judged_s);
            summary.merge(&Summary::of(&trial, 1));
        }
        let table = summary.probe_table().unwrap();
        assert_eq!(table[1], ["API writes", "36 s, seed 1", "7.0 s, seed 2", "20 s", "50 of 300", "10.0 %"]);
        assert_eq!(table[2][1..3], ["36 s unprobed", "none"]);
        let start = r#"{"probes":{"write":{"longest":{"ns":36000000000,"is_open":false,"seed":1}"#;
        assert!(summary.json().starts_with(start), "{}", summary.json());
    }
}
