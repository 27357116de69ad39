//! Runs the cases of a suite, and reports the results.

use crate::directory::{create_directory, retire_report};
use crate::exit::{Exit, Interrupted, usage};
use crate::interrupt::{self, is_interrupted};
use crate::pool::{Pool, Workers};
use crate::progress::Progress;
use crate::report::{Campaign, Output, Report, failing_cases};
use crate::shard::{self, Settings, Shard};
use crate::suite::{Results, Suite, Verdict};
use anyhow::Context;
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::ErrorKind;
use std::path::PathBuf;
use std::time::{Duration, Instant, SystemTime};

/// The flags of every campaign. A command flattens them, and sets its default for `out` with `mut_arg`.
#[derive(Clone, Debug, Default, clap::Args, Serialize, Deserialize)]
#[group(skip)]
pub struct Flags {
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    /// Run only share I of N of the cases, counted from 0; `merge` combines the results
    #[arg(long, value_name = "I/N")]
    pub shard: Option<Shard>,
    /// First run the cases that failed in an earlier run, as listed in its report.json
    #[arg(long, value_name = "FILE")]
    pub retry: Option<PathBuf>,
    /// Start no further case after the first failure
    #[arg(long)]
    pub until_failure: bool,
    /// Directory for the report (index.html, summary.md, junit.xml, report.json) and the files of failures
    #[arg(long, value_name = "DIR", default_value = "target/campaign")]
    pub out: PathBuf,
    /// Print JSON instead of text
    #[arg(long)]
    pub json: bool,
    /// Print all details, and a line for every failing case
    #[arg(long, short, conflicts_with = "json")]
    pub verbose: bool,
}

impl Flags {
    /// Checks that `--out` can be a directory. A command calls this before it checks other arguments, because it also
    /// withdraws the results of an earlier shard: they must not be merged in place of a shard that failed to start.
    ///
    /// # Errors
    /// Returns a usage error if a file is in the way, and errors of the file system.
    pub fn check_out(&self) -> anyhow::Result<()> {
        let metadata = self.out.metadata();
        if metadata.map_or_else(|error| error.kind() == ErrorKind::NotADirectory, |it| !it.is_dir()) {
            return Err(usage(format!("{} is not a directory; choose another --out", self.out.display())));
        }
        if self.shard.is_some() { shard::retire(&self.out) } else { Ok(()) }
    }
}

/// A campaign in progress. A command may change the public fields before it runs a suite.
#[derive(Clone, Debug)]
pub struct Runner {
    pub workers: Workers,
    /// The directory of the report.
    pub out: PathBuf,
    pub output: Output,
    pub until_failure: bool,
    pub campaign: Campaign,
    /// The cases of `--retry`, on which shards must agree.
    retried: Vec<Value>,
    /// Those of them that have not run. The report lists them as failing, so that the next retry has them.
    not_retried: Vec<Value>,
    started: Instant,
}

/// The cost of running a suite's cases, without shrinking.
#[derive(Clone, Copy, Debug, Default)]
pub struct Totals {
    /// Number of cases of this shard. With a time limit, the number of those that started.
    pub cases: u64,
    /// Wall-clock time.
    pub took: Duration,
    /// CPU time of the workers.
    pub cpu: Duration,
}

impl Campaign {
    /// Returns the code with which a run exits. What a shard has not tested, another may have.
    pub fn exit(&self, exit: Exit) -> Exit {
        if exit == Exit::NOT_EXERCISED && self.shard.is_some() { Exit::HELD } else { exit }
    }
}

impl Runner {
    /// Starts a campaign of the suite with this [`Results::SUITE`], and handles Ctrl-C from now on. Replaces an earlier
    /// report with one that says that the run has not finished, which also proves that the directory is writable.
    ///
    /// # Errors
    /// Fails if the file of `--retry` is not a report of the suite, or if the directory cannot be written.
    pub fn start(flags: &Flags, build: &str, suite: &str) -> anyhow::Result<Self> {
        let runner = Self::without_report(flags, build, suite)?;
        shard::retire(&flags.out)?;
        retire_report(&flags.out)?;
        let report = Report::unfinished(suite, &runner.campaign, runner.retried.clone());
        report.write(&flags.out, suite, &runner.campaign)?;
        Ok(runner)
    }

    /// Like [`Runner::start`], for a command that writes no report. An earlier one stays.
    ///
    /// # Errors
    /// Fails if the file of `--retry` is not a report of the suite, or if the directory cannot be created.
    pub fn without_report(flags: &Flags, build: &str, suite: &str) -> anyhow::Result<Self> {
        let retried = flags.retry.as_deref().map(|path| failing_cases::<Value>(path, suite));
        let retried = retried.transpose()?.unwrap_or_default();
        create_directory(&flags.out)?;
        interrupt::listen().context("cannot handle signals")?;
        let output = match (flags.json, flags.verbose) {
            (true, _) => Output::Json,
            (false, true) => Output::Verbose,
            (false, false) => Output::Brief,
        };
        let begun_unix_s = SystemTime::UNIX_EPOCH.elapsed().map_or(0, |since| since.as_secs());
        Ok(Self {
            workers: Workers::new(flags.jobs),
            out: flags.out.clone(),
            output,
            until_failure: flags.until_failure,
            campaign: Campaign {
                build: build.to_owned(),
                commit: record::commit(),
                begun_unix_s,
                shard: flags.shard,
                ..Campaign::default()
            },
            not_retried: retried.clone(),
            retried,
            started: Instant::now(),
        })
    }

    /// Runs this shard's cases, first those of `--retry`, and shrinks the failures. After Ctrl-C it returns early and
    /// sets [`Campaign::interrupted`].
    ///
    /// # Errors
    /// Fails if `--retry` has cases of another suite, a worker cannot start, or the suite returns an error.
    pub fn run<S: Suite>(&mut self, suite: &mut S) -> anyhow::Result<Totals> {
        let retried = self.retried.iter().map(|case| serde_json::from_value(case.clone()));
        let retried: Vec<S::Case> = retried.collect::<Result<_, _>>().map_err(|_| {
            usage("the report of --retry lists another kind of case; pass that of a run with the same arguments")
        })?;
        let shard = self.campaign.shard.unwrap_or_default();
        self.not_retried = retried.iter().filter(|case| shard.has(S::shard_key(case))).map(|it| json!(it)).collect();
        self.run_with(suite, retried)
    }

    /// Like [`Runner::run`], with `first` in place of the cases of `--retry`. No time limit applies to those.
    ///
    /// # Errors
    /// Fails if a worker cannot start, or if the suite returns an error.
    pub fn run_with<S: Suite>(&mut self, suite: &mut S, first: Vec<S::Case>) -> anyhow::Result<Totals> {
        let mut failed = BTreeMap::new();
        let totals = self.run_cases(suite, first, &mut failed)?;
        self.campaign.took_s = self.started.elapsed().as_secs_f64();
        for case in failed.values().take_while(|_| !is_interrupted()) {
            suite.shrink(case, self).or_else(|error| error.downcast::<Interrupted>().map(drop))?;
        }
        Ok(totals)
    }

    /// Runs the cases, and collects those that fail by their position.
    fn run_cases<S: Suite>(
        &mut self,
        suite: &mut S,
        first: Vec<S::Case>,
        failed: &mut BTreeMap<usize, S::Case>,
    ) -> anyhow::Result<Totals> {
        let shard = self.campaign.shard.unwrap_or_default();
        let name = |case: &S::Case| json!(case).to_string();
        let mut names = BTreeSet::new();
        let first = first.into_iter().filter(|case| shard.has(S::shard_key(case)) && names.insert(name(case)));
        // These cases start before the listed ones. Repetitions join them.
        let mut queue: VecDeque<(usize, S::Case)> = first.enumerate().collect();
        let is_due =
            |case: &S::Case| shard.has(S::shard_key(case)) && (names.is_empty() || !names.contains(&name(case)));
        let limit = suite.limit();
        let mut totals = Totals { cases: queue.len() as u64, ..Totals::default() };
        let mut progress = match limit {
            Some(time) => Progress::timed(time, S::CASES),
            None => {
                totals.cases += suite.cases().filter(is_due).count() as u64;
                Progress::of(totals.cases, S::CASES)
            }
        };
        let listed = (queue.len()..).zip(suite.cases().filter(is_due));
        let mut listed = Some(listed.inspect(|_| totals.cases += u64::from(limit.is_some())).fuse());

        let started = Instant::now();
        let mut pool = Pool::<S::Job>::new(self.workers);
        let mut running = BTreeMap::new();
        let mut printed = BTreeSet::new();
        loop {
            while pool.has_room()
                && running.len() < suite.max_jobs().max(1)
                && let Some((position, case)) = queue.pop_front().or_else(|| listed.as_mut()?.next())
            {
                match suite.job(&case) {
                    Some(job) => {
                        pool.start(position, job);
                        running.insert(position, case);
                    }
                    None => progress.step(),
                }
            }
            let (position, outcome) = match pool.wait() {
                Ok(Some(finished)) => finished,
                Ok(None) => break,
                Err(error) => {
                    error.downcast::<Interrupted>()?;
                    self.campaign.interrupted = true;
                    break;
                }
            };
            let case = running.remove(&position).expect("each job finishes once");
            let has_died = outcome.is_err();
            let verdict = suite.add(&case, outcome)?;
            if verdict != Verdict::Repeat {
                self.not_retried.retain(|it| *it != json!(case));
            }
            match verdict {
                Verdict::Passed => progress.step(),
                Verdict::Repeat => queue.push_front((position, case)),
                Verdict::Failed(line) => {
                    progress.step();
                    // The report sums up the failures. Until then, the first one and the first dead worker suffice.
                    if printed.insert(has_died) || self.output != Output::Brief {
                        progress.suspend(|| self.output.line(&reports::printable(&line)));
                    }
                    failed.insert(position, case);
                    if self.until_failure {
                        queue.clear();
                        listed = None;
                    }
                }
            }
            if limit.is_some_and(|time| started.elapsed() >= time) {
                listed = None;
            }
        }
        drop(listed);
        Ok(Totals { took: started.elapsed(), cpu: pool.cpu, ..totals })
    }

    /// Prints and writes the report, and returns the exit code. A complete shard also leaves its results for a merge.
    ///
    /// # Errors
    /// Fails if the report cannot be made or written.
    pub fn finish<R: Results>(&self, settings: Settings, results: &R) -> anyhow::Result<Exit> {
        let exit = self.conclude(results)?;
        let Some(shard) = self.campaign.shard.filter(|_| !self.campaign.interrupted) else { return Ok(exit) };
        let settings = settings.with("--until-failure", self.until_failure).with("--retry", &self.retried);
        shard::save(&self.out, shard, settings, &self.campaign, results)?;
        Ok(exit)
    }

    /// Puts the error that ends a campaign into its report, and returns the error.
    pub fn abort(&self, suite: &str, error: anyhow::Error) -> anyhow::Error {
        let report = Report::aborted(suite, &self.campaign, self.retried.clone(), &error);
        // The error itself matters more than a failure to record it.
        let _ = report.write(&self.out, suite, &self.campaign);
        error
    }

    /// Prints and writes the report, and returns the exit code.
    pub(crate) fn conclude<R: Results>(&self, results: &R) -> anyhow::Result<Exit> {
        let mut report = results.report(self)?;
        report.exit = report.exit.or_interrupted(self.campaign.interrupted);
        report.exit = self.campaign.exit(report.exit);
        let not_retried: Vec<_> = self.not_retried.iter().filter(|it| !report.failing.contains(it)).cloned().collect();
        report.failing.extend(not_retried);
        // If one of the two fails, the other still delivers the verdict.
        let printed = self.output.report(&report);
        report.write(&self.out, R::SUITE, &self.campaign).and(printed)?;
        self.output.line(&format!("report: {}", self.out.join("index.html").display()));
        Ok(report.exit)
    }
}
