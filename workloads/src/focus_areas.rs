//! Focus areas: the user workloads and faults that concern one part of the product.
//!
//! Most bugs need two user workloads and a fault at once. If these are chosen independently from dozens, they seldom
//! coincide, and every additional workload costs time and can hide a bug by waking a component that has missed some
//! work. A short trial therefore has a focus area, and only occasionally uses a workload or fault from another focus
//! area.
//!
//! **Invariant:** consecutive seeds go through all focus areas (`consecutive_seeds_go_through_all_focus_areas`).

use record::{Config, Kind, UserWorkload};
use std::collections::BTreeSet;

/// The user workloads and faults that concern one part of the product.
#[derive(Debug)]
pub struct FocusArea {
    pub name: &'static str,
    /// True if users keep changing their Deployments, which takes as much time as ten other workloads. Otherwise the
    /// Deployments are small and mostly unchanged.
    pub(crate) has_rollouts: bool,
    /// The workloads that are enabled in every trial of this focus area.
    pub(crate) always: &'static [UserWorkload],
    /// The workloads that are enabled in about half of this focus area's trials.
    pub(crate) often: &'static [UserWorkload],
    /// The kinds of faults that are injected more often than others, in groups.
    faults: &'static [&'static [Kind]],
}

impl FocusArea {
    /// Returns the focus area of a trial, if its scenario has focus areas.
    pub fn of(config: &Config, seed: u64) -> Option<&'static Self> {
        (config.has_focus_areas && config.workloads.is_none()).then(|| Self::of_seed(seed))
    }

    /// Returns whether a workload belongs to some focus area. Other workloads have their own probability in every
    /// trial.
    pub(crate) fn any_has(workload: UserWorkload) -> bool {
        FOCUS_AREAS
            .iter()
            .any(|focus_area| focus_area.always.contains(&workload) || focus_area.often.contains(&workload))
    }

    /// Returns the other workloads of the focus areas that have this one. An idle cluster would only slow it down.
    pub fn companions(workload: UserWorkload) -> Vec<UserWorkload> {
        let areas = FOCUS_AREAS.iter().map(|it| [it.always, it.often].concat());
        let all = areas.filter(|it| it.contains(&workload)).flatten();
        Vec::from_iter(BTreeSet::from_iter(all.filter(|it| ![workload, UserWorkload::IdleCluster].contains(it))))
    }

    fn of_seed(seed: u64) -> &'static Self {
        &FOCUS_AREAS[(seed % FOCUS_AREAS.len() as u64) as usize]
    }

    /// Returns the kinds of faults that are injected more often than others.
    pub fn faults(&self) -> impl Iterator<Item = Kind> {
        self.faults.iter().copied().flatten().copied()
    }
}

const CONTROLLERS: &[Kind] = &[Kind::ApiWrites, Kind::PodsLag, Kind::CacheSkew, Kind::CrashPoint];
const SCHEDULER: &[Kind] = &[Kind::ApiWrites, Kind::PodsLag, Kind::CacheSkew, Kind::SchedulerCrashPoint];
const AGENTS: &[Kind] = &[Kind::NodeKill, Kind::NodePowerLoss, Kind::NodeCrashPoint];
const CONTAINERS: &[Kind] = &[Kind::ContainerCrash, Kind::ContainerRuntime, Kind::ContainerSlow];
const SERVERS: &[Kind] = &[Kind::ApiStale, Kind::ApiLag, Kind::ApiWrites, Kind::PartitionOne];
const WATCHES: &[Kind] = &[Kind::WatchCut, Kind::EventsWithheld, Kind::ApiWatches, Kind::Informers];

/// All focus areas. Their number is prime, so that each focus area also coincides with settings that apply to every nth
/// seed.
static FOCUS_AREAS: [FocusArea; 13] = {
    use UserWorkload::*;
    [
        FocusArea {
            name: "rollouts",
            has_rollouts: true,
            always: &[],
            often: &[Patience, Rescaling, Maintenance, Meddling],
            faults: &[CONTROLLERS, &[Kind::KindLag, Kind::ResponseDrop]],
        },
        FocusArea {
            name: "jobs",
            has_rollouts: false,
            always: &[BatchJobs],
            often: &[Maintenance, Meddling, Autoscaling, Orphans],
            faults: &[CONTROLLERS, &[Kind::WorkloadLag, Kind::NodePowerLoss]],
        },
        FocusArea {
            name: "pods",
            has_rollouts: false,
            always: &[EditedPods, ReusedNames],
            often: &[Configuration, BatchJobs, ScarceResources],
            faults: &[AGENTS, CONTAINERS, &[Kind::ApiWrites, Kind::NodeStatus]],
        },
        FocusArea {
            name: "reads",
            has_rollouts: false,
            always: &[Watchers, ConditionalWrites],
            often: &[PagedLists, ReusedNames, ChangingRights, Quotas],
            faults: &[SERVERS, WATCHES, &[Kind::Kill]],
        },
        FocusArea {
            name: "scheduling",
            has_rollouts: false,
            always: &[Affinities, CrowdedNodes],
            often: &[ChangingNodes, LateNodes, Patience, ScarceResources],
            faults: &[SCHEDULER, &[Kind::KindLag]],
        },
        FocusArea {
            name: "storage",
            has_rollouts: false,
            always: &[StatefulSets, KeptVolumes],
            often: &[Disks, Maintenance, Meddling, ChangingNodes],
            faults: &[CONTROLLERS, AGENTS, &[Kind::WorkloadLag, Kind::NodeVolumes, Kind::NodePartition]],
        },
        FocusArea {
            name: "network",
            has_rollouts: false,
            always: &[NetworkPolicies, ChangingServices],
            often: &[Meddling, Maintenance, ChangingNodes],
            faults: &[
                CONTROLLERS,
                &[Kind::NodeKill, Kind::NodeProxy, Kind::ProxyCrashPoint, Kind::NodeLost, Kind::KindLag],
            ],
        },
        FocusArea {
            name: "deletions",
            has_rollouts: false,
            always: &[OwnedObjects],
            often: &[FullNamespaces, AssortedObjects, Orphans, Quotas, ReusedNames],
            faults: &[CONTROLLERS, &[Kind::ApiStale, Kind::EventsWithheld]],
        },
        FocusArea {
            name: "nodes",
            has_rollouts: false,
            always: &[DaemonSets, ChangingNodes],
            often: &[LateNodes, Meddling, CrowdedNodes],
            faults: &[CONTROLLERS, &[Kind::KindLag, Kind::NodeKill, Kind::Scheduler]],
        },
        FocusArea {
            name: "extensions",
            has_rollouts: false,
            always: &[CustomKinds],
            often: &[CompetingAppliers, Webhooks, AdmissionRules, ChangingRights],
            faults: &[SERVERS, &[Kind::CrashPoint, Kind::CacheSkew]],
        },
        FocusArea {
            name: "evictions",
            has_rollouts: false,
            always: &[Evictions],
            often: &[ReservedNode, Maintenance, AssortedObjects],
            faults: &[CONTROLLERS, &[Kind::ContainerSick, Kind::ApiStale]],
        },
        FocusArea {
            name: "outages",
            has_rollouts: false,
            always: &[],
            often: &[IdleCluster, DaemonSets, Disks, EditedPods, Configuration, MemoryPressure, KeptVolumes],
            faults: &[&[
                Kind::NodeLost,
                Kind::NodePartition,
                Kind::NodePause,
                Kind::NodeDisk,
                Kind::NodeVolumes,
                Kind::NodeKill,
                Kind::ApiWrites,
            ]],
        },
        FocusArea {
            name: "failovers",
            has_rollouts: true,
            always: &[Patience],
            often: &[ReusedNames, Maintenance],
            faults: &[SERVERS, WATCHES, &[Kind::Kill, Kind::Pause, Kind::Election, Kind::ClockFreeze]],
        },
    ]
};

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn consecutive_seeds_go_through_all_focus_areas() {
        for step in [1, 6] {
            let seeds = (100..).step_by(step).take(FOCUS_AREAS.len());
            let names: BTreeSet<&str> = seeds.map(|seed| FocusArea::of_seed(seed).name).collect();
            assert_eq!(names.len(), FOCUS_AREAS.len());
        }
    }
}
