//! The measurements from which delays and timeouts follow.

use crate::{Candidate, Report};
use std::time::Duration;

/// Time beyond its usual round trip after which a server that does not respond is silent: ten heartbeats of Raft.
pub const SILENCE: Duration = Duration::from_secs(2);

/// The most that the time between two ticks counts for. It is less than any patience, and than [`SILENCE`].
const MAX_STEP: Duration = Duration::from_secs(1);

/// The time for which a process has run. A pause counts as one slow tick, so a server that was paused finds neither its
/// own work late nor the others silent. One that is starved has many slow ticks, which add up.
#[derive(Clone, Copy, Debug, Default)]
pub struct Clock {
    ticked_at: Duration,
    counted: Duration,
    pause: Duration,
}

impl Clock {
    /// Records a tick at a time of the monotonic clock, and returns the time of this one.
    pub fn tick(&mut self, monotonic: Duration) -> Duration {
        let pause = Some(monotonic.saturating_sub(self.ticked_at)).filter(|gap| *gap > MAX_STEP).unwrap_or_default();
        *self = Self { ticked_at: monotonic, counted: self.at(monotonic), pause };
        self.counted
    }

    /// Returns the whole time before the last tick, if not all of it has counted.
    pub fn pause(&self) -> Duration {
        self.pause
    }

    /// Returns the time between two ticks.
    pub fn at(&self, monotonic: Duration) -> Duration {
        self.counted + monotonic.saturating_sub(self.ticked_at).min(MAX_STEP)
    }
}

/// The delay of work that is done again and again.
#[derive(Clone, Copy, Debug, Default)]
pub struct Gauge {
    since: Option<Duration>,
    last: Duration,
}

impl Gauge {
    /// Records that work begins, unless earlier work is unfinished.
    pub fn begin(&mut self, now: Duration) {
        self.since.get_or_insert(now);
    }

    /// Records that the work which began at a time is finished, and with it all earlier work.
    pub fn finish(&mut self, began: Duration, now: Duration) {
        *self = Self { since: None, last: now.saturating_sub(began) };
    }

    /// Returns the time that the last work took.
    pub fn last(&self) -> Duration {
        self.last
    }

    /// Returns the age of the unfinished work, or the time that the last took if that is more.
    pub fn delay(&self, now: Duration) -> Duration {
        self.last + self.overdue(now)
    }

    fn overdue(&self, now: Duration) -> Duration {
        now.saturating_sub(self.since.unwrap_or(now)).saturating_sub(self.last)
    }
}

/// Another server, which is asked regularly for its reports.
#[derive(Clone, Debug)]
pub struct Peer<T> {
    pub round_trip: Gauge,
    reply: Option<T>,
    asked_at: Duration,
}

impl<T> Default for Peer<T> {
    fn default() -> Self {
        Self { round_trip: Gauge::default(), reply: None, asked_at: Duration::ZERO }
    }
}

impl<T> Peer<T> {
    /// Records the reply to a request that was sent at a time.
    pub fn replied(&mut self, reply: T, sent: Duration, now: Duration) {
        self.round_trip.finish(sent, now);
        (self.reply, self.asked_at) = (Some(reply), sent);
    }

    /// Returns its last reply, unless it is silent.
    pub fn reply(&self, now: Duration) -> Option<&T> {
        self.reply.as_ref().filter(|_| self.round_trip.overdue(now) < SILENCE)
    }

    /// Returns it as a candidate, unless it is silent or its last reply has no report on the role.
    pub fn candidate(&self, id: u64, now: Duration, select: impl FnOnce(&T) -> Option<Report>) -> Option<Candidate> {
        Some(Candidate { id, report: select(self.reply(now)?)?, age: now.saturating_sub(self.asked_at) })
    }
}

/// Returns the time in which a majority of the servers is done, if that many have a time.
pub fn of_majority(times: impl Iterator<Item = Duration>, servers: usize) -> Option<Duration> {
    let mut times = Vec::from_iter(times);
    times.sort_unstable();
    times.get(servers / 2).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn ms(millis: u64) -> Duration {
        Duration::from_millis(millis)
    }

    #[test]
    fn a_pause_counts_as_one_slow_tick() {
        let mut clock = Clock::default();
        let ticks = [100, 700, 60_700, 60_800].map(|at| (clock.tick(ms(at)).as_millis(), clock.pause().as_secs()));
        assert_eq!(ticks, [(100, 0), (700, 0), (1700, 60), (1800, 0)]);
    }

    #[test]
    fn a_distant_peer_is_silent_later() {
        let silent_from = |round_trip| {
            let mut peer = Peer::default();
            peer.replied((), ms(0), ms(round_trip));
            peer.round_trip.begin(ms(10_000));
            (10_000..).find(|now| peer.reply(ms(*now)).is_none())
        };
        assert_eq!([1, 1500].map(silent_from), [Some(12_001), Some(13_500)]);
    }
}
