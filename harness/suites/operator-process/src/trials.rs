//! The second part of a campaign: a trial for each fault, within the time that the user allows.

use crate::calm::Calm;
use crate::run::{Job, Outcome};
use campaign::{Runner, Suite};
use operator_checks::fault::{self, Fault};
use operator_checks::{Results, Trial, Verdict};
use reports::counted;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};

impl Calm {
    /// Runs a trial for each of [`Calm::faults`], the most different first, and returns the results. After `deadline`,
    /// only the first trials start.
    ///
    /// # Errors
    /// Fails if a worker cannot start, or dies repeatedly.
    pub fn run_trials(
        mut self,
        runner: &mut Runner,
        deadline: Option<Instant>,
        repeat: &dyn Fn(Option<&Fault>) -> String,
    ) -> anyhow::Result<Results> {
        if !self.is_at_rest() {
            return Ok(self.results);
        }
        let shard = runner.campaign.shard.unwrap_or_default();
        self.faults.retain(|fault| shard.has(Trials::shard_key(fault)));
        let listed = fault::most_different_first(std::mem::take(&mut self.faults));
        let mut trials = Trials { calm: self, listed, deadline, repeat, open: BTreeMap::new() };
        runner.run(&mut trials)?;
        let doubted = trials.check_alarms(runner)?;
        // With `--until-failure`, a false alarm has also kept the later faults from running.
        let unfinished = trials.unfinished(&doubted);
        if !doubted.is_empty() {
            trials.listed = if trials.is_late() { Vec::new() } else { unfinished.clone() };
            runner.run_with(&mut trials, doubted)?;
            trials.listed = unfinished;
        }
        if trials.is_late() && !runner.campaign.interrupted {
            for fault in trials.unfinished(&[]) {
                trials.record(&fault, Verdict::LeftOut);
            }
        }
        let Self { mut results, jobs, .. } = trials.calm;
        if jobs.starved > 0 {
            results.notes.push(format!(
                "The machine was too busy: {} had to be repeated, with as few as {}. A lower --jobs avoids that.",
                counted(jobs.starved as u64, "run"),
                counted(jobs.fewest as u64, "job"),
            ));
        }
        Ok(results)
    }
}

struct Trials<'a> {
    calm: Calm,
    listed: Vec<Fault>,
    deadline: Option<Instant>,
    repeat: &'a dyn Fn(Option<&Fault>) -> String,
    /// The trials that have started and have no verdict.
    open: BTreeMap<Fault, Runs>,
}

/// The runs of one trial.
#[derive(Default)]
struct Runs {
    judged: Vec<Verdict>,
    /// The limit on jobs at the start of the latest run, and of each starved one.
    limit: usize,
    starved: Vec<usize>,
}

impl Trials<'_> {
    fn is_late(&self) -> bool {
        self.deadline.is_some_and(|deadline| Instant::now() >= deadline)
    }

    /// Returns the listed faults without a verdict, apart from `others`.
    fn unfinished(&self, others: &[Fault]) -> Vec<Fault> {
        let mut done: BTreeSet<String> = self.calm.results.trials.iter().map(|trial| trial.name.clone()).collect();
        done.extend(others.iter().map(Fault::to_string));
        self.listed.iter().filter(|fault| !done.contains(&fault.to_string())).cloned().collect()
    }

    /// Checks the alarms against a fresh calm run. Withdraws the verdicts that it puts in doubt, and returns their
    /// faults.
    fn check_alarms(&mut self, runner: &Runner) -> anyhow::Result<Vec<Fault>> {
        let is_late = self.is_late();
        let is_open_to_doubt = |trial: &Trial| match trial.verdict {
            Verdict::Failed(_) | Verdict::Unconfirmed(_) => true,
            Verdict::NotReached(_) => !is_late,
            Verdict::Passed
            | Verdict::Recovered(_)
            | Verdict::Restarted(_)
            | Verdict::LeftOut
            | Verdict::Starved(_) => false,
        };
        if campaign::is_interrupted() || !self.calm.results.trials.iter().any(is_open_to_doubt) {
            return Ok(Vec::new());
        }
        let noise = self.calm.learn_again(runner);
        let is_affected = |trial: &mut Trial| match &trial.verdict {
            Verdict::Failed(failure) | Verdict::Unconfirmed(failure) => {
                failure.differences.iter().any(|found| noise.iter().any(|it| it.cause() == found.cause()))
            }
            Verdict::NotReached(_) => !is_late && !noise.is_empty(),
            Verdict::Passed
            | Verdict::Recovered(_)
            | Verdict::Restarted(_)
            | Verdict::LeftOut
            | Verdict::Starved(_) => false,
        };
        let affected = self.calm.results.trials.extract_if(.., is_affected);
        Ok(affected.map(|trial| serde_json::from_value(trial.case)).collect::<Result<_, _>>()?)
    }

    fn record(&mut self, fault: &Fault, verdict: Verdict) {
        self.open.remove(fault);
        self.calm.results.trials.push(Trial {
            case: json!(fault),
            name: fault.to_string(),
            order: fault.step as u64,
            kinds: vec![fault.kind.name().to_owned()],
            verdict,
        });
    }
}

impl Suite for Trials<'_> {
    type Case = Fault;
    type Job = Job;

    const CASES: &'static str = "trials";

    fn cases(&self) -> Box<dyn Iterator<Item = Fault>> {
        Box::new(self.listed.clone().into_iter())
    }

    fn job(&mut self, fault: &Fault) -> Option<Job> {
        self.open.entry(fault.clone()).or_default().limit = self.calm.jobs.allowed();
        Some(Job { setup: Arc::clone(&self.calm.setup), trial: Some((fault.clone(), Arc::clone(&self.calm.model))) })
    }

    fn add(&mut self, fault: &Fault, outcome: campaign::Outcome<Job>) -> anyhow::Result<campaign::Verdict> {
        let runs = self.open.get_mut(fault).expect("the trial has started");
        // A worker fails if its cluster is starved, or if it loses the race for a port.
        if matches!(outcome, Ok(Outcome::Starved(_)) | Err(_)) {
            runs.starved.push(runs.limit);
            if self.calm.jobs.starve(&runs.starved) {
                return Ok(campaign::Verdict::Repeat);
            }
        }
        let verdict = match outcome.map_err(|why| anyhow::anyhow!("trial {fault}: {why}"))? {
            Outcome::Judged(verdict) => {
                self.calm.jobs.succeed(runs.limit);
                runs.judged.push(verdict);
                Verdict::of_attempts(&runs.judged)
            }
            Outcome::Starved(why) => Some(Verdict::Starved(why)),
            Outcome::Calm(_) | Outcome::Unusable(_) => unreachable!("a run with a fault is judged"),
        };
        let Some(mut verdict) = verdict else { return Ok(campaign::Verdict::Repeat) };
        let mut progress = campaign::Verdict::Passed;
        if let Verdict::Failed(failure) = &mut verdict {
            failure.repeat = (self.repeat)(Some(fault));
            progress = campaign::Verdict::Failed(format!("{fault}: {}", failure.summary()));
        }
        self.record(fault, verdict);
        Ok(progress)
    }

    fn limit(&self) -> Option<Duration> {
        self.deadline.map(|deadline| deadline.saturating_duration_since(Instant::now()))
    }

    fn max_jobs(&self) -> usize {
        self.calm.jobs.allowed()
    }
}
