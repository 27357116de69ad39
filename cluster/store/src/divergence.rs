//! Comparison of the members' state hashes at equal applied indexes. Pure.
//!
//! Members apply entries at different times. Each remembers its hashes at the last multiples of 1, 4, 16 and so on, so
//! that two members have an index in common at any rate of writes, without an entry in the log or a leader.

use raft::{Index, NodeId};
use std::collections::BTreeMap;

/// Number of step sizes. The largest, 4^9 entries, is several seconds of the fastest writing.
const STEPS: usize = 10;

/// Hashes of a member's state by applied index.
pub type Hashes = BTreeMap<Index, u64>;

/// The last two hashes for each step size.
#[derive(Debug, Default)]
pub struct RecentHashes([[(Index, u64); 2]; STEPS]);

impl RecentHashes {
    /// Records the hash of the state at `index`.
    pub fn record(&mut self, index: Index, hash: u64) {
        for step in self.0.iter_mut().take(1 + index.trailing_zeros() as usize / 2) {
            *step = [(index, hash), step[0]];
        }
    }

    /// Returns the remembered hashes.
    pub fn all(&self) -> Hashes {
        self.0.iter().flatten().copied().filter(|(index, _)| *index > 0).collect()
    }
}

/// Returns whether two members differ at the newest index that they have in common, if there is one.
pub fn differ(own: &Hashes, other: &Hashes) -> Option<bool> {
    own.iter().rev().find_map(|(index, hash)| Some(other.get(index)? != hash))
}

/// Returns an index at which a majority of `voters` agrees on another hash than this member's.
pub fn outvoted<'a>(own: &Hashes, voters: &[NodeId], reported: impl Fn(NodeId) -> Option<&'a Hashes>) -> Option<Index> {
    own.iter().find_map(|(index, hash)| {
        let others = || voters.iter().filter_map(|id| reported(*id)?.get(index)).filter(|other| *other != hash);
        others().any(|one| 2 * others().filter(|other| *other == one).count() > voters.len()).then_some(*index)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn hashes(applied: Index, salt: u64) -> Hashes {
        let mut recent = RecentHashes::default();
        (1..=applied).for_each(|index| recent.record(index, index ^ salt));
        recent.all()
    }

    #[test]
    fn members_far_apart_have_an_index_in_common() {
        for lag in [0, 1, 77, 5_000, 60_000] {
            assert_eq!(differ(&hashes(200_001, 0), &hashes(200_001 - lag, 0)), Some(false), "{lag}");
            assert_eq!(differ(&hashes(200_001, 0), &hashes(200_001 - lag, 1)), Some(true), "{lag}");
        }
    }

    #[test]
    fn only_a_majority_that_agrees_outvotes_a_member() {
        let check = |voters: &[NodeId], salts: &[u64]| {
            let others: BTreeMap<NodeId, Hashes> = (2..).zip(salts.iter().map(|salt| hashes(50, *salt))).collect();
            outvoted(&hashes(53, 0), voters, |id| others.get(&id)).is_some()
        };
        assert!(check(&[1, 2, 3], &[1, 1]));
        assert!(!check(&[1, 2, 3], &[1, 2]));
        assert!(!check(&[1, 2, 3], &[1, 0]));
        assert!(!check(&[1, 2, 3], &[1]));
        assert!(!check(&[1, 2], &[1, 1]), "a learner does not count");
        assert!(!check(&[1, 2, 3, 4, 5], &[1, 1]));
    }
}
