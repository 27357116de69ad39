//! The expressions of a policy, and one run of them.

use crate::expressions::{Budget, Conditions, Declarations, Evaluated, Expression, Inputs};
use crate::spec;
use cel::{Output, REQUEST_COST_BUDGET};

/// Maximum size of the result of a `messageExpression`, as in upstream.
const MAX_MESSAGE_BYTES: usize = 5 * 1024;

/// Length at which the value of an audit annotation is truncated, as in upstream.
const MAX_ANNOTATION_BYTES: usize = 10 * 1024;

/// An HTTP status code with its reason.
type Reason = (u16, &'static str);
const INVALID: Reason = (422, "Invalid");
const OTHER_REASONS: [Reason; 3] = [(401, "Unauthorized"), (403, "Forbidden"), (413, "RequestEntityTooLarge")];

/// The compiled expressions of a policy.
#[derive(Debug)]
pub struct Checks {
    variables: Vec<(String, Expression)>,
    conditions: Conditions,
    validations: Vec<Validation>,
    annotations: Vec<(String, Expression)>,
}

#[derive(Debug)]
struct Validation {
    expression: Expression,
    message_expression: Option<Expression>,
    /// The message if there is no `messageExpression`, or it gives no usable result.
    message: String,
    reason: Reason,
}

/// The outcome of a run, before the failure policy and the binding's actions apply.
#[derive(Debug, Default)]
pub struct Report {
    pub failures: Vec<Failure>,
    /// Keys and values of the audit annotations that are neither null nor empty.
    pub annotations: Vec<(String, String)>,
    /// The first error of an audit annotation.
    pub annotation_error: Option<String>,
}

/// A validation that did not pass.
#[derive(Debug)]
pub struct Failure {
    pub message: String,
    pub reason: Reason,
    /// True if an expression could not be evaluated, false if it was false.
    pub is_error: bool,
    /// Index of the validation.
    pub index: usize,
}

impl Failure {
    /// Creates the failure of an expression that could not be evaluated.
    pub fn error(message: String) -> Self {
        Self { message, reason: INVALID, is_error: true, index: 0 }
    }
}

impl Checks {
    /// Compiles a policy. An error in an expression is reported when it is evaluated.
    pub fn compile(spec: &spec::Policy) -> Self {
        let mut declarations = Declarations::of_policy(spec.param_kind.is_some());
        let variables = declarations.variables(&spec.variables);
        let annotations = spec
            .audit_annotations
            .iter()
            .map(|it| (it.key.clone(), declarations.audit_annotation(&it.value_expression)));
        Self {
            variables,
            conditions: Conditions::compile(&spec.match_conditions, &declarations),
            validations: spec.validations.iter().map(|it| Validation::compile(it, &declarations)).collect(),
            annotations: annotations.collect(),
        }
    }

    /// Evaluates the policy for one request and one set of parameters.
    pub fn run(&self, inputs: Inputs<'_>) -> Report {
        let mut inputs = inputs;
        inputs.variables = &self.variables;
        self.try_run(inputs).unwrap_or_else(|why| Report { failures: vec![Failure::error(why)], ..Report::default() })
    }

    fn try_run(&self, inputs: Inputs<'_>) -> Result<Report, String> {
        // Upstream gives match conditions no `namespaceObject`.
        let mut for_conditions = inputs;
        for_conditions.namespace = None;
        if !self.conditions.hold(&for_conditions)? {
            return Ok(Report::default());
        }
        let failures = self.validate(&inputs)?;
        let expressions = self.annotations.iter().map(|(_, expression)| expression);
        let values = Budget(REQUEST_COST_BUDGET).evaluate(expressions, &inputs.bindings())?;
        let annotations = self.annotations.iter().zip(&values).filter_map(|((key, _), value)| {
            let text = if let Ok(Output::String(text)) = value { text.trim() } else { "" };
            (!text.is_empty()).then(|| (key.clone(), text[..text.floor_char_boundary(MAX_ANNOTATION_BYTES)].to_owned()))
        });
        Ok(Report {
            failures,
            annotations: annotations.collect(),
            annotation_error: values.into_iter().find_map(Result::err),
        })
    }

    fn validate(&self, inputs: &Inputs<'_>) -> Result<Vec<Failure>, String> {
        let mut budget = Budget(REQUEST_COST_BUDGET);
        let expressions = self.validations.iter().map(|validation| &validation.expression);
        let results = inputs.with_authorizer(|bindings| budget.evaluate(expressions, bindings))?;
        let bindings = inputs.bindings();
        let mut failures = Vec::new();
        for (index, (validation, result)) in self.validations.iter().zip(results).enumerate() {
            match result {
                Ok(Output::Bool(true)) => {}
                Err(why) => failures.push(Failure { index, ..Failure::error(why) }),
                // Upstream also computes the messages of validations that pass, which only spends the budget.
                Ok(_) => failures.push(match budget.evaluate(&validation.message_expression, &bindings) {
                    Ok(mut message) => validation.failure(index, message.pop()),
                    Err(why) => Failure { index, ..Failure::error(format!("failed messageExpression: {why}")) },
                }),
            }
        }
        Ok(failures)
    }
}

impl Validation {
    fn compile(spec: &spec::Validation, declarations: &Declarations) -> Self {
        let message = match spec.message.trim() {
            "" => format!("failed expression: {}", spec.expression.trim()),
            message => message.to_owned(),
        };
        let source = &spec.message_expression;
        Self {
            expression: declarations.condition(&spec.expression),
            message_expression: (!source.is_empty()).then(|| declarations.message(source)),
            message,
            reason: OTHER_REASONS.into_iter().find(|(_, name)| *name == spec.reason).unwrap_or(INVALID),
        }
    }

    fn failure(&self, index: usize, computed: Option<Evaluated>) -> Failure {
        let computed = if let Some(Ok(Output::String(text))) = &computed { text.trim() } else { "" };
        let is_usable = (1..=MAX_MESSAGE_BYTES).contains(&computed.len()) && !computed.contains('\n');
        let message = if is_usable { computed } else { &self.message };
        Failure { message: message.to_owned(), reason: self.reason, is_error: false, index }
    }
}
