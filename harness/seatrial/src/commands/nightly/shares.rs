//! Divides the time of a nightly run among its scenarios.
//!
//! **Invariant:** scenarios get their shares of the CPU time, whatever their trials cost
//! (`the_scenario_that_is_furthest_behind_its_share_is_next`).

use crate::commands::scripts;
use record::Config;
use simulated::small;
use std::collections::BTreeSet;
use trials::setting::Setting;
use trials::trial;

/// The scenarios that get new seeds, each with its share of the time. The shares add up to 1.
pub struct Plan {
    pub trials: Vec<(Config, f64)>,
    pub scripts: f64,
}

impl Plan {
    /// Plans these scenarios, and the small trials of their applications. The error is one sentence.
    pub fn new(names: &[String], small_percent: u8) -> Result<Self, String> {
        // Each scenario counts once, however often it is named.
        let mut names: BTreeSet<&str> = names.iter().map(String::as_str).collect();
        let has_scripts = names.remove(scripts::NAME);
        let settings = names.iter().map(|name| Setting { scenario: (*name).to_owned(), ..Setting::default() });
        let mut configs = settings.map(|it| trial::config(&it)).collect::<Result<Vec<_>, _>>()?;
        let of_applications = configs.iter().filter(|it| it.small.is_none()).cloned().filter_map(small::of_application);
        configs.extend(Vec::from_iter(of_applications.filter(|it| !names.contains(&*it.scenario))));
        let small = configs.iter().filter(|it| is_small(it)).count() as f64;
        let others = configs.len() as f64 - small + f64::from(has_scripts);
        let for_small = if others == 0.0 { 1.0 } else { small.min(1.0) * f64::from(small_percent) / 100.0 };
        let for_other = (1.0 - for_small) / others;
        let with_share = |it| if is_small(&it) { (it, for_small / small) } else { (it, for_other) };
        let trials = configs.into_iter().map(with_share).filter(|(_, share)| *share > 0.0).collect();
        Ok(Self { trials, scripts: if has_scripts { for_other } else { 0.0 } })
    }
}

fn is_small(config: &Config) -> bool {
    config.small.is_some() && config.shrunk.is_none()
}

/// The CPU time that a scenario has used.
#[derive(Clone, Copy, Default)]
pub struct Share {
    /// Its share of the time.
    pub weight: f64,
    pub next_seed: u64,
    pub running: u64,
    pub finished: u64,
    pub spent_ns: u64,
}

impl Share {
    /// Returns the time used relative to its weight, counting each running trial at the average cost. It is infinite
    /// while the first trial is running, so that no second one starts before the cost is known.
    fn progress(&self) -> f64 {
        match self.spent_ns.checked_div(self.finished) {
            Some(each_ns) => (self.spent_ns + each_ns * self.running) as f64 / self.weight,
            None if self.running == 0 => 0.0,
            None => f64::INFINITY,
        }
    }
}

/// Returns the index and the next seed of the scenario that is furthest behind its share.
pub fn next_case(shares: &mut [Share]) -> Option<(usize, u64)> {
    let (position, share) = shares.iter_mut().enumerate().min_by(|a, b| a.1.progress().total_cmp(&b.1.progress()))?;
    share.next_seed += 1;
    Some((position, share.next_seed - 1))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn small_trials_get_their_percentage_and_the_others_share_the_rest() {
        let shares = |names: &str, percent| {
            let plan = Plan::new(&Vec::from_iter(names.split(',').map(String::from)), percent).unwrap();
            let trials = plan.trials.iter().map(|(config, share)| format!("{} {share:.1}, ", config.scenario));
            format!("{}scripts {:.1}", String::from_iter(trials), plan.scripts)
        };
        assert_eq!(shares("small,store,scripts", 60), "small 0.6, store 0.2, scripts 0.2");
        assert_eq!(shares("small,store", 0), "store 1.0, scripts 0.0");
        assert_eq!(shares("small,store,scripts", 100), "small 1.0, scripts 0.0");
        assert_eq!(shares("small", 0), "small 1.0, scripts 0.0");
        assert_eq!(shares("calm,store,store", 100), "calm 0.5, store 0.5, scripts 0.0");
    }

    #[test]
    fn the_scenario_that_is_furthest_behind_its_share_is_next() {
        let mut shares = [0.6, 0.2, 0.2].map(|weight| Share { weight, ..Share::default() });
        let costs_ns = [1, 10, 80];
        for _ in 0..5_000 {
            let (position, _) = next_case(&mut shares).unwrap();
            shares[position].spent_ns += costs_ns[position];
            shares[position].finished += 1;
        }
        let all: u64 = shares.iter().map(|it| it.spent_ns).sum();
        assert_eq!(shares.map(|it| (10.0 * it.spent_ns as f64 / all as f64).round()), [6.0, 2.0, 2.0]);
    }

    #[test]
    fn running_trials_count_and_a_new_scenario_first_runs_once() {
        let share = |running, finished, spent_ns| Share { weight: 0.5, next_seed: 0, running, finished, spent_ns };
        let next = |mut shares: [Share; 2]| next_case(&mut shares).unwrap().0;
        assert_eq!(next([share(0, 0, 0), share(0, 0, 0)]), 0);
        assert_eq!(next([share(1, 0, 0), share(0, 0, 0)]), 1, "the second has never run");
        assert_eq!(next([share(0, 1, 1), share(1, 0, 0)]), 0, "the cost of the second is unknown");
        assert_eq!(next([share(0, 1, 1), share(0, 1, 2)]), 0);
        assert_eq!(next([share(2, 1, 1), share(0, 1, 2)]), 1, "the first is expected to reach 3");
    }
}
