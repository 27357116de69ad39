//! Decides when a leader that commits slowly hands over. Its heartbeats still arrive, so no follower would campaign.
//!
//! Time is counted in ticks. A leader that is starved of CPU skips most of them, so its entries look punctual, and the
//! skipped ticks count instead. The other members may be just as slow, so each handover makes the next one wait longer.

use raft::Index;

/// Ticks within which an entry must be applied: more than a round trip between continents.
const APPLY_TICKS: usize = 5;
/// Number of ticks with an overdue entry, less those with a punctual one, at which the first handover begins.
const LATE_TICKS: u32 = 20;
/// Maximum number of ticks skipped at once that count as late, so that one pause of the process causes no handover.
const MAX_SKIPPED: u32 = 5;
/// Each handover multiplies [`LATE_TICKS`] by four, up to about nine minutes.
const MAX_HANDOVERS: u32 = 4;
/// Duration of an attempt, during which proposals are refused: enough for two slow round trips.
const ATTEMPT_TICKS: u32 = 30;
/// Ticks without an overdue entry after which one handover is forgotten.
const FORGET_TICKS: u32 = 3_000;

/// A member's record of its speed as leader.
#[derive(Debug, Default)]
pub struct Handover {
    /// The last index of the log at each recent tick as leader, oldest first.
    appended: [Index; APPLY_TICKS + 1],
    late: u32,
    attempt_left: u32,
    handovers: u32,
    punctual: u32,
}

impl Handover {
    /// Records a tick that follows `skipped` ones, and returns whether to transfer leadership. `last_index` is `None`
    /// unless this member leads, and the others could form a majority without it.
    pub fn tick(&mut self, last_index: Option<Index>, applied: Index, skipped: u32) -> bool {
        self.punctual += 1;
        if self.punctual == FORGET_TICKS {
            self.handovers = self.handovers.saturating_sub(1);
            self.punctual = 0;
        }
        let Some(last_index) = last_index else {
            *self = Self { handovers: self.handovers, punctual: self.punctual, ..Self::default() };
            return false;
        };
        let [checked, due, ..] = self.appended;
        self.appended.rotate_left(1);
        self.appended[APPLY_TICKS] = last_index;
        if skipped > 0 {
            self.late += skipped.min(MAX_SKIPPED);
            self.punctual = 0;
        } else if applied < due {
            self.late += 1;
            self.punctual = 0;
        } else if due > checked {
            self.late = self.late.saturating_sub(1);
        }
        self.attempt_left = self.attempt_left.saturating_sub(1);
        if self.late >= LATE_TICKS << (2 * self.handovers) {
            self.handovers = MAX_HANDOVERS.min(self.handovers + 1);
            self.attempt_left = ATTEMPT_TICKS;
            self.late = 0;
        }
        self.attempt_left > 0
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the tick of the handover in a term that appends an entry in each tick, and applies it `delay` later.
    fn term(handover: &mut Handover, delay: u64) -> Option<u64> {
        handover.tick(None, 0, 0);
        (1..10_000).find(|tick: &u64| handover.tick(Some(*tick), tick.saturating_sub(delay), 0))
    }

    #[test]
    fn only_a_slow_leader_hands_over_and_each_time_later() {
        let mut handover = Handover::default();
        assert_eq!([10; 3].map(|delay| term(&mut handover, delay)), [Some(25), Some(85), Some(325)]);
        assert_eq!(term(&mut handover, 5), None);
        assert_eq!(term(&mut handover, 10), Some(25));
    }

    #[test]
    fn a_starved_leader_hands_over_and_one_that_was_paused_does_not() {
        let handover_at = |skipped: fn(u64) -> u32| {
            let mut handover = Handover::default();
            (1..1_000).find(|tick| handover.tick(Some(*tick), *tick, skipped(*tick)))
        };
        assert_eq!(handover_at(|_| 4), Some(5));
        assert_eq!(handover_at(|_| 1), Some(20));
        assert_eq!(handover_at(|tick| u32::from(tick % 2 == 0)), None);
        assert_eq!(handover_at(|tick| if tick % 10 == 0 { 600 } else { 0 }), None);
    }
}
