//! The kinds of configuration as they are stored, reduced to the fields that admission reads.
//!
//! Enumerations stay strings and every field is optional, so any object that fits the API's schema can be read.

use api::meta::v1::LabelSelector;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use serde_json::Value;

/// Reads a part of an object. A part that is absent or does not fit the API's schema reads as empty.
pub fn read<T: DeserializeOwned + Default>(part: &Value) -> T {
    let mut part = part.clone();
    remove_nulls(&mut part);
    serde_json::from_value(part).unwrap_or_default()
}

/// Removes null fields, which Go reads as absent. The parser of the value has bounded its depth.
pub fn remove_nulls(value: &mut Value) {
    match value {
        Value::Object(fields) => {
            fields.retain(|_, value| !value.is_null());
            fields.values_mut().for_each(remove_nulls);
        }
        Value::Array(items) => items.iter_mut().for_each(remove_nulls),
        Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
    }
}

/// An entry of `webhooks`, mutating or validating.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Webhook {
    pub name: String,
    pub client_config: ClientConfig,
    pub rules: Vec<Rule>,
    pub failure_policy: String,
    pub match_policy: String,
    pub namespace_selector: LabelSelector,
    pub object_selector: LabelSelector,
    pub side_effects: String,
    pub timeout_seconds: Option<i32>,
    pub admission_review_versions: Vec<String>,
    pub reinvocation_policy: String,
    pub match_conditions: Vec<Named>,
}

/// The `clientConfig` of a webhook.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ClientConfig {
    pub url: String,
    pub service: Option<Service>,
    pub ca_bundle: String,
}

/// The Service behind a webhook.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Service {
    pub namespace: String,
    pub name: String,
    pub path: String,
    pub port: Option<i32>,
}

/// Operations and resources that a webhook or policy applies to.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Rule {
    pub operations: Vec<String>,
    pub api_groups: Vec<String>,
    pub api_versions: Vec<String>,
    pub resources: Vec<String>,
    pub scope: String,
    /// Only in policies and bindings.
    pub resource_names: Vec<String>,
}

/// A match condition, a variable, or the expression of a mutation, which has no name.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Named {
    pub name: String,
    pub expression: String,
}

/// The spec of a policy, mutating or validating.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Policy {
    pub param_kind: Option<ParamKind>,
    pub match_constraints: MatchResources,
    pub validations: Vec<Validation>,
    pub failure_policy: String,
    pub audit_annotations: Vec<AuditAnnotation>,
    pub match_conditions: Vec<Named>,
    pub variables: Vec<Named>,
    pub mutations: Vec<Mutation>,
    pub reinvocation_policy: String,
}

/// An entry of a policy's `mutations`. Only the expression that `patch_type` names is set.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Mutation {
    pub patch_type: String,
    pub apply_configuration: Named,
    pub json_patch: Named,
}

/// The kind of the objects that hold the parameters of a policy.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ParamKind {
    pub api_version: String,
    pub kind: String,
}

/// The `matchConstraints` of a policy, or the `matchResources` of a binding.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct MatchResources {
    pub namespace_selector: LabelSelector,
    pub object_selector: LabelSelector,
    pub resource_rules: Vec<Rule>,
    pub exclude_resource_rules: Vec<Rule>,
    pub match_policy: String,
}

/// An entry of a policy's `validations`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Validation {
    pub expression: String,
    pub message: String,
    pub reason: String,
    pub message_expression: String,
}

/// An entry of a policy's `auditAnnotations`.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct AuditAnnotation {
    pub key: String,
    pub value_expression: String,
}

/// The spec of a policy's binding.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Binding {
    pub policy_name: String,
    pub param_ref: Option<ParamRef>,
    pub match_resources: MatchResources,
    pub validation_actions: Vec<String>,
}

/// The objects that a binding passes to its policy as parameters.
#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct ParamRef {
    pub name: String,
    pub namespace: String,
    pub selector: Option<LabelSelector>,
    pub parameter_not_found_action: String,
}
