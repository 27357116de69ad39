//! CEL's operators, `size`, and the functions of optional values.

use std::cmp::Ordering;

use super::{Args, Function, lists, time};
use crate::cost::Cost::{Alternative, Concatenate, ConcatenateLists, Equal, Member, Shorter, Unit};
use crate::meter::Outcome;
use crate::value::{List, Value, compare, concatenate, equal, no_overload};

/// Generates the signatures of an ordering operator on numbers of any two types, and on the other fixed-size scalars.
macro_rules! ordering {
    ($name:literal) => {
        concat!(
            $name,
            "($, $) bool for bool timestamp duration; ",
            $name,
            "(int, $) bool for int uint double; ",
            $name,
            "(uint, $) bool for int uint double; ",
            $name,
            "(double, $) bool for int uint double"
        )
    };
}

pub(super) const FUNCTIONS: &[Function] = &[
    Function("!_(bool) bool", Unit, |a| Ok(matches!(a.values[0], Value::Bool(false)).into())),
    Function("-_($) $ for int double", Unit, negate),
    Function("_==_(A, A) bool", Equal, |a| Ok(equal(&a.values[0], &a.values[1], a.meter)?.into())),
    Function("_!=_(A, A) bool", Shorter, |a| Ok((!equal(&a.values[0], &a.values[1], a.meter)?).into())),
    Function(ordering!("_<_"), Unit, |a| ordered(a, Ordering::is_lt)),
    Function(ordering!("_<=_"), Unit, |a| ordered(a, Ordering::is_le)),
    Function(ordering!("_>_"), Unit, |a| ordered(a, Ordering::is_gt)),
    Function(ordering!("_>=_"), Unit, |a| ordered(a, Ordering::is_ge)),
    Function("_<_($, $) bool for string bytes", Shorter, |a| ordered(a, Ordering::is_lt)),
    Function("_<=_($, $) bool for string bytes", Shorter, |a| ordered(a, Ordering::is_le)),
    Function("_>_($, $) bool for string bytes", Shorter, |a| ordered(a, Ordering::is_gt)),
    Function("_>=_($, $) bool for string bytes", Shorter, |a| ordered(a, Ordering::is_ge)),
    Function(
        "_+_($, $) $ for int uint double duration; _+_(timestamp, duration) timestamp; \
         _+_(duration, timestamp) timestamp",
        Unit,
        |a| add(&a.values[0], &a.values[1]),
    ),
    Function("_+_($, $) $ for string bytes", Concatenate, append),
    Function("_+_([A], [A]) [A]", ConcatenateLists, |a| concatenate(a.list(0)?, a.list(1)?, a.meter)),
    Function(
        "_-_($, $) $ for int uint double duration; _-_(timestamp, duration) timestamp; \
         _-_(timestamp, timestamp) duration",
        Unit,
        subtract,
    ),
    Function("_*_($, $) $ for int uint double", Unit, |a| {
        arithmetic(&a.values[0], &a.values[1], |x, y| Ok(x.saturating_mul(y)), |x, y| x * y)
    }),
    Function("_/_($, $) $ for int uint double", Unit, |a| {
        arithmetic(&a.values[0], &a.values[1], |x, y| x.checked_div(y).ok_or("division by zero"), |x, y| x / y)
    }),
    Function("_%_($, $) $ for int uint", Unit, |a| arithmetic(&a.values[0], &a.values[1], remainder, |x, y| x % y)),
    Function("@in(A, [A]) bool", Member, |a| Ok(lists::contains(a.list(1)?, &a.values[0], a.meter)?.into())),
    Function("@in(A, {A B}) bool", Unit, |a| match &a.values[1] {
        Value::Map(map) => Ok(map.get(&a.values[0], a.meter)?.is_some().into()),
        _ => Err(no_overload()),
    }),
    Function(
        "size($) int for string bytes [A]; size({A B}) int; $:size() int for string bytes [A]; {A B}:size() int",
        Unit,
        |a| Ok(Value::Int(a.values[0].size() as i64)),
    ),
    Function("optional.of(A) ?A", Unit, |a| Value::optional(Some(a.values[0].clone()))),
    Function("optional.ofNonZeroValue(A) ?A", Unit, |a| {
        Value::optional(Some(a.values[0].clone()).filter(|v| !is_zero(v)))
    }),
    Function("optional.none() ?A", Unit, |_| Ok(Value::Optional(None))),
    Function("?A:hasValue() bool", Unit, |a| Ok(content(&a.values[0])?.is_some().into())),
    Function("?A:value() A", Unit, |a| content(&a.values[0])?.ok_or_else(|| "optional.none() dereference".into())),
    Function("?A:or(?A) ?A", Alternative, |a| Ok(a.values[usize::from(content(&a.values[0])?.is_none())].clone())),
    Function("?A:orValue(A) A", Alternative, |a| Ok(content(&a.values[0])?.unwrap_or_else(|| a.values[1].clone()))),
    Function("optional.unwrap([?A]) [A]; [?A]:unwrapOpt() [A]", Unit, |a| {
        List::build(a.items(0)?.iter().filter_map(|item| content(item).transpose()).collect::<Outcome<_>>()?)
    }),
];

fn negate<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    match args.values[0] {
        Value::Double(number) => Ok(Value::Double(-number)),
        _ => signed(-i128::from(args.int(0)?)).map(Value::Int),
    }
}

fn ordered<'a>(args: &Args<'_, 'a>, holds: fn(Ordering) -> bool) -> Outcome<Value<'a>> {
    Ok(holds(compare(&args.values[0], &args.values[1])?).into())
}

pub(super) fn add(a: &Value<'_>, b: &Value<'_>) -> Outcome<Value<'static>> {
    match (a, b) {
        (&Value::Timestamp(moment), &Value::Duration(duration))
        | (&Value::Duration(duration), &Value::Timestamp(moment)) => {
            time::timestamp(moment.since_epoch() + i128::from(duration), moment.offset_seconds)
        }
        _ => arithmetic(a, b, |x, y| Ok(x + y), |x, y| x + y),
    }
}

fn subtract<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    match (&args.values[0], &args.values[1]) {
        (&Value::Timestamp(moment), &Value::Duration(duration)) => {
            time::timestamp(moment.since_epoch() - i128::from(duration), moment.offset_seconds)
        }
        (&Value::Timestamp(a), &Value::Timestamp(b)) => signed(a.since_epoch() - b.since_epoch()).map(Value::Duration),
        (a, b) => arithmetic(a, b, |x, y| Ok(x - y), |x, y| x - y),
    }
}

fn remainder(x: i128, y: i128) -> Result<i128, &'static str> {
    if (x, y) == (i64::MIN.into(), -1) { Err("integer overflow") } else { x.checked_rem(y).ok_or("modulus by zero") }
}

/// Computes with two numbers or durations of one type. Integers are widened, and the result must fit their type again.
fn arithmetic(
    a: &Value<'_>,
    b: &Value<'_>,
    integers: fn(i128, i128) -> Result<i128, &'static str>,
    doubles: fn(f64, f64) -> f64,
) -> Outcome<Value<'static>> {
    match (a, b) {
        (&Value::Int(x), &Value::Int(y)) => signed(integers(x.into(), y.into())?).map(Value::Int),
        (&Value::Duration(x), &Value::Duration(y)) => signed(integers(x.into(), y.into())?).map(Value::Duration),
        (&Value::Uint(x), &Value::Uint(y)) => unsigned(integers(x.into(), y.into())?).map(Value::Uint),
        (&Value::Double(x), &Value::Double(y)) => Ok(Value::Double(doubles(x, y))),
        _ => Err(no_overload()),
    }
}

pub(super) fn signed(number: i128) -> Outcome<i64> {
    number.try_into().map_err(|_| "integer overflow".into())
}

pub(super) fn unsigned(number: i128) -> Outcome<u64> {
    number.try_into().map_err(|_| "unsigned integer overflow".into())
}

fn append<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    args.meter.allocate(args.values[0].bytes() + args.values[1].bytes())?;
    match args.values {
        [Value::Bytes(a), Value::Bytes(b)] => Ok(Value::Bytes([&a[..], &b[..]].concat().into())),
        _ => Ok([args.text(0)?, args.text(1)?].concat().into()),
    }
}

fn content<'a>(optional: &Value<'a>) -> Outcome<Option<Value<'a>>> {
    if let Value::Optional(inner) = optional { Ok(inner.as_deref().cloned()) } else { Err(no_overload()) }
}

fn is_zero(value: &Value<'_>) -> bool {
    match value {
        Value::Null | Value::Bool(false) | Value::Int(0) | Value::Uint(0) | Value::Duration(0) => true,
        Value::Timestamp(moment) => moment.since_epoch() == time::nanoseconds(time::FIRST_SECOND),
        Value::Double(number) => *number == 0.0,
        Value::String(_) | Value::Bytes(_) | Value::List(_) | Value::Map(_) => value.size() == 0,
        _ => false,
    }
}
