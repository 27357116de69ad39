//! Seeds of named random streams. Each is derived from the trial's seed and a name, so that using more or fewer values
//! from one stream does not affect the others.

/// Returns the seed of the stream that `parts` name, for the trial's seed. The hash covers the boundaries between
/// parts, so that ("ab", "c") and ("a", "bc") differ.
pub(crate) fn seed_of(seed: u64, parts: &[&[u8]]) -> u64 {
    let mut bytes = seed.to_le_bytes().to_vec();
    for part in parts {
        bytes.extend((part.len() as u64).to_le_bytes());
        bytes.extend_from_slice(part);
    }
    rt::hash::seed(&bytes)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn different_names_and_seeds_give_different_streams() {
        let seeds =
            [seed_of(1, &[b"ab", b"c"]), seed_of(1, &[b"a", b"bc"]), seed_of(1, &[b"abc"]), seed_of(2, &[b"abc"])];
        let distinct: std::collections::BTreeSet<_> = seeds.iter().collect();
        assert_eq!(distinct.len(), seeds.len());
    }

    #[test]
    fn seeds_of_streams_never_change() {
        assert_eq!(seed_of(7, &[b"ab", b"c"]), 0x2a01_a28e_5711_672d);
    }
}
