//! The families of faults, and the schedule that has one fault of each.

use crate::{App, Faults, SECOND};
use faults::FaultAction::{Disk, Kill, Loss, Partition, Pause, Restart};
use faults::Target::{Controllers, Leader, Members, Node};
use faults::{Cut, DiskFault, Fault, FaultAction, Kind, Ns, Schedule, Trigger};
use std::time::Duration;

/// Timeout of a request to the API: more than two elections of a store.
const API_TIMEOUT: Duration = Duration::from_secs(5);

/// A family of faults.
pub(crate) struct Family {
    pub(crate) name: &'static str,
    /// The app whose pod must be replaced after this fault.
    pub(crate) replaces: App,
    kind: Kind,
    action: fn() -> FaultAction,
    slot: Slot,
    /// Its slot with [`Timeouts::Short`], or `None` if such rounds skip it.
    short_slot: Option<Slot>,
}

/// The time that a fault takes in a round.
#[derive(Clone, Copy)]
struct Slot {
    fault_seconds: u64,
    /// Time from the start of this fault to the start of the next.
    seconds: u64,
}

/// The latest time at which the first fault of a round starts.
const LATEST_START_SECONDS: u64 = 15;

/// Returns a family of server faults. They outlast the slowest normal Lease handover: 15 s plus two polls of 4.4 s.
const fn of_server(name: &'static str, kind: Kind, action: fn() -> FaultAction) -> Family {
    Family {
        name,
        replaces: App::Deleted,
        kind,
        action,
        slot: Slot { fault_seconds: 27, seconds: 45 },
        short_slot: None,
    }
}

/// The id of a fault is its index here, also in saved runs: add families at the end.
pub(crate) const FAMILIES: [Family; 10] = [
    Family {
        name: "node partitioned",
        replaces: App::Evicted,
        kind: Kind::NodePartition,
        action: || Partition { side: Node(App::Evicted.node()), cut: Cut::Symmetric },
        // Outlasts the grace period of 50 s and the pod's toleration.
        slot: Slot { fault_seconds: 80, seconds: 100 },
        short_slot: Some(Slot { fault_seconds: 22, seconds: 30 }),
    },
    of_server("store leader killed", Kind::Kill, || Kill { target: Leader }),
    of_server("store leader paused", Kind::Pause, || Pause { target: Leader }),
    of_server("store leader partitioned", Kind::PartitionOne, || Partition { side: Leader, cut: Cut::Symmetric }),
    Family {
        short_slot: Some(Slot { fault_seconds: 27, seconds: 35 }),
        ..of_server("store leader, 20% loss", Kind::LinkLoss, || Loss { target: Leader, permille: 200 })
    },
    Family {
        short_slot: Some(Slot { fault_seconds: 10, seconds: 18 }),
        ..of_server("controller leader killed", Kind::Kill, || Kill { target: Controllers })
    },
    of_server("controller leader partitioned", Kind::PartitionOne, || Partition {
        side: Controllers,
        cut: Cut::Symmetric,
    }),
    of_server("controller leader, SIGTERM", Kind::Restart, || Restart { target: Controllers }),
    of_server("store leader, disk full", Kind::DiskFull, || Disk { target: Leader, fault: DiskFault::Full }),
    Family {
        slot: Slot { fault_seconds: 5, seconds: 60 },
        ..of_server("all servers killed for 5 s", Kind::Kill, || Kill { target: Members(vec![0, 1, 2]) })
    },
];

/// The timeouts of the clusters, which decide the faults of a round and their lengths.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Timeouts {
    Default,
    /// Leases last 3 s, and a node counts as lost after 10 s. A round has only the faults that show the benefit and the
    /// cost of these settings.
    Short,
}

impl Timeouts {
    /// Returns the faults of a round, for three servers and three nodes.
    pub fn faults(self, round: u32) -> Faults {
        let schedule = self.schedule(round);
        Faults { deletions: deletions(&schedule), schedule, duration_ns: self.duration_ns(), timeout: API_TIMEOUT }
    }

    pub(crate) fn schedule(self, round: u32) -> Schedule {
        // Rounds start at different phases of the nodes' heartbeats, which are up to 10 s apart.
        let mut next_ns = 5 * SECOND + Ns::from(round) * 37 % 100 * SECOND / 10;
        let fault = |(family, id): (&Family, u32)| {
            let Slot { fault_seconds, seconds } = self.slot(family)?;
            let when = Trigger::At(next_ns);
            next_ns += seconds * SECOND;
            Some(Fault { id, kind: family.kind, when, for_ns: fault_seconds * SECOND, what: (family.action)() })
        };
        Schedule { faults: FAMILIES.iter().zip(0..).filter_map(fault).collect() }
    }

    fn duration_ns(self) -> Ns {
        let slots = FAMILIES.iter().filter_map(|family| self.slot(family));
        (LATEST_START_SECONDS + slots.map(|slot| slot.seconds).sum::<u64>()) * SECOND
    }

    fn slot(self, family: &Family) -> Option<Slot> {
        match self {
            Self::Default => Some(family.slot),
            Self::Short => family.short_slot,
        }
    }
}

/// Returns the times at which the pod of [`App::Deleted`] is deleted: a second into each fault of servers, when the
/// fault has certainly taken effect.
fn deletions(schedule: &Schedule) -> Vec<Ns> {
    let deletion = |fault: &Fault| {
        let Trigger::At(at_ns) = fault.when else { return None };
        (FAMILIES.get(fault.id as usize)?.replaces == App::Deleted).then_some(at_ns + SECOND)
    };
    schedule.faults.iter().filter_map(deletion).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn faults_are_apart_and_end_in_time() {
        for timeouts in [Timeouts::Default, Timeouts::Short] {
            for schedule in (0..100).map(|round| timeouts.schedule(round)) {
                let mut next_ns = timeouts.duration_ns();
                for fault in schedule.faults.iter().rev() {
                    let Trigger::At(at_ns) = fault.when else { panic!("{fault:?}") };
                    assert!(at_ns + fault.for_ns + 8 * SECOND <= next_ns, "{fault:?}");
                    assert_eq!(deletions(&schedule).contains(&(at_ns + SECOND)), fault.kind != Kind::NodePartition);
                    next_ns = at_ns;
                }
            }
        }
    }
}
