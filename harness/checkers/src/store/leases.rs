//! The history of each lease: its grant, keep-alives, revocation and removal.

use faults::Ns;
use record::{Observation, Operation, Outcome, Record, Reply, Request};
use std::collections::BTreeMap;

/// The history of one lease. A trial uses each lease id once.
#[derive(Default)]
pub(crate) struct Lease<'a> {
    /// Time at which the lease was first seen, and its time to live in seconds.
    pub(crate) seen: Option<(Ns, i64)>,
    /// Time at which the lease was first seen to be gone.
    pub(crate) gone_ns: Option<Ns>,
    /// Acknowledged grants and keep-alives in order of invocation, with the promised time to live in seconds.
    pub(crate) promises: Vec<(&'a Operation, i64)>,
    /// Grants and keep-alives with an unknown outcome.
    pub(crate) unknown_renewals: Vec<&'a Operation>,
    /// Time of the first revocation that may have taken effect.
    pub(crate) revoked_ns: Option<Ns>,
}

/// Returns the history of every lease in the record.
pub(crate) fn leases(record: &Record) -> BTreeMap<i64, Lease<'_>> {
    let mut leases: BTreeMap<i64, Lease<'_>> = BTreeMap::new();
    for observation in &record.observations {
        match observation {
            Observation::LeaseGranted { at_ns, lease, ttl_s, .. } => {
                leases.entry(*lease).or_default().seen.get_or_insert((*at_ns, *ttl_s));
            }
            Observation::LeaseGone { at_ns, lease, .. } => {
                leases.entry(*lease).or_default().gone_ns.get_or_insert(*at_ns);
            }
            Observation::Applied { .. }
            | Observation::State { .. }
            | Observation::Leads { .. }
            | Observation::StepsDown { .. }
            | Observation::Commits { .. }
            | Observation::Process { .. } => {}
        }
    }
    for op in &record.operations {
        let (Request::LeaseGrant { lease, .. } | Request::LeaseKeepAlive { lease } | Request::LeaseRevoke { lease }) =
            op.request
        else {
            continue;
        };
        let revoke = matches!(op.request, Request::LeaseRevoke { .. });
        match &op.outcome {
            Outcome::Ok { reply: Reply::Lease { ttl_s }, .. } if !revoke => {
                leases.entry(lease).or_default().promises.push((op, *ttl_s));
            }
            Outcome::Ok { .. } | Outcome::Unknown { .. } if revoke => {
                let revoked_ns = &mut leases.entry(lease).or_default().revoked_ns;
                *revoked_ns = Some(revoked_ns.map_or(op.invoked_ns, |first: Ns| first.min(op.invoked_ns)));
            }
            Outcome::Unknown { .. } => leases.entry(lease).or_default().unknown_renewals.push(op),
            Outcome::Ok { .. } | Outcome::Refused { .. } => {}
        }
    }
    leases
}

/// Converts seconds to nanoseconds. Negative values give 0.
pub(crate) fn seconds_ns(seconds: i64) -> Ns {
    u64::try_from(seconds).unwrap_or(0).saturating_mul(1_000_000_000)
}
