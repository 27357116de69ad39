//! Write failures. All API servers fail or delay writes of one resource, or of nearly all resources, while most reads,
//! watches and Leases keep working.
//!
//! Faults that make every write fail also depose the leaders, whose successors start with fresh state. These faults do
//! not, so they expose components that never retry a failed write.

use crate::FaultAction;
use crate::draw::{Draw, SECOND};
use serde::{Deserialize, Serialize};

/// A failure of some writes of one resource.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailingWrites {
    pub resource: WrittenResource,
    pub failure: WriteFailure,
    /// Probability that a write fails, in thousandths.
    pub permille: u32,
}

/// A resource that controllers, the scheduler or agents write.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WrittenResource {
    Pods,
    ReplicaSets,
    Deployments,
    EndpointSlices,
    Nodes,
    /// Every resource but Leases. Consistent reads also fail or return stale data, at a fifth of the rate.
    Any,
}

/// The effect of a failed write, and the response to its client.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum WriteFailure {
    /// It has no effect, and the client gets an internal error.
    Refused,
    /// It has no effect, and the client gets a timeout.
    Lost,
    /// It takes effect, and the client gets a timeout.
    Unanswered,
    /// It is delayed on its way to the store, so that other writes overtake it, and then gets a normal response.
    Slow,
    /// The client gets a timeout, and the write takes effect afterwards.
    Late,
}

impl Draw {
    pub(crate) fn api_writes(&mut self) {
        let writes = self.failing_writes();
        let what = FaultAction::FailWrites { target: self.all_members(), writes };
        let for_ns = self.between(2 * SECOND, 15 * SECOND);
        self.at_any_time_or_last(for_ns, what);
    }

    fn failing_writes(&mut self) -> FailingWrites {
        let resource = match self.between(0, 17) {
            0..=5 => WrittenResource::Pods,
            6 => WrittenResource::ReplicaSets,
            7 => WrittenResource::Deployments,
            8 => WrittenResource::EndpointSlices,
            9 => WrittenResource::Nodes,
            _ => WrittenResource::Any,
        };
        let failure = match self.between(0, 9) {
            0..=1 => WriteFailure::Refused,
            2..=3 => WriteFailure::Lost,
            4..=5 => WriteFailure::Unanswered,
            6..=7 => WriteFailure::Slow,
            _ => WriteFailure::Late,
        };
        let permille = if self.chance(300) { 1000 } else { self.between(300, 800) as u32 };
        FailingWrites { resource, failure, permille }
    }
}
