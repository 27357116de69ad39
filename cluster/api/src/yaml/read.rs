//! Converts the events of a document to a value.

use super::quoted;
use super::scalar::{MERGE, resolve};
use crate::schema::{MAX_DEPTH, MAX_VALUES, depth};
use crate::status::Status;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use saphyr_parser::{Event, Parser, ScalarStyle, ScanError, Tag};
use serde_json::{Map, Value};
use std::borrow::Cow;
use std::collections::BTreeMap;

/// Maximum number of bytes that are reparsed after repairs of quoted text.
const MAX_REPARSE_BYTES: usize = 16 << 20;

/// Maximum number of reported duplicate keys, the same as for JSON.
const MAX_DUPLICATES: usize = 100;

/// Errors of bodies that are not YAML, or that exceed a limit.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum YamlError {
    /// The body is not YAML, or has a value that JSON lacks: 400.
    #[error("error converting YAML to JSON: yaml: line {line}: {why}")]
    Syntax { line: usize, why: String },
    /// The body as a whole has a wrong encoding, or is nested too deeply: 400.
    #[error("error converting YAML to JSON: {0}")]
    Unreadable(String),
    /// There are more bytes or values than any object has, with aliases counted in full: 413.
    #[error("Request entity too large: limit is {limit} {of}")]
    TooLarge {
        /// The allowed number.
        limit: usize,
        /// `bytes` or `values`.
        of: &'static str,
    },
}

impl From<YamlError> for Status {
    fn from(error: YamlError) -> Status {
        match error {
            YamlError::Syntax { .. } | YamlError::Unreadable(_) => Status::bad_request(error.to_string()),
            YamlError::TooLarge { .. } => Status::new(413, "RequestEntityTooLarge", error.to_string()),
        }
    }
}

/// A duplicate key in a mapping.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DuplicateKey {
    pub line: usize,
    pub key: String,
}

/// Parses the first document. Also returns upstream's message for duplicate keys, of which the last one counts.
///
/// # Errors
/// The body is not YAML or exceeds a limit, which is the sender's mistake.
pub fn parse(bytes: &[u8], max_bytes: usize) -> Result<(Value, Option<String>), YamlError> {
    let (value, duplicates) = parse_within(bytes, max_bytes, MAX_VALUES)?;
    let describe = |DuplicateKey { line, key }: &DuplicateKey| format!("line {line}: key {key:?} already set in map");
    let lines: Vec<String> = duplicates.iter().map(describe).collect();
    Ok((value, (!lines.is_empty()).then(|| format!("yaml: unmarshal errors:\n  {}", lines.join("\n  ")))))
}

/// Like [`parse`] with another limit on the number of values, for lists of many objects. Returns the duplicate keys
/// themselves.
///
/// # Errors
/// The same as those of [`parse`].
pub fn parse_within(
    bytes: &[u8],
    max_bytes: usize,
    max_values: usize,
) -> Result<(Value, Vec<DuplicateKey>), YamlError> {
    if bytes.len() > max_bytes {
        return Err(YamlError::TooLarge { limit: max_bytes, of: "bytes" });
    }
    let mut text = text(bytes)?;
    let mut left = MAX_REPARSE_BYTES;
    loop {
        match read(&text, max_bytes, max_values) {
            Err(Failure::Outdented { start, .. })
                if left >= text.len()
                    && let Some(moved) = quoted::indented(&text, start, left) =>
            {
                left -= text.len();
                text = Cow::Owned(moved);
            }
            Err(Failure::Outdented { error, .. } | Failure::Other(error)) => return Err(error),
            Ok(read) => return Ok(read),
        }
    }
}

enum Failure {
    /// Quoted text that begins at this character has lines with too little indentation.
    Outdented {
        start: usize,
        error: YamlError,
    },
    Other(YamlError),
}

impl Failure {
    /// Converts an error in `text`. As in Go, it omits the parser's context, and names no line after the last.
    fn of(found: &ScanError, text: &str) -> Self {
        let without_context = found.info().strip_prefix("while parsing").and_then(|info| info.split_once(", "));
        let line = found.marker().line().min(text.lines().count().max(1));
        let error = at(line, without_context.map_or(found.info(), |(_, what)| what));
        let start = found.marker().index();
        if found.info() == quoted::INDENTATION_ERROR { Self::Outdented { start, error } } else { Self::Other(error) }
    }
}

impl From<YamlError> for Failure {
    fn from(error: YamlError) -> Self {
        Self::Other(error)
    }
}

fn read(text: &str, max_bytes: usize, max_values: usize) -> Result<(Value, Vec<DuplicateKey>), Failure> {
    let mut reader = Reader { max_bytes, max_values, ..Reader::default() };
    for event in Parser::new_from_str(text) {
        let (event, span) = event.map_err(|error| Failure::of(&error, text))?;
        reader.line = span.start.line();
        match event {
            Event::Scalar(text, style, anchor, tag) => {
                let node =
                    Node { value: reader.scalar(&text, style, tag.as_deref())?, plain: style == ScalarStyle::Plain };
                reader.keep(anchor, &node.value)?;
                reader.take(node)?;
            }
            Event::Alias(anchor) => {
                let node = Node { value: reader.aliased(anchor)?, plain: false };
                reader.take(node)?;
            }
            Event::SequenceStart(anchor, _) => reader.open(anchor, Collection::Sequence(Vec::new()))?,
            Event::MappingStart(anchor, _) => reader.open(anchor, Collection::Mapping(Mapping::default()))?,
            Event::SequenceEnd | Event::MappingEnd => reader.close()?,
            Event::DocumentEnd => break,
            Event::Nothing | Event::StreamStart | Event::StreamEnd | Event::DocumentStart(_) => {}
        }
    }
    Ok((reader.whole.unwrap_or_default(), reader.duplicates))
}

/// Decodes UTF-8, or UTF-16 with a byte order mark.
///
/// # Errors
/// The bytes are in neither encoding.
pub fn text(bytes: &[u8]) -> Result<Cow<'_, str>, YamlError> {
    let units = |from: fn([u8; 2]) -> u16| {
        let (pairs, rest) = bytes[2..].as_chunks();
        let units: Vec<u16> = pairs.iter().copied().map(from).collect();
        String::from_utf16(&units).ok().filter(|_| rest.is_empty()).map(Cow::Owned)
    };
    let (text, encoding) = match bytes {
        [0xff, 0xfe, ..] => (units(u16::from_le_bytes), "UTF-16"),
        [0xfe, 0xff, ..] => (units(u16::from_be_bytes), "UTF-16"),
        _ => (std::str::from_utf8(bytes).ok().map(Cow::Borrowed), "UTF-8"),
    };
    text.ok_or_else(|| YamlError::Unreadable(format!("yaml: invalid {encoding}")))
}

/// A value, and whether it was written without quotes.
struct Node {
    value: Value,
    plain: bool,
}

/// State of the parser.
#[derive(Default)]
struct Reader {
    max_bytes: usize,
    max_values: usize,
    line: usize,
    /// Values and bytes so far, with aliases counted in full.
    values: usize,
    bytes: usize,
    open: Vec<Open>,
    anchors: BTreeMap<usize, Value>,
    duplicates: Vec<DuplicateKey>,
    whole: Option<Value>,
}

/// A collection whose end has not been read yet.
struct Open {
    anchor: usize,
    line: usize,
    inside: Collection,
}

enum Collection {
    Sequence(Vec<Value>),
    Mapping(Mapping),
}

#[derive(Default)]
struct Mapping {
    map: Map<String, Value>,
    /// The values of `<<` keys, in order.
    merged: Vec<Value>,
    /// The key whose value comes next; `Some(None)` for the key of a merge.
    key: Option<Option<String>>,
}

impl Reader {
    fn scalar(&self, text: &str, style: ScalarStyle, tag: Option<&Tag>) -> Result<Value, YamlError> {
        if tag.is_some_and(|tag| tag.is_yaml_core_schema() && tag.suffix == "binary") {
            let text = text.replace(['\n', '\r'], "");
            let bytes =
                STANDARD.decode(text).map_err(|_| at(self.line, "!!binary value contains invalid base64 data"))?;
            return Ok(String::from_utf8_lossy(&bytes).into());
        }
        let resolved = match tag {
            None => style == ScalarStyle::Plain,
            Some(tag) => tag.is_yaml_core_schema() && matches!(tag.suffix.as_str(), "null" | "bool" | "int" | "float"),
        };
        if !resolved {
            return Ok(text.into());
        }
        resolve(text).ok_or_else(|| at(self.line, &format!("unsupported value: {text}")))
    }

    /// Counts a value against the limits before it is kept or copied.
    fn spend(&mut self, value: &Value) -> Result<(), YamlError> {
        let mut todo = vec![value];
        while let Some(value) = todo.pop() {
            self.values += 1;
            match value {
                Value::String(text) => self.bytes += text.len(),
                Value::Array(items) => todo.extend(items),
                Value::Object(map) => {
                    self.bytes += map.keys().map(String::len).sum::<usize>();
                    todo.extend(map.values());
                }
                Value::Null | Value::Bool(_) | Value::Number(_) => {}
            }
            if self.values > self.max_values {
                return Err(YamlError::TooLarge { limit: self.max_values, of: "values" });
            }
            if self.bytes > self.max_bytes {
                return Err(YamlError::TooLarge { limit: self.max_bytes, of: "bytes" });
            }
        }
        Ok(())
    }

    /// Stores the value of an anchor.
    fn keep(&mut self, anchor: usize, value: &Value) -> Result<(), YamlError> {
        if anchor > 0 {
            self.spend(value)?;
            self.anchors.insert(anchor, value.clone());
        }
        Ok(())
    }

    fn aliased(&mut self, anchor: usize) -> Result<Value, YamlError> {
        let value = self.anchors.get(&anchor).cloned();
        let value = value.ok_or_else(|| at(self.line, "an anchor's value contains itself"))?;
        self.spend(&value)?;
        if self.open.len() + depth(&value) > MAX_DEPTH {
            return Err(too_deep());
        }
        Ok(value)
    }

    fn open(&mut self, anchor: usize, inside: Collection) -> Result<(), YamlError> {
        if self.open.len() >= MAX_DEPTH {
            return Err(too_deep());
        }
        self.open.push(Open { anchor, line: self.line, inside });
        Ok(())
    }

    fn close(&mut self) -> Result<(), YamlError> {
        let Some(Open { anchor, line, inside }) = self.open.pop() else { return Ok(()) };
        self.line = line;
        let value = match inside {
            Collection::Sequence(items) => Value::Array(items),
            Collection::Mapping(mapping) => Value::Object(mapping.merge(line)?),
        };
        self.keep(anchor, &value)?;
        self.take(Node { value, plain: false })
    }

    /// Adds a value to the innermost open collection, or makes it the result.
    fn take(&mut self, Node { value, plain }: Node) -> Result<(), YamlError> {
        // The content of a collection has been counted already.
        self.spend(match &value {
            Value::Array(_) | Value::Object(_) => &Value::Null,
            scalar => scalar,
        })?;
        let line = self.line;
        match self.open.last_mut().map(|open| &mut open.inside) {
            None => self.whole = Some(value),
            Some(Collection::Sequence(items)) => items.push(value),
            Some(Collection::Mapping(mapping)) => match mapping.key.take() {
                None if plain && value == MERGE => mapping.key = Some(None),
                None => mapping.key = Some(Some(key(value, line)?)),
                Some(None) => mapping.merged.push(value),
                Some(Some(key)) => {
                    if mapping.map.contains_key(&key) && self.duplicates.len() < MAX_DUPLICATES {
                        self.duplicates.push(DuplicateKey { line, key: key.clone() });
                    }
                    mapping.map.insert(key, value);
                }
            },
        }
        Ok(())
    }
}

impl Mapping {
    /// Adds the merged values to the mapping. Its own keys have priority, then those of earlier merges.
    fn merge(self, line: usize) -> Result<Map<String, Value>, YamlError> {
        let mut map = self.map;
        for merged in self.merged {
            let others = match merged {
                Value::Array(others) => others,
                other => vec![other],
            };
            for other in others {
                let Value::Object(other) = other else {
                    return Err(at(line, "map merge requires map or sequence of maps as the value"));
                };
                for (key, value) in other {
                    map.entry(key).or_insert(value);
                }
            }
        }
        Ok(map)
    }
}

/// Converts a key to a string, as JSON requires.
fn key(value: Value, line: usize) -> Result<String, YamlError> {
    match value {
        Value::String(text) => Ok(text),
        Value::Bool(value) => Ok(value.to_string()),
        Value::Number(number) => Ok(number.to_string()),
        Value::Null | Value::Array(_) | Value::Object(_) => Err(at(line, &format!("invalid map key: {value}"))),
    }
}

fn at(line: usize, what: &str) -> YamlError {
    YamlError::Syntax { line, why: what.to_owned() }
}

fn too_deep() -> YamlError {
    YamlError::Unreadable("yaml: exceeded max depth".to_owned())
}
