//! Quorums. Every quorum decision of the core uses [`Voters`], so that other ways of counting (such as two majorities
//! while membership changes) only need a change here.

use crate::NodeId;

/// Maximum number of voters. Beyond seven, each voter makes commits slower and hardly any safer; 16 leaves room for two
/// sets of seven.
pub(crate) const MAX_VOTERS: usize = 16;

/// The members whose votes and acknowledgements count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Voters {
    ids: Vec<NodeId>,
}

/// Result of an election so far.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Tally {
    /// A majority has voted yes.
    Won,
    /// A majority can no longer vote yes.
    Lost,
    /// The result is still open.
    Open,
}

impl Voters {
    /// Creates the set of voters from `ids`, in any order. It is empty on a new member that has received nothing yet.
    pub(crate) fn new(ids: &[NodeId]) -> Voters {
        let mut ids = ids.to_vec();
        ids.sort_unstable();
        ids.dedup();
        assert!(ids.len() <= MAX_VOTERS, "{} voters are more than {MAX_VOTERS}", ids.len());
        assert!(!ids.contains(&crate::NONE), "id 0 stands for nobody");
        Voters { ids }
    }

    /// Returns the ids in ascending order.
    pub(crate) fn ids(&self) -> &[NodeId] {
        &self.ids
    }

    /// Returns whether `id` is a voter.
    pub(crate) fn contains(&self, id: NodeId) -> bool {
        self.ids.contains(&id)
    }

    /// Returns the number of members that are in only one of the two sets.
    pub(crate) fn distance(&self, other: &Voters) -> usize {
        self.ids.iter().chain(&other.ids).filter(|id| self.contains(**id) != other.contains(**id)).count()
    }

    /// Returns the largest number that a majority has reached. `reached` returns the number of each voter.
    pub(crate) fn reached(&self, reached: impl Fn(NodeId) -> u64) -> u64 {
        let mut of_each = [0; MAX_VOTERS];
        let of_each = &mut of_each[..self.ids.len()];
        for (slot, id) in of_each.iter_mut().zip(&self.ids) {
            *slot = reached(*id);
        }
        of_each.sort_unstable();
        of_each[self.ids.len() - self.majority()]
    }

    /// Returns the result of an election so far.
    pub(crate) fn tally(&self, vote: impl Fn(NodeId) -> Option<bool>) -> Tally {
        let (mut yes, mut no) = (0, 0);
        for id in &self.ids {
            match vote(*id) {
                Some(true) => yes += 1,
                Some(false) => no += 1,
                None => {}
            }
        }
        if yes >= self.majority() {
            Tally::Won
        } else if self.ids.len() - no < self.majority() {
            Tally::Lost
        } else {
            Tally::Open
        }
    }

    fn majority(&self) -> usize {
        self.ids.len() / 2 + 1
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn quorum_index_is_the_lower_median() {
        let reached = |of_each: &[u64]| {
            let ids: Vec<NodeId> = (1..=of_each.len() as u64).collect();
            Voters::new(&ids).reached(|id| of_each[id as usize - 1])
        };
        assert_eq!(reached(&[7]), 7);
        assert_eq!(reached(&[7, 3]), 3);
        assert_eq!(reached(&[7, 3, 5]), 5);
        assert_eq!(reached(&[7, 3, 5, 4]), 4);
        assert_eq!(reached(&[9, 1, 1, 8, 7]), 7);
    }

    #[test]
    fn election_is_open_until_a_majority_is_reached_or_impossible() {
        let tally = |votes: &[Option<bool>]| {
            let ids: Vec<NodeId> = (1..=votes.len() as u64).collect();
            Voters::new(&ids).tally(|id| votes[id as usize - 1])
        };
        let (yes, no) = (Some(true), Some(false));
        assert_eq!(tally(&[yes]), Tally::Won);
        assert_eq!(tally(&[yes, None]), Tally::Open);
        assert_eq!(tally(&[yes, no]), Tally::Lost);
        assert_eq!(tally(&[yes, no, None]), Tally::Open);
        assert_eq!(tally(&[yes, no, yes]), Tally::Won);
        assert_eq!(tally(&[yes, no, no]), Tally::Lost);
        assert_eq!(tally(&[yes, yes, no, no]), Tally::Lost);
    }
}
