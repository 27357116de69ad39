//! The data of a ControllerRevision: a strategic merge patch that restores a pod template, as `kubectl rollout undo`
//! sends it.

use crate::apps::v1::ControllerRevision;
use crate::codec::{Decode, Encode};
use crate::core::v1::PodTemplateSpec;
use k8s_openapi::apimachinery::pkg::runtime::RawExtension;
use serde_json::json;

/// Returns the data that restores a template.
pub fn data(template: &PodTemplateSpec) -> RawExtension {
    let mut patch = json!({"spec": {"template": template.to_value()}});
    patch["spec"]["template"]["$patch"] = "replace".into();
    RawExtension(patch)
}

/// Returns the template that a revision restores, or `None` if its data is something else.
pub fn template(revision: &ControllerRevision) -> Option<PodTemplateSpec> {
    PodTemplateSpec::from_value(revision.data.0.pointer("/spec/template")?).ok()
}
