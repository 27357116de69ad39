//! Evaluates macros. Each is charged the cost of the comprehension that upstream expands it into.

use super::{Interpreter, LIST_COST, Verdict};
use crate::cost;
use crate::library::{convert, lists};
use crate::meter::Outcome;
use crate::tree::{Expr, Macro};
use crate::types::Type;
use crate::value::{Entries, List, Map, Value, no_overload};

/// The list or map that a macro visits.
enum Range<'a> {
    List(List<'a>),
    Map(Map<'a>, Vec<Value<'a>>),
}

/// A running macro over a list or map.
struct Pass<'e, 'a> {
    kind: Macro,
    range: Range<'a>,
    length: usize,
    variables: usize,
    /// The number of variables of the macros around this one.
    scope: usize,
    filter: Option<&'e Expr>,
    body: &'e Expr,
}

impl<'a> Interpreter<'_, 'a> {
    pub(super) fn expand(&mut self, kind: Macro, variables: usize, expr: &Expr) -> Outcome<Value<'a>> {
        let (scope, cost_before) = (self.locals.len(), self.meter.charged());
        let receiver = self.evaluate(&expr.args[0])?;
        let result = match kind {
            Macro::OptMap | Macro::OptFlatMap => {
                self.map_optional(kind, receiver, self.meter.charged() - cost_before, &expr.args[1])
            }
            Macro::All | Macro::Exists => {
                self.pass(kind, receiver, variables, expr).and_then(|pass| self.quantify(&pass))
            }
            Macro::ExistsOne | Macro::Filter => {
                self.pass(kind, receiver, variables, expr).and_then(|pass| self.evaluate_filter(&pass))
            }
            Macro::Map | Macro::SortBy | Macro::TransformMap | Macro::TransformMapEntry => {
                self.pass(kind, receiver, variables, expr).and_then(|pass| self.transform(&pass))
            }
        };
        self.locals.truncate(scope);
        result
    }

    fn map_optional(
        &mut self,
        kind: Macro,
        receiver: Value<'a>,
        receiver_cost: u64,
        body: &Expr,
    ) -> Outcome<Value<'a>> {
        let Value::Optional(inner) = receiver else { return Err(no_overload()) };
        // `hasValue()`, and then either `optional.none()` or `value()`.
        self.meter.charge(2)?;
        let Some(inner) = inner else { return Ok(Value::Optional(None)) };
        // Upstream evaluates the receiver a second time.
        self.meter.charge(receiver_cost + u64::from(kind == Macro::OptMap))?;
        self.locals.push(Value::clone(&inner));
        let result = self.evaluate(body);
        if kind == Macro::OptMap { Value::optional(Some(result?)) } else { result }
    }

    fn pass<'e>(&self, kind: Macro, receiver: Value<'a>, variables: usize, expr: &'e Expr) -> Outcome<Pass<'e, 'a>> {
        let (length, range) = match receiver {
            Value::List(list) => (list.len(), Range::List(list)),
            Value::Map(map) => {
                let keys = map.keys(self.meter)?;
                (keys.len(), Range::Map(map, keys))
            }
            other => return Err(format!("got '{}', expected iterable type", other.type_name()).into()),
        };
        // Reading the accumulator at the end.
        self.meter.charge(1)?;
        let (_, filter, body) = expr.macro_parts();
        Ok(Pass { kind, range, length, variables, scope: self.locals.len(), filter, body })
    }

    /// Binds the macro's variables to the element at `index`.
    fn bind(&mut self, pass: &Pass<'_, 'a>, index: usize) -> Outcome<()> {
        self.locals.truncate(pass.scope);
        match &pass.range {
            Range::List(list) => {
                self.locals.extend((pass.variables == 2).then_some(Value::Int(index as i64)));
                self.locals.push(list.get(index, self.meter)?);
            }
            Range::Map(map, keys) => {
                self.locals.push(keys[index].clone());
                self.locals.extend((pass.variables == 2).then(|| map.require(&keys[index], self.meter)).transpose()?);
            }
        }
        Ok(())
    }

    fn quantify(&mut self, pass: &Pass<'_, 'a>) -> Outcome<Value<'a>> {
        let mut verdict = Verdict::new(pass.kind == Macro::Exists);
        let mut is_decided = false;
        for index in 0..pass.length {
            self.meter.charge(cost::loop_condition(pass.kind))?;
            if is_decided {
                break;
            }
            self.meter.charge(1)?;
            let term = self.bind(pass, index).and_then(|()| self.test(pass.body));
            is_decided = verdict.is_decided_by(term)?;
        }
        verdict.result.map(Value::Bool)
    }

    fn evaluate_filter(&mut self, pass: &Pass<'_, 'a>) -> Outcome<Value<'a>> {
        let mut kept = Vec::new();
        for index in 0..pass.length {
            self.bind(pass, index)?;
            if self.test(pass.body)? {
                self.meter.charge(cost::loop_step(pass.kind))?;
                kept.push(self.locals[pass.scope].clone());
            }
        }
        if pass.kind == Macro::Filter {
            List::build(kept)
        } else {
            self.meter.charge(1).map(|()| (kept.len() == 1).into())
        }
    }

    fn transform(&mut self, pass: &Pass<'_, 'a>) -> Outcome<Value<'a>> {
        let is_list = matches!(pass.kind, Macro::Map | Macro::SortBy);
        // The list around a constant is a constant too.
        let step = cost::loop_step(pass.kind) - if is_list && pass.body.constant().is_some() { LIST_COST } else { 0 };
        let mut results = Vec::new();
        for index in 0..pass.length {
            self.bind(pass, index)?;
            if pass.filter.map_or(Ok(true), |filter| self.test(filter))? {
                self.meter.charge(step)?;
                results.push((self.locals[pass.scope].clone(), self.evaluate(pass.body)?));
            }
        }
        self.assemble(pass, results)
    }

    /// Builds a transformation's value from pairs of the first variable and the body's result.
    fn assemble(&self, pass: &Pass<'_, 'a>, results: Vec<(Value<'a>, Value<'a>)>) -> Outcome<Value<'a>> {
        let kind = pass.kind;
        if kind == Macro::Map {
            self.meter.allocate_items(results.len())?;
            return List::build(results.into_iter().map(|(_, result)| result).collect());
        }
        if kind == Macro::SortBy {
            // The list is read twice, for its keys and to be sorted.
            self.meter.charge(2)?;
            let sorting = cost::of_sorting(results.len() as u64, results.first().map(|(_, key)| key));
            // Upstream knows that formula only if the keys have a static type.
            self.meter.charge(if pass.body.ty == Type::Dyn { 1 } else { sorting })?;
            return lists::sort_by_key(results, self.meter);
        }
        let mut entries = Entries::default();
        let mut insert = |key: Value<'a>, value| -> Outcome<()> {
            let is_new = entries.insert(key.clone(), value, self.meter)?;
            if is_new {
                Ok(())
            } else {
                Err(format!("insert failed: key {} already exists", convert::describe(&key)).into())
            }
        };
        for (first, result) in results {
            match (kind, &result) {
                (Macro::TransformMap, _) => insert(first, result)?,
                (_, Value::Map(map)) => {
                    map.keys(self.meter)?
                        .iter()
                        .try_for_each(|key| insert(key.clone(), map.require(key, self.meter)?))?;
                }
                _ => return Err(no_overload()),
            }
        }
        entries.build().map(Value::Map)
    }
}
