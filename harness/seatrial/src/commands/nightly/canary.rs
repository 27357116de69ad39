//! The canary: a trial that must fail, and that takes the same way as every other trial.
//!
//! ```text
//! disks that lie: a sync makes nothing durable, and all members lose power -> acknowledged writes are lost
//!    -> worker, checkers, headline, record on disk, report, exit code: each must report it
//! ```
//!
//! The product is unchanged. The simulated disk lies, in one of the ways by which the disk itself is tested.

use crate::commands::run::{self, Job, RunStart, TrialResult};
use crate::exit::Exit;
use crate::machine;
use crate::output::Output;
use crate::pool::{self, JobResult, WorkerPool};
use crate::trial::BUILD;
use anyhow::Context;
use faults::{Fault, FaultAction, Kind, Ns, Swarm, Target, Trigger};
use record::{Config, FaultRules, Guarantee, Side};
use std::collections::BTreeMap;
use std::ops::{ControlFlow, RangeInclusive};
use std::path::{Path, PathBuf};
use std::sync::atomic::AtomicBool;

const NAME: &str = "canary";

/// Seeds to try. In each, all members lose their files and start from scratch.
const SEEDS: RangeInclusive<u64> = 1..=3;

const SECOND_NS: Ns = 1_000_000_000;

/// Returns the trial: a store whose members all lose power once while they work, without any other fault.
fn config() -> anyhow::Result<Config> {
    let store = storms::scenario(crate::trial::STORE).context("the built-in scenario of the store is missing")?;
    let what = FaultAction::PowerLoss { target: Target::Members((0..store.members).collect()) };
    let outage = Fault { id: 1, kind: Kind::PowerLoss, when: Trigger::At(10 * SECOND_NS), for_ns: SECOND_NS / 5, what };
    let swarm = Swarm { kinds: vec![], ..Swarm::default() };
    Ok(Config {
        scenario: NAME.to_owned(),
        one_more_permille: 0,
        freeze_minority_permille: 0,
        faults_ns: 15 * SECOND_NS,
        calm_ns: 15 * SECOND_NS,
        faults: true,
        rules: Some(FaultRules { swarm, strikes: vec![outage] }),
        ..store
    })
}

/// Runs the canary. Returns the line that reports its failure, or else the reason why the alarm is silent.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn sing(out: &Path) -> anyhow::Result<Result<String, String>> {
    let config = config()?;
    // A record of an earlier night must not be mistaken for this one's.
    for record in SEEDS.map(|seed| record_of(out, seed)).filter(|record| record.exists()) {
        std::fs::remove_file(&record).with_context(|| format!("cannot remove {}", record.display()))?;
    }
    let program = machine::this_program()?;
    let (begun, stop) = (RunStart::now(), AtomicBool::new(false));
    let pool = WorkerPool { slots: 1, hung_after: run::hung_after(&config), stop: &stop };
    let jobs = SEEDS.map(|seed| (seed, Job { canary: true, ..Job::of_seed(&config, seed, out) }));
    let mut results: BTreeMap<u64, TrialResult> = BTreeMap::new();
    let mut died = None;
    pool::run(
        || machine::worker(&program, "worker"),
        pool,
        jobs,
        |seed, done| {
            match done {
                JobResult::Answered(told) => drop(results.insert(seed, told)),
                JobResult::Died(why) => died = Some(why),
            }
            ControlFlow::Continue(())
        },
    )
    .context("cannot start a worker")?;
    if let Some(why) = died {
        return Ok(Err(format!("the canary's worker did not respond: {why}")));
    }
    let exit = begun.trials(&config, &results).conclude(Some(out), Output::Quiet)?;
    Ok(heard(&results, exit, out))
}

/// Checks that every part of the testbed has reported the failure, and returns the line for people.
fn heard(results: &BTreeMap<u64, TrialResult>, exit: Exit, out: &Path) -> Result<String, String> {
    let mut failed = results.iter().filter(|(_, told)| told.failed.iter().any(|name| is_safety(name)));
    let (seed, told) = failed.next().ok_or("no checker detected that acknowledged writes were lost")?;
    let headline = told.headline.clone().ok_or("the failure was not printed")?;
    if exit != Exit::SAFETY {
        return Err(format!("a safety violation gave exit code {}", exit.code()));
    }
    let path = record_of(out, *seed);
    let record = record::read(&path, BUILD).map_err(|error| format!("the failed trial left no record: {error}"))?;
    if record.verdicts.iter().all(|verdict| verdict.violations.is_empty()) {
        return Err(format!("{} does not contain the failure", path.display()));
    }
    Ok(headline)
}

fn record_of(out: &Path, seed: u64) -> PathBuf {
    out.join(format!("{seed}.json"))
}

fn is_safety(name: &str) -> bool {
    let all = record::GUARANTEES.iter();
    all.filter(|it| it.side == Side::Safety).any(|it| Guarantee::to_string(&it.id) == name)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::trial;
    use std::collections::BTreeSet;

    #[test]
    fn a_disk_that_lies_is_told_of_and_an_honest_one_is_not() {
        let failed = |seed, disk_lies| {
            let trial = storms::trial(config().expect("there is one"), seed);
            trial::failed(&trial::judged(storms::Trial { disk_lies, ..trial }).record)
        };
        for seed in SEEDS {
            assert!(failed(seed, run::CANARY_LIES).iter().any(|name| is_safety(name)), "seed {seed}");
            assert_eq!(failed(seed, storms::DiskLies::NONE), BTreeSet::new(), "the trial itself is harmless");
        }
    }

    #[test]
    fn a_trial_that_holds_or_a_report_that_says_so_is_silence() {
        let told = |failed: &[&str]| TrialResult {
            summary: reports::Summary::default(),
            failed: failed.iter().map(|name| String::from(*name)).collect(),
            headline: Some("C2 failed".to_owned()),
            log_hash: 0,
            situations: BTreeSet::new(),
            sample: None,
        };
        let silence = |told: Option<TrialResult>, exit| {
            let results = told.map(|told| (1, told)).into_iter().collect();
            heard(&results, exit, Path::new("/nonexistent")).expect_err("is silence")
        };
        assert!(silence(None, Exit::SAFETY).contains("no checker"));
        assert!(silence(Some(told(&[])), Exit::SAFETY).contains("no checker"));
        assert!(silence(Some(told(&["C6"])), Exit::SAFETY).contains("no checker"));
        assert!(silence(Some(told(&["C2"])), Exit::HELD).contains("exit code 0"));
        assert!(silence(Some(TrialResult { headline: None, ..told(&["C2"]) }), Exit::SAFETY).contains("not printed"));
        assert!(silence(Some(told(&["C2"])), Exit::SAFETY).contains("left no record"));
    }
}
