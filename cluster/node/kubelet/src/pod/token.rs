//! The request for a token of a pod's service account, which volumes, CSI drivers and credential providers need.

use api::ObjectExt;
use api::authentication::v1::{BoundObjectReference, TokenRequest, TokenRequestSpec};
use api::core::v1::Pod;

/// Returns the name of a pod's service account, and the request for a token that is bound to the pod.
pub(crate) fn token_request(pod: &Pod, audience: &str, seconds: Option<i64>) -> (String, TokenRequest) {
    let account = pod.spec.as_ref().and_then(|spec| spec.service_account_name.clone());
    let account = account.filter(|name| !name.is_empty()).unwrap_or_else(|| "default".to_owned());
    let request = TokenRequest {
        spec: Some(TokenRequestSpec {
            audiences: (!audience.is_empty()).then(|| vec![audience.to_owned()]),
            attestations: None,
            expiration_seconds: seconds,
            bound_object_ref: Some(BoundObjectReference {
                api_version: Some("v1".to_owned()),
                kind: Some("Pod".to_owned()),
                name: Some(pod.name().to_owned()),
                uid: Some(pod.uid().to_owned()),
            }),
        }),
        ..TokenRequest::default()
    };
    (account, request)
}
