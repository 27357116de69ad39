//! Lets kubectl move between client-side and server-side apply, using its last-applied-configuration annotation.

use super::check::{Duplicates, check};
use super::fields;
use crate::diff::diff;
use crate::json;
use crate::schema::Node;
use crate::set::Set;
use serde_json::{Map, Value};

/// The only manager to which this applies.
pub const KUBECTL: &str = "kubectl";

const ANNOTATION: &str = "kubectl.kubernetes.io/last-applied-configuration";

/// Maximum size of all annotations in bytes, beyond which validation refuses the object.
const MAX_ANNOTATION_BYTES: usize = 256 * 1024;

fn annotation(object: &Value) -> Option<&str> {
    object["metadata"]["annotations"][ANNOTATION].as_str().filter(|text| !text.is_empty())
}

fn annotations(object: &mut Value) -> Option<&mut Map<String, Value>> {
    object.get_mut("metadata")?.get_mut("annotations")?.as_object_mut()
}

/// Returns the fields that still have the values of the last client-side apply. kubectl takes them without a conflict.
pub fn unchanged_fields(root: Node<'_>, live: &Value, live_text: &[u8], api_version: &str) -> Set {
    let last = annotation(live).and_then(|text| serde_json::from_str::<Value>(text).ok());
    let fits = |object: &Value| check(root, object, Duplicates::Refused).is_ok();
    let usable = |last: &Value| last["apiVersion"] == api_version && fits(last) && fits(live);
    let Some(last) = last.filter(usable) else { return Set::default() };
    let changes = diff(root, &json::text(&last), live_text);
    let mut unchanged = fields::of(root, &last);
    unchanged.subtract(&changes.written);
    unchanged.subtract(&changes.removed);
    unchanged
}

/// Sets the annotation to the configuration if the object has it, or removes it if that would be too large.
pub fn refresh(object: &mut Value, configuration: &Value) {
    if annotation(object).is_none() {
        return;
    }
    let mut configuration = configuration.clone();
    if let Some(annotations) = annotations(&mut configuration) {
        annotations.remove(ANNOTATION);
    }
    // Go's encoder escapes HTML and ends with a newline.
    let text = format!("{configuration}\n").replace('<', "\\u003c").replace('>', "\\u003e").replace('&', "\\u0026");
    let Some(annotations) = annotations(object) else { return };
    annotations.insert(ANNOTATION.to_owned(), text.into());
    let size: usize = annotations.iter().map(|(key, value)| key.len() + value.as_str().map_or(0, str::len)).sum();
    if size > MAX_ANNOTATION_BYTES {
        annotations.remove(ANNOTATION);
    }
}
