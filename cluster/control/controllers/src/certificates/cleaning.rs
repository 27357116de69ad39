//! Deletes requests that are no longer needed. Upstream's `csrcleaner`, except that it does not wait for the next hour.

use super::{APPROVED, DENIED, FAILED, certificate, conditions};
use api::certificates::v1::CertificateSigningRequest;
use api::{ObjectExt, Timestamp};
use client::{Caches, Key, Now, Plan, Row, Watch, Write};
use std::time::Duration;

/// Time for which a request is kept after it was issued, denied or has failed.
const DONE_SECONDS: i64 = 3600;
/// Time for which a request is kept while it waits for approval or signing.
const WAITING_SECONDS: i64 = 24 * 3600;

/// Creates the controller. Its keys are requests.
pub fn row() -> Row {
    let watches = || vec![Watch::own::<CertificateSigningRequest>()];
    Row { name: "certificatesigningrequest-cleaner-controller", watches, reconcile }
}

fn reconcile(caches: &Caches, key: &Key, now: Now) -> Plan {
    let request = caches.get::<CertificateSigningRequest>("", &key.name);
    request.map_or_else(Plan::nothing, |request| plan(request, now.wall))
}

/// Plans the deletion of a request that is old enough, or else a requeue for that time.
pub(super) fn plan(request: &CertificateSigningRequest, now: Timestamp) -> Plan {
    let Some(deadline) = deadline(request) else { return Plan::nothing() };
    let left = deadline - now.as_second();
    if left < 0 && !request.is_terminating() {
        return Plan::write(Write::delete(request));
    }
    let mut plan = Plan::nothing();
    plan.requeue(Duration::from_secs(u64::try_from(left).unwrap_or(0) + 1));
    plan
}

/// Returns the last second in which a request is kept, if it expires.
fn deadline(request: &CertificateSigningRequest) -> Option<i64> {
    let certificate = certificate(request);
    let decided = conditions(request).iter().filter_map(|condition| {
        let kept = match &*condition.type_ {
            APPROVED if certificate.is_none() => WAITING_SECONDS,
            APPROVED | DENIED | FAILED => DONE_SECONDS,
            _ => return None,
        };
        Some(condition.last_update_time.as_ref()?.0.as_second() + kept)
    });
    let expiry = certificate.and_then(|pem| rt::tls::read(std::str::from_utf8(pem).ok()?).ok());
    let expiry = expiry.map(|certificate| certificate.validity.until.unix_ns / 1_000_000_000);
    let pending = conditions(request).is_empty().then(|| request.created().as_second() + WAITING_SECONDS);
    decided.chain(expiry).chain(pending).min()
}
