//! Signs approved requests with the cluster's authority. Upstream's `csrsigning`.

use super::usages::{Usages, read_usages};
use super::{APPROVED, FAILED, NODE_CLIENTS, certificate, check_node_client, check_node_server, has, with_condition};
use crate::issuer::Issuer;
use api::certificates::v1::CertificateSigningRequest;
use api::{ByteString, Timestamp};
use client::{Caches, Controller, Key, Now, Plan, Watch, Write};
use rt::tls::{IssueTerms, Pair, SigningRequest, Subject, Validity};

/// Maximum lifetime of a certificate; upstream's default of `--cluster-signing-duration`.
const MAX_SECONDS: i64 = 365 * 24 * 3600;
/// Minimum lifetime, twice the time by which certificates are backdated.
const MIN_SECONDS: i64 = 600;
/// Certificates are valid from this long before they are issued, for machines whose clocks are behind.
const BACKDATED_SECONDS: i64 = 300;
/// Lifetime from which the backdating is subtracted from the expiry time.
const LONG_SECONDS: i64 = 8 * 3600;

/// The controller. Its keys are requests.
#[derive(Debug)]
pub struct Signing(pub Issuer);

impl Controller for Signing {
    fn name(&self) -> &'static str {
        "certificatesigningrequest-signing-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        vec![Watch::own::<CertificateSigningRequest>()]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        match (caches.get::<CertificateSigningRequest>("", &key.name), &self.0.authority.get()) {
            (Some(request), Some(authority)) => plan(request, authority, now.wall),
            _ => Plan::nothing(),
        }
    }
}

/// Plans the certificate of an approved request, or the condition that says why there is none.
pub(super) fn plan(request: &CertificateSigningRequest, authority: &Pair, now: Timestamp) -> Plan {
    let spec = &request.spec;
    if !has(request, APPROVED) || has(request, super::DENIED) || has(request, FAILED) || certificate(request).is_some()
    {
        return Plan::nothing();
    }
    let asked = match SigningRequest::from_pem(&spec.request.0) {
        Ok(asked) => asked,
        Err(error) => return waiting(error),
    };
    let usages = spec.usages.as_deref().unwrap_or_default();
    let checked = match &*spec.signer_name {
        NODE_CLIENTS => check_node_client(&asked, usages),
        "kubernetes.io/kubelet-serving" => check_node_server(&asked, usages),
        "kubernetes.io/kube-apiserver-client" => check_client(usages),
        "kubernetes.io/legacy-unknown" => Ok(()),
        // Other signer names are handled externally.
        _ => return Plan::nothing(),
    };
    if let Err(why) = checked.and_then(|()| check_subject(&asked.subject)) {
        mark::sometimes!("approved request for a certificate fails");
        let failed = with_condition(request, FAILED, "SignerValidationFailure", why);
        return Plan::write(Write::update_status(&failed));
    }
    let issued = terms(usages, spec.expiration_seconds, authority, now)
        .and_then(|terms| asked.issue(authority, &terms).map_err(|error| error.to_string()));
    match issued {
        Ok(certificate) => {
            let mut issued = request.clone();
            issued.status.get_or_insert_default().certificate = Some(ByteString(certificate.into_bytes()));
            Plan::write(Write::update_status(&issued))
        }
        Err(why) => waiting(why),
    }
}

fn waiting(why: impl ToString) -> Plan {
    let mut plan = Plan::nothing();
    plan.wait(why.to_string());
    plan
}

/// Rejects identities that have access to the cluster's keys. Admission does too, but an older server may have stored
/// the request.
fn check_subject(subject: &Subject) -> Result<(), String> {
    let mut names = subject.organizations.iter().chain([&subject.common_name]);
    let masters = subject.organizations.iter().find(|group| *group == "system:masters");
    let reserved = masters.or_else(|| names.find(|name| name.starts_with("seaworthy:")));
    reserved.map_or(Ok(()), |name| Err(format!("the name {name} is reserved")))
}

fn check_client(usages: &[String]) -> Result<(), String> {
    let other =
        usages.iter().find(|usage| !["digital signature", "key encipherment", "client auth"].contains(&&***usage));
    match other {
        Some(other) => Err(format!("invalid usage for client certificate: {other}")),
        None if usages.iter().any(|usage| usage == "client auth") => Ok(()),
        None => Err("missing required usage for client certificate: client auth".to_owned()),
    }
}

/// Returns the terms of the certificate: its usages, and a validity that does not outlast the authority's.
fn terms(usages: &[String], seconds: Option<i32>, authority: &Pair, now: Timestamp) -> Result<IssueTerms, String> {
    let Usages { key_usage, purposes } = read_usages(usages)?;
    let limit = rt::tls::read(&authority.certificate).map_err(|error| error.to_string())?.validity.until;
    let seconds = seconds.map_or(MAX_SECONDS, |seconds| i64::from(seconds).clamp(MIN_SECONDS, MAX_SECONDS));
    let now = now.as_second();
    let until = if seconds < LONG_SECONDS { now + seconds } else { now + seconds - BACKDATED_SECONDS };
    let at = |seconds: i64| rt::time::Timestamp { unix_ns: seconds.saturating_mul(1_000_000_000) };
    if at(now) >= limit {
        return Err("the cluster's authority has expired".to_owned());
    }
    let validity = Validity { from: at(now - BACKDATED_SECONDS), until: at(until).min(limit) };
    Ok(IssueTerms { validity, key_usage, purposes })
}
