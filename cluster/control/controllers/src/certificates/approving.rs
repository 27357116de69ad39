//! Approves the client certificates of nodes. Upstream's `csrapproving`.

use super::{APPROVED, DENIED, NODE_CLIENTS, certificate, check_node_client, has, with_condition};
use crate::issuer::Issuer;
use api::ObjectExt;
use api::certificates::v1::CertificateSigningRequest;
use client::{Caches, Controller, Key, Now, Plan, Watch, Write};
use rt::tls::SigningRequest;
use std::time::Duration;

/// Minimum and maximum delay before the requester's permissions are checked again.
const RETRY: (Duration, Duration) = (Duration::from_secs(1), Duration::from_secs(1000));

/// The controller. Its keys are requests.
#[derive(Debug)]
pub struct Approving(pub Issuer);

impl Controller for Approving {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-approving-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        vec![Watch::own::<CertificateSigningRequest>()]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        match (caches.get::<CertificateSigningRequest>("", &key.name), &self.0.may_create) {
            (Some(request), Some(may)) => plan(request, &|subresource| may(&request.spec, subresource), now),
            _ => Plan::nothing(),
        }
    }
}

/// Plans the approval of a node's request, if the requester `may` create one of the subresources that authorize it.
pub(super) fn plan(request: &CertificateSigningRequest, may: &dyn Fn(&str) -> bool, now: Now) -> Plan {
    let mut plan = Plan::nothing();
    let is_decided = has(request, APPROVED) || has(request, DENIED) || certificate(request).is_some();
    if is_decided || request.spec.signer_name != NODE_CLIENTS {
        return plan;
    }
    let asked = match SigningRequest::from_pem(&request.spec.request.0) {
        Ok(asked) => asked,
        Err(error) => {
            plan.wait(error.to_string());
            return plan;
        }
    };
    if check_node_client(&asked, request.spec.usages.as_deref().unwrap_or_default()).is_err() {
        return plan;
    }
    let own = request.spec.username.as_deref() == Some(&*asked.subject.common_name);
    let message = if own && may("selfnodeclient") {
        "Auto approving self kubelet client certificate after SubjectAccessReview."
    } else if may("nodeclient") {
        "Auto approving kubelet client certificate after SubjectAccessReview."
    } else {
        mark::sometimes!("certificate of a node waits for somebody to approve it");
        plan.wait("the sender may not have certificates of nodes approved automatically");
        // Exponential backoff: the delay equals the age of the request.
        let age = now.wall.as_second() - request.created().as_second();
        plan.requeue(
            Duration::from_secs(u64::try_from(age).unwrap_or(0))
                .clamp(RETRY.0, rt::knobs::timer("approval backoff", RETRY.1)),
        );
        return plan;
    };
    Plan::write(Write::decide(&with_condition(request, APPROVED, "AutoApproved", message.to_owned())))
}
