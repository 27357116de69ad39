//! Equality and order of values, and the rules of Kubernetes' set and map lists.

use std::cmp::Ordering;
use std::collections::BTreeMap;

use serde_json::Value as Json;

use super::{List, Map, Value, no_overload, view};
use crate::library::convert;
use crate::meter::{Meter, Outcome, STEP_WORK};
use crate::shape::{ListType, escape};

/// Compares by CEL's rules: numbers are equal across types, and other values of different types are not.
pub(crate) fn equal<'a>(a: &Value<'a>, b: &Value<'a>, meter: &Meter) -> Outcome<bool> {
    meter.work(STEP_WORK)?;
    meter.scan(a.bytes().min(b.bytes()))?;
    Ok(match (a, b) {
        (Value::Null, Value::Null) | (Value::Optional(None), Value::Optional(None)) => true,
        (Value::Optional(Some(a)), Value::Optional(Some(b))) => equal(a, b, meter)?,
        (Value::List(a), Value::List(b)) => a.len() == b.len() && lists_equal(a, b, meter)?,
        (Value::Map(a), Value::Map(b)) => a.len() == b.len() && maps_equal(a, b, meter)?,
        (Value::Type(a), Value::Type(b)) => a.runtime_name() == b.runtime_name(),
        (Value::Foreign(a), Value::Foreign(b)) => a == b,
        _ => order(a, b) == Some(Ordering::Equal),
    })
}

/// Orders two numbers, or two scalars of one type.
pub(crate) fn compare(a: &Value<'_>, b: &Value<'_>) -> Outcome<Ordering> {
    let is_nan = |value: &Value<'_>| matches!(value, Value::Double(number) if number.is_nan());
    order(a, b)
        .ok_or_else(|| if is_nan(a) || is_nan(b) { "NaN values cannot be ordered".into() } else { no_overload() })
}

fn order(a: &Value<'_>, b: &Value<'_>) -> Option<Ordering> {
    let integer = |value: &Value<'_>| match *value {
        Value::Int(number) => Some(i128::from(number)),
        Value::Uint(number) => Some(i128::from(number)),
        _ => None,
    };
    match (a, b) {
        (Value::Bool(a), Value::Bool(b)) => Some(a.cmp(b)),
        (Value::String(a), Value::String(b)) => Some(a.as_str().cmp(b.as_str())),
        (Value::Bytes(a), Value::Bytes(b)) => Some(a.cmp(b)),
        (Value::Duration(a), Value::Duration(b)) => Some(a.cmp(b)),
        (Value::Timestamp(a), Value::Timestamp(b)) => Some(a.since_epoch().cmp(&b.since_epoch())),
        (Value::Double(a), Value::Double(b)) => a.partial_cmp(b),
        (Value::Double(a), _) => a.partial_cmp(&(integer(b)? as f64)),
        (_, Value::Double(b)) => (integer(a)? as f64).partial_cmp(b),
        _ => Some(integer(a)?.cmp(&integer(b)?)),
    }
}

/// The list on the left decides if order matters, as upstream.
fn lists_equal<'a>(a: &List<'a>, b: &List<'a>, meter: &Meter) -> Outcome<bool> {
    let indexes = if *a.list_type() == ListType::Atomic { None } else { Some(indexes_by_identity(a, meter)?) };
    for index in 0..b.len() {
        let item = b.get(index, meter)?;
        let place = match &indexes {
            None => Some(index),
            Some(indexes) => indexes.get(&identity(&item, a.list_type(), meter)?).copied(),
        };
        let Some(place) = place else { return Ok(false) };
        if !equal(&a.get(place, meter)?, &item, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

fn maps_equal<'a>(a: &Map<'a>, b: &Map<'a>, meter: &Meter) -> Outcome<bool> {
    let keys = a.keys(meter)?;
    for key in &keys {
        let Some(other) = b.get(key, meter)? else { return Ok(false) };
        if !equal(&a.require(key, meter)?, &other, meter)? {
            return Ok(false);
        }
    }
    // Fields that are null or preserved without a schema cannot be selected, but they count for equality.
    let (true, Map::Json(a, Some(shape)), Map::Json(b, _)) = (keys.len() < a.len(), a, b) else { return Ok(true) };
    let is_hidden =
        |name: &str, json: &Json| json.is_null() || escape(name).is_none_or(|name| shape.field(&name).is_none());
    for (name, json) in a.iter().filter(|(name, json)| is_hidden(name, json)) {
        let Some(other) = b.get(name) else { return Ok(false) };
        if !equal(&view(json, None, meter)?, &view(other, None, meter)?, meter)? {
            return Ok(false);
        }
    }
    Ok(true)
}

/// Evaluates `a + b`. A set gains the missing items, and a map list also replaces those with matching keys.
pub(crate) fn concatenate<'a>(a: &List<'a>, b: &List<'a>, meter: &Meter) -> Outcome<Value<'a>> {
    let mut items = a.to_vec(meter)?;
    if *a.list_type() == ListType::Atomic {
        items.extend(b.to_vec(meter)?);
        return List::build(items);
    }
    let mut indexes = indexes_by_identity(a, meter)?;
    for item in b.to_vec(meter)? {
        let place = *indexes.entry(identity(&item, a.list_type(), meter)?).or_insert(items.len());
        match items.get_mut(place) {
            Some(known) => *known = item,
            None => items.push(item),
        }
    }
    List::build_as(items, a.shape().cloned())
}

/// Returns the index of each item by its identity.
fn indexes_by_identity(list: &List<'_>, meter: &Meter) -> Outcome<BTreeMap<String, usize>> {
    let identities = list.iter(meter).map(|item| identity(&item?, list.list_type(), meter));
    identities.enumerate().map(|(index, identity)| Ok((identity?, index))).collect()
}

/// Returns a string that is equal for two items if and only if they are the same member of a set or map list.
fn identity(item: &Value<'_>, list_type: &ListType, meter: &Meter) -> Outcome<String> {
    let mut out = String::new();
    if let (ListType::Map(keys), Value::Map(object)) = (list_type, item) {
        for key in keys {
            let value = match object {
                Map::Json(map, _) => map.get(key).map(|json| view(json, None, meter)).transpose()?,
                Map::Built { .. } => object.get(&Value::text(key), meter)?,
            };
            write_identity(&value.unwrap_or(Value::Null), &mut out, meter)?;
        }
    } else {
        write_identity(item, &mut out, meter)?;
    }
    Ok(out)
}

fn write_identity(value: &Value<'_>, out: &mut String, meter: &Meter) -> Outcome<()> {
    meter.allocate(value.bytes() + 1)?;
    match value {
        Value::List(list) => {
            out.push('[');
            list.iter(meter).try_for_each(|item| write_identity(&item?, out, meter))?;
        }
        Value::Map(map) => {
            out.push('{');
            for key in map.keys(meter)? {
                write_identity(&key, out, meter)?;
                write_identity(&map.require(&key, meter)?, out, meter)?;
            }
        }
        Value::String(text) => out.push_str(&format!("{:?}", text.as_str())),
        Value::Bytes(bytes) => out.push_str(&format!("b\"{}\"", bytes.escape_ascii())),
        Value::Double(number) => out.push_str(&(number + 0.0).to_string()),
        scalar => out.push_str(&convert::describe(scalar)),
    }
    out.push(';');
    Ok(())
}
