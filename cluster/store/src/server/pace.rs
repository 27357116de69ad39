//! The member's measurements of its disk and its links, from which its timeouts and the place of the leader follow.
//!
//! ```text
//! Ping ─▶ the other member's loop ─▶ Pong ─▶ round trips, their syncs ─┬─▶ the timeouts of Raft and of requests
//! the log task ────────────────────────────▶ own syncs ────────────────┴─▶ health::Judge ─▶ a transfer of leadership
//! ```
//!
//! A ping passes through the loops of both members, so a starved member looks like a distant one.
//!
//! **Invariant:** members that are equally slow keep their leader, and can elect another
//! (`slow_disks_on_all_members_fail_no_write`).

use super::member_loop::{MemberLoop, TICK};
use super::peer::{Connection, Frame, Pong};
use health::{Clock, Judge, Peer, Role, SILENCE, View, of_majority};
use raft::{NONE, NodeId, Stretch};
use rt::time::Instant;
use std::collections::BTreeMap;
use std::time::Duration;

/// Interval between pings: a quarter of the leader's patience.
const PING_INTERVAL: Duration = Duration::from_millis(500);

/// The most that a timeout grows. Clients of a store that is slower than this have given up.
pub(super) const MAX_STRETCH: Duration = Duration::from_secs(10);

/// What a member has measured.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Delays {
    /// The time in which it makes an entry durable.
    pub sync: Duration,
    /// The time in which a majority does.
    pub majority_sync: Duration,
    /// The time in which a majority responds to it.
    pub round_trip: Duration,
    /// The time to add to the timeout of anything that commits: two syncs and round trips of a majority.
    pub stretch: Duration,
}

impl Delays {
    /// Returns the time that a write through this member takes if it leads.
    pub fn total(&self) -> Duration {
        self.sync.max(self.majority_sync) + self.round_trip
    }
}

/// The state of the measurements.
pub(super) struct Pace {
    began: Instant,
    clock: Clock,
    judge: Judge,
    peers: BTreeMap<NodeId, Peer<Pong>>,
    pinged_at: Duration,
    /// The last time at which this member could send to a leader.
    led_at: Duration,
    pub(super) delays: Delays,
}

impl Pace {
    pub(super) fn new() -> Self {
        Self {
            began: Instant::now(),
            clock: Clock::default(),
            judge: Judge::new(Role::STORE),
            peers: BTreeMap::new(),
            pinged_at: Duration::ZERO,
            led_at: Duration::ZERO,
            delays: Delays::default(),
        }
    }

    /// Converts a time to that of the measurements.
    pub(super) fn at(&self, now: Instant) -> Duration {
        self.clock.at(now - self.began)
    }

    /// Returns whether a member that has sent nothing for this long counts as dead.
    pub(super) fn accuses(&self, id: NodeId, silence: Duration) -> bool {
        let round_trip = self.peers.get(&id).map_or(Duration::ZERO, |peer| peer.round_trip.last());
        self.judge.is_punctual() && silence >= SILENCE + round_trip
    }
}

impl MemberLoop {
    pub(super) fn tick_pace(&mut self, now: Instant) {
        let now = self.pace.clock.tick(now - self.pace.began);
        if self.reaches_leader() {
            self.pace.led_at = now;
        }
        if now >= self.pace.pinged_at + PING_INTERVAL {
            self.ping(now);
        }
        let delays = self.measure(now);
        self.pace.delays = delays;
        self.shared.health().delays = delays;
        if self.hand_over_if_late(now, delays.total(), None) {
            self.pace.judge.failed();
        }
    }

    fn ping(&mut self, now: Duration) {
        self.pace.pinged_at = now;
        self.pace.peers.retain(|id, _| self.contacts.members.contains_key(id));
        for id in self.contacts.members.keys() {
            let peer = self.pace.peers.entry(*id).or_default();
            if self.links.connection(*id) != Connection::Old {
                peer.round_trip.begin(now);
                self.links.send(*id, Frame::Ping(now));
            }
        }
    }

    pub(super) fn on_ping(&mut self, from: NodeId, sent: Duration) {
        self.contacts.record_message(from);
        let (report, sync) = (self.pace.judge.report(), self.pace.delays.sync);
        let pong = Pong { sent, report, sync, reaches_leader: self.reaches_leader() };
        self.links.send(from, Frame::Pong(Box::new(pong)));
    }

    pub(super) fn on_pong(&mut self, from: NodeId, pong: Pong, now: Instant) {
        let now = self.pace.at(now);
        // A later time is that of an earlier process.
        if let Some(peer) = self.pace.peers.get_mut(&from).filter(|_| pong.sent <= now) {
            peer.replied(pong, pong.sent, now);
        }
    }

    /// Returns the delays, and sets the timeouts of Raft. Those wait for unfinished syncs, because nothing commits
    /// without them, but not for unanswered pings, which may be those to a dead leader.
    fn measure(&mut self, now: Duration) -> Delays {
        let sync = self.log.delay(now);
        let round_trip = self.of_majority(Duration::ZERO, |peer| Some(peer.round_trip.delay(now)));
        let answered = self.of_majority(Duration::ZERO, |peer| peer.reply(now).map(|_| peer.round_trip.last()));
        let majority_sync = self.of_majority(sync, |peer| Some(peer.reply(now)?.sync)).unwrap_or_default();
        let commit = self.of_majority(sync, |peer| Some(peer.reply(now)?.sync + peer.round_trip.last()));
        let stretch = (2 * commit.unwrap_or_default()).min(MAX_STRETCH);
        let ticks = |time: Duration| time.min(MAX_STRETCH).div_duration_f32(TICK) as u32;
        self.raft.set_stretch(Stretch { message_ticks: answered.map_or(0, ticks), disk_ticks: ticks(stretch) });
        Delays { sync, majority_sync, round_trip: round_trip.unwrap_or_default(), stretch }
    }

    fn of_majority(&self, own: Duration, time: impl Fn(&Peer<Pong>) -> Option<Duration>) -> Option<Duration> {
        let of_voter = |id: &NodeId| if *id == self.id { Some(own) } else { time(self.pace.peers.get(id)?) };
        of_majority(self.raft.voters().iter().filter_map(of_voter), self.raft.voters().len())
    }

    /// Transfers leadership if another member is better, or if `only` is, and returns whether it did.
    pub(super) fn hand_over_if_late(&mut self, now: Duration, delay: Duration, only: Option<NodeId>) -> bool {
        let is_holder = self.raft.leader() == self.id;
        let mut candidates = Vec::new();
        if is_holder && delay >= Role::STORE.late {
            // Proposals wait during a transfer, and a transfer waits until its member has the whole log.
            let peers = self.raft.status().peers.into_iter().filter(|it| it.match_index >= self.recent_commits[0]);
            let ids =
                peers.map(|it| it.id).filter(|id| self.raft.voters().contains(id) && only.is_none_or(|it| it == *id));
            candidates.extend(ids.filter_map(|id| self.pace.peers.get(&id)?.candidate(id, now, |it| Some(it.report))));
        }
        let view = View {
            delay,
            pause: self.pace.clock.pause(),
            is_holder,
            candidates: &candidates,
            servers: self.raft.voters().len(),
        };
        let Some(better) = self.pace.judge.step(now, view).better else { return false };
        mark::sometimes!("a slow leader hands over");
        let (roster, Delays { sync, round_trip, .. }) = (self.shared.roster(), self.pace.delays);
        let name = roster.members.get(&better).map_or("another member", |entry| &entry.address.name);
        tracing::warn!(
            ?sync,
            ?round_trip,
            "this member is late as leader of the store; {name} is quicker, and takes over"
        );
        self.raft.transfer_leadership(better);
        true
    }

    fn reaches_leader(&self) -> bool {
        let leader = self.raft.leader();
        leader == self.id || (leader != NONE && self.links.connection(leader) != Connection::Down)
    }

    /// Returns whether requests should fail instead of waiting for a leader, because other members would do better:
    /// this one hears no majority, or another has had a leader for a while.
    pub(super) fn is_left_out(&self) -> bool {
        let now = self.pace.at(Instant::now());
        let hears_majority = || self.of_majority(now, |peer| peer.reply(now).map(|_| now)).is_some();
        let mut replies = self.pace.peers.values().filter_map(|peer| peer.reply(now));
        let is_led = |pong: &Pong| pong.reaches_leader && pong.sent >= self.pace.led_at + SILENCE;
        !self.reaches_leader() && (!hears_majority() || replies.any(is_led))
    }
}
