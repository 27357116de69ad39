//! Random streams derived from a trial's seed, the same in every process.

use rt::random::Random;

/// Returns the stream `name` of client `number`.
pub fn stream(seed: u64, name: &str, number: u32) -> Random {
    Random::from_seed(rt::hash::seed(&[&seed.to_le_bytes(), name.as_bytes(), &number.to_le_bytes()].concat()))
}

/// Picks one element of `all`, which must not be empty.
pub fn one_of<T: Copy>(random: &mut Random, all: &[T]) -> T {
    all[random.below(all.len() as u64) as usize]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn streams_never_change() {
        assert_eq!(stream(7, "user", 2).next_u64(), Random::from_seed(0xf6f8_f3ce_c52b_862a).next_u64());
    }
}
