//! Prevents users from intercepting the traffic of any address with a Service (CVE-2020-8554): upstream's admission
//! plugin `DenyServiceExternalIPs`, which is off by default.

use super::{AdmissionRequest, Change};
use crate::storage::stored::Stored;
use api::Status;
use api::core::v1::Service;
use std::collections::BTreeSet;

/// Checks a new or changed Service, if the plugin is enabled.
///
/// # Errors
/// 403 if the Service gets an external IP that it did not have.
pub fn check(request: &AdmissionRequest<'_>, Change { old, new }: Change<'_>) -> Result<(), Status> {
    let target = request.target;
    let applies = request.core.config.admission_plugins.deny_external_ips && target.resource.is::<Service>();
    let Some(new) = new.filter(|_| applies) else { return Ok(()) };
    if external_ips(new)?.is_subset(&old.map(external_ips).transpose()?.unwrap_or_default()) {
        return Ok(());
    }
    Err(Status::forbidden(&target.resource, &target.name, "Use of external IPs is denied by admission control"))
}

fn external_ips(service: &Stored) -> Result<BTreeSet<String>, Status> {
    Ok(service.parse::<Service>()?.spec.and_then(|spec| spec.external_ips).into_iter().flatten().collect())
}
