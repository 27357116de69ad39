//! The interface between a kind of trial and the runner.

use crate::report::Report;
use crate::runner::Runner;
use crate::shard::stable_hash;
use crate::worker::{Job, Outcome};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

/// A kind of trial: its cases, and their results so far. The runner calls all methods on one thread.
pub trait Suite {
    /// The name of a case, such as a seed. It means the same on other machines and in later runs.
    type Case: Serialize + DeserializeOwned;
    /// The work of one case.
    type Job: Job;

    /// The plural noun for the cases in progress messages.
    const CASES: &'static str;

    /// Lists the cases of all shards. The runner takes one whenever a worker is free. Without a [`Suite::limit`], it
    /// first counts them in a separate call.
    fn cases(&self) -> Box<dyn Iterator<Item = Self::Case>>;

    /// Returns the job of a case that is about to start, or `None` to skip it. The case may come from `--retry`.
    fn job(&mut self, case: &Self::Case) -> Option<Self::Job>;

    /// Records the outcome of a case. Outcomes arrive in any order, and the results must not depend on it.
    ///
    /// # Errors
    /// An error ends the campaign without a report.
    fn add(&mut self, case: &Self::Case, outcome: Outcome<Self::Job>) -> anyhow::Result<Verdict>;

    /// Reduces a case that has failed. The runner offers each one after all cases have run, in the order of the list.
    ///
    /// # Errors
    /// [`crate::Interrupted`] ends the shrinking. Any other error ends the campaign without a report.
    fn shrink(&mut self, _case: &Self::Case, _runner: &Runner) -> anyhow::Result<()> {
        Ok(())
    }

    /// Returns the number whose remainder selects the shard of a case. The default is a hash of its name, so shards
    /// agree even if their lists differ.
    fn shard_key(case: &Self::Case) -> u64 {
        stable_hash(serde_json::json!(case).to_string())
    }

    /// Returns the wall-clock time after which no further case of the list starts.
    fn limit(&self) -> Option<Duration> {
        None
    }

    /// Returns the number of jobs that may run now, if the suite wants fewer than there are workers.
    fn max_jobs(&self) -> usize {
        usize::MAX
    }
}

/// The result of a case, as the runner needs it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    Passed,
    /// The case failed, as this line describes.
    Failed(String),
    /// The case must run again, for example to confirm a failure. The suite bounds the repetitions.
    Repeat,
}

/// The results of a campaign or of one of its shards, with everything that the report needs.
pub trait Results: Serialize + DeserializeOwned {
    /// The name of the suite in `report.json` and `shard.json`.
    const SUITE: &'static str;

    /// Adds the results of another shard.
    fn merge(&mut self, other: Self);

    /// Returns the files that failures may have left in the output directory, as relative paths. A merge copies them.
    fn files(&self) -> BTreeSet<PathBuf> {
        BTreeSet::new()
    }

    /// Returns the report. Work that needs the results of all cases belongs here, because it also runs after a merge.
    /// It may use the runner's workers.
    ///
    /// # Errors
    /// An error ends the campaign without a report.
    fn report(&self, runner: &Runner) -> anyhow::Result<Report>;
}
