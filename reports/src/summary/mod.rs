//! Adds up the results of many trials.
//!
//! **Invariant:** the order in which summaries are merged does not matter (`merging_is_the_same_in_any_order`), so the
//! result of a run does not depend on which worker was faster.

mod demands;
mod happenings;
mod operations;

pub use demands::ALL_EXERCISED_FROM;
pub use happenings::Happening;
pub use operations::{Clusters, Operations};

use crate::application::{Difference, RequestTally};
use crate::calls::{self, SweptCalls};
use crate::coverage::{self, Coverage};
use crate::distribution::{self, Distribution};
use crate::failure::Failure;
use crate::gaps::Gaps;
use crate::grid::Grid;
use crate::healing::{self, Healing};
use crate::probes::{self, ProbeTally};
use crate::small::SmallCases;
use faults::{Needs, Simulators};
use operations::leader_changed;
use record::{Guarantee, Kind, Ns, Probe, Record, Side, TrialKind};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Maximum number of failures, and of seeds per kind of failure, that are kept, lowest seeds first. So the report of a
/// run in which everything fails still fits on one page.
const MAX_KEPT: usize = 20;

/// The results of some trials.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Summary {
    /// Trials, including those that crashed.
    pub trials: u64,
    /// Trials in which every guarantee held, nothing panicked, and the cluster worked at the end.
    pub held: u64,
    /// Trials that did not fail, but lack the evidence that the cluster worked, or are limits of the matrix.
    #[serde(default)]
    pub unproven: u64,
    /// Trials in which product code panicked or whose process died.
    pub crashed: u64,
    /// Seeds that gave different results when repeated.
    pub diverged: u64,
    /// Results by guarantee. Guarantees that no trial checked are missing.
    pub guarantees: BTreeMap<Guarantee, Tally>,
    /// Counts by fault kind. Kinds that were never injected are missing.
    pub faults: BTreeMap<String, FaultCount>,
    /// The faults and steps in order of time, if there is only one trial.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub happenings: Vec<Happening>,
    /// Times to heal, by family of faults. Families that were never injected are missing.
    pub healing: BTreeMap<String, Healing>,
    /// Hits by kind of fault, component and phase.
    pub coverage: Coverage,
    /// Number of times that each mark was emitted; 0 for expected marks that never were.
    pub marks: BTreeMap<String, u64>,
    /// Operations of the store's clients.
    pub operations: Operations,
    /// Trials in which the leader changed.
    pub leader_changed: u64,
    /// Results of the trials of an orchestrator; `None` if there were none.
    pub clusters: Option<Clusters>,
    pub simulated_ns: u64,
    /// CPU time, including that of the checkers.
    pub cpu_ns: u64,
    /// The first failure of each failed trial, by seed; at most [`MAX_KEPT`].
    pub failures: Vec<Failure>,
    /// Seeds whose process died or that diverged; the lowest [`MAX_KEPT`].
    pub lost_seeds: BTreeSet<u64>,
    /// The lowest seed whose process died, and the reason.
    #[serde(default)]
    pub death: Option<(u64, String)>,
    /// Seeds by failure, which is a guarantee's id, [`CRASH`] or [`DIVERGENCE`]; the lowest [`MAX_KEPT`] of each.
    pub failing: BTreeMap<String, BTreeSet<u64>>,
    /// Guarantees that were not exercised, with the reasons.
    pub not_judged: BTreeMap<Guarantee, String>,
    /// The exemptions from each guarantee, for trials that were observed only through the API.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub exemptions: BTreeMap<Guarantee, String>,
    /// For trials with real processes, the names of the kinds of faults that they support.
    pub real: Option<BTreeSet<String>>,
    /// Names of the kinds of faults that the trials' backend does not support.
    pub lacking: BTreeSet<String>,
    /// Faults that the hosts or the system of a real trial do not support, with the reasons.
    pub left_out: BTreeMap<String, String>,
    /// The results of each probe. Probes that never ran are missing.
    #[serde(default)]
    pub probes: BTreeMap<Probe, ProbeTally>,
    /// The cases of the matrix of lasting faults.
    #[serde(default)]
    pub grid: Grid,
    /// The pairs of the sweep of calls.
    #[serde(default)]
    pub calls: SweptCalls,
    #[serde(default)]
    pub small: SmallCases,
    /// Faults that never fired, and outages that nothing judged.
    #[serde(default)]
    pub gaps: Gaps,
    /// Missing evidence that a scenario accepts, or that a drawn fault explains.
    #[serde(default)]
    pub tolerated: Gaps,
    /// The requests to each Service and Ingress of an application.
    #[serde(default)]
    pub requests: BTreeMap<String, RequestTally>,
    /// The fewest ready replicas or endpoints of each of its workloads and Services, and their number at the start.
    #[serde(default)]
    pub fewest_ready: BTreeMap<String, (u32, u32)>,
    /// What did not work at the end of trials that ended at rest, by subject.
    #[serde(default)]
    pub differences: BTreeMap<String, Difference>,
    /// Number of the steps of applications that were taken.
    #[serde(default)]
    pub steps: u64,
    /// Outages and times to heal over the seeds, by name.
    #[serde(default)]
    pub distributions: BTreeMap<String, Distribution>,
    /// Sentences about the parts of an application that were assumed or left out.
    #[serde(default)]
    pub assumptions: BTreeSet<String>,
    /// Trials of an orchestrator without simulated users or with an application, and small and shrunk trials. They
    /// cannot test every guarantee.
    #[serde(default)]
    pub narrow_trials: u64,
    /// True if the trials run a user's code. The cluster's own probes and guarantees then matter only if they fail.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_code: bool,
}

/// Name of the failure of trials in which product code panicked or whose process died.
pub const CRASH: &str = "crash";

/// Name of the failure of seeds that gave different results when repeated.
pub const DIVERGENCE: &str = "divergence";

/// The results of a guarantee, in numbers of trials.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Tally {
    /// Trials that tested it and found no violation.
    pub held: u64,
    /// Trials that found a violation.
    pub failed: u64,
    /// Trials that did not test it.
    #[serde(rename = "vacuous")]
    pub unexercised: u64,
    /// Number of tests in all trials together.
    pub tested: u64,
    /// For a guarantee with a time limit, the longest time observed.
    pub largest_ns: Option<Ns>,
}

/// The number of faults of a kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct FaultCount {
    /// All faults.
    #[serde(rename = "struck")]
    pub injected: u64,
    /// Faults whose target was busy.
    pub busy: u64,
}

impl Summary {
    /// Returns the summary of one checked trial that took `cpu_ns` of CPU time.
    pub fn of(record: &Record, cpu_ns: u64) -> Self {
        let mut summary = Self::default();
        summary.add(record, cpu_ns);
        summary
    }

    /// Returns the summary of one trial whose process died without a record.
    pub fn crashed(seed: u64) -> Self {
        Self { trials: 1, crashed: 1, ..Self::lost(seed, CRASH) }
    }

    /// Returns the summary of one seed that gave different results when repeated. Does not count its trials.
    pub fn diverged(seed: u64) -> Self {
        Self { diverged: 1, ..Self::lost(seed, DIVERGENCE) }
    }

    fn lost(seed: u64, what: &str) -> Self {
        let seeds = BTreeSet::from([seed]);
        Self { lost_seeds: seeds.clone(), failing: BTreeMap::from([(what.to_owned(), seeds)]), ..Self::default() }
    }

    /// Adds one checked trial that took `cpu_ns` of CPU time.
    pub fn add(&mut self, record: &Record, cpu_ns: u64) {
        self.trials += 1;
        self.happenings = if self.trials == 1 { Happening::all_of(record) } else { Vec::new() };
        let failure = Failure::first_of(record);
        if failure.is_none() {
            let is_unproven = self.add_unproven(record) || crate::grid::is_limit(record) || calls::has_missed(record);
            self.unproven += u64::from(is_unproven);
            self.held += u64::from(!is_unproven);
        }
        self.add_application(record);
        self.steps += record.config.application.as_ref().map_or(0, |it| it.changes.len() as u64);
        self.crashed += u64::from(!record.panics.is_empty());
        for verdict in &record.verdicts {
            let tally = self.guarantees.entry(verdict.guarantee).or_default();
            let failed = !verdict.violations.is_empty();
            tally.failed += u64::from(failed);
            tally.unexercised += u64::from(!failed && verdict.tested == 0);
            tally.held += u64::from(!failed && verdict.tested > 0);
            tally.tested += verdict.tested;
            tally.largest_ns = tally.largest_ns.max(verdict.largest_ns);
            if failed {
                self.failing.entry(verdict.guarantee.to_string()).or_default().insert(record.given_seed());
            }
        }
        if !record.panics.is_empty() {
            self.failing.entry(CRASH.to_owned()).or_default().insert(record.given_seed());
        }
        self.exempt(record.cluster.vantage);
        healing::add(&mut self.healing, record);
        probes::add(&mut self.probes, record);
        self.grid.add(record);
        self.calls.add(record);
        self.small.add(record);
        self.gaps.add(record);
        distribution::add(&mut self.distributions, record);
        let config = &record.config;
        self.assumptions.extend(config.application.iter().flat_map(|it| it.assumptions.clone()));
        let is_idle = (config.kind() == TrialKind::Cluster || config.kind().has_fixed_faults()) && !config.has_users();
        let is_narrow = is_idle || config.kind() == TrialKind::Application || record.repetition.is_some();
        self.narrow_trials += u64::from(is_narrow || config.small.is_some());
        self.runs_code |= config.runs_code();
        coverage::add(&mut self.coverage, record);
        for injection in &record.injections {
            let count = self.faults.entry(injection.kind.name().to_owned()).or_default();
            count.injected += 1;
            count.busy += u64::from(injection.busy);
        }
        for (mark, times) in &record.marks {
            *self.marks.entry(mark.clone()).or_default() += times;
        }
        self.operations.add(&record.operations, &record.injections);
        self.leader_changed += u64::from(leader_changed(&record.observations));
        if record.config.kind().has_cluster() {
            self.clusters.get_or_insert_default().add(record);
        }
        self.lacking.extend(record.config.backend.lacks().iter().map(|kind| kind.name().to_owned()));
        self.simulated_ns += record.ended_ns;
        self.cpu_ns += cpu_ns;
        self.failures.extend(failure);
        self.keep_the_lowest();
    }

    /// Adds the results of other trials.
    pub fn merge(&mut self, other: &Self) {
        self.trials += other.trials;
        self.happenings =
            if self.trials == 1 { [&self.happenings[..], &other.happenings].concat() } else { Vec::new() };
        self.held += other.held;
        self.unproven += other.unproven;
        self.tolerated.merge(&other.tolerated);
        self.merge_application(other);
        self.steps += other.steps;
        self.death = self.death.take().into_iter().chain(other.death.clone()).min();
        self.crashed += other.crashed;
        self.diverged += other.diverged;
        for (guarantee, more) in &other.guarantees {
            let tally = self.guarantees.entry(*guarantee).or_default();
            tally.held += more.held;
            tally.failed += more.failed;
            tally.unexercised += more.unexercised;
            tally.tested += more.tested;
            tally.largest_ns = tally.largest_ns.max(more.largest_ns);
        }
        for (kind, more) in &other.faults {
            let count = self.faults.entry(kind.clone()).or_default();
            count.injected += more.injected;
            count.busy += more.busy;
        }
        for (family, more) in &other.healing {
            self.healing.entry(family.clone()).or_default().merge(more);
        }
        for (probe, more) in &other.probes {
            self.probes.entry(*probe).or_default().merge(more);
        }
        self.grid.merge(&other.grid);
        self.calls.merge(&other.calls);
        self.small.merge(&other.small);
        self.gaps.merge(&other.gaps);
        for (name, more) in &other.distributions {
            self.distributions.entry(name.clone()).or_default().merge(more);
        }
        self.assumptions.extend(other.assumptions.iter().cloned());
        self.narrow_trials += other.narrow_trials;
        self.runs_code |= other.runs_code;
        coverage::merge(&mut self.coverage, &other.coverage);
        for (mark, times) in &other.marks {
            *self.marks.entry(mark.clone()).or_default() += times;
        }
        self.operations.merge(&other.operations);
        self.leader_changed += other.leader_changed;
        if let Some(more) = &other.clusters {
            self.clusters.get_or_insert_default().merge(more);
        }
        self.simulated_ns += other.simulated_ns;
        self.cpu_ns += other.cpu_ns;
        self.failures.extend(other.failures.iter().cloned());
        self.lost_seeds.extend(&other.lost_seeds);
        for (what, seeds) in &other.failing {
            self.failing.entry(what.clone()).or_default().extend(seeds);
        }
        self.not_judged.extend(other.not_judged.clone());
        self.exemptions.extend(other.exemptions.clone());
        self.real = self.real.take().or_else(|| other.real.clone());
        self.left_out.extend(other.left_out.clone());
        self.lacking.extend(other.lacking.iter().cloned());
        self.keep_the_lowest();
    }

    /// Returns the number of trials that failed.
    pub fn failed(&self) -> u64 {
        self.trials - self.held - self.unproven
    }

    /// Returns the number of trials in which a guarantee failed, or for [`CRASH`] the number of those that crashed.
    pub fn failed_by(&self, what: &str) -> u64 {
        match Guarantee::find(what) {
            Some(id) => self.guarantees.get(&id).map_or(0, |it| it.failed),
            None => self.crashed,
        }
    }

    /// Returns the sentences about missing evidence that fails no run, unless the differences at rest have them.
    pub(crate) fn notes(&self) -> Vec<String> {
        let tolerated =
            self.tolerated.sentences().into_iter().filter(|_| self.differences.values().all(|it| !it.is_accepted));
        self.calls.sentence().into_iter().chain(self.small.sentence()).chain(tolerated).collect()
    }

    /// Marks the trials as trials with real processes, which support only these kinds of faults.
    pub fn of_real_processes(&mut self, kinds: &[Kind]) {
        self.real = Some(kinds.iter().map(|kind| kind.name().to_owned()).collect());
    }

    /// Adds the marks that the source contains, so that those never emitted are reported.
    pub fn expect_marks<'a>(&mut self, marks: impl IntoIterator<Item = &'a str>) {
        for mark in marks {
            self.marks.entry(mark.to_owned()).or_default();
        }
    }

    /// Returns the expected marks that were never emitted.
    pub fn never_reached(&self) -> Vec<&str> {
        self.marks.iter().filter(|(_, times)| **times == 0).map(|(mark, _)| mark.as_str()).collect()
    }

    /// Returns the kinds of faults that were possible but never injected.
    pub fn never_injected(&self) -> Vec<&'static str> {
        let could = |kind: &Kind| match &self.real {
            Some(kinds) => kinds.contains(kind.name()),
            None if self.has_only_operations() => false,
            None => {
                let row = kind.row();
                row.simulators != Simulators::Neither && (row.needs == Needs::Members || self.clusters.is_some())
            }
        };
        let kinds =
            Kind::all().chain(Kind::only_real()).chain(Kind::of_cloud().filter(|_| self.has_cloud())).filter(could);
        let never = |name: &&str| !self.faults.contains_key(*name) && !self.lacking.contains(*name);
        kinds.map(Kind::name).filter(never).collect()
    }

    /// Returns simulated seconds per CPU second, or `None` without CPU time.
    pub fn speed(&self) -> Option<f64> {
        (self.cpu_ns > 0).then(|| self.simulated_ns as f64 / self.cpu_ns as f64)
    }

    /// Returns the number of safety or liveness failures, as `side` selects. A trial counts once for each guarantee
    /// that failed in it.
    pub(crate) fn failed_on(&self, side: Side) -> u64 {
        self.guarantees.iter().filter(|(id, _)| id.guaranteed().side == side).map(|(_, tally)| tally.failed).sum()
    }

    fn keep_the_lowest(&mut self) {
        self.failures.sort();
        self.failures.truncate(MAX_KEPT);
        for seeds in self.failing.values_mut().chain([&mut self.lost_seeds]) {
            while seeds.len() > MAX_KEPT {
                seeds.pop_last();
            }
        }
    }
}

/// Returns the exit code of a run: 0 if everything held, or else the first that applies: 10 for safety, 11 for
/// liveness, 12 for a crash, 13 for a divergence, and 14 for [`Gaps`] or if a guarantee was never tested in
/// [`ALL_EXERCISED_FROM`] or more trials. Narrow trials, such as those of the matrix, do not count.
pub fn exit_code(summary: &Summary) -> u8 {
    let codes = [
        (10, summary.failed_on(Side::Safety) > 0),
        (11, summary.failed_on(Side::Liveness) > 0),
        (12, summary.crashed > 0),
        (13, summary.diverged > 0),
        (14, !summary.gaps.is_empty()),
        (14, !summary.demanded_but_unexercised().is_empty()),
    ];
    codes.iter().find(|(_, applies)| *applies).map_or(0, |(code, _)| *code)
}

#[cfg(test)]
pub(crate) mod tests;
