//! Random fault schedules, generated from a seed.
//!
//! This is swarm testing: each trial enables a random subset of the fault kinds and chooses a frequency for each,
//! because a kind that is always enabled masks others. Besides faults at random times there are targeted ones, for
//! cases that random faults rarely hit: the leader, a voter that has just voted, or a majority at once.
//!
//! **Invariant:** each kind uses its own random stream, so that editing one kind does not change the others
//! (`leaving_a_kind_out_changes_no_other`).
//! **Invariant:** equal arguments give equal schedules (`the_same_seed_gives_the_same_schedule`).
//! **Invariant:** every fault is healed by `faults_ns` (`schedules_are_sorted_with_unique_ids_and_end_in_time`).

use crate::{Cut, DiskFault, Fault, FaultAction, Kind, Needs, Ns, Schedule, Target, Trigger};
use fnv::FnvHasher;
use rand_xoshiro::Xoshiro256PlusPlus;
use rand_xoshiro::rand_core::{Rng, SeedableRng};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::hash::Hasher;

/// The kinds of faults that may occur in a trial, and their frequencies.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Swarm {
    pub kinds: Vec<Kind>,
    /// Probability that a trial is quiet (enables only a few kinds), in thousandths. Quiet trials exist because
    /// frequent faults hide problems that only show when a single fault lasts.
    pub quiet_permille: u32,
    /// Probability that a trial enables a kind, in thousandths.
    pub on_permille: u32,
    /// Probability that a quiet trial enables a kind, in thousandths.
    pub quiet_on_permille: u32,
    /// Maximum number of injections per enabled kind; the minimum is 1. A targeted sequence of several faults counts as
    /// one injection.
    pub most: u32,
    /// Per-kind overrides of the probability of being enabled, in thousandths. They apply to quiet trials too.
    pub own_permille: BTreeMap<Kind, u32>,
}

impl Default for Swarm {
    /// Enables half of the kinds, each up to four times. Faults are then active for about half of the time, and a
    /// cluster that recovers in seconds still serves most requests. A quiet trial enables one or two kinds.
    ///
    /// Some kinds have their own probability:
    /// - Most trials that have nodes lose one, because the recovery takes most of a trial.
    /// - Most also kill node agents, because a kill can hardly be checked if another fault hits the same node.
    /// - Half of the trials fail writes, and half delay events for pods or another kind. That includes quiet trials, in
    ///   which no new leader masks the old one's mistakes.
    /// - Restores are rare, because many guarantees cannot be checked across one.
    fn default() -> Self {
        Self {
            kinds: Kind::of_store().collect(),
            quiet_permille: 250,
            on_permille: 520,
            quiet_on_permille: 70,
            most: 4,
            own_permille: BTreeMap::from([
                (Kind::NodeLost, 850),
                (Kind::NodeKill, 700),
                (Kind::ApiWrites, 500),
                (Kind::PodsLag, 500),
                (Kind::KindLag, 500),
                (Kind::Restore, 150),
            ]),
        }
    }
}

impl Swarm {
    /// Disables whole families of kinds, chosen by the seed. The store faults form one family, and the other kinds are
    /// grouped by scope. With every family in a short trial, pods would rarely run, and faults would hit empty nodes.
    #[must_use]
    pub fn narrowed(mut self, seed: u64) -> Self {
        self.kinds.retain(|kind| {
            let (family, permille) = match kind.row().needs {
                Needs::Members => ("family of the store".to_owned(), STORE_FAMILY_PERMILLE),
                Needs::Nodes | Needs::Cloud => (format!("family {:?}", kind.row().scope), FAMILY_PERMILLE),
            };
            stream_seed(seed, &family) % 1000 < permille
        });
        self
    }

    /// Makes these kinds likely, also in quiet trials, and makes more trials quiet, so that other kinds mask them less
    /// often.
    #[must_use]
    pub fn favouring(mut self, kinds: impl IntoIterator<Item = Kind>) -> Self {
        self.own_permille = kinds.into_iter().map(|kind| (kind, FAVOURED_PERMILLE)).collect();
        self.kinds.retain(|kind| !self.own_permille.contains_key(kind));
        self.kinds.extend(self.own_permille.keys());
        Self { quiet_permille: FAVOURING_QUIET_PERMILLE, ..self }
    }

    /// Returns the probability that a trial with this number of members enables `kind`. With an even number of members,
    /// quiet trials favour partitions in which the two halves stay connected through one member.
    fn on_permille(&self, kind: Kind, quiet: bool, members: u32) -> u32 {
        if let Some(own) = self.own_permille.get(&kind) {
            return *own;
        }
        match (quiet, kind) {
            (false, _) => self.on_permille,
            (true, Kind::PartitionBridge) if members.is_multiple_of(2) => EVEN_BRIDGE_PERMILLE,
            (true, _) => self.quiet_on_permille,
        }
    }
}

/// The numbers of hosts that faults can target.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Hosts {
    /// Store members, which also run the control plane.
    pub members: u32,
    /// Hosts that run clients.
    pub client_hosts: u32,
    /// Hosts that run pods.
    pub nodes: u32,
    /// Zones that the nodes are spread over: node `n` is in zone `n % zones`.
    pub zones: u32,
}

/// Generates the faults of a trial with these hosts, all healed by `faults_ns`. This is a pure function.
///
/// A fault that waits for a mark can trigger late. The caller must skip it if it would outlast `faults_ns`.
pub fn draw(swarm: &Swarm, seed: u64, hosts: Hosts, faults_ns: Ns) -> Schedule {
    let mut faults = Vec::new();
    let Hosts { members, .. } = hosts;
    let quiet_permille = if members.is_multiple_of(2) { EVEN_QUIET_PERMILLE } else { swarm.quiet_permille };
    let quiet = stream_seed(seed, "quiet") % 1000 < u64::from(quiet_permille);
    for &kind in &swarm.kinds {
        let mut draw = Draw::new(kind, seed, hosts, faults_ns);
        if draw.chance(swarm.on_permille(kind, quiet, members)) {
            let attacks = draw.between(1, u64::from(swarm.most.max(1)));
            (0..attacks).for_each(|_| draw.attack());
        }
        faults.append(&mut draw.faults);
    }
    faults.sort_by_key(|fault| (fault.when.earliest(), fault.id));
    Schedule { faults }
}

pub(crate) const MS: Ns = 1_000_000;
pub(crate) const SECOND: Ns = 1_000_000_000;

/// Share of quiet trials among those with an even number of members, in thousandths. It is high because even cluster
/// sizes are tested mainly for their quiet trials.
const EVEN_QUIET_PERMILLE: u32 = 600;
/// Share of those quiet trials that enable bridge partitions, in thousandths.
const EVEN_BRIDGE_PERMILLE: u32 = 800;

/// Probability that a narrowed swarm keeps a family of kinds, in thousandths. The store's family is kept less often,
/// because its faults stop everything else and it has its own scenarios.
const FAMILY_PERMILLE: u64 = 600;
const STORE_FAMILY_PERMILLE: u64 = 400;

/// Probability that a trial enables a favoured kind, and that such a trial is quiet, in thousandths.
const FAVOURED_PERMILLE: u32 = 420;
const FAVOURING_QUIET_PERMILLE: u32 = 650;

/// Ids of a kind's faults start at `kind * IDS_PER_KIND`, so that they do not depend on the faults of other kinds.
const IDS_PER_KIND: u32 = 1000;

/// Earliest time of a fault. Before it, the cluster elects its first leader and serves its first operations.
pub(crate) const EARLIEST_FAULT_NS: Ns = 2 * SECOND;

/// Mark emitted by a member that has just granted its vote and must persist it across any failure.
const VOTE: &str = "vote granted";

/// Marks in product code at which it is useful to kill or disconnect a process: it has just sent, or is about to send,
/// a message that depends on durable state.
pub const MOMENTS: [&str; 5] =
    [VOTE, "proposal forwarded", "lease checkpoint", "snapshot installed", "log conflict truncated"];

/// The random generator for the faults of one kind.
pub(crate) struct Draw {
    random: Xoshiro256PlusPlus,
    pub(crate) kind: Kind,
    pub(crate) hosts: Hosts,
    pub(crate) faults_ns: Ns,
    pub(crate) faults: Vec<Fault>,
}

impl Draw {
    pub(crate) fn new(kind: Kind, seed: u64, hosts: Hosts, faults_ns: Ns) -> Self {
        let random = Xoshiro256PlusPlus::seed_from_u64(stream_seed(seed, kind.name()));
        Self { random, kind, hosts, faults_ns, faults: Vec::new() }
    }

    /// Adds one injection of this kind, or none if the trial has no hosts for it.
    fn attack(&mut self) {
        let row = self.kind.row();
        if row.needs == Needs::Members || self.hosts.nodes > 0 {
            (row.draw)(self);
        }
    }

    /// Stops a member's process as an operator does.
    pub(crate) fn restart(&mut self) {
        let target = self.one_member();
        let for_ns = self.restart_time();
        self.at_any_time(for_ns, FaultAction::Restart { target });
    }

    pub(crate) fn partition_one(&mut self) {
        let side = self.one_member();
        let for_ns = self.duration();
        // Stale reads from a leader that has lost its followers only show if clients can still reach that leader.
        let cut = if self.chance(500) { Cut::Peers } else { Cut::Symmetric };
        self.at_any_time(for_ns, FaultAction::Partition { side, cut });
    }

    pub(crate) fn partition_minority(&mut self) {
        let most = (self.hosts.members.max(1) - 1) / 2;
        let side = if most >= 2 && self.chance(700) {
            let size = self.between(2, u64::from(most)) as u32;
            self.some_members(size)
        } else {
            self.client()
        };
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::Partition { side, cut: Cut::Symmetric });
    }

    pub(crate) fn partition_majority(&mut self) {
        let size = self.between(u64::from(self.majority()), u64::from(self.hosts.members)) as u32;
        let side = self.some_members(size);
        let for_ns = self.outage();
        self.at_any_time(for_ns, FaultAction::Partition { side, cut: Cut::Symmetric });
    }

    /// Adds a one-way partition. A leader that can send but not receive keeps its followers from electing another. One
    /// that can receive but not send still considers itself leader. Both problems take time to appear, so some
    /// partitions last longer than the store's recovery bound.
    pub(crate) fn partition_one_way(&mut self) {
        let cut = if self.chance(500) { Cut::Inbound } else { Cut::Outbound };
        let (side, for_ns) = if self.chance(400) {
            (Target::Leader, self.between(25 * SECOND, 40 * SECOND))
        } else {
            (self.one_member(), self.duration())
        };
        self.at_any_time(for_ns, FaultAction::Partition { side, cut });
    }

    /// Adds a partition in which one member bridges the two sides. If the leader reaches only that member, and the two
    /// are not a majority, the leader must step down. Like the problems of one-way partitions, this takes time to
    /// appear.
    pub(crate) fn partition_bridge(&mut self) {
        let (side, cut) =
            if self.chance(400) { (Target::Leader, Cut::Thread) } else { (self.one_member(), Cut::Bridge) };
        let for_ns = if self.chance(350) { self.between(22 * SECOND, 32 * SECOND) } else { self.duration() };
        self.at_any_time(for_ns, FaultAction::Partition { side, cut });
    }

    pub(crate) fn partition_between(&mut self) {
        let for_ns = self.duration();
        self.at_any_time(
            for_ns,
            FaultAction::Partition { side: Target::Member(0), cut: Cut::Between(Target::Member(1)) },
        );
    }

    pub(crate) fn link_loss(&mut self) {
        let target = self.member_or_client();
        // From minor loss to a link on which TCP almost stalls.
        let permille = self.between(20, 500) as u32;
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::Loss { target, permille });
    }

    pub(crate) fn link_delay(&mut self) {
        let target = self.member_or_client();
        // Most delays resemble long-distance links; some come close to an election timeout.
        let delay_ns = if self.chance(700) { self.between(MS, 60 * MS) } else { self.between(60 * MS, 800 * MS) };
        let jitter_ns = self.between(0, delay_ns);
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::Delay { target, delay_ns, jitter_ns });
    }

    pub(crate) fn link_rate(&mut self) {
        let target = self.member_or_client();
        let for_ns = self.duration();
        let what = self.rate(target);
        self.at_any_time(for_ns, what);
    }

    pub(crate) fn link_hold(&mut self) {
        let target = self.member_or_client();
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::Hold { target });
    }

    pub(crate) fn kill(&mut self) {
        match self.between(0, 9) {
            0..=3 => self.kill_after_vote(),
            4..=5 => {
                let target = self.one_member();
                self.restart_loop(&target, 12);
            }
            6..=7 => {
                let for_ns = self.restart_time();
                self.at_any_time(for_ns, FaultAction::Kill { target: Target::Leader });
            }
            _ => {
                let target = if self.chance(300) { self.several_members() } else { self.one_member() };
                let for_ns = self.restart_time();
                self.at_any_time(for_ns, FaultAction::Kill { target });
            }
        }
    }

    /// Kills the leader, and then a voter as soon as it votes, alone or with all others. The voters are back before the
    /// election is over, so they must have their votes on disk. A second voter may be killed in the same way.
    fn kill_after_vote(&mut self) {
        // The leader either returns before the election as another voter, or stays down until long after it.
        let leader_down =
            if self.chance(500) { self.between(50 * MS, 900 * MS) } else { self.between(3 * SECOND, 8 * SECOND) };
        let at = self.time_for(leader_down.max(5 * SECOND));
        if self.chance(800) {
            self.push(Trigger::At(at), leader_down, FaultAction::Kill { target: Target::Leader });
        }
        let mark = if self.chance(800) { VOTE } else { self.pick(&MOMENTS) };
        for _ in 0..self.between(1, 2) {
            let target = self.marked_or_more();
            let delay_ns = if mark == VOTE { self.delay_after_vote() } else { self.delay_after_mark() };
            let for_ns = self.between(2 * MS, 30 * MS);
            self.push(
                Trigger::Marked { from: at, mark: mark.to_owned(), delay_ns },
                for_ns,
                FaultAction::Kill { target },
            );
        }
    }

    /// Adds a power loss. Half of the affected hosts have a slow disk at that moment, so that a write is in progress.
    pub(crate) fn power_loss(&mut self) {
        if self.chance(300) {
            return self.power_loss_after_vote();
        }
        let for_ns = if self.chance(600) { self.between(5 * MS, 300 * MS) } else { self.restart_time() };
        if self.chance(300) {
            let target = self.marked_or_more();
            let (from, delay_ns) = (self.time_for(for_ns), self.delay_after_mark());
            let when = Trigger::Marked { from, mark: self.pick(&MOMENTS).to_owned(), delay_ns };
            return self.push(when, for_ns, FaultAction::PowerLoss { target });
        }
        let target = match self.between(0, 9) {
            0..=3 => self.all_members(),
            4..=5 => self.several_members(),
            _ => self.one_member(),
        };
        let slow_ns = self.between(50 * MS, SECOND);
        let at = self.time_for(slow_ns + for_ns);
        if self.chance(500) {
            let fault = DiskFault::Slow(self.between(10, 200) as u32);
            let slow = FaultAction::Disk { target: target.clone(), fault };
            self.push_as_kind(Kind::DiskStall, Trigger::At(at), slow_ns + for_ns, slow);
        }
        self.push(Trigger::At(at + slow_ns), for_ns, FaultAction::PowerLoss { target });
    }

    /// Cuts the leader's power briefly, then cuts all members' power as soon as a successor has a vote, possibly on
    /// slow disks. Voters must still remember their votes if a member then campaigns in the same term.
    fn power_loss_after_vote(&mut self) {
        let at = self.time_for(5 * SECOND);
        let leader_off = self.between(50 * MS, 900 * MS);
        self.push(Trigger::At(at), leader_off, FaultAction::PowerLoss { target: Target::Leader });
        if self.chance(500) {
            let fault = DiskFault::Slow(self.between(3, 30) as u32);
            let disks = FaultAction::Disk { target: self.all_members(), fault };
            self.push_as_kind(Kind::DiskStall, Trigger::At(at), 4 * SECOND, disks);
        }
        let delay_ns = self.delay_after_vote();
        let for_ns = self.between(5 * MS, 100 * MS);
        let when = Trigger::Marked { from: at, mark: VOTE.to_owned(), delay_ns };
        self.push(when, for_ns, FaultAction::PowerLoss { target: self.all_members() });
    }

    pub(crate) fn pause(&mut self) {
        let (target, for_ns) = match self.between(0, 9) {
            // Longer than an election, so that the process resumes as a stale leader.
            0..=4 => (Target::Leader, self.between(2500 * MS, 8 * SECOND)),
            5 => (Target::Leader, self.between(12 * SECOND, 25 * SECOND)),
            6 => (self.several_members(), self.between(200 * MS, 3 * SECOND)),
            _ => (self.one_member(), self.duration()),
        };
        self.at_any_time(for_ns, FaultAction::Pause { target });
    }

    pub(crate) fn clock_offset(&mut self) {
        let target = self.one_member();
        let size = self.between(MS, 3600 * SECOND) as i64;
        let offset_ns = if self.chance(500) { size } else { -size };
        // Correct code is unaffected by a clock offset, so the offset can last long.
        let for_ns = if self.chance(500) { self.between(15 * SECOND, 40 * SECOND) } else { self.duration() };
        self.at_any_time(for_ns, FaultAction::ClockOffset { target, offset_ns });
    }

    pub(crate) fn clock_drift(&mut self) {
        let target = self.one_member();
        // Mostly within the drift for which leases are guaranteed. With a larger drift, all other guarantees must still
        // hold.
        let permille = if self.chance(750) { self.between(900, 1100) } else { self.between(300, 3000) } as u32;
        let for_ns = if self.chance(500) { self.between(10 * SECOND, 30 * SECOND) } else { self.duration() };
        self.at_any_time(for_ns, FaultAction::ClockDrift { target, permille });
    }

    pub(crate) fn clock_steps(&mut self) {
        let target = self.one_member();
        let size = self.between(10 * MS, 30 * SECOND) as i64;
        let step_ns = if self.chance(500) { size } else { -size };
        let every_ns = self.between(50 * MS, 2 * SECOND);
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::ClockSteps { target, step_ns, every_ns });
    }

    pub(crate) fn clock_freeze(&mut self) {
        // A leader with a frozen clock does not renew its Lease, and keeps writing alongside its successor.
        if self.hosts.nodes > 0 && self.chance(600) {
            let target = if self.chance(600) { Target::Controllers } else { Target::Scheduler };
            let for_ns = self.between(20 * SECOND, 35 * SECOND);
            return self.at_any_time(for_ns, FaultAction::ClockFreeze { target });
        }
        let target = self.one_member();
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::ClockFreeze { target });
    }

    pub(crate) fn clock_jump(&mut self) {
        let target = self.one_member();
        let ahead_ns = self.jump();
        // The effect is immediate and lasts as long as an election may take.
        self.at_any_time(5 * SECOND, FaultAction::ClockJump { target, ahead_ns });
    }

    pub(crate) fn disk_error(&mut self) {
        let target = self.one_member();
        // Either few errors, so that one interrupts an operation halfway, or so many that no operation can begin.
        let permille = if self.chance(600) { self.between(5, 100) } else { self.between(100, 1000) } as u32;
        let fault = match self.between(0, 9) {
            0..=3 => DiskFault::WriteErrors(permille),
            4..=7 => DiskFault::SyncErrors(permille),
            _ => DiskFault::ReadErrors(permille),
        };
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::Disk { target, fault });
    }

    pub(crate) fn disk_stall(&mut self) {
        let target = self.one_member();
        let (fault, for_ns) = if self.chance(600) {
            (DiskFault::Stall, self.between(200 * MS, 6 * SECOND))
        } else {
            (DiskFault::Slow(self.between(5, 500) as u32), self.duration())
        };
        self.at_any_time(for_ns, FaultAction::Disk { target, fault });
    }

    pub(crate) fn disk_full(&mut self) {
        let target = if self.chance(150) { self.several_members() } else { self.one_member() };
        let for_ns = self.duration();
        self.at_any_time(for_ns, FaultAction::Disk { target, fault: DiskFault::Full });
    }

    // Helpers shared by the fault kinds.

    /// Picks a bandwidth limit, ranging from barely enough for heartbeats to a limit that only affects snapshots. Data
    /// that is queued when the fault ends takes a few more seconds to arrive.
    pub(crate) fn rate(&mut self, target: Target) -> FaultAction {
        let doublings = self.between(0, 5);
        FaultAction::Rate { target, bytes_per_second: (128 << doublings) * 1024 }
    }

    /// Picks the size of a clock jump: longer than a heartbeat interval, an election timeout, or most timeouts.
    pub(crate) fn jump(&mut self) -> Ns {
        if self.chance(700) { self.between(50 * MS, 4 * SECOND) } else { self.between(4 * SECOND, 20 * SECOND) }
    }

    /// Picks a duration. Most faults are short; some outlast every timeout of the store and its clients.
    pub(crate) fn duration(&mut self) -> Ns {
        if self.chance(720) { self.between(200 * MS, 3 * SECOND) } else { self.between(5 * SECOND, 15 * SECOND) }
    }

    /// Picks the duration of a fault that stops all service: long enough for elections, short enough that most
    /// operations succeed.
    pub(crate) fn outage(&mut self) -> Ns {
        if self.chance(800) { self.between(200 * MS, 3 * SECOND) } else { self.between(3 * SECOND, 7 * SECOND) }
    }

    /// Picks the time that a killed process stays down.
    pub(crate) fn restart_time(&mut self) -> Ns {
        match self.between(0, 3) {
            0 => self.between(2 * MS, 30 * MS),
            1 | 2 => self.between(30 * MS, 2 * SECOND),
            _ => self.between(2 * SECOND, 8 * SECOND),
        }
    }

    pub(crate) fn one_member(&mut self) -> Target {
        match self.between(0, 9) {
            0..=3 => Target::Leader,
            4..=5 => Target::Follower,
            _ => Target::Member(self.between(0, u64::from(self.hosts.members.max(1)) - 1) as u32),
        }
    }

    fn client(&mut self) -> Target {
        if self.hosts.client_hosts == 0 {
            return self.one_member();
        }
        Target::Client(self.between(0, u64::from(self.hosts.client_hosts) - 1) as u32)
    }

    fn member_or_client(&mut self) -> Target {
        if self.chance(200) { self.client() } else { self.one_member() }
    }

    /// Picks a majority of the members or more, so that the cluster must recover from their disks.
    fn several_members(&mut self) -> Target {
        let size = self.between(u64::from(self.majority()), u64::from(self.hosts.members)) as u32;
        self.some_members(size)
    }

    pub(crate) fn some_members(&mut self, size: u32) -> Target {
        let mut left: Vec<u32> = (0..self.hosts.members).collect();
        let mut chosen: Vec<u32> = (0..size.min(self.hosts.members)).map(|_| self.take(&mut left)).collect();
        chosen.sort_unstable();
        Target::Members(chosen)
    }

    fn majority(&self) -> u32 {
        self.hosts.members / 2 + 1
    }

    /// Targets the member that emitted the mark, alone or with so many others that no survivor holds its state.
    fn marked_or_more(&mut self) -> Target {
        match self.between(0, 9) {
            0..=4 => Target::Marked,
            5..=7 => self.all_members(),
            _ => self.several_members(),
        }
    }

    pub(crate) fn all_members(&self) -> Target {
        Target::Members((0..self.hosts.members).collect())
    }

    /// Picks the delay from a vote to the fault: mostly long enough that the vote is counted, but too short for any
    /// entry of the new leader to reach a disk.
    fn delay_after_vote(&mut self) -> Ns {
        if self.chance(750) { self.between(MS / 2, 3 * MS / 2) } else { self.between(0, 15 * MS) }
    }

    /// Picks the delay from a mark to the fault: usually about the duration of a message and a disk write, so that the
    /// fault interrupts the work that follows the mark.
    fn delay_after_mark(&mut self) -> Ns {
        if self.chance(600) { self.between(0, 3 * MS) } else { self.between(3 * MS, 20 * MS) }
    }

    /// Picks a start time at which a fault of `for_ns` still ends in time, including the delay after a mark.
    pub(crate) fn time_for(&mut self, for_ns: Ns) -> Ns {
        let latest = self.faults_ns.saturating_sub(for_ns + 50 * MS);
        self.between(EARLIEST_FAULT_NS.min(latest), latest)
    }

    pub(crate) fn at_any_time(&mut self, for_ns: Ns, what: FaultAction) {
        let for_ns = for_ns.min(self.faults_ns / 2);
        let at = self.time_for(for_ns);
        self.push(Trigger::At(at), for_ns, what);
    }

    /// Adds a fault at a random time. Half of these faults last until the end of the fault phase, when no later change
    /// can mask missed work.
    pub(crate) fn at_any_time_or_last(&mut self, for_ns: Ns, what: FaultAction) {
        let for_ns = for_ns.min(self.faults_ns / 2);
        if self.chance(500) {
            self.push(Trigger::At((self.faults_ns - for_ns).saturating_sub(MS)), for_ns, what);
        } else {
            self.at_any_time(for_ns, what);
        }
    }

    pub(crate) fn push(&mut self, when: Trigger, for_ns: Ns, what: FaultAction) {
        self.push_as_kind(self.kind, when, for_ns, what);
    }

    /// Adds a fault that is part of this kind's injection, but is reported as `kind`.
    pub(crate) fn push_as_kind(&mut self, kind: Kind, when: Trigger, for_ns: Ns, what: FaultAction) {
        let room = self.faults_ns.saturating_sub(when.earliest());
        if room == 0 {
            // The fault does not fit into the fault phase.
            return;
        }
        let id = self.next_id();
        self.faults.push(Fault { id, kind, when, for_ns: for_ns.min(room), what });
    }

    pub(crate) fn next_id(&self) -> u32 {
        self.kind as u32 * IDS_PER_KIND + self.faults.len() as u32
    }

    pub(crate) fn chance(&mut self, permille: u32) -> bool {
        self.between(0, 999) < u64::from(permille)
    }

    /// Removes a random element. `from` must not be empty.
    pub(crate) fn take<T>(&mut self, from: &mut Vec<T>) -> T {
        from.remove(self.between(0, from.len() as u64 - 1) as usize)
    }

    fn pick(&mut self, from: &[&'static str]) -> &'static str {
        from[self.between(0, from.len() as u64 - 1) as usize]
    }

    /// Picks a number from `low` to `high`, both inclusive; `low` if `high` is not greater. The modulo bias is at most
    /// range / 2^64.
    pub(crate) fn between(&mut self, low: u64, high: u64) -> u64 {
        let width = u128::from(high.saturating_sub(low)) + 1;
        low + ((u128::from(self.random.next_u64()) * width) >> 64) as u64
    }
}

impl Trigger {
    /// Returns the earliest time at which this trigger can fire.
    pub fn earliest(&self) -> Ns {
        match self {
            Trigger::At(at) => *at,
            Trigger::Marked { from, delay_ns, .. } => from + delay_ns,
            Trigger::Effect { from, .. } => *from,
        }
    }
}

/// Returns the seed of the stream `name` in a trial: FNV-1a over the name, then splitmix64's finalizer, which mixes all
/// bits.
pub(crate) fn stream_seed(seed: u64, name: &str) -> u64 {
    let offset_basis = FnvHasher::default().finish();
    let mut hasher = FnvHasher::with_key(offset_basis ^ seed.wrapping_mul(0x9e37_79b9_7f4a_7c15));
    hasher.write(name.as_bytes());
    let mut hash = hasher.finish();
    hash = (hash ^ (hash >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
    hash = (hash ^ (hash >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
    hash ^ (hash >> 31)
}

#[cfg(test)]
mod tests;
