//! The interpreter. It walks the checked tree and charges each node its cost in cel-go's optimised programs.

mod macros;

use std::sync::Arc;

use crate::bindings::Bindings;
use crate::cost::Cost;
use crate::library::{Args, convert};
use crate::meter::{Meter, Outcome, STEP_WORK};
use crate::program::EvalError;
use crate::syntax::MAX_HEIGHT;
use crate::tree::{Call, Expr, Op, Selection};
use crate::value::{Entries, List, Text, Value, no_overload};

/// The cost of building a list, as upstream.
pub(crate) const LIST_COST: u64 = 10;
/// The cost of building a map, as upstream.
pub(crate) const MAP_COST: u64 = 30;
/// The cost of building an object, as upstream.
pub(crate) const OBJECT_COST: u64 = 40;
/// The depth that a lazy variable adds, for the stack frames between its use and its own tree.
const LAZY_DEPTH: usize = 2;
/// Maximum recursion depth, including lazy variables. A single expression never reaches it.
const MAX_DEPTH: usize = MAX_HEIGHT + 50;

pub(crate) struct Interpreter<'i, 'a> {
    bindings: &'i Bindings<'a>,
    meter: &'i Meter,
    locals: Vec<Value<'a>>,
    depth: usize,
}

impl<'i, 'a> Interpreter<'i, 'a> {
    /// Starts an evaluation. `depth` is that of the evaluation which needs this one, or 0.
    pub(crate) fn new(bindings: &'i Bindings<'a>, meter: &'i Meter, depth: usize) -> Self {
        Self { bindings, meter, locals: Vec::new(), depth }
    }

    pub(crate) fn evaluate(&mut self, expr: &Expr) -> Outcome<Value<'a>> {
        let value = self.resolve(expr);
        self.meter.charge(root_cost(expr))?;
        value
    }

    /// Evaluates `expr` without its [`root_cost`], as a link in a chain of selections, an index or a branch.
    fn resolve(&mut self, expr: &Expr) -> Outcome<Value<'a>> {
        self.meter.work(STEP_WORK)?;
        if self.depth > MAX_DEPTH {
            return Err("variables nest too deeply".into());
        }
        self.depth += 1;
        let args = &expr.args[..];
        let value = match &expr.op {
            Op::Constant(value) => Ok(value.clone()),
            Op::Name(_) => unreachable!("an unresolved name is an error of compilation"),
            Op::Variable(name, shape) => self.bindings.value(name, shape, self.meter),
            Op::Local(index) => Ok(self.locals[*index].clone()),
            Op::TypeName(ty) => Ok(Value::Type(Arc::new(ty.clone()))),
            Op::Select(field, selection) => self.select(&args[0], field, *selection),
            Op::Index { optional } => self.index(args, *optional),
            Op::List(optional) => self.list(args, optional),
            Op::Map(optional) => self.map(args, optional),
            Op::Object(name, fields) => self.object(name, fields, args),
            Op::Logic { decisive } => self.logic(args, *decisive),
            Op::Conditional => self.test(&args[0]).and_then(|holds| self.resolve(&args[if holds { 1 } else { 2 }])),
            Op::Call(call) => self.call(call, args),
            Op::OneOf(set) => self.one_of(&args[0], set),
            Op::Macro(kind, names) => self.expand(*kind, names.len(), expr),
        };
        self.depth -= 1;
        value
    }

    fn test(&mut self, expr: &Expr) -> Outcome<bool> {
        if let Value::Bool(holds) = self.evaluate(expr)? { Ok(holds) } else { Err(no_overload()) }
    }

    fn select(&mut self, operand: &Expr, field: &Arc<str>, selection: Selection) -> Outcome<Value<'a>> {
        if let Op::Variable(name, _) = &operand.op
            && let Some(value) = self.bindings.lazy_value(name, field, self.meter, self.depth + LAZY_DEPTH)
        {
            self.meter.charge(1)?;
            return match selection {
                Selection::Plain => value,
                Selection::Optional => Value::optional(Some(value?)),
                Selection::Presence => value.map(|_| true.into()),
            };
        }
        let operand = self.resolve(operand)?;
        self.qualify(&operand, &Value::String(Text::Shared(field.clone())), selection)
    }

    fn index(&mut self, args: &[Expr], optional: bool) -> Outcome<Value<'a>> {
        let operand = self.resolve(&args[0])?;
        let key = self.resolve(&args[1])?;
        self.qualify(&operand, &key, if optional { Selection::Optional } else { Selection::Plain })
    }

    /// Looks `key` up in `operand`. Below an optional value, every lookup is optional.
    fn qualify(&self, operand: &Value<'a>, key: &Value<'a>, selection: Selection) -> Outcome<Value<'a>> {
        let (container, is_required) = match operand {
            Value::Optional(inner) => (inner.as_deref(), false),
            plain => (Some(plain), selection == Selection::Plain),
        };
        self.meter.work(key.bytes() as u64)?;
        let found = match container {
            Some(Value::Map(map)) => map.get(key, self.meter)?,
            Some(Value::List(list)) => {
                let index = usize::try_from(list_index(key)?).ok().filter(|index| *index < list.len());
                index.map(|index| list.get(index, self.meter)).transpose()?
            }
            _ => None,
        };
        let is_charged = found.is_some() || is_required || (selection == Selection::Presence && container.is_some());
        self.meter.charge(is_charged.into())?;
        match found {
            _ if selection == Selection::Presence => Ok(found.is_some().into()),
            _ if !is_required => Value::optional(found),
            Some(value) => Ok(value),
            None if matches!(operand, Value::List(_)) => {
                Err(format!("index out of bounds: {}", convert::describe(key)).into())
            }
            None => Err(format!("no such key: {}", convert::describe(key)).into()),
        }
    }

    /// Evaluates an element of a literal. One that is written with `?` may be absent.
    fn element(&mut self, expr: &Expr, optional: bool) -> Outcome<Option<Value<'a>>> {
        match self.evaluate(expr)? {
            value if !optional => Ok(Some(value)),
            Value::Optional(inner) => Ok(inner.as_deref().cloned()),
            other => Err(not_optional(&other)),
        }
    }

    fn list(&mut self, args: &[Expr], optional: &[bool]) -> Outcome<Value<'a>> {
        self.meter.allocate_items(args.len())?;
        let mut items = Vec::new();
        for (item, optional) in args.iter().zip(optional) {
            items.extend(self.element(item, *optional)?);
        }
        self.meter.charge(LIST_COST)?;
        List::build(items)
    }

    fn map(&mut self, args: &[Expr], optional: &[bool]) -> Outcome<Value<'a>> {
        let mut entries = Entries::default();
        for (entry, optional) in args.chunks(2).zip(optional) {
            let key = self.evaluate(&entry[0])?;
            if let Some(value) = self.element(&entry[1], *optional)? {
                entries.insert(key, value, self.meter)?;
            }
        }
        self.meter.charge(MAP_COST)?;
        entries.build().map(Value::Map)
    }

    fn object(&mut self, name: &Arc<str>, fields: &[(Arc<str>, bool)], args: &[Expr]) -> Outcome<Value<'a>> {
        let mut entries = Entries::of_object(name.clone());
        for ((field, optional), arg) in fields.iter().zip(args) {
            if let Some(value) = self.element(arg, *optional)? {
                entries.insert(Value::String(Text::Shared(field.clone())), value, self.meter)?;
            }
        }
        self.meter.charge(OBJECT_COST)?;
        entries.build().map(Value::Map)
    }

    fn logic(&mut self, terms: &[Expr], decisive: bool) -> Outcome<Value<'a>> {
        let mut verdict = Verdict::new(decisive);
        for term in terms {
            if verdict.is_decided_by(self.test(term))? {
                break;
            }
        }
        verdict.result.map(Value::Bool)
    }

    fn one_of(&mut self, needle: &Expr, set: &crate::value::Map<'a>) -> Outcome<Value<'a>> {
        let needle = self.evaluate(needle)?;
        Ok(set.get(&needle, self.meter)?.is_some().into())
    }

    fn call(&mut self, call: &Call, args: &[Expr]) -> Outcome<Value<'a>> {
        let mut values = Vec::with_capacity(args.len());
        for arg in args {
            // A call is charged even if an argument fails.
            values.push(self.evaluate(arg).or_else(|error| self.meter.charge(1).and(Err(error)))?);
            // `or` and `orValue` do not evaluate an alternative that they do not need, and pass on a plain value.
            match (call.overloads[0].cost, &values[..]) {
                (Cost::Alternative, [Value::Optional(None)]) => {}
                (Cost::Alternative, [Value::Optional(Some(_))]) => {
                    values.push(Value::Optional(None));
                    break;
                }
                (Cost::Alternative, [plain]) => return Ok(plain.clone()),
                _ => {}
            }
        }
        self.apply(call, &values)
    }

    fn apply(&self, call: &Call, values: &[Value<'a>]) -> Outcome<Value<'a>> {
        let Some(overload) = call.overloads.iter().find(|overload| overload.accepts(values, self.meter)) else {
            self.meter.charge(1)?;
            return Err(mismatch(call, values));
        };
        let cost = if call.overloads.len() > 1 { overload.cost.when_dispatched() } else { overload.cost };
        self.meter.scan(values.iter().map(Value::bytes).sum())?;
        self.meter.charge(cost.of_arguments(values, self.meter)?)?;
        let args = Args { values, meter: self.meter, regex: call.regex.as_ref(), authorize: self.bindings.authorize() };
        let result = (overload.run)(&args)?;
        self.meter.charge(cost.of_result(&result))?;
        Ok(result)
    }
}

/// The state of `&&`, `||`, `all` or `exists`: a decisive term wins over errors, and otherwise the first error does.
struct Verdict {
    decisive: bool,
    result: Outcome<bool>,
}

impl Verdict {
    fn new(decisive: bool) -> Self {
        Self { decisive, result: Ok(!decisive) }
    }

    fn is_decided_by(&mut self, term: Outcome<bool>) -> Outcome<bool> {
        let is_decisive = term == Ok(self.decisive);
        match term {
            Err(EvalError::CostLimit) => return Err(EvalError::CostLimit),
            Err(EvalError::NoOverload(_) | EvalError::Failed(_)) if self.result.is_ok() => self.result = term,
            Ok(_) if is_decisive => self.result = term,
            Ok(_) | Err(EvalError::NoOverload(_) | EvalError::Failed(_)) => {}
        }
        Ok(is_decisive)
    }
}

/// Returns the cost of the start of a chain of selections, which upstream counts once for the whole chain.
fn root_cost(expr: &Expr) -> u64 {
    let mut root = expr;
    while let Op::Select(_, Selection::Plain | Selection::Optional) | Op::Index { .. } = root.op {
        root = &root.args[0];
    }
    match root.op {
        Op::Variable(..) | Op::Local(_) => 1,
        Op::Conditional => 0,
        _ => (!std::ptr::eq(root, expr)).into(),
    }
}

fn list_index(key: &Value<'_>) -> Outcome<i128> {
    match *key {
        Value::Int(index) => Ok(index.into()),
        Value::Uint(index) => Ok(index.into()),
        Value::Double(index) if index.fract() == 0.0 => Ok(index as i128),
        Value::Double(_) => Err(format!("unsupported index value {} in list", convert::describe(key)).into()),
        _ => Err(format!("unsupported index type '{}' in list", key.type_name()).into()),
    }
}

fn not_optional(value: &Value<'_>) -> EvalError {
    format!("cannot initialize optional list element from non-optional value {}", convert::describe(value)).into()
}

/// Returns the error for arguments that fit no overload. Upstream names their types for most functions.
fn mismatch(call: &Call, values: &[Value<'_>]) -> EvalError {
    if call.name.contains(['_', '@']) || matches!(&*call.name, "matches" | "contains" | "startsWith" | "endsWith") {
        return no_overload();
    }
    if call.name == "size" {
        return EvalError::NoOverload("no such overload: size".into());
    }
    let types: Vec<String> = values.iter().map(Value::type_name).collect();
    EvalError::NoOverload(format!("no such overload: {}({})", call.name, types.join(", ")).into())
}
