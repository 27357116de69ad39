//! Checks the guarantees against the record of a trial.
//!
//! ```text
//! Record -> History { log: changes of each revision, transactions: origin of each revision,
//!                     timeline: majorities that were able to work }
//!        -> the checkers -> Verdict { times tested, violations, largest time }
//!        -> elections, cluster::pod_outages -> Outage { cause, start, end }
//! ```
//!
//! Each checker is a pure function of the record, in `O(n log n)`. It trusts only the harness's own observations, never
//! the responses that clients received. It counts how often the guarantee could have failed: a verdict without
//! violations is not exercised if that never happened.
//!
//! **Invariant:** a legal history passes every checker (`every_legal_history_passes`), and a single error in it is
//! flagged by the guarantee that it breaks (`each_planted_error_is_flagged`).

use faults::Ns;
use record::{Availability, ClusterEvent, Outage, Record, TrialKind, Verdict};
use store::{elections, leases, timeline, transactions};
use table::{CHECKERS, Checker};

mod application;
mod cluster;
mod evidence;
mod findings;
#[cfg(test)]
mod history_builder;
#[cfg(test)]
mod legal;
pub mod linearization;
mod log;
mod operations;
mod restores;
mod slowness;
mod store;
mod table;
#[cfg(test)]
mod wrong;

pub use cluster::judge_script;

/// Checks a record, and stores its verdicts and outages in it. Afterwards its times count from its origin.
pub fn assess(record: &mut Record) {
    let assessment = assessment(record);
    record.verdicts = assessment.verdicts;
    record.outages = assessment.outages;
    record.cluster.availability = assessment.availability;
    record.cluster.ready_replicas = assessment.ready_replicas;
    record.unproven = evidence::unproven(record);
    record.count_from_origin();
}

/// Checks the record against every guarantee, in order of [`record::Guarantee`].
pub fn judge(record: &Record) -> Vec<Verdict> {
    assessment(record).verdicts
}

/// The fields of a record that the checkers fill in.
#[derive(Default)]
struct Assessment {
    verdicts: Vec<Verdict>,
    outages: Vec<Outage>,
    availability: Vec<Availability>,
    ready_replicas: Vec<(Ns, u32)>,
}

fn assessment(record: &Record) -> Assessment {
    if record.config.kind() == TrialKind::Operations {
        let verdict = |(_, it): &(_, Checker)| {
            if let Checker::Operations(check) = it { Some(check(&record.operations_events)) } else { None }
        };
        return Assessment { verdicts: CHECKERS.iter().filter_map(verdict).collect(), ..Assessment::default() };
    }
    let mut assessment =
        if record.membership.restores.is_empty() { of_one_cluster(record) } else { restores::judge(record) };
    let of_record = CHECKERS.iter().filter_map(|(id, checker)| match checker {
        Checker::Application(check) | Checker::Inspection(check) => {
            check(record).map(|verdict| findings::if_assumed(record, *id, || verdict))
        }
        _ => None,
    });
    assessment.verdicts.extend(of_record);
    assessment.verdicts.sort_by_key(|verdict| verdict.guarantee);
    assessment.verdicts.iter_mut().for_each(|verdict| evidence::require_marks(record, verdict));
    for verdict in assessment.verdicts.iter_mut().filter(|it| !record.gates(it.guarantee)) {
        (verdict.tested, verdict.violations) = (0, Vec::new());
    }
    assessment
}

fn of_one_cluster(record: &Record) -> Assessment {
    let h = History::new(record);
    let mut assessment = cluster::judge(record, &h.log);
    let Assessment { verdicts, outages, .. } = &mut assessment;
    if record.cluster.vantage.sees_store() {
        // If the API is observed too, C2 was already checked with the API's clients, because the store has no clients
        // of its own then.
        let is_open = |it: &Verdict| record.cluster.vantage.is_inside() || it.guarantee != record::Guarantee::C2;
        verdicts.extend(store_verdicts(&h).into_iter().filter(is_open));
    }
    outages.extend(elections::outages(record));
    assessment
}

fn store_verdicts(h: &History<'_>) -> Vec<Verdict> {
    CHECKERS.iter().filter_map(|(_, it)| if let Checker::Store(check) = it { Some(check(h)) } else { None }).collect()
}

/// The record of one cluster, with the indexes that several checkers share.
struct History<'a> {
    record: &'a Record,
    log: log::Log<'a>,
    transactions: transactions::Transactions<'a>,
    timeline: timeline::Timeline,
    leases: std::collections::BTreeMap<i64, leases::Lease<'a>>,
    /// Compactions by members of the store: the first revision that remained, and the time.
    compactions: Vec<(i64, Ns)>,
    /// The times at which a cluster from before a restore acknowledged a write instead of this one.
    diverted_writes: Vec<Ns>,
}

impl<'a> History<'a> {
    fn new(record: &'a Record) -> Self {
        let mut log = log::Log::new(record);
        if let Some(restore) = record.membership.restores.last() {
            log.begin_at(restore.revision);
        }
        let transactions = transactions::Transactions::new(record, &log);
        let compactions = record.cluster.cluster_events.iter().filter_map(|cluster_event| match cluster_event {
            ClusterEvent::Compacts { at_ns, revision } => Some((*revision, *at_ns)),
            _ => None,
        });
        Self {
            record,
            log,
            transactions,
            timeline: timeline::Timeline::new(record),
            leases: leases::leases(record),
            compactions: compactions.collect(),
            diverted_writes: Vec::new(),
        }
    }

    /// Returns whether `first` was the first revision that remained on a member by this time.
    fn compacted_by(&self, first: i64, at_ns: Ns) -> bool {
        self.compactions.iter().any(|(revision, done_ns)| *revision == first && *done_ns <= at_ns)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::legal::{Draw, HistorySize, history};
    use crate::wrong::{PLANTED_ERRORS, PlantedError};
    use proptest::prelude::*;
    use record::{GUARANTEES, Outcome, Reply, Scope};

    /// A minute with enough of every kind of operation.
    const BUSY: HistorySize = HistorySize { clients: 6, seconds: 60, rate: 30, keys: 8, unknown_permille: 30 };

    fn flags(wrong: &PlantedError, verdicts: &[Verdict]) -> bool {
        verdicts.iter().any(|v| v.guarantee == wrong.breaks && !v.violations.is_empty())
    }

    fn shapes() -> impl Strategy<Value = HistorySize> {
        let shapes = (1..8u32, 10..60u64, 5..60u64, 1..20u64, 0..200u64);
        shapes.prop_map(|(clients, seconds, rate, keys, unknown_permille)| HistorySize {
            clients,
            seconds,
            rate,
            keys,
            unknown_permille,
        })
    }

    proptest! {
        #![proptest_config(ProptestConfig { failure_persistence: None, cases: 100, ..ProptestConfig::default() })]

        #[test]
        fn every_legal_history_passes(seed: u64, shape in shapes()) {
            let record = history(seed, shape);
            for verdict in judge(&record) {
                prop_assert!(verdict.violations.is_empty(), "{verdict:#?}");
            }
        }

        #[test]
        fn each_planted_error_is_flagged(
            seed: u64,
            shape in shapes(),
            wrong in prop::sample::select(&PLANTED_ERRORS[..])
        ) {
            let mut record = history(seed, shape);
            if (wrong.spoil)(&mut record, &mut Draw(seed)).is_some() {
                let verdicts = judge(&record);
                prop_assert!(flags(&wrong, &verdicts), "{} is not flagged: {verdicts:#?}", wrong.name);
            }
        }
    }

    #[test]
    fn every_planted_error_applies_to_a_busy_history() {
        for wrong in PLANTED_ERRORS {
            let mut record = history(7, BUSY);
            assert!((wrong.spoil)(&mut record, &mut Draw(7)).is_some(), "{}", wrong.name);
            let verdicts = judge(&record);
            assert!(flags(&wrong, &verdicts), "{}: {verdicts:#?}", wrong.name);
        }
    }

    #[test]
    fn every_guarantee_is_judged_in_order_and_tested_by_a_busy_history() {
        let record = history(1, BUSY);
        let verdicts = judge(&record);
        let judged: Vec<_> = verdicts.iter().map(|v| v.guarantee).collect();
        let promised = GUARANTEES.iter().filter(|g| g.scope == Scope::Store).map(|g| g.id);
        assert_eq!(judged, promised.collect::<Vec<_>>());
        for verdict in &verdicts {
            assert!(verdict.tested > 0, "{}", verdict.guarantee);
            assert_eq!(verdict.largest_ns.is_some(), verdict.guarantee.guaranteed().bound_ns.is_some());
        }
    }

    #[test]
    fn a_guarantee_is_judged_only_if_its_mechanism_ran() {
        let mut record = history(1, BUSY);
        let is_judged =
            |record: &Record| judge(record).iter().any(|it| it.guarantee == record::Guarantee::C10 && it.tested > 0);
        record.marks.insert("vote granted".into(), 1);
        assert!(!is_judged(&record));
        record.marks.insert("lease expired".into(), 1);
        assert!(is_judged(&record));
    }

    #[test]
    fn violations_are_sorted_by_time_and_capped() {
        let mut record = history(1, BUSY);
        for op in &mut record.operations {
            if let Outcome::Ok { reply: Reply::Read(kvs), .. } = &mut op.outcome {
                kvs.clear();
            }
        }
        let verdict = judge(&record).remove(0);
        assert_eq!(verdict.violations.len(), record::MAX_VIOLATIONS);
        assert!(verdict.violations.is_sorted_by_key(|v| v.at_ns));
    }
}
