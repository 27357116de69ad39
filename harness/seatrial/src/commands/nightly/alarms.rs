//! Collects the alarms of a nightly run, and shrinks their cases.

use super::subdirectory;
use crate::commands::scripts::{self, NightScripts};
use crate::commands::shrink::{self, Deadline};
use campaign::Runner;
use record::{Case, Config};
use reports::{Alarm, Alarms, CRASH, DIVERGENCE, GroupKey, Standing};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};
use trials::run::TrialResult;
use trials::trial;

/// Number of cases among which the remaining time for shrinking is divided. Later cases get any time that is left.
const TIME_SHARES: usize = 3;

/// The scenarios and seeds that repeat the failures of `--retry`.
#[derive(Default)]
pub struct Retried(pub BTreeSet<(String, u64)>);

impl Retried {
    fn standing(&self, scenario: &str, seed: u64) -> Standing {
        if self.0.contains(&(scenario.to_owned(), seed)) { Standing::Known } else { Standing::New }
    }

    /// Adds the most severe failure of a trial, if any. `death` describes the exit of a worker that did not respond.
    pub fn add_trial(
        &self,
        alarms: &mut Alarms,
        config: &Config,
        seed: u64,
        result: &TrialResult,
        death: Option<String>,
    ) {
        let recorded = result.summary.failures.first().map(|it| {
            let what = if result.failed.contains(&it.what) { &it.what } else { CRASH };
            let others: Vec<_> = result.failed.iter().filter(|it| *it != what).map(|it| reports::titled(it)).collect();
            let others = if others.is_empty() { String::new() } else { format!("\nAlso: {}", others.join(", ")) };
            (what, format!("at {:.3} s: {}{others}", trial::seconds(it.at_ns), it.text))
        });
        let diverged = (result.summary.diverged > 0).then(|| (DIVERGENCE, "two runs gave different logs".to_owned()));
        for (what, message) in recorded.into_iter().chain(death.map(|why| (CRASH, why))).chain(diverged) {
            let scenario = config.scenario.clone();
            let is_same =
                |case: &Case| case.fails.is_empty() || case.fails == what || result.failed.contains(&case.fails);
            let is_known = config.shrunk.as_deref().is_none_or(is_same);
            let standing = if is_known { self.standing(&scenario, seed) } else { Standing::New };
            let repeat = format!("replay --seed {seed}{}", trial::setting_arguments(config));
            let alarm = Alarm { seed, case: format!("seed {seed}"), message, repeat, shrunk: None };
            alarms.add(GroupKey { standing, what: what.to_owned(), scenario, subject: None }, alarm);
        }
    }

    /// Adds the failures and unconfirmed differences that scripts found.
    pub fn add_scripts(&self, alarms: &mut Alarms, report: &scripts::Report) {
        for (failure, standing) in report.alarms() {
            let (seed, case) = (failure.case.seed, failure.case.to_string());
            let standing = standing.unwrap_or_else(|| self.standing(scripts::NAME, seed));
            let (what, subject) = (failure.cause.clone(), failure.subject.clone());
            let (message, repeat) = (failure.message(), report.arguments(None, &failure.case));
            let key = GroupKey { standing, what, scenario: scripts::NAME.to_owned(), subject };
            alarms.add(key, Alarm { seed, case, message, repeat, shrunk: None });
        }
    }
}

/// Shrinks as many alarms as fit into `time`. A case that cannot be shrunk is left unchanged.
pub fn shrink_all(
    alarms: &mut Alarms,
    scripts: &NightScripts<'_>,
    report: Option<&scripts::Report>,
    time: Duration,
    runner: &Runner,
) {
    let end = Deadline(Some(Instant::now() + time));
    let cases = alarms.to_shrink();
    let count = cases.len();
    for (done, (key, alarm)) in cases.into_iter().enumerate().take_while(|_| !end.has_passed()) {
        runner.output.line(&format!("shrinking {} of {} in {}", key.what, alarm.case, key.scenario));
        let deadline = end.share((count - done).min(TIME_SHARES) as u32);
        let shrunk = if key.scenario == scripts::NAME {
            let mut all = report.into_iter().flat_map(scripts::Report::alarms).map(|(failure, _)| failure);
            let failure = all.find(|it| it.cause == key.what && it.case.to_string() == alarm.case);
            failure.map_or(Ok(None), |it| scripts.shrink(it, runner.workers, deadline))
        } else {
            let stem = format!("{}/{}", subdirectory(&key.scenario), alarm.seed);
            shrink::for_a_night(scripts.out, &stem, &key.what, runner.workers, deadline)
        };
        match shrunk {
            Ok(shrunk) => alarm.shrunk = shrunk,
            Err(error) => eprintln!("warning: cannot shrink {}: {error:#}", alarm.case),
        }
    }
}
