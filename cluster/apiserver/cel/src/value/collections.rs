//! Lists and maps, which are either views of JSON through a shape or built by the expression.
//!
//! Maps are ordered by key, so a macro visits their entries in the same order in every run.

use std::collections::BTreeMap;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::{STANDARD, URL_SAFE};
use serde_json::Value as Json;

use super::{Text, Value, depth_around};
use crate::library::{convert, time};
use crate::meter::{Meter, Outcome, STEP_WORK};
use crate::shape::{Kind, ListType, Shape, escape};
use crate::types::Type;

/// Reads `json` as `shape` declares it. Without a shape it is `dyn`.
pub(crate) fn view<'a>(json: &'a Json, shape: Option<&Shape>, meter: &Meter) -> Outcome<Value<'a>> {
    meter.work(STEP_WORK)?;
    let ty = shape.map_or(&Type::Dyn, Shape::ty);
    Ok(match (json, ty) {
        (Json::Null, _) => Value::Null,
        (Json::String(text), Type::String | Type::Dyn) => Value::String(Text::Borrowed(text)),
        (Json::Number(number), Type::Int | Type::Dyn) if let Some(int) = number.as_i64() => Value::Int(int),
        _ if shape.is_some_and(|shape| matches!(shape.kind(), Kind::IntOrString)) => {
            return Err("invalid data, expected XIntOrString value to be either a string or integer".into());
        }
        (Json::Number(number), Type::Double | Type::Dyn) => Value::Double(number.as_f64().unwrap_or(f64::NAN)),
        (Json::Bool(value), Type::Bool | Type::Dyn) => Value::Bool(*value),
        (Json::Array(items), Type::List(_) | Type::Dyn) => Value::List(List::Json(items, shape.cloned())),
        (Json::Object(map), Type::Map(..) | Type::Object(_) | Type::Dyn) => Value::Map(Map::Json(map, shape.cloned())),
        (Json::String(text), Type::Bytes | Type::Duration | Type::Timestamp) => {
            meter.allocate(text.len())?;
            formatted(text, ty, shape.is_some_and(|shape| matches!(shape.kind(), Kind::Date)))?
        }
        _ => return Err(format!("invalid data, expected {}", expectation(ty, json)).into()),
    })
}

fn formatted(text: &str, ty: &Type, is_date: bool) -> Outcome<Value<'static>> {
    let (value, name) = match ty {
        Type::Bytes => {
            let bytes = URL_SAFE.decode(text).or_else(|_| STANDARD.decode(text)).ok();
            (bytes.map(|bytes| Value::Bytes(bytes.into())), "byte formatted string")
        }
        Type::Duration => (time::parse_schema_duration(text).map(Value::Duration), "duration"),
        _ if is_date => (time::parse_date(text), "date formatted string"),
        _ => (time::parse_date_time(text), "date-time formatted string"),
    };
    value.ok_or_else(|| format!("Invalid {name} {text}").into())
}

/// Describes a mismatch in upstream's words, which name Go's types.
fn expectation(ty: &Type, json: &Json) -> String {
    let wanted = match ty {
        Type::List(_) => return "an array for the provided schema with type=array".into(),
        Type::Map(..) | Type::Object(_) => return "a map for the provided schema with type=object".into(),
        Type::Double => "float",
        Type::Int | Type::Bool => ty.runtime_name(),
        _ => "string",
    };
    let found = match json {
        Json::Null => "<nil>",
        Json::Bool(_) => "bool",
        Json::Number(number) if number.is_i64() => "int64",
        Json::Number(_) => "float64",
        Json::String(_) => "string",
        Json::Array(_) => "[]interface {}",
        Json::Object(_) => "map[string]interface {}",
    };
    format!("{wanted}, got {found}")
}

#[derive(Clone, Debug)]
pub(crate) enum List<'a> {
    Json(&'a [Json], Option<Shape>),
    /// The shape is that of the set or map list from which this one was merged.
    Built {
        items: Arc<Vec<Value<'a>>>,
        depth: u8,
        shape: Option<Shape>,
    },
}

impl<'a> List<'a> {
    pub(crate) fn build(items: Vec<Value<'a>>) -> Outcome<Value<'a>> {
        Self::build_as(items, None)
    }

    pub(super) fn build_as(items: Vec<Value<'a>>, shape: Option<Shape>) -> Outcome<Value<'a>> {
        Ok(Value::List(Self::Built { depth: depth_around(items.iter())?, items: Arc::new(items), shape }))
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json(items, _) => items.len(),
            Self::Built { items, .. } => items.len(),
        }
    }

    /// Returns the item at `index`, which must be within the list.
    pub(crate) fn get(&self, index: usize, meter: &Meter) -> Outcome<Value<'a>> {
        match self {
            Self::Json(items, shape) => view(&items[index], shape.as_ref().and_then(Shape::element), meter),
            Self::Built { items, .. } => meter.work(STEP_WORK).map(|()| items[index].clone()),
        }
    }

    pub(crate) fn iter(&self, meter: &Meter) -> impl Iterator<Item = Outcome<Value<'a>>> {
        (0..self.len()).map(move |index| self.get(index, meter))
    }

    pub(crate) fn to_vec(&self, meter: &Meter) -> Outcome<Vec<Value<'a>>> {
        meter.allocate_items(self.len())?;
        self.iter(meter).collect()
    }

    pub(super) fn shape(&self) -> Option<&Shape> {
        let (Self::Json(_, shape) | Self::Built { shape, .. }) = self;
        shape.as_ref()
    }

    pub(super) fn list_type(&self) -> &ListType {
        if let Some(Kind::List(_, list_type)) = self.shape().map(Shape::kind) { list_type } else { &ListType::Atomic }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum Map<'a> {
    /// A map, or an object if the shape declares one.
    Json(&'a serde_json::Map<String, Json>, Option<Shape>),
    Built {
        entries: Arc<Entries<'a>>,
        depth: u8,
    },
}

/// The entries of a map that is being built. Each holds its key as it was written, and its value.
#[derive(Debug, Default)]
pub(crate) struct Entries<'a> {
    by_key: BTreeMap<Key<'a>, (Value<'a>, Value<'a>)>,
    /// Set for the fields of an object literal.
    type_name: Option<Arc<str>>,
}

/// A normalized key, under which equal numbers of different types are the same.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Key<'a> {
    Bool(bool),
    Integer(i128),
    /// The bits of a double that is not an integer.
    Fraction(u64),
    String(Text<'a>),
}

impl<'a> Key<'a> {
    fn of(value: &Value<'a>) -> Option<Self> {
        Some(match value {
            Value::Bool(value) => Self::Bool(*value),
            Value::Int(value) => Self::Integer((*value).into()),
            Value::Uint(value) => Self::Integer((*value).into()),
            Value::Double(value) if value.fract() == 0.0 && value.abs() < 1e30 => Self::Integer(*value as i128),
            Value::Double(value) => Self::Fraction(value.to_bits()),
            Value::String(text) => Self::String(text.clone()),
            _ => return None,
        })
    }
}

impl<'a> Entries<'a> {
    pub(crate) fn of_object(type_name: Arc<str>) -> Self {
        Self { by_key: BTreeMap::new(), type_name: Some(type_name) }
    }

    /// Sets an entry, and returns true if its key is new.
    pub(crate) fn insert(&mut self, key: Value<'a>, value: Value<'a>, meter: &Meter) -> Outcome<bool> {
        meter.allocate_items(3)?;
        meter.work(key.bytes() as u64)?;
        let normal = Key::of(&key).ok_or_else(|| format!("unsupported key type: {}", key.type_name()))?;
        Ok(self.by_key.insert(normal, (key, value)).is_none())
    }

    pub(crate) fn build(self) -> Outcome<Map<'a>> {
        Ok(Map::Built { depth: depth_around(self.by_key.values().map(|(_, value)| value))?, entries: Arc::new(self) })
    }
}

impl<'a> Map<'a> {
    /// Returns the type of the object literal that built this, if one did.
    pub(crate) fn type_name(&self) -> Option<&str> {
        match self {
            Self::Json(..) => None,
            Self::Built { entries, .. } => entries.type_name.as_deref(),
        }
    }

    pub(crate) fn len(&self) -> usize {
        match self {
            Self::Json(map, _) => map.len(),
            Self::Built { entries, .. } => entries.by_key.len(),
        }
    }

    pub(crate) fn get(&self, key: &Value<'a>, meter: &Meter) -> Outcome<Option<Value<'a>>> {
        meter.work(key.bytes() as u64)?;
        match (self, key.as_text()) {
            (Self::Json(map, shape), Some(name)) => {
                let is_object = shape.as_ref().is_some_and(|shape| matches!(shape.kind(), Kind::Object(_)));
                let found = match shape.as_ref().and_then(|shape| shape.field(name)) {
                    Some(field) => map.get(&field.name).filter(|json| !json.is_null()).zip(Some(Some(&field.shape))),
                    None if is_object => None,
                    None => map.get(name).zip(Some(shape.as_ref().and_then(Shape::element))),
                };
                found.map(|(json, shape)| view(json, shape, meter)).transpose()
            }
            (Self::Json(..), None) => Ok(None),
            (Self::Built { entries, .. }, _) => {
                Ok(Key::of(key).and_then(|key| entries.by_key.get(&key)).map(|(_, value)| value.clone()))
            }
        }
    }

    /// Returns the keys in order. Those of an object are the escaped names of its declared fields.
    pub(crate) fn keys(&self, meter: &Meter) -> Outcome<Vec<Value<'a>>> {
        meter.work(STEP_WORK * self.len() as u64)?;
        Ok(match self {
            Self::Json(map, Some(shape)) if matches!(shape.kind(), Kind::Object(_)) => {
                meter.allocate(map.keys().map(String::len).sum())?;
                let present = map.iter().filter(|(_, json)| !json.is_null()).filter_map(|(name, _)| escape(name));
                present.filter(|name| shape.field(name).is_some()).map(Value::from).collect()
            }
            Self::Json(map, _) => map.keys().map(|key| Value::String(Text::Borrowed(key))).collect(),
            Self::Built { entries, .. } => entries.by_key.values().map(|(key, _)| key.clone()).collect(),
        })
    }

    /// Returns the value of `key`, or upstream's error.
    pub(crate) fn require(&self, key: &Value<'a>, meter: &Meter) -> Outcome<Value<'a>> {
        self.get(key, meter)?.ok_or_else(|| format!("no such key: {}", convert::describe(key)).into())
    }
}
