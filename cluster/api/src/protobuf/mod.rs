//! Kubernetes' protobuf format, which kubectl and client-go use for bodies. The type table of `schema` drives it.
//!
//! ```text
//! bytes ──open──▶ Envelope { apiVersion, kind, raw } ──decode(type)──▶ Value, as from JSON
//! JSON text ──transcode──▶ message ──MessageKind──▶ a body, an item of a list, or an event of a watch
//! ```
//!
//! A message is `k8s\0` followed by upstream's `runtime.Unknown`, whose `raw` is the object without `apiVersion` and
//! `kind`. Some fields that are flat in JSON are in an inlined message, and a few lists are in a message of their own.
//! Fields with unknown numbers are skipped, as upstream does.

mod encode;
mod framing;
mod wire;

pub use encode::{encode, transcode};
pub use framing::{MessageKind, encode_object};
pub use wire::{put_bytes, put_number};

use crate::Timestamp;
use crate::schema::{self, Field, Kind, MAX_DEPTH, MAX_VALUES, SchemaOr, Type};
use crate::status::Status;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::{Map, Value};
use wire::{Part, Reader};

/// The content type of these bodies.
pub const CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf";

/// The content type of a watch.
pub const WATCH_CONTENT_TYPE: &str = "application/vnd.kubernetes.protobuf;stream=watch";

/// The prefix of every message.
const MAGIC: &[u8; 4] = b"k8s\0";

/// Errors of messages that cannot be decoded. They are always the sender's mistakes.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProtobufError {
    /// The prefix is not `k8s\0`.
    #[error("provided data does not appear to be a protobuf message, expected prefix [107 56 115 0]")]
    Prefix,
    /// The message ends in the middle of a field.
    #[error("unexpected EOF")]
    Truncated,
    /// A varint is too long.
    #[error("proto: integer overflow")]
    Overflow,
    /// A field has a wire type that does not fit its type.
    #[error("proto: wrong wireType = {wire} for field {field}")]
    WireType {
        /// The wire type in the message.
        wire: u8,
        /// Name of the field.
        field: String,
    },
    /// The tag has a deprecated wire type, or field number 0.
    #[error("proto: illegal tag {0}")]
    Tag(u64),
    /// Messages are nested too deeply.
    #[error("exceeded max depth")]
    TooDeep,
    /// There are more values than any object has.
    #[error("limit is {MAX_VALUES} values")]
    TooMany,
    /// A string is not valid UTF-8.
    #[error("proto: field {0} contains invalid UTF-8")]
    Utf8(String),
    /// The object in the envelope is not in protobuf, or has an unknown encoding.
    #[error("unable to decode content of type {0:?}")]
    Content(String),
    /// A value is invalid for the type of its field.
    #[error("{0}")]
    Value(String),
}

impl From<crate::scanner::Malformed> for ProtobufError {
    fn from(_: crate::scanner::Malformed) -> Self {
        Self::Value("malformed JSON".to_owned())
    }
}

impl From<ProtobufError> for Status {
    fn from(error: ProtobufError) -> Status {
        match &error {
            ProtobufError::TooMany => schema::too_large(&error),
            ProtobufError::Prefix
            | ProtobufError::Truncated
            | ProtobufError::Overflow
            | ProtobufError::WireType { .. }
            | ProtobufError::Tag(_)
            | ProtobufError::TooDeep
            | ProtobufError::Utf8(_)
            | ProtobufError::Content(_)
            | ProtobufError::Value(_) => Status::bad_request(error.to_string()),
        }
    }
}

/// The envelope of a body.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Envelope<'a> {
    pub api_version: String,
    pub kind: String,
    /// The encoded object, for [`decode`].
    pub raw: &'a [u8],
}

/// Parses the envelope.
///
/// # Errors
/// The bytes are not an envelope.
pub fn open(bytes: &[u8]) -> Result<Envelope<'_>, ProtobufError> {
    let bytes = bytes.strip_prefix(MAGIC).ok_or(ProtobufError::Prefix)?;
    let mut envelope = Envelope { api_version: String::new(), kind: String::new(), raw: &[] };
    for part in Reader::new(bytes) {
        match part? {
            (1, part) => {
                for part in Reader::new(part.bytes("typeMeta")?) {
                    match part? {
                        (1, part) => envelope.api_version = part.text("apiVersion")?,
                        (2, part) => envelope.kind = part.text("kind")?,
                        _ => {}
                    }
                }
            }
            (2, part) => envelope.raw = part.bytes("raw")?,
            (3 | 4, part) => {
                let content = part.text("contentType")?;
                // Upstream leaves both fields empty. A content type that names protobuf is accepted, too.
                if !content.is_empty() && content != CONTENT_TYPE {
                    return Err(ProtobufError::Content(content));
                }
            }
            _ => {}
        }
    }
    Ok(envelope)
}

/// Decodes the object in an envelope to the JSON that [`schema::decode`] returns, with `apiVersion` and `kind` of the
/// envelope.
///
/// # Errors
/// The bytes are not an object of this type.
pub fn decode_object(ty: &Type, envelope: &Envelope<'_>) -> Result<Value, ProtobufError> {
    let mut value = decode(ty, envelope.raw)?;
    if let Value::Object(map) = &mut value {
        for (name, text) in [("apiVersion", &envelope.api_version), ("kind", &envelope.kind)] {
            if !text.is_empty() && ty.field(name).is_some() {
                map.insert(name.to_owned(), Value::String(text.clone()));
            }
        }
    }
    Ok(value)
}

/// Decodes a message of a type to JSON, without `apiVersion` and `kind`.
///
/// # Errors
/// The bytes are not a message of this type.
pub fn decode(ty: &Type, bytes: &[u8]) -> Result<Value, ProtobufError> {
    Decoder { values: 0, depth: 0 }.normalized(ty, bytes)
}

/// Returns the type of the schemas in a CustomResourceDefinition.
fn schema_props() -> &'static Type {
    schema::find("io.k8s.apiextensions-apiserver.pkg.apis.apiextensions.v1.JSONSchemaProps")
        .expect("it is in the table")
}

struct Decoder {
    values: usize,
    depth: usize,
}

impl Decoder {
    fn normalized(&mut self, ty: &Type, bytes: &[u8]) -> Result<Value, ProtobufError> {
        let value = self.value(&ty.kind, ty.name, bytes)?;
        // Protobuf has zero values for fields that JSON omits.
        schema::decode(ty, value).map(|decoded| decoded.value).map_err(|error| ProtobufError::Value(error.to_string()))
    }

    fn count(&mut self) -> Result<(), ProtobufError> {
        self.values += 1;
        if self.values > MAX_VALUES { Err(ProtobufError::TooMany) } else { Ok(()) }
    }

    /// Decodes a value that is a message of its own.
    fn value(&mut self, kind: &Kind, name: &str, bytes: &[u8]) -> Result<Value, ProtobufError> {
        self.count()?;
        match kind {
            Kind::Object(id) => {
                let mut map = Map::new();
                self.message(id.get(), &mut Vec::new(), bytes, &mut map)?;
                Ok(Value::Object(map))
            }
            Kind::String => wire::text(bytes, name).map(Value::String),
            Kind::Bytes => Ok(Value::String(STANDARD.encode(bytes))),
            Kind::Quantity => {
                let text = last_field(bytes, 1)?.map_or(Ok("0".to_owned()), |part| part.text(name))?;
                Ok(Value::String(if text.is_empty() { "0".to_owned() } else { text }))
            }
            Kind::Time | Kind::MicroTime => time(bytes, name, *kind == Kind::MicroTime),
            Kind::IntOrString => int_or_string(bytes, name),
            Kind::Raw | Kind::FieldsV1 => raw(bytes, name),
            Kind::Duration => {
                let nanos = last_field(bytes, 1)?.map_or(Ok(0), |part| part.number(name))?;
                Ok(Value::String(format!("{}ns", nanos.cast_signed())))
            }
            Kind::List(element) => {
                // This list is in a message of its own.
                let mut items = Vec::new();
                for part in Reader::new(bytes) {
                    if let (1, part) = part? {
                        self.elements(element, name, part, &mut items)?;
                    }
                }
                Ok(Value::Array(items))
            }
            Kind::Int32 | Kind::Int64 | Kind::Bool | Kind::Double | Kind::Map(_) => {
                Err(ProtobufError::WireType { wire: wire::BYTES, field: name.to_owned() })
            }
        }
    }

    /// Decodes the fields of a type in this message. `inlined` has the numbers of the inlined messages around it.
    fn message(
        &mut self,
        ty: &Type,
        inlined: &mut Vec<u32>,
        bytes: &[u8],
        map: &mut Map<String, Value>,
    ) -> Result<(), ProtobufError> {
        if self.depth >= MAX_DEPTH {
            return Err(ProtobufError::TooDeep);
        }
        self.depth += 1;
        for part in Reader::new(bytes) {
            let (number, part) = part?;
            inlined.push(number);
            let found = ty.fields.iter().find(|field| field.number.starts_with(inlined));
            match found {
                Some(field) if field.number.len() == inlined.len() => self.field(field, part, map)?,
                Some(field) => self.message(ty, inlined, part.bytes(field.name)?, map)?,
                None => {}
            }
            inlined.pop();
        }
        self.depth -= 1;
        Ok(())
    }

    fn field(&mut self, field: &Field, part: Part<'_>, map: &mut Map<String, Value>) -> Result<(), ProtobufError> {
        let name = field.name;
        match &field.kind {
            Kind::List(element) if !field.wrapped => {
                let list = map.entry(name).or_insert_with(|| Value::Array(Vec::new()));
                if let Value::Array(items) = list {
                    self.elements(element, name, part, items)?;
                }
            }
            Kind::Map(element) => {
                let (key, value) = self.entry(element, field, part.bytes(name)?)?;
                if let Value::Object(entries) = map.entry(name).or_insert_with(|| Value::Object(Map::new())) {
                    entries.insert(key, value);
                }
            }
            kind => {
                let value = self.single_or_union(kind, field, part)?;
                map.insert(name.to_owned(), value);
            }
        }
        Ok(())
    }

    fn single_or_union(&mut self, kind: &Kind, field: &Field, part: Part<'_>) -> Result<Value, ProtobufError> {
        let name = field.name;
        let Some(alternative) = field.schema_or else { return self.single(kind, name, part) };
        self.count()?;
        let (mut schema, mut allows, mut items) = (None, None, Vec::new());
        for part in Reader::new(part.bytes(name)?) {
            let (number, part) = part?;
            match (alternative, number) {
                (SchemaOr::Bool, 2) | (SchemaOr::Schemas | SchemaOr::Strings, 1) => {
                    schema = Some(self.normalized(schema_props(), part.bytes(name)?)?);
                }
                (SchemaOr::Bool, 1) => allows = Some(self.single(&Kind::Bool, name, part)?),
                (SchemaOr::Schemas, 2) => items.push(self.normalized(schema_props(), part.bytes(name)?)?),
                (SchemaOr::Strings, 2) => items.push(self.single(&Kind::String, name, part)?),
                _ => {}
            }
        }
        Ok(if items.is_empty() { schema.or(allows).unwrap_or_default() } else { Value::Array(items) })
    }

    fn single(&mut self, kind: &Kind, name: &str, part: Part<'_>) -> Result<Value, ProtobufError> {
        match kind {
            Kind::Int32 | Kind::Int64 | Kind::Bool => {
                self.count()?;
                Ok(scalar(kind, part.number(name)?))
            }
            Kind::Double => {
                self.count()?;
                Ok(serde_json::Number::from_f64(f64::from_bits(part.fixed(name)?)).map_or(Value::Null, Value::Number))
            }
            kind => self.value(kind, name, part.bytes(name)?),
        }
    }

    /// Decodes an element of a list, or several packed numbers.
    fn elements(
        &mut self,
        kind: &Kind,
        name: &str,
        part: Part<'_>,
        items: &mut Vec<Value>,
    ) -> Result<(), ProtobufError> {
        let packed = matches!(kind, Kind::Int32 | Kind::Int64 | Kind::Bool);
        match part {
            Part::Bytes(bytes) if packed => {
                let mut rest = bytes;
                while !rest.is_empty() {
                    self.count()?;
                    items.push(scalar(kind, wire::varint(&mut rest)?));
                }
            }
            part => items.push(self.single(kind, name, part)?),
        }
        Ok(())
    }

    fn entry(&mut self, kind: &Kind, field: &Field, bytes: &[u8]) -> Result<(String, Value), ProtobufError> {
        let mut key = String::new();
        let mut value = None;
        for part in Reader::new(bytes) {
            match part? {
                (1, part) => key = part.text(field.name)?,
                (2, part) => value = Some(self.single_or_union(kind, field, part)?),
                _ => {}
            }
        }
        Ok((key, value.unwrap_or(Value::Null)))
    }
}

fn scalar(kind: &Kind, number: u64) -> Value {
    match kind {
        Kind::Bool => Value::Bool(number != 0),
        // Keeps the lower 32 bits, as Go does.
        Kind::Int32 => (number as u32).cast_signed().into(),
        _ => number.cast_signed().into(),
    }
}

/// Returns the last field with this number, as protobuf requires.
fn last_field(bytes: &[u8], wanted: u32) -> Result<Option<Part<'_>>, ProtobufError> {
    let mut found = None;
    for part in Reader::new(bytes) {
        let (number, part) = part?;
        if number == wanted {
            found = Some(part);
        }
    }
    Ok(found)
}

fn time(bytes: &[u8], name: &str, micro: bool) -> Result<Value, ProtobufError> {
    if bytes.is_empty() {
        return Ok(Value::Null);
    }
    let number = |wanted| last_field(bytes, wanted)?.map_or(Ok(0), |part| part.number(name));
    let (seconds, nanos) = (number(1)?.cast_signed(), (number(2)? as u32).cast_signed());
    let wrong = || ProtobufError::Value(format!("time out of range in field {name}"));
    // Upstream writes the zero time as an empty message, and reads no other message as zero.
    let time = Timestamp::new(seconds, if micro { nanos } else { 0 }).map_err(|_| wrong())?;
    Ok(Value::String(schema::write_time(time, micro)))
}

fn int_or_string(bytes: &[u8], name: &str) -> Result<Value, ProtobufError> {
    if last_field(bytes, 1)?.map_or(Ok(0), |part| part.number(name))? == 1 {
        return last_field(bytes, 3)?.map_or(Ok(String::new()), |part| part.text(name)).map(Value::String);
    }
    Ok(scalar(&Kind::Int32, last_field(bytes, 2)?.map_or(Ok(0), |part| part.number(name))?))
}

fn raw(bytes: &[u8], name: &str) -> Result<Value, ProtobufError> {
    let json = last_field(bytes, 1)?.map_or(Ok(&[] as &[u8]), |part| part.bytes(name))?;
    if json.is_empty() {
        return Ok(Value::Null);
    }
    let parsed = schema::strict_parse(json, json.len());
    parsed.map(|(value, _)| value).map_err(|error| ProtobufError::Value(error.to_string()))
}

#[cfg(test)]
mod tests;
