//! ResourceQuota admission, as in upstream's plugin `ResourceQuota`: each write that consumes resources is charged to
//! the quotas of its namespace.
//!
//! ```text
//! no quota in the namespace ───────────────────────────────▶ one lookup, nothing parsed
//! footprint of the object ─┬─▶ fits ─▶ status.used raised ─▶ in the object's own transaction
//!   and of its old state   └─▶ exceeds a limit ─▶ 403
//! ```
//!
//! Upstream first updates the quotas and then writes the object, so an object that fails to be written stays charged
//! until the next recount. Here both happen or neither. Deletions are not accounted for: the quota controller recounts.
//!
//! **Invariant:** several servers cannot exceed a quota together. A charge succeeds only for the state of the quota
//! that it was computed from, and a write that quotas could limit succeeds only if no quota in the namespace is newer
//! than the decision (`two_servers_do_not_exceed_a_quota_together`, `a_lagging_server_ignores_no_quota`).

use crate::admission::{AdmissionRequest, Change};
use crate::storage::stored::Stored;
use crate::txn::pending::PendingTxn;
use crate::txn::quota::{Bill, Ledger, Refusal, Usage};
use api::Status;
use api::core::v1::{PersistentVolumeClaim, Pod, Service};
use api::k8s_openapi::api::resource::v1::ResourceClaim;
use api::quota::{self, Footprint};
use api::resource::{Resource, Subresource};
use serde_json::Value;
use std::sync::Arc;

/// Charges a write to the quotas of its namespace.
///
/// # Errors
/// 403 if a quota does not allow it.
pub fn check(request: &AdmissionRequest<'_>, change: Change<'_>, txn: &mut PendingTxn) -> Result<(), Status> {
    let AdmissionRequest { tree, target, .. } = *request;
    let Some(new) = change.new else { return Ok(()) };
    if !may_use(&target.resource, target.subresource, change.old.is_none()) {
        return Ok(());
    }
    let mut ledger = Ledger::of(tree, &target.namespace);
    let usage = if ledger.is_empty() { None } else { measure(request, change.old, new)? };
    let Some(usage) = usage else {
        ledger.expect_nothing_newer(txn);
        return Ok(());
    };
    let forbidden = |why: &str| {
        mark::sometimes!("write refused by a quota");
        Status::forbidden(&target.resource, &target.name, why)
    };
    let charges = ledger.charge(&usage).map_err(|refusal| match refusal {
        Refusal::Unreadable(status) => status,
        Refusal::NotAllowed(why) => forbidden(&why),
        Refusal::Uncounted(why) => Status { awaits_quota: true, ..forbidden(&why) },
    })?;
    if ledger.is_charged() {
        txn.set_bill(Bill { namespace: target.namespace.clone(), usage, charges });
    } else {
        txn.append(charges);
    }
    Ok(())
}

/// Returns whether a write can increase its object's usage.
fn may_use(resource: &Resource, subresource: Option<Subresource>, is_new: bool) -> bool {
    let is_measured = match (resource.names(), subresource) {
        (("", "Pod"), None | Some(Subresource::Resize)) => true,
        (("", "Service") | ("resource.k8s.io", "ResourceClaim"), None) => true,
        (("", "PersistentVolumeClaim"), None | Some(Subresource::Status)) => true,
        (_, None) => is_new,
        (_, Some(_)) => false,
    };
    is_measured && quota::can_limit(resource)
}

/// Returns an object's usage after and before a write, or `None` if the write cannot change it.
fn measure(request: &AdmissionRequest<'_>, old: Option<&Stored>, new: &Stored) -> Result<Option<Usage>, Status> {
    let (resource, subresource) = (&request.target.resource, request.target.subresource);
    let now = request.core.now();
    let of = |stored: &Stored| -> Result<Footprint, Status> {
        Ok(match resource.names() {
            ("", "Pod") => Footprint::of_pod(&stored.parse::<Pod>()?, now),
            ("", "Service") => Footprint::of_service(&stored.parse::<Service>()?),
            ("", "PersistentVolumeClaim") => Footprint::of_volume_claim(&stored.parse::<PersistentVolumeClaim>()?),
            ("resource.k8s.io", "ResourceClaim") => Footprint::of_device_claim(&stored.parse::<ResourceClaim>()?),
            _ => Footprint::of_others(resource, 1),
        })
    };
    let mut pod = None;
    if resource.is::<Pod>() {
        if let Some(old) = old.filter(|_| subresource.is_none())
            && has_deadline(old)? == has_deadline(new)?
        {
            // No other field that an update can change matters to quotas.
            return Ok(None);
        }
        pod = Some(Box::new(new.parse::<Pod>()?));
    }
    let new = match &pod {
        Some(pod) => Footprint::of_pod(pod, now),
        None => of(new)?,
    };
    Ok(Some(Usage {
        resource: Arc::clone(resource),
        new,
        old: old.map(of).transpose()?,
        pod,
        is_reported: subresource == Some(Subresource::Status),
    }))
}

fn has_deadline(pod: &Stored) -> Result<bool, Status> {
    let spec = pod.pick(&["spec.activeDeadlineSeconds"])?;
    Ok(spec.pointer("/spec/activeDeadlineSeconds").is_some_and(Value::is_number))
}
