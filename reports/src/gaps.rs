//! The reasons why trials that held prove less than they seem to: a fault that never fired, or no evidence that the
//! cluster worked at the end. Each gives exit code 14, unless the scenario accepts it or a drawn fault explains it.

use crate::Summary;
use crate::healing::seconds;
use crate::triage::counted;
use faults::{Fault, Target, Trigger};
use record::{
    Availability, CONVERGE_NS, Guarantee, Injection, Ns, Outage, PROGRESS_NS, Probe, ProbeOutage, Record, Recovery,
    Unproven, UnprovenCause,
};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The gaps of some trials, by their cause. A cause names its scenario, so that those of a night stay apart.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Gaps(BTreeMap<String, Gap>);

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct Gap {
    trials: u64,
    lowest_seed: u64,
    remedy: String,
    /// True if a trial made up for the others: a fault that waits for an event need fire only once in a run.
    is_closed: bool,
}

impl Gaps {
    /// Returns a sentence for each gap, with its cause and a remedy.
    pub fn sentences(&self) -> Vec<String> {
        let sentence = |(cause, Gap { trials, lowest_seed, remedy, .. }): (&String, &Gap)| {
            format!("{cause} ({}, first seed {lowest_seed}); {remedy}.", counted(*trials, "trial"))
        };
        self.0.iter().filter(|(_, gap)| !gap.is_closed).map(sentence).collect()
    }

    /// Returns true if there is no gap.
    pub fn is_empty(&self) -> bool {
        self.0.values().all(|gap| gap.is_closed)
    }

    pub(crate) fn add(&mut self, record: &Record) {
        // An application that does not come up meets no fault.
        if record.cluster.application.as_ref().is_some_and(|it| it.ready_ns == 0) {
            return;
        }
        for text in undecided(record) {
            let (cause, remedy) = text.rsplit_once("; ").unwrap_or((text, "give the checker an easier history"));
            self.note(record, cause, remedy, false);
        }
        if record.repetition.is_some() && !record.schedule.faults.is_empty() {
            let has_fired = record.injections.iter().any(|it| !crate::calls::is_miss(it));
            self.note(
                record,
                "no fault of the shrunk trial fired",
                "check the times and targets of its steps",
                has_fired,
            );
        }
        // Shrinking has cut off all that the failure does not need, so only its guarantee must be judged.
        if let Some(guarantee) = shrunk_for(record) {
            let is_judged = record.verdicts.iter().any(|it| it.guarantee == guarantee && it.tested > 0);
            let cause = format!("{}, for which the trial was shrunk, was not exercised", guarantee.titled());
            return self.note(record, &cause, "try more seeds, or lengthen `calm_ns` in the file", is_judged);
        }
        if record.repetition.as_ref().is_some_and(|it| it.fails == crate::CRASH) {
            return;
        }
        self.add_written_faults(record);
        if let Some(needed_ns) = record.outages.iter().filter_map(|it| needed_calm_ns(record, it)).max() {
            let cause = format!("the calm phase was too short to judge an outage that may take {}", seconds(needed_ns));
            self.note(record, &cause, "set `calm_seconds` higher than that", false);
        }
    }

    fn add_written_faults(&mut self, record: &Record) {
        for (number, fault) in (1..).zip(written_faults(record)) {
            let name = match record::step_of(fault) {
                Some(step) => format!("step {step}, {}", fault.kind.name()),
                None => format!("entry {number} of `strikes`, {}", fault.kind.name()),
            };
            let cause = format!("{name}, never fired");
            if record.config.backend.lacks().contains(&fault.kind) {
                self.note(record, &format!("{cause} on this backend"), "use the default backend", false);
            }
            // A shrunk trial keeps its configuration, but only some of its faults.
            if record.schedule.faults.iter().all(|it| it.id != fault.id) {
                continue;
            }
            let injection = record.injections.iter().find(|it| it.fault == fault.id);
            if let Some(bound_ns) = injection.and_then(|it| unreached_bound_ns(record, it)) {
                let cause = format!("{name}, was not on long enough to be judged");
                self.note(
                    record,
                    &cause,
                    &format!("let the trial go on for more than {} after it", seconds(bound_ns)),
                    false,
                );
            }
            let has_fired = injection.is_some_and(|it| !crate::calls::is_miss(it));
            let remedy = match fault.when {
                Trigger::At(_) if has_fired => continue,
                _ if injection.is_some() && !has_fired => {
                    "choose an `operation` and a `caller` that occur while it lasts"
                }
                Trigger::At(_) if matches!(fault.what.target(), Target::Pods(_)) => {
                    "choose a time at which its pods run"
                }
                Trigger::At(_) => "move it to a time in the fault phase when no other fault prevents it",
                Trigger::Marked { .. } => "check its mark with `marks`, or raise `faults_seconds` or --seeds",
                Trigger::Effect { .. } => "lower its `nth` or `index`, or raise `faults_seconds` or --seeds",
            };
            self.note(record, &cause, remedy, has_fired);
        }
    }

    fn note(&mut self, record: &Record, cause: &str, remedy: &str, is_closed: bool) {
        let gap = Gap { trials: 1, lowest_seed: record.given_seed(), remedy: remedy.to_owned(), is_closed };
        self.merge(&Self([(format!("In {}, {cause}", record.given_scenario()), gap)].into()));
    }

    pub(crate) fn merge(&mut self, other: &Self) {
        for (cause, more) in &other.0 {
            let gap = self.0.entry(cause.clone()).or_insert_with(|| Gap { trials: 0, ..more.clone() });
            gap.trials += more.trials;
            if more.lowest_seed < gap.lowest_seed {
                gap.lowest_seed = more.lowest_seed;
                gap.remedy.clone_from(&more.remedy);
            }
            gap.is_closed |= more.is_closed;
        }
    }
}

impl Summary {
    /// Adds the missing evidence of a trial that has not failed. Returns whether some of it is not accepted.
    pub(crate) fn add_unproven(&mut self, record: &Record) -> bool {
        let (accepted, missing): (Vec<_>, Vec<_>) = record
            .unproven
            .iter()
            .filter(|it| !undecided(record).contains(&it.obstacle))
            .partition(|it| record.config.accepted.contains(&it.subject));
        let cause = |all: &[&Unproven]| {
            let names = all.iter().map(|it| match it.subject.as_str() {
                record::UNREADY_NODES => "some nodes",
                record::PENDING_WORK => "some pods",
                subject => subject,
            });
            format!("{} did not work at the end", Vec::from_iter(names).join(", "))
        };
        if let Some(first) = accepted.first() {
            self.tolerated.note(
                record,
                &cause(&accepted),
                &format!("{}. The file accepts that", first.obstacle),
                false,
            );
        }
        let Some(first) = missing.iter().min_by_key(|it| it.cause) else { return !undecided(record).is_empty() };
        let lasting = Vec::from_iter(record.injections.iter().filter(|it| record.never_ends(it)));
        let is_drawn = !lasting.is_empty()
            && !written_faults(record).any(Fault::outlasts)
            && missing.iter().all(|it| it.cause != UnprovenCause::Application);
        let kinds = Vec::from_iter(BTreeSet::from_iter(lasting.iter().map(|it| it.kind.name()))).join(", ");
        let accept = format!("`accept = {:?}`", Vec::from_iter(record.unproven.iter().map(|it| &it.subject)));
        let remedy = match first.cause {
            _ if is_drawn => format!("The seed has drawn a fault that never ends ({kinds})"),
            UnprovenCause::LastingFault => format!("End the fault ({kinds}) with `for`, or write {accept}"),
            UnprovenCause::Application | UnprovenCause::Unexplained => format!("If that is intended, write {accept}"),
            UnprovenCause::ShortTrial => "Raise `calm_seconds` until it works or exceeds its bound".to_owned(),
        };
        let is_shrunk = record.repetition.as_ref().is_some_and(|it| !it.fails.is_empty());
        let remedy = if is_shrunk { "Shrinking keeps only what the failure needs".to_owned() } else { remedy };
        let gaps = if is_drawn || is_shrunk { &mut self.tolerated } else { &mut self.gaps };
        gaps.note(record, &cause(&missing), &format!("{}. {remedy}", first.obstacle), false);
        true
    }
}

fn shrunk_for(record: &Record) -> Option<Guarantee> {
    Guarantee::find(&record.repetition.as_ref()?.fails)
}

/// Returns the checks of a user's test that have no verdict. No file can accept them.
fn undecided(record: &Record) -> &[String] {
    record.cluster.application.as_ref().map_or(&[], |it| &it.undecided)
}

/// Returns the calm that is needed to judge an open outage of a fault that ended, if the trial had less.
fn needed_calm_ns(record: &Record, outage: &Outage) -> Option<Ns> {
    let needed_ns = match outage.recovery {
        Recovery::Election => PROGRESS_NS,
        Recovery::Failover | Recovery::PodsReady | Recovery::Controllers | Recovery::Traffic => CONVERGE_NS,
    };
    let is_open = outage.until_ns.is_none() && !record.never_ends(record.injections.get(outage.injection)?);
    let is_short = record.ended_ns < record.last_healed_ns() + needed_ns;
    (is_open && is_short && !lacks_servers_for_good(record)).then_some(needed_ns)
}

/// Returns whether a fault that never ends rules out all writes. Then no amount of calm ends an outage.
fn lacks_servers_for_good(record: &Record) -> bool {
    let mut writes = record.cluster.availability.iter().filter(|it| it.probe == Probe::Write);
    writes.any(|probe| probe.outages.iter().any(|outage| is_excluded_for_good(record, probe, outage)))
}

pub(crate) fn written_faults(record: &Record) -> impl Iterator<Item = &Fault> {
    record.config.rules.iter().filter(|_| record.config.faults).flat_map(|it| &it.injections)
}

/// Returns the longest bound of the probes, if a fault that never ends was on for less than that.
fn unreached_bound_ns(record: &Record, injection: &Injection) -> Option<Ns> {
    let bound_ns =
        record.cluster.availability.iter().filter_map(|it| it.probe.guarantee().guaranteed().bound_ns).max()?;
    (record.never_ends(injection) && record.ended_ns <= injection.from_ns + bound_ns).then_some(bound_ns)
}

/// Returns whether an outage is open, and its end is excluded under a fault that never ends.
pub(crate) fn is_excluded_for_good(record: &Record, availability: &Availability, outage: &ProbeOutage) -> bool {
    outage.is_open
        && availability.excluded.last().is_some_and(|(_, until_ns)| *until_ns >= outage.until_ns)
        && record.injections.iter().any(|it| record.never_ends(it))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::probes::tests::{S, outage, probed};
    use crate::summary::tests::violated;
    use crate::{Summary, exit_code};
    use faults::{FOREVER_NS, FaultAction, Kind, Swarm};
    use record::FaultRules;

    fn code(trials: &[&Record]) -> u8 {
        let mut summary = Summary::default();
        trials.iter().for_each(|it| summary.merge(&Summary::of(it, 1)));
        exit_code(&summary)
    }

    fn written(when: Trigger, has_fired: bool) -> Record {
        let what = FaultAction::Kill { target: Target::Leader };
        let mut trial = probed(4);
        trial.schedule.faults = vec![Fault { id: 9, kind: Kind::Kill, when, for_ns: S, what }];
        trial.config.rules =
            Some(FaultRules { swarm: Swarm::default(), injections: trial.schedule.faults.clone(), ranges: Vec::new() });
        trial.injections[0].fault = if has_fired { 9 } else { 0 };
        trial
    }

    #[test]
    fn a_timed_fault_must_fire_in_every_trial_unless_shrinking_removed_it() {
        let fired = written(Trigger::At(S), true);
        let mut missed = written(Trigger::At(S), false);
        assert_eq!([code(&[&fired]), code(&[&fired, &missed])], [0, 14]);
        let verdict = Summary::of(&missed, 1).verdict("", &|_| String::new());
        assert!(
            verdict.contains("In store, entry 1 of `strikes`, kill, never fired (1 trial, first seed 4); move"),
            "{verdict}"
        );
        missed.schedule.faults.clear();
        assert_eq!(code(&[&missed]), 0);
    }

    #[test]
    fn a_fault_at_a_mark_must_fire_in_one_trial_of_its_scenario() {
        let when = Trigger::Marked { from: 0, mark: "vote granted".into(), delay_ns: 0 };
        let mut fired = written(when.clone(), true);
        let missed = written(when, false);
        assert_eq!([code(&[&missed]), code(&[&missed, &fired]), code(&[&fired, &missed])], [14, 0, 0]);
        fired.config.scenario = "other".into();
        assert_eq!(code(&[&missed, &fired]), 14);
    }

    #[test]
    fn missing_evidence_fails_a_run_unless_it_is_accepted_or_its_fault_was_drawn() {
        let mut trial = written(Trigger::At(S), true);
        trial.injections[0].until_ns = FOREVER_NS;
        trial.schedule.faults[0].for_ns = FOREVER_NS;
        trial.config.rules.as_mut().unwrap().injections[0].for_ns = FOREVER_NS;
        let obstacle = "no pod is created".to_owned();
        trial.unproven.push(Unproven { subject: "new pods".into(), obstacle, cause: UnprovenCause::LastingFault });
        let result = |trial: &Record| {
            let summary = Summary::of(trial, 1);
            assert_eq!(summary.verdict("", &|_| String::new()).contains("no pod is created"), summary.failed() == 0);
            (exit_code(&summary), summary.held, summary.unproven)
        };
        assert_eq!(result(&trial), (14, 0, 1));
        trial.config.accepted = vec!["new pods".into()];
        assert_eq!(result(&trial), (0, 1, 0));
        trial.config.accepted = vec!["nodes".into()];
        assert_eq!(result(&trial), (14, 0, 1));
        trial.config.rules = None;
        assert_eq!(result(&trial), (0, 0, 1));
        violated(&mut trial, Probe::Pod.guarantee(), S, "late");
        assert_eq!(result(&trial), (11, 0, 0));
    }

    #[test]
    fn an_undecided_check_is_a_gap_also_in_a_shrunk_trial() {
        let mut trial = probed(1);
        let fails = crate::CRASH.to_owned();
        trial.repetition = Some(record::Repetition { scenario: "lost-write.toml".into(), seed: 1, fails });
        assert_eq!(code(&[&trial]), 0);
        let application = trial.cluster.application.insert(<_>::default());
        application.ready_ns = S;
        application.undecided.push("linearizable gave up; use fewer clients".into());
        assert_eq!(code(&[&trial]), 14);
    }

    #[test]
    fn calm_is_not_demanded_while_the_servers_are_gone_for_good() {
        let mut trial = probed(1);
        trial.injections.push(Injection { from_ns: S, until_ns: 2 * S, ..trial.injections[0].clone() });
        trial.injections[0].until_ns = FOREVER_NS;
        let injection = trial.injections.len() - 1;
        trial.outages.push(Outage { injection, recovery: Recovery::PodsReady, from_ns: S, until_ns: None });
        assert_eq!(code(&[&trial]), 14);
        outage(&mut trial, Probe::Write, 90..100, 0);
        assert_eq!(code(&[&trial]), 0);
    }

    #[test]
    fn a_short_calm_phase_is_a_gap_only_with_an_open_outage() {
        for (calm_s, until_ns, expected) in [(1, None, 14), (1, Some(S), 0), (110, None, 0)] {
            let mut trial = probed(1);
            trial.ended_ns = trial.healed_ns + calm_s * S;
            trial.outages.push(Outage { injection: 0, recovery: Recovery::PodsReady, from_ns: 0, until_ns });
            assert_eq!(code(&[&trial]), expected);
        }
    }
}
