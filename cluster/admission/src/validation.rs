//! The validation of webhook configurations, policies and bindings beyond the rules of `api`: above all, their
//! expressions.

use crate::configuration::{BINDING, MUTATING, POLICY, VALIDATING};
use crate::expressions::{Declarations, Expression};
use crate::spec::{self, Named, ParamKind};
use api::names;
use api::status::FieldError;
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Limit on the `valueExpression` of an audit annotation. Upstream's.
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
        MUTATING | VALIDATING => errors.webhooks(&spec::read::<Vec<_>>(&object["webhooks"])),
        POLICY => errors.policy(object["metadata"]["name"].as_str().unwrap_or_default(), &spec::read(&object["spec"])),
        BINDING => errors.binding(&spec::read(&object["spec"])),
        _ => {}
    }
    errors.0
}

#[derive(Default)]
struct Errors(Vec<FieldError>);

impl Errors {
    fn webhooks(&mut self, webhooks: &[spec::Webhook]) {
        let declarations = Declarations::of_webhook();
        for (index, webhook) in webhooks.iter().enumerate() {
            let versions = &webhook.admission_review_versions;
            if !versions.is_empty() && !versions.iter().any(|version| version == "v1" || version == "v1beta1") {
                let field = format!("webhooks[{index}].admissionReviewVersions");
                self.0.push(FieldError::invalid(field, json!(versions), "must include at least one of v1, v1beta1"));
            }
            self.conditions(&format!("webhooks[{index}]"), &webhook.match_conditions, &declarations);
        }
    }

    fn policy(&mut self, name: &str, spec: &spec::Policy) {
        if let Some(kind) = &spec.param_kind {
            self.param_kind(kind);
        }
        let mut declarations = Declarations::of_policy(spec.param_kind.is_some());
        // Variables are declared after the match conditions, which may not use them.
        self.conditions("spec", &spec.match_conditions, &declarations);
        for (index, Named { name, expression }) in spec.variables.iter().enumerate() {
            let field = format!("spec.variables[{index}].name");
            if self.is_given(&field, name, "name is not specified") && !is_identifier(name) {
                self.invalid(&field, name, "name is not a valid CEL identifier");
            }
            let field = format!("spec.variables[{index}].expression");
            if self.is_given(&field, expression, "expression is not specified") {
                self.compiled(&field, &declarations.variable(name, expression));
            }
        }
        for (index, validation) in spec.validations.iter().enumerate() {
            self.validation(&format!("spec.validations[{index}]"), validation, &declarations);
        }
        for (index, annotation) in spec.audit_annotations.iter().enumerate() {
            self.audit_annotation(&format!("spec.auditAnnotations[{index}]"), name, annotation, &declarations);
        }
    }

    fn binding(&mut self, spec: &spec::Binding) {
        let actions = &spec.validation_actions;
        if ["Deny", "Warn"].iter().all(|action| actions.iter().any(|it| it == action)) {
            let why = "must not contain both Deny and Warn (repeating the same validation failure information in the API \
                       response and headers serves no purpose)";
            self.0.push(FieldError::invalid("spec.validationActions", json!(actions), why));
        }
    }

    fn conditions(&mut self, parent: &str, conditions: &[Named], declarations: &Declarations) {
        for (index, Named { expression, .. }) in conditions.iter().enumerate() {
            let field = format!("{parent}.matchConditions[{index}].expression");
            if self.is_given(&field, expression, "") {
                self.compiled(&field, &declarations.condition(expression.trim()));
            }
        }
    }

    fn param_kind(&mut self, ParamKind { api_version, kind }: &ParamKind) {
        let field = "spec.paramKind.apiVersion";
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        if version.contains('/') {
            self.invalid(field, api_version, &format!("unexpected GroupVersion string: {api_version}"));
        } else if !api_version.is_empty() {
            if !group.is_empty() {
                self.name(field, group, "", &names::dns1123_subdomain(group));
            }
            if version.is_empty() {
                self.invalid(field, api_version, "version must be specified");
            } else {
                self.name(field, version, "", &names::dns1035_label(version));
            }
        }
        if !kind.is_empty() {
            let prefix = "may have mixed case, but should otherwise match: ";
            self.name("spec.paramKind.kind", kind, prefix, &names::dns1035_label(&kind.to_lowercase()));
        }
    }

    fn validation(&mut self, parent: &str, validation: &spec::Validation, declarations: &Declarations) {
        let spec::Validation { expression, message, message_expression, .. } = validation;
        let field = format!("{parent}.expression");
        if self.is_given(&field, expression, "expression is not specified") {
            self.compiled(&field, &declarations.condition(expression));
        }
        let field = format!("{parent}.messageExpression");
        if is_blank(message_expression) {
            self.invalid(&field, message_expression, "must be non-empty if specified");
        } else if !message_expression.is_empty() {
            self.compiled(&field, &declarations.message(message_expression));
        }
        let field = format!("{parent}.message");
        if is_blank(message) {
            self.invalid(&field, message, "message must be non-empty if specified");
        } else if message.trim().contains(['\n', '\r']) {
            self.invalid(&field, message, "message must not contain line breaks");
        }
    }

    fn audit_annotation(
        &mut self,
        parent: &str,
        policy: &str,
        it: &spec::AuditAnnotation,
        declarations: &Declarations,
    ) {
        if !policy.is_empty() && !it.key.is_empty() {
            let key = format!("{policy}/{}", it.key);
            names::qualified_name(&key).iter().for_each(|why| self.invalid(&format!("{parent}.key"), &key, why));
        }
        let (field, source) = (format!("{parent}.valueExpression"), &it.value_expression);
        if source.trim().len() > MAX_VALUE_EXPRESSION_BYTES {
            let why = format!("must not exceed {MAX_VALUE_EXPRESSION_BYTES} bytes in length");
            self.0.push(FieldError::required(field, &why));
        } else if self.is_given(&field, source, "valueExpression is not specified") {
            self.compiled(&field, &declarations.audit_annotation(source));
        }
    }

    /// Returns whether a required text has content. Reports white space; `api` reports a text that is empty.
    fn is_given(&mut self, field: &str, text: &str, why: &str) -> bool {
        if is_blank(text) {
            self.0.push(FieldError::required(field, why));
        }
        !text.trim().is_empty()
    }

    fn compiled(&mut self, field: &str, expression: &Expression) {
        if let Err(why) = &expression.program {
            self.invalid(field, &expression.source, why);
        }
    }

    fn name(&mut self, field: &str, value: &str, prefix: &str, problems: &[String]) {
        if !problems.is_empty() {
            self.invalid(field, value, &format!("{prefix}{}", problems.join(",")));
        }
    }

    fn invalid(&mut self, field: &str, value: &str, why: &str) {
        self.0.push(FieldError::invalid(field, json!(value), why));
    }
}

fn is_blank(text: &str) -> bool {
    !text.is_empty() && text.trim().is_empty()
}

/// Returns whether a name is an identifier of CEL and not a reserved word, which is when it needs no escaping.
fn is_identifier(name: &str) -> bool {
    cel::escape(name).is_some_and(|escaped| escaped == name.replace("__", "__underscores__"))
}
