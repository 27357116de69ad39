//! The validation of webhook configurations, policies and bindings beyond the rules of `api`, mainly of their
//! expressions.

use crate::configuration::{BINDING, MUTATING, MUTATING_POLICY, POLICY, VALIDATING};
use crate::expressions::{Declarations, Expression};
use crate::policy::Patch;
use crate::spec::{self, Named, ParamKind};
use api::field::Errors;
use api::names;
use api::status::FieldError;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Maximum size of the `valueExpression` of an audit annotation, as in upstream.
const MAX_VALUE_EXPRESSION_BYTES: usize = 5 * 1024;

/// Returns the errors of an object of the [`KINDS`](crate::KINDS), to be added to those that `api` finds. Objects of
/// other kinds have none.
///
/// An update may keep the errors of `old`, which a release that did not compile expressions may have stored.
pub fn validate(object: &Value, old: Option<&Value>) -> Vec<FieldError> {
    if old.is_some_and(|old| old["spec"] == object["spec"] && old["webhooks"] == object["webhooks"]) {
        return Vec::new();
    }
    let mut errors = errors_of(object);
    if let Some(old) = old.filter(|_| !errors.is_empty()) {
        // An expression is unchanged even if it moves within its list. The message quotes it.
        let identity = |error: &FieldError| (error.field.replace(char::is_numeric, ""), error.message.clone());
        let kept: BTreeSet<_> = errors_of(old).iter().map(identity).collect();
        errors.retain(|error| !kept.contains(&identity(error)));
    }
    errors
}

fn errors_of(object: &Value) -> Vec<FieldError> {
    let mut errors = Errors::default();
    match object["kind"].as_str().unwrap_or_default() {
        MUTATING | VALIDATING => check_webhooks(&spec::read::<Vec<_>>(&object["webhooks"]), &mut errors),
        POLICY | MUTATING_POLICY => check_policy(
            object["metadata"]["name"].as_str().unwrap_or_default(),
            &spec::read(&object["spec"]),
            &mut errors,
        ),
        BINDING => check_binding(&spec::read(&object["spec"]), &mut errors),
        _ => {}
    }
    errors.into_vec()
}

fn check_webhooks(webhooks: &[spec::Webhook], errors: &mut Errors) {
    let declarations = Declarations::of_webhook();
    for (index, webhook) in webhooks.iter().enumerate() {
        let versions = &webhook.admission_review_versions;
        if !versions.is_empty() && !versions.iter().any(|version| version == "v1" || version == "v1beta1") {
            let field = format!("webhooks[{index}].admissionReviewVersions");
            errors.invalid(&field, json!(versions), "must include at least one of v1, v1beta1");
        }
        check_conditions(&format!("webhooks[{index}]"), &webhook.match_conditions, &declarations, errors);
    }
}

fn check_policy(name: &str, spec: &spec::Policy, errors: &mut Errors) {
    if let Some(kind) = &spec.param_kind {
        check_param_kind(kind, errors);
    }
    let mut declarations = Declarations::of_policy(spec.param_kind.is_some());
    // Variables are declared after the match conditions, which may not use them.
    check_conditions("spec", &spec.match_conditions, &declarations, errors);
    for (index, Named { name, expression }) in spec.variables.iter().enumerate() {
        let field = format!("spec.variables[{index}].name");
        if is_given(&field, name, "name is not specified", errors) && !is_identifier(name) {
            errors.invalid_text(&field, name, "name is not a valid CEL identifier");
        }
        let field = format!("spec.variables[{index}].expression");
        if is_given(&field, expression, "expression is not specified", errors) {
            check_compiled(&field, &declarations.variable(name, expression), errors);
        }
    }
    for (index, validation) in spec.validations.iter().enumerate() {
        check_validation(&format!("spec.validations[{index}]"), validation, &declarations, errors);
    }
    for (index, mutation) in spec.mutations.iter().enumerate() {
        let (name, given) = match mutation.patch_type.as_str() {
            "JSONPatch" => ("jsonPatch", &mutation.json_patch),
            _ => ("applyConfiguration", &mutation.apply_configuration),
        };
        let field = format!("spec.mutations[{index}].{name}.expression");
        if is_given(&field, &given.expression, "", errors) {
            check_compiled(&field, &Patch::compile(mutation, &declarations).expression, errors);
        }
    }
    for (index, annotation) in spec.audit_annotations.iter().enumerate() {
        check_audit_annotation(&format!("spec.auditAnnotations[{index}]"), name, annotation, &declarations, errors);
    }
}

fn check_binding(spec: &spec::Binding, errors: &mut Errors) {
    let actions = &spec.validation_actions;
    if ["Deny", "Warn"].iter().all(|action| actions.iter().any(|it| it == action)) {
        let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                   response and headers serves no purpose)";
        errors.invalid(&"spec.validationActions", json!(actions), why);
    }
}

fn check_conditions(parent: &str, conditions: &[Named], declarations: &Declarations, errors: &mut Errors) {
    for (index, Named { expression, .. }) in conditions.iter().enumerate() {
        let field = format!("{parent}.matchConditions[{index}].expression");
        if is_given(&field, expression, "", errors) {
            check_compiled(&field, &declarations.condition(expression.trim()), errors);
        }
    }
}

fn check_param_kind(ParamKind { api_version, kind }: &ParamKind, errors: &mut Errors) {
    let field = "spec.paramKind.apiVersion";
    let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
    if version.contains('/') {
        errors.invalid_text(&field, api_version, format!("unexpected GroupVersion string: {api_version}"));
    } else if !api_version.is_empty() {
        if !group.is_empty() {
            errors.joined(&field, group, &names::dns1123_subdomain(group));
        }
        if version.is_empty() {
            errors.invalid_text(&field, api_version, "version must be specified");
        } else {
            errors.joined(&field, version, &names::dns1035_label(version));
        }
    }
    let reasons = names::dns1035_label(&kind.to_lowercase());
    if !kind.is_empty() && !reasons.is_empty() {
        let why = format!("may have mixed case, but should otherwise match: {}", reasons.join(","));
        errors.invalid_text(&"spec.paramKind.kind", kind, why);
    }
}

fn check_validation(parent: &str, validation: &spec::Validation, declarations: &Declarations, errors: &mut Errors) {
    let spec::Validation { expression, message, message_expression, .. } = validation;
    let field = format!("{parent}.expression");
    if is_given(&field, expression, "expression is not specified", errors) {
        check_compiled(&field, &declarations.condition(expression), errors);
    }
    let field = format!("{parent}.messageExpression");
    if is_blank(message_expression) {
        errors.invalid_text(&field, message_expression, "must be non-empty if specified");
    } else if !message_expression.is_empty() {
        check_compiled(&field, &declarations.message(message_expression), errors);
    }
    let field = format!("{parent}.message");
    if is_blank(message) {
        errors.invalid_text(&field, message, "message must be non-empty if specified");
    } else if message.trim().contains(['\n', '\r']) {
        errors.invalid_text(&field, message, "message must not contain line breaks");
    }
}

fn check_audit_annotation(
    parent: &str,
    policy: &str,
    it: &spec::AuditAnnotation,
    declarations: &Declarations,
    errors: &mut Errors,
) {
    if !policy.is_empty() && !it.key.is_empty() {
        let key = format!("{policy}/{}", it.key);
        errors.each(&format!("{parent}.key"), &key, names::qualified_name(&key));
    }
    let (field, source) = (format!("{parent}.valueExpression"), &it.value_expression);
    if source.trim().len() > MAX_VALUE_EXPRESSION_BYTES {
        let why = format!("must not exceed {MAX_VALUE_EXPRESSION_BYTES} bytes in length");
        errors.required(&field, &why);
    } else if is_given(&field, source, "valueExpression is not specified", errors) {
        check_compiled(&field, &declarations.audit_annotation(source), errors);
    }
}

/// Returns whether a required string has content. Reports one that is only white space; `api` reports an empty one.
fn is_given(field: &str, text: &str, why: &str, errors: &mut Errors) -> bool {
    if is_blank(text) {
        errors.required(&field, why);
    }
    !text.trim().is_empty()
}

fn check_compiled(field: &str, expression: &Expression, errors: &mut Errors) {
    if let Err(why) = &expression.program {
        errors.invalid_text(&field, &expression.source, why);
    }
}

fn is_blank(text: &str) -> bool {
    !text.is_empty() && text.trim().is_empty()
}

/// Returns whether a name is an identifier of CEL and not a reserved word, which is when it needs no escaping.
fn is_identifier(name: &str) -> bool {
    cel::escape(name).is_some_and(|escaped| escaped == name.replace("__", "__underscores__"))
}
