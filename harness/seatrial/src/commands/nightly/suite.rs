//! The simulated trials of a nightly run: first earlier failures, and then fresh seeds for each scenario.
//!
//! **Invariant:** a list of cases goes on where the last night stopped (`a_night_goes_on_where_the_last_one_stopped`).

use super::alarms::Retried;
use super::known::{self, Known};
use super::repeats::{self, Repeat};
use super::shares::{Plan, Share, next_case};
use super::{Night, subdirectory};
use crate::commands::scripts;
use campaign::{Campaign, Flags, Outcome, Runner, Suite, Verdict};
use record::Config;
use reports::{Alarms, PastNight};
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::time::{Duration, Instant};
use trials::cost;
use trials::run::{Job, ScenarioTrials};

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
    /// The CPU time used by each scenario. Shared with the case iterator, which picks the next scenario by it.
    shares: Rc<RefCell<Vec<Share>>>,
    /// The first fresh seed of each scenario that gets some.
    first_seeds: Vec<u64>,
    running: BTreeMap<Case, Instant>,
    known: Vec<Case>,
    /// The failures of `--retry`, each with the scenario that repeats it, if it can run.
    earlier: Vec<(Known, Option<String>)>,
    /// The earlier failures for which this night has no time.
    left_out: Vec<String>,
    /// The known seeds of scripts.
    pub known_scripts: Vec<u64>,
    pub retried: Retried,
    time: Duration,
    /// The time after which no earlier failure starts, counted from `began`. A busy machine exceeds any estimate.
    repeats_time: Duration,
    began: Instant,
    alarms: Alarms,
}

/// Returns the first fresh seed of a scenario. If its seeds go through a list of cases, that has the case after the
/// last one of the night before. A night that is repeated begins where it did then.
fn first_seed(config: &Config, night: u64, nights: &[PastNight]) -> u64 {
    let lowest = night * SEEDS_PER_NIGHT + 1;
    let before = nights.iter().take_while(|it| it.seed != night);
    let next = before.filter_map(|it| it.next_seeds.get(&config.scenario)).last();
    let continued = |(next, period): (&u64, u64)| lowest + (next % period + period - lowest % period) % period;
    next.zip(simulated::period(config)).map_or(lowest, continued)
}

impl NightTrials {
    /// Plans the trials of the nightly run with the seed `night`. The `earlier` failures, further seeds of them, and
    /// the built-in regressions fill their share of the `whole` time.
    pub fn new(plan: &Plan, night: u64, earlier: &known::File, whole: Duration, flags: &Flags) -> Self {
        let suite = |config: Config| {
            let out = flags.out.join(subdirectory(&config.scenario));
            ScenarioTrials::new(config, 0..0, &out)
        };
        let mut scenarios = Vec::from_iter(plan.trials.iter().map(|(config, _)| suite(config.clone())));
        let first_seeds = Vec::from_iter(scenarios.iter().map(|it| first_seed(&it.config, night, &earlier.nights)));
        let shard = flags.shard.unwrap_or_default();
        let last_seed = night * SEEDS_PER_NIGHT;
        let ours = earlier.known.iter().filter(|it| shard.has(it.seed));
        let (of_scripts, of_trials): (Vec<_>, Vec<_>) = ours.partition(|it| it.scenario == scripts::NAME);
        let is_planned = |name: &str| scenarios.iter().any(|it| it.config.scenario == name);
        let mut repeats = Repeat::built_in(is_planned, shard, last_seed);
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
        let mut shares = vec![Share::default(); scenarios.len()];
        for ((share, (_, weight)), seed) in shares.iter_mut().zip(&plan.trials).zip(&first_seeds) {
            (share.weight, share.next_seed) = (*weight, *seed);
        }
        Self {
            scenarios,
            shares: Rc::new(RefCell::new(shares)),
            first_seeds,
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
        }
    }

    /// Returns the scenarios that get fresh seeds.
    pub fn fresh(&self) -> &[ScenarioTrials] {
        &self.scenarios[..self.first_seeds.len()]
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
            if let Some(&first) =
                self.first_seeds.get(position).filter(|_| simulated::period(&scenario.config).is_some())
            {
                let last = scenario.results.range(first..share.next_seed).next_back();
                night.next_seeds.insert(scenario.config.scenario.clone(), last.map_or(first, |(seed, _)| seed + 1));
            }
            if position < self.fresh().len() || share.finished > 0 {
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
        let fresh = self.fresh().len();
        Box::new(std::iter::from_fn(move || next_case(&mut shares.borrow_mut()[..fresh])))
    }

    fn job(&mut self, &(position, seed): &Case) -> Option<Job> {
        let is_retried = self.retried.0.contains(&(self.scenarios[position].config.scenario.clone(), seed));
        if (position >= self.fresh().len() || is_retried) && self.began.elapsed() > self.repeats_time {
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

    fn limit(&self) -> Option<Duration> {
        Some(self.time)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use campaign::Shard;
    use std::collections::BTreeSet;

    fn trials(scenario: &str, night: u64, earlier: &known::File, flags: &Flags) -> NightTrials {
        NightTrials::new(
            &Plan::new(&[scenario.to_owned()], 60).unwrap(),
            night,
            earlier,
            Duration::from_secs(600),
            flags,
        )
    }

    #[test]
    fn a_night_goes_on_where_the_last_one_stopped() {
        let (mut earlier, mut cases) = (known::File::default(), Vec::new());
        for number in [7, 3, 3] {
            let mut trials = trials("small", number, &earlier, &Flags::default());
            let config = trials.scenarios[0].config.clone();
            for (_, seed) in Vec::from_iter(trials.cases().take(5)) {
                assert_eq!(seed / SEEDS_PER_NIGHT, number);
                cases.push(seed % simulated::period(&config).unwrap());
                trials.scenarios[0].results.insert(seed, <_>::default());
            }
            let mut night = Night { seed: number, ..Night::default() };
            trials.add_to(&mut night, &Campaign::default());
            let mut past = PastNight::of(number, 0, None, &[]);
            past.next_seeds = night.next_seeds;
            earlier.nights.push(past);
        }
        let steps = Vec::from_iter(cases.iter().map(|case| case - cases[0]));
        assert_eq!(steps, [0, 1, 2, 3, 4, 5, 6, 7, 8, 9, 5, 6, 7, 8, 9]);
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
            trials("busy", night, &known::File { known: known.into(), nights: Vec::new() }, &flags)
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
