//! Compiling an expression in an environment, and evaluating it with bindings.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::Arc;

use crate::bindings::{Bindings, LAZY_PARENT};
use crate::eval::Interpreter;
use crate::meter::Meter;
use crate::shape::{Field, Shape};
use crate::tree::Expr;
use crate::types::Type;
use crate::value::Value;
use crate::{check, cost, issue, patch, prepare, syntax};

/// The variables that expressions may use. All of Kubernetes' libraries are always available.
#[derive(Clone, Debug, Default)]
pub struct Environment {
    variables: BTreeMap<String, Shape>,
    lazy: BTreeMap<String, Field>,
    has_patch_types: bool,
}

impl Environment {
    /// Returns an environment without variables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Declares a variable, or replaces its declaration. The name may have dots: `authorizer.requestResource`.
    pub fn variable(mut self, name: &str, shape: Shape) -> Self {
        self.variables.insert(name.to_owned(), shape);
        self
    }

    /// Declares `variables.<name>` of a policy with the result type of its program, or `Type::Dyn` if that did not
    /// compile. Bind it with [`Bindings::lazy`].
    pub fn lazy(mut self, name: &str, ty: &Type) -> Self {
        self.lazy.insert(name.to_owned(), Field::new(name, Shape::of(declarable(ty))));
        self
    }

    /// Adds `Object`, `JSONPatch` and `jsonpatch.escapeKey`, for the mutations of a policy. The results of its programs
    /// are [`Output::Patch`].
    pub fn with_patch_types(self) -> Self {
        Self { has_patch_types: true, ..self }
    }

    /// Parses `source`, checks its types and estimates its cost.
    pub fn compile(&self, source: &str) -> Result<Program, CompileError> {
        let invalid = |issues| CompileError::Invalid(issue::render(issues, source));
        let mut tree = syntax::parse(source).map_err(|issue| invalid(vec![issue]))?;
        let mut variables = self.variables.clone();
        if !self.lazy.is_empty() {
            variables.insert(LAZY_PARENT.to_owned(), Shape::of_fields("kubernetes.variables", self.lazy.clone(), 2));
        }
        let issues = check::check(&mut tree, &variables, self.has_patch_types);
        if !issues.is_empty() {
            return Err(invalid(issues));
        }
        let max_cost = cost::estimate(&tree, variables.get("self"));
        prepare::prepare(&mut tree).map_err(|error| CompileError::Instantiation(error.to_string()))?;
        Ok(Program { tree: Arc::new(tree), max_cost, is_patch: self.has_patch_types })
    }
}

/// Returns the type that a lazy variable is declared with. Upstream keeps only scalars, lists and maps.
fn declarable(ty: &Type) -> Type {
    match ty {
        Type::List(item) => Type::list(declarable(item)),
        Type::Map(key, value) => Type::map(declarable(key), declarable(value)),
        Type::Optional(_) | Type::Object(_) | Type::Opaque(_) | Type::Meta(_) | Type::Parameter(_) | Type::Error => {
            Type::Dyn
        }
        scalar => scalar.clone(),
    }
}

/// The reason why an expression does not compile. It prints as the bare message, without Kubernetes' prefix.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum CompileError {
    /// Errors of syntax or types: `ERROR: <input>:1:5: undefined field 'x'\n | self.x\n | ....^`.
    /// Kubernetes puts `compilation failed: ` before them.
    Invalid(String),
    /// A constant that cannot be prepared, such as the pattern of `find`.
    /// Kubernetes puts `program instantiation failed: ` before it.
    Instantiation(String),
}

impl fmt::Display for CompileError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (Self::Invalid(message) | Self::Instantiation(message)) = self;
        f.write_str(message)
    }
}

/// A checked expression. It is `Send` and `Sync`, and clones share their memory.
#[derive(Clone, Debug)]
pub struct Program {
    tree: Arc<Expr>,
    max_cost: u64,
    is_patch: bool,
}

impl Program {
    /// Returns the type of the result, which is `Type::Dyn` if it is known only at runtime.
    pub fn result_type(&self) -> &Type {
        &self.tree.ty
    }

    /// Returns true if the expression uses the declared variable `name`.
    pub fn references(&self, name: &str) -> bool {
        self.tree.references(name)
    }

    /// Returns the estimated cost of one evaluation with the largest values that the declarations allow.
    pub fn max_cost(&self) -> u64 {
        self.max_cost
    }

    /// Evaluates the expression, and stops as soon as its cost exceeds `cost_limit`.
    pub fn evaluate(&self, bindings: &Bindings<'_>, cost_limit: u64) -> Evaluation {
        let meter = Meter::new(cost_limit);
        let result = Interpreter::new(bindings, &meter, 0).evaluate(&self.tree).and_then(|value| {
            Ok(match value {
                _ if self.is_patch => Output::Patch(patch::to_json(&value, &meter)?),
                Value::Null => Output::Null,
                Value::Bool(value) => Output::Bool(value),
                Value::String(text) => Output::String(text.as_str().to_owned()),
                other => Output::Other(other.type_name()),
            })
        });
        Evaluation { result, cost: meter.total().saturating_add(bindings.take_lazy_cost()) }
    }

    pub(crate) fn tree(&self) -> &Expr {
        &self.tree
    }
}

/// The outcome of [`Program::evaluate`].
#[derive(Clone, Debug, PartialEq)]
pub struct Evaluation {
    pub result: Result<Output, EvalError>,
    /// The cost to take from the request's budget, also after an error. It includes lazy variables that ran in this
    /// call.
    pub cost: u64,
}

/// The result of an expression, reduced to the types that Kubernetes uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Output {
    Null,
    Bool(bool),
    String(String),
    /// The result of a mutation as JSON, or the reason why it has no such form.
    Patch(Result<serde_json::Value, String>),
    /// Any other value, by the name of its type.
    Other(String),
}

/// The reason why an evaluation has no result. It prints as upstream's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum EvalError {
    /// `operation cancelled: actual cost limit exceeded`
    CostLimit,
    /// A function or operator got values of the wrong type: `no such overload`, for most with their types.
    NoOverload(Box<str>),
    /// Any other error, such as `no such key: x`.
    Failed(String),
}

impl fmt::Display for EvalError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Self::CostLimit => "operation cancelled: actual cost limit exceeded",
            Self::NoOverload(message) => message,
            Self::Failed(message) => message,
        })
    }
}

impl From<String> for EvalError {
    fn from(message: String) -> Self {
        Self::Failed(message)
    }
}

impl From<&str> for EvalError {
    fn from(message: &str) -> Self {
        Self::Failed(message.to_owned())
    }
}
