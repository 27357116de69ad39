//! Drills as a suite of the campaign runner. Workers simulate trials, and the report judges all their runs together.
//!
//! **Invariant:** the report does not depend on the number of workers or shards (`two_shards_merge_into_one_drill`).

use crate::application::Application;
use crate::course::Run;
use crate::drills::simulate;
use crate::report::Report;
use crate::settings::Settings;
use crate::trials::{self, Trial};
use crate::workload::Model;
use crate::{Options, Outcome, RunError, Severity, judge, remedy};
use anyhow::anyhow;
use campaign::{Exit, Interrupted, Output, Progress, Runner, Verdict, Workers};
use reports::quoted;
use serde::{Deserialize, Serialize};
use serde_json::json;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

/// Limit on the wall-clock time of one trial. Those of the largest input take minutes in a development build.
const TRIAL_TIMEOUT: Duration = Duration::from_secs(4 * 3_600);

/// One trial, with all that a worker needs for it.
#[derive(Serialize, Deserialize)]
pub struct Job {
    application: Application,
    settings: Settings,
    trial: Trial,
}

impl Job {
    fn new(model: &Model, trial: &Trial) -> Self {
        Self { application: model.application.clone(), settings: model.settings.clone(), trial: trial.clone() }
    }
}

impl campaign::Job for Job {
    type Output = Result<Vec<Run>, RunError>;

    fn run(&self) -> anyhow::Result<Self::Output> {
        Ok(simulate(&Arc::new(Model::new(self.application.clone(), self.settings.clone())), &self.trial))
    }

    fn timeout(&self) -> Duration {
        TRIAL_TIMEOUT
    }
}

/// The command that drills the same input again, without a choice of drills and seeds.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Invocation {
    /// The program and its arguments, quoted for a shell.
    pub words: Vec<String>,
    /// Pairs of a flag and a file in the report's directory, for input that cannot be read twice.
    pub saved: Vec<(String, PathBuf)>,
}

impl Invocation {
    /// Adds a flag with a path.
    pub fn push_path(&mut self, flag: &str, path: &Path) {
        let path = path.to_string_lossy();
        self.words.push(format!("{flag} {}{}", if path.starts_with('-') { "./" } else { "" }, quoted(&path)));
    }

    /// Returns the command for a report in the directory `out`.
    fn command(&self, out: &Path) -> String {
        let mut complete = self.clone();
        for (flag, file) in &self.saved {
            complete.push_path(flag, &out.join(file));
        }
        // Repeating a finding must not overwrite the report that it came from.
        complete.push_path("--out", &out.join("repeat"));
        complete.words.join(" ")
    }
}

/// The input of a campaign of drills, and the runs of its finished trials.
#[derive(Serialize, Deserialize)]
pub struct Results {
    application: Application,
    settings: Settings,
    options: Options,
    invocation: Invocation,
    finished: Vec<(Trial, Vec<Run>)>,
}

/// The trials of one application.
pub struct Suite {
    pub results: Results,
    model: Model,
    trials: Vec<Trial>,
    /// The earliest trial in which the application did not come up. Later ones are skipped.
    first_not_up: Option<Trial>,
}

impl Suite {
    /// Lists the trials.
    ///
    /// # Errors
    /// Returns a usage error if the options do not fit the application.
    pub fn new(
        application: Application,
        settings: Settings,
        options: Options,
        invocation: Invocation,
    ) -> anyhow::Result<Self> {
        let model = Model::new(application.clone(), settings.clone());
        let trials = trials::list(&model, &options).map_err(|error| explain(&application, error))?;
        let results = Results { application, settings, options, invocation, finished: Vec::new() };
        Ok(Self { results, model, trials, first_not_up: None })
    }

    /// Returns the settings on which all shards must agree.
    pub fn shard_settings(&self) -> campaign::Settings {
        let Results { application, settings, options, .. } = &self.results;
        let objects = application.objects.iter().chain(&application.previous).map(|it| &it.object);
        campaign::Settings::new(format!(
            "drill --seed {} --seeds {}",
            options.seeds.start,
            options.seeds.clone().count()
        ))
        .with("--only", &options.drills)
        .with("--target", &options.target)
        .with("--no-remedies", options.remedies)
        .with("the manifests", (objects.collect::<Vec<_>>(), &application.placement))
        .with("the nodes", &application.nodes)
        .with("the settings", settings)
    }
}

impl campaign::Suite for Suite {
    type Case = Trial;
    type Job = Job;

    const CASES: &'static str = "trials";

    fn cases(&self) -> Box<dyn Iterator<Item = Trial>> {
        Box::new(self.trials.clone().into_iter())
    }

    fn job(&mut self, trial: &Trial) -> Option<Job> {
        // A trial of `--retry` may be for other drills, seeds or nodes than those of this run.
        let is_due = self.trials.contains(trial) && self.first_not_up.as_ref().is_none_or(|first| trial < first);
        is_due.then(|| Job::new(&self.model, trial))
    }

    fn add(&mut self, trial: &Trial, outcome: campaign::Outcome<Job>) -> anyhow::Result<Verdict> {
        let runs = runs_of(trial, outcome).map_err(|error| explain(&self.model.application, error))?;
        if !runs.iter().all(Run::is_up) {
            self.first_not_up = self.first_not_up.take().into_iter().chain([trial.clone()]).min();
        }
        let verdict =
            if fails(&self.model, &runs) { Verdict::Failed(format!("{trial} failed")) } else { Verdict::Passed };
        self.results.finished.push((trial.clone(), runs));
        Ok(verdict)
    }
}

impl campaign::Results for Results {
    const SUITE: &'static str = "drill";

    fn merge(&mut self, other: Self) {
        self.finished.extend(other.finished);
    }

    fn files(&self) -> BTreeSet<PathBuf> {
        self.invocation.saved.iter().filter_map(|(_, file)| file.file_name().map(PathBuf::from)).collect()
    }

    fn report(&self, runner: &Runner) -> anyhow::Result<campaign::Report> {
        let model = Model::new(self.application.clone(), self.settings.clone());
        let (trials, runs) = in_order(self.finished.clone());
        let mut outcome =
            judge::outcome(&model, &self.options, &runs).map_err(|error| explain(&self.application, error))?;
        let mut campaign = runner.campaign.clone();
        // A remedy has to hold in all trials, so the search waits for the merge.
        if self.options.remedies && campaign.shard.is_none() && !campaign.interrupted {
            match remedy::add(runner.workers, &model, &trials, &runs, &mut outcome) {
                Err(error) if error.is::<Interrupted>() => campaign.interrupted = true,
                result => result?,
            }
        }
        let command = &self.invocation.command(&runner.out);
        let report = Report { application: &self.application, outcome: &outcome, command, campaign: &campaign };
        let failing = runs.chunk_by(|one, other| one.trial == other.trial).filter(|runs| fails(&model, runs));
        Ok(campaign::Report {
            exit: if outcome.passed() { Exit::HELD } else { Exit::LIVENESS }.or_interrupted(campaign.interrupted),
            headline: report.headline(),
            failing: failing.map(|runs| json!(runs[0].trial)).collect(),
            text: report.text(runner.output == Output::Verbose),
            json: report.json(),
            junit: report.junit(),
            markdown: report.markdown(),
            page: report.page(),
        })
    }
}

/// Drills an application on the threads of this process, without files. It is the entry point of tests.
///
/// # Errors
/// See [`RunError`]. An application that does not come up is not an error, but a finding.
pub fn run(application: &Application, settings: &Settings, options: &Options) -> Result<Outcome, RunError> {
    let workers = Workers { count: 1, in_process: true };
    let failed = |error: anyhow::Error| RunError::Simulation(format!("{error:#}"));
    let model = Model::new(application.clone(), settings.clone());
    let (trials, runs) = simulate_all(workers, "trials", &model, &trials::list(&model, options)?).map_err(failed)??;
    let mut outcome = judge::outcome(&model, options, &runs)?;
    if options.remedies {
        remedy::add(workers, &model, &trials, &runs, &mut outcome).map_err(failed)?;
    }
    Ok(outcome)
}

/// Trials in their order, and all their runs.
type Finished = (Vec<Trial>, Vec<Run>);

/// Simulates trials until the application does not come up in one. The outer error is that of the workers.
pub(crate) fn simulate_all(
    workers: Workers,
    what: &'static str,
    model: &Model,
    trials: &[Trial],
) -> anyhow::Result<Result<Finished, RunError>> {
    let mut progress = Progress::of(trials.len() as u64, what);
    let mut finished = Vec::new();
    for (trial, outcome) in trials.iter().zip(workers.map(trials.iter().map(|trial| Job::new(model, trial)))) {
        progress.step();
        let runs = match runs_of(trial, outcome?) {
            Ok(runs) => runs,
            Err(error) => return Ok(Err(error)),
        };
        let is_up = runs.iter().all(Run::is_up);
        finished.push((trial.clone(), runs));
        if !is_up {
            break;
        }
    }
    Ok(Ok(in_order(finished)))
}

fn runs_of(trial: &Trial, outcome: campaign::Outcome<Job>) -> Result<Vec<Run>, RunError> {
    outcome.unwrap_or_else(|why| Err(RunError::Simulation(format!("{trial}: {why}"))))
}

/// Sorts the trials. If the application did not come up in some, only the first of those counts.
fn in_order(mut finished: Vec<(Trial, Vec<Run>)>) -> Finished {
    finished.sort_by(|one, other| one.0.cmp(&other.0));
    if let Some(index) = finished.iter().position(|(_, runs)| !runs.iter().all(Run::is_up)) {
        finished = vec![finished.swap_remove(index)];
    }
    let (trials, runs): (Vec<_>, Vec<_>) = finished.into_iter().unzip();
    (trials, runs.into_iter().flatten().collect())
}

fn fails(model: &Model, runs: &[Run]) -> bool {
    judge::failures(model, runs).iter().any(|it| judge::severity(model, it.violation) == Severity::Failure)
}

/// Returns the error for the user. One in the input is a usage error, with the location of its object.
fn explain(application: &Application, error: RunError) -> anyhow::Error {
    match &error {
        RunError::Refused { subject, message } => {
            campaign::usage(application.manifest(subject).map_or_else(|| error.to_string(), |it| it.error(message).0))
        }
        RunError::Input(message) => campaign::usage(message.clone()),
        RunError::Simulation(_) => anyhow!(error),
    }
}
