//! The data of the tables as one JSON document, for scripts. Times are in nanoseconds, shares from 0 to 1.

use crate::Report;
use crate::calls::SweptCalls;
use crate::coverage::Coverage;
use crate::distribution::Figures;
use crate::failure::Failure;
use crate::findings::Finding;
use crate::grid::Grid;
use crate::probes::ProbeTally;
use crate::run::Run;
use crate::small::SmallCases;
use crate::summary::{Clusters, FaultCount, Operations, Summary, Tally};
use record::{Guarantee, Ns, Probe, Side};
use serde::Serialize;
use std::collections::{BTreeMap, BTreeSet};

#[derive(Serialize)]
struct Facts<'a> {
    probes: BTreeMap<Probe, Probed>,
    trials: u64,
    held: u64,
    unproven: u64,
    failed: u64,
    crashed: u64,
    diverged: u64,
    exit_code: u8,
    guarantees_judged: usize,
    guarantees_total: usize,
    /// Faults that never fired and outages that nothing judged, as sentences.
    gaps: Vec<String>,
    /// Missing evidence that fails no run, and the requests to an application, as sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    notes: Vec<String>,
    /// What did not work at the end of trials that ended at rest, as sentences.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    differences: Vec<String>,
    distributions: BTreeMap<String, Figures>,
    #[serde(skip_serializing_if = "BTreeSet::is_empty")]
    assumptions: &'a BTreeSet<String>,
    guarantees: Vec<Row>,
    not_judged: &'a BTreeMap<Guarantee, String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    exemptions: &'a BTreeMap<Guarantee, String>,
    faults: &'a BTreeMap<String, FaultCount>,
    coverage: &'a Coverage,
    #[serde(rename = "never_struck")]
    never_injected: Vec<&'a str>,
    /// Kinds of faults that the backend does not support.
    lacking: &'a BTreeSet<String>,
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    left_out: &'a BTreeMap<String, String>,
    marks: &'a BTreeMap<String, u64>,
    marks_never_reached: Vec<&'a str>,
    operations: &'a Operations,
    succeeded_share: Option<f64>,
    overlapping_share: Option<f64>,
    leader_changed_share: Option<f64>,
    /// Null if no trial had an orchestrator.
    clusters: Option<Orchestrated<'a>>,
    simulated_ns: u64,
    cpu_ns: u64,
    simulated_s_per_cpu_s: Option<f64>,
    failures: &'a [Failure],
    lost_seeds: &'a BTreeSet<u64>,
    findings: Vec<Finding>,
    /// For the sweep of calls, whether a fault has hit each pair that was tried.
    #[serde(skip_serializing_if = "SweptCalls::is_empty")]
    calls: &'a SweptCalls,
    #[serde(skip_serializing_if = "SmallCases::is_empty")]
    small: &'a SmallCases,
    #[serde(skip_serializing_if = "Option::is_none")]
    grid: Option<Grid>,
}

/// The results of a probe, with its bound and the excluded share of the fault phase.
#[derive(Serialize)]
struct Probed {
    #[serde(flatten)]
    tally: ProbeTally,
    bound_ns: Option<Ns>,
    #[serde(rename = "excused_share")]
    excluded_share: Option<f64>,
}

/// The results of trials of an orchestrator, with shares.
#[derive(Serialize)]
struct Orchestrated<'a> {
    #[serde(flatten)]
    counts: &'a Clusters,
    leader_changed_in_rollout_share: Option<f64>,
    writes_overlapping_share: Option<f64>,
    calls_overlapping_share: Option<f64>,
}

/// The data of the tables, and the description of the run.
#[derive(Serialize)]
struct Reported<'a> {
    #[serde(flatten)]
    facts: Facts<'a>,
    run: &'a Run,
}

#[derive(Serialize)]
struct Row {
    id: Guarantee,
    text: &'static str,
    side: Side,
    bound_ns: Option<Ns>,
    #[serde(flatten)]
    tally: Tally,
}

impl Summary {
    /// Returns the data of the tables and the failures as one line of JSON.
    pub fn json(&self) -> String {
        to_line(&self.facts())
    }

    fn facts(&self) -> Facts<'_> {
        let row = |g: &record::GuaranteeRow| Row {
            id: g.id,
            text: g.text,
            side: g.side,
            bound_ns: g.bound_ns,
            tally: self.guarantees.get(&g.id).copied().unwrap_or_default(),
        };
        let probed = |probe: Probe, tally: ProbeTally| Probed {
            tally,
            bound_ns: probe.guarantee().guaranteed().bound_ns,
            excluded_share: share(tally.excluded_ns, tally.fault_phase_ns),
        };
        Facts {
            probes: self.probes.iter().map(|(probe, tally)| (*probe, probed(*probe, *tally))).collect(),
            trials: self.trials,
            held: self.held,
            unproven: self.unproven,
            failed: self.failed(),
            crashed: self.crashed,
            diverged: self.diverged,
            exit_code: crate::exit_code(self),
            guarantees_judged: self.guarantees_judged(),
            guarantees_total: self.guarantees_total(),
            gaps: self.gaps.sentences(),
            notes: self
                .calls
                .sentence()
                .into_iter()
                .chain(self.tolerated.sentences())
                .chain(self.request_sentences())
                .collect(),
            differences: self.difference_lines(),
            distributions: self.figures(),
            assumptions: &self.assumptions,
            guarantees: self.applicable_guarantees().map(row).collect(),
            not_judged: &self.not_judged,
            exemptions: &self.exemptions,
            faults: &self.faults,
            coverage: &self.coverage,
            never_injected: self.never_injected(),
            lacking: &self.lacking,
            left_out: &self.left_out,
            marks: &self.marks,
            marks_never_reached: self.never_reached(),
            operations: &self.operations,
            succeeded_share: share(self.operations.succeeded, self.operations.total),
            overlapping_share: share(self.operations.overlapping, self.operations.total),
            leader_changed_share: share(self.leader_changed, self.trials),
            clusters: self.clusters.as_ref().map(Orchestrated::of),
            simulated_ns: self.simulated_ns,
            cpu_ns: self.cpu_ns,
            simulated_s_per_cpu_s: self.speed(),
            failures: &self.failures,
            lost_seeds: &self.lost_seeds,
            findings: self.findings(),
            calls: &self.calls,
            small: &self.small,
            grid: self.matrix(),
        }
    }
}

impl<'a> Orchestrated<'a> {
    fn of(counts: &'a Clusters) -> Self {
        let Clusters { trials, leader_changed_in_rollout, writes, calls } = counts;
        Self {
            counts,
            leader_changed_in_rollout_share: share(*leader_changed_in_rollout, *trials),
            writes_overlapping_share: share(writes.overlapping, writes.total),
            calls_overlapping_share: share(calls.overlapping, calls.total),
        }
    }
}

/// Returns a share from 0 to 1, or `None` if `whole` is 0.
fn share(part: u64, whole: u64) -> Option<f64> {
    (whole > 0).then(|| part as f64 / whole as f64)
}

impl Report<'_> {
    /// Returns the content of `report.json`: the data of [`Summary::json`], and the description of the run under `run`.
    /// [`crate::Previous`] reads it.
    pub fn json(&self) -> String {
        to_line(&Reported { facts: self.summary.facts(), run: self.run })
    }
}

fn to_line(document: &impl Serialize) -> String {
    serde_json::to_string(document).expect("strings, numbers and maps with string keys always have a JSON form")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::summary::tests::{record, violated};
    use serde_json::{Value, json};

    #[test]
    fn the_json_has_the_data_of_the_tables() {
        let mut summary = Summary::of(&record(1), 100_000_000);
        let mut failed = record(17);
        violated(&mut failed, Guarantee::C2, 5, "lost");
        summary.add(&failed, 100_000_000);
        summary.expect_marks(["torn tail cut"]);
        let facts: Value = serde_json::from_str(&summary.json()).unwrap();
        assert!(!summary.json().contains('\n'));
        assert_eq!(facts["exit_code"], 10);
        assert_eq!(facts["failed"], 1);
        assert_eq!(
            facts["guarantees"][1],
            json!({
                "id": "C2",
                "text": "Later reads see each acknowledged write, or a newer one.",
                "side": "safety",
                "bound_ns": null,
                "held": 1,
                "failed": 1,
                "vacuous": 0,
                "tested": 20,
                "largest_ns": null,
            })
        );
        assert_eq!(facts["guarantees"][5]["largest_ns"], 1_500_000_017);
        assert_eq!(facts["guarantees"][5]["bound_ns"], 20_000_000_000_u64);
        assert_eq!(facts["faults"]["kill"], json!({"struck": 2, "busy": 2}));
        assert_eq!(facts["marks_never_reached"], json!(["torn tail cut"]));
        assert_eq!(facts["operations"]["total"], 8);
        assert_eq!(facts["succeeded_share"], 0.5);
        assert_eq!(facts["overlapping_share"], 0.5);
        assert_eq!(facts["simulated_s_per_cpu_s"], 1000.0);
        assert_eq!(facts["failures"][0], json!({"seed": 17, "what": "C2", "at_ns": 5, "text": "lost"}));
    }

    #[test]
    fn the_next_run_reads_what_this_one_wrote() {
        let mut failed = record(17);
        violated(&mut failed, Guarantee::C2, 5, "lost");
        let summary = Summary::of(&failed, 7);
        let seeds = crate::Seeds::of([17]);
        let run = Run { scenario: "store".into(), asked: 1, seeds, took_s: 0.25, ..Run::default() };
        let to_line = Report { run: &run, summary: &summary, previous: None }.json();
        let read = crate::Previous::parse(&to_line).unwrap();
        assert_eq!((read.run, read.findings), (run, summary.findings()));
        let (facts, own): (Value, Value) =
            (serde_json::from_str(&to_line).unwrap(), serde_json::from_str(&summary.json()).unwrap());
        for (name, value) in own.as_object().unwrap() {
            assert_eq!(&facts[name], value, "{name}");
        }
        assert_eq!(facts["coverage"]["kill"]["leader"], json!({"election": 1}));
        assert_eq!(crate::Previous::parse("{}"), None);
    }

    #[test]
    fn an_empty_run_has_no_shares() {
        let facts: Value = serde_json::from_str(&Summary::default().json()).unwrap();
        assert_eq!(facts["succeeded_share"], Value::Null);
        assert_eq!(facts["simulated_s_per_cpu_s"], Value::Null);
    }
}
