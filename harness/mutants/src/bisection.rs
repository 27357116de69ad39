//! Chooses the runs that narrow a failure down to one bug. Pure.
//!
//! Every bug that is switched off shifts the timing of a run, so a half can hold although it has the cause. A run that
//! holds therefore only makes its bugs less likely, and the likeliest get other seeds of the same case.

use crate::case::Case;
use crate::patch::Patch;

/// Factor by which suspects are less likely after a run that holds.
const HELD_WEIGHT: f64 = 0.2;

/// Number of runs in a row that may hold before a bisection is abandoned.
const MAX_HELD: usize = 5;

/// Number of passes through a list of cases that no search makes. Other seeds of a case come from beyond those.
const UNREACHED_PASSES: u64 = 1_000;

/// The search for the cause of one failure.
pub struct Bisection<'a> {
    /// The case that failed last.
    case: Case,
    /// The distance between two seeds of that case, if it has several.
    period: Option<u64>,
    /// The bugs that were reached in that failure, each with its likelihood.
    suspects: Vec<(&'a Patch, f64)>,
    /// The bugs of each run that has held since.
    held: Vec<Vec<&'a Patch>>,
}

impl<'a> Bisection<'a> {
    /// Begins with a case that has failed with these suspects.
    pub fn new(case: &Case, period: Option<u64>, suspects: Vec<(&'a Patch, f64)>) -> Self {
        Self { case: case.clone(), period, suspects, held: Vec::new() }
    }

    /// Returns the bugs that may have caused the last failure.
    pub fn suspects(&self) -> impl Iterator<Item = &'a Patch> {
        self.suspects.iter().map(|(bug, _)| *bug)
    }

    /// Drops the suspects that are no longer searched for.
    pub fn retain(&mut self, is_left: impl Fn(&Patch) -> bool) {
        self.suspects.retain(|(bug, _)| is_left(bug));
    }

    /// Returns the next run: the likeliest suspects that make up half of the likelihood, or the likeliest alone.
    pub fn next(&mut self) -> Option<(Case, Vec<&'a Patch>)> {
        self.suspects.sort_by(|a, b| b.1.total_cmp(&a.1));
        let mut room = self.suspects.iter().map(|(_, weight)| weight).sum::<f64>() / 2.0;
        let is_open = room > 0.0 && self.held.len() < MAX_HELD;
        let fits = |(_, weight): &&(&Patch, f64)| {
            room -= weight;
            room >= 0.0
        };
        let half = Vec::from_iter(self.suspects().take(self.suspects.iter().take_while(fits).count().max(1)));
        let passes = self.held.iter().filter(|it| **it == half).count() as u64 * UNREACHED_PASSES;
        let seed = self.case.seed + passes * self.period.unwrap_or(0);
        is_open.then(|| (Case { seed, ..self.case.clone() }, half))
    }

    /// Learns that a run with these bugs has held.
    pub fn held(&mut self, half: &[&'a Patch]) {
        // A single bug has no other timing in a case that has only one seed.
        let factor = if half.len() == 1 && self.period.is_none() { 0.0 } else { HELD_WEIGHT };
        self.suspects.iter_mut().filter(|(bug, _)| half.contains(bug)).for_each(|(_, weight)| *weight *= factor);
        self.held.push(half.to_vec());
    }

    /// Learns that a run with several bugs has failed, and has reached these.
    pub fn failed(&mut self, case: Case, suspects: Vec<(&'a Patch, f64)>) {
        *self = Self::new(&case, self.period, suspects);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::Method;

    /// Returns the runs of a bisection of `a`, which is likely, and of `b` and `c`, if all of them hold.
    fn runs(period: Option<u64>) -> String {
        let patches = ["a", "b", "c"].map(|name| Patch { name: name.into(), ..Patch::default() });
        let case = Case { method: Method::Small, seed: 7, part: None };
        let mut bisection = Bisection::new(&case, period, patches.iter().zip([30.0, 1.5, 1.0]).collect());
        let mut runs = Vec::new();
        while let Some((case, half)) = bisection.next() {
            runs.push(format!("{} {}", String::from_iter(half.iter().map(|it| &*it.name)), case.seed));
            bisection.held(&half);
        }
        runs.join(", ")
    }

    #[test]
    fn a_likely_bug_that_holds_alone_gets_other_seeds_of_its_case() {
        assert_eq!(runs(Some(10)), "a 7, a 10007, b 7, a 20007, c 7");
        assert_eq!(runs(None), "a 7, b 7, c 7");
    }
}
