//! Server-side apply.
//!
//! ```text
//! configuration ─check─▶ merge into the live object ─▶ prune dropped fields ─▶ diff ─▶ conflicts, or new owners
//! ```
//!
//! The recursion over values is bounded by the parsers that made them: see [`api::schema::MAX_DEPTH`].

mod check;
mod conflict;
mod fields;
mod last_applied;
mod merge;
mod mutation;
mod prune;

pub use mutation::mutate;

use crate::diff::diff;
use crate::entries::{self, Entry, Operation, Owner};
use crate::json;
use crate::manager::Writer;
use crate::schema::Schema;
use crate::set::Set;
use crate::update::record;
use api::Status;
use check::Duplicates;
use serde_json::Value;

/// The manager of the fields that an object without managed fields has when it is first applied.
const BEFORE_FIRST_APPLY: &str = "before-first-apply";

/// Size in bytes after which a status lists no further conflicts or errors. Each repeats its whole path, so a long key
/// with many fields below it could otherwise make a response that is quadratic in the size of the request.
const MAX_REPORT_BYTES: usize = 256 * 1024;

/// A server-side apply.
#[derive(Clone, Copy, Debug)]
pub struct Apply<'a> {
    /// The kind that the endpoint serves.
    pub kind: &'a str,
    /// The object in the version of the request and without managed fields, or `None` if it does not exist.
    pub live: Option<&'a Value>,
    /// Its stored ownership.
    pub stored: &'a [u8],
    /// The request's body as it was parsed, with no defaults filled in and no fields dropped.
    pub configuration: &'a Value,
    pub force: bool,
}

/// The result of a server-side apply.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The merged object, which still needs decoding, defaults and validation. It can contain nulls.
    pub object: Value,
    /// The new stored ownership.
    pub stored: Vec<u8>,
}

/// Merges a configuration into an object.
///
/// # Errors
/// The status for the client: 409 for conflicts, 400 for a wrong type or managed fields, 500 if it does not fit the
/// schema.
pub fn apply(schema: &Schema, writer: &Writer<'_>, apply: &Apply<'_>) -> Result<Applied, Status> {
    check_request(schema, writer, apply)?;
    let root = schema.root();
    let live_text = apply.live.map_or_else(|| b"{}".to_vec(), json::text);
    let mut others = owners(schema, writer, apply.stored, &live_text);
    let mut applier = writer.owner(Operation::Apply);
    let previous = others.iter().position(|(owner, _)| owner.identity() == applier.identity());
    let previous = previous.map(|index| others.remove(index));

    let mut applied = fields::of(root, apply.configuration);
    applied.remove_reset(writer.reset);
    let mut object = merge::merge(root, apply.live.cloned().unwrap_or_default(), apply.configuration);
    if let Some((_, previous)) = &previous {
        let mut owned = applied.clone();
        others.iter().for_each(|(_, set)| owned.add(set.clone()));
        prune::prune(root, &mut object, previous.clone(), owned);
    }

    let text = json::text(&object);
    let mut changes = diff(root, &live_text, &text);
    changes.written.remove_reset(writer.reset);
    changes.removed.remove_reset(writer.reset);
    let is_kubectl = writer.manager == last_applied::KUBECTL;
    if !apply.force {
        let mut contested = changes.written.clone();
        if let Some(live) = apply.live.filter(|_| is_kubectl) {
            contested.subtract(&last_applied::unchanged_fields(root, live, &live_text, writer.api_version));
        }
        conflict::check(&others, &contested)?;
    }
    if is_kubectl {
        last_applied::refresh(&mut object, apply.configuration);
    }

    if json::equal(&live_text, &text, 0) {
        applier.time = previous.and_then(|(owner, _)| owner.time);
    }
    applied.remove_identity();
    let mut entries = vec![Entry::new(applier, &applied)];
    for (owner, mut set) in others {
        set.subtract(&changes.written);
        set.subtract(&changes.removed);
        entries.push(Entry::new(owner, &set));
    }
    Ok(Applied { object, stored: entries::encode(entries) })
}

fn check_request(schema: &Schema, writer: &Writer<'_>, apply: &Apply<'_>) -> Result<(), Status> {
    let configuration = apply.configuration;
    if configuration["apiVersion"] != writer.api_version || configuration["kind"] != apply.kind {
        return Err(Status::bad_request(format!("invalid object type: {}", type_of(configuration))));
    }
    if configuration["metadata"]["managedFields"].is_array() {
        return Err(Status::bad_request("metadata.managedFields must be nil"));
    }
    let fits = |role: &str, object: &Value, duplicates: Duplicates| {
        check::check(schema.root(), object, duplicates).map_err(|why| {
            let meta = |field: &str| object["metadata"][field].as_str().unwrap_or_default();
            let subject = format!("{}/{}; {}", meta("namespace"), meta("name"), type_of(object));
            Status::new(500, "", format!("failed to create typed {role} object ({subject}): {why}"))
        })
    };
    fits("patch", configuration, Duplicates::Refused)?;
    apply.live.map_or(Ok(()), |live| fits("live", live, Duplicates::Allowed))
}

/// Returns the type of an object as messages show it, such as `/v1, Kind=Pod`.
fn type_of(object: &Value) -> String {
    let [version, kind] = ["apiVersion", "kind"].map(|field| object[field].as_str().unwrap_or_default());
    format!("{}{version}, Kind={kind}", if version.contains('/') { "" } else { "/" })
}

/// Returns the owners of the live object with their fields.
fn owners<'a>(schema: &Schema, writer: &Writer<'a>, stored: &'a [u8], live: &[u8]) -> Vec<(Owner<'a>, Set)> {
    let mut entries = entries::decode(stored);
    if entries.is_empty() {
        let changes = diff(schema.root(), &schema.empty_object(), live);
        record(schema, &Writer { manager: BEFORE_FIRST_APPLY, ..*writer }, changes, &mut entries);
    }
    let parse = |entry: Entry<'a>| {
        let mut set = entry.set();
        set.follow_schema(schema.root());
        (entry.owner, set)
    };
    entries.into_iter().map(parse).collect()
}
