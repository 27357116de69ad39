//! Timeouts, batch sizes and limits that a trial may set to an extreme, so that a small cluster reaches in a minute the
//! branches that a large one reaches in a day.

use crate::random::Random;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

/// Probability that a knob is extreme. Low enough that most knobs are tested while the others have their usual values.
const EXTREME_PERMILLE: u32 = 300;

/// The extreme of a [`timer`]: it expires twice in the fault phase of a short trial.
const SHORT_TIMER: Duration = Duration::from_secs(30);

/// The knobs of the simulation that runs on this thread.
#[derive(Default)]
struct Drawn {
    /// `None` if only the knobs given to [`set_extreme`] are extreme.
    seed: Option<u64>,
    is_extreme: BTreeMap<&'static str, bool>,
}

thread_local! {
    static DRAWN: RefCell<Option<Drawn>> = const { RefCell::new(None) };
}

/// Returns `usual`, unless [`draw`] has chosen the extreme for this name. The result is constant for the whole cluster
/// and run, so pure functions may use it. The product must be correct with either value.
pub fn knob<T>(name: &'static str, usual: T, extreme: T) -> T {
    if is_extreme(name) { extreme } else { usual }
}

/// Returns the [`knob`] of a timer that is too long to expire in most trials.
pub fn timer(name: &'static str, usual: Duration) -> Duration {
    knob(name, usual, usual.min(SHORT_TIMER))
}

fn is_extreme(name: &'static str) -> bool {
    DRAWN.with_borrow_mut(|drawn| {
        drawn.as_mut().is_some_and(|Drawn { seed, is_extreme }| {
            let choose = |seed| Random::from_seed(seed ^ crate::hash::fnv64(name)).chance(EXTREME_PERMILLE);
            *is_extreme.entry(name).or_insert_with(|| seed.is_some_and(choose))
        })
    })
}

/// Lets `seed` choose the knobs that are at their extremes on this thread. Call it before the simulated cluster starts.
pub fn draw(seed: u64) {
    DRAWN.set(Some(Drawn { seed: Some(seed), is_extreme: BTreeMap::new() }));
}

/// Sets one knob to its extreme on this thread. Call it after [`draw`], and before the simulated cluster starts.
pub fn set_extreme(name: &'static str) {
    DRAWN.with_borrow_mut(|drawn| drawn.get_or_insert_default().is_extreme.insert(name, true));
}

/// Returns the names of the knobs that were used at their extremes on this thread.
pub fn extremes() -> Vec<String> {
    DRAWN.with_borrow(|drawn| {
        let all = drawn.iter().flat_map(|drawn| &drawn.is_extreme);
        all.filter(|(_, is_extreme)| **is_extreme).map(|(name, _)| (*name).to_owned()).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    #[test]
    fn a_knob_depends_on_the_seed_and_its_name_alone() {
        assert_eq!((knob("a", 500, 1), extremes()), (500, vec![]));
        let mut seen = BTreeSet::new();
        for seed in 0..100 {
            draw(seed);
            let (a, b) = (knob("a", false, true), knob("b", false, true));
            draw(seed);
            assert_eq!((knob("b", false, true), knob("a", false, true)), (b, a));
            seen.insert(extremes().concat());
        }
        assert_eq!(Vec::from_iter(seen), ["", "a", "ab", "b"]);
    }
}
