//! The number of concurrent runs. It is halved when a run is starved, and grows back while runs succeed.

/// Number of starved runs without any other job after which a case is given up.
const MAX_STARVED_ALONE: usize = 2;

/// Number of starved runs after which a case is given up in any event: enough to get from 32 jobs to one.
const MAX_STARVED: usize = 7;

/// A limit on concurrent runs.
#[derive(Clone, Copy, Debug)]
pub struct Jobs {
    wanted: usize,
    allowed: usize,
    /// The lowest limit so far.
    pub fewest: usize,
    /// Number of starved runs so far.
    pub starved: usize,
}

impl Jobs {
    /// Starts with the number that the user wants.
    pub fn new(wanted: usize) -> Self {
        Self { wanted, allowed: wanted, fewest: wanted, starved: 0 }
    }

    /// Returns the highest limit.
    pub fn wanted(&self) -> usize {
        self.wanted
    }

    /// Returns the present limit.
    pub fn allowed(&self) -> usize {
        self.allowed
    }

    /// Records the starved run of a case, and returns whether to repeat it. `limits` are those at the start of each of
    /// its starved runs. Runs that were starved together halve the limit only once.
    pub fn starve(&mut self, limits: &[usize]) -> bool {
        self.starved += 1;
        self.allowed = limits.last().map_or(self.allowed, |limit| limit / 2).clamp(1, self.allowed);
        self.fewest = self.fewest.min(self.allowed);
        limits.len() < MAX_STARVED && limits.iter().filter(|limit| **limit == 1).count() < MAX_STARVED_ALONE
    }

    /// Records a run that started under this limit and was judged.
    pub fn succeed(&mut self, limit: usize) {
        if limit <= self.allowed {
            self.allowed = self.wanted.min(self.allowed + 1);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn starved_runs_halve_the_limit_once_and_later_runs_restore_it() {
        let mut jobs = Jobs::new(12);
        assert!(jobs.starve(&[12]) && jobs.starve(&[12]));
        jobs.succeed(12);
        assert_eq!(jobs.allowed(), 6);
        (0..10).for_each(|_| jobs.succeed(6));
        assert_eq!((jobs.allowed(), jobs.fewest), (12, 6));
    }

    #[test]
    fn a_case_that_always_starves_is_given_up() {
        let mut jobs = Jobs::new(12);
        let mut limits = vec![jobs.allowed()];
        while jobs.starve(&limits) {
            limits.push(jobs.allowed());
        }
        assert_eq!(limits, [12, 6, 3, 1, 1]);
        assert!(!Jobs::new(12).starve(&[12; MAX_STARVED]));
    }
}
