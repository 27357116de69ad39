//! The simulated trials of a nightly run: first earlier failures, and then fresh seeds for each scenario.
//!
//! **Invariant:** scenarios get equal shares of the CPU time, whatever their trials cost
//! (`the_scenario_with_the_least_cpu_time_is_next`).

use super::alarms::Retried;
use super::known::Known;
use super::repeats::{self, Repeat};
use super::{Night, subdirectory};
use crate::commands::scripts;
use campaign::{Campaign, Flags, Limit, Outcome, Runner, Suite, Verdict};
use record::Config;
use reports::Alarms;
use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::{Duration, Instant};
use trials::run::{Job, ScenarioTrials};
use trials::setting::Setting;
use trials::{cost, trial};

/// Size of the seed range of one nightly run: more seeds than it can try.
pub const SEEDS_PER_NIGHT: u64 = 1 << 20;

/// Share of the CPU time that earlier failures may take. New seeds find more.
const REPEATS_SHARE: f64 = 0.1;

/// The index of a scenario, and a seed.
type Case = (usize, u64);

/// The trials of all scenarios, as one suite.
pub struct NightTrials {
    /// First the scenarios that get fresh seeds, and then those that have only known ones.
    scenarios: Vec<ScenarioTrials>,
    /// Number of scenarios that get fresh seeds.
    fresh: usize,
    /// The CPU time used by each scenario. Shared with the case iterator, which picks the next scenario by it.
    shares: Rc<RefCell<Vec<Share>>>,
    running: BTreeMap<Case, Instant>,
    known: Vec<Case>,
    /// The failures of `--retry`, each with the scenario that repeats it, if it can run.
    earlier: Vec<(Known, Option<String>)>,
    /// The built-in regressions for which this night has no time.
    left_out: Vec<String>,
    /// The known seeds of scripts.
    pub known_scripts: Vec<u64>,
    pub retried: Retried,
    time: Duration,
    /// The time after which no built-in regression starts, counted from `began`. A busy machine exceeds any estimate.
    repeats_time: Duration,
    began: Instant,
    alarms: Alarms,
}

/// The CPU time that a scenario has used.
#[derive(Clone, Copy, Default)]
struct Share {
    last_seed: u64,
    running: u64,
    finished: u64,
    spent_ns: u64,
}

impl Share {
    /// Returns the time used, counting each running trial at the average cost. Returns `u64::MAX` while the first trial
    /// is running, so that no second one starts before the cost is known.
    fn expected_ns(&self) -> u64 {
        match self.spent_ns.checked_div(self.finished) {
            Some(each_ns) => self.spent_ns + each_ns * self.running,
            None if self.running == 0 => 0,
            None => u64::MAX,
        }
    }
}

/// Returns the next seed of the scenario that has had the least CPU time.
fn next_case(shares: &mut [Share]) -> Option<Case> {
    let (position, share) = shares.iter_mut().enumerate().min_by_key(|(_, share)| share.expected_ns())?;
    share.last_seed += 1;
    Some((position, share.last_seed))
}

impl NightTrials {
    /// Plans the trials of the nightly run with the seed `night`. The `earlier` failures all run. Further seeds of
    /// them, and the built-in regressions, fill up their share of the `whole` time.
    pub fn new(
        names: &[String],
        night: u64,
        earlier: &[Known],
        whole: Duration,
        flags: &Flags,
    ) -> Result<Self, String> {
        let suite = |config: Config| {
            let out = flags.out.join(subdirectory(&config.scenario));
            ScenarioTrials::new(config, 0..0, &out)
        };
        // Each scenario counts once, however often it is named.
        let names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let settings = names.iter().filter(|it| **it != scripts::NAME);
        let settings = settings.map(|name| Setting { scenario: (*name).to_owned(), ..Setting::default() });
        let mut scenarios = settings.map(|it| trial::config(&it).map(suite)).collect::<Result<Vec<_>, _>>()?;
        let fresh = scenarios.len();
        let shard = flags.shard.unwrap_or_default();
        let last_seed = night * SEEDS_PER_NIGHT;
        let ours = earlier.iter().filter(|it| shard.has(it.seed));
        let (of_scripts, of_trials): (Vec<_>, Vec<_>) = ours.partition(|it| it.scenario == scripts::NAME);
        let mut repeats = Repeat::built_in(|name| names.contains(name), shard, last_seed);
        let mut earlier = Vec::new();
        for known in of_trials {
            let repeat = Repeat::of_known(known, &flags.out, shard, last_seed);
            earlier.push((known.clone(), repeat.as_ref().ok().map(|it| it.config.scenario.clone())));
            match repeat {
                Ok(repeat) => repeats.push(repeat),
                // The scenario may have been renamed since its seed failed. That must not abort every later run.
                Err(why) => campaign::warn(&format!("skipping seed {} of {}: {why}", known.seed, known.scenario)),
            }
        }
        let budget = whole.mul_f64(REPEATS_SHARE * campaign::jobs(flags.jobs) as f64).min(whole);
        repeats::fit(&mut repeats, night, budget, cost::expected_cpu);
        let (left_out, repeats): (Vec<_>, Vec<_>) = repeats.into_iter().partition(|it| it.seeds.is_empty());
        let known_scripts = Vec::from_iter(of_scripts.iter().map(|it| it.seed));
        let mut retried = Retried(known_scripts.iter().map(|seed| (scripts::NAME.to_owned(), *seed)).collect());
        let mut known = Vec::new();
        for Repeat { config, seeds, is_retried } in repeats {
            let position = scenarios.iter().position(|it| it.config.scenario == config.scenario);
            known.extend(seeds.iter().map(|seed| (position.unwrap_or(scenarios.len()), *seed)));
            retried.0.extend(seeds.iter().filter(|_| is_retried).map(|seed| (config.scenario.clone(), *seed)));
            scenarios.extend(position.is_none().then(|| suite(config)));
        }
        let shares = vec![Share { last_seed, ..Share::default() }; scenarios.len()];
        Ok(Self {
            scenarios,
            fresh,
            shares: Rc::new(RefCell::new(shares)),
            running: BTreeMap::new(),
            known,
            earlier,
            left_out: left_out.into_iter().map(|it| it.config.scenario).collect(),
            known_scripts,
            retried,
            time: Duration::ZERO,
            repeats_time: whole.mul_f64(REPEATS_SHARE),
            began: Instant::now(),
            alarms: Alarms::default(),
        })
    }

    /// Returns the scenarios that get fresh seeds.
    pub fn fresh(&self) -> &[ScenarioTrials] {
        &self.scenarios[..self.fresh]
    }

    /// Runs the known seeds, and fresh ones until the time is over.
    ///
    /// # Errors
    /// Fails if the machine cannot start workers.
    pub fn run(&mut self, runner: &mut Runner, time: Duration) -> anyhow::Result<()> {
        if self.scenarios.is_empty() || runner.campaign.interrupted {
            return Ok(());
        }
        let names: Vec<&str> = self.fresh().iter().map(|it| it.config.scenario.as_str()).collect();
        let repeats = reports::counted(self.known.len() as u64, "trial");
        let seconds = time.as_secs();
        runner.output.line(&format!("running {repeats} of earlier failures, and {} for {seconds} s", names.join(", ")));
        if !self.left_out.is_empty() {
            runner.output.line(&format!("these do not fit into a tenth of the time: {}", self.left_out.join(", ")));
        }
        (self.time, self.began) = (time, Instant::now());
        let known = std::mem::take(&mut self.known);
        runner.run_with(self, known).map(drop)
    }

    /// Adds the results to those of the nightly run.
    pub fn add_to(self, night: &mut Night, campaign: &Campaign) {
        for (position, (scenario, share)) in self.scenarios.iter().zip(self.shares.take()).enumerate() {
            let is_retried = self.retried.0.iter().any(|(name, _)| *name == scenario.config.scenario);
            if position < self.fresh || is_retried || share.finished > 0 {
                night.add(scenario.trials(campaign), share.spent_ns);
            }
        }
        night.alarms.merge(self.alarms);
        let is_judged = |scenario: &String| {
            let mut all = night.scenarios.iter().map(|(trials, _)| trials).filter(|it| it.run.scenario == *scenario);
            all.any(|it| it.summary.trials > 0 && it.summary.gaps.is_empty())
        };
        let unjudged = self.earlier.into_iter().filter(|(_, scenario)| !scenario.as_ref().is_some_and(is_judged));
        night.unjudged = unjudged.map(|(known, _)| known).collect();
    }
}

impl Suite for NightTrials {
    type Case = Case;
    type Job = Job;
    const CASES: &'static str = "trials";

    fn cases(&self) -> Box<dyn Iterator<Item = Case>> {
        let shares = Rc::clone(&self.shares);
        let fresh = self.fresh;
        Box::new(std::iter::from_fn(move || next_case(&mut shares.borrow_mut()[..fresh])))
    }

    fn job(&mut self, &(position, seed): &Case) -> Option<Job> {
        let is_retried = self.retried.0.contains(&(self.scenarios[position].config.scenario.clone(), seed));
        if position >= self.fresh && !is_retried && self.began.elapsed() > self.repeats_time {
            return None;
        }
        self.running.insert((position, seed), Instant::now());
        self.shares.borrow_mut()[position].running += 1;
        self.scenarios[position].job(&seed)
    }

    fn add(&mut self, &(position, seed): &Case, outcome: Outcome<Job>) -> anyhow::Result<Verdict> {
        let waited = self.running.remove(&(position, seed)).map_or(Duration::ZERO, |since| since.elapsed());
        // A trial whose worker did not respond counts with the time that was spent waiting for it.
        let spent_ns = outcome.as_ref().map_or(u64::try_from(waited.as_nanos())?, |result| result.summary.cpu_ns);
        let share = &mut self.shares.borrow_mut()[position];
        share.running -= 1;
        share.finished += 1;
        share.spent_ns += spent_ns;
        let death = outcome.as_ref().err().cloned();
        let scenario = &mut self.scenarios[position];
        let verdict = scenario.add(&seed, outcome)?;
        self.retried.add_trial(&mut self.alarms, &scenario.config, seed, &scenario.results[&seed], death);
        Ok(match verdict {
            Verdict::Failed(line) => Verdict::Failed(format!("{}: {line}", scenario.config.scenario)),
            Verdict::Passed | Verdict::Repeat => verdict,
        })
    }

    fn shard_key(&(_, seed): &Case) -> u64 {
        seed
    }

    fn limit(&self) -> Option<Limit> {
        Some(Limit::Wall(self.time))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use campaign::Shard;

    #[test]
    fn the_scenario_with_the_least_cpu_time_is_next() {
        let mut shares = [Share::default(); 3];
        let costs_ns = [1, 10, 80];
        for _ in 0..2_000 {
            let (position, _) = next_case(&mut shares).unwrap();
            shares[position].spent_ns += costs_ns[position];
            shares[position].finished += 1;
        }
        let spent = shares.map(|it| it.spent_ns);
        assert!(spent.iter().max().unwrap() - spent.iter().min().unwrap() <= 80, "at most one trial apart: {spent:?}");
    }

    #[test]
    fn running_trials_count_and_a_new_scenario_first_runs_once() {
        let share = |running, finished, spent_ns| Share { last_seed: 0, running, finished, spent_ns };
        let next = |mut shares: [Share; 2]| next_case(&mut shares).unwrap().0;
        assert_eq!(next([share(0, 0, 0), share(0, 0, 0)]), 0);
        assert_eq!(next([share(1, 0, 0), share(0, 0, 0)]), 1, "the second has never run");
        assert_eq!(next([share(0, 1, 1), share(1, 0, 0)]), 0, "the cost of the second is unknown");
        assert_eq!(next([share(0, 1, 1), share(0, 1, 2)]), 0);
        assert_eq!(next([share(2, 1, 1), share(0, 1, 2)]), 1, "the first is expected to reach 3");
    }

    #[test]
    fn known_seeds_belong_to_their_shard_and_fresh_ones_differ_between_nights() {
        let plan = |night| {
            let known = [("calm", 450), ("calm", 451), ("renamed", 2), ("scripts", 4)];
            let known = known.map(|(scenario, seed)| Known {
                scenario: scenario.into(),
                seed,
                reason: "a test".into(),
                trial: None,
            });
            let flags = Flags { shard: Some(Shard { index: 0, count: 2 }), ..Flags::default() };
            NightTrials::new(&["busy".to_owned()], night, &known, Duration::ZERO, &flags).unwrap()
        };
        assert_eq!(plan(3).known_scripts, [4]);
        assert_eq!(plan(3).known, [(1, 450)]);
        let mut night = Night::default();
        plan(3).add_to(&mut night, &Campaign::default());
        assert_eq!(Vec::from_iter(night.unjudged.iter().map(|it| it.seed)), [450, 2], "neither has run");
        let fresh = |night| plan(night).cases().take(50).collect::<BTreeSet<Case>>();
        assert_eq!(fresh(3).iter().filter(|(position, _)| *position == 0).count(), 50);
        assert!(fresh(3).is_disjoint(&fresh(4)));
    }
}
