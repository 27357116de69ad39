//! The types of mutating policies: `Object`, with a type for each path below it, and `JSONPatch`.

use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value as Json;

use crate::library::convert;
use crate::meter::{Meter, Outcome};
use crate::program::EvalError;
use crate::shape::{Field, Object, Shape};
use crate::types::Type;
use crate::value::{Map, Value};

const JSON_PATCH: &str = "JSONPatch";

/// Returns the type that a literal `name{..}` has, if there is one.
pub(crate) fn literal_type(name: &str) -> Option<Type> {
    if name == JSON_PATCH {
        let texts = ["op", "path", "from"].map(|name| Field::new(name, Shape::string(None)));
        return Some(Shape::object(name, texts.into_iter().chain([Field::new("value", Shape::any())])).ty().clone());
    }
    let object = Object { name: name.to_owned(), fields: Default::default(), is_open: true };
    (name.split('.').next() == Some("Object")).then(|| Type::Object(Arc::new(object)))
}

/// The type name that an object must have at some place of a patch.
#[derive(Clone, Copy)]
enum Expected<'a> {
    /// Any. The names of the objects in it must continue its own.
    Root,
    Name(&'a str),
    /// Any, also in it.
    Unchecked,
}

/// Converts the result of a mutation, or returns why it is not a patch.
pub(crate) fn to_json(value: &Value<'_>, meter: &Meter) -> Outcome<Result<Json, String>> {
    match convert(value, Expected::Root, meter) {
        Err(EvalError::Failed(why)) => Ok(Err(why)),
        other => other.map(Ok),
    }
}

fn convert(value: &Value<'_>, expected: Expected<'_>, meter: &Meter) -> Outcome<Json> {
    // A value can hold one list many times, so the result may be far larger than its cost so far.
    meter.allocate_items(1)?;
    meter.allocate(value.bytes())?;
    Ok(match value {
        Value::Null | Value::Optional(None) => Json::Null,
        Value::Optional(Some(inner)) => convert(inner, expected, meter)?,
        Value::Bool(flag) => (*flag).into(),
        Value::Int(number) => (*number).into(),
        Value::Uint(number) => (*number).into(),
        // Go writes these without a fraction, so they fit fields for integers.
        Value::Double(number) if number.fract() == 0.0 && number.abs() < 1e15 => (*number as i64).into(),
        Value::Double(number) if number.is_finite() => (*number).into(),
        Value::String(_) | Value::Timestamp(_) | Value::Duration(_) => convert::describe(value).into(),
        Value::Bytes(bytes) => STANDARD.encode(bytes).into(),
        Value::List(list) => {
            let expected = if matches!(expected, Expected::Root) { Expected::Unchecked } else { expected };
            list.iter(meter).map(|item| convert(&item?, expected, meter)).collect::<Outcome<_>>()?
        }
        Value::Map(map) => convert_map(map, expected, meter)?,
        Value::Double(_) | Value::Type(_) | Value::Foreign(_) => {
            return Err(format!("a value of type {} cannot be written as JSON", value.type_name()).into());
        }
    })
}

fn convert_map(map: &Map<'_>, expected: Expected<'_>, meter: &Meter) -> Outcome<Json> {
    let own_name = map.type_name();
    if let (Expected::Name(wanted), Some(found)) = (expected, own_name)
        && wanted != found
    {
        let rule = "which matches field name path from root Object type";
        return Err(format!("type mismatch: unexpected type name {found:?}, expected {wanted:?}, {rule}").into());
    }
    let mut members = serde_json::Map::new();
    for key in map.keys(meter)? {
        let name = key.as_text().ok_or_else(|| format!("map key {} is not a string", convert::describe(&key)))?;
        let path = format!("{}.{name}", own_name.unwrap_or_default());
        meter.allocate(path.len())?;
        let below = match (own_name, expected) {
            (Some(JSON_PATCH), _) => Expected::Root,
            (Some(_), Expected::Root | Expected::Name(_)) => Expected::Name(&path),
            (None, Expected::Name(_)) => expected,
            (None, Expected::Root) | (_, Expected::Unchecked) => Expected::Unchecked,
        };
        members.insert(name.to_owned(), convert(&map.require(&key, meter)?, below, meter)?);
    }
    Ok(members.into())
}
