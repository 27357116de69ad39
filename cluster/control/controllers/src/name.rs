//! Names that controllers choose for new objects.
//!
//! Nothing here is random, and no name is left to the API server's `generateName`. If the outcome of a create is
//! unknown, the driver repeats it with the same name until it is definite, so that it happens exactly once.
//!
//! The suffix of a pod's name is a hash of the owner's UID, the revision of the pod cache, and the index within the
//! plan. Consequences:
//!
//! - Names are distinct within a plan, and from those of all objects in the cache, even terminating ones: taken names
//!   are skipped.
//! - A later plan of the same owner sees a later revision, because it runs only when the creates of the previous plan
//!   are in the cache. So it chooses other names, even if the created pods have been deleted since and their names are
//!   free again. A change of leader does not alter that: revisions come from the store and only grow. An old name can
//!   only come back by a collision of hashes: one in fourteen million, and then only after its pod has gone from the
//!   store.
//! - If a create fails with `AlreadyExists` and the existing object has the same owner, the driver assumes that an
//!   earlier attempt succeeded. No other pod of the owner can be in the way: those that this leader created are in the
//!   cache or gone, and those of former leaders were listed after their epoch ended. The exception is a pod that
//!   a user created by hand with this owner's reference. It is a replica nevertheless, and counting it is right.
//! - If the existing object has another owner, the plan fails. The next one sees the object in the cache and skips its
//!   name.

use api::ObjectMeta;

/// Upstream's alphabet for generated names. Without vowels and similar characters, suffixes do not form words.
const ALPHABET: &[u8; 27] = b"bcdfghjklmnpqrstvwxz2456789";

/// Length of a suffix, as in upstream's `generateName`.
const SUFFIX_LENGTH: usize = 5;

/// Length limit of a name without its suffix: a name is at most a DNS label, which has 63 characters.
pub(crate) const BASE_LENGTH: usize = 63 - SUFFIX_LENGTH;

/// Returns a hash that is the same on every machine and in every version: FNV-1a over each text and its length, mixed
/// so that every bit of the input affects all bits.
pub fn hash(parts: &[&str]) -> u64 {
    let bytes = parts.iter().flat_map(|part| part.bytes().chain((part.len() as u64).to_le_bytes()));
    let mut hash = rt::hash::fnv64(bytes.collect::<Vec<u8>>());
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xff51_afd7_ed55_8ccd);
    hash ^= hash >> 33;
    hash = hash.wrapping_mul(0xc4ce_b9fe_1a85_ec53);
    hash ^ (hash >> 33)
}

/// Writes `hash` in the safe alphabet, with `length` characters.
pub fn encode(mut hash: u64, length: usize) -> String {
    let base = ALPHABET.len() as u64;
    let mut text = String::with_capacity(length);
    for _ in 0..length {
        // The remainder is below 27.
        text.push(char::from(ALPHABET[(hash % base) as usize]));
        hash /= base;
    }
    text
}

/// Names `<base>-<suffix>` for one plan of one owner.
pub struct Names<'a> {
    base: &'a str,
    owner_uid: &'a str,
    revision: String,
    next: u64,
}

impl<'a> Names<'a> {
    /// Starts the names for the owner `base` with `owner_uid`. `revision` is that of the cache of the new objects'
    /// kind.
    pub fn new(base: &'a str, owner_uid: &'a str, revision: i64) -> Self {
        let mut end = base.len().min(BASE_LENGTH - 1);
        while !base.is_char_boundary(end) {
            end -= 1;
        }
        Self { base: &base[..end], owner_uid, revision: revision.to_string(), next: 0 }
    }

    /// Gives an object the next free name. Also sets its `generateName`, as if the API server had chosen the name,
    /// because tools use that to recognize the replicas of an owner.
    pub fn assign(&mut self, metadata: &mut ObjectMeta, taken: impl Fn(&str) -> bool) {
        metadata.name = Some(self.next(taken));
        metadata.generate_name = Some(format!("{}-", self.base));
    }

    fn next(&mut self, taken: impl Fn(&str) -> bool) -> String {
        loop {
            let index = self.next.to_string();
            self.next += 1;
            let suffix = encode(hash(&[self.owner_uid, &self.revision, &index]), SUFFIX_LENGTH);
            let name = format!("{}-{suffix}", self.base);
            // The loop terminates: a cluster has far fewer pods than there are suffixes, and the hash reaches all of
            // them.
            if !taken(&name) {
                return name;
            }
            mark::sometimes!("a generated name was taken");
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;
    use std::collections::BTreeSet;

    fn three(base: &str, uid: &str, revision: i64) -> String {
        let mut names = Names::new(base, uid, revision);
        (0..3).map(|_| names.next(|_| false)).collect::<Vec<_>>().join(" ")
    }

    #[test]
    fn names_are_the_same_on_every_machine_and_differ_by_owner_and_revision() {
        expect!["web-58vr2 web-pnqnk web-lv2xw"].assert_eq(&three("web", "uid-1", 7));
        assert_ne!(three("web", "uid-1", 7), three("web", "uid-1", 8));
        assert_ne!(three("web", "uid-1", 7), three("web", "uid-2", 7));
    }

    #[test]
    fn ten_thousand_names_in_a_row_hardly_collide() {
        let mut names = Names::new("web", "uid-1", 7);
        let distinct: BTreeSet<String> = (0..10_000).map(|_| names.next(|_| false)).collect();
        // By the birthday bound, three or four collisions are expected.
        assert!(distinct.len() > 9_985, "{}", distinct.len());
    }

    #[test]
    fn a_named_object_gets_generate_name() {
        let mut metadata = ObjectMeta::default();
        Names::new("web", "uid-1", 7).assign(&mut metadata, |_| false);
        let names = (metadata.generate_name.as_deref(), metadata.name.as_deref());
        assert_eq!(names, (Some("web-"), Some("web-58vr2")));
    }

    #[test]
    fn a_taken_name_is_skipped_and_a_long_base_is_cut() {
        let mut names = Names::new("web", "uid-1", 7);
        let first = names.next(|_| false);
        assert_ne!(Names::new("web", "uid-1", 7).next(|name| name == first), first);
        assert_eq!(Names::new(&"x".repeat(80), "uid-1", 7).next(|_| false).len(), 63);
    }

    #[test]
    fn hashes_never_change() {
        assert_eq!(hash(&["ab", "c"]), 0xaeb7_1c5b_3f97_797e);
    }
}
