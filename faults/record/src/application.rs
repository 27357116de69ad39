//! A user's application in a trial. The crate `drill` reads its manifests, runs it and measures it.

use crate::{Assumption, Unproven};
use crate::{ClusterEvent, Observation, Record};
use faults::Ns;
use serde::{Deserialize, Serialize};

/// The beginning of [`Broken::expectation`] for a condition that must hold at the end.
pub const EVENTUALLY: &str = "eventually";

/// An application with everything that is needed to run it again. Unless its code runs, it has no value of a Secret, a
/// ConfigMap or an environment variable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Application {
    /// The only [expectation](Broken::expectation) that is judged. Shrinking sets it to keep the same failure.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub focus: Option<String>,
    /// The objects, the settings and the meaning of each change, as JSON.
    pub input: String,
    /// Sentences about the parts of the manifests that are assumed or left out.
    pub assumptions: Vec<String>,
    pub nodes: Vec<Place>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub changes: Vec<TimedChange>,
    /// True if its containers are the functions of a user's test, which only that test's program has.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub runs_code: bool,
}

impl Application {
    /// Returns whether the expectation in focus could fail just because a change is left out.
    pub fn needs_changes(&self) -> bool {
        self.focus.as_ref().is_some_and(|focus| focus.starts_with(EVENTUALLY))
    }
}

/// The name and the zone of a node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Place {
    pub name: String,
    pub zone: String,
}

/// A step that changes the application.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TimedChange {
    /// Number of the step in its file, from 1.
    pub step: u32,
    pub at_ns: Ns,
    /// Length of the range from which a seed draws the time. 0 in the record of a trial.
    pub range_ns: Ns,
    /// Such as `apply`.
    pub verb: String,
    /// The file, object or target, as the user wrote it.
    pub object: String,
    /// The time for which a drained node stays cordoned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub for_ns: Option<Ns>,
}

/// A step as it was carried out. A drain has one for each node.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TakenStep {
    pub verb: String,
    pub object: String,
    pub from_ns: Ns,
    pub until_ns: Ns,
}

/// What happened to an application. Times count from when it was first ready.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApplicationHistory {
    /// Time at which it was first ready, from the start of the simulation; 0 if it never was.
    pub ready_ns: Ns,
    /// Number of workloads, Services, conditions and steps that were judged.
    pub judged: u64,
    pub broken: Vec<Broken>,
    pub measures: Vec<Measure>,
    /// For each workload and Service, its ready replicas or working endpoints after each change.
    pub counts: Vec<(String, Vec<(Ns, u32)>)>,
    /// The assumptions of guarantees that its manifests and steps do not meet.
    #[serde(default)]
    pub breaks: Vec<Assumption>,
    /// The workloads that have not healed, and the Services that no client could call.
    #[serde(default)]
    pub unproven: Vec<Unproven>,
    /// The requests to each Service and Ingress.
    #[serde(default)]
    pub requests: Vec<Requests>,
    #[serde(default)]
    pub steps: Vec<TakenStep>,
    /// What happened to its pods and nodes, in order of time.
    #[serde(default)]
    pub events: Vec<(Ns, String)>,
    /// The operations of a test's workloads, in order of invocation.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub operations: Vec<ClientOperation>,
    /// For each check of a test that could not decide, a sentence that says why.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub undecided: Vec<String>,
}

/// An operation of a client of a test's workload.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ClientOperation {
    pub workload: String,
    pub client: usize,
    pub invoked_ns: Ns,
    pub completed_ns: Ns,
    /// Its input and its outcome.
    pub text: String,
    pub effect: Effected,
    /// True if a failed check names it.
    pub is_blamed: bool,
}

/// Whether an operation has taken effect.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Effected {
    Yes,
    No,
    Unknown,
}

/// The requests of all clients to one Service or Ingress.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Requests {
    /// Such as `Service web`.
    pub name: String,
    pub sent: u64,
    pub failed: u64,
    /// Further requests that failed only because a hollow container stops with its agent.
    #[serde(rename = "excused")]
    pub excluded: u64,
    /// The total time in which all requests of one client failed, for the worst client.
    pub outage_ns: Ns,
    /// The 99th percentile of the successful requests.
    pub latency_ns: Ns,
    /// The time of the last request that has ended, whether it counts or not.
    #[serde(default)]
    pub last_ns: Ns,
    /// In order of time.
    #[serde(default)]
    pub failures: Vec<FailedRequests>,
}

/// A period in which requests failed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct FailedRequests {
    pub from_ns: Ns,
    pub until_ns: Ns,
    /// True if all requests of a client failed.
    pub is_outage: bool,
    /// The clients, and the first error.
    pub text: String,
}

/// An expectation that did not hold.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Broken {
    /// Identifies the expectation across variations of a trial.
    pub expectation: String,
    pub at_ns: Ns,
    pub text: String,
}

/// A duration of which reports show the distribution over seeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Measure {
    /// Such as `Service web: outage`.
    pub name: String,
    pub ns: Ns,
    /// True if the trial ended first.
    pub is_open: bool,
}

impl Record {
    /// Returns the time of the simulation from which reports count.
    pub fn origin_ns(&self) -> Ns {
        self.cluster.application.as_ref().map_or(0, |it| it.ready_ns)
    }

    /// Makes the times that reports show count from [`Self::origin_ns`]. Earlier times become 0, so this must follow
    /// the checkers.
    pub fn count_from_origin(&mut self) {
        let origin_ns = self.origin_ns();
        let mut times = vec![&mut self.healed_ns, &mut self.ended_ns];
        times.extend(self.injections.iter_mut().flat_map(|it| [&mut it.from_ns, &mut it.until_ns]));
        times.extend(self.outages.iter_mut().flat_map(|it| it.until_ns.iter_mut().chain([&mut it.from_ns])));
        times.extend(self.operations.iter_mut().flat_map(|it| [&mut it.invoked_ns, &mut it.completed_ns]));
        times.extend(self.observations.iter_mut().map(observed_ns));
        times.extend(self.membership.restores.iter_mut().map(|it| &mut it.at_ns));
        times.extend(self.panics.iter_mut().map(|it| &mut it.at_ns));
        times.extend(self.verdicts.iter_mut().flat_map(|it| &mut it.violations).map(|it| &mut it.at_ns));
        times.extend(self.cluster.cluster_events.iter_mut().map(happened_ns));
        times.extend(self.cluster.writes.iter_mut().flat_map(|it| [&mut it.invoked_ns, &mut it.completed_ns]));
        times.extend(self.cluster.calls.iter_mut().flat_map(|it| [&mut it.invoked_ns, &mut it.completed_ns]));
        times.extend(self.cluster.probes.iter_mut().flat_map(|it| [&mut it.from_ns, &mut it.until_ns]));
        times.extend(self.cluster.ready_replicas.iter_mut().map(|(at_ns, _)| at_ns));
        for probe in &mut self.cluster.availability {
            times.extend(probe.outages.iter_mut().flat_map(|it| [&mut it.from_ns, &mut it.until_ns]));
            times.extend(probe.excluded.iter_mut().flat_map(|(from_ns, until_ns)| [from_ns, until_ns]));
        }
        times.into_iter().for_each(|ns| *ns = ns.saturating_sub(origin_ns));
    }
}

fn observed_ns(observation: &mut Observation) -> &mut Ns {
    use Observation::*;
    let (Applied { at_ns, .. }
    | State { at_ns, .. }
    | LeaseGranted { at_ns, .. }
    | LeaseGone { at_ns, .. }
    | Leads { at_ns, .. }
    | StepsDown { at_ns, .. }
    | Commits { at_ns, .. }
    | Process { at_ns, .. }) = observation;
    at_ns
}

fn happened_ns(event: &mut ClusterEvent) -> &mut Ns {
    use ClusterEvent::*;
    match event {
        Started(container) | Signalled { container, .. } | Exited { container, .. } => &mut container.at_ns,
        NodeDown { at_ns, .. }
        | Agent { at_ns, .. }
        | Elected { at_ns, .. }
        | Effect { at_ns, .. }
        | InvalidWrite { at_ns, .. }
        | Compacts { at_ns, .. } => at_ns,
    }
}
