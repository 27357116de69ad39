//! The annotation that a definition needs in the groups of the Kubernetes project.

use crate::json::text;
use api::field::{Errors, ROOT};
use api::go::Quoted;
use api::go::url::Url;
use serde_json::Value;

const ANNOTATION: &str = "api-approved.kubernetes.io";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Approval {
    Approved,
    /// The annotation says that there is no approval, which is allowed.
    Unapproved,
    Missing,
    Invalid,
}

/// Returns the state of a definition with upstream's message, or `None` if its group needs no approval.
pub(crate) fn of(crd: &Value) -> Option<(Approval, String)> {
    let group = format!(".{}", text(&crd["spec"]["group"]));
    if !group.ends_with(".k8s.io") && !group.ends_with(".kubernetes.io") {
        return None;
    }
    let value = annotation(crd);
    let demand = |what: &str| {
        let see = "see https://github.com/kubernetes/enhancements/pull/1111";
        format!("protected groups must have approval annotation \"{ANNOTATION}\"{what}, {see}")
    };
    Some(if value.is_empty() {
        (Approval::Missing, demand(""))
    } else if value.starts_with("unapproved") {
        (Approval::Unapproved, format!("not approved: {}", Quoted(value)))
    } else if Url::parse_request(value).is_ok_and(|url| !url.host.is_empty()) {
        (Approval::Approved, format!("approved in {value}"))
    } else {
        (Approval::Invalid, demand(" with either a URL or a reason starting with \"unapproved\""))
    })
}

fn annotation(crd: &Value) -> &str {
    text(&crd["metadata"]["annotations"][ANNOTATION])
}

/// Validates the annotation. An update may keep a state that is not allowed.
pub(super) fn validate(crd: &Value, old: Option<&Value>, errors: &mut Errors) {
    let before = old.and_then(of).map(|(approval, _)| approval);
    match of(crd).filter(|(approval, _)| Some(*approval) != before) {
        Some((Approval::Missing | Approval::Invalid, why)) => {
            errors.required_or_invalid(&ROOT.child("metadata.annotations").key(ANNOTATION), annotation(crd), &why);
        }
        Some((Approval::Approved | Approval::Unapproved, _)) | None => {}
    }
}
