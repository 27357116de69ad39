//! One script under one oracle, and the workers that check it.

use crate::pool;
use anyhow::Context;
use clap::ValueEnum;
use scripts::{Packed, Recording, Script, Target};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_json::{Value, to_value};
use sim::disturb::{self, Disturbance, Finding};
use sim::small;
use std::fmt;
use std::path::{Path, PathBuf};
use std::str::FromStr;

/// The cause of a failure in which code panicked, or a worker died or hung.
pub const PANIC: &str = "panic";

/// Seeds to try for a recording, because chance breaks ties.
const REPLAYS: u64 = 8;

/// A way to judge a script.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Oracle {
    /// Each step ends as in a recording of real Kubernetes
    Kubernetes,
    /// Safety guarantees hold, restarts change nothing, and deleting everything leaves nothing
    Rest,
    /// One failed or delayed call does not change the result
    Disturbance,
}

impl Oracle {
    pub const ALL: [Self; 3] = [Self::Kubernetes, Self::Rest, Self::Disturbance];
}

impl fmt::Display for Oracle {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(&format!("{self:?}").to_lowercase())
    }
}

/// The name of a check, written `ORACLE/SEED` or `disturbance/SEED/DISTURBANCE`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(into = "String", try_from = "String")]
pub struct Case {
    pub oracle: Oracle,
    /// The seed of the script and its simulations, or the number of a recording.
    pub seed: u64,
    /// The only disturbance to try.
    pub disturbance: Option<Disturbance>,
}

impl Case {
    /// Returns its script among those of a file, which the seeds from 1 on take in turns.
    pub fn of_file<'a>(&self, file: &'a [Script]) -> Option<&'a Script> {
        file.get(self.seed.saturating_sub(1).checked_rem(file.len() as u64)? as usize)
    }

    /// Returns its script: one of the file if that has any, or else a generated one.
    pub fn script(&self, file: &[Script]) -> Script {
        self.of_file(file).cloned().unwrap_or_else(|| scripts::generate(self.seed, Target::Simulator))
    }

    /// Returns its recording, from a file or from those of this program.
    pub fn recording(&self, file: Option<&Path>) -> anyhow::Result<Recording> {
        let bytes = file.map(std::fs::read).transpose()?;
        let all = bytes.as_deref().map_or_else(|| Ok(Packed::built_in()), Packed::split)?;
        Ok(all.get(self.seed.wrapping_sub(1) as usize).context("no such recording")?.unpack()?)
    }

    /// Returns the case for a script that lacks a step, unless that is the disturbed one.
    pub fn without_step(&self, removed: Option<usize>) -> Option<Self> {
        let mut case = self.clone();
        if let Some((disturbance, removed)) = case.disturbance.as_mut().zip(removed) {
            if removed == disturbance.step {
                return None;
            }
            disturbance.step -= usize::from(removed < disturbance.step);
        }
        Some(case)
    }
}

impl fmt::Display for Case {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}/{}", self.oracle, self.seed)?;
        self.disturbance.iter().try_for_each(|it| write!(f, "/{it}"))
    }
}

impl FromStr for Case {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let expected = "expected kubernetes/NUMBER, rest/SEED or disturbance/SEED/DISTURBANCE, as named by a failure";
        let mut parts = text.splitn(3, '/');
        let oracle = parts.next().and_then(|it| Oracle::from_str(it, false).ok()).ok_or(expected)?;
        let seed = parts.next().and_then(|it| it.parse().ok()).ok_or(expected)?;
        let disturbance = match parts.next() {
            Some(it) if oracle == Oracle::Disturbance => Some(it.parse::<Disturbance>()?),
            Some(_) => return Err(expected.to_owned()),
            None => None,
        };
        Ok(Self { oracle, seed, disturbance })
    }
}

impl From<Case> for String {
    fn from(case: Case) -> Self {
        case.to_string()
    }
}

impl TryFrom<String> for Case {
    type Error = String;

    fn try_from(text: String) -> Result<Self, String> {
        text.parse()
    }
}

/// A case that failed.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Failure {
    pub case: Case,
    /// The ID of a guarantee, or [`PANIC`].
    pub cause: String,
    pub detail: String,
}

impl Failure {
    /// Returns the names of the files for its shrunk script, and for that script's kubectl commands.
    pub fn files(&self) -> [PathBuf; 2] {
        let Self { case, cause, .. } = self;
        let name = format!("{}-{}-{cause}", case.oracle, case.seed).replace(|it: char| !it.is_alphanumeric(), "-");
        ["yaml", "sh"].map(|extension| format!("{name}.{extension}").into())
    }
}

/// A case to check.
#[derive(Serialize, Deserialize)]
pub struct Check {
    pub case: Case,
    /// The script, unless it follows from the case.
    pub script: Option<Script>,
    /// The file of recordings, unless they are built in.
    pub recordings: Option<PathBuf>,
    /// Limit on the disturbances.
    pub disturbances: usize,
}

/// The result of a check.
#[derive(Serialize, Deserialize)]
pub struct Checked {
    /// Number of simulations.
    pub runs: u64,
    pub failures: Vec<Failure>,
}

impl Checked {
    /// Returns the result of a check whose worker did not answer.
    pub fn died(case: &Case, detail: String) -> Self {
        Self { runs: 1, failures: vec![Failure { case: case.clone(), cause: PANIC.to_owned(), detail }] }
    }
}

/// The work of one process: a check, or one of its simulations.
#[derive(Serialize, Deserialize)]
pub enum Job {
    Check(Check),
    /// A recording, and the seed of its simulation.
    Replay(Recording, u64),
    Rest(Script, small::Run),
    Disturbed(Script, disturb::Run),
}

/// Does the job that arrives on standard input.
///
/// # Errors
/// Fails if the line is not a job, or if the process of a simulation dies.
pub fn worker() -> anyhow::Result<()> {
    pool::work(answer)
}

fn answer(job: &Job) -> anyhow::Result<Value> {
    Ok(match job {
        Job::Check(job) => to_value(check(job)?),
        Job::Replay(recording, seed) => to_value(replay_once(recording, *seed)),
        Job::Rest(script, run) => to_value(small::play(script, run, checkers::judge_script)),
        Job::Disturbed(script, run) => to_value(disturb::play(script, run, checkers::judge_script)),
    }?)
}

fn check(Check { case, script, recordings, disturbances }: &Check) -> anyhow::Result<Checked> {
    let mut simulations = Simulations { runs: 0, error: None };
    let plain = |small::Failure { cause, detail }| Failure { case: case.clone(), cause, detail };
    let failures = match case.oracle {
        Oracle::Kubernetes => {
            replay(&case.recording(recordings.as_deref())?, &mut simulations).into_iter().map(plain).collect()
        }
        Oracle::Rest => {
            let script = case.script(script.as_slice());
            let mut play = |run: &small::Run| simulations.run(&Job::Rest(script.clone(), run.clone()));
            small::check(case.seed, &mut play).into_iter().map(plain).collect()
        }
        Oracle::Disturbance => {
            let script = case.script(script.as_slice());
            let mut play = |run: &disturb::Run| simulations.run(&Job::Disturbed(script.clone(), run.clone()));
            let findings = match &case.disturbance {
                Some(only) => Vec::from_iter(disturb::check(&script, case.seed, only, &mut play)),
                None => disturb::search(&script, case.seed, *disturbances, &mut play),
            };
            let failure = |Finding { disturbance, cause, detail }| {
                let detail = format!("{}\n{detail}", disturbance.describe());
                Failure { case: Case { disturbance: Some(disturbance), ..case.clone() }, cause, detail }
            };
            findings.into_iter().map(failure).collect()
        }
    };
    simulations.error.map_or(Ok(Checked { runs: simulations.runs, failures }), Err)
}

/// Returns the failure of a recording. A difference counts only if no seed gives the recorded result.
fn replay(recording: &Recording, simulations: &mut Simulations) -> Option<small::Failure> {
    let mut last = None;
    for seed in 0..REPLAYS {
        let failure = simulations.run::<Option<small::Failure>>(&Job::Replay(recording.clone(), seed))??;
        if last.insert(failure).cause == PANIC {
            break;
        }
    }
    last
}

fn replay_once(recording: &Recording, seed: u64) -> Option<small::Failure> {
    match small::replay(seed, recording) {
        Ok(differences) if differences.is_empty() => None,
        Ok(differences) => {
            let lines: Vec<_> = differences.iter().map(ToString::to_string).collect();
            let detail = format!("{} ends otherwise on Kubernetes\n{}", recording.script.name, lines.join("\n"));
            Some(small::Failure { cause: record::Guarantee::C82.to_string(), detail })
        }
        Err(failure) => Some(failure),
    }
}

/// The simulations of one check.
struct Simulations {
    runs: u64,
    error: Option<anyhow::Error>,
}

impl Simulations {
    /// Runs the first simulation here and each later one in a new process, for the reason that [`crate::pool`] gives.
    fn run<T: DeserializeOwned>(&mut self, job: &Job) -> Option<T> {
        self.runs += 1;
        let here = || Ok(serde_json::from_value(answer(job)?)?);
        let result = if self.runs == 1 { here() } else { pool::ask_another(job) };
        result.map_err(|error| self.error = Some(error)).ok()
    }
}

/// Returns a script and the log of its calm run.
pub fn log(script: &Script, seed: u64) -> anyhow::Result<String> {
    let outcome =
        small::play(script, &small::Run { seed, keep_log: true, ..small::Run::default() }, checkers::judge_script);
    Ok(format!("{script}{}", outcome.log.context("the simulator panicked")?))
}
