//! Faults of the members' data directories and of the membership itself.
//!
//! No store survives the loss of a majority's data, so the harness skips such a fault if it could leave the cluster
//! permanently without a majority. Members that are only down, partitioned or lagging do not cause a skip.

use crate::draw::{Draw, MS, SECOND};
use crate::{Cut, FaultAction, Kind, Ns, Target, Trigger};
use serde::{Deserialize, Serialize};

/// The loss or mix-up of a member's data, or an administrator's change of the membership.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub enum MembershipFault {
    /// The member is killed, and starts with an empty directory when the fault ends.
    Wipe,
    /// The member is killed, and starts with one flipped bit in its log when the fault ends. The number selects the
    /// bit.
    LogRot(u32),
    /// Like `LogRot`, but the flipped bit is in the snapshot.
    SnapshotRot(u32),
    /// The member is killed, and starts with an earlier copy of its directory when the fault ends. It keeps its
    /// directory if another member is lagging at that time, because the store is not required to detect the copy then.
    OldCopy,
    /// The member runs with an empty directory, as if its disk were not mounted. When the fault ends it gets its
    /// original directory back, unless it has joined as a new member in the meantime.
    Unmounted,
    /// The member runs with the directory of another cluster that had the same addresses, until the fault ends.
    Foreign,
    /// The administrator requests the member's removal. A removed member restarts with its old directory until the
    /// fault ends, and then with an empty one.
    Remove,
    /// The member is killed, and starts with another peer address when the fault ends.
    Move,
    /// All members are killed, and the target starts a new cluster, which the others join with empty directories.
    Restore {
        /// Restores the newest snapshot of at least this age, or else the oldest. `None` recovers from the target's own
        /// data.
        #[serde(default, skip_serializing_if = "Option::is_none")]
        snapshot_age_ns: Option<Ns>,
        /// Number of other members that run with their old directories until the fault ends.
        #[serde(default)]
        returning: u32,
    },
}

impl MembershipFault {
    /// Returns whether the target is down for as long as the fault lasts.
    pub fn keeps_down(self) -> bool {
        match self {
            Self::Wipe | Self::LogRot(_) | Self::SnapshotRot(_) | Self::OldCopy | Self::Move => true,
            Self::Unmounted | Self::Foreign | Self::Remove | Self::Restore { .. } => false,
        }
    }
}

impl Draw {
    pub(crate) fn disk_wipe(&mut self) {
        self.lose_data(MembershipFault::Wipe);
    }

    pub(crate) fn bit_rot(&mut self) {
        let bit = self.between(0, u64::from(u32::MAX)) as u32;
        let fault = if self.chance(600) { MembershipFault::LogRot(bit) } else { MembershipFault::SnapshotRot(bit) };
        self.lose_data(fault);
    }

    /// Destroys a member's data. Often also arranges that a minority has missed the last writes, and that all other
    /// members that have these writes are down when the member returns. If it voted then, it would elect a leader that
    /// lacks the writes.
    fn lose_data(&mut self, fault: MembershipFault) {
        let for_ns = self.restart_time();
        if self.hosts.members < 3 || self.chance(650) {
            let target = self.one_member();
            return self.change(for_ns, target, fault);
        }
        let members = self.shuffled();
        let (behind, ahead) = members[1..].split_at((members.len() - 1) / 2);
        let (behind_ns, down_ns) = (self.between(SECOND, 5 * SECOND), self.between(3 * SECOND, 6 * SECOND));
        let at = self.time_for(behind_ns + down_ns);
        let kill = |members: &[u32]| FaultAction::Kill { target: Target::Members(members.to_vec()) };
        self.push_as_kind(Kind::Kill, Trigger::At(at), behind_ns, kill(behind));
        self.push_as_kind(Kind::Kill, Trigger::At(at + behind_ns), down_ns, kill(ahead));
        let what = FaultAction::Membership { target: Target::Member(members[0]), fault };
        self.push(Trigger::At(at + behind_ns), for_ns.min(SECOND), what);
    }

    pub(crate) fn wrong_directory(&mut self) {
        let fault = match self.between(0, 2) {
            0 => MembershipFault::OldCopy,
            1 => MembershipFault::Unmounted,
            _ => MembershipFault::Foreign,
        };
        let (for_ns, target) = (self.duration(), self.one_member());
        self.change(for_ns, target, fault);
    }

    /// Asks for the removal of one member, or of several at once, up to all.
    pub(crate) fn member_removal(&mut self) {
        let size = self.between(2, u64::from(self.hosts.members)) as u32;
        let target = if self.chance(500) { self.one_member() } else { self.some_members(size) };
        let for_ns = self.duration();
        self.change(for_ns, target, MembershipFault::Remove);
    }

    pub(crate) fn address_change(&mut self) {
        let (for_ns, target) = (self.restart_time(), self.one_member());
        self.change(for_ns, target, MembershipFault::Move);
    }

    /// Restores a cluster. Sometimes the old members that return cannot reach the new one, so that both clusters serve.
    pub(crate) fn restore(&mut self) {
        let last = u64::from(self.hosts.members.saturating_sub(1));
        let target = Target::Member(self.between(0, last) as u32);
        let snapshot_age_ns = self.chance(600).then(|| self.between(0, 20 * SECOND));
        let returning = self.between(0, last) as u32;
        let for_ns = self.between(SECOND, 12 * SECOND).min(self.faults_ns / 2);
        let at = self.time_for(for_ns);
        if returning > 0 && self.chance(500) {
            let cut = FaultAction::Partition { side: target.clone(), cut: Cut::Peers };
            self.push_as_kind(Kind::PartitionOne, Trigger::At(at), for_ns * 2 / 3, cut);
        }
        let fault = MembershipFault::Restore { snapshot_age_ns, returning };
        self.push(Trigger::At(at), for_ns, FaultAction::Membership { target, fault });
    }

    /// Adds a membership fault. The membership change that follows its start or end takes only milliseconds, so other
    /// faults rarely overlap it by chance. Some membership faults are therefore combined with a leader failure at that
    /// moment.
    fn change(&mut self, for_ns: Ns, target: Target, fault: MembershipFault) {
        let for_ns = for_ns.min(self.faults_ns / 2);
        let at = self.time_for(for_ns);
        self.push(Trigger::At(at), for_ns, FaultAction::Membership { target, fault });
        if self.chance(600) {
            return;
        }
        let delay_ns = if self.chance(600) { self.between(0, 15 * MS) } else { self.between(0, 3 * SECOND) };
        let when = Trigger::At(at + delay_ns + if fault.keeps_down() { for_ns } else { 0 });
        let (kind, what) = if self.chance(500) {
            (Kind::PowerLoss, FaultAction::PowerLoss { target: Target::Leader })
        } else {
            (Kind::PartitionOne, FaultAction::Partition { side: Target::Leader, cut: Cut::Peers })
        };
        let outage_ns = self.outage();
        self.push_as_kind(kind, when, outage_ns, what);
    }
}
