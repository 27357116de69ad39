//! The results of one client's requests. Pure.

use std::ops::Range;

/// Failures in a row after which a client finds out whether all its requests fail. It asks again at each doubling.
const SUSPICIOUS: u64 = 2;

/// The result of a request.
pub(super) enum Reply {
    Served {
        ms: u64,
    },
    /// `is_outage` is true if any other request would have failed too.
    Failed {
        error: String,
        is_outage: bool,
    },
    /// It failed on a node that is cut off from everything. Such a client is as lost as a replica there.
    CutOff {
        error: String,
    },
    /// It failed only because of a limit of the simulator.
    Excluded,
    NoClient,
}

#[derive(Default)]
pub(super) struct Tally {
    /// The time of each request, and its latency if it succeeded, both in milliseconds.
    pub requests: Vec<(u64, Option<u64>)>,
    pub excluded: u64,
    pub streaks: Vec<Streak>,
}

/// Failures in a row.
pub(super) struct Streak {
    /// From the first failed request to the next other one.
    pub ms: Range<u64>,
    pub error: String,
    pub is_outage: bool,
    pub is_open: bool,
    is_cut_off: bool,
    length: u64,
    checked_length: u64,
}

impl Tally {
    /// Adds a request. They must be added in the order in which they were sent. One that does not count only shows
    /// when failures end.
    pub(super) fn add(&mut self, sent_ms: u64, reply: Reply, counts: bool) {
        let is_cut_off = matches!(reply, Reply::CutOff { .. });
        if let Some(open) = self.open() {
            open.ms.end = sent_ms;
            open.is_open = if open.is_cut_off { is_cut_off } else { matches!(reply, Reply::Failed { .. }) };
        }
        let (error, is_outage) = match reply {
            Reply::Served { ms } => return self.requests.extend(counts.then_some((sent_ms, Some(ms)))),
            Reply::Excluded => return self.excluded += u64::from(counts),
            Reply::NoClient => return,
            Reply::CutOff { error } => (error, false),
            Reply::Failed { error, is_outage } => (error, is_outage),
        };
        self.requests.extend(counts.then_some((sent_ms, None)));
        if let Some(open) = self.open() {
            open.length += 1;
            open.is_outage |= is_outage;
        } else {
            let ms = sent_ms..sent_ms;
            self.streaks.push(Streak { ms, error, is_outage, is_open: true, is_cut_off, length: 1, checked_length: 0 });
        }
    }

    /// Returns the last failures, if there were any from this time on.
    pub(super) fn failing_since(&self, since_ms: u64) -> Option<&Streak> {
        self.streaks.last().filter(|it| it.is_open || it.ms.end > since_ms)
    }

    /// Returns whether the next request should be one of many, and then counts that as done.
    pub(super) fn takes_confirmation(&mut self) -> bool {
        let due = self.open().filter(|it| !it.is_outage && it.length >= SUSPICIOUS.max(2 * it.checked_length));
        due.map(|streak| streak.checked_length = streak.length).is_some()
    }

    pub(super) fn outages(&self) -> impl Iterator<Item = &Streak> {
        self.streaks.iter().filter(|it| it.is_outage)
    }

    pub(super) fn outage_ms(&self) -> u64 {
        self.outages().map(|it| it.ms.end - it.ms.start).sum()
    }

    fn open(&mut self) -> Option<&mut Streak> {
        self.streaks.last_mut().filter(|it| it.is_open)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the failed requests and the outage of a client that sends one each second: `+` is served, `-` fails, `!`
    /// fails with all others, and `x` is cut off.
    fn check(replies: &str) -> (usize, u64) {
        let mut tally = Tally::default();
        for (second, reply) in (0..).zip(replies.chars()) {
            let reply = match reply {
                '+' => Reply::Served { ms: 1 },
                'x' => Reply::CutOff { error: String::new() },
                _ => Reply::Failed { error: String::new(), is_outage: reply == '!' },
            };
            tally.add(second * 1_000, reply, true);
        }
        (tally.requests.iter().filter(|(_, latency)| latency.is_none()).count(), tally.outage_ms())
    }

    #[test]
    fn only_a_confirmed_streak_is_an_outage_and_then_from_its_start() {
        assert_eq!(check("+--+--!-+"), (6, 4_000));
    }

    #[test]
    fn the_failures_of_a_client_that_is_cut_off_count_but_are_no_outage() {
        assert_eq!(check("+xxx!+"), (4, 1_000));
    }
}
