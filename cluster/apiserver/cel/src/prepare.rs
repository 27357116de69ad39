//! Constant folding at compile time: builds constant lists and maps, converts constants and compiles constant patterns.
//! Upstream does the same, and folded expressions cost nothing at runtime.

use crate::bindings::Bindings;
use crate::eval::Interpreter;
use crate::meter::{Meter, Outcome};
use crate::regex::{MAX_COMPILED_BYTES, Regex};
use crate::tree::{Expr, Op};
use crate::value::{Entries, Map, Value};

const CONVERSIONS: [&str; 10] =
    ["bool", "bytes", "double", "duration", "dyn", "int", "string", "timestamp", "type", "uint"];

/// Maximum memory of a program's precompiled patterns. Further patterns are compiled, and charged, in each evaluation.
const MAX_PATTERNS_BYTES: usize = MAX_COMPILED_BYTES;

pub(crate) fn prepare(expr: &mut Expr) -> Outcome<()> {
    Preparation { meter: Meter::new(crate::CALL_COST_LIMIT), pattern_bytes: 0 }.visit(expr)
}

struct Preparation {
    meter: Meter,
    pattern_bytes: usize,
}

impl Preparation {
    fn visit(&mut self, expr: &mut Expr) -> Outcome<()> {
        for arg in &mut expr.args {
            self.visit(arg)?;
        }
        self.simplify(expr)
    }

    fn simplify(&mut self, expr: &mut Expr) -> Outcome<()> {
        let is_constant = match &mut expr.op {
            Op::TypeName(_) | Op::List(_) | Op::Map(_) => true,
            Op::Call(call) if matches!(&*call.name, "matches" | "find" | "findAll") => {
                if let Some(pattern) = expr.args[1].constant_text().filter(|_| self.pattern_bytes < MAX_PATTERNS_BYTES)
                {
                    let regex = Regex::new(pattern).map_err(|error| error.to_string())?;
                    self.pattern_bytes += call.regex.insert(regex).memory_bytes();
                }
                false
            }
            Op::Call(call) if call.name == "@in" && call.overloads.len() == 1 => {
                if let Some(set) = self.set(&expr.args[1])? {
                    expr.op = Op::OneOf(set);
                    expr.args.truncate(1);
                }
                false
            }
            Op::Call(call) => CONVERSIONS.contains(&&*call.name),
            _ => false,
        };
        if is_constant && expr.args.iter().all(|arg| arg.constant().is_some()) {
            expr.op = Op::Constant(Interpreter::new(&Bindings::new(), &self.meter, 0).evaluate(expr)?);
            expr.args.clear();
        }
        Ok(())
    }

    /// Returns a constant list of scalars as a set.
    fn set(&self, expr: &Expr) -> Outcome<Option<Map<'static>>> {
        let Some(Value::List(list)) = expr.constant() else { return Ok(None) };
        let mut set = Entries::default();
        for item in list.to_vec(&self.meter)? {
            if !matches!(item, Value::Bool(_) | Value::Int(_) | Value::Uint(_) | Value::Double(_) | Value::String(_)) {
                return Ok(None);
            }
            set.insert(item, Value::Null, &self.meter)?;
        }
        set.build().map(Some)
    }
}
