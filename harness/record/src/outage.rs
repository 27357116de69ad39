//! Outages: what a fault took from the cluster, and when the cluster had it back.

use faults::Ns;
use serde::{Deserialize, Serialize};

/// A time in which the store or the controllers had no working leader, a ReplicaSet lacked pods, or a Service led to a lost
/// node, because of a fault.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Outage {
    /// Index of its cause in [`Record::strikes`](crate::Record::strikes).
    pub strike: usize,
    pub recovery: Recovery,
    pub from_ns: Ns,
    /// `None` if the trial ended first.
    pub until_ns: Option<Ns>,
}

/// The event that ends an [`Outage`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum Recovery {
    /// A ReplicaSet has replaced the pods of a node that is still lost.
    Failover,
    /// The store has elected a leader.
    Election,
    /// A ReplicaSet has its ready pods back in any other way.
    PodsReady,
    /// The controllers have a new leader.
    Controllers,
    /// No other node leads connections to the lost ones, if a Service has endpoints elsewhere.
    Traffic,
}
