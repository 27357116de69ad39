//! The bytes around a message: the envelope of a body, the metadata of a list, and the frame of a watch event.

use super::wire::{begin_field, end_field, put_bytes, put_length};
use super::{MAGIC, encode, transcode};
use crate::resource::Kinds;
use crate::scanner::Scanner;
use crate::schema::{self, Type};
use serde_json::Value;

/// The end of every envelope: an empty `contentEncoding` and `contentType`.
const TAIL: &[u8] = b"\x1a\x00\x22\x00";

/// The package of the types that belong to no group, such as Status.
const META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1";

/// A kind that has a protobuf encoding.
#[derive(Clone, Debug)]
pub struct MessageKind {
    api_version: String,
    kind: String,
    /// The type of its messages.
    pub ty: &'static Type,
}

impl MessageKind {
    /// Finds a kind. Tables, metrics and custom kinds have no protobuf encoding.
    pub fn find(api_version: &str, kind: &str) -> Option<Self> {
        let (group, version) = api_version.split_once('/').unwrap_or(("", api_version));
        let find = |package: &str| schema::find(&[package, kind].join("."));
        let ty = match group {
            "" => find("io.k8s.api.core.v1").or_else(|| find(META)),
            "meta.k8s.io" => find(META).filter(|_| kind != "Table"),
            _ => {
                let sibling = Kinds::built_in().served().find(|it| it.group == group && it.version == version)?;
                find(sibling.type_name.rsplit_once('.')?.0)
            }
        };
        Some(Self { ty: ty?, api_version: api_version.to_owned(), kind: kind.to_owned() })
    }

    /// Returns the kind that a document in compact JSON names, and its message.
    pub fn transcode(json: &[u8]) -> Option<(Self, Vec<u8>)> {
        let (mut scanner, mut api_version, mut kind) = (Scanner(json.strip_prefix(b"{")?), None, None);
        while (api_version.is_none() || kind.is_none())
            && let Some(key) = scanner.next_key().ok()?
        {
            let text = scanner.string().ok()?;
            match &*key {
                b"apiVersion" => api_version = text,
                b"kind" => kind = text,
                _ => {}
            }
        }
        let kind = Self::find(str::from_utf8(&api_version.unwrap_or_default()).ok()?, str::from_utf8(&kind?).ok()?)?;
        let mut message = Vec::with_capacity(2 * json.len());
        transcode(kind.ty, json, &mut message).ok()?;
        Some((kind, message))
    }

    /// Appends a message in its envelope, which makes it a whole body.
    pub fn put_object(&self, message: &[u8], out: &mut Vec<u8>) {
        out.reserve(message.len() + 128);
        self.put_head(&self.kind, message.len(), out);
        out.extend_from_slice(message);
        out.extend_from_slice(TAIL);
    }

    /// Appends the frame of a watch event, such as `ADDED`.
    pub fn put_event(&self, event: &str, message: &[u8], out: &mut Vec<u8>) {
        out.extend_from_slice(&[0; 4]);
        let start = out.len();
        put_bytes(out, 1, event.as_bytes());
        let (object, raw) = (begin_field(out, 2), begin_field(out, 1));
        self.put_object(message, out);
        end_field(out, raw);
        end_field(out, object);
        let length = u32::try_from(out.len() - start).expect("an object has a few megabytes at most");
        out[start - 4..start].copy_from_slice(&length.to_be_bytes());
    }

    /// Appends a message as an item of a list.
    pub fn put_item(&self, message: &[u8], out: &mut Vec<u8>) {
        put_bytes(out, if self.has_items_first() { 1 } else { 2 }, message);
    }

    /// Returns the number of bytes that [`Self::put_item`] appends.
    pub fn item_bytes(message: &[u8]) -> usize {
        2 + message.len().max(1).ilog2() as usize / 7 + message.len()
    }

    /// Returns the bytes of a list before and after its items, which take `items_bytes` together.
    pub fn around_items(&self, metadata: &Value, items_bytes: usize) -> (Vec<u8>, Vec<u8>) {
        let ty = schema::find(&format!("{META}.ListMeta")).expect("the table has ListMeta");
        let (mut head, mut field) = (Vec::new(), Vec::new());
        put_bytes(&mut field, if self.has_items_first() { 2 } else { 1 }, &encode(ty, metadata));
        self.put_head(&format!("{}List", self.kind), field.len() + items_bytes, &mut head);
        if !self.has_items_first() {
            head.append(&mut field);
        }
        (head, [&field[..], TAIL].concat())
    }

    fn has_items_first(&self) -> bool {
        self.api_version == "meta.k8s.io/v1beta1"
    }

    fn put_head(&self, kind: &str, message_bytes: usize, out: &mut Vec<u8>) {
        out.extend_from_slice(MAGIC);
        let type_meta = begin_field(out, 1);
        put_bytes(out, 1, self.api_version.as_bytes());
        put_bytes(out, 2, kind.as_bytes());
        end_field(out, type_meta);
        put_length(out, 2, message_bytes);
    }
}

/// Encodes a whole body: the envelope with the object's `apiVersion` and `kind`, and the object.
pub fn encode_object(ty: &'static Type, object: &Value) -> Vec<u8> {
    let text = |name: &str| object[name].as_str().unwrap_or_default().to_owned();
    let mut out = Vec::new();
    MessageKind { api_version: text("apiVersion"), kind: text("kind"), ty }.put_object(&encode(ty, object), &mut out);
    out
}
