//! Randomness in named streams, so that drawing from one stream does not change the others.
//!
//! In the simulator every stream is seeded from `hash(trial's seed, owner, name)`: each directed link, host, disk and
//! process has its own. Nothing here draws from the executor's generator, which orders ready tasks.
//!
//! **Invariant:** the same seed gives the same numbers on every machine and in every build
//! (`streams_are_the_same_everywhere`).

use std::ops::Range;
use std::time::Duration;

use crate::backend;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};

/// Returns a random stream called `name` for this process.
///
/// In the simulator its seed comes from the trial's seed, the host's name, the number of processes started on the host,
/// `name`, and the number of earlier requests of this process for `name`. Two streams of the same name therefore
/// differ. On a real machine the operating system seeds it, whatever the name.
pub fn stream(name: &str) -> Random {
    backend::current().random(name)
}

/// Returns unpredictable bytes for keys and tokens. On a real machine they come from the operating system. In the
/// simulator, which needs no secrecy, they come from the stream `name`.
pub fn secret<const N: usize>(name: &str) -> [u8; N] {
    let mut bytes = [0; N];
    backend::current().secret(name, &mut bytes);
    bytes
}

/// A stream of random numbers: xoshiro256++, portable and repeatable, unfit for secrets.
#[derive(Clone, Debug)]
pub struct Random(Xoshiro256PlusPlus);

impl Random {
    /// Creates the stream with this seed.
    pub fn from_seed(seed: u64) -> Random {
        Random(Xoshiro256PlusPlus::seed_from_u64(seed))
    }

    /// Creates a stream whose whole state is `entropy`.
    pub(crate) fn from_entropy(entropy: [u8; 32]) -> Random {
        Random(Xoshiro256PlusPlus::from_seed(entropy))
    }

    /// Returns a number from the whole range of `u64`.
    pub fn next_u64(&mut self) -> u64 {
        self.0.next_u64()
    }

    /// Returns a uniformly distributed number below `n`, which must not be 0.
    pub fn below(&mut self, n: u64) -> u64 {
        assert!(n > 0, "no number is below 0");
        // Lemire's method, which rejects the few draws that would favour small numbers.
        let threshold = n.wrapping_neg() % n;
        loop {
            let product = u128::from(self.next_u64()) * u128::from(n);
            if product as u64 >= threshold {
                return (product >> 64) as u64;
            }
        }
    }

    /// Returns a uniformly distributed number in `range`, which must not be empty.
    pub fn range(&mut self, range: Range<u64>) -> u64 {
        assert!(range.start < range.end, "an empty range has no number");
        range.start + self.below(range.end - range.start)
    }

    /// Returns true with a probability of `permille` in 1000.
    pub fn chance(&mut self, permille: u32) -> bool {
        self.below(1000) < u64::from(permille)
    }

    /// Returns a random duration in `[0, limit)` with nanosecond resolution, or zero if `limit` is zero.
    pub fn jitter(&mut self, limit: Duration) -> Duration {
        match u64::try_from(limit.as_nanos()) {
            Ok(0) => Duration::ZERO,
            Ok(limit) => Duration::from_nanos(self.below(limit)),
            Err(_) => Duration::from_nanos(self.next_u64()),
        }
    }

    /// Fills `bytes` with random data.
    pub fn fill(&mut self, bytes: &mut [u8]) {
        for chunk in bytes.chunks_mut(8) {
            let word = self.next_u64().to_le_bytes();
            chunk.copy_from_slice(&word[..chunk.len()]);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_are_the_same_everywhere() {
        let mut random = Random::from_seed(7);
        let drawn = [random.next_u64(), random.below(10), random.range(5..7), random.next_u64()];
        assert_eq!(drawn, [1_021_219_803_524_665_661, 1, 6, 7_880_630_202_246_103_356]);
    }

    #[test]
    fn numbers_stay_in_range_and_cover_it() {
        let mut random = Random::from_seed(1);
        let mut seen = [0; 10];
        for _ in 0..10_000 {
            seen[random.below(10) as usize] += 1;
            assert!((3..5).contains(&random.range(3..5)));
            assert!(random.jitter(Duration::from_nanos(9)) < Duration::from_nanos(9));
        }
        assert!(seen.iter().all(|&n| (800..1200).contains(&n)), "{seen:?}");
        assert_eq!(random.jitter(Duration::ZERO), Duration::ZERO);
    }

    #[test]
    fn chance_is_in_permille() {
        let mut random = Random::from_seed(2);
        let hits = (0..100_000).filter(|_| random.chance(30)).count();
        assert!((2700..3300).contains(&hits), "{hits}");
        assert!((0..1000).all(|_| !random.chance(0) && random.chance(1000)));
    }

    #[test]
    fn fill_writes_every_byte() {
        let mut bytes = [0; 13];
        Random::from_seed(3).fill(&mut bytes);
        assert!(bytes[8..].iter().any(|&b| b != 0) && bytes[..8].iter().any(|&b| b != 0));
    }

    #[test]
    fn the_system_seeds_differently_each_time() {
        assert_ne!(stream("a").next_u64(), stream("a").next_u64());
        assert_ne!(secret::<16>("a"), secret::<16>("a"));
    }
}
