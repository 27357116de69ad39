//! Seeds of named random streams. Each follows from the trial's seed and a name, so that editing one draw shifts no other.

/// Returns the seed of the stream that `parts` name, for the trial's seed. The hash covers the boundaries between
/// parts, so that ("ab", "c") and ("a", "bc") differ.
pub(crate) fn seed_of(seed: u64, parts: &[&[u8]]) -> u64 {
    // FNV-1a, then the finisher of splitmix64, so that similar names give very different seeds.
    const PRIME: u64 = 0x0000_0100_0000_01b3;
    let mut hash = 0xcbf2_9ce4_8422_2325_u64;
    let mut eat = |byte: u8| hash = (hash ^ u64::from(byte)).wrapping_mul(PRIME);
    for byte in seed.to_le_bytes() {
        eat(byte);
    }
    for part in parts {
        for byte in (part.len() as u64).to_le_bytes() {
            eat(byte);
        }
        for &byte in *part {
            eat(byte);
        }
    }
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn names_and_seeds_give_streams_of_their_own() {
        let seeds =
            [seed_of(1, &[b"ab", b"c"]), seed_of(1, &[b"a", b"bc"]), seed_of(1, &[b"abc"]), seed_of(2, &[b"abc"])];
        let distinct: std::collections::BTreeSet<_> = seeds.iter().collect();
        assert_eq!(distinct.len(), seeds.len());
    }
}
