//! The body of a list, which is encoded chunk by chunk as the client reads it.
//!
//! **Invariant:** a list is the same document in every encoding, however many chunks it has
//! (`a_long_list_is_streamed_in_every_form`).

use super::items::{Item, ItemReader};
use super::render::{self, meta_version};
use crate::model;
use crate::request::accept::{Encoding, Form};
use crate::request::shares::{Share, Steps};
use api::protobuf::MessageKind;
use api::{Status, Timestamp, table, yaml};
use bytes::Bytes;
use rt::cpu::{self, Work};
use rt::time::Instant;
use serde_json::{Map, Value, json};
use std::task::{Context, Poll};
use std::time::Duration;
use streams::Gzip;

/// Size at which a chunk ends. A client that does not read holds two or three chunks.
const CHUNK_BYTES: usize = 256 << 10;

/// Number of items that fill a chunk even if they are small.
const RESERVED_ITEMS: usize = 1_000;

/// Time in which a client must read a list, whose unsent objects outlive compaction. Upstream allows one minute.
const READ_TIMEOUT: Duration = Duration::from_secs(300);

/// A list or a Table.
pub struct List {
    reader: ItemReader,
    form: Form,
    metadata: Map<String, Value>,
    now: Timestamp,
    /// The items that are not encoded yet.
    items: std::vec::IntoIter<Item>,
    syntax: Syntax,
    /// Encoded bytes that are not sent yet.
    buffer: Vec<u8>,
    /// The bytes after the last item, until they are in the buffer.
    tail: Vec<u8>,
    is_first_item: bool,
    /// Size of the items in protobuf, which precedes them; see [`Self::measure`].
    message_bytes: Option<usize>,
    pub(super) share: Option<Share>,
    pub(super) gzip: Option<Gzip>,
    pub(super) ends_by: Instant,
}

enum Syntax {
    Json,
    IndentedJson,
    Yaml,
    Protobuf(MessageKind),
}

impl List {
    /// Creates a list in JSON.
    pub fn new(reader: ItemReader, form: Form, metadata: Map<String, Value>, items: Vec<Item>, now: Timestamp) -> Self {
        let mut list = Self {
            reader,
            form,
            metadata,
            now,
            items: items.into_iter(),
            syntax: Syntax::Json,
            buffer: Vec::new(),
            tail: b"]}".to_vec(),
            is_first_item: true,
            message_bytes: None,
            share: None,
            gzip: None,
            ends_by: Instant::now() + rt::knobs::timer("list read timeout", READ_TIMEOUT),
        };
        let (empty, field) = list.without_items();
        // The order is upstream's, so a client can read the metadata before the items.
        let fields = ["kind", "apiVersion", "metadata", "columnDefinitions"].into_iter();
        let fields: String = fields.filter_map(|name| Some(format!("\"{name}\":{},", empty.get(name)?))).collect();
        list.buffer = format!("{{{fields}\"{field}\":[").into_bytes();
        list
    }

    /// Returns the document of an empty list, and the name of its field for the items.
    fn without_items(&self) -> (Value, &'static str) {
        let (target, mut metadata) = (&self.reader.target, self.metadata.clone());
        let resource = target.addressed();
        let (api_version, kind) = match (self.form, &target.custom) {
            (Form::Object(_) | Form::View(_), None) => (resource.api_version(), format!("{}List", resource.kind)),
            (Form::Object(_) | Form::View(_), Some(custom)) => {
                // Upstream's lists of custom objects always have the field.
                metadata.entry("continue").or_insert_with(|| "".into());
                (resource.api_version(), custom.kind.definition.names.list_kind.clone())
            }
            (Form::Metadata(version), _) => (meta_version(version), "PartialObjectMetadataList".to_owned()),
            (Form::Table(version, include), _) => {
                let mut table = table::render(&model::columns(target), true, &[], metadata.into(), include);
                table["apiVersion"] = meta_version(version).into();
                return (table, "rows");
            }
        };
        (json!({"kind": kind, "apiVersion": api_version, "metadata": metadata, "items": []}), "items")
    }

    /// Returns the whole list in JSON, or a part that is longer than `limit`.
    ///
    /// # Errors
    /// 500 if an object cannot be read.
    pub fn to_json(&self, limit: usize) -> Result<Vec<u8>, Status> {
        let items = self.items.as_slice().to_vec();
        let mut copy = Self::new(self.reader.clone(), self.form, self.metadata.clone(), items, self.now);
        while copy.buffer.len() <= limit && !copy.tail.is_empty() {
            copy.fill(limit)?;
        }
        Ok(copy.buffer)
    }

    /// Chooses the encoding, before any of the list is read. Falls back to JSON if the list does not support `wanted`.
    pub(super) fn set_encoding(&mut self, wanted: Encoding, is_pretty: bool) -> Encoding {
        let (syntax, head, tail) = match wanted {
            Encoding::Json if !is_pretty => return wanted,
            Encoding::Json => {
                let (empty, field) = self.without_items();
                let (head, tail) = self.split(format!("{empty:#}"), &format!("\n  \"{field}\":"), " [", "\n  ]");
                (Syntax::IndentedJson, head, tail)
            }
            Encoding::Yaml => {
                let (empty, field) = self.without_items();
                let (head, tail) = self.split(yaml::write(&empty), &format!("\n{field}:"), "", "");
                (Syntax::Yaml, head, tail)
            }
            Encoding::Protobuf => {
                let Some((kind, bytes)) = render::message_kind(&self.reader.target, self.form).zip(self.message_bytes)
                else {
                    return Encoding::Json;
                };
                let (head, tail) = kind.around_items(&self.metadata.clone().into(), bytes);
                (Syntax::Protobuf(kind), head, tail)
            }
        };
        (self.syntax, self.buffer, self.tail) = (syntax, head, tail);
        wanted
    }

    /// Splits the text of an empty list at the `[]` after `key`, which becomes `open` and `close`. The key is unique by
    /// its indentation.
    fn split(&self, empty: String, key: &str, open: &str, close: &str) -> (Vec<u8>, Vec<u8>) {
        match empty.split_once(&format!("{key} []")).filter(|_| self.has_items()) {
            Some((before, after)) => ([before, key, open].concat().into(), [close, after].concat().into()),
            None => (empty.into(), Vec::new()),
        }
    }

    /// Measures the items in protobuf. Call it before choosing that encoding.
    pub(super) async fn measure(&mut self) -> Result<(), Status> {
        let Some(kind) = render::message_kind(&self.reader.target, self.form) else { return Ok(()) };
        let mut steps = Steps::default();
        let mut bytes = 0;
        for item in self.items.as_slice() {
            bytes += MessageKind::item_bytes(&self.reader.message(item, self.form, &kind)?);
            steps.pass(item.bytes()).await;
        }
        self.message_bytes = Some(bytes);
        Ok(())
    }

    /// Encodes the first chunk, and takes it if it is the whole list.
    pub(super) fn take_if_short(&mut self) -> Result<Option<Vec<u8>>, Status> {
        self.reserve_chunk();
        self.fill(chunk_bytes())?;
        Ok((!self.has_items()).then(|| std::mem::take(&mut self.buffer)))
    }

    pub(super) fn poll_chunk(&mut self, cx: &mut Context<'_>) -> Poll<Option<Result<Bytes, Status>>> {
        if self.is_sent() {
            return Poll::Ready(None);
        }
        let Some(mut share) = self.share.take() else { return Poll::Ready(Some(self.next_chunk().map(Bytes::from))) };
        let polled = share
            .poll_step(cx, |_| {
                let chunk = self.next_chunk();
                let bytes = chunk.as_ref().map_or(0, Vec::len);
                (Some(chunk), bytes)
            })
            .map_ok(|chunk| share.until_read(chunk.into()));
        self.share = Some(share);
        polled
    }

    fn next_chunk(&mut self) -> Result<Vec<u8>, Status> {
        mark::sometimes!("list sent in chunks");
        if self.buffer.is_empty() {
            self.reserve_chunk();
        }
        self.fill(chunk_bytes())?;
        let (chunk, is_last) = (std::mem::take(&mut self.buffer), !self.has_items());
        match &mut self.gzip {
            Some(gzip) => {
                cpu::count(Work::CompressedByte, chunk.len());
                gzip.push(&chunk, is_last).map_err(Status::internal)
            }
            None => Ok(chunk),
        }
    }

    fn reserve_chunk(&mut self) {
        let stored_bytes: usize = self.items.as_slice().iter().take(RESERVED_ITEMS).map(Item::bytes).sum();
        // The last item ends beyond the limit, and items grow by their kind and version.
        self.buffer.reserve(stored_bytes.min(chunk_bytes()) / 8 * 9);
    }

    pub(super) fn is_sent(&self) -> bool {
        !self.has_items() && self.buffer.is_empty()
    }

    fn has_items(&self) -> bool {
        !self.items.as_slice().is_empty()
    }

    /// Encodes items for one step, or until the buffer is longer than `limit` or has the end of the list.
    fn fill(&mut self, limit: usize) -> Result<(), Status> {
        let mut steps = Steps::default();
        while self.buffer.len() <= limit
            && let Some(item) = self.items.next()
        {
            self.push(&item)?;
            cpu::count(Work::EncodedByte, item.bytes());
            if steps.is_full_after(item.bytes()) {
                break;
            }
        }
        if !self.has_items() {
            self.buffer.append(&mut self.tail);
        }
        Ok(())
    }

    fn push(&mut self, item: &Item) -> Result<(), Status> {
        let (reader, form, now, out) = (&self.reader, self.form, self.now, &mut self.buffer);
        if !std::mem::take(&mut self.is_first_item) && matches!(self.syntax, Syntax::Json | Syntax::IndentedJson) {
            out.push(b',');
        }
        let write_json = |out: &mut Vec<u8>| render::item(&reader.target, &reader.open(item)?, form, now, out);
        let parsed = || {
            let mut json = Vec::new();
            write_json(&mut json)?;
            serde_json::from_slice::<Value>(&json).map_err(Status::internal)
        };
        match &self.syntax {
            Syntax::Json => write_json(out)?,
            Syntax::IndentedJson => {
                out.extend_from_slice(format!("\n{:#}", parsed()?).replace('\n', "\n    ").as_bytes())
            }
            Syntax::Yaml => {
                // The tail begins with the line feed of the last item.
                out.push(b'\n');
                out.extend_from_slice(yaml::write(&Value::Array(vec![parsed()?])).as_bytes());
                out.pop();
            }
            Syntax::Protobuf(kind) => kind.put_item(&reader.message(item, form, kind)?, out),
        }
        Ok(())
    }
}

fn chunk_bytes() -> usize {
    rt::knob("list chunk size", CHUNK_BYTES, 1 << 10)
}
