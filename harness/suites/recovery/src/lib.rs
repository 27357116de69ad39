//! Measures how clusters recover from faults, and compares them. Does no I/O: the crate `real` runs the clusters and
//! the probes.
//!
//! ```text
//! schedule(round) ─▶ a cluster, with probes ─▶ Run { faults, probes } ─▶ Comparison ─▶ table, JSON, chart
//! ```
//!
//! All times are those of the testbed's clock. No measure depends on which system ran.
//!
//! **Invariant:** faults do not overlap, so each outage has one cause (`faults_are_apart_and_end_in_time`).

mod chart;
mod comparison;
mod family;
mod measure;
pub mod slowness;

pub use comparison::Comparison;
pub use family::Timeouts;

use faults::{Injection, Ns, Schedule};
use serde::{Deserialize, Serialize};
use std::time::Duration;

const SECOND: Ns = 1_000_000_000;

/// The faults of a round, and what the probes do meanwhile.
#[derive(Clone, Debug)]
pub struct Faults {
    pub schedule: Schedule,
    pub duration_ns: Ns,
    /// The times at which the pod of [`App::Deleted`] is deleted.
    pub deletions: Vec<Ns>,
    /// Timeout of a request to the API.
    pub timeout: Duration,
}

/// One round on one system, as it is saved.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Run {
    /// Name of the system in reports.
    pub system: String,
    /// The faults of [`Faults::schedule`] that were injected, in order of time.
    #[serde(rename = "strikes")]
    pub injections: Vec<Injection>,
    pub probes: ProbeLog,
}

/// The results of the probes. Each list is in the order in which the responses arrived.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ProbeLog {
    pub writes: Vec<Write>,
    /// Requests to the Service.
    pub requests: Vec<Request>,
    /// Each change of the term of the controllers' Lease: its holder and number of transitions.
    pub leaders: Vec<(Ns, String)>,
    /// Each change of the pods that are ready and not terminating.
    pub pods: Vec<(Ns, Vec<ReadyPod>)>,
    pub ended_ns: Ns,
}

/// One attempt of a probe.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct Request {
    pub sent_ns: Ns,
    /// Time of the successful response; `None` after an error or a timeout.
    pub succeeded_ns: Option<Ns>,
}

/// The creation of an object with a new name.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Write {
    pub name: String,
    /// Index of the API server that got the request.
    pub server: u32,
    pub request: Request,
    /// True if the object is in every server's final listing.
    pub kept: bool,
}

/// A ready pod of the probes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReadyPod {
    pub app: App,
    pub name: String,
}

/// A Deployment of the probes, with one replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum App {
    /// A backend of the Service on the first node, which no fault hits.
    Steady,
    /// The other backend, on the node that is partitioned.
    Evicted,
    /// The pod that is deleted during each fault of a server. It is not a backend.
    Deleted,
}

impl App {
    /// All apps.
    pub const ALL: [App; 3] = [App::Steady, App::Evicted, App::Deleted];

    /// Returns the name of its Deployment.
    pub fn name(self) -> &'static str {
        match self {
            App::Steady => "steady",
            App::Evicted => "evicted",
            App::Deleted => "deleted",
        }
    }

    /// Returns the index of the node on which its pod starts.
    pub const fn node(self) -> u32 {
        match self {
            App::Steady => 0,
            App::Evicted => 1,
            App::Deleted => 2,
        }
    }
}
