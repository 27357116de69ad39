//! Checks the guarantees of an orchestrator against the history of its objects and of the containers that really ran.
//!
//! ```text
//! Record -> World { commits: typed objects changed by each revision; sights, calls, writes, faults, quiet_ns }
//!        -> c8 .. c79 -> Verdict
//! ```
//!
//! Objects are taken from the store, revision by revision, and containers from the harness's own observations. The
//! answers that clients received only count where a guarantee is about clients.
//!
//! The quiet phase of a trial starts when all faults but frozen members are over and users have stopped writing. Most
//! liveness guarantees allow [`CONVERGE_NS`](record::CONVERGE_NS) from then on.

mod budget_specs;
mod c11_deposed_leaders_are_refused;
mod c11b_one_believed_leader;
mod c13_one_pod_per_identity;
mod c14_at_most_one_start;
mod c15_final_phases;
mod c16_one_binding;
mod c17_node_capacity;
mod c18_pods_are_scheduled;
mod c19_replicas_settle;
mod c20_daemons;
mod c20_rolling_updates;
mod c21_rollouts_end;
mod c22_jobs_count_once;
mod c23_starts_of_jobs;
mod c24_one_daemon_per_node;
mod c25_disruption_budgets;
mod c26_attachments;
mod c27_bindings_of_volumes;
mod c28_unique_addresses;
mod c29_living_owners;
mod c30_orphans_are_collected;
mod c31_finalizers_hold;
mod c32_endpoints_converge;
mod c33_taint_rate;
mod c34_tolerations;
mod c35_restarts_change_nothing;
mod c36_deleted_pods_go;
mod c37_ordered_starts;
mod c38_failover;
mod c39_graceful_termination;
mod c40_requests_settle;
mod c41_queues_stay_short;
mod c42_bounded_creations;
mod c43_present_endpoints;
mod c44_network_policies;
mod c45_balancer_addresses;
mod c46_rights;
mod c47_quotas;
mod c48_what_runs;
mod c49_deletions_end;
mod c50_conformance;
mod c51_node_readiness;
mod c52_tokens;
mod c53_ends_of_pods;
mod c54_autoscalers;
mod c55_workloads_progress;
mod c56_data_of_volumes;
mod c57_owners_of_fields;
mod c58_conversions;
mod c59_admitted_objects;
mod c60_definitions;
mod c61_pages;
mod c62_rules_of_services;
mod c63_filters_converge;
mod c64_configuration;
mod c65_files_of_pods;
mod c66_overlooked_work;
mod c67_statuses_of_workloads;
mod c68_statuses_of_pods;
mod c69_order_of_containers;
mod c70_placement;
mod c71_limits_of_jobs;
mod c72_changes_of_objects;
mod c73_answers_to_writes;
mod c74_reads_and_watches;
mod c75_conditional_writes;
mod c76_derived_objects;
mod c77_admission_rules;
mod c78_resizes;
mod c79_memory_pressure;
mod c80_encrypted_secrets;
mod c81_valid_writes;
mod c8_caches_converge;
mod cloud;
mod constraints;
mod documents;
mod excerpts;
mod facts;
#[cfg(test)]
mod history_builder;
mod knowledge;
mod mirrors;
mod objects;
mod places;
mod pod_outages;
mod policies;
mod runs;
mod troubles;
mod twin;
mod workloads;

pub(crate) use objects::{Budget, Commit, Deployment, Lease, NetworkPolicy, Node, Object, Pod, ReplicaSet, Service};
pub use twin::{effective_writes_of, twin_of};

use crate::findings::Findings;
use crate::log::Log;
use facts::{PodLife, Timeline};
use faults::Ns;
use record::{Cluster, Guarantee, Outage, Record, SAMPLE_NS, Verdict};
use std::collections::BTreeSet;

/// A trial of an orchestrator, in the form that its checkers need.
pub(crate) struct World<'a> {
    pub(crate) record: &'a Record,
    pub(crate) cluster: &'a Cluster,
    /// All changes below `/registry/`, in order of revision. A revision that changes several keys gives several
    /// commits.
    pub(crate) commits: &'a [Commit],
    /// The same changes, by key.
    pub(crate) timeline: Timeline<'a>,
    /// The lives of all pods, by key and then in order of time.
    pub(crate) lives: Vec<PodLife<'a>>,
    /// The containers that really ran.
    pub(crate) runs: runs::Runs<'a>,
    pub(crate) troubles: troubles::Troubles,
    /// All changes of fences, in order of revision.
    pub(crate) fences: Vec<facts::FenceCommit<'a>>,
    /// Start of the quiet phase: afterwards no fault is active except frozen members, and users write nothing.
    pub(crate) quiet_ns: Ns,
    /// Members that are frozen until the end, so that nothing is expected of them.
    frozen: BTreeSet<u32>,
}

impl World<'_> {
    /// Calls `read` with the world of a trial. Returns `None` for a trial without an orchestrator.
    pub(crate) fn with<T>(record: &Record, log: &Log<'_>, read: impl FnOnce(&World<'_>) -> T) -> Option<T> {
        let cluster = record.config.cluster.as_ref()?;
        let written_ns = record.cluster.writes.iter().map(|write| write.completed_ns).max().unwrap_or(0);
        let quiet_ns = record.last_healed_ns().max(written_ns);
        let commits = &objects::commits(log, SAMPLE_NS + record.slack_ns);
        let timeline = Timeline::new(commits);
        let (lives, fences, frozen) = (facts::pod_lives(&timeline), facts::fences(log), record.frozen_members());
        let (runs, troubles) = (runs::runs(record), troubles::Troubles::new(record, cluster.nodes));
        Some(read(&World { record, cluster, commits, timeline, lives, runs, troubles, fences, quiet_ns, frozen }))
    }

    /// Returns the longest time until a change in the store is observed.
    pub(crate) fn sample_ns(&self) -> Ns {
        SAMPLE_NS + self.record.slack_ns
    }

    /// Returns whether a node may have acted at this time on changes that a restore has undone.
    pub(crate) fn may_be_undone(&self, at_ns: Ns) -> bool {
        self.record.membership.restores.last().is_some_and(|restore| at_ns <= restore.at_ns + record::CONVERGE_NS)
    }

    /// Returns whether a process, named as in [`record::EndState`], runs on a frozen member. Its state at the end of
    /// the trial means nothing.
    pub(crate) fn is_frozen(&self, process: &str) -> bool {
        let host = process.split('/').next().unwrap_or_default();
        self.frozen.iter().any(|member| *host == format!("s{}", member + 1))
    }
}

/// Guarantees that depend on what users ask for. They are not judged in trials of conformance tests, which do not record that,
/// and which write statuses and bindings themselves.
const EXCUSED_BY_USERS: [Guarantee; 14] = {
    use Guarantee::*;
    [C13, C25, C29, C31, C42, C53, C55, C66, C67, C68, C69, C70, C71, C72]
};

/// Judges a trial by all guarantees of an orchestrator, and measures the outages of its pods. Returns nothing for a trial
/// without one.
pub(crate) fn judge(record: &Record, log: &Log<'_>) -> (Vec<Verdict>, Vec<Outage>) {
    World::with(record, log, |world| (verdicts(world), pod_outages::outages(world))).unwrap_or_default()
}

/// Guarantees that compare only the store's history and the final state, or that allow for restores. The others rely on what
/// clients and nodes saw, which a restore may have undone.
const JUDGED_ACROSS_RESTORES: &[Guarantee] = {
    use Guarantee::*;
    &[C8, C15, C16, C18, C19, C21, C30, C32, C36, C40, C41, C45, C48, C49, C51, C55, C63, C67, C76, C80, C81]
};

/// Judges the record of a restored cluster. Guarantees that cannot be judged there are vacuous.
pub(crate) fn judge_restored(record: &Record, log: &Log<'_>) -> Vec<Verdict> {
    let mut verdicts = World::with(record, log, verdicts).unwrap_or_default();
    for verdict in verdicts.iter_mut().filter(|it| !JUDGED_ACROSS_RESTORES.contains(&it.guarantee)) {
        *verdict = Findings::of(verdict.guarantee).verdict();
    }
    verdicts
}

fn verdicts(world: &World<'_>) -> Vec<Verdict> {
    let checks = [
        c8_caches_converge::check,
        c11_deposed_leaders_are_refused::check,
        c11b_one_believed_leader::check,
        c13_one_pod_per_identity::check,
        c14_at_most_one_start::check,
        c15_final_phases::check,
        c16_one_binding::check,
        c17_node_capacity::check,
        c18_pods_are_scheduled::check,
        c19_replicas_settle::check,
        c20_rolling_updates::check,
        c21_rollouts_end::check,
        c22_jobs_count_once::check,
        c23_starts_of_jobs::check,
        c24_one_daemon_per_node::check,
        c25_disruption_budgets::check,
        c26_attachments::check,
        c27_bindings_of_volumes::check,
        c28_unique_addresses::check,
        c29_living_owners::check,
        c30_orphans_are_collected::check,
        c31_finalizers_hold::check,
        c32_endpoints_converge::check,
        c33_taint_rate::check,
        c34_tolerations::check,
        c35_restarts_change_nothing::check,
        c36_deleted_pods_go::check,
        c37_ordered_starts::check,
        c38_failover::check,
        c39_graceful_termination::check,
        c40_requests_settle::check,
        c41_queues_stay_short::check,
        c42_bounded_creations::check,
        c43_present_endpoints::check,
        c44_network_policies::check,
        c45_balancer_addresses::check,
        c46_rights::check,
        c47_quotas::check,
        c48_what_runs::check,
        c49_deletions_end::check,
        c51_node_readiness::check,
        c52_tokens::check,
        c53_ends_of_pods::check,
        c54_autoscalers::check,
        c55_workloads_progress::check,
        c56_data_of_volumes::check,
        c57_owners_of_fields::check,
        c58_conversions::check,
        c59_admitted_objects::check,
        c60_definitions::check,
        c61_pages::check,
        c62_rules_of_services::check,
        c63_filters_converge::check,
        c64_configuration::check,
        c65_files_of_pods::check,
        c66_overlooked_work::check,
        c67_statuses_of_workloads::check,
        c68_statuses_of_pods::check,
        c69_order_of_containers::check,
        c70_placement::check,
        c71_limits_of_jobs::check,
        c72_changes_of_objects::check,
        c73_answers_to_writes::check,
        c74_reads_and_watches::check,
        c75_conditional_writes::check,
        c76_derived_objects::check,
        c77_admission_rules::check,
        c78_resizes::check,
        c79_memory_pressure::check,
        c80_encrypted_secrets::check,
        c81_valid_writes::check,
    ];
    let verdicts = checks.iter().map(|check| check(world));
    if let Some(history) = &world.record.cluster.cloud {
        return verdicts.filter(|it| cloud::keeps(it.guarantee)).chain(cloud::verdicts(world, history)).collect();
    }
    if world.record.config.tests.is_none() {
        return verdicts.collect();
    }
    let verdicts = verdicts.filter(|verdict| !EXCUSED_BY_USERS.contains(&verdict.guarantee));
    verdicts.chain([c50_conformance::check(world)]).collect()
}
