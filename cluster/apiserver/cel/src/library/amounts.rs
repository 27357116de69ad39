//! Kubernetes' functions of quantities and semantic versions, which share their comparisons.

use std::cmp::Ordering;

use api::Quantity;
use semver::{BuildMetadata, Version};

use super::{Args, Function};
use crate::cost::Cost::{Scan, Unit};
use crate::meter::Outcome;
use crate::value::{Foreign, Value, no_overload};

const NANOS: i128 = 1_000_000_000;

pub(super) const FUNCTIONS: &[Function] = &[
    Function("quantity(string) Quantity", Scan, |a| Ok(Foreign::Quantity(quantity(a, 0)?).into())),
    Function("isQuantity(string) bool", Scan, |a| Ok(quantity(a, 0).is_ok().into())),
    Function("sign(Quantity) int", Unit, |a| Ok(Value::Int(quantity(a, 0)?.value.nanos().signum() as i64))),
    Function("Quantity:isInteger() bool", Unit, |a| Ok(quantity(a, 0)?.integer().is_some().into())),
    Function("Quantity:asInteger() int", Unit, |a| {
        quantity(a, 0)?.integer().map(Value::Int).ok_or_else(|| "cannot convert value to integer".into())
    }),
    Function("Quantity:asApproximateFloat() double", Unit, |a| {
        let nanos = quantity(a, 0)?.value.nanos();
        Ok(Value::Double((nanos / NANOS) as f64 + (nanos % NANOS) as f64 / NANOS as f64))
    }),
    Function("Quantity:add($) Quantity for Quantity int", Unit, |a| combine(a, Quantity::add)),
    Function("Quantity:sub($) Quantity for Quantity int", Unit, |a| combine(a, Quantity::sub)),
    Function("semver(string) Semver; semver(string, bool) Semver", Scan, |a| {
        Ok(Foreign::Semver(parse_version(a)?).into())
    }),
    Function("isSemver(string) bool; isSemver(string, bool) bool", Scan, |a| Ok(parse_version(a).is_ok().into())),
    Function("Semver:major() int", Unit, |a| Ok(Value::Int(version(a)?.major as i64))),
    Function("Semver:minor() int", Unit, |a| Ok(Value::Int(version(a)?.minor as i64))),
    Function("Semver:patch() int", Unit, |a| Ok(Value::Int(version(a)?.patch as i64))),
    Function("$:compareTo($) int for Quantity Semver", Unit, |a| Ok(Value::Int(order(a)? as i64))),
    Function("$:isLessThan($) bool for Quantity Semver", Unit, |a| Ok(order(a)?.is_lt().into())),
    Function("$:isGreaterThan($) bool for Quantity Semver", Unit, |a| Ok(order(a)?.is_gt().into())),
];

/// A quantity in an expression.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Amount {
    value: Quantity,
    /// True if the last digit of its notation counts whole units. Upstream treats `1.5k` as an integer, but not
    /// `1000m`.
    has_whole_steps: bool,
}

impl Amount {
    fn parse(text: &str) -> Outcome<Self> {
        let value = Quantity::parse(text).map_err(|error| error.to_string())?;
        let suffix = text.trim_start_matches(['+', '-']).trim_start_matches(|c: char| c.is_ascii_digit() || c == '.');
        let step = match text[..text.len() - suffix.len()].split_once('.') {
            None | Some((_, "")) => format!("1{suffix}"),
            Some((_, fraction)) => format!("0.{}1{suffix}", "0".repeat(fraction.len() - 1)),
        };
        Ok(Self { value, has_whole_steps: Quantity::parse(&step).is_ok_and(|step| step.is_whole()) })
    }

    fn integer(self) -> Option<i64> {
        (self.value.nanos() / NANOS).try_into().ok().filter(|_| self.has_whole_steps)
    }
}

impl PartialEq for Amount {
    fn eq(&self, other: &Self) -> bool {
        self.value == other.value
    }
}

/// Converts an argument, which is a quantity, a string or an integer, to a quantity.
fn quantity(args: &Args<'_, '_>, index: usize) -> Outcome<Amount> {
    match &args.values[index] {
        Value::Int(number) => Ok(Amount { value: Quantity::of(*number), has_whole_steps: true }),
        Value::String(text) => Amount::parse(text.as_str()),
        Value::Foreign(foreign) if let Foreign::Quantity(quantity) = **foreign => Ok(quantity),
        _ => Err(no_overload()),
    }
}

fn combine<'a>(args: &Args<'_, 'a>, operation: fn(Quantity, Quantity) -> Quantity) -> Outcome<Value<'a>> {
    let (a, b) = (quantity(args, 0)?, quantity(args, 1)?);
    let has_whole_steps = a.has_whole_steps && b.has_whole_steps;
    Ok(Foreign::Quantity(Amount { value: operation(a.value, b.value), has_whole_steps }).into())
}

fn version<'c>(args: &Args<'c, '_>) -> Outcome<&'c Version> {
    if let Foreign::Semver(version) = args.foreign(0)? { Ok(version) } else { Err(no_overload()) }
}

fn order(args: &Args<'_, '_>) -> Outcome<Ordering> {
    match (args.foreign(0)?, args.foreign(1)?) {
        (Foreign::Quantity(a), Foreign::Quantity(b)) => Ok(a.value.cmp(&b.value)),
        (Foreign::Semver(a), Foreign::Semver(b)) => {
            args.meter.allocate(a.pre.len().min(b.pre.len())).map(|()| a.cmp(b))
        }
        _ => Err(no_overload()),
    }
}

fn parse_version(args: &Args<'_, '_>) -> Outcome<Version> {
    let text = args.text(0)?;
    let text = if let Some(Value::Bool(true)) = args.values.get(1) { normalize(text)? } else { text.to_owned() };
    match Version::parse(&text) {
        Ok(version) => Ok(Version { build: BuildMetadata::EMPTY, ..version }),
        Err(_) if text.is_empty() => Err("Version string empty".into()),
        Err(_) if text.matches('.').count() < 2 => Err("No Major.Minor.Patch elements found".into()),
        Err(error) => Err(error.to_string().into()),
    }
}

/// Drops a leading `v` and leading zeros, and fills in a missing minor or patch number.
fn normalize(text: &str) -> Outcome<String> {
    let mut parts = text.strip_prefix('v').unwrap_or(text).splitn(3, '.').collect::<Vec<_>>();
    if parts.len() < 3 && parts.iter().any(|part| part.contains(['+', '-'])) {
        return Err("short version cannot contain PreRelease/Build meta data".into());
    }
    parts.resize(3, "0");
    for part in &mut parts {
        while let [b'0', b'0'..=b'9', ..] = part.as_bytes() {
            *part = &part[1..];
        }
    }
    Ok(parts.join("."))
}
