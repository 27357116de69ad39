//! The cost of trials: an estimate of their time before they run, and counts of their work afterwards.

use crate::machine;
use crate::trial::{self, JudgedTrial};
use record::{Config, Observation, TrialKind};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::time::Duration;

/// CPU seconds for a simulated second in an optimised build, on a core of 2 GHz: of a member of the store, of one
/// operation of its clients, of an orchestrator under the probes, of a node, and of a pod that users keep changing.
const MEMBER_S: f64 = 0.0005;
const OPERATION_S: f64 = 0.0002;
const ORCHESTRATOR_S: f64 = 0.012;
const NODE_S: f64 = 0.0015;
const POD_S: f64 = 0.0015;

/// The same for the orchestrator of a small trial.
const UNPROBED_ORCHESTRATOR_S: f64 = 0.002;

/// CPU seconds of an administrator's trial, whose length is not known in advance.
const ADMINISTRATION_S: f64 = 6.0;

/// Factor by which the development build is slower.
const UNOPTIMISED: f64 = 3.5;

/// Returns the CPU time that a trial takes in this build on a slow core. Single seeds take half to twice as long.
pub fn expected_cpu(config: &Config) -> Duration {
    let store_s = MEMBER_S * f64::from(config.members) + OPERATION_S * f64::from(config.rate);
    let cluster = config.cluster.as_ref();
    let orchestrator_s = if config.has_probes() { ORCHESTRATOR_S } else { UNPROBED_ORCHESTRATOR_S };
    let cluster_s =
        cluster.map_or(0.0, |it| orchestrator_s + NODE_S * f64::from(it.nodes) + POD_S * f64::from(it.pods));
    let build = if machine::is_optimised() { 1.0 } else { UNOPTIMISED };
    let simulated_s = trial::seconds(config.faults_ns.saturating_add(config.calm_ns));
    let is_administered = config.kind() == TrialKind::Operations;
    let optimised_s = if is_administered { ADMINISTRATION_S } else { (store_s + cluster_s) * simulated_s };
    Duration::try_from_secs_f64(optimised_s * build).unwrap_or(Duration::MAX)
}

/// Returns the line with which a run of `trials` on `jobs` workers starts.
pub fn announcement(config: &Config, trials: u64, jobs: usize) -> String {
    let seconds = expected_cpu(config).as_secs_f64() * trials.div_ceil(jobs.max(1) as u64) as f64;
    let count = if trials == 1 { "1 trial".to_owned() } else { format!("{trials} trials") };
    format!("running {count} of {}: about {} on cores of 2 GHz", reports::printable(&config.scenario), rough(seconds))
}

fn rough(seconds: f64) -> String {
    match seconds {
        ..10.0 => format!("{:.0} s", seconds.max(1.0)),
        ..100.0 => format!("{:.0} s", (seconds / 10.0).round() * 10.0),
        ..6000.0 => format!("{:.0} min", seconds / 60.0),
        _ => format!("{:.0} h", seconds / 3600.0),
    }
}

/// The work of a simulation, without that of the checkers. It does not depend on the machine.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Counts {
    /// Revisions of the store.
    pub writes: u64,
    /// The number of each other unit of work, by its name.
    pub work: BTreeMap<String, u64>,
    /// Steps by the name of their task.
    pub steps: BTreeMap<String, u64>,
}

/// Runs a trial with the profiler on, and counts its work. Nothing else may run in this process meanwhile.
pub fn counted(trial: simulated::Trial) -> (JudgedTrial, Counts) {
    let before = allocator::of_ended_threads();
    let judged = trial::judged(simulated::Trial { profile: true, ..trial });
    let after = allocator::of_ended_threads();
    let cost = &judged.cost;
    let steps: BTreeMap<_, _> = cost.profile.iter().map(|(task, cost)| ((*task).to_owned(), cost.polls)).collect();
    let work = [
        ("steps", steps.values().sum()),
        ("messages", cost.network_events),
        ("sent bytes", cost.network_bytes),
        ("parses", cost.json.parses),
        ("parsed bytes", cost.json.parsed_bytes),
        ("encodings", cost.json.encodings),
        ("encoded bytes", cost.json.encoded_bytes),
        ("allocations", after.blocks - before.blocks),
        ("allocated bytes", after.bytes - before.bytes),
    ];
    let work = work.map(|(name, count)| (name.to_owned(), count)).into();
    let writes = judged.record.observations.iter().filter(|it| matches!(it, Observation::Applied { .. })).count();
    (judged, Counts { writes: writes as u64, work, steps })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn times_are_rounded_to_what_an_estimate_is_worth() {
        let all = [0.1, 7.4, 44.0, 96.0, 100.0, 1790.0, 6000.0].map(rough);
        assert_eq!(all, ["1 s", "7 s", "40 s", "100 s", "2 min", "30 min", "2 h"]);
    }

    #[test]
    fn more_nodes_take_longer() {
        let small = simulated::scenario("squall").unwrap();
        let mut large = small.clone();
        large.cluster.as_mut().unwrap().nodes = 100;
        assert!(expected_cpu(&large) > expected_cpu(&small) * 2);
    }

    #[test]
    fn workers_share_the_trials() {
        let config = simulated::scenario("deployments").unwrap();
        let time = |trials, jobs| announcement(&config, trials, jobs).split_once(':').unwrap().1.to_owned();
        assert_eq!(time(1, 8), time(8, 8));
        assert_eq!(time(9, 8), time(2, 1));
        assert_ne!(time(9, 8), time(8, 8));
    }
}
