//! Estimates the cost of a call and the size of its result, from the largest sizes of its arguments.

use super::estimate::{Estimate, Size};
use super::{CHARACTER, CHECK_COST, Cost, PATTERN_CHARACTER, new_list, scale, scan, search, selector};
use crate::library::Overload;
use crate::tree::{Call, Expr};
use crate::types::{Opaque, Type};

/// The size that is assumed for the pattern of a named format.
const FORMAT_PATTERN_SIZE: f64 = 128.0;
/// The size that is assumed for a named format.
const FORMAT_SIZE: u64 = 64;
/// The bytes of the longest address.
const ADDRESS_SIZE: u64 = 16;

/// Returns the worst case of the overloads that the call may use, without the cost of its arguments.
pub(super) fn estimate(call: &Call, exprs: &[Expr], args: &[Estimate]) -> Estimate {
    let mut worst = Estimate::default();
    for overload in &call.overloads {
        let (cost, size) = of_overload(overload, exprs, args);
        worst.cost = worst.cost.max(cost);
        worst.size = worst.size.into_iter().chain(size).reduce(Size::union);
        match overload.cost {
            Cost::Identity => worst.elements = args[0].elements,
            Cost::ConcatenateLists => worst.elements = args[0].common_elements(&args[1]),
            _ => {}
        }
    }
    worst
}

fn of_overload(overload: &Overload, exprs: &[Expr], args: &[Estimate]) -> (u64, Option<Size>) {
    let max = |index: usize| args[index].bounds().max;
    let up_to = |max| Some(Size::up_to(max));
    let integer = |index: usize| exprs.get(index)?.constant()?.as_int();
    let constant = |index: usize| integer(index).map(|number| number.max(0) as u64);
    let sum = || {
        Some(Size {
            min: args[0].bounds().min.saturating_add(args[1].bounds().min),
            max: max(0).saturating_add(max(1)),
        })
    };
    let list = |length: u64, factor: f64| (new_list(scale(length, factor)), up_to(length));
    let parsed = || if overload.parameters[1] == Type::String { scan(max(1)) } else { 0 };
    match overload.cost {
        Cost::Unit | Cost::Alternative => (1, None),
        Cost::Identity => (1, args[0].size),
        Cost::Scan => (scan(max(0)), None),
        Cost::Rewrite | Cost::Decode => (scan(max(0)), up_to(max(0))),
        Cost::ScanTwice => (scale(max(0), 2.0 * CHARACTER), None),
        Cost::Affix => (scan(max(1)), None),
        Cost::Equal if let (Type::Opaque(ty), true) = (&exprs[0].ty, exprs[0].ty == exprs[1].ty) => match ty {
            Opaque::Url => (scan(args[1].size.map_or(1, |size| size.max)), None),
            Opaque::Format => (scan(FORMAT_SIZE), None),
            _ => (1, None),
        },
        Cost::Equal | Cost::Shorter => (scan(max(0).min(max(1))), None),
        Cost::Concatenate => (scan(max(0).saturating_add(max(1))), sum()),
        Cost::ConcatenateLists => (1, sum()),
        Cost::Member => (max(1), None),
        Cost::Contains => (scan(max(0)).saturating_mul(scan(max(1))), None),
        Cost::Matches => (search(max(0), max(1)), None),
        Cost::Find => (search(max(0), max(1)), up_to(max(0))),
        Cost::Encode => (scan(max(0)), up_to(max(0).saturating_mul(4))),
        Cost::Quote => (scan(max(0)), up_to(max(0).saturating_mul(2).saturating_add(2))),
        Cost::Traverse => (traversal(&exprs[0].ty, &args[0]), None),
        Cost::Replace => (scale(max(0), 2.0 * CHARACTER), up_to(replaced(max(0), args[1].bounds().min, max(2)))),
        // A negative limit wraps around, as upstream.
        Cost::Split => (scale(max(0), 2.0 * CHARACTER), up_to(integer(2).map_or(max(0), i64::cast_unsigned))),
        Cost::Join => {
            let item = if matches!(exprs[0].ty, Type::List(_)) { args[0].declared_item_size() } else { 0 };
            let separators = args.get(1).map_or(0, |_| max(1).saturating_mul(max(0).saturating_sub(1)));
            let size = max(0).saturating_mul(item).saturating_add(separators);
            (scan(size), up_to(size))
        }
        Cost::ContainsIp => (scan(2 * ADDRESS_SIZE) + parsed(), None),
        Cost::ContainsCidr => (scan(2 * ADDRESS_SIZE) + scan(ADDRESS_SIZE) + 1 + parsed(), None),
        Cost::Validate => (scale(scan(max(1)), FORMAT_PATTERN_SIZE * PATTERN_CHARACTER), None),
        Cost::Selector => (selector(max(1)), None),
        Cost::Check => (CHECK_COST, None),
        Cost::Pairs(times) => (max(0).saturating_mul(max(1)).saturating_mul(times).saturating_add(1), None),
        Cost::Slice => list(constant(2).unwrap_or(max(0)).wrapping_sub(constant(1).unwrap_or(0)), 1.0),
        Cost::Range => list(constant(0).unwrap_or(u64::MAX), 1.0),
        Cost::Reverse => list(max(0), 1.0),
        Cost::Flatten => list(max(0), if args.len() == 1 { 1.0 } else { constant(1).unwrap_or(u64::MAX) as f64 }),
        Cost::Distinct | Cost::Sort => {
            let is_text = matches!(&overload.result, Type::List(item) if matches!(**item, Type::String | Type::Bytes));
            list(max(0).saturating_mul(max(0)), if is_text { 2.0 + CHARACTER } else { 2.0 })
        }
    }
}

fn traversal(ty: &Type, receiver: &Estimate) -> u64 {
    let Type::List(item) = ty else { return scan(receiver.bounds().max) };
    let text = if matches!(**item, Type::String | Type::Bytes) { scan(receiver.declared_item_size()) } else { 0 };
    receiver.bounds().max.saturating_mul(text + 1)
}

/// Returns the longest result of replacing, in `text` characters, at least `old` characters by at most `new`.
fn replaced(text: u64, old: u64, new: u64) -> u64 {
    match old {
        0 => text.saturating_add(1).saturating_mul(new).saturating_add(text),
        _ if new <= old => text,
        _ => text.div_ceil(old).saturating_mul(new),
    }
}
