//! Hashes that are the same on every machine and in every release, for stored ids, generated names and seeds. They are
//! not cryptographic.

use fnv::FnvHasher;
use std::hash::Hasher;

/// Returns the 64-bit FNV-1a hash.
pub fn fnv64(bytes: impl AsRef<[u8]>) -> u64 {
    let mut hasher = FnvHasher::default();
    hasher.write(bytes.as_ref());
    hasher.finish()
}

/// Returns the 32-bit FNV-1a hash.
pub fn fnv32(bytes: impl AsRef<[u8]>) -> u32 {
    bytes.as_ref().iter().fold(0x811c_9dc5, |hash, byte| (hash ^ u32::from(*byte)).wrapping_mul(0x0100_0193))
}

/// Derives the seed of a random stream: [`fnv64`], then SplitMix64's finalizer, so that similar inputs give unrelated
/// seeds.
pub fn seed(bytes: &[u8]) -> u64 {
    let mut hash = fnv64(bytes);
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn hashes_never_change() {
        // The first two are from Go's `hash/fnv`.
        assert_eq!((fnv64("foobar"), fnv32("foobar")), (0x8594_4171_f739_67e8, 0xbf9c_f968));
        assert_eq!(seed(b"foobar"), 0x404d_a9e3_b740_78c2);
    }
}
