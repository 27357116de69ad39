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

/// A habit of clients that extend the API. The scenario says how likely these are.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ApiHabit {
    /// Managers apply and patch the same fields.
    CompetingAppliers,
    /// Definitions come, change and go, and a webhook converts their objects.
    CustomKinds,
    /// Admission webhooks come, change and go, and fail.
    Webhooks,
    /// Lists are read slowly, page by page.
    PagedLists,
}

impl ApiHabit {
    /// Returns whether the clients of the trial with this seed have the habit, given its probability in thousandths. An idle
    /// cluster has it only if that is certain.
    pub fn is_on(self, seed: u64, permille: u32) -> bool {
        let name = match self {
            ApiHabit::CompetingAppliers => "habit competing appliers",
            ApiHabit::CustomKinds => "habit custom kinds",
            ApiHabit::Webhooks => "habit webhooks",
            ApiHabit::PagedLists => "habit paged lists",
        };
        permille >= 1000 || (stream(seed, name, 0).chance(permille) && !Habit::IdleCluster.is_on(seed))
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
    fn a_scenario_can_have_a_habit_of_the_api_never_sometimes_or_always() {
        let on = |permille| (0..400).filter(|seed| ApiHabit::Webhooks.is_on(*seed, permille)).count();
        assert_eq!((on(0), on(1000)), (0, 400));
        assert!((25..90).contains(&on(150)), "{} of 400", on(150));
    }

    #[test]
    fn nobody_is_busy_in_an_idle_cluster() {
        let idle = (0..400).filter(|seed| Habit::IdleCluster.is_on(*seed));
        for seed in idle {
            assert!(!Habit::ReusedNames.is_on(seed) && !Habit::CrowdedNodes.is_on(seed));
        }
    }
}
