//! Transcodes JSON text to protobuf in one pass, without building a tree.
//!
//! The fields of an object are encoded in the order of the text. At its end they are sorted by number, and absent ones
//! get the zero values that Go writes.
//!
//! **Invariant:** the bytes equal upstream's (`protobuf_equals_that_of_kubernetes`).

use super::wire::{self, begin_field, end_field, put_bytes, put_number, put_tag};
use super::{ProtobufError, schema_props};
use crate::Timestamp;
use crate::scanner::{Malformed, Scanner};
use crate::schema::{Emit, Field, Kind, SchemaOr, Type, TypeId};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use serde_json::Value;
use std::ops::Range;
use std::str::FromStr;
use std::sync::{LazyLock, OnceLock};

/// Go's zero time, 0001-01-01, in microseconds since 1970. It is encoded as an empty message.
const ZERO_TIME_US: i64 = -62_135_596_800_000_000;

/// Appends the message for compact JSON, which must not come from a client: its depth is not limited. Unknown fields
/// are dropped, and values that do not fit their type become zero.
///
/// # Errors
/// The JSON is malformed.
pub fn transcode(ty: &Type, json: &[u8], out: &mut Vec<u8>) -> Result<(), ProtobufError> {
    Ok(Encoder { json: Scanner(json), out, spans: Vec::with_capacity(128) }.content(&ty.kind)?)
}

/// Like [`transcode`], for a parsed value.
pub fn encode(ty: &Type, value: &Value) -> Vec<u8> {
    let mut out = Vec::new();
    transcode(ty, value.to_string().as_bytes(), &mut out).expect("serde_json writes compact JSON");
    out
}

struct Encoder<'a> {
    json: Scanner<'a>,
    out: &'a mut Vec<u8>,
    /// Position in `out` of each field of each open object; empty if the field is absent.
    spans: Vec<Range<usize>>,
}

type Encoded = Result<(), Malformed>;

impl Encoder<'_> {
    /// Encodes the next value without tag and length.
    fn content(&mut self, kind: &Kind) -> Encoded {
        match kind {
            Kind::Object(id) => self.object(*id)?,
            Kind::String => self.out.extend_from_slice(&self.json.string()?.unwrap_or_default()),
            Kind::Bytes => {
                self.out.append(&mut STANDARD.decode(self.json.string()?.unwrap_or_default()).unwrap_or_default());
            }
            Kind::Quantity => put_bytes(self.out, 1, self.json.string()?.as_deref().unwrap_or(b"0")),
            Kind::Time | Kind::MicroTime => {
                let time = self.json.string()?.and_then(|text| parse::<Timestamp>(&text));
                if let Some(us) = time.map(Timestamp::as_microsecond).filter(|us| *us != ZERO_TIME_US) {
                    let nanos = if matches!(kind, Kind::Time) { 0 } else { us.rem_euclid(1_000_000) * 1_000 };
                    put_number(self.out, 1, us.div_euclid(1_000_000).cast_unsigned());
                    put_number(self.out, 2, nanos.cast_unsigned());
                }
            }
            Kind::IntOrString if self.json.is_at(b'"') => {
                put_number(self.out, 1, 1);
                put_number(self.out, 2, 0);
                self.single(3, &Kind::String)?;
            }
            Kind::IntOrString => {
                put_number(self.out, 1, 0);
                self.single(2, &Kind::Int32)?;
                put_bytes(self.out, 3, b"");
            }
            Kind::Raw | Kind::FieldsV1 => match self.json.value()? {
                b"null" => {}
                json => put_bytes(self.out, 1, json),
            },
            Kind::Duration => {
                let nanos = self.json.string()?.and_then(|text| parse::<i64>(text.strip_suffix(b"ns")?));
                put_number(self.out, 1, nanos.unwrap_or_default().cast_unsigned());
            }
            Kind::List(element) => self.repeated(1, element)?,
            Kind::Int32 | Kind::Int64 | Kind::Bool | Kind::Double | Kind::Map(_) => _ = self.json.value()?,
        }
        Ok(())
    }

    fn object(&mut self, id: TypeId) -> Encoded {
        let fields = &id.get().fields;
        let (start, first_span) = (self.out.len(), self.spans.len());
        self.spans.resize(first_span + fields.len(), 0..0);
        if self.json.enter(b'{')? {
            let mut next = 0;
            while let Some(key) = self.json.next_key()? {
                // Keys are mostly sorted like the fields, so the search begins after the last one.
                let is_named = |index: &usize| *fields[*index].name.as_bytes() == *key;
                let Some(index) = (next..fields.len()).chain(0..next).find(is_named) else {
                    self.json.value()?;
                    continue;
                };
                let from = self.out.len();
                self.field(&fields[index])?;
                self.spans[first_span + index] = from..self.out.len();
                next = index + 1;
            }
        }
        let unsorted = start..self.out.len();
        assemble(layout(id), &self.spans[first_span..], self.out);
        self.out.drain(unsorted);
        self.spans.truncate(first_span);
        Ok(())
    }

    fn field(&mut self, field: &Field) -> Encoded {
        let is_optional = field.wrapped || matches!(field.emit, Emit::Pointer | Emit::Nullable);
        let is_absent = is_optional && self.json.is_at(b'n');
        let Some(&number) = field.number.last().filter(|_| !is_absent) else { return self.json.value().map(drop) };
        match &field.kind {
            Kind::List(element) if !field.wrapped => self.repeated(number, element),
            Kind::Map(element) => self.map(number, element, field.schema_or),
            kind => self.single_or_union(number, kind, field.schema_or),
        }
    }

    fn repeated(&mut self, number: u32, element: &Kind) -> Encoded {
        if self.json.enter(b'[')? {
            while self.json.next_element() {
                self.single(number, element)?;
            }
        }
        Ok(())
    }

    fn map(&mut self, number: u32, element: &Kind, schema_or: Option<SchemaOr>) -> Encoded {
        if self.json.enter(b'{')? {
            while let Some(key) = self.json.next_key()? {
                let entry = begin_field(self.out, number);
                put_bytes(self.out, 1, &key);
                self.single_or_union(2, element, schema_or)?;
                end_field(self.out, entry);
            }
        }
        Ok(())
    }

    fn single_or_union(&mut self, number: u32, kind: &Kind, schema_or: Option<SchemaOr>) -> Encoded {
        let Some(alternative) = schema_or else { return self.single(number, kind) };
        let (schema, start) = (&schema_props().kind, begin_field(self.out, number));
        match (alternative, self.json.is_at(b'{')) {
            (SchemaOr::Bool, true) => {
                put_number(self.out, 1, 1);
                self.single(2, schema)?;
            }
            (SchemaOr::Schemas | SchemaOr::Strings, true) => self.single(1, schema)?,
            (SchemaOr::Bool, false) => self.single(1, &Kind::Bool)?,
            (SchemaOr::Schemas, false) => self.repeated(2, schema)?,
            (SchemaOr::Strings, false) => self.repeated(2, &Kind::String)?,
        }
        end_field(self.out, start);
        Ok(())
    }

    fn single(&mut self, number: u32, kind: &Kind) -> Encoded {
        match kind {
            Kind::String => put_bytes(self.out, number, &self.json.string()?.unwrap_or_default()),
            Kind::Int32 | Kind::Int64 => {
                put_number(self.out, number, parse::<i64>(self.json.value()?).unwrap_or_default().cast_unsigned());
            }
            Kind::Bool => put_number(self.out, number, u64::from(self.json.value()? == b"true")),
            Kind::Double => {
                put_tag(self.out, number, wire::FIXED64);
                self.out.extend_from_slice(&parse::<f64>(self.json.value()?).unwrap_or_default().to_le_bytes());
            }
            Kind::Bytes if self.json.is_at(b'n') => _ = self.json.value()?,
            kind => {
                let start = begin_field(self.out, number);
                self.content(kind)?;
                end_field(self.out, start);
            }
        }
        Ok(())
    }
}

fn parse<T: FromStr>(text: &[u8]) -> Option<T> {
    str::from_utf8(text).ok()?.parse().ok()
}

/// A part of a message.
enum Slot {
    /// A field by its index in the type, with the bytes to write if it is absent.
    Field(usize, Vec<u8>),
    /// A message by its number, whose fields are flat in JSON.
    Inlined(u32, Vec<Slot>),
}

/// Appends the fields at `spans` again, in the order of `slots`.
fn assemble(slots: &[Slot], spans: &[Range<usize>], out: &mut Vec<u8>) {
    for slot in slots {
        match slot {
            Slot::Field(index, _) if !spans[*index].is_empty() => out.extend_from_within(spans[*index].clone()),
            Slot::Field(_, zero) if zero.is_empty() => {}
            Slot::Field(_, zero) => out.extend_from_slice(zero),
            Slot::Inlined(number, slots) => {
                let start = begin_field(out, *number);
                assemble(slots, spans, out);
                end_field(out, start);
            }
        }
    }
}

/// Returns the slots of a type in the order of their numbers.
fn layout(id: TypeId) -> &'static [Slot] {
    static LAYOUTS: LazyLock<Vec<OnceLock<Vec<Slot>>>> =
        LazyLock::new(|| (0..TypeId::count()).map(|_| OnceLock::new()).collect());
    LAYOUTS[id.index()].get_or_init(|| {
        let mut fields: Vec<_> = id.get().fields.iter().enumerate().filter(|(_, it)| !it.number.is_empty()).collect();
        fields.sort_by(|a, b| a.1.number.cmp(&b.1.number));
        slots(&fields, 0)
    })
}

/// Groups sorted fields whose numbers agree in their first `level` parts.
fn slots(fields: &[(usize, &Field)], level: usize) -> Vec<Slot> {
    let slot = |group: &[(usize, &Field)]| {
        let (index, field) = group[0];
        if field.number.len() > level + 1 {
            return Slot::Inlined(field.number[level], slots(group, level + 1));
        }
        let mut zero = Vec::new();
        Encoder { json: Scanner(b"null"), out: &mut zero, spans: Vec::new() }.field(field).expect("null is JSON");
        Slot::Field(index, zero)
    };
    fields.chunk_by(|a, b| a.1.number[level] == b.1.number[level]).map(slot).collect()
}
