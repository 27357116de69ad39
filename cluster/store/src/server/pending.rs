//! Proposals that wait until their own entry is applied on this member.
//!
//! ```text
//! request -> admit -> id -> command with (origin, id) -> Raft -> applied -> take(id) -> response
//!                                                     -> never -> expire -> "unknown"
//! ```
//!
//! **Invariant:** a proposal that was handed to Raft is completed only by its own entry or at its deadline. After a
//! change of leader it may still commit (test `proposal_is_removed_only_by_its_entry_or_its_deadline`).

use rt::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// Maximum number of proposals in progress on this member. Above it, a request is refused before it has any effect. If
/// a leader's disk writes 1,000 batches a second, this many complete well within a client's timeout; more would not.
pub const MAX_PENDING: usize = 8_192;

/// Table of requests in progress. `T` identifies the recipient of the response.
pub struct Pending<T> {
    /// By id, and so in order of admission and deadline.
    waiting: BTreeMap<u64, (Instant, T)>,
    next_id: u64,
}

impl<T> Pending<T> {
    /// Creates an empty table whose ids start at `first_id`. Entries proposed by an earlier process of this member may
    /// still commit, so `first_id` must be random in a space large enough that the ids of two processes never collide.
    pub fn new(first_id: u64) -> Self {
        // Half of the number space stays free, so that ids never overflow.
        Self { waiting: BTreeMap::new(), next_id: first_id >> 1 }
    }

    /// Returns the number of proposals that wait.
    pub fn count(&self) -> u64 {
        self.waiting.len() as u64
    }

    /// Returns whether another proposal can be admitted.
    pub fn has_room(&self) -> bool {
        self.waiting.len() < rt::knob("pending proposals", MAX_PENDING, 16)
    }

    /// Returns the id that the next proposal gets.
    pub fn next_id(&self) -> u64 {
        self.next_id
    }

    /// Adds a proposal until `deadline`, which must not be before that of an earlier one. Returns the id for its
    /// command.
    pub fn admit(&mut self, deadline: Instant, waiter: T) -> u64 {
        let id = self.next_id;
        self.next_id += 1;
        self.waiting.insert(id, (deadline, waiter));
        id
    }

    /// Removes and returns the recipient for the entry with this id; `None` if another process proposed it or it has
    /// timed out.
    pub fn take(&mut self, id: u64) -> Option<T> {
        self.waiting.remove(&id).map(|(_, waiter)| waiter)
    }

    /// Removes and returns the proposals whose deadline has passed by `stretch`.
    pub fn expire(&mut self, now: Instant, stretch: Duration) -> Vec<T> {
        let mut expired = Vec::new();
        while let Some(first) = self.waiting.first_entry()
            && first.get().0 + stretch <= now
        {
            expired.push(first.remove().1);
        }
        expired
    }

    /// Removes and returns all proposals.
    pub fn take_all(&mut self) -> Vec<T> {
        std::mem::take(&mut self.waiting).into_values().map(|(_, waiter)| waiter).collect()
    }

    /// Returns the proposal with this id, if it still waits.
    pub fn get_mut(&mut self, id: u64) -> Option<&mut T> {
        self.waiting.get_mut(&id).map(|(_, waiter)| waiter)
    }

    /// Returns the proposals with their ids, oldest first.
    pub fn iter_mut(&mut self) -> impl Iterator<Item = (u64, &mut T)> {
        self.waiting.iter_mut().map(|(id, (_, waiter))| (*id, waiter))
    }

    /// Returns whether the table is empty.
    pub fn is_empty(&self) -> bool {
        self.waiting.is_empty()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn proposal_is_removed_only_by_its_entry_or_its_deadline() {
        let start = Instant::now();
        let after = |seconds| start + Duration::from_secs(seconds);
        let mut pending = Pending::new(u64::MAX);
        let a = pending.admit(after(5), 'a');
        let b = pending.admit(after(6), 'b');
        let c = pending.admit(after(7), 'c');
        assert!(a < b && b < c);
        assert_eq!(pending.take(b), Some('b'));
        assert_eq!(pending.take(b), None, "an entry answers once");
        assert_eq!(pending.expire(after(5), Duration::from_secs(1)), []);
        assert_eq!(pending.expire(after(5), Duration::ZERO), ['a']);
        assert_eq!(pending.take(a), None, "what was given up is not answered again");
        assert_eq!(pending.take(c), Some('c'));
        assert!(pending.is_empty());
    }

    #[test]
    fn the_table_is_bounded() {
        let mut pending = Pending::new(0);
        let now = Instant::now();
        for _ in 0..MAX_PENDING {
            assert!(pending.has_room());
            pending.admit(now, ());
        }
        assert!(!pending.has_room());
        pending.expire(now, Duration::ZERO);
        assert!(pending.has_room());
    }
}
