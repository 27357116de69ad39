//! A campaign: calm runs first, and then a trial for each fault.

use crate::run::{Job, Outcome, Record, with_log};
use crate::setup::Setup;
use campaign::{Progress, Runner, Suite, usage};
use operator_checks::fault::{self, Fault, Kind};
use operator_checks::{Model, Results, Trial, Verdict};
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

/// The calm runs of an operator, from which its trials follow.
pub struct Calm {
    setup: Arc<Setup>,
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
        if setup.is_isolated
            && let Err(error) = campaign::call(&TryIsolation)
        {
            if Path::new(POD_TOKEN).exists() {
                return Err(usage(format!(
                    "cannot create a network namespace ({error}), and the operator could use this pod's service \
                     account; set automountServiceAccountToken: false, or accept that with --host-network"
                )));
            }
            runner.output.line(&format!(
                "Cannot create a network namespace ({error}), so the operator shares this machine's network."
            ));
            setup.is_isolated = false;
        }
        let program = setup.command.iter().take(3).take_while(|word| !word.starts_with("--"));
        let operator = reports::shortened(&program.cloned().collect::<Vec<_>>().join(" "), 60);
        let mut calm = Self {
            setup: Arc::new(setup),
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
        self.model = Arc::new(Model::learn(&records.iter().map(|record| &record.states).collect::<Vec<_>>()));
        self.faults = fault::list(&records.iter().map(|record| &record.targets).collect::<Vec<_>>(), &self.model);
        let first = records.swap_remove(0);
        let objects = first.states.values().map(operator_checks::State::count).max().unwrap_or(0);
        let notes = &mut self.results.notes;
        notes.push(format!(
            "Without faults: {} steps, {} writes, up to {objects} objects. Trials run in real time, and the \
             application in the pods does not run.",
            self.setup.steps.len(),
            first.targets.writes.len(),
        ));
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
        Ok(trials.calm.results)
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
