//! What a candidate and its server tell each other. The server compares itself with the others, and the candidate acts.

use super::LeaseTiming;
use rt::Live;
use std::collections::BTreeSet;
use std::time::Duration;

/// The link between a candidate and its server. Clones share it. Use it only if the API server can reject every effect
/// of a former leader.
#[derive(Clone, Debug, Default)]
pub struct Seat {
    pub takeover: Live<Takeover>,
    pub placement: Live<Placement>,
    pub standing: Live<Standing>,
    /// True until the server is a member of the store. Its end wakes no candidate: those of a new cluster would then
    /// race, and the one beside the store's leader would always win.
    pub is_joining: Live<bool>,
}

/// Information that lets a server's candidates take a Lease before it expires.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Takeover {
    /// Replaces [`LeaseConfig::timing`](super::LeaseConfig::timing).
    pub timing: LeaseTiming,
    /// The whole seconds that a slow store adds to the Lease and to each request for it.
    pub stretch: Duration,
    /// The [identities](super::LeaseConfig::identity) of the hosts that have stopped responding.
    pub silent_hosts: BTreeSet<String>,
}

/// The server's verdict on the Lease. Hosts are named by their [identities](super::LeaseConfig::identity).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Placement {
    /// The host to which the leader hands over.
    pub successor: Option<String>,
    /// The host to which the candidate passes the Lease if it is free.
    pub preferred: Option<String>,
    /// True if a host has just given up the Lease, perhaps to this one.
    pub is_vacated: bool,
}

/// The state of the candidate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Standing {
    pub leads: bool,
    /// The leader's oldest unfinished work, and its age.
    pub stall: Option<(String, Duration)>,
    /// Number of terms that it has handed over or lost.
    pub failures: u32,
    /// True while its requests for the Lease fail.
    pub is_failing: bool,
}
