//! Converts one object to the version and form that a client has requested. Custom objects must already be in the
//! version of the target.

use super::views;
use crate::model;
use crate::request::accept::{Encoding, Form};
use crate::request::route::Target;
use crate::storage::stored::{ManagedFields, Stored, meta, write};
use api::protobuf::{self, MessageKind};
use api::table::{Row, partial_metadata, render, render_row};
use api::{Status, Timestamp};
use bytes::Bytes;
use serde_json::{Value, json};

pub use super::views::same_network;

/// Returns an object as a JSON document. A Table has column definitions only with `headers`.
///
/// # Errors
/// 500 if the object cannot be read.
pub fn document(
    target: &Target,
    stored: &Stored,
    form: Form,
    headers: bool,
    now: Timestamp,
) -> Result<Vec<u8>, Status> {
    let mut out = Vec::new();
    match (form, target.other_version()) {
        (Form::Object(managed), None) => stored.write(managed, &mut out)?,
        (Form::Object(managed), Some(other)) => write(&other.to_served(stored.decode_for_client(managed)?), &mut out),
        (Form::View(view), _) => {
            if !views::write(view, stored, &mut out)? {
                return document(target, stored, Form::Object(ManagedFields::Dropped), headers, now);
            }
        }
        (Form::Table(..) | Form::Metadata(_), _) => {
            write(&converted(target, whole(stored)?, form, headers, now), &mut out)
        }
    }
    Ok(out)
}

/// Appends an object in JSON as an item of a list, or as a row of a Table.
///
/// # Errors
/// 500 if the object cannot be read.
pub fn item(target: &Target, stored: &Stored, form: Form, now: Timestamp, out: &mut Vec<u8>) -> Result<(), Status> {
    match (form, target.other_version()) {
        // Clients have no type for custom objects, so each names its own.
        (Form::Object(managed), None) if target.custom.is_some() => stored.write(managed, out)?,
        (Form::Object(managed), None) => stored.write_item(managed, out)?,
        (Form::Object(managed), Some(other)) => {
            let mut object = other.to_served(stored.decode_for_client(managed)?);
            if let Value::Object(fields) = &mut object {
                fields.retain(|name, _| !matches!(name.as_str(), "apiVersion" | "kind"));
            }
            write(&object, out);
        }
        (Form::View(view), _) => {
            if !views::write(view, stored, out)? {
                item(target, stored, Form::Object(ManagedFields::Dropped), now, out)?;
            }
        }
        (Form::Metadata(_), _) => write(&converted(target, whole(stored)?, form, false, now), out),
        (Form::Table(_, include), _) => {
            let object = &whole(stored)?;
            write(&render_row(&Row { cells: model::row(target, object, now), object }, include), out);
        }
    }
    Ok(())
}

/// Converts a parsed object to a form.
pub fn converted(target: &Target, object: Value, form: Form, headers: bool, now: Timestamp) -> Value {
    let (mut converted, version) = match form {
        Form::Object(_) | Form::View(_) => return object,
        Form::Metadata(version) => (partial_metadata(&object), version),
        Form::Table(version, include) => {
            let metadata = json!({"resourceVersion": meta(&object, "resourceVersion").cloned().unwrap_or_default()});
            let rows = [Row { cells: model::row(target, &object, now), object: &object }];
            (render(&model::columns(target), headers, &rows, metadata, include), version)
        }
    };
    converted["apiVersion"] = meta_version(version).into();
    converted
}

/// Returns the `apiVersion` of a version of `meta.k8s.io`. In JSON, the versions differ only in name.
pub(super) fn meta_version(version: &str) -> String {
    format!("meta.k8s.io/{version}")
}

fn whole(stored: &Stored) -> Result<Value, Status> {
    stored.decode_for_client(ManagedFields::Shown)
}

/// Returns the kind that objects have in protobuf, if they have one in this form.
pub fn message_kind(target: &Target, form: Form) -> Option<MessageKind> {
    match form {
        Form::Object(_) if target.custom.is_none() => {
            MessageKind::find(&target.addressed().api_version(), &target.addressed().kind)
        }
        Form::Metadata(version) => MessageKind::find(&meta_version(version), "PartialObjectMetadata"),
        Form::Object(_) | Form::Table(..) | Form::View(_) => None,
    }
}

/// Returns an object as a message of its [`message_kind`].
///
/// # Errors
/// 500 if the object cannot be read.
pub fn message(target: &Target, stored: &Stored, form: Form, kind: &MessageKind) -> Result<Vec<u8>, Status> {
    let mut json = Vec::new();
    match form {
        Form::Object(_) | Form::View(_) => item(target, stored, form, Timestamp::UNIX_EPOCH, &mut json)?,
        // Transcoding drops the other fields, which is faster than parsing them.
        Form::Metadata(_) | Form::Table(..) => stored.write_item(ManagedFields::Shown, &mut json)?,
    }
    let mut message = Vec::with_capacity(2 * json.len());
    protobuf::transcode(kind.ty, &json, &mut message).map_err(|error| stored.unknown(error))?;
    Ok(message)
}

/// Encodes a watch event, such as `ADDED`, whose object is a JSON document.
///
/// # Errors
/// 500 if the document has no form in this encoding.
pub fn event(name: &str, document: &[u8], encoding: Encoding) -> Result<Bytes, Status> {
    if encoding != Encoding::Protobuf {
        return Ok([b"{\"type\":\"", name.as_bytes(), b"\",\"object\":", document, b"}\n"].concat().into());
    }
    let failed = || Status::internal("cannot encode an object in protobuf; request application/json instead");
    let (kind, message) = MessageKind::transcode(document).ok_or_else(failed)?;
    let mut frame = Vec::new();
    kind.put_event(name, &message, &mut frame);
    Ok(frame.into())
}
