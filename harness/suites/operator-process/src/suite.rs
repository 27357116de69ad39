//! A campaign: calm runs first, and then a trial for each fault.

use crate::run::{Job, Outcome, Record, with_log};
use crate::setup::Setup;
use campaign::{Progress, Runner, Suite, usage};
use operator_checks::fault::{self, Fault, Kind};
use operator_checks::{Model, Results, State, Trial, Verdict};
use reports::{counted, shortened};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

/// Number of calm runs. Their differences show which values are random.
const CALM_RUNS: usize = 3;

/// The file by which programs in a pod find their cluster, whatever their environment says.
const POD_TOKEN: &str = "/var/run/secrets/kubernetes.io/serviceaccount/token";

/// Runs a job and exits, if this process is a worker of an operator's trials.
pub fn serve_jobs() {
    campaign::serve::<Job>();
    campaign::serve::<TryIsolation>();
}

/// A job that fails if the system does not allow a network namespace.
#[derive(Serialize, Deserialize)]
struct TryIsolation;

impl campaign::Job for TryIsolation {
    type Output = ();

    fn prepare(&self) -> anyhow::Result<()> {
        Ok(crate::isolation::enter()?)
    }

    fn run(&self) -> anyhow::Result<()> {
        Ok(())
    }

    fn timeout(&self) -> Duration {
        Duration::from_secs(60)
    }
}

/// Returns whether the system allows network namespaces, and says so if it does not.
fn can_isolate(runner: &Runner) -> anyhow::Result<bool> {
    let Err(error) = campaign::call(&TryIsolation) else { return Ok(true) };
    if Path::new(POD_TOKEN).exists() {
        return Err(usage(format!(
            "cannot create a network namespace ({error}), and the operator could use this pod's service account; set \
             automountServiceAccountToken: false, or accept that with --host-network"
        )));
    }
    runner.output.line(&format!("Cannot create a network namespace ({error}), so the operator shares your network."));
    Ok(false)
}

/// The calm runs of an operator, from which its trials follow.
pub struct Calm {
    setup: Arc<Setup>,
    /// The states of each calm run, by step.
    states: Vec<BTreeMap<usize, State>>,
    model: Arc<Model>,
    /// The possible faults.
    pub faults: Vec<Fault>,
    /// The objects that the operator has made, as input for a drill.
    pub application: Vec<Value>,
    /// The notes for the report. If the operator never comes to rest, also that finding.
    results: Results,
}

impl Calm {
    /// Runs the operator without faults. Reduces the runner's workers to one if the operator's ports demand it.
    /// `repeat` returns the command that repeats the run with a fault, or without any.
    ///
    /// # Errors
    /// Returns a usage error if the operator or the input cannot be tested.
    pub fn run(
        mut setup: Setup,
        runner: &mut Runner,
        repeat: &dyn Fn(Option<&Fault>) -> String,
    ) -> anyhow::Result<Self> {
        setup.is_isolated = setup.is_isolated && can_isolate(runner)?;
        let operator = shortened(&setup.command.join(" "), 80);
        let mut calm = Self {
            setup: Arc::new(setup),
            states: Vec::new(),
            model: Arc::default(),
            faults: Vec::new(),
            application: Vec::new(),
            results: Results { operator, ..Results::default() },
        };
        let mut records: Vec<Record> = Vec::new();
        let mut attempts = Vec::new();
        while records.len() < CALM_RUNS {
            // In a shared network, the first run shows whether several can run at once.
            let count = if calm.setup.is_isolated || !records.is_empty() { CALM_RUNS - records.len() } else { 1 };
            let jobs = vec![Job { setup: Arc::clone(&calm.setup), trial: None }; count];
            let mut progress = Progress::of(count as u64, "calm runs");
            for outcome in runner.workers.map(jobs).inspect(|_| progress.step()) {
                match outcome?.map_err(anyhow::Error::msg)? {
                    Outcome::Calm(record) => records.push(calm.check_reaction(*record)?),
                    Outcome::Unusable(why) => return Err(usage(why)),
                    Outcome::Judged(verdict) => attempts.push(verdict),
                }
            }
            drop(progress);
            if let Some(Verdict::Failed(mut failure) | Verdict::Unconfirmed(mut failure)) =
                Verdict::of_attempts(&attempts)
            {
                failure.repeat = repeat(None);
                failure.fault += " If these changes are intended, exclude them with --ignore, or raise --timeout.";
                let name = "calm run".to_owned();
                calm.results.trials.push(Trial {
                    case: Value::Null,
                    name,
                    order: 0,
                    kinds: Vec::new(),
                    verdict: Verdict::Failed(failure),
                });
                return Ok(calm);
            }
            let ports: Vec<String> =
                records.iter().take(1).flat_map(|it| &it.fixed_ports).map(u16::to_string).collect();
            if !calm.setup.is_isolated && !ports.is_empty() && runner.workers.count > 1 {
                runner.workers.count = 1;
                runner.output.line(&format!(
                    "Trials run one at a time, because the operator listens on port {}.",
                    ports.join(", ")
                ));
            }
        }
        calm.learn(records);
        Ok(calm)
    }

    fn check_reaction(&self, record: Record) -> anyhow::Result<Record> {
        if record.targets.writes.iter().any(|write| write.step >= self.setup.first_tested_step) {
            return Ok(record);
        }
        let message = format!(
            "the operator wrote nothing in or after {}; check that it watches that kind and namespace, or raise --rest",
            self.setup.describe(self.setup.first_tested_step)
        );
        Err(usage(with_log(&message, &record.log)))
    }

    fn learn(&mut self, mut records: Vec<Record>) {
        self.states = records.iter_mut().map(|record| std::mem::take(&mut record.states)).collect();
        self.model = Arc::new(Model::learn(&self.states.iter().collect::<Vec<_>>()));
        self.faults = fault::list(&records.iter().map(|record| &record.targets).collect::<Vec<_>>(), &self.model);
        let late_change = records.iter().find_map(|record| record.late_change.clone());
        let first = records.swap_remove(0);
        let objects = self.states[0].values().map(State::count).max().unwrap_or(0);
        let notes = &mut self.results.notes;
        notes.push(format!(
            "Without faults: {}, {}, up to {}.",
            counted(self.setup.steps.len() as u64, "step"),
            counted(first.targets.writes.len() as u64, "write"),
            counted(objects as u64, "object"),
        ));
        notes.push("Trials run in real time, and the application in the pods does not run.".to_owned());
        notes.extend(late_change.map(|change| {
            format!("Warning: {change} changed after the cluster seemed at rest. Raise --rest, or bugs may be missed.")
        }));
        let unused = self.setup.ignore.iter().filter(|rule| !self.model.titles().any(|title| rule.names(title)));
        notes.extend(unused.map(|rule| format!("Warning: --ignore {rule} matches no object of the calm runs.")));
        notes.extend(first.refusals.into_iter().map(|refusal| format!("Skipped: {refusal}")));
        if !self.faults.iter().any(|fault| fault.kind == Kind::Stale) && !first.targets.changes.is_empty() {
            notes.push("There are no stale faults, because the operator's lists ask for current data.".to_owned());
        }
        self.application = first.application;
    }

    /// Returns whether the calm runs came to rest. If not, that is the only finding, and there are no faults.
    pub fn is_at_rest(&self) -> bool {
        self.results.trials.is_empty()
    }

    /// Runs a trial for each of [`Calm::faults`], and returns the results.
    ///
    /// # Errors
    /// Fails if a worker cannot start, or dies repeatedly.
    pub fn run_trials(self, runner: &mut Runner, repeat: &dyn Fn(Option<&Fault>) -> String) -> anyhow::Result<Results> {
        if !self.is_at_rest() {
            return Ok(self.results);
        }
        let mut trials = Trials { calm: self, repeat, attempts: BTreeMap::new(), deaths: 0 };
        runner.run(&mut trials)?;
        if !campaign::is_interrupted() && trials.calm.learn_again(runner)? {
            runner.run_with(&mut trials, Vec::new())?;
        }
        Ok(trials.calm.results)
    }

    /// Checks alarms against a fresh calm run, since the first ones may have agreed by chance, as on the minute in a
    /// time stamp. Returns true if trials have to run again; those are then the faults.
    fn learn_again(&mut self, runner: &Runner) -> anyhow::Result<bool> {
        if self.results.trials.iter().all(|trial| trial.verdict == Verdict::Passed) {
            return Ok(false);
        }
        let job = Job { setup: Arc::clone(&self.setup), trial: None };
        // Without this run, the results so far are still worth a report.
        let Some(Ok(Ok(Outcome::Calm(record)))) = runner.workers.map([job]).next() else { return Ok(false) };
        let mut noise: Vec<_> = record.states.iter().flat_map(|(step, it)| self.model.differences(*step, it)).collect();
        noise.retain(|it| !self.setup.ignores(&it.object, &it.field));
        let Some(first) = noise.first() else { return Ok(false) };
        self.results.notes.push(format!("A later calm run differed from the first ones, so this is ignored: {first}"));
        self.states.push(record.states);
        self.model = Arc::new(Model::learn(&self.states.iter().collect::<Vec<_>>()));
        let is_affected = |trial: &mut Trial| match &trial.verdict {
            Verdict::Passed => false,
            Verdict::NotReached(_) => true,
            Verdict::Failed(failure) | Verdict::Unconfirmed(failure) => {
                failure.differences.iter().any(|found| noise.iter().any(|it| it.cause() == found.cause()))
            }
        };
        // With `--until-failure`, a false alarm has also kept the later faults from running.
        self.faults.retain(|fault| self.results.trials.iter().all(|trial| trial.case != serde_json::json!(fault)));
        for trial in self.results.trials.extract_if(.., is_affected) {
            self.faults.push(serde_json::from_value(trial.case)?);
        }
        Ok(true)
    }
}

struct Trials<'a> {
    calm: Calm,
    repeat: &'a dyn Fn(Option<&Fault>) -> String,
    /// The runs so far of the trials without a verdict.
    attempts: BTreeMap<Fault, Vec<Verdict>>,
    /// Number of workers that have failed since the last one that did not.
    deaths: usize,
}

impl Suite for Trials<'_> {
    type Case = Fault;
    type Job = Job;

    const CASES: &'static str = "trials";

    fn cases(&self) -> Box<dyn Iterator<Item = Fault>> {
        Box::new(self.calm.faults.clone().into_iter())
    }

    fn job(&mut self, fault: &Fault) -> Option<Job> {
        Some(Job { setup: Arc::clone(&self.calm.setup), trial: Some((fault.clone(), Arc::clone(&self.calm.model))) })
    }

    fn add(&mut self, fault: &Fault, outcome: campaign::Outcome<Job>) -> anyhow::Result<campaign::Verdict> {
        /// A worker can lose the race for a port, which is no reason to lose the campaign.
        const MAX_DEATHS: usize = 3;
        let attempt = match outcome {
            Ok(Outcome::Judged(verdict)) => verdict,
            Ok(Outcome::Calm(_) | Outcome::Unusable(_)) => unreachable!("a run with a fault is judged"),
            Err(why) => {
                self.deaths += 1;
                anyhow::ensure!(self.deaths < MAX_DEATHS, "trial {fault}: {why}");
                return Ok(campaign::Verdict::Repeat);
            }
        };
        self.deaths = 0;
        let attempts = self.attempts.entry(fault.clone()).or_default();
        attempts.push(attempt);
        let Some(mut verdict) = Verdict::of_attempts(attempts) else { return Ok(campaign::Verdict::Repeat) };
        self.attempts.remove(fault);
        let mut progress = campaign::Verdict::Passed;
        if let Verdict::Failed(failure) = &mut verdict {
            failure.repeat = (self.repeat)(Some(fault));
            progress = campaign::Verdict::Failed(format!("{fault}: {}", failure.summary()));
        }
        let kinds = vec![fault.kind.name().to_owned()];
        self.calm.results.trials.push(Trial {
            case: json!(fault),
            name: fault.to_string(),
            order: fault.step as u64,
            kinds,
            verdict,
        });
        Ok(progress)
    }
}
