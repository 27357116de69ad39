//! A strict JSON parser: reports duplicate fields, and refuses bodies that are too deep for the stack or too large.

use crate::status::Status;
use serde::de::{DeserializeSeed, Deserializer, MapAccess, SeqAccess, Visitor};
use serde_json::{Map, Number, Value};
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;

/// Maximum nesting depth of objects and lists. Upstream's parser allows 10,000, on a stack that grows. Stacks here have
/// at least two megabytes, and recursive functions take up to a kilobyte per level in a debug build. No type of the API
/// needs more than 30 levels.
pub const MAX_DEPTH: usize = 120;

/// Maximum number of reported duplicate fields, equal to upstream's limit on strict errors.
pub(super) const MAX_STRICT_ERRORS: usize = 100;

/// Maximum number of values in a body. A value of two bytes can take a few hundred bytes as a struct with its zero
/// values. No object that the store accepts has this many.
pub const MAX_VALUES: usize = 200_000;

/// Errors of bodies that are not JSON, or that exceed a limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ParseError {
    /// The body is not JSON: 400.
    #[error("{0}")]
    Syntax(String),
    /// The body ends in the middle of a value: 400.
    #[error("{0}")]
    Truncated(String),
    /// Objects or lists are nested too deeply: 400.
    #[error("exceeded max depth")]
    TooDeep,
    /// There are more values than any object has: 413.
    #[error("limit is {MAX_VALUES} values")]
    TooMany,
    /// There are more bytes than allowed: 413.
    #[error("limit is {limit}")]
    TooLarge {
        /// The allowed number of bytes.
        limit: usize,
    },
}

impl From<ParseError> for Status {
    fn from(error: ParseError) -> Status {
        match error {
            ParseError::Syntax(_) | ParseError::Truncated(_) | ParseError::TooDeep => {
                Status::bad_request(format!("couldn't get version/kind; json parse error: {error}"))
            }
            ParseError::TooMany | ParseError::TooLarge { .. } => too_large(&error),
        }
    }
}

/// Returns upstream's status for a body that is too large.
pub(crate) fn too_large(why: impl fmt::Display) -> Status {
    Status::new(413, "RequestEntityTooLarge", format!("Request entity too large: {why}"))
}

/// Parses a value. Also returns `duplicate field "a.b[0].c"` for each duplicate field, of which the last one counts.
///
/// # Errors
/// The body is not JSON or exceeds a limit, which is the sender's mistake.
pub fn strict_parse(bytes: &[u8], max_bytes: usize) -> Result<(Value, Vec<String>), ParseError> {
    if bytes.len() > max_bytes {
        return Err(ParseError::TooLarge { limit: max_bytes });
    }
    crate::tally::parsed(bytes);
    let mut seen = Seen::default();
    let mut deserializer = serde_json::Deserializer::from_slice(bytes);
    let parsed = Strict { seen: &mut seen, depth: 0 }.deserialize(&mut deserializer);
    let parsed = parsed.and_then(|value| deserializer.end().map(|()| value));
    match parsed {
        Ok(value) => Ok((value, seen.duplicates)),
        Err(_) if seen.too_deep => Err(ParseError::TooDeep),
        Err(_) if seen.values > MAX_VALUES => Err(ParseError::TooMany),
        Err(error) if error.is_eof() => Err(ParseError::Truncated(error.to_string())),
        Err(error) => Err(ParseError::Syntax(error.to_string())),
    }
}

/// Size limit of bodies whose errors are sorted. The search for each field of a larger body among the errors could take
/// long if fields have long names.
const MAX_ORDERED_BYTES: usize = 64 << 10;

/// Sorts the errors of [`strict_parse`] and [`super::decode`] by their place in the body, as upstream does.
pub fn in_order_of_body(bytes: &[u8], errors: &mut [String]) {
    if errors.len() < 2 || bytes.len() > MAX_ORDERED_BYTES {
        return;
    }
    // For each error: the number of fields seen with its path, and its position as a number of fields.
    let mut order: BTreeMap<String, (u32, usize)> = errors.iter().map(|text| (text.clone(), (0, usize::MAX))).collect();
    let mut fields = 0;
    let mut note = |path: &str| {
        fields += 1;
        for (what, occurrence) in [("unknown", 1), ("duplicate", 2)] {
            if let Some((met, at)) = order.get_mut(&format!("{what} field {path:?}")) {
                *met += 1;
                *at = if *met >= occurrence { fields.min(*at) } else { *at };
            }
        }
    };
    let mut seen = Seen { on_field: Some(&mut note), ..Seen::default() };
    // The result is known from the first parse.
    drop(Strict { seen: &mut seen, depth: 0 }.deserialize(&mut serde_json::Deserializer::from_slice(bytes)));
    errors.sort_by_key(|text| order.get(text).map(|(_, at)| *at));
}

/// Returns the nesting depth of objects and lists: 0 for a number, 1 for `{}`.
pub fn depth(value: &Value) -> usize {
    // Uses a list instead of recursion, because the value may be too deep for the stack.
    let mut todo = vec![(value, 0)];
    let mut deepest = 0;
    while let Some((value, level)) = todo.pop() {
        match value {
            Value::Array(items) => {
                deepest = deepest.max(level + 1);
                todo.extend(items.iter().map(|item| (item, level + 1)));
            }
            Value::Object(map) => {
                deepest = deepest.max(level + 1);
                todo.extend(map.values().map(|item| (item, level + 1)));
            }
            Value::Null | Value::Bool(_) | Value::Number(_) | Value::String(_) => {}
        }
    }
    deepest
}

#[derive(Default)]
pub(super) struct Seen<'a> {
    path: String,
    /// Called with the path of each field.
    on_field: Option<&'a mut dyn FnMut(&str)>,
    pub(super) duplicates: Vec<String>,
    too_deep: bool,
    pub(super) values: usize,
}

pub(super) struct Strict<'a, 'b> {
    pub(super) seen: &'a mut Seen<'b>,
    pub(super) depth: usize,
}

impl Strict<'_, '_> {
    fn deeper<E: serde::de::Error>(&mut self) -> Result<usize, E> {
        if self.depth >= MAX_DEPTH {
            self.seen.too_deep = true;
            return Err(E::custom("exceeded max depth"));
        }
        Ok(self.depth + 1)
    }
}

impl<'de> DeserializeSeed<'de> for Strict<'_, '_> {
    type Value = Value;
    fn deserialize<D: Deserializer<'de>>(self, deserializer: D) -> Result<Value, D::Error> {
        self.seen.values += 1;
        if self.seen.values > MAX_VALUES {
            return Err(serde::de::Error::custom("too many values"));
        }
        deserializer.deserialize_any(self)
    }
}

impl<'de> Visitor<'de> for Strict<'_, '_> {
    type Value = Value;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("JSON")
    }
    fn visit_unit<E>(self) -> Result<Value, E> {
        Ok(Value::Null)
    }
    fn visit_bool<E>(self, value: bool) -> Result<Value, E> {
        Ok(Value::Bool(value))
    }
    fn visit_i64<E>(self, value: i64) -> Result<Value, E> {
        Ok(value.into())
    }
    fn visit_u64<E>(self, value: u64) -> Result<Value, E> {
        Ok(value.into())
    }
    fn visit_f64<E: serde::de::Error>(self, value: f64) -> Result<Value, E> {
        Number::from_f64(value).map(Value::Number).ok_or_else(|| E::custom("number out of range"))
    }
    fn visit_str<E>(self, value: &str) -> Result<Value, E> {
        Ok(Value::String(value.to_owned()))
    }
    fn visit_string<E>(self, value: String) -> Result<Value, E> {
        Ok(Value::String(value))
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut access: A) -> Result<Value, A::Error> {
        let depth = self.deeper()?;
        let length = self.seen.path.len();
        let mut items = Vec::new();
        loop {
            self.seen.path.push_str(&format!("[{}]", items.len()));
            let item = access.next_element_seed(Strict { seen: self.seen, depth })?;
            self.seen.path.truncate(length);
            match item {
                Some(item) => items.push(item),
                None => return Ok(Value::Array(items)),
            }
        }
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut access: A) -> Result<Value, A::Error> {
        let depth = self.deeper()?;
        let length = self.seen.path.len();
        let mut map = Map::new();
        let mut errors = BTreeSet::new();
        while let Some(key) = access.next_key::<String>()? {
            if length > 0 {
                self.seen.path.push('.');
            }
            self.seen.path.push_str(&key);
            if let Some(on_field) = &mut self.seen.on_field {
                on_field(&self.seen.path);
            }
            if map.contains_key(&key) && self.seen.duplicates.len() < MAX_STRICT_ERRORS && errors.insert(key.clone()) {
                self.seen.duplicates.push(format!("duplicate field {:?}", self.seen.path));
            }
            let value = access.next_value_seed(Strict { seen: self.seen, depth })?;
            self.seen.path.truncate(length);
            map.insert(key, value);
        }
        Ok(Value::Object(map))
    }
}
