//! Linearizable reads that wait until they can be served.
//!
//! ```text
//! push -> waiting -> begin_round -> in flight (Raft confirms leadership once for all of them)
//!                                     -> confirmed(index) -> until applied(index) -> serve
//!                                     -> no response: retry -> a further round, which also confirms them
//!                                     -> the member is left out: take_unconfirmed
//! ```
//!
//! Reads that arrive during a round share the next one, so the cost of a round does not grow with the number of reads.
//!
//! Every round contacts a majority (read-index). Reads under a leader's lease would avoid that, but depend on correct
//! clocks.
//!
//! **Invariant:** a read is served only after a round that began after the read arrived, and only from a state that
//! contains the round's index (test `a_read_never_joins_a_round_that_began_before_it`).

use raft::Index;
use rt::time::Instant;
use std::collections::{BTreeMap, VecDeque};
use std::time::Duration;

/// Maximum number of reads in progress; above it, reads are refused. A round takes a few milliseconds, so this many
/// accumulate only if the member cannot serve them anyway.
pub const MAX_READS: usize = 8_192;

/// Time after which an unconfirmed round is followed by another. It limits the cost of a lost message. A late
/// confirmation still counts, or no read would complete under a slow leader.
const ROUND_TIMEOUT: Duration = Duration::from_millis(500);

/// Queue of reads. `T` is a read together with the recipient of its response.
pub struct ReadQueue<T> {
    waiting: Vec<(Instant, T)>,
    /// The unconfirmed rounds, oldest first.
    rounds: VecDeque<Round<T>>,
    /// True if the last of them has timed out.
    is_overdue: bool,
    /// Confirmed reads, by the index that must be applied before they are served.
    confirmed: BTreeMap<Index, Vec<(Instant, T)>>,
    next_context: u64,
    count: usize,
}

struct Round<T> {
    context: u64,
    began: Instant,
    reads: Vec<(Instant, T)>,
}

impl<T> ReadQueue<T> {
    /// Creates an empty queue whose rounds are numbered from `first_context`. As with proposals, two processes of a
    /// member must not use the same numbers.
    pub fn new(first_context: u64) -> Self {
        Self {
            waiting: Vec::new(),
            rounds: VecDeque::new(),
            is_overdue: false,
            confirmed: BTreeMap::new(),
            next_context: first_context >> 1,
            count: 0,
        }
    }

    /// Returns whether another read can be accepted.
    pub fn has_room(&self) -> bool {
        self.count < MAX_READS
    }

    /// Adds a read, which times out at `deadline`.
    pub fn push(&mut self, deadline: Instant, read: T) {
        self.count += 1;
        self.waiting.push((deadline, read));
    }

    /// Begins a round for all waiting reads, unless there are none or a round is in progress. Returns the context for
    /// Raft's read-index request.
    pub fn begin_round(&mut self, now: Instant) -> Option<u64> {
        let is_due = if self.rounds.is_empty() { !self.waiting.is_empty() } else { self.is_overdue };
        if !is_due {
            return None;
        }
        self.is_overdue = false;
        let context = self.next_context;
        self.next_context += 1;
        self.rounds.push_back(Round { context, began: now, reads: std::mem::take(&mut self.waiting) });
        Some(context)
    }

    /// Handles Raft's confirmation of the round `context` at `index`. It also serves the earlier rounds.
    pub fn confirm(&mut self, context: u64, index: Index) {
        if let Some(last) = self.rounds.iter().position(|round| round.context == context) {
            self.confirmed.entry(index).or_default().extend(self.rounds.drain(..=last).flat_map(|round| round.reads));
        }
    }

    /// Removes and returns the reads that can be served once `applied` is applied, by index and then in order of
    /// arrival.
    pub fn served_by(&mut self, applied: Index) -> Vec<T> {
        let mut reads = Vec::new();
        while let Some(first) = self.confirmed.first_entry()
            && *first.key() <= applied
        {
            reads.extend(first.remove().into_iter().map(|(_, read)| read));
        }
        self.count -= reads.len();
        reads
    }

    /// Lets a further round begin if the last has timed out, or if `at_once` is set.
    pub fn retry(&mut self, now: Instant, at_once: bool) {
        while self.rounds.pop_front_if(|round| round.reads.is_empty()).is_some() {}
        self.is_overdue |= self.rounds.back().is_some_and(|round| at_once || now - round.began >= ROUND_TIMEOUT);
    }

    /// Removes and returns all reads that are not confirmed yet.
    pub fn take_unconfirmed(&mut self) -> Vec<T> {
        let in_flight = self.rounds.drain(..).flat_map(|round| round.reads);
        let all: Vec<T> = in_flight.chain(self.waiting.drain(..)).map(|(_, read)| read).collect();
        self.count -= all.len();
        all
    }

    /// Removes and returns the reads whose deadline has passed by `stretch`.
    pub fn expire(&mut self, now: Instant, stretch: Duration) -> Vec<T> {
        if self.count == 0 {
            return Vec::new();
        }
        let in_flight = self.rounds.iter_mut().map(|round| &mut round.reads);
        let lists = in_flight.chain([&mut self.waiting]).chain(self.confirmed.values_mut());
        let expired: Vec<T> = lists
            .flat_map(|list| list.extract_if(.., |(deadline, _)| *deadline + stretch <= now))
            .map(|(_, read)| read)
            .collect();
        self.count -= expired.len();
        expired
    }

    /// Returns whether the queue is empty.
    pub fn is_empty(&self) -> bool {
        self.count == 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn queue() -> (Instant, ReadQueue<char>) {
        (Instant::now(), ReadQueue::new(0))
    }

    const LONG: Duration = Duration::from_secs(60);

    #[test]
    fn a_read_never_joins_a_round_that_began_before_it() {
        let (now, mut queue) = queue();
        queue.push(now + LONG, 'a');
        let first = queue.begin_round(now).unwrap();
        queue.push(now + LONG, 'b');
        assert_eq!(queue.begin_round(now), None, "one round at a time");
        queue.confirm(first, 7);
        assert_eq!(queue.served_by(6), []);
        assert_eq!(queue.served_by(7), ['a']);
        let second = queue.begin_round(now).unwrap();
        assert_ne!(first, second);
        queue.confirm(first, 8);
        assert_eq!(queue.served_by(8), [], "the first round's answer does not serve the second's reads");
        queue.confirm(second, 8);
        assert_eq!(queue.served_by(8), ['b']);
        assert!(queue.is_empty());
    }

    #[test]
    fn timed_out_round_is_retried_with_a_new_context() {
        let (now, mut queue) = queue();
        queue.push(now + LONG, 'a');
        let first = queue.begin_round(now).unwrap();
        queue.push(now + LONG, 'b');
        queue.retry(now + ROUND_TIMEOUT / 2, false);
        assert_eq!(queue.begin_round(now), None);
        queue.retry(now + ROUND_TIMEOUT, false);
        let second = queue.begin_round(now + ROUND_TIMEOUT).unwrap();
        queue.confirm(first, 3);
        assert_eq!(queue.served_by(3), ['a'], "a late response serves only its own round");
        queue.retry(now, true);
        let third = queue.begin_round(now).unwrap();
        assert_ne!(second, third);
        queue.confirm(third, 4);
        assert_eq!(queue.served_by(4), ['b']);
    }

    #[test]
    fn without_a_leader_only_confirmed_reads_stay() {
        let (now, mut queue) = queue();
        queue.push(now + LONG, 'a');
        let context = queue.begin_round(now).unwrap();
        queue.confirm(context, 9);
        queue.push(now + LONG, 'b');
        queue.begin_round(now).unwrap();
        queue.push(now + LONG, 'c');
        assert_eq!(queue.take_unconfirmed(), ['b', 'c']);
        assert_eq!(queue.served_by(9), ['a']);
        assert!(queue.is_empty());
    }

    #[test]
    fn read_expires_at_its_deadline_in_every_stage() {
        let (now, mut queue) = queue();
        queue.push(now + Duration::from_secs(1), 'a');
        let context = queue.begin_round(now).unwrap();
        queue.confirm(context, 9);
        queue.push(now + Duration::from_secs(2), 'b');
        queue.begin_round(now).unwrap();
        queue.push(now + Duration::from_secs(3), 'c');
        assert_eq!(queue.expire(now, Duration::ZERO), []);
        assert_eq!(queue.expire(now + Duration::from_secs(2), Duration::ZERO), ['b', 'a']);
        assert_eq!(queue.expire(now + Duration::from_secs(3), Duration::ZERO), ['c']);
        assert!(queue.is_empty());
    }
}
