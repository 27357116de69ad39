//! Scripts as a suite: its cases, and the shrinking of those that fail.

use super::case::{Case, Check, Checked, Failure, Job, Oracle, Shrunk};
use super::{Baseline, MAX_COUNT, NAME, Report, Scripts};
use crate::commands::shrink::Deadline;
use anyhow::Context;
use campaign::{Campaign, Outcome, Runner, Settings, Suite, Totals, Verdict, Workers, write_file};
use scripts::{Packed, Script};
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

/// Default of `--count`: about a minute's work.
const DEFAULT_COUNT: u64 = 20;
/// Maximum number of smaller scripts to try for one failure. A generated script needs about 40.
const MAX_CANDIDATES: usize = 200;

/// The cases that the arguments ask for, and their results so far.
pub struct Search {
    arguments: Scripts,
    /// The scripts of `--file`, if it is given.
    file: Vec<Script>,
    oracles: Vec<Oracle>,
    baseline: Option<Baseline>,
    pub seeds: Range<u64>,
    /// The number of recordings to choose from.
    pub recordings: u64,
    /// True in a nightly run, where unconfirmed differences are listed but are not failures.
    pub has_warnings: bool,
    report: Report,
}

impl Search {
    /// Reads the input files, and checks that the arguments select a case.
    pub fn new(arguments: Scripts, baseline: Option<&Baseline>) -> anyhow::Result<Self> {
        let read = |path: &Path| -> anyhow::Result<_> {
            let scripts = Script::parse(&std::fs::read_to_string(path)?)?;
            anyhow::ensure!(!scripts.is_empty(), "it has no script; `--print yaml` shows examples");
            Ok(scripts)
        };
        let file = match &arguments.file {
            Some(path) => read(path).with_context(|| format!("cannot read {}", path.display()))?,
            None => Vec::new(),
        };
        let count = |path: &Path| -> anyhow::Result<_> {
            let bytes = std::fs::read(path)?;
            Ok(Packed::split(&bytes)?.iter().try_fold(0, |count, it| it.unpack().map(|_| count + 1))?)
        };
        let recordings = match &arguments.recordings {
            Some(path) => count(path).with_context(|| format!("cannot read {}", path.display()))?,
            None if file.is_empty() => Packed::built_in().len() as u64,
            None => 0,
        };
        let case = arguments.case.as_ref();
        let chosen = case.map_or(arguments.oracle.clone(), |it| vec![it.oracle]);
        let compares = baseline.is_some_and(|it| it.has_traces);
        if chosen.contains(&Oracle::Baseline) && !compares {
            anyhow::ensure!(baseline.is_none(), "the baseline is too old to compare its behaviour; name a later build");
            anyhow::bail!("the oracle `baseline` needs an earlier build; name its seatrial with --baseline");
        }
        let is_chosen =
            |it: &Oracle| chosen.contains(it) || (chosen.is_empty() && (*it != Oracle::Baseline || compares));
        let oracles: Vec<_> = Oracle::ALL.into_iter().filter(is_chosen).collect();
        let count = match arguments.count {
            Some(count) => count,
            None if case.is_some() => 1,
            None if arguments.seconds.is_some() => MAX_COUNT,
            None if arguments.seed.is_some() => 1,
            None if !file.is_empty() => file.len() as u64,
            None if oracles == [Oracle::Kubernetes] => recordings,
            None => DEFAULT_COUNT,
        };
        let first = case.map(|it| it.seed).or(arguments.seed).unwrap_or(1);
        let end = first.checked_add(count).context("the seed is too large; choose a smaller one")?;
        let baseline = baseline.cloned();
        let report = Report::new(&arguments);
        let search =
            Self { arguments, file, oracles, baseline, seeds: first..end, recordings, has_warnings: false, report };
        if search.cases().next().is_none() {
            anyhow::ensure!(search.file.is_empty(), "the scripts of a file have no recordings; choose another oracle");
            anyhow::bail!("there is no recording {first}; their numbers are 1 to {recordings}");
        }
        Ok(search)
    }

    /// Returns the settings on which shards must agree.
    pub fn settings(&self) -> anyhow::Result<Settings> {
        let Scripts { seconds, disturbances, recordings, .. } = &self.arguments;
        let Range { start, end } = self.seeds;
        let limit = seconds.map_or_else(|| format!("--count {}", end - start), |it| format!("--seconds {it}"));
        let scripts: Vec<String> = self.file.iter().map(Script::to_string).collect();
        Ok(Settings::new(format!("{NAME} --seed {start} {limit}"))
            .with("--count", end)
            .with("--oracle", &self.oracles)
            .with("--disturbances", disturbances)
            .with("--file", scripts)
            .with("--recordings", recordings.as_ref().map(std::fs::read).transpose()?.map(rt::hash::fnv64))
            .with("--baseline", self.baseline.as_ref().map(|it| &it.build)))
    }

    /// Returns the results, once the cases have run.
    pub fn into_report(self, totals: Totals, campaign: &Campaign) -> Report {
        let mut report = self.report;
        report.begun_unix_s = campaign.begun_unix_s;
        report.took_s = totals.took.as_secs_f64();
        report.cpu_s = totals.cpu.as_secs_f64();
        report.interrupted = campaign.interrupted;
        report.lost_baseline = self.baseline.is_some_and(|it| !it.is_intact());
        report
    }

    /// Returns the script of a case.
    pub fn script(&self, case: &Case) -> anyhow::Result<Script> {
        Ok(match case.oracle {
            Oracle::Kubernetes => case.recording(self.arguments.recordings.as_deref())?.script,
            Oracle::Rest | Oracle::Disturbance | Oracle::Baseline => case.script(&self.file),
        })
    }

    fn check(&self, script: Option<Script>, case: Case) -> Check {
        let Scripts { recordings, disturbances, .. } = &self.arguments;
        let baseline = self.baseline.clone();
        Check { case, script, recordings: recordings.clone(), disturbances: *disturbances, baseline }
    }

    /// Finds the smallest script that fails for the same cause, and writes its files.
    pub fn reduce(&self, original: &Failure, workers: Workers, deadline: Deadline) -> anyhow::Result<Shrunk> {
        let mut script = self.script(&original.case)?;
        let mut failure = original.clone();
        let mut candidates = 0..MAX_CANDIDATES;
        let mut error = None;
        // A smaller script would need a new recording.
        if failure.case.oracle != Oracle::Kubernetes {
            script = scripts::shrink(script, |script, removed| {
                let may_try = error.is_none() && !deadline.has_passed() && candidates.next().is_some();
                let Some(case) = failure.case.without_step(removed).filter(|_| may_try) else { return false };
                let same = self.same_failure(original, script, case, workers).unwrap_or_else(|it| {
                    error = Some(it);
                    None
                });
                same.map(|same| failure = same).is_some()
            });
        }
        if let Some(error) = error.filter(|it| !it.is::<campaign::Interrupted>()) {
            return Err(error);
        }
        let out = &self.arguments.flags.out;
        campaign::create_directory(out)?;
        let [yaml, shell] = original.files().map(|name| out.join(name));
        write_file(&yaml, &script.to_string())?;
        write_file(&shell, &scripts::kubectl(&script))?;
        Ok(Shrunk { text: format!("{script}{}", failure.detail), case: failure.case })
    }

    /// Returns the failure of a smaller script, if it has the same cause as the original failure.
    fn same_failure(
        &self,
        original: &Failure,
        script: &Script,
        case: Case,
        workers: Workers,
    ) -> anyhow::Result<Option<Failure>> {
        let mut check = self.check(Some(script.clone()), case.clone());
        // A smaller script must not turn a regression into an alarm that the baseline raises too.
        check.baseline.take_if(|_| case.oracle != Oracle::Baseline && !original.is_regression());
        let outcome = workers.map([Job::Check(check)]).next().expect("each job has an outcome")?;
        let is_same = |it: &Failure| it.cause == original.cause && it.is_regression() == original.is_regression();
        Ok(Checked::of(&case, outcome)?.failures.into_iter().find(is_same))
    }
}

impl Suite for Search {
    type Case = Case;
    type Job = Job;
    const CASES: &'static str = "cases";

    fn cases(&self) -> Box<dyn Iterator<Item = Case>> {
        let oracles = self.oracles.clone();
        let recordings = 1..=self.recordings;
        let disturbance = self.arguments.case.as_ref().and_then(|it| it.disturbance.clone());
        let checks = self.seeds.clone().flat_map(move |seed| oracles.clone().into_iter().map(move |it| (it, seed)));
        let checks = checks.filter(move |(oracle, seed)| *oracle != Oracle::Kubernetes || recordings.contains(seed));
        Box::new(checks.map(move |(oracle, seed)| Case { oracle, seed, disturbance: disturbance.clone() }))
    }

    fn job(&mut self, case: &Case) -> Option<Job> {
        // A case retried from an earlier run may need a recording or a baseline that this run lacks.
        let has_input = match case.oracle {
            Oracle::Kubernetes => (1..=self.recordings).contains(&case.seed),
            Oracle::Baseline => self.baseline.as_ref().is_some_and(|it| it.has_traces),
            Oracle::Rest | Oracle::Disturbance => true,
        };
        has_input.then(|| Job::Check(self.check(case.of_file(&self.file).cloned(), case.clone())))
    }

    fn add(&mut self, case: &Case, outcome: Outcome<Job>) -> anyhow::Result<Verdict> {
        let checked = Checked::of(case, outcome)?;
        let is_failure = |it: &&Failure| !(self.has_warnings && it.is_warning(self.arguments.recordings.is_some()));
        let first = checked.failures.iter().find(is_failure);
        let line = first.map(|it| format!("{} failed in {}", reports::titled(&it.cause), it.case));
        self.report.add(case.oracle, checked);
        Ok(line.map_or(Verdict::Passed, Verdict::Failed))
    }

    fn shrink(&mut self, case: &Case, runner: &Runner) -> anyhow::Result<()> {
        if self.arguments.no_shrink || self.arguments.brief.is_some() {
            return Ok(());
        }
        for index in self.report.to_shrink() {
            let failure = &self.report.failures[index];
            if failure.case.seed == case.seed && failure.case.oracle == case.oracle {
                runner.output.line(&format!("shrinking {} ({}); Ctrl-C skips this", failure.case, failure.cause));
                let shrunk = self.reduce(failure, runner.workers, Deadline(None))?;
                self.report.failures[index].shrunk = Some(shrunk);
            }
        }
        Ok(())
    }

    fn shard_key(case: &Case) -> u64 {
        case.seed
    }

    fn limit(&self) -> Option<Duration> {
        self.arguments.seconds.map(Duration::from_secs)
    }
}
