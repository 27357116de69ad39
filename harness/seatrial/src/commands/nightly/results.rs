//! The results and the exit code of a nightly run, from one machine or merged from shards.

use super::baseline::Comparison;
use super::known::{self, Known};
use super::report::{Report, Scenario};
use super::subdirectory;
use crate::commands::{scripts, shrink};
use campaign::{Campaign, Exit, Output, Results, Runner};
use mutants::{MutationSummary, Row};
use record::{Guarantee, Scope};
use reports::{ALL_EXERCISED_FROM, Alarms, Group, PastNight, Standing, Summary};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use trials::report::Trials;

/// The results of a nightly run in which the canary failed as expected.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Night {
    pub(super) seed: u64,
    /// The failure of the canary.
    pub(super) canary: String,
    /// The trials of each scenario, with the time spent on them in nanoseconds.
    pub(super) scenarios: Vec<(Trials, u64)>,
    pub(super) scripts: Option<scripts::Report>,
    pub(super) mutants: Option<Vec<Row>>,
    pub(super) baseline: Option<scripts::Baseline>,
    pub(super) comparison: Option<Comparison>,
    pub(super) alarms: Alarms,
    /// For each scenario with a list of cases, the seed after the last that ran.
    pub(super) next_seeds: BTreeMap<String, u64>,
    /// The nights before this one.
    pub(super) nights: Vec<PastNight>,
    /// Set if the run was interrupted: the failures of `--retry`, some of which may not have been run.
    pub(super) unfinished: Option<Vec<Known>>,
    /// The failures of `--retry` that this night could not run or judge.
    #[serde(default)]
    pub(super) unjudged: Vec<Known>,
}

impl Night {
    pub(super) fn add(&mut self, trials: Trials, spent_ns: u64) {
        match self.scenarios.iter_mut().find(|(it, _)| it.run.scenario == trials.run.scenario) {
            Some((sum, sum_ns)) => {
                sum.merge(trials);
                *sum_ns += spent_ns;
            }
            None => self.scenarios.push((trials, spent_ns)),
        }
    }
}

impl Results for Night {
    const SUITE: &'static str = super::NAME;

    fn merge(&mut self, other: Self) {
        other.scenarios.into_iter().for_each(|(trials, spent_ns)| self.add(trials, spent_ns));
        match (&mut self.scripts, other.scripts) {
            (Some(sum), Some(more)) => sum.merge(more),
            (Some(_), None) => {}
            (None, more) => self.scripts = more,
        }
        // The next night begins where the slowest shard stopped, so that no case is skipped.
        for (scenario, seed) in other.next_seeds {
            self.next_seeds.entry(scenario).and_modify(|own| *own = seed.min(*own)).or_insert(seed);
        }
        self.alarms.merge(other.alarms);
        self.unjudged.extend(other.unjudged);
        if let Some(more) = other.comparison {
            self.comparison.get_or_insert_default().merge(more);
        }
        if let Some(rows) = other.mutants {
            self.mutants.get_or_insert_default().extend(rows);
        }
    }

    fn files(&self) -> BTreeSet<PathBuf> {
        let trials = self.scenarios.iter().map(|(it, _)| (subdirectory(&it.run.scenario), it.files()));
        let all = trials.chain(self.scripts.iter().map(|it| (scripts::NAME.to_owned(), it.files())));
        all.flat_map(|(directory, files)| files.into_iter().map(move |it| Path::new(&directory).join(it))).collect()
    }

    /// Also writes the reports of the parts, `nightly.json` and the failing seeds.
    fn report(&self, Runner { out, output, campaign, .. }: &Runner) -> anyhow::Result<campaign::Report> {
        let interrupted = self.unfinished.is_some();
        let mut details = String::new();
        let mut write = |name: &str, suite, report: campaign::Report| {
            if *output == Output::Verbose {
                details += &format!("\n{name}:\n{}\n", report.text);
            }
            report.write(&out.join(subdirectory(name)), suite, campaign)
        };
        if let Some(scripts) = &self.scripts {
            write(scripts::NAME, scripts::NAME, scripts.report_in(&out.join(scripts::NAME), campaign)?)?;
        }
        for (trials, _) in self.scenarios.iter().filter(|(it, _)| it.summary.trials > 0) {
            let name = &trials.run.scenario;
            write(name, Trials::SUITE, trials.report_in(&out.join(subdirectory(name)), *output))?;
        }
        let scenarios = self.scenarios.iter().map(|(trials, spent_ns)| Scenario::of(trials, *spent_ns));
        let nights = self.history(campaign);
        let report = Report {
            seed: self.seed,
            canary: Ok(self.canary.clone()),
            baseline: self.baseline.clone(),
            slowdowns: self.comparison.iter().flat_map(|it| reports::slowdowns(&it.pairs)).collect(),
            comparison: self.comparison.clone(),
            nights: nights.clone(),
            alarms: self.alarms.clone(),
            scenarios: scenarios.collect(),
            scripts: self.scripts.clone(),
            mutants: self.mutants.clone().map(|rows| (MutationSummary::of(&rows), rows)),
            exit: campaign.exit(self.exit(interrupted)),
            interrupted,
            unjudged: self.unjudged.iter().map(|it| format!("seed {} of {}", it.seed, it.scenario)).collect(),
            summary: self.summary(),
        };
        let report = report.publish(out, campaign)?;
        let unfinished = self.unfinished.clone().unwrap_or_default();
        let known = known::distinct([self.failing(out)?, unfinished, self.unjudged.clone()].concat());
        let failing = known.iter().map(|it| serde_json::json!(it)).collect();
        known::File { known, nights }.write(out)?;
        Ok(campaign::Report { text: format!("{details}\n{}", report.text), failing, ..report })
    }
}

impl Night {
    /// Adds up the trials of all scenarios.
    fn summary(&self) -> Summary {
        let mut merged = Summary::default();
        self.scenarios.iter().for_each(|(it, _)| merged.merge(&it.summary));
        merged
    }

    /// Returns the last nights. A shard or an interrupted run is only part of one, and does not count.
    fn history(&self, campaign: &Campaign) -> Vec<PastNight> {
        let fresh = self.scenarios.iter().filter(|(it, _)| it.run.shrunk_for.is_none());
        let fresh = Vec::from_iter(fresh.map(|(it, _)| (it.run.scenario.as_str(), &it.summary)));
        let mut own = PastNight::of(self.seed, campaign.begun_unix_s, campaign.commit.clone(), &fresh);
        own.next_seeds.clone_from(&self.next_seeds);
        let is_whole = campaign.shard.is_none() && self.unfinished.is_none();
        reports::last_nights(self.nights.iter().cloned().chain(is_whole.then_some(own)).collect())
    }

    /// Returns the failures, each with the smallest trial that the directory has for it.
    fn failing(&self, out: &Path) -> anyhow::Result<Vec<Known>> {
        let trials = self.scenarios.iter().map(|(it, _)| (it.run.scenario.as_str(), it.summary.failing.clone()));
        let mut known = Vec::new();
        for (scenario, mut failing) in trials.chain(self.scripts.iter().map(|it| (scripts::NAME, it.failing()))) {
            // A failure may be rare as a trial's first one, and yet be a frequent consequence of another.
            let groups = self.alarms.groups(Standing::New).chain(self.alarms.groups(Standing::Known));
            for Group { key, cases, .. } in groups.filter(|it| it.key.scenario == scenario) {
                failing.entry(key.what.clone()).or_default().extend(cases.iter().map(|it| it.seed));
            }
            let seeds = failing.iter().flat_map(|(cause, seeds)| seeds.iter().map(move |seed| (*seed, cause)));
            for (seed, cause) in BTreeMap::from_iter(seeds) {
                let of_seed = |extension| out.join(subdirectory(scenario)).join(format!("{seed}.{extension}"));
                // The last is for a shrunk trial that has killed its worker again.
                let files = [of_seed("toml"), of_seed("json"), scenario.into()];
                let mut cases = files.iter().filter(|_| scenario != scripts::NAME).map(|it| shrink::failing(it, None));
                known.push(match cases.find_map(Result::ok) {
                    Some((case, _)) => Known::of_case(&case, format!("{} in night {}", case.fails, self.seed))?,
                    None => {
                        let reason = format!("{cause} in night {}", self.seed);
                        Known { scenario: scenario.into(), seed, reason, trial: None }
                    }
                });
            }
        }
        Ok(known)
    }

    fn exit(&self, interrupted: bool) -> Exit {
        let mut merged = self.summary();
        // A night with the whole matrix and a hundred long trials has had the chance to judge each of those.
        let is_long =
            |it: &Summary| it.trials >= ALL_EXERCISED_FROM && it.simulated_ns >= it.trials * record::FAILOVER_NS;
        let has_matrix = merged.grid.trials() >= faults::matrix::cases().count() as u64;
        if !has_matrix || !self.scenarios.iter().any(|(it, _)| is_long(&it.summary)) {
            merged.leave_out_untestable_failover();
        }
        if self.scenarios.iter().all(|(it, _)| it.run.scenario != "bad-week") {
            merged.leave_out_unstaged();
        }
        let trials = match exit_of(&merged) {
            _ if interrupted => Exit::of(&merged).or_interrupted(true),
            // A scenario that ran no trial before the deadline counts as unexercised, not as passed.
            Exit::HELD if self.scenarios.iter().any(|(it, _)| it.summary.trials == 0) => Exit::NOT_EXERCISED,
            exit => exit,
        };
        let scripts = self.scripts.as_ref().map(scripts::Report::exit).filter(|it| *it != Exit::HELD);
        let mutants = self.mutants.as_ref().filter(|rows| !MutationSummary::of(rows).is_sound()).map(|_| Exit::SAFETY);
        match trials {
            Exit::HELD | Exit::NOT_EXERCISED | Exit::INTERRUPTED => scripts.or(mutants).unwrap_or(trials),
            failure => failure,
        }
    }
}

/// Returns the exit code for all trials together. Unexercised orchestrator guarantees are tolerated if only a few
/// trials had an orchestrator, however many trials of a store or narrow ones ran.
fn exit_of(merged: &Summary) -> Exit {
    let few_clusters = merged.clusters.is_some_and(|clusters| clusters.trials < ALL_EXERCISED_FROM + merged.narrow());
    let of_a_store = |id: &Guarantee| id.guaranteed().scope == Scope::Store;
    match Exit::of(merged) {
        Exit::NOT_EXERCISED
            if few_clusters && merged.gaps.is_empty() && !merged.unexercised().iter().any(of_a_store) =>
        {
            Exit::HELD
        }
        exit => exit,
    }
}

#[cfg(test)]
mod tests {
    use super::super::alarms::Retried;
    use super::super::repeats::Repeat;
    use super::*;
    use trials::run;

    #[test]
    fn few_cluster_trials_may_leave_guarantees_unexercised() {
        let mut merged = Summary { trials: ALL_EXERCISED_FROM + 5, ..Summary::default() };
        for guaranteed in record::GUARANTEES.iter().filter(|it| it.scope == Scope::Store) {
            merged.guarantees.entry(guaranteed.id).or_default().tested = 1;
        }
        merged.clusters.get_or_insert_default().trials = 5;
        assert_eq!((Exit::of(&merged), exit_of(&merged)), (Exit::NOT_EXERCISED, Exit::HELD));
        merged.clusters.get_or_insert_default().trials = ALL_EXERCISED_FROM;
        assert_eq!(exit_of(&merged), Exit::NOT_EXERCISED);
        merged.clusters.get_or_insert_default().trials = 5;
        merged.guarantees.remove(&Guarantee::C1);
        assert_eq!(exit_of(&merged), Exit::NOT_EXERCISED, "stores were tried often enough");
        merged.crashed = 1;
        assert_eq!(exit_of(&merged), Exit::CRASH);
    }

    #[test]
    fn a_gap_is_not_tolerated_however_few_trials_had_a_cluster() {
        let gap = serde_json::json!({"trials": 1, "lowest_seed": 1, "remedy": "", "is_closed": false});
        let gaps = serde_json::from_value(serde_json::json!({"a fault never fired": gap})).unwrap();
        let mut merged = Summary { trials: 1, gaps, clusters: Some(<_>::default()), ..Summary::default() };
        for guaranteed in record::GUARANTEES {
            merged.guarantees.entry(guaranteed.id).or_default().tested = 1;
        }
        assert_eq!(exit_of(&merged), Exit::NOT_EXERCISED);
    }

    #[test]
    fn a_failure_is_passed_on_as_its_trial_for_as_long_as_it_fails() {
        let directory = tempfile::tempdir().unwrap();
        let night = |config: record::Config, seed| {
            let mut record = trials::trial::judged(simulated::trial(config.clone(), seed)).record;
            record.panics.push(record::Panic { at_ns: 7, host: "s1".into(), message: "gone".into() });
            run::write(&directory.path().join(subdirectory(&config.scenario)), &seed.to_string(), &record, None)
                .unwrap();
            let run = reports::Run { scenario: config.scenario, ..reports::Run::default() };
            let trials = Trials { run, summary: Summary::of(&record, 0), sample: None };
            let night = Night { scenarios: vec![(trials, 0)], ..Night::default() };
            <[Known; 1]>::try_from(night.failing(directory.path()).unwrap()).unwrap()
        };
        let [first] = night(record::Config { faults_ns: 1, calm_ns: 1, ..simulated::scenario("calm").unwrap() }, 9);
        let repeat = Repeat::of_known(&first, Path::new("night"), campaign::Shard::default(), 100).unwrap();
        assert_eq!(
            (repeat.config.scenario.as_str(), &repeat.seeds[..3]),
            ("night/retried/calm-9.toml", &[1, 100, 101][..])
        );
        assert_eq!(night(repeat.config, 1), [first]);
    }

    #[test]
    fn equal_failures_of_shards_are_grouped_and_kept_for_the_next_night() {
        let shard = |seed| {
            let run = reports::Run { scenario: "store".into(), ..reports::Run::default() };
            let (config, mut alarms) = (simulated::scenario("store").unwrap(), Alarms::default());
            let died = run::TrialResult::died(&config, seed, "killed");
            Retried::default().add_trial(&mut alarms, &config, seed, &died, Some("killed".into()));
            let trials = Trials { run, summary: died.summary, sample: None };
            Night { seed: 7, scenarios: vec![(trials, 0)], alarms, ..Night::default() }
        };
        let mut night = shard(9_000_004);
        night.merge(shard(9_000_001));
        assert!(night.files().contains(Path::new("store/9000001.log")));
        let directory = tempfile::tempdir().unwrap();
        let out = directory.path().join("out");
        let flags = campaign::Flags { out: out.clone(), ..Default::default() };
        let mut runner = Runner::start(&flags, "build", Night::SUITE).unwrap();
        runner.output = Output::Quiet;
        let finish = |night: Night| runner.finish(campaign::Settings::new(""), &night).unwrap();
        assert_eq!(finish(night), Exit::CRASH);
        assert!(std::fs::read_to_string(out.join("junit.xml")).unwrap().contains("crash in store, seed 9000001"));
        let read = |name| known::File::read(&out.join(name)).unwrap();
        assert_eq!(read("report.json"), read(known::FILE));
        assert_eq!(read(known::FILE).nights.len(), 1);
        let page = std::fs::read_to_string(out.join("summary.md")).unwrap();
        for part in ["crash in store&#58; 2 cases", "seed 9000001: killed", "replay --seed 9000004 --scenario store"] {
            assert!(page.contains(part), "{part}\n{page}");
        }
        assert!(out.join("store/junit.xml").exists());
        super::super::report::remove_earlier(&out).unwrap();
        assert!(!out.join("store/junit.xml").exists(), "the next night publishes no result of this one");
        assert!(!out.join("store/report.json").exists() && out.join("store/earlier/report.json").exists());
        let kept = || {
            let known = read(known::FILE).known;
            known.iter().filter(|it| it.reason == "crash in night 7").map(|it| it.seed).collect::<Vec<_>>()
        };
        assert_eq!(kept(), [9_000_001, 9_000_004]);
        let unfinished = Some(read(known::FILE).known);
        assert_eq!(finish(Night { unfinished, ..Night::default() }), Exit::INTERRUPTED);
        assert!(std::fs::read_to_string(out.join("summary.md")).unwrap().contains("The night was interrupted"));
        assert_eq!(kept().len(), 2, "an interrupted night forgets none");
        finish(Night::default());
        assert!(kept().is_empty());
    }
}
