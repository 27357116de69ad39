//! Validates the CEL rules of a schema: their fields, their types, and their estimated cost.

use super::internal;
use super::schema::Context;
use crate::schema::{Schema, field_path, structural};
use api::field::{Errors, Path};
use std::cmp::Reverse;

/// Upstream's limits on the estimated cost of one expression, and of all in a schema.
const EXPRESSION_COST_LIMIT: u64 = 10_000_000;
const SCHEMA_COST_LIMIT: u64 = 100_000_000;

/// Maximum number of expressions that are reported if a schema exceeds its cost limit.
const MAX_REPORTED_EXPRESSIONS: usize = 4;

const REASONS: [&str; 4] = ["FieldValueDuplicate", "FieldValueForbidden", "FieldValueInvalid", "FieldValueRequired"];

/// Validates the fields of a node's rules, without compiling them.
pub(super) fn validate_fields(schema: &Schema, path: &Path<'_>, errors: &mut Errors) {
    let has_lines = |text: &str| text.contains(['\n', '\r']);
    let is_blank = |text: &str| !text.is_empty() && text.trim().is_empty();
    let checks_paths =
        schema.rules.iter().any(|rule| !rule.field_path.is_empty()) && structural::unsupported(schema).is_none();
    let path = path.child("x-kubernetes-validations");
    for (i, rule) in schema.rules.iter().enumerate() {
        let path = path.index(i);
        let message_path = path.child("message");
        if rule.source.trim().is_empty() {
            errors.required(&path.child("rule"), "rule is not specified");
        } else if is_blank(&rule.message) {
            errors.invalid_text(&message_path, &rule.message, "must be non-empty if specified");
        } else if has_lines(rule.message.trim()) {
            errors.invalid_text(&message_path, &rule.message, "must not contain line breaks");
        } else if has_lines(rule.source.trim()) && rule.message.is_empty() {
            errors.required(&message_path, "message must be specified if rule contains line breaks");
        }
        if is_blank(&rule.message_expression) {
            errors.required(&path.child("messageExpression"), "messageExpression must be non-empty if specified");
        }
        if let Some(reason) = &rule.reason {
            errors.supported(&path.child("reason"), reason, &REASONS);
        }
        for (wrong, why) in [
            (is_blank(&rule.field_path), "must be non-empty if specified"),
            (has_lines(&rule.field_path), "must not contain line breaks"),
            (checks_paths && field_path::resolve(&rule.field_path, schema, true).is_err(), "must be a valid path"),
        ] {
            if wrong {
                errors.invalid_text(&path.child("fieldPath"), &rule.field_path, why);
            }
        }
    }
}

/// Compiles a node's rules, and adds up their costs.
pub(super) fn compile(schema: &Schema, path: &Path<'_>, context: Context<'_>, costs: &mut Costs, errors: &mut Errors) {
    let path = path.child("x-kubernetes-validations");
    let Some(shape) = schema.shape() else {
        let message = "Internal error: internal error: failed to construct type information for \
                       x-kubernetes-validations rules: unable to convert structural schema to CEL declarations";
        return errors.push(&path, "InternalError", format_args!("{message}"));
    };
    let cardinality = context.cardinality.unwrap_or_else(|| shape.max_cardinality());
    for (i, (rule, compiled)) in schema.rules.iter().zip(schema.compiled()).enumerate() {
        let path = path.index(i);
        for (name, program, runs) in
            [("rule", Some(&compiled.program), cardinality), ("messageExpression", compiled.message.as_ref(), 1)]
        {
            match program {
                Some(Ok(program)) => {
                    costs.add(name, program.max_cost().saturating_mul(runs), &path.child(name), errors)
                }
                Some(Err(why)) => errors.invalid(&path.child(name), internal::rule(&rule.json), why),
                None => {}
            }
        }
        match (compiled.uses_old_self, context.uncorrelated, rule.optional_old_self) {
            (true, Some(list), _) => {
                let why =
                    format_args!("oldSelf cannot be used on the uncorrelatable portion of the schema within {list}");
                errors.invalid_text(&path.child("rule"), &rule.source, why);
            }
            (false, _, Some(optional)) => {
                errors.invalid(
                    &path.child("optionalOldSelf"),
                    optional,
                    "may not be set if oldSelf is not used in rule",
                );
            }
            (true, None, _) | (false, _, None) => {}
        }
    }
}

/// The estimated costs of a schema's expressions.
#[derive(Default)]
pub(super) struct Costs {
    total: u64,
    /// The costs and paths of the most expensive ones, in descending order.
    culprits: Vec<(u64, String)>,
}

impl Costs {
    fn add(&mut self, name: &str, cost: u64, path: &Path<'_>, errors: &mut Errors) {
        if cost > EXPRESSION_COST_LIMIT {
            errors.forbidden(path, format_args!("estimated {name} cost {}", excess(cost, EXPRESSION_COST_LIMIT)));
        }
        self.total = self.total.saturating_add(cost);
        let is_among_highest = self.culprits.get(MAX_REPORTED_EXPRESSIONS - 1).is_none_or(|(lowest, _)| cost > *lowest);
        if cost >= SCHEMA_COST_LIMIT / 100 && is_among_highest {
            self.culprits.push((cost, path.to_string()));
            self.culprits.sort_by_key(|(cost, _)| Reverse(*cost));
            self.culprits.truncate(MAX_REPORTED_EXPRESSIONS);
        }
    }

    /// Reports errors if the total is too high. `path` is that of the schema.
    pub(super) fn report(&self, path: &Path<'_>, errors: &mut Errors) {
        if self.total <= SCHEMA_COST_LIMIT {
            return;
        }
        let whole = "for entire OpenAPIv3 schema";
        for (_, path) in &self.culprits {
            errors
                .forbidden(path, format_args!("contributed to estimated rule cost total exceeding cost limit {whole}"));
        }
        let excess = excess(self.total, SCHEMA_COST_LIMIT);
        errors.forbidden(path, format_args!("x-kubernetes-validations estimated rule cost total {whole} {excess}"));
    }
}

fn excess(cost: u64, limit: u64) -> String {
    let factor = match cost as f64 / limit as f64 {
        factor if factor > 100.0 => "more than 100".to_owned(),
        factor if factor < 1.5 => format!("{factor:.6}"),
        factor => format!("{factor:.1}"),
    };
    format!(
        "exceeds budget by factor of {factor}x (try simplifying the rule, or adding maxItems, maxProperties, and \
         maxLength where arrays, maps, and strings are declared)"
    )
}
