//! Evaluates the CEL rules of a schema on a value, within the cost budget of a request.
//!
//! On an update, a rule without `oldSelf` that fails on an unchanged value is only a warning (ratcheting). A value that
//! has no old value counts as unchanged if its nearest ancestor that has one is unchanged.

use super::Schema;
use super::correlation::{OldItems, is_unchanged};
use super::programs::{Compiled, Rule};
use crate::steps::Steps;
use api::field::{Errors, Path, ROOT};
use api::go::{Quoted, Shown};
use cel::{Bindings, CALL_COST_LIMIT, EvalError, Output, Program, REQUEST_COST_BUDGET};
use serde_json::Value;
use std::cell::OnceCell;

/// Upstream's limit on the result of a `messageExpression`.
const MAX_MESSAGE_BYTES: usize = 5 * 1024;

/// The steps that an evaluation takes besides its cost. The cost of a constant rule is zero.
const EVALUATION_STEPS: usize = 20;

const OUT_OF_BUDGET: &str = "due to running out of cost budget, no further validation rules will be run";

/// Evaluates rules within a cost budget.
pub(crate) struct Evaluator<'a> {
    /// The cost that is left, or `None` once the rules have been stopped.
    pub budget: Option<u64>,
    /// The errors that were ratcheted.
    pub warnings: Errors,
    pub steps: &'a mut Steps,
}

/// A value with the one that it replaces.
struct Change<'a> {
    schema: &'a Schema,
    new: &'a Value,
    old: &'a Value,
    unchanged: OnceCell<bool>,
}

/// A value with its schema and path.
#[derive(Clone, Copy)]
struct Node<'a> {
    schema: &'a Schema,
    value: &'a Value,
    old: Option<&'a Value>,
    path: &'a Path<'a>,
    /// False if errors are never ratcheted here.
    ratchets: bool,
    /// The change of this value or, if it has no old value, of its nearest ancestor that has one.
    change: Option<&'a Change<'a>>,
}

impl<'a> Evaluator<'a> {
    pub(crate) fn new(steps: &'a mut Steps) -> Self {
        Self { budget: Some(REQUEST_COST_BUDGET), warnings: Errors::default(), steps }
    }

    /// Evaluates the rules on an object.
    pub(crate) fn object(&mut self, schema: &Schema, value: &Value, old: Option<&Value>, errors: &mut Errors) {
        self.visit(Node { schema, value, old, path: &ROOT, ratchets: true, change: None }, errors);
    }

    /// Evaluates the rules on a default: as an update that keeps it, and then as a new value.
    pub(crate) fn default(&mut self, schema: &Schema, value: &Value, path: &Path<'_>, errors: &mut Errors) {
        let (budget, count) = (self.budget, errors.len());
        let node = Node { schema, value, old: Some(value), path, ratchets: false, change: None };
        self.visit(node, errors);
        if errors.len() == count {
            let left = std::mem::replace(&mut self.budget, budget);
            self.visit(Node { old: None, ..node }, errors);
            self.budget = self.budget.min(left);
        }
    }

    /// Returns `None` if the rules have been stopped.
    fn visit(&mut self, node: Node<'_>, errors: &mut Errors) -> Option<()> {
        let Node { schema, value, old, path, ratchets, .. } = node;
        self.budget?;
        if !schema.contains.rules || value.is_null() {
            return Some(());
        }
        let change = old.filter(|_| ratchets).map(|old| Change { schema, new: value, old, unchanged: OnceCell::new() });
        let node = Node { change: change.as_ref().or(node.change).filter(|_| ratchets), ..node };
        if !schema.rules.is_empty() && self.run_all(node, errors).is_none() {
            self.budget = None;
            return None;
        }
        match (value, &schema.items) {
            (Value::Object(map), _) => {
                for (name, value) in map {
                    let Some((schema, field)) = schema.field_at(name, path) else { continue };
                    let old = old.and_then(|old| old.get(name));
                    let ratchets = ratchets && !(path.is_root() && matches!(&name[..], "apiVersion" | "kind"));
                    self.visit(Node { schema, value, old, path: &field, ratchets, ..node }, errors)?;
                }
            }
            (Value::Array(items), Some(item_schema)) if item_schema.contains.rules => {
                let before = OldItems::new(schema, old);
                for (i, value) in items.iter().enumerate() {
                    let (old, path) = (before.get(value), path.index(i));
                    self.visit(Node { schema: item_schema, value, old, path: &path, ..node }, errors)?;
                }
            }
            _ => {}
        }
        Some(())
    }

    fn run_all(&mut self, node: Node<'_>, errors: &mut Errors) -> Option<()> {
        let Node { schema, path, .. } = node;
        if self.budget == Some(0) {
            errors.invalid_text(path, &schema.ty, format_args!("validation failed {OUT_OF_BUDGET}"));
            return None;
        }
        for (rule, compiled) in schema.rules.iter().zip(schema.compiled()) {
            self.steps.take(EVALUATION_STEPS).then_some(())?;
            match &compiled.program {
                Ok(program) => self.run(rule, compiled, program, node, errors)?,
                Err(why) => errors.invalid_text(path, &schema.ty, format_args!("rule compile error: {why}")),
            }
        }
        Some(())
    }

    fn run(
        &mut self,
        rule: &Rule,
        compiled: &Compiled,
        program: &Program,
        node: Node<'_>,
        errors: &mut Errors,
    ) -> Option<()> {
        let old = node.old.filter(|old| !old.is_null());
        let bindings = Bindings::new().json("self", node.value);
        let bindings = match (rule.optional_old_self, old) {
            (Some(true), old) => bindings.optional("oldSelf", old),
            (_, Some(old)) => bindings.json("oldSelf", old),
            (_, None) if compiled.uses_old_self => return Some(()),
            (_, None) => bindings,
        };
        let mut report = |why: std::fmt::Arguments<'_>| errors.invalid_text(node.path, &node.schema.ty, why);
        let name = name_of(rule);
        match self.evaluate(program, &bindings) {
            None => {
                report(format_args!("validation failed {OUT_OF_BUDGET}"));
                return None;
            }
            Some(Err(error @ EvalError::CostLimit)) => {
                let why = "no further validation rules will be run due to call cost exceeds limit for rule";
                report(format_args!("'{error}': {why}: {name}"));
                return None;
            }
            Some(Err(EvalError::NoOverload(error))) => {
                let why = "call arguments did not match a supported operator, function or macro signature for rule";
                report(format_args!("'{error}': {why}: {name}"));
            }
            Some(Err(EvalError::Failed(error))) => report(format_args!("{error} evaluating rule: {name}")),
            Some(Ok(Output::Bool(true))) => {}
            // Upstream never gives a `messageExpression` an optional `oldSelf`, so one that uses it fails.
            Some(Ok(_)) if rule.optional_old_self == Some(true) => {
                return self.report_failure(rule, compiled, node, &Bindings::new().json("self", node.value), errors);
            }
            Some(Ok(_)) => return self.report_failure(rule, compiled, node, &bindings, errors),
        }
        Some(())
    }

    /// Returns `None` if the cost exceeds the budget.
    fn evaluate(&mut self, program: &Program, bindings: &Bindings<'_>) -> Option<Result<Output, EvalError>> {
        let evaluation = program.evaluate(bindings, CALL_COST_LIMIT);
        self.budget = Some(self.budget?.checked_sub(evaluation.cost)?);
        Some(evaluation.result)
    }

    fn report_failure(
        &mut self,
        rule: &Rule,
        compiled: &Compiled,
        node: Node<'_>,
        bindings: &Bindings<'_>,
        errors: &mut Errors,
    ) -> Option<()> {
        let message = self.message(rule, compiled, bindings);
        let unchanged = |it: &Change<'_>| *it.unchanged.get_or_init(|| is_unchanged(it.schema, it.new, it.old));
        let ratcheted = !compiled.uses_old_self && node.change.is_some_and(unchanged);
        let out = if ratcheted { &mut self.warnings } else { errors };
        let path = if compiled.field.is_empty() { *node.path } else { node.path.child(&compiled.field) };
        let message = match message {
            Ok(message) => message,
            Err(why) => {
                out.invalid_text(&path, &node.schema.ty, why);
                return None;
            }
        };
        let message = std::fmt::from_fn(|f| match &message {
            Some(message) => f.write_str(message),
            None if rule.message.is_empty() => write!(f, "failed rule: {}", name_of(rule)),
            None => f.write_str(name_of(rule)),
        });
        let shows_value = !matches!(node.schema.ty.as_str(), "object" | "array");
        let value = std::fmt::from_fn(|f| if shows_value { write!(f, ": {}", Shown(node.value)) } else { Ok(()) });
        match rule.reason.as_deref() {
            Some("FieldValueForbidden") => out.forbidden(&path, message),
            Some("FieldValueRequired") => {
                out.push(&path, "FieldValueRequired", format_args!("Required value: {message}"))
            }
            Some("FieldValueDuplicate") => {
                out.push(&path, "FieldValueDuplicate", format_args!("Duplicate value{value}"))
            }
            _ => out.push(&path, "FieldValueInvalid", format_args!("Invalid value{value}: {message}")),
        }
        Some(())
    }

    /// Returns the result of the rule's `messageExpression` if there is a usable one. An error stops all rules.
    fn message(&mut self, rule: &Rule, compiled: &Compiled, bindings: &Bindings<'_>) -> Result<Option<String>, String> {
        let Some(Ok(program)) = &compiled.message else { return Ok(None) };
        match self.evaluate(program, bindings) {
            None => Err(format!("messageExpression evaluation failed {OUT_OF_BUDGET}")),
            Some(Err(EvalError::CostLimit)) => Err(format!(
                "no further validation rules will be run due to call cost exceeds limit for messageExpression: {}",
                Quoted(&rule.message_expression)
            )),
            Some(Ok(Output::String(message))) => {
                let message = message.trim();
                let usable = (1..=MAX_MESSAGE_BYTES).contains(&message.len()) && !message.contains('\n');
                Ok(usable.then(|| message.to_owned()))
            }
            Some(Ok(_) | Err(EvalError::NoOverload(_) | EvalError::Failed(_))) => Ok(None),
        }
    }
}

/// Returns the text by which errors refer to a rule.
fn name_of(rule: &Rule) -> &str {
    if rule.message.is_empty() { rule.source.trim() } else { rule.message.trim() }
}
