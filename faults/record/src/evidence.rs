//! The evidence that a cluster works at the end of a trial, and the lack of it.

use crate::Ns;
use serde::{Deserialize, Serialize};

/// The result of inspecting one process.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inspection {
    pub role: Inspected,
    /// Number of the server or node, from 0.
    pub number: u32,
    /// True if a fault is still on its host. Such hosts are inspected only if their role has no other.
    pub is_touched: bool,
    pub took_ns: Ns,
    /// Continues the name of the host. `None` if it has passed.
    pub problem: Option<String>,
}

/// The role of an inspected process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Inspected {
    Server,
    Node,
}

impl Inspected {
    pub const ALL: [Self; 2] = [Self::Server, Self::Node];

    /// Returns the [`Unproven::subject`] of all its processes.
    pub fn name(self) -> &'static str {
        match self {
            Self::Server => "servers",
            Self::Node => "nodes",
        }
    }
}

/// The [`Unproven::subject`] of the nodes that are not ready at rest.
pub const UNREADY_NODES: &str = "unready nodes";

/// The [`Unproven::subject`] of work for which a trial does not wait.
pub const PENDING_WORK: &str = "pending work";

/// Something of which nothing shows that it works at the end, although it has broken no guarantee.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Unproven {
    /// The name of a probe, a role, a workload or a Service, as a scenario's `accept` has it.
    pub subject: String,
    pub obstacle: String,
    pub cause: UnprovenCause,
}

/// The reason why evidence is missing.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum UnprovenCause {
    /// A fault that never ends explains it.
    LastingFault,
    /// The application's manifests or steps explain it.
    Application,
    /// The trial ended before its bound.
    ShortTrial,
    /// A workload has not healed and no fault explains that. That fails C126, unless the scenario accepts it.
    Unexplained,
}
