//! Habits: what the clients of a trial do besides their usual work. Each trial has a random subset of them, so that one does
//! not hide another.

use crate::random::stream;

/// A habit of the clients of a trial.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Habit {
    /// Pods and Deployments are created again as soon as they are deleted, under the same names.
    ReusedNames,
    /// Deployments are scaled several times within a second.
    Rescaling,
    /// Nodes are labelled and tainted, removed, and registered again.
    ChangingNodes,
    /// Some nodes join the cluster late.
    LateNodes,
    /// Namespaces are deleted while they are full.
    FullNamespaces,
    /// Disruption budgets are edited.
    EditedBudgets,
    /// Clients create objects together with their owners, and lift finalizers late.
    OwnedObjects,
    /// Pods ask for more than the nodes have, and wait for each other.
    CrowdedNodes,
    /// StatefulSets with claims are scaled, updated, broken and deleted, and claims compete for volumes.
    StatefulSets,
    /// The pods of a StatefulSet move between nodes with the disks of a CSI driver.
    Disks,
    /// A DaemonSet is updated and moved between nodes.
    DaemonSets,
    /// Jobs are run, suspended and deleted, and a CronJob starts more.
    BatchJobs,
    /// The target of an autoscaler swings.
    Autoscaling,
    /// Hardly anybody does anything, so that nothing else wakes who forgot something.
    IdleCluster,
    /// Clients of the store use the leases of others.
    SharedLeases,
    /// Clients of the store repeat writes of unknown outcome.
    RepeatedWrites,
    /// Watchers of the store have several watches on one connection.
    SharedConnections,
}

impl Habit {
    /// All habits.
    pub const ALL: [Habit; 17] = [
        Habit::ReusedNames,
        Habit::Rescaling,
        Habit::ChangingNodes,
        Habit::LateNodes,
        Habit::FullNamespaces,
        Habit::EditedBudgets,
        Habit::OwnedObjects,
        Habit::CrowdedNodes,
        Habit::StatefulSets,
        Habit::Disks,
        Habit::DaemonSets,
        Habit::BatchJobs,
        Habit::Autoscaling,
        Habit::IdleCluster,
        Habit::SharedLeases,
        Habit::RepeatedWrites,
        Habit::SharedConnections,
    ];

    /// Returns whether the clients of the trial with this seed have the habit. In an idle cluster, they have no other that
    /// keeps it busy.
    pub fn is_on(self, seed: u64) -> bool {
        let is_busy = !matches!(self, Habit::IdleCluster | Habit::LateNodes | Habit::SharedConnections);
        self.is_drawn(seed) && !(is_busy && Habit::IdleCluster.is_drawn(seed))
    }

    fn is_drawn(self, seed: u64) -> bool {
        stream(seed, self.name(), 0).chance(self.permille())
    }

    /// Returns the name of the habit's random stream.
    fn name(self) -> &'static str {
        match self {
            Habit::ReusedNames => "habit reused names",
            Habit::Rescaling => "habit rescaling",
            Habit::ChangingNodes => "habit changing nodes",
            Habit::LateNodes => "habit late nodes",
            Habit::FullNamespaces => "habit full namespaces",
            Habit::EditedBudgets => "habit edited budgets",
            Habit::OwnedObjects => "habit owned objects",
            Habit::CrowdedNodes => "habit crowded nodes",
            Habit::StatefulSets => "habit stateful sets",
            Habit::Disks => "habit disks",
            Habit::DaemonSets => "habit daemon sets",
            Habit::BatchJobs => "habit batch jobs",
            Habit::Autoscaling => "habit autoscaling",
            Habit::IdleCluster => "habit idle cluster",
            Habit::SharedLeases => "habit shared leases",
            Habit::RepeatedWrites => "habit repeated writes",
            Habit::SharedConnections => "habit shared connections",
        }
    }

    /// Returns the probability of the habit, in thousandths. Those that take room or time from others are rarer.
    fn permille(self) -> u32 {
        match self {
            Habit::ReusedNames | Habit::SharedLeases | Habit::RepeatedWrites | Habit::SharedConnections => 500,
            Habit::Rescaling | Habit::ChangingNodes | Habit::EditedBudgets | Habit::OwnedObjects => 400,
            Habit::FullNamespaces | Habit::LateNodes | Habit::CrowdedNodes => 300,
            Habit::StatefulSets | Habit::DaemonSets | Habit::BatchJobs | Habit::Autoscaling => 300,
            Habit::Disks => 250,
            Habit::IdleCluster => 120,
        }
    }
}

/// Share of nodes that join late in trials with this habit, in thousandths, and the time until they do.
const LATE_PERMILLE: u32 = 400;
const LATE_MS: std::ops::Range<u64> = 2_000..45_000;

/// Returns the time after which a node joins the cluster, in milliseconds.
pub fn node_joins_after_ms(seed: u64, node: u32) -> u64 {
    let mut random = stream(seed, "late node", node);
    let is_late = random.chance(LATE_PERMILLE);
    let late_ms = random.range(LATE_MS);
    if is_late && Habit::LateNodes.is_on(seed) { late_ms } else { 0 }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_habit_is_on_in_some_trials_and_off_in_others() {
        for habit in Habit::ALL {
            let on = (0..400).filter(|seed| habit.is_on(*seed)).count();
            assert!((20..300).contains(&on), "{habit:?}: {on} of 400");
        }
    }

    #[test]
    fn nobody_is_busy_in_an_idle_cluster() {
        let idle = (0..400).filter(|seed| Habit::IdleCluster.is_on(*seed));
        for seed in idle {
            assert!(!Habit::ReusedNames.is_on(seed) && !Habit::CrowdedNodes.is_on(seed));
        }
    }
}
