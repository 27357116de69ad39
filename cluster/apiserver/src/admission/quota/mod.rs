//! ResourceQuotas at admission, as in upstream's plugin `ResourceQuota`: each write that uses something is charged to the
//! quotas of its namespace.
//!
//! ```text
//! no quota in the namespace ───────────────────────────────▶ one lookup, nothing parsed
//! footprint of the object ─┬─▶ fits ─▶ status.used raised ─▶ in the object's own transaction
//!   and of its old state   └─▶ exceeds a limit ─▶ 403
//! ```
//!
//! Upstream first updates the quotas and then writes the object, so an object that fails to be written stays charged until
//! the next recount. Here both happen or neither. Deletions are not accounted for: the quota controller recounts.
//!
//! **Invariant:** several servers cannot exceed a quota together. A charge succeeds only for the version of the quota that it
//! was computed from, and every write that quotas could limit only if no quota in the namespace is newer than the decision
//! (`two_servers_give_the_last_place_once`, `a_lagging_server_ignores_no_quota`).

mod charge;

use crate::admission::{AdmissionRequest, Change};
use crate::answer::list;
use crate::storage::keys;
use crate::storage::stored::{Stored, map_at, write};
use crate::write::pending_txn::PendingTxn;
use api::Status;
use api::core::v1::{PersistentVolumeClaim, Pod, ResourceQuota, Service};
use api::k8s_openapi::api::resource::v1::ResourceClaim;
use api::quota::{self, Amounts, Footprint};
use api::resource::{self, Resource, Subresource};
use bytes::Bytes;
use charge::{Quota, Usage, charge};
use memchr::{memchr, memmem};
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
    txn.expect_nothing_newer(keys::collection(quotas(), &target.namespace), tree.revision());
    let stored = list::objects(tree, quotas(), &target.namespace);
    if stored.is_empty() {
        return Ok(());
    }
    let Some(usage) = measure(request, change.old, new)? else { return Ok(()) };
    let read: Vec<Quota> = stored.iter().map(Stored::read).collect::<Result<_, _>>()?;
    let charges = charge(&read, &usage).map_err(|why| {
        mark::sometimes!("write refused by a quota");
        Status::forbidden(&target.resource, &target.name, &why)
    })?;
    for (place, used) in charges {
        let key = keys::object(quotas(), &target.namespace, &read[place].metadata.name);
        txn.expect(key.clone(), stored[place].revision);
        txn.put(key, with_usage(&stored[place], &used)?);
        txn.take_turns(&target.namespace);
    }
    Ok(())
}

/// Returns whether a write can increase what its object uses.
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

/// Returns what an object uses after and before a write, or `None` if the write cannot change that.
fn measure(request: &AdmissionRequest<'_>, old: Option<&Stored>, new: &Stored) -> Result<Option<Usage>, Status> {
    let (resource, subresource) = (&request.target.resource, request.target.subresource);
    let now = request.core.now();
    let of = |stored: &Stored| -> Result<Footprint, Status> {
        Ok(match resource.names() {
            ("", "Pod") => Footprint::of_pod(&stored.read::<Pod>()?, now),
            ("", "Service") => Footprint::of_service(&stored.read::<Service>()?),
            ("", "PersistentVolumeClaim") => Footprint::of_volume_claim(&stored.read::<PersistentVolumeClaim>()?),
            ("resource.k8s.io", "ResourceClaim") => Footprint::of_device_claim(&stored.read::<ResourceClaim>()?),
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
        pod = Some(Box::new(new.read::<Pod>()?));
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

/// Returns a quota with another usage in its status, for the store.
fn with_usage(quota: &Stored, used: &Amounts) -> Result<Bytes, Status> {
    /// Only the status has a field of this name that is an object, and in a string the quotes would be escaped.
    const USED: &[u8] = br#""used":{"#;
    let used = quota::texts(used);
    let stored = quota.value();
    let found = memmem::find(&stored[..=quota.json()?.len()], USED).map(|at| at + USED.len() - 1);
    // Neither resources nor quantities contain braces.
    if let Some((from, length)) = found.and_then(|from| Some((from, memchr(b'}', &stored[from..])?))) {
        let mut out = Vec::with_capacity(stored.len() + 16);
        out.extend_from_slice(&stored[..from]);
        write(&used, &mut out);
        out.extend_from_slice(&stored[from + length + 1..]);
        return Ok(out.into());
    }
    let mut object = quota.decode()?;
    if let Some(status) = map_at(&mut object, "status") {
        status.insert("used".to_owned(), serde_json::to_value(used).map_err(Status::internal)?);
    }
    Ok(quota.replaced(&object))
}

fn quotas() -> &'static Arc<Resource> {
    resource::of::<ResourceQuota>()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::storage::stored::encode;
    use api::Quantity;
    use serde_json::json;

    #[test]
    fn only_the_usage_changes_however_the_quota_is_stored() {
        let quota = json!({
            "metadata": {"name": "q", "annotations": {"note": "not this: \"used\":{}", "used": "{}"}},
            "spec": {"hard": {"pods": "3"}},
            "status": {"hard": {"pods": "3"}, "used": {"pods": "1", "cpu": "500m"}},
        });
        let mut expected = quota.clone();
        expected["status"]["used"] = json!({"cpu": "1500m", "pods": "2"});
        let used = Amounts::from(
            [("cpu", "1500m"), ("pods", "2")].map(|(name, amount)| (name.to_owned(), Quantity::parse(amount).unwrap())),
        );
        let usual = encode(quotas(), &quota);
        let spaced = [&usual[..1], &serde_json::to_vec_pretty(&quota).unwrap()].concat().into();
        for stored in [usual, spaced] {
            assert_eq!(with_usage(&Stored::new(quotas(), stored, 7), &used).unwrap(), encode(quotas(), &expected));
        }
    }
}
