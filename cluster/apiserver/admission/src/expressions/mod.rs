//! The expressions of webhooks and policies: their compilation, their evaluation within a budget, and match conditions.

mod declarations;
mod inputs;

pub use declarations::Declarations;
pub use inputs::Inputs;

use crate::spec::Named;
use cel::{Bindings, CALL_COST_LIMIT, CompileError, Environment, MATCH_CONDITIONS_COST_BUDGET};
use cel::{Output, Program, Type};

/// An expression, compiled or not.
#[derive(Debug)]
pub struct Expression {
    pub source: String,
    /// The program, or upstream's message for its compile error.
    pub program: Result<Program, String>,
}

/// The type that an expression must have. As upstream, `dyn` is not accepted.
#[derive(Clone, Copy, Debug)]
enum Returns {
    Bool,
    String,
    StringOrNull,
    /// The type with this name.
    Patch(&'static str),
    Anything,
}

impl Expression {
    fn compile(source: &str, environment: &Environment, returns: Returns) -> Self {
        let program = environment.compile(source).map_err(|error| match error {
            CompileError::Invalid(why) => format!("compilation failed: {why}"),
            CompileError::Instantiation(why) => format!("program instantiation failed: {why}"),
        });
        let program = program.and_then(|program| {
            let actual = program.result_type();
            let (fits, expected) = match returns {
                Returns::Bool => (*actual == Type::Bool, "bool"),
                Returns::String => (*actual == Type::String, "string"),
                Returns::StringOrNull => (matches!(actual, Type::String | Type::Null), "one of [string null_type]"),
                Returns::Patch(name) => (actual.to_string() == name, name),
                Returns::Anything => (true, ""),
            };
            if fits { Ok(program) } else { Err(format!("must evaluate to {expected} but got {actual}")) }
        });
        Self { source: source.to_owned(), program }
    }
}

/// The cost that a group of expressions may still incur.
#[derive(Debug)]
pub struct Budget(pub u64);

/// The result of an expression, or the message of its error.
pub type Evaluated = Result<Output, String>;

impl Budget {
    /// Evaluates expressions in order.
    ///
    /// # Errors
    /// The budget ran out, which voids all results.
    pub fn evaluate<'a>(
        &mut self,
        expressions: impl IntoIterator<Item = &'a Expression>,
        bindings: &Bindings<'_>,
    ) -> Result<Vec<Evaluated>, String> {
        let mut results = Vec::new();
        for Expression { source, program } in expressions {
            results.push(match program {
                Ok(program) => {
                    let evaluation = program.evaluate(bindings, CALL_COST_LIMIT);
                    self.0 = self.0.checked_sub(evaluation.cost).ok_or(
                        "validation failed due to running out of cost budget, no further validation rules will be run",
                    )?;
                    evaluation.result.map_err(|error| format!("expression '{source}' resulted in error: {error}"))
                }
                Err(why) => Err(format!("compilation error: {why}")),
            });
        }
        Ok(results)
    }
}

/// The match conditions of a webhook or policy.
#[derive(Debug)]
pub struct Conditions(Vec<Expression>);

impl Conditions {
    /// Compiles `matchConditions`. An error in one is reported when it is evaluated.
    pub fn compile(conditions: &[Named], declarations: &Declarations) -> Self {
        Self(conditions.iter().map(|condition| declarations.condition(&condition.expression)).collect())
    }

    /// Returns whether all conditions are true.
    ///
    /// # Errors
    /// No condition is false, and at least one has an error. The failure policy decides.
    pub fn hold(&self, inputs: &Inputs<'_>) -> Result<bool, String> {
        if self.0.is_empty() {
            return Ok(true);
        }
        let mut budget = Budget(MATCH_CONDITIONS_COST_BUDGET);
        let results = inputs.with_authorizer(|bindings| budget.evaluate(&self.0, bindings))?;
        if results.contains(&Ok(Output::Bool(false))) {
            return Ok(false);
        }
        let mut errors: Vec<String> = Vec::new();
        for error in results.into_iter().filter_map(Result::err) {
            if !errors.contains(&error) {
                errors.push(error);
            }
        }
        match errors.as_slice() {
            [] => Ok(true),
            [one] => Err(one.clone()),
            several => Err(format!("[{}]", several.join(", "))),
        }
    }
}
