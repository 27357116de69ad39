//! Finds the assumptions of guarantees that an application does not meet. Pure.

use crate::input::{Operation, WEBHOOKS};
use crate::workload::containers::Version;
use crate::workload::{Kind, Model, Workload};
use record::Assumption;
use std::collections::BTreeMap;
use std::time::Duration;

/// Longest time in which a pod may stop and another start, so that a few of them in turn fit into the bounds.
const MAX_TURNOVER: Duration = Duration::from_secs(30);

/// Returns the broken assumptions. `is_complete` is true if all workloads have their replicas at the end.
pub(super) fn broken(model: &Model, steps: &BTreeMap<u32, Operation>, is_complete: bool) -> Vec<Assumption> {
    let has_kind = |kinds: &[&str]| model.application.all().any(|it| kinds.contains(&it.kind()));
    let is_slow = |it: &Workload| {
        it.start_time() + Duration::from_secs(u64::from(it.pre_stop_seconds()) + u64::from(it.timing.shutdown_seconds))
            > MAX_TURNOVER
    };
    let is_quick = |it: &Workload| {
        it.kind != Kind::Job
            && !is_slow(it)
            && it.later.iter().enumerate().all(|(index, later)| !is_slow(later) && !it.is_broken(Version::Later(index)))
    };
    let deletes_node = steps.values().any(|it| matches!(it, Operation::Delete { path } if path.contains("/v1/nodes/")));
    let is_numbered = (1..).zip(&model.application.nodes).all(|(number, node)| node.name == format!("n{number}"));
    let is_plain = |it: &Workload| {
        it.pod.affinity.iter().all(|it| it.pod_affinity.is_none() && it.pod_anti_affinity.is_none())
            && it.pod.topology_spread_constraints.iter().flatten().all(|it| it.when_unsatisfiable != "DoNotSchedule")
    };
    let (has_hooks, has_jobs) = (model.application.all().any(crate::hooks::is_hook), has_kind(&["Job", "CronJob"]));
    let changes_itself = has_kind(&["HorizontalPodAutoscaler"]) || has_hooks;
    let assumptions = [
        (Assumption::PlainPlacement, model.workloads.iter().all(is_plain)),
        (Assumption::RecordedRequests, steps.is_empty() && !changes_itself),
        (Assumption::QuickPods, is_complete && model.workloads.iter().all(is_quick) && !has_jobs),
        (Assumption::LastingContainers, !has_jobs && !has_hooks && !model.application.runs_code),
        (Assumption::OpenAdmission, !has_kind(&WEBHOOKS)),
        (Assumption::NumberedNodes, is_numbered && !deletes_node),
    ];
    assumptions.into_iter().filter(|(_, is_met)| !is_met).map(|(assumption, _)| assumption).collect()
}
