//! JSONPath in the dialect of kubectl, for the columns of tables: `.status.conditions[?(@.type=="Ready")].status`.
//!
//! Templates (`range`, text between braces) are not supported. A column shows only the first value of a path anyway.

mod parse;

use serde_json::Value;
use std::cmp::Ordering;

/// Maximum number of values that the paths of one row visit: five times those of the largest object. `..` and unions
/// multiply the values with every use.
pub(crate) const MAX_STEPS: usize = 1_000_000;

#[derive(Debug)]
pub(crate) struct JsonPath(Vec<Step>);

/// A step, which turns a list of values into the next one.
#[derive(Debug)]
enum Step {
    Field(String),
    /// `.*`
    Children,
    /// `..`
    Descendants,
    /// `[1]`. A negative index counts from the end.
    Index(i64),
    /// `[start:end:stride]`
    Slice([Option<i64>; 3]),
    /// `[0,2]` or `['a','b']`
    Union(Vec<JsonPath>),
    /// `[?(@.a)]`
    Exists(JsonPath),
    /// `[?(@.a < 1)]`
    Compare(JsonPath, String, JsonPath),
    Literal(Value),
    /// An unknown identifier. It fails only when it is evaluated.
    Unknown,
}

impl JsonPath {
    /// Returns the first value of the path, or `None` if there is none or the path does not fit the object.
    pub(crate) fn first<'a>(&'a self, object: &'a Value, steps_left: &mut usize) -> Option<&'a Value> {
        self.evaluate(&[object], steps_left)?.first().copied()
    }

    fn evaluate<'a>(&'a self, input: &[&'a Value], steps_left: &mut usize) -> Option<Vec<&'a Value>> {
        *steps_left = steps_left.checked_sub(input.len() + self.0.len())?;
        let mut values = input.to_vec();
        for step in &self.0 {
            let mut next = Vec::new();
            if let Step::Union(paths) = step {
                for path in paths {
                    next.extend(path.evaluate(&values, steps_left)?);
                }
            } else {
                for value in values {
                    let count = next.len();
                    step.apply(value, &mut next, steps_left)?;
                    *steps_left = steps_left.checked_sub(1 + next.len() - count)?;
                }
            }
            values = next;
        }
        Some(values)
    }
}

impl Step {
    fn apply<'a>(&'a self, value: &'a Value, out: &mut Vec<&'a Value>, steps_left: &mut usize) -> Option<()> {
        match self {
            Step::Field(name) => out.extend(value.get(name)),
            Step::Children => out.extend(children(value)),
            Step::Descendants => descend(value, out, steps_left)?,
            Step::Index(_) | Step::Slice(_) if value.is_null() => {}
            Step::Index(index) => {
                let items = value.as_array()?;
                out.push(items.get(position(*index, items.len())?)?);
            }
            Step::Slice([start, end, stride]) => {
                let items = value.as_array()?;
                let start = position(start.unwrap_or(0), items.len())?;
                let end = end.map_or(Some(items.len()), |end| position(end, items.len()))?;
                let stride = usize::try_from(stride.unwrap_or(1)).ok().filter(|stride| *stride > 0)?;
                out.extend(items.get(start..end)?.iter().step_by(stride));
            }
            Step::Exists(path) => {
                for item in value.as_array()? {
                    *steps_left = steps_left.checked_sub(1)?;
                    out.extend(path.first(item, steps_left).map(|_| item));
                }
            }
            Step::Compare(left, operator, right) => {
                for item in value.as_array()? {
                    match (&left.evaluate(&[item], steps_left)?[..], &right.evaluate(&[item], steps_left)?[..]) {
                        ([], _) | ([_], []) => {}
                        ([left], [right]) => out.extend(compare(left, operator, right)?.then_some(item)),
                        _ => return None,
                    }
                }
            }
            Step::Literal(literal) => out.push(literal),
            Step::Union(_) | Step::Unknown => return None,
        }
        Some(())
    }
}

fn children(value: &Value) -> impl Iterator<Item = &Value> {
    value.as_array().into_iter().flatten().chain(value.as_object().into_iter().flat_map(|map| map.values()))
}

/// Adds a value and all its descendants that have children.
fn descend<'a>(value: &'a Value, out: &mut Vec<&'a Value>, steps_left: &mut usize) -> Option<()> {
    *steps_left = steps_left.checked_sub(1)?;
    out.extend(children(value).next().map(|_| value));
    children(value).try_for_each(|child| descend(child, out, steps_left))
}

fn position(index: i64, length: usize) -> Option<usize> {
    usize::try_from(if index < 0 { index + length as i64 } else { index }).ok()
}

/// Returns `None` if the values cannot be compared. Integers and fractions count as different types.
fn compare(left: &Value, operator: &str, right: &Value) -> Option<bool> {
    let order = match (left, right) {
        (Value::String(left), Value::String(right)) => left.cmp(right),
        (Value::Bool(left), Value::Bool(right)) if matches!(operator, "==" | "!=") => left.cmp(right),
        _ if left.is_i64() && right.is_i64() => left.as_i64().cmp(&right.as_i64()),
        _ if left.is_f64() && right.is_f64() => left.as_f64()?.partial_cmp(&right.as_f64()?)?,
        _ => return None,
    };
    let holds: fn(Ordering) -> bool = match operator {
        "==" => Ordering::is_eq,
        "!=" => Ordering::is_ne,
        "<" => Ordering::is_lt,
        "<=" => Ordering::is_le,
        ">" => Ordering::is_gt,
        ">=" => Ordering::is_ge,
        _ => return None,
    };
    Some(holds(order))
}
