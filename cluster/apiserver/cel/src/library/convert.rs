//! Conversions between CEL's scalar types.

use std::sync::Arc;

use super::operators::{signed, unsigned};
use super::{Args, Function, time};
use crate::cost::Cost::{Decode, Encode, Identity, Unit};
use crate::meter::Outcome;
use crate::program::EvalError;
use crate::value::{Foreign, Value, no_overload};

pub(super) const FUNCTIONS: &[Function] = &[
    Function("dyn(A) dyn", Identity, |a| Ok(a.values[0].clone())),
    Function("$($) $ for bool bytes double duration int string timestamp uint", Unit, |a| Ok(a.values[0].clone())),
    Function("type(A) type", Unit, |a| Ok(Value::Type(Arc::new(a.values[0].shallow_type())))),
    Function("bool(string) bool", Unit, |a| match a.text(0)? {
        "1" | "t" | "T" | "true" | "TRUE" | "True" => Ok(true.into()),
        "0" | "f" | "F" | "false" | "FALSE" | "False" => Ok(false.into()),
        _ => Err(unconvertible("bool")),
    }),
    Function("bytes(string) bytes", Encode, |a| Ok(Value::Bytes(a.text(0)?.as_bytes().into()))),
    Function("double($) double for int uint string", Unit, to_double),
    Function("int($) int for uint double string timestamp duration", Unit, to_int),
    Function("uint($) uint for int double string", Unit, to_uint),
    Function("string($) string for bool int uint double timestamp duration net.IP net.CIDR", Unit, |a| {
        Ok(describe(&a.values[0]).into())
    }),
    Function("string(bytes) string", Decode, |a| match &a.values[0] {
        Value::Bytes(bytes) => a.string(utf8(bytes)?),
        _ => Err(no_overload()),
    }),
    Function("duration(string) duration", Unit, |a| {
        api::go::parse_duration(parsed_text(a)?)
            .map(Value::Duration)
            .ok_or_else(|| unconvertible("google.protobuf.Duration"))
    }),
    Function("timestamp(string) timestamp", Unit, |a| {
        time::parse_timestamp(parsed_text(a)?).ok_or_else(|| unconvertible("google.protobuf.Timestamp"))
    }),
    Function("timestamp(int) timestamp", Unit, |a| time::timestamp(time::nanoseconds(a.int(0)?), 0)),
];

fn unconvertible(ty: &str) -> EvalError {
    format!("type conversion error from 'string' to '{ty}'").into()
}

/// Returns the argument, and counts the work of parsing it, which upstream does not charge.
fn parsed_text<'c>(args: &Args<'c, '_>) -> Outcome<&'c str> {
    args.meter.allocate(args.values[0].bytes())?;
    args.text(0)
}

pub(super) fn utf8(bytes: &[u8]) -> Outcome<&str> {
    std::str::from_utf8(bytes).map_err(|_| "invalid UTF-8 in bytes, cannot convert to string".into())
}

fn to_double<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    Ok(Value::Double(match args.values[0] {
        Value::Int(number) => number as f64,
        Value::Uint(number) => number as f64,
        _ => {
            let text = parsed_text(args)?;
            let is_in_range = |number: &f64| number.is_finite() || !text.contains(|c: char| c.is_ascii_digit());
            text.parse().ok().filter(is_in_range).ok_or_else(|| unconvertible("double"))?
        }
    }))
}

fn to_int<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    Ok(Value::Int(match args.values[0] {
        Value::Uint(number) => signed(number.into())?,
        Value::Double(number) if number.abs() < i64::MAX as f64 => number as i64,
        Value::Double(_) => return Err("integer overflow".into()),
        Value::Timestamp(moment) => moment.seconds,
        Value::Duration(nanos) => nanos,
        _ => parsed_text(args)?.parse().map_err(|_| unconvertible("int"))?,
    }))
}

fn to_uint<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    Ok(Value::Uint(match args.values[0] {
        Value::Int(number) => unsigned(number.into())?,
        Value::Double(number) => unsigned(if number >= 0.0 { number as i128 } else { -1 })?,
        _ => Some(parsed_text(args)?)
            .filter(|t| !t.starts_with('+'))
            .and_then(|t| t.parse().ok())
            .ok_or_else(|| unconvertible("uint"))?,
    }))
}

/// Formats a scalar as `string()` does, and any other value as the name of its type.
pub(crate) fn describe(value: &Value<'_>) -> String {
    match value {
        Value::Null => "null".into(),
        Value::Bool(value) => value.to_string(),
        Value::Int(number) => number.to_string(),
        Value::Uint(number) => number.to_string(),
        Value::Double(number) => format_double(*number),
        Value::String(text) => text.as_str().to_owned(),
        Value::Timestamp(moment) => time::format_timestamp(*moment),
        Value::Duration(nanos) => time::format_duration(*nanos),
        Value::Type(ty) => ty.runtime_name().to_owned(),
        Value::Foreign(foreign) if let Foreign::Ip(address) = **foreign => address.to_string(),
        Value::Foreign(foreign) if let Foreign::Cidr(network) = **foreign => network.to_string(),
        Value::Bytes(_) | Value::List(_) | Value::Map(_) | Value::Optional(_) | Value::Foreign(_) => value.type_name(),
    }
}

/// Formats a double as Go's `%g` does.
fn format_double(number: f64) -> String {
    if number.is_infinite() {
        return if number > 0.0 { "+Inf" } else { "-Inf" }.into();
    }
    match split_exponent(&format!("{number:e}")) {
        Some((digits, exponent)) if !(-4..6).contains(&exponent) => format!("{digits}e{exponent:+03}"),
        _ => number.to_string(),
    }
}

/// Splits Rust's scientific notation into its digits and its exponent.
pub(super) fn split_exponent(text: &str) -> Option<(&str, i32)> {
    let (digits, exponent) = text.split_once('e')?;
    Some((digits, exponent.parse().ok()?))
}
