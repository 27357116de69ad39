//! The rule that decides which server has which role. Pure.
//!
//! ```text
//! own measurements ──▶ delay ─┐
//! reports of the others ──────┴─▶ Judge::step ─▶ Verdict: late or not, and the server that is better
//! ```
//!
//! Each server measures its delay in each role, whether it holds the role or not, and gives up only its own roles. A
//! role moves once its holder has been late for the role's patience, and only to a server whose worst recent delay is
//! a fraction of the holder's. Raft and the Leases handle servers that are dead.
//!
//! Some faults show only in the holder, such as controllers that hang, so an idle server can look better than it is.
//! The one backoff covers that: a role returns to a server that has recently failed in it only after a longer time.
//!
//! **Invariant:** from every state of the backoff, a role reaches a healthy server in time, mild faults move nothing,
//! equally sick servers keep their roles, and some server serves the API (`every_state_of_three_servers`).

mod measure;

pub use measure::{Clock, Gauge, Peer, SILENCE, of_majority};

use serde::{Deserialize, Serialize};
use std::time::Duration;

/// Factor by which a server must be quicker than the holder. Equally slow servers differ by less: work may wait for two
/// syncs on one and for none on another, and reports take time.
const ADVANTAGE: u32 = 4;
/// Least time for which a delay is remembered, so that a server which is late in bursts does not look well in between.
const MEMORY: Duration = Duration::from_secs(4);
/// Time in which a role tries all servers of a minority that have failed before, in patiences. It leaves the
/// controllers 24 s of the 60 s in which a new pod must run.
const BACKOFF_PATIENCES: u32 = 6;
/// Time for which a failure counts for the backoff: longer than a role takes to go round all servers.
const FAILURE_TTL: Duration = Duration::from_secs(180);
/// The delay of a server that has just started. Only one whose clock stands still is worse.
const UNMEASURED: Duration = Duration::from_secs(3600);

/// The limits of a role.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Role {
    /// The delay from which a server is late.
    pub late: Duration,
    /// The time for which a holder may be late.
    pub patience: Duration,
}

impl Role {
    /// The leader of the store. It is late if a commit takes longer than a round trip between continents.
    pub const STORE: Self = Self { late: Duration::from_millis(500), patience: Duration::from_secs(2) };
    /// Serving clients, which all servers do. A read may take two such round trips, and may wait for an election.
    pub const API: Self = Self { late: Duration::from_secs(1), patience: Duration::from_secs(3) };
    /// The leader of the controllers or of the scheduler. Its successor must list everything again, and its own
    /// requests may first have to leave an API server.
    pub const LEADER: Self = Self { late: Self::API.late, patience: Self::API.patience.saturating_mul(2) };

    /// Returns the time for which a holder may be late if the better servers have failed too. Each server of a minority
    /// may be sick, so they share the backoff.
    pub fn backoff(self, servers: usize) -> Duration {
        self.patience * BACKOFF_PATIENCES / (servers.saturating_sub(1) / 2).clamp(1, BACKOFF_PATIENCES as usize) as u32
    }
}

/// A server's report on itself in one role.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Report {
    /// Its worst recent delay.
    pub delay: Duration,
    /// Time for which it has been late.
    pub late_for: Duration,
    /// Time since it has failed in the role, if that is recent.
    pub failed_ago: Option<Duration>,
}

/// Another server that responds, and could take a role.
#[derive(Clone, Copy, Debug, Default)]
pub struct Candidate {
    pub id: u64,
    pub report: Report,
    /// Time since the report was asked for.
    pub age: Duration,
}

/// What a server knows about a role at one moment.
#[derive(Clone, Copy, Debug)]
pub struct View<'a> {
    /// The age of its oldest unfinished work, or the time that its last work took.
    pub delay: Duration,
    /// The [pause](Clock::pause) before this moment. It costs no role, but others must not prefer this server.
    pub pause: Duration,
    pub is_holder: bool,
    pub candidates: &'a [Candidate],
    /// Number of all servers, with this one.
    pub servers: usize,
}

/// The decision of a server about one of its roles.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// True if this server has been late for the role's patience, and has not recovered.
    pub is_late: bool,
    /// True if it has just failed in the role, and so has another before. The next holder takes a while to find that it
    /// is late too.
    pub is_relapse: bool,
    /// The server to which a holder gives the role, and to which another server leaves it when it is free.
    pub better: Option<u64>,
    /// True if this server is late, and those that do not respond are enough to work without it.
    pub is_cut_off: bool,
}

/// A server's record of itself in one role. All times are those of a [`Clock`].
#[derive(Clone, Debug)]
pub struct Judge {
    role: Role,
    now: Duration,
    /// The worst delay in the current period of [`MEMORY`], and in the one before.
    worst: [Duration; 2],
    late_for: Duration,
    failed_at: Option<Duration>,
}

impl Judge {
    /// Creates the record of a server that has measured nothing yet, and so is better than no other.
    pub fn new(role: Role) -> Self {
        Self {
            role,
            now: Duration::ZERO,
            worst: [Duration::ZERO, UNMEASURED],
            late_for: Duration::ZERO,
            failed_at: None,
        }
    }

    /// Records the current delay, and decides.
    pub fn step(&mut self, now: Duration, view: View<'_>) -> Verdict {
        self.record(now, view.delay, view.pause);
        let Role { late, patience } = self.role;
        let failed_ago = self.report().failed_ago;
        // Work that is this old has been late for as long. After a handover that did not succeed, the time starts anew.
        let waited = self.late_for.max(view.delay).min(failed_ago.filter(|_| view.is_holder).unwrap_or(Duration::MAX));
        let is_due = view.delay >= late && waited >= patience;
        let backoff = self.role.backoff(view.servers);
        let is_better = |&&Candidate { report: other, age, .. }: &&Candidate| {
            // A fault of all servers is not in older reports, so each is compared with the delay here at its time.
            let waited_then = waited.saturating_sub(age);
            let then = view.delay.min(waited_then);
            let is_quicker = is_due && waited_then > late && other.delay.saturating_mul(ADVANTAGE) <= then;
            if view.is_holder {
                is_quicker && (other.failed_ago.is_none() || waited >= backoff)
            } else {
                is_quicker || (other.delay < late && recency(other.failed_ago) < recency(failed_ago))
            }
        };
        let better = view.candidates.iter().filter(is_better);
        let have_others_failed = view.candidates.iter().any(|it| it.report.failed_ago.is_some());
        Verdict {
            is_late: is_due || self.late_for >= patience,
            is_relapse: have_others_failed && failed_ago.is_some_and(|ago| ago < 3 * patience),
            better: better.min_by_key(|it| (recency(it.report.failed_ago), it.report.delay, it.id)).map(|it| it.id),
            is_cut_off: is_due && 2 * (1 + view.candidates.len()) < view.servers,
        }
    }

    fn record(&mut self, now: Duration, delay: Duration, pause: Duration) {
        if now.as_secs() / MEMORY.as_secs() != self.now.as_secs() / MEMORY.as_secs() {
            self.worst = [Duration::ZERO, self.worst[0]];
        }
        self.worst[0] = self.worst[0].max(delay).max(pause);
        if delay >= self.role.late {
            self.late_for += now.saturating_sub(self.now);
        } else if self.is_punctual() {
            self.late_for = Duration::ZERO;
        }
        self.now = now;
    }

    /// Records that this server has given up the role, or has lost it.
    pub fn failed(&mut self) {
        (self.failed_at, self.late_for) = (Some(self.now), Duration::ZERO);
    }

    /// Forgets the delays so far, because they were spent waiting for an election.
    pub fn forget_delays(&mut self) {
        (self.worst, self.late_for) = ([Duration::ZERO; 2], Duration::ZERO);
    }

    /// Returns whether this server has not been late recently. Otherwise it must take no other for dead, because their
    /// silence may be its own fault.
    pub fn is_punctual(&self) -> bool {
        self.report().delay < self.role.late
    }

    /// Returns the report for the other servers.
    pub fn report(&self) -> Report {
        let failed_ago = self.failed_at.map(|at| self.now.saturating_sub(at)).filter(|ago| *ago < FAILURE_TTL);
        Report { delay: self.worst[0].max(self.worst[1]), late_for: self.late_for, failed_ago }
    }
}

/// Orders failures from none to the latest, so that a role goes round all servers before it returns.
fn recency(failed_ago: Option<Duration>) -> Duration {
    FAILURE_TTL.saturating_sub(failed_ago.unwrap_or(FAILURE_TTL))
}
