//! The work of a worker process: the trials of one batch.

use crate::application::Application;
use crate::course::Run;
use crate::drills::simulate;
use crate::settings::Settings;
use crate::trials::{Batch, RunError, Trial};
use crate::workload::Model;
use campaign::{Progress, Workers};
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::Duration;

/// Limit on the wall-clock time of one batch. Those of the largest input take hours in a development build.
const TIMEOUT: Duration = Duration::from_secs(24 * 3_600);

/// One batch, with all that a worker needs for it.
#[derive(Serialize, Deserialize)]
pub struct Job {
    application: Application,
    settings: Settings,
    batch: Batch,
    /// Number of processes that it may keep busy, or 0 if it must not fork.
    processes: usize,
}

/// Trials, each with its runs.
pub(crate) type Finished = Vec<(Trial, Vec<Run>)>;

/// Trials in their order, and all their runs.
type Sorted = (Vec<Trial>, Vec<Run>);

impl Job {
    /// Returns the job for one of this many `batches`, which share the workers.
    pub(crate) fn new(model: &Model, batch: Batch, workers: Workers, batches: usize) -> Self {
        let processes = if workers.in_process { 0 } else { (workers.count / batches.max(1)).max(1) };
        Self { application: model.application.clone(), settings: model.settings.clone(), batch, processes }
    }
}

impl campaign::Job for Job {
    type Output = Result<Finished, RunError>;

    fn run(&self) -> anyhow::Result<Self::Output> {
        let model = Arc::new(Model::new(self.application.clone(), self.settings.clone()));
        Ok(simulate(&model, &self.batch, self.processes).map(|runs| {
            let mut runs = runs.into_iter().peekable();
            let with_runs = |trial: &Trial| {
                (trial.clone(), std::iter::from_fn(|| runs.next_if(|run| run.trial == *trial)).collect())
            };
            self.batch.trials().map(with_runs).collect()
        }))
    }

    fn timeout(&self) -> Duration {
        TIMEOUT
    }
}

/// Simulates trials until the application does not come up. The outer error is that of the workers.
pub(crate) fn simulate_all(
    workers: Workers,
    what: &'static str,
    model: &Model,
    trials: &[Trial],
) -> anyhow::Result<Result<Sorted, RunError>> {
    let batches = Batch::group(trials, 1);
    let jobs = batches.iter().map(|batch| Job::new(model, batch.clone(), workers, batches.len()));
    let mut progress = Progress::of(batches.len() as u64, what);
    let mut finished = Vec::new();
    for (batch, outcome) in batches.iter().zip(workers.map(jobs)) {
        progress.step();
        match results_of(batch, outcome?) {
            Ok(more) => finished.extend(more),
            Err(error) => return Ok(Err(error)),
        }
        if first_not_up(&finished).is_some() {
            break;
        }
    }
    Ok(Ok(in_order(finished)))
}

pub(crate) fn results_of(batch: &Batch, outcome: campaign::Outcome<Job>) -> Result<Finished, RunError> {
    outcome.unwrap_or_else(|why| Err(RunError::Simulation(format!("seed {}: {why}", batch.first.seed))))
}

/// Returns the earliest trial in which the application did not come up.
pub(crate) fn first_not_up(finished: &Finished) -> Option<&Trial> {
    finished.iter().filter(|(_, runs)| !runs.iter().all(Run::is_up)).map(|(trial, _)| trial).min()
}

/// Returns the sorted trials and their runs. If the application did not come up in some, only the first one counts.
pub(crate) fn in_order(mut finished: Finished) -> Sorted {
    if let Some(first) = first_not_up(&finished).cloned() {
        finished.retain(|(trial, _)| *trial == first);
    }
    finished.sort_by(|one, other| one.0.cmp(&other.0));
    let (trials, runs): (Vec<_>, Vec<_>) = finished.into_iter().unzip();
    (trials, runs.into_iter().flatten().collect())
}
