//! The timing of an application's containers, and the user's expectations. [`crate::input`] reads them from a file.

use crate::outcome::{Drill, Extent, Subject};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Proxies and ingress controllers usually take a second or two to act on a change of an EndpointSlice.
const DEFAULT_ROUTING_LAG_SECONDS: u32 = 2;

/// The settings of the drills, with all names resolved.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Settings {
    /// The timing of workloads that have none of their own.
    pub timing: Timing,
    pub timings: Vec<(Subject, Timing)>,
    /// In the order of the file.
    pub expectations: Vec<Expectation>,
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub calls: Vec<Call>,
    /// The time from a change of an EndpointSlice until requests follow it.
    pub routing_lag_seconds: u32,
    /// True if warnings fail the run.
    pub strict: bool,
    /// The reason for each finding that does not count, by its ID.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub accepted: BTreeMap<String, String>,
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub baseline: Option<Baseline>,
}

/// The part of an earlier report that a run is compared with.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Baseline {
    pub drills: Vec<Drill>,
    /// The extents of all its findings, by their IDs.
    pub findings: BTreeMap<String, BTreeMap<Drill, Extent>>,
    pub placements: BTreeMap<String, String>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            timing: Timing::default(),
            timings: Vec::new(),
            expectations: Vec::new(),
            calls: Vec::new(),
            routing_lag_seconds: DEFAULT_ROUTING_LAG_SECONDS,
            strict: false,
            accepted: BTreeMap::new(),
            baseline: None,
        }
    }
}

impl Settings {
    /// Returns the timing of a workload's containers.
    pub fn timing_of(&self, subject: &Subject) -> Timing {
        let own = self.timings.iter().find(|(target, _)| target == subject);
        own.map_or(self.timing, |(_, timing)| *timing)
    }

    /// Returns the limits for a workload or Service in a drill, such as `node-loss`. Later expectations override
    /// earlier ones.
    pub fn limits(&self, drill: &str, subject: &Subject) -> Limits {
        let mut limits = Limits::default();
        for Expectation { target, drills, limits: set } in &self.expectations {
            let in_drill = drills.is_empty() || drills.iter().any(|other| other == drill);
            if in_drill && target.as_ref().is_none_or(|target| target == subject) {
                limits = Limits {
                    ignore: set.ignore,
                    max_outage_seconds: set.max_outage_seconds.or(limits.max_outage_seconds),
                    max_lost_requests_seconds: set.max_lost_requests_seconds.or(limits.max_lost_requests_seconds),
                    min_ready: set.min_ready.or(limits.min_ready),
                    max_heal_seconds: set.max_heal_seconds.or(limits.max_heal_seconds),
                    max_failed_per_million: set.max_failed_per_million.or(limits.max_failed_per_million),
                    max_latency_ms: set.max_latency_ms.or(limits.max_latency_ms),
                };
            }
        }
        limits
    }
}

/// The times that a container takes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Timing {
    /// From its start until it serves and its probes pass.
    pub start_seconds: u32,
    /// From SIGTERM until it stops serving.
    #[serde(default)]
    pub shutdown_delay_seconds: u32,
    /// From then until it exits.
    pub shutdown_seconds: u32,
    /// True unless the user has set `start_seconds`.
    #[serde(default)]
    pub is_start_assumed: bool,
}

impl Default for Timing {
    fn default() -> Self {
        Self { start_seconds: 5, shutdown_delay_seconds: 0, shutdown_seconds: 1, is_start_assumed: true }
    }
}

/// The requests that the pods of a workload send to a Service, in a scenario.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Call {
    pub from: Subject,
    pub to: Subject,
    /// True if a pod fails its readiness probe while its requests fail.
    pub is_needed: bool,
}

/// Limits that the user has set.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Expectation {
    /// `None` for all workloads and Services.
    pub target: Option<Subject>,
    /// Names of drills; empty for all.
    pub drills: Vec<String>,
    pub limits: Limits,
}

/// The conditions under which a workload or Service passes a drill.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Limits {
    /// True if it passes whatever happens to it.
    pub ignore: bool,
    /// The longest time that a Service may be without ready endpoints. `None` allows no outage.
    pub max_outage_seconds: Option<u32>,
    /// The longest time in which some of a Service's requests may fail. `None` allows as long as an outage may take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_lost_requests_seconds: Option<u32>,
    /// The fewest ready replicas of a workload.
    pub min_ready: Option<u32>,
    /// The longest time until all replicas of a workload are ready again.
    pub max_heal_seconds: Option<u32>,
    /// The largest share of a Service's requests that may fail in a scenario.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_failed_per_million: Option<u32>,
    /// The longest time that 99 % of its successful requests may take.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub max_latency_ms: Option<u32>,
}
