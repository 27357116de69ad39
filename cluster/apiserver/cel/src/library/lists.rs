//! Functions of lists: Kubernetes' own, and CEL's extensions for lists and sets.

use std::cmp::Ordering;
use std::mem::discriminant;

use super::{Args, Function, operators};
use crate::cost::Cost::{Distinct, Flatten, Pairs, Range, Reverse, Slice, Sort, Traverse, Unit};
use crate::meter::{Meter, Outcome, STEP_WORK};
use crate::value::{List, Value, compare, equal};

/// Repeats a signature for the types that have an order.
macro_rules! ordered {
    ($signature:literal) => {
        concat!($signature, " for int uint double bool duration timestamp string bytes")
    };
}

pub(super) const FUNCTIONS: &[Function] = &[
    Function(ordered!("[$]:isSorted() bool"), Traverse, is_sorted),
    Function(ordered!("[$]:min() $"), Traverse, |a| extreme(a, "min", Ordering::Less)),
    Function(ordered!("[$]:max() $"), Traverse, |a| extreme(a, "max", Ordering::Greater)),
    Function("[int]:sum() int", Traverse, |a| sum(a, Value::Int(0))),
    Function("[uint]:sum() uint", Traverse, |a| sum(a, Value::Uint(0))),
    Function("[double]:sum() double", Traverse, |a| sum(a, Value::Double(0.0))),
    Function("[duration]:sum() duration", Traverse, |a| sum(a, Value::Duration(0))),
    Function("[A]:indexOf(A) int", Traverse, |a| index_of(a, &mut (0..a.list(0)?.len()))),
    Function("[A]:lastIndexOf(A) int", Traverse, |a| index_of(a, &mut (0..a.list(0)?.len()).rev())),
    Function("[A]:first() ?A", Unit, |a| item(a, (0..a.list(0)?.len()).next())),
    Function("[A]:last() ?A", Unit, |a| item(a, (0..a.list(0)?.len()).next_back())),
    Function("[A]:slice(int, int) [A]", Slice, slice),
    Function("[A]:reverse() [A]", Reverse, |a| List::build(a.items(0)?.into_iter().rev().collect())),
    Function("[A]:distinct() [A]", Distinct, distinct),
    Function("[[A]]:flatten() [A]; [dyn]:flatten(int) [dyn]", Flatten, |a| {
        let depth = a.optional_int(1).unwrap_or(1).try_into().map_err(|_| "level must be non-negative")?;
        let mut flat = Vec::new();
        flatten(a.list(0)?, depth, &mut flat, a.meter)?;
        List::build(flat)
    }),
    Function(ordered!("[$]:sort() [$]"), Sort, |a| {
        sort_by_key(a.items(0)?.into_iter().map(|item| (item.clone(), item)).collect(), a.meter)
    }),
    Function("lists.range(int) [int]", Range, |a| {
        a.meter.allocate_items(a.int(0)?.max(0) as usize)?;
        List::build((0..a.int(0)?).map(Value::Int).collect())
    }),
    Function("sets.contains([A], [A]) bool", Pairs(1), |a| Ok((!has_item(a, 1, 0, false)?).into())),
    Function("sets.intersects([A], [A]) bool", Pairs(1), |a| Ok(has_item(a, 0, 1, true)?.into())),
    Function("sets.equivalent([A], [A]) bool", Pairs(2), |a| {
        Ok((!has_item(a, 1, 0, false)? && !has_item(a, 0, 1, false)?).into())
    }),
];

pub(super) fn contains<'a>(list: &List<'a>, needle: &Value<'a>, meter: &Meter) -> Outcome<bool> {
    Ok(find(list, needle, &mut (0..list.len()), meter)?.is_some())
}

fn find<'a>(
    list: &List<'a>,
    needle: &Value<'a>,
    indices: &mut dyn Iterator<Item = usize>,
    meter: &Meter,
) -> Outcome<Option<usize>> {
    for index in indices {
        if equal(needle, &list.get(index, meter)?, meter)? {
            return Ok(Some(index));
        }
    }
    Ok(None)
}

fn index_of<'a>(args: &Args<'_, 'a>, indices: &mut dyn Iterator<Item = usize>) -> Outcome<Value<'a>> {
    Ok(Value::Int(find(args.list(0)?, &args.values[1], indices, args.meter)?.map_or(-1, |index| index as i64)))
}

/// Returns true if the argument `list` has an item that is, or is not, shared with the argument `other`.
fn has_item(args: &Args<'_, '_>, list: usize, other: usize, is_shared: bool) -> Outcome<bool> {
    for item in args.list(list)?.iter(args.meter) {
        if contains(args.list(other)?, &item?, args.meter)? == is_shared {
            return Ok(true);
        }
    }
    Ok(false)
}

fn item<'a>(args: &Args<'_, 'a>, index: Option<usize>) -> Outcome<Value<'a>> {
    Value::optional(index.map(|index| args.list(0)?.get(index, args.meter)).transpose()?)
}

fn is_sorted<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let items = args.list(0)?.iter(args.meter).collect::<Outcome<Vec<_>>>()?;
    Ok(items.is_sorted_by(|a, b| compare(a, b) != Ok(Ordering::Greater)).into())
}

fn extreme<'a>(args: &Args<'_, 'a>, name: &str, wanted: Ordering) -> Outcome<Value<'a>> {
    let mut items = args.list(0)?.iter(args.meter);
    let first = items.next().ok_or_else(|| format!("{name} called on empty list"))??;
    items.try_fold(first, |best, item| item.map(|item| if compare(&item, &best) == Ok(wanted) { item } else { best }))
}

fn sum<'a>(args: &Args<'_, 'a>, zero: Value<'a>) -> Outcome<Value<'a>> {
    args.list(0)?.iter(args.meter).try_fold(zero, |sum, item| operators::add(&sum, &item?))
}

fn slice<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let (list, start, end) = (args.list(0)?, args.int(1)?, args.int(2)?);
    let problem = if start < 0 || end < 0 {
        "negative indexes not supported".into()
    } else if start > end {
        "start index must be less than or equal to end index".into()
    } else if end as usize > list.len() {
        format!("list is length {}", list.len())
    } else {
        return List::build((start..end).map(|index| list.get(index as usize, args.meter)).collect::<Outcome<_>>()?);
    };
    Err(format!("cannot slice({start}, {end}), {problem}").into())
}

fn distinct<'a>(args: &Args<'_, 'a>) -> Outcome<Value<'a>> {
    let list = args.list(0)?;
    let mut firsts = Vec::new();
    for (index, item) in list.iter(args.meter).enumerate() {
        let item = item?;
        if find(list, &item, &mut (0..index), args.meter)?.is_none() {
            firsts.push(item);
        }
    }
    List::build(firsts)
}

fn flatten<'a>(list: &List<'a>, depth: u64, flat: &mut Vec<Value<'a>>, meter: &Meter) -> Outcome<()> {
    for item in list.iter(meter) {
        match item? {
            Value::List(inner) if depth > 0 => flatten(&inner, depth - 1, flat, meter)?,
            other => meter.allocate_items(1).map(|()| flat.push(other))?,
        }
    }
    Ok(())
}

/// Sorts pairs of an item and its key, and returns the items.
pub(crate) fn sort_by_key<'a>(mut pairs: Vec<(Value<'a>, Value<'a>)>, meter: &Meter) -> Outcome<Value<'a>> {
    let comparisons = u64::from(pairs.len().max(1).ilog2());
    for (_, key) in &pairs {
        if discriminant(key) != discriminant(&pairs[0].1) {
            return Err("list elements must have the same type".into());
        }
        // This also refuses NaN, with which the order would not be total.
        compare(key, key).map_err(|_| "list elements must be comparable")?;
        meter.work(comparisons * (STEP_WORK + key.bytes() as u64))?;
    }
    pairs.sort_by(|a, b| compare(&a.1, &b.1).unwrap_or(Ordering::Equal));
    List::build(pairs.into_iter().map(|(item, _)| item).collect())
}
