//! Checks the guarantees of an orchestrator against the history of its objects and of the containers that actually ran.
//!
//! ```text
//! Record -> World { commits: typed objects changed by each revision; events, calls, writes, faults, quiet_ns }
//!        -> a checker for each guarantee -> Verdict
//! ```
//!
//! Objects are taken from the store, revision by revision, and containers from the harness's own observations. The
//! responses that clients received are only used where a guarantee is about clients.
//!
//! The quiet phase of a trial starts when all faults but frozen members are over and users have stopped writing.
//! [`convergence`] is judged by the state at its end.

pub(crate) mod alarms;
pub(crate) mod apiserver;
pub(crate) mod availability;
pub(crate) mod c50_conformance;
pub(crate) mod cloud;
pub(crate) mod controllers;
mod convergence;
mod documents;
mod excerpts;
pub(crate) mod exclusions;
mod facts;
pub(crate) mod failover;
#[cfg(test)]
mod history_builder;
mod knowledge;
pub(crate) mod network;
pub(crate) mod nodes;
mod objects;
pub(crate) mod overload;
mod pod_outages;
mod runs;
pub(crate) mod scheduling;
mod scripts;

pub(crate) mod volumes;
mod workload_facts;
pub(crate) mod workloads;

pub(crate) use objects::{Budget, Commit, Deployment, Lease, NetworkPolicy, Node, Object, Pod, ReplicaSet, Service};
pub use scripts::judge_script;

use crate::Assessment;
use crate::findings::if_assumed;
use crate::log::Log;
use crate::table::{CHECKERS, Checker};
use facts::{PodLife, Timeline};
use faults::Ns;
use record::{Cluster, Exemption, Guarantee, Outage, Record, SAMPLE_NS, TrialKind, Verdict};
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
    /// The histories of all pods, by key and then in order of time.
    pub(crate) lives: Vec<PodLife<'a>>,
    /// The containers that actually ran.
    pub(crate) runs: runs::Runs<'a>,
    pub(crate) exclusions: exclusions::Exclusions,
    /// All changes of fences, in order of revision.
    pub(crate) fences: Vec<facts::FenceCommit<'a>>,
    /// Start of the quiet phase: afterwards no fault is active except frozen members, and users write nothing.
    pub(crate) quiet_ns: Ns,
    /// Members that are frozen until the end, so that nothing is expected of them.
    frozen: BTreeSet<u32>,
}

impl World<'_> {
    /// Calls `read` with the `World` of a trial. Returns `None` for a trial without an orchestrator.
    pub(crate) fn with<T>(record: &Record, log: &Log<'_>, read: impl FnOnce(&World<'_>) -> T) -> Option<T> {
        let cluster = record.config.cluster.as_ref()?;
        let written_ns = user_writes(record).max().unwrap_or(0);
        let exclusions = exclusions::Exclusions::new(record);
        let is_never_quiet = is_never_whole(record, &exclusions) || record.schedule.has_neighbours();
        let healed_ns = if is_never_quiet { record.ended_ns } else { record.last_healed_ns() };
        let quiet_ns = (healed_ns + record.cluster.vantage.backoff_ns()).max(written_ns);
        let commits = &objects::commits(log, SAMPLE_NS + record.slack_ns);
        let timeline = Timeline::new(commits);
        let (lives, fences, frozen) = (facts::pod_lives(&timeline), facts::fences(log), record.frozen_members());
        let mut runs = runs::runs(record);
        if record.schedule.has_neighbours() {
            // The commits leave out a bad neighbour's pods.
            runs.retain(|(uid, _), _| lives.iter().any(|life| life.uid == *uid));
        }
        Some(read(&World { record, cluster, commits, timeline, lives, runs, exclusions, fences, quiet_ns, frozen }))
    }

    /// Returns the longest time until a change in the store is observed.
    pub(crate) fn sample_ns(&self) -> Ns {
        SAMPLE_NS + self.record.slack_ns
    }

    /// Returns whether the system under test promises only a part of a guarantee. [`record::Vantage`] says which part.
    pub(crate) fn is_weaker(&self, guarantee: Guarantee) -> bool {
        matches!(self.record.cluster.vantage.exemption(guarantee), Some(Exemption::Weaker(_)))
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

/// Returns whether faults that never end take more than a minority of the servers, so that there is no quiet phase.
fn is_never_whole(record: &Record, exclusions: &exclusions::Exclusions) -> bool {
    let ended_ns = record.ended_ns;
    let mut lasting = record.injections.iter().filter(|it| it.is_frozen(ended_ns) && exclusions::harms(record, it));
    let mut nodes = 0..record.config.cluster.as_ref().map_or(0, |cluster| cluster.nodes);
    nodes.any(|node| exclusions.stays_cut_off(node))
        || lasting.any(|injection| {
            injection.members.is_empty()
                || !injection.nodes.is_empty()
                || exclusions.excluded_ns((ended_ns - 1, ended_ns)) > 0
        })
}

/// Returns the times of users' writes. Those of the probes go on to the end, and concern only their own objects.
fn user_writes(record: &Record) -> impl Iterator<Item = Ns> {
    let scaled = format!("deployments {}/{}", record::PROBE_NAMESPACE, record::PROBE_DEPLOYMENT);
    record.cluster.writes.iter().filter(move |write| write.object != scaled).map(|write| write.completed_ns)
}

/// Checks a trial against all guarantees of an orchestrator, and measures its outages. Returns nothing for a trial
/// without one.
pub(crate) fn judge(record: &Record, log: &Log<'_>) -> Assessment {
    let assess = |world: &World<'_>| Assessment {
        verdicts: verdicts(world),
        outages: outages(world),
        availability: availability::measure(world),
        ready_replicas: pod_outages::ready_replicas(world),
    };
    World::with(record, log, assess).unwrap_or_default()
}

fn outages(world: &World<'_>) -> Vec<Outage> {
    let (leaders, traffic) =
        (failover::c107_leaders_move::outages(world), failover::c108_traffic_moves::outages(world));
    pod_outages::outages(world).into_iter().chain(leaders).chain(traffic).collect()
}

fn verdicts(world: &World<'_>) -> Vec<Verdict> {
    let (history, has_tests) =
        (world.record.cluster.cloud.as_ref(), world.record.config.kind() == TrialKind::Conformance);
    let vantage = world.record.cluster.vantage;
    // A cloud's load balancers have host names instead of the nodes' addresses, and C95 checks them.
    let applies = |id| history.is_none() || id != Guarantee::C45;
    let verdict = |(id, checker): &(Guarantee, Checker)| match checker {
        Checker::Cluster(check) => applies(*id).then(|| if_assumed(world.record, *id, || check(world))),
        Checker::Tests(check) => has_tests.then(|| if_assumed(world.record, *id, || check(world))),
        Checker::Cloud(checks) => {
            history.map(|it| if_assumed(world.record, *id, || cloud::verdict(*id, checks, world, it)))
        }
        Checker::Store(_) if *id == Guarantee::C2 && !vantage.is_inside() => {
            Some(apiserver::c2_acknowledged_writes::check(world))
        }
        Checker::Store(_)
        | Checker::Operations(_)
        | Checker::Application(_)
        | Checker::Inspection(_)
        | Checker::Scripts => None,
    };
    CHECKERS.iter().filter(|(id, _)| vantage.judges(*id)).filter_map(verdict).collect()
}
