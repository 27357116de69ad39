//! The values of an evaluation's variables.

use std::cell::{Cell, OnceCell};
use std::collections::BTreeMap;

use serde_json::Value as Json;

use crate::access::{AccessTarget, Authorize, ResourceCheck};
use crate::eval::Interpreter;
use crate::meter::{Meter, Outcome};
use crate::program::{EvalError, Program};
use crate::shape::{Kind, Shape};
use crate::value::{Foreign, Value, view};

/// The variable whose fields are a policy's lazy variables.
pub(crate) const LAZY_PARENT: &str = "variables";

/// The values of variables. They are borrowed, and read through the shapes that the program was compiled with.
/// Using a declared variable that is not bound is an error of evaluation. Bindings are not `Send`: drop them before an
/// `await`.
#[derive(Default)]
pub struct Bindings<'a> {
    variables: BTreeMap<&'a str, Bound<'a>>,
    lazy: BTreeMap<&'a str, Lazy<'a>>,
    authorize: Option<Authorize<'a>>,
    /// The cost of the lazy variables that have run since the last evaluation ended.
    lazy_cost: Cell<u64>,
}

enum Bound<'a> {
    Json(&'a Json),
    Optional(Option<&'a Json>),
    Value(Value<'a>),
}

struct Lazy<'a> {
    program: Result<&'a Program, &'a str>,
    result: OnceCell<Outcome<Value<'a>>>,
}

impl<'a> Bindings<'a> {
    /// Returns bindings without variables.
    pub fn new() -> Self {
        Self::default()
    }

    /// Binds a variable. JSON's `null` is CEL's `null` under every shape, but an object's field that is `null` is
    /// absent.
    pub fn json(mut self, name: &'a str, value: &'a Json) -> Self {
        self.variables.insert(name, Bound::Json(value));
        self
    }

    /// Binds a variable that was declared with [`Shape::optional`].
    pub fn optional(mut self, name: &'a str, value: Option<&'a Json>) -> Self {
        self.variables.insert(name, Bound::Optional(value));
        self
    }

    /// Binds `authorizer`, and `authorizer.requestResource` to a check of `request_resource`.
    pub fn authorizer(mut self, authorize: Authorize<'a>, request_resource: ResourceCheck) -> Self {
        let check = Foreign::Check(None, AccessTarget::Resource(request_resource));
        self.variables.insert("authorizer", Bound::Value(Foreign::Authorizer(None).into()));
        self.variables.insert("authorizer.requestResource", Bound::Value(check.into()));
        self.authorize = Some(authorize);
        self
    }

    /// Binds `variables.<name>`. The program runs when an expression first uses it, at most once for these bindings and
    /// under a cost limit of its own. If it did not compile, pass the message of that error.
    pub fn lazy(mut self, name: &'a str, program: Result<&'a Program, &'a str>) -> Self {
        self.lazy.insert(name, Lazy { program, result: OnceCell::new() });
        self
    }

    pub(crate) fn authorize(&self) -> Option<Authorize<'a>> {
        self.authorize
    }

    pub(crate) fn take_lazy_cost(&self) -> u64 {
        self.lazy_cost.take()
    }

    pub(crate) fn value(&self, name: &str, shape: &Shape, meter: &Meter) -> Outcome<Value<'a>> {
        let shape = if let Kind::Optional(inner) = shape.kind() { inner } else { shape };
        match self.variables.get(name) {
            Some(Bound::Json(json)) => view(json, Some(shape), meter),
            Some(Bound::Optional(json)) => {
                Value::optional(json.map(|json| view(json, Some(shape), meter)).transpose()?)
            }
            Some(Bound::Value(value)) => Ok(value.clone()),
            None => Err(format!("no such attribute(s): {name}").into()),
        }
    }

    /// Returns the value of `parent.name` if that is a lazy variable.
    pub(crate) fn lazy_value(
        &self,
        parent: &str,
        name: &str,
        meter: &Meter,
        depth: usize,
    ) -> Option<Outcome<Value<'a>>> {
        let lazy = self.lazy.get(name).filter(|_| parent == LAZY_PARENT)?;
        if lazy.result.get().is_none() {
            // Upstream runs any number of variables before it checks the request's budget.
            if self.lazy_cost.get() > crate::REQUEST_COST_BUDGET {
                return Some(Err(EvalError::CostLimit));
            }
            let result = self.run(name, lazy, meter.limit, depth);
            lazy.result.get_or_init(|| result);
        }
        Some(match lazy.result.get()? {
            Err(EvalError::Failed(message)) => meter.scan(message.len()).and(Err(message.as_str().into())),
            result => result.clone(),
        })
    }

    fn run(&self, name: &str, lazy: &Lazy<'a>, limit: u64, depth: usize) -> Outcome<Value<'a>> {
        let program =
            lazy.program.map_err(|error| format!("composited variable {name:?} fails to compile: {error}"))?;
        let meter = Meter::new(limit);
        let result = Interpreter::new(self, &meter, depth).evaluate(program.tree());
        self.lazy_cost.set(self.lazy_cost.get().saturating_add(meter.total()));
        result.map_err(|error| format!("composited variable {name:?} fails to evaluate: {error}").into())
    }
}
