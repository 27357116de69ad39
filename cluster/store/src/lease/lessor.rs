//! The leader's decisions about when leases expire. Pure: the time is an argument.
//!
//! **Invariant:** no lease is due before its last renewal plus its time to live, nor within that time after a promotion
//! unless a checkpoint says less (`renewed_lease_is_not_due_before_its_time`, C9).
//! **Invariant:** a lease that is not renewed is due at the latest one time to live plus one election timeout after the
//! promotion (`unrenewed_lease_is_due_after_promotion`, C10).

use super::{LeaseChange, LeaseTable};
use crate::command::{Action, Checkpoint};
use rt::time::Instant;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

/// Interval at which the remaining time of a lease is recorded in the log. It limits by how much a change of leaders
/// can prolong an abandoned lease (C10). etcd takes five minutes; a few seconds keep the total near the time to live,
/// and a lease that is renewed more often than this costs nothing.
pub const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(5);
/// Time that a new leader adds to every lease: one election timeout, during which no keep-alive could be served.
pub const PROMOTION_EXTENSION: Duration = Duration::from_secs(2);
/// Delay before an expiry that could not be proposed is due again.
pub const RETRY_AFTER: Duration = Duration::from_millis(500);
/// Maximum number of expiries, and of checkpoints, that are due at once. With ten ticks per second that is 1000 per
/// second, as in etcd, so that a mass expiry leaves room in the log for other requests.
pub const MAX_DUE: usize = 100;

/// Decides, while its member leads, when leases expire and when their remaining time is recorded.
#[derive(Debug, Default)]
pub struct Lessor {
    term: Option<u64>,
    held: BTreeMap<i64, TrackedLease>,
    /// All leases, ordered by [`TrackedLease::next`], except those whose expiry is proposed.
    queue: BTreeSet<(Instant, i64)>,
}

#[derive(Debug)]
struct TrackedLease {
    granted: u64,
    ttl: Duration,
    expiry: Instant,
    checkpoint_at: Instant,
    /// Number of checkpoints proposed and not yet applied. One of them may be older than a later renewal.
    pending_checkpoints: u32,
    /// The expiry is proposed: the lease can no longer be renewed.
    expiring: bool,
}

/// Result of a successful renewal.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Renewal {
    /// Seconds that the lease lives from now on, if this member still leads.
    pub ttl_s: i64,
    /// Raft index of the lease's grant.
    pub granted: u64,
    /// A checkpoint to be cleared through the log before the keep-alive is acknowledged.
    pub clear: Option<Checkpoint>,
}

/// Reason why a lease was not renewed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RenewError {
    /// This member does not lead, or has not yet applied everything that earlier leaders acknowledged.
    NotLeader,
    NotFound,
    /// The expiry is proposed. The outcome is known only when that entry is applied.
    Expiring,
}

impl Lessor {
    /// Creates the lessor of a member that does not lead.
    pub fn new() -> Self {
        Self::default()
    }

    /// Returns the term in which the member leads; its decisions carry this term.
    pub fn term(&self) -> Option<u64> {
        self.term
    }

    /// Starts leading in `term`. Call it once the member has applied its own first entry of that term, so that `table`
    /// contains everything that earlier leaders acknowledged. (Before that, the table could still contain a checkpoint
    /// that an acknowledged keep-alive had cleared.) Every lease gets the time of its checkpoint, or else its whole
    /// time to live, plus an election timeout.
    pub fn promote(&mut self, term: u64, table: &LeaseTable, now: Instant) {
        self.demote();
        self.term = Some(term);
        for (id, lease) in table.iter() {
            let ttl = seconds(lease.ttl_s);
            let left = lease.remaining_ms.map_or(ttl, Duration::from_millis);
            self.hold(id, lease.granted, ttl, now + left + PROMOTION_EXTENSION, now);
        }
    }

    /// Stops leading, and discards all deadlines.
    pub fn demote(&mut self) {
        *self = Self::new();
    }

    /// Tracks a change that an entry made to a lease; `table` is the state after that entry. Call it for every change
    /// while the member leads.
    pub fn applied(&mut self, change: LeaseChange, table: &LeaseTable, now: Instant) {
        if self.term.is_none() {
            return;
        }
        match change {
            LeaseChange::Granted { id } => {
                if let Some(lease) = table.get(id) {
                    let ttl = seconds(lease.ttl_s);
                    self.hold(id, lease.granted, ttl, now + ttl, now);
                }
            }
            LeaseChange::Gone { id } => {
                if let Some(held) = self.held.remove(&id) {
                    self.queue.remove(&(held.next(), id));
                }
            }
            LeaseChange::Checkpointed { id } => {
                let set = table.get(id).is_some_and(|lease| lease.remaining_ms.is_some());
                if let Some(held) = self.held.get_mut(&id).filter(|_| set) {
                    held.pending_checkpoints = held.pending_checkpoints.saturating_sub(1);
                }
            }
        }
    }

    /// Renews a lease: it lives for its whole time to live from `now` on. The first of four steps: see
    /// [`crate::lease`].
    ///
    /// # Errors
    /// See [`RenewError`]; the lease was not renewed.
    pub fn renew(&mut self, id: i64, table: &LeaseTable, now: Instant) -> Result<Renewal, RenewError> {
        if self.term.is_none() {
            return Err(RenewError::NotLeader);
        }
        let held = self.held.get(&id).ok_or(RenewError::NotFound)?;
        if held.expiring {
            return Err(RenewError::Expiring);
        }
        let granted = held.granted;
        let noted = table.get(id).is_some_and(|lease| lease.remaining_ms.is_some());
        let clear = (noted || held.pending_checkpoints > 0).then_some(Checkpoint { id, granted, remaining_ms: None });
        let ttl_s = held.ttl.as_secs().cast_signed();
        self.reschedule(id, |held| {
            held.expiry = held.expiry.max(now + held.ttl);
            held.checkpoint_at = now + CHECKPOINT_INTERVAL;
        });
        Ok(Renewal { ttl_s, granted, clear })
    }

    /// Returns the time that a lease lives without renewal; `None` if it does not exist or its expiry is proposed.
    pub fn remaining(&self, id: i64, now: Instant) -> Option<Duration> {
        self.held.get(&id).filter(|held| !held.expiring).map(|held| held.expiry - now)
    }

    /// Returns the time at which [`Self::due`] next returns something.
    pub fn next_due(&self) -> Option<Instant> {
        self.queue.first().map(|(at, _)| *at)
    }

    /// Returns the commands due by `now`, to be proposed with [`Self::term`]: one for each expiry, and at most one with
    /// all checkpoints. Returns each of them once; the caller reports those that it cannot propose to
    /// [`Self::not_proposed`].
    pub fn due(&mut self, now: Instant) -> Vec<Action> {
        let mut due = Vec::new();
        let mut checkpoints = Vec::new();
        while let Some(&(at, id)) = self.queue.first().filter(|(at, _)| *at <= now) {
            if due.len() == MAX_DUE || checkpoints.len() == MAX_DUE {
                break;
            }
            let Some(held) = self.held.get(&id) else {
                self.queue.remove(&(at, id));
                continue;
            };
            let granted = held.granted;
            if held.expiry <= now {
                due.push(Action::LeaseExpire { id, granted });
                self.reschedule(id, |held| held.expiring = true);
            } else {
                let remaining_ms = Some(u64::try_from((held.expiry - now).as_millis()).unwrap_or(u64::MAX));
                checkpoints.push(Checkpoint { id, granted, remaining_ms });
                self.reschedule(id, |held| {
                    held.pending_checkpoints += 1;
                    held.checkpoint_at = now + CHECKPOINT_INTERVAL;
                });
            }
        }
        if !checkpoints.is_empty() {
            due.push(Action::LeaseCheckpoint(checkpoints));
        }
        due
    }

    /// Reschedules an action of [`Self::due`] that was certainly not proposed.
    pub fn not_proposed(&mut self, action: &Action, now: Instant) {
        match action {
            Action::LeaseExpire { id, .. } => self.reschedule(*id, |held| {
                held.expiring = false;
                held.expiry = now + RETRY_AFTER;
            }),
            Action::LeaseCheckpoint(leases) => {
                for checkpoint in leases {
                    if let Some(held) = self.held.get_mut(&checkpoint.id) {
                        held.pending_checkpoints = held.pending_checkpoints.saturating_sub(1);
                    }
                }
            }
            Action::Put(_)
            | Action::DeleteRange(_)
            | Action::Txn(_)
            | Action::Compact(_)
            | Action::LeaseGrant(_)
            | Action::LeaseRevoke(_)
            | Action::Announce { .. }
            | Action::Roster(_)
            | Action::Reached(_) => {}
        }
    }

    fn hold(&mut self, id: i64, granted: u64, ttl: Duration, expiry: Instant, now: Instant) {
        let checkpoint_at = now + CHECKPOINT_INTERVAL;
        let held = TrackedLease { granted, ttl, expiry, checkpoint_at, pending_checkpoints: 0, expiring: false };
        self.queue.insert((held.next(), id));
        if let Some(earlier) = self.held.insert(id, held) {
            self.queue.remove(&(earlier.next(), id));
        }
    }

    /// Changes a tracked lease and moves it in the queue. A lease whose expiry is proposed is not in the queue.
    fn reschedule(&mut self, id: i64, change: impl FnOnce(&mut TrackedLease)) {
        let Some(held) = self.held.get_mut(&id) else { return };
        self.queue.remove(&(held.next(), id));
        change(held);
        if !held.expiring {
            self.queue.insert((held.next(), id));
        }
    }
}

impl TrackedLease {
    /// Returns the time of the next action for this lease. A checkpoint at or after the expiry is skipped.
    fn next(&self) -> Instant {
        self.expiry.min(self.checkpoint_at)
    }
}

fn seconds(ttl_s: i64) -> Duration {
    Duration::from_secs(ttl_s.unsigned_abs())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::script::Script;
    use expect_test::{Expect, expect};
    use proptest::prelude::*;

    /// A lessor with its table, a clock, and the commands that are proposed but not yet applied.
    struct World {
        script: Script,
        lessor: Lessor,
        start: Instant,
        now: Instant,
        under_way: Vec<Action>,
    }

    impl World {
        fn new() -> Self {
            let start = Instant::now();
            Self { script: Script::new(), lessor: Lessor::new(), start, now: start, under_way: Vec::new() }
        }

        /// Runs one command: `promote 2`, `demote`, `grant 7 10`, `revoke 7`, `renew 7`, `clear 7`; `+1500`: 1500 ms
        /// pass, and due commands are proposed; `apply`: they are applied; `fail`: they could not be proposed.
        fn line(&mut self, line: &str) -> String {
            let id = || line.split(' ').nth(1).unwrap().parse::<i64>().unwrap();
            if let Some(ms) = line.strip_prefix('+') {
                self.now = self.now + Duration::from_millis(ms.parse().unwrap());
                let due = self.lessor.due(self.now);
                let shown: Vec<String> = due.iter().map(show).collect();
                self.under_way.extend(due);
                return shown.join(", ");
            }
            match line.split(' ').next().unwrap() {
                "promote" => {
                    self.script.term = id().unsigned_abs();
                    self.lessor.promote(self.script.term, self.script.state.leases(), self.now);
                    self.under_way.clear();
                }
                "demote" => self.lessor.demote(),
                "renew" => {
                    return match self.lessor.renew(id(), self.script.state.leases(), self.now) {
                        Ok(Renewal { ttl_s, clear, .. }) => {
                            format!("for {ttl_s} s{}", if clear.is_some() { ", to be cleared" } else { "" })
                        }
                        Err(error) => format!("{error:?}"),
                    };
                }
                "apply" => {
                    for action in std::mem::take(&mut self.under_way) {
                        self.apply(action);
                    }
                }
                "fail" => {
                    for action in std::mem::take(&mut self.under_way) {
                        self.lessor.not_proposed(&action, self.now);
                    }
                }
                "grant" => {
                    let ttl_s = line.split(' ').nth(2).unwrap().parse().unwrap();
                    self.apply(Action::LeaseGrant(crate::types::LeaseGrantRequest { id: id(), ttl_s }));
                }
                "revoke" => self.apply(Action::LeaseRevoke(crate::types::LeaseRevokeRequest { id: id() })),
                "clear" => {
                    let granted = self.script.state.leases().get(id()).map_or(0, |lease| lease.granted);
                    self.apply(Action::LeaseCheckpoint(vec![Checkpoint { id: id(), granted, remaining_ms: None }]));
                }
                other => panic!("what is {other}?"),
            }
            String::new()
        }

        fn apply(&mut self, action: Action) {
            let applied = self.script.apply(self.script.term, action);
            for change in applied.leases {
                self.lessor.applied(change, self.script.state.leases(), self.now);
            }
        }
    }

    fn show(action: &Action) -> String {
        match action {
            Action::LeaseExpire { id, .. } => format!("expire {id}"),
            Action::LeaseCheckpoint(leases) => {
                let leases = leases.iter().map(|note| format!("{}:{}", note.id, note.remaining_ms.unwrap()));
                format!("note {}", leases.collect::<Vec<_>>().join(" "))
            }
            other => panic!("{other:?} is not the lessor's business"),
        }
    }

    fn check(lines: &str, expected: Expect) {
        let mut world = World::new();
        let mut out = String::new();
        for line in lines.split(';').map(str::trim) {
            let result = world.line(line);
            let at = (world.now - world.start).as_millis();
            out.push_str(format!("{at} {line}: {result}").trim_end());
            out.push('\n');
        }
        expected.assert_eq(&out);
    }

    #[test]
    fn lease_expires_once_after_its_ttl() {
        check(
            "promote 1; grant 7 3; grant 8 4; +2999; +1; renew 7; +999; +1; +9000; apply; renew 7; +9000",
            expect![[r#"
                0 promote 1:
                0 grant 7 3:
                0 grant 8 4:
                2999 +2999:
                3000 +1: expire 7
                3000 renew 7: Expiring
                3999 +999:
                4000 +1: expire 8
                13000 +9000:
                13000 apply:
                13000 renew 7: NotFound
                22000 +9000:
            "#]],
        );
    }

    #[test]
    fn renewal_resets_the_full_ttl() {
        check(
            "promote 1; grant 7 3; +2000; renew 7; +2999; +1",
            expect![[r#"
                0 promote 1:
                0 grant 7 3:
                2000 +2000:
                2000 renew 7: for 3 s
                4999 +2999:
                5000 +1: expire 7
            "#]],
        );
    }

    #[test]
    fn remaining_ttl_is_checkpointed_and_cleared_by_a_renewal() {
        check(
            "promote 1; grant 7 12; +5000; renew 7; +1000; apply; renew 7; clear 7; renew 7; +5000; apply; +5000; \
             apply; +2000",
            expect![[r#"
                0 promote 1:
                0 grant 7 12:
                5000 +5000: note 7:7000
                5000 renew 7: for 12 s, to be cleared
                6000 +1000:
                6000 apply:
                6000 renew 7: for 12 s, to be cleared
                6000 clear 7:
                6000 renew 7: for 12 s
                11000 +5000: note 7:7000
                11000 apply:
                16000 +5000: note 7:2000
                16000 apply:
                18000 +2000: expire 7
            "#]],
        );
    }

    #[test]
    fn new_leader_resumes_from_the_checkpoint_plus_an_election_timeout() {
        check(
            "promote 1; grant 7 12; grant 8 12; +5000; apply; renew 8; clear 8; +4000; demote; +1000; promote 2; \
             +8999; +1; +4999; +1",
            expect![[r#"
                0 promote 1:
                0 grant 7 12:
                0 grant 8 12:
                5000 +5000: note 7:7000 8:7000
                5000 apply:
                5000 renew 8: for 12 s, to be cleared
                5000 clear 8:
                9000 +4000:
                9000 demote:
                10000 +1000:
                10000 promote 2:
                18999 +8999: note 7:1 8:5001
                19000 +1: expire 7
                23999 +4999: note 8:1
                24000 +1: expire 8
            "#]],
        );
    }

    #[test]
    fn follower_makes_no_lease_decisions() {
        check(
            "grant 7 3; +9000; renew 7; promote 1; demote; +9000; renew 7",
            expect![[r#"
                0 grant 7 3:
                9000 +9000:
                9000 renew 7: NotLeader
                9000 promote 1:
                9000 demote:
                18000 +9000:
                18000 renew 7: NotLeader
            "#]],
        );
    }

    #[test]
    fn failed_proposal_is_due_again() {
        check(
            "promote 1; grant 7 3; +3000; fail; +499; renew 7; +2999; +1; fail; +500; apply; +9000",
            expect![[r#"
                0 promote 1:
                0 grant 7 3:
                3000 +3000: expire 7
                3000 fail:
                3499 +499:
                3499 renew 7: for 3 s
                6498 +2999:
                6499 +1: expire 7
                6499 fail:
                6999 +500: expire 7
                6999 apply:
                15999 +9000:
            "#]],
        );
    }

    #[test]
    fn mass_expiry_is_rate_limited() {
        let mut world = World::new();
        world.line("promote 1");
        for id in 1..=250 {
            world.line(&format!("grant {id} 3"));
        }
        assert_eq!(world.line("+2999"), "");
        world.now = world.now + Duration::from_millis(1);
        let batches: Vec<usize> = (0..4).map(|_| world.lessor.due(world.now).len()).collect();
        assert_eq!(batches, [100, 100, 50, 0]);
    }

    #[derive(Clone, Debug)]
    enum Step {
        Line(&'static str),
        Wait(u64),
        Renew,
    }

    fn steps() -> impl Strategy<Value = Vec<Step>> {
        let lines = ["promote 2", "promote 3", "demote", "apply", "apply", "fail"];
        let step = prop_oneof![
            2 => (0..6_usize).prop_map(move |line| Step::Line(lines[line])),
            4 => (0..4000_u64).prop_map(Step::Wait),
            3 => Just(Step::Renew),
        ];
        prop::collection::vec(step, 0..60)
    }

    proptest! {
        /// The holder measures its time to live from every renewal that could have been acknowledged.
        #[test]
        fn renewed_lease_is_not_due_before_its_time(steps in steps()) {
            let mut world = World::new();
            world.line("promote 1");
            world.line("grant 7 9");
            let mut promised = world.now + Duration::from_secs(9);
            for step in steps {
                match step {
                    Step::Line(line) => drop(world.line(line)),
                    Step::Wait(ms) => {
                        if world.line(&format!("+{ms}")).contains("expire") {
                            prop_assert!(world.now >= promised, "due too soon by {:?}", promised - world.now);
                        }
                    }
                    Step::Renew => {
                        let renewed = world.line("renew 7");
                        if !renewed.starts_with("for") {
                            continue;
                        }
                        if renewed.contains("cleared") {
                            // Commands already proposed come before it in the log.
                            world.line("apply");
                            world.line("clear 7");
                        }
                        if world.script.state.leases().get(7).is_some() {
                            promised = world.now + Duration::from_secs(9);
                        }
                    }
                }
            }
        }

        #[test]
        fn unrenewed_lease_is_due_after_promotion(steps in steps(), ttl in 2..30_u64) {
            let mut world = World::new();
            world.line("promote 1");
            world.line(&format!("grant 7 {ttl}"));
            for step in steps {
                match step {
                    Step::Line(line) => drop(world.line(line)),
                    Step::Wait(ms) => drop(world.line(&format!("+{ms}"))),
                    Step::Renew => drop(world.line("renew 7")),
                }
            }
            world.line("promote 9");
            let latest = world.now + Duration::from_secs(ttl) + PROMOTION_EXTENSION;
            while world.script.state.leases().get(7).is_some() {
                prop_assert!(world.now <= latest);
                world.line("+100");
                world.line("apply");
                prop_assert_eq!(world.lessor.next_due().is_some(), world.script.state.leases().get(7).is_some());
            }
            prop_assert_eq!(world.lessor.held.len() + world.lessor.queue.len(), 0);
        }
    }
}
