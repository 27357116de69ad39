//! Conversion of objects and lists to the form that a client requested.

use crate::answer::list::{Page, list_metadata};
use crate::model;
use crate::reply::Reply;
use crate::request::accept::Form;
use crate::request::route::Target;
use crate::storage::stored::{ManagedFields, Stored, meta, write};
use api::table::{Row, partial_metadata, render};
use api::{Status, Timestamp};
use serde_json::{Map, Value, json};

/// Returns the response with one object, which is in the version of the target.
///
/// # Errors
/// 500 if the object cannot be read.
pub fn reply_object(code: u16, target: &Target, stored: &Stored, form: Form, now: Timestamp) -> Result<Reply, Status> {
    match form {
        Form::Object(managed) => {
            let mut out = Vec::with_capacity(stored.written_bytes(managed));
            stored.write(managed, &mut out)?;
            Ok(Reply::json(code, out))
        }
        Form::Table(..) | Form::Metadata(_) => {
            Ok(Reply::value(code, &converted(target, whole(stored)?, form, true, now)))
        }
    }
}

/// Parses an object with all of its metadata.
///
/// # Errors
/// 500 if the object cannot be read.
pub fn whole(stored: &Stored) -> Result<Value, Status> {
    stored.decode_for_client(ManagedFields::Shown)
}

/// Converts an object of an event or a response to the requested form.
pub fn converted(target: &Target, object: Value, form: Form, headers: bool, now: Timestamp) -> Value {
    match form {
        Form::Object(_) => object,
        Form::Metadata(version) => of_version(partial_metadata(&object), version),
        Form::Table(version, include) => {
            let metadata = json!({"resourceVersion": meta(&object, "resourceVersion").cloned().unwrap_or_default()});
            let rows = [Row { cells: model::row(target, &object, now), object: &object }];
            of_version(render(&model::columns(target), headers, &rows, metadata, include), version)
        }
    }
}

/// Returns the response with a list, whose objects are in the version of the target.
///
/// # Errors
/// 500 if one of its objects cannot be read.
pub fn reply_list(target: &Target, page: &Page, form: Form, now: Timestamp) -> Result<Reply, Status> {
    let metadata = list_metadata(page);
    match form {
        Form::Object(managed) => whole_list(target, page, metadata, managed),
        Form::Metadata(version) => {
            let items: Result<Vec<Value>, Status> =
                page.items.iter().map(|stored| Ok(of_version(partial_metadata(&whole(stored)?), version))).collect();
            Ok(Reply::value(
                200,
                &json!({
                    "kind": "PartialObjectMetadataList",
                    "apiVersion": format!("meta.k8s.io/{version}"),
                    "metadata": metadata,
                    "items": items?,
                }),
            ))
        }
        Form::Table(version, include) => {
            let objects = page.items.iter().map(whole).collect::<Result<Vec<Value>, Status>>()?;
            let row = |object| Row { cells: model::row(target, object, now), object };
            let rows: Vec<Row<'_>> = objects.iter().map(row).collect();
            let table = render(&model::columns(target), true, &rows, Value::Object(metadata), include);
            Ok(Reply::value(200, &of_version(table, version)))
        }
    }
}

fn whole_list(
    target: &Target,
    page: &Page,
    mut metadata: Map<String, Value>,
    managed: ManagedFields,
) -> Result<Reply, Status> {
    let size: usize = page.items.iter().map(|stored| stored.written_bytes(managed)).sum();
    let mut out = Vec::with_capacity(size + 256);
    out.extend_from_slice(b"{\"kind\":");
    match &target.custom {
        Some(custom) => {
            write(&custom.kind.definition.names.list_kind, &mut out);
            // Upstream's lists of custom objects always have the field.
            metadata.entry("continue").or_insert_with(|| "".into());
        }
        None => write(&format!("{}List", target.resource.kind), &mut out),
    }
    out.extend_from_slice(format!(",\"apiVersion\":\"{}\",\"metadata\":", target.resource.api_version()).as_bytes());
    write(&metadata, &mut out);
    out.extend_from_slice(b",\"items\":[");
    // Clients have no type for custom objects, so each says its own.
    let write_item = if target.custom.is_some() { Stored::write } else { Stored::write_item };
    for (place, stored) in page.items.iter().enumerate() {
        if place > 0 {
            out.push(b',');
        }
        write_item(stored, managed, &mut out)?;
    }
    out.extend_from_slice(b"]}");
    Ok(Reply::json(200, out))
}

/// Sets another version of `meta.k8s.io`. The versions differ only in name.
fn of_version(mut value: Value, version: &str) -> Value {
    if let Some(map) = value.as_object_mut() {
        map.insert("apiVersion".to_owned(), format!("meta.k8s.io/{version}").into());
    }
    value
}
