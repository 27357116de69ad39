//! Upstream's cost model: the runtime cost of a call, and the maximum cost of an expression.
//!
//! The figures are those of cel-go 0.26 and of Kubernetes' libraries. They are part of the API: they decide which CRDs
//! and objects are accepted.

mod calls;
mod estimate;

pub(crate) use estimate::estimate;

use crate::eval::LIST_COST;
use crate::meter::{Meter, Outcome};
use crate::tree::Macro;
use crate::value::{Foreign, Value};

/// The cost of reading one character.
const CHARACTER: f64 = 0.1;
/// The assumed number of automaton states per character of a pattern.
const PATTERN_CHARACTER: f64 = 0.25;
/// The cost of an authorization check, which allows two in one expression.
const CHECK_COST: u64 = 350_000;
/// The cost of a selector's requirement.
const REQUIREMENT_COST: u64 = 50;

/// The formula for the cost of an overload. The receiver counts as the first argument.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(crate) enum Cost {
    Unit,
    /// `dyn`, which passes sizes through.
    Identity,
    /// `or` and `orValue`, which are free when they run.
    Alternative,
    /// One pass over the first argument.
    Scan,
    /// One pass over the first argument, for a result that is no longer.
    Rewrite,
    ScanTwice,
    /// `startsWith` and `endsWith`.
    Affix,
    Equal,
    /// One pass over the shorter argument.
    Shorter,
    Concatenate,
    ConcatenateLists,
    /// `in` on a list.
    Member,
    Contains,
    Matches,
    Find,
    Encode,
    Decode,
    Quote,
    /// One pass over a string, or over a list and everything in it.
    Traverse,
    Replace,
    Split,
    Join,
    ContainsIp,
    ContainsCidr,
    Validate,
    Selector,
    Check,
    /// This many comparisons of each pair of items from two lists.
    Pairs(u64),
    Slice,
    Range,
    Reverse,
    Flatten,
    Distinct,
    Sort,
}

impl Cost {
    /// Returns the formula for a call whose overload is chosen at runtime. Upstream then applies only the formulas that
    /// are keyed by the function's name.
    pub(crate) fn when_dispatched(self) -> Self {
        match self {
            Self::Shorter | Self::Concatenate | Self::Member | Self::Encode | Self::Decode | Self::Sort => Self::Unit,
            other => other,
        }
    }

    /// Returns the part of a call's cost that is known before it runs.
    pub(crate) fn of_arguments(self, args: &[Value<'_>], meter: &Meter) -> Outcome<u64> {
        let size = |index: usize| args[index].size();
        let parsed = || if args[1].as_text().is_some() { scan(size(1)) } else { 0 };
        Ok(match self {
            Self::Unit | Self::Identity | Self::ConcatenateLists => 1,
            Self::Alternative | Self::Join | Self::Slice | Self::Range | Self::Reverse => 0,
            Self::Scan | Self::Rewrite | Self::Affix | Self::Encode | Self::Decode | Self::Quote => scan(size(0)),
            Self::ScanTwice | Self::Replace | Self::Split => scan(2 * size(0)),
            Self::Equal if matches!(args[0], Value::Foreign(_)) => 1,
            Self::Equal | Self::Shorter => scan(size(0).min(size(1))),
            Self::Concatenate => scan(size(0) + size(1)),
            Self::Member => size(1),
            Self::Contains => scan(size(0)).saturating_mul(scan(size(1))),
            Self::Matches | Self::Find => search(size(0), size(1)),
            Self::Traverse => traversal(&args[0], meter)?,
            Self::ContainsIp => scan(2 * size(0)) + parsed(),
            Self::ContainsCidr => scan(2 * size(0)) + scan(size(0)) + 1 + parsed(),
            Self::Validate => match &args[0] {
                Value::Foreign(foreign) if let Foreign::Format(format) = **foreign => {
                    search(size(1), format.pattern_size)
                }
                _ => 1,
            },
            Self::Selector => selector(size(1)),
            Self::Check => CHECK_COST,
            Self::Pairs(times) => size(0).saturating_mul(size(1)).saturating_mul(times).saturating_add(1),
            Self::Flatten => {
                let depth = if let Some(Value::Int(depth)) = args.get(1) { *depth.max(&0) as u64 } else { 1 };
                new_list(size(0).saturating_mul(depth))
            }
            Self::Distinct | Self::Sort => {
                let first = if let Value::List(list) = &args[0] { list.iter(meter).next().transpose()? } else { None };
                of_sorting(size(0), first.as_ref())
            }
        })
    }

    /// Returns the part of a call's cost that depends on its result.
    pub(crate) fn of_result(self, result: &Value<'_>) -> u64 {
        match self {
            Self::Join => scan(2 * result.size()),
            Self::Slice | Self::Range | Self::Reverse => new_list(result.size()),
            _ => 0,
        }
    }
}

/// Returns the cost of comparing each of `length` items like `first` with each other.
pub(crate) fn of_sorting(length: u64, first: Option<&Value<'_>>) -> u64 {
    let factor = if matches!(first, Some(Value::String(_) | Value::Bytes(_))) { 2.0 + CHARACTER } else { 2.0 };
    new_list((length.saturating_mul(length) as f64 * factor) as u64)
}

/// Returns the cost of a macro's loop condition, which is evaluated before each element.
pub(crate) fn loop_condition(kind: Macro) -> u64 {
    match kind {
        Macro::All => 2,
        Macro::Exists => 3,
        _ => 0,
    }
}

/// Returns the cost of adding an element's outcome to a macro's result.
pub(crate) fn loop_step(kind: Macro) -> u64 {
    match kind {
        Macro::OptMap | Macro::OptFlatMap => 0,
        Macro::All | Macro::Exists => 1,
        Macro::ExistsOne | Macro::TransformMapEntry => 2,
        Macro::TransformMap => 3,
        Macro::Map | Macro::SortBy => 2 + LIST_COST,
        Macro::Filter => 3 + LIST_COST,
    }
}

/// Multiplies in floating point and rounds up, as upstream does. Integer arithmetic would round differently.
fn scale(size: u64, factor: f64) -> u64 {
    (size as f64 * factor).ceil() as u64
}

fn scan(size: u64) -> u64 {
    scale(size, CHARACTER)
}

fn search(text: u64, pattern: u64) -> u64 {
    scan(text.saturating_add(1)).saturating_mul(scale(pattern, PATTERN_CHARACTER))
}

fn selector(size: u64) -> u64 {
    scale(size, 0.5).saturating_mul(REQUIREMENT_COST).saturating_add(scan(size)).saturating_add(LIST_COST)
}

fn new_list(steps: u64) -> u64 {
    steps.saturating_add(1 + LIST_COST)
}

fn traversal(value: &Value<'_>, meter: &Meter) -> Outcome<u64> {
    match value {
        Value::String(_) | Value::Bytes(_) => Ok((value.bytes() as f64 * CHARACTER) as u64),
        Value::List(list) => list.iter(meter).map(|item| traversal(&item?, meter)).sum(),
        Value::Map(map) => {
            let entry = |key| Ok(traversal(key, meter)? + traversal(&map.require(key, meter)?, meter)?);
            map.keys(meter)?.iter().map(entry).sum()
        }
        _ => Ok(1),
    }
}
