//! Conversion between the versions of a custom resource, and the order of versions.
//!
//! Without a webhook, a conversion only sets `apiVersion`. In both cases the caller then calls
//! [`crate::Version::prune`] of the target version.

use crate::json::{entry, normalize_numbers, object, remove, replace, text};
use api::go::{Quoted, aggregate, type_name};
use api::kinds::untyped;
use api::names;
use serde_json::Value;
use std::cmp::{Ordering, Reverse};

/// The versions of ConversionReview that this server sends.
pub(crate) const REVIEW_VERSIONS: [&str; 2] = ["v1", "v1beta1"];

const GROUP: &str = "apiextensions.k8s.io";

/// Compares the names of versions by priority. The preferred one is the least: v2, v1, v1beta2, v1alpha1, then others.
pub fn by_priority(a: &str, b: &str) -> Ordering {
    Reverse(maturity(a)).cmp(&Reverse(maturity(b))).then_with(|| a.cmp(b))
}

/// Returns the stage, the major and the minor number of a name such as `v2beta1`. Alpha is stage 0.
fn maturity(name: &str) -> Option<(u8, u64, u64)> {
    let number = |digits: &str| digits.parse().ok().filter(|_| !digits.starts_with('+'));
    let name = name.strip_prefix('v')?;
    match (name.split_once("alpha"), name.split_once("beta")) {
        (Some((major, minor)), _) => Some((0, number(major)?, number(minor)?)),
        (_, Some((major, minor))) => Some((1, number(major)?, number(minor)?)),
        (None, None) => Some((2, number(name)?, 0)),
    }
}

/// A conversion of objects by a webhook.
#[derive(Clone, Copy, Debug)]
pub struct Review<'a> {
    /// The versions of ConversionReview that the webhook accepts: [`crate::Webhook::review_versions`].
    pub review_versions: &'a [String],
    /// A new UID for this request.
    pub uid: &'a str,
    /// The target, such as `example.com/v2`.
    pub api_version: &'a str,
    /// The objects. Those that have the target version already are not sent.
    pub objects: &'a [Value],
    /// The kind of the list if the objects are the items of one. Only messages depend on it.
    pub list_kind: Option<&'a str>,
}

impl Review<'_> {
    /// Returns the ConversionReview to send, or `None` if no object needs a conversion.
    ///
    /// # Errors
    /// The webhook accepts no known version. The text is the message of a 500.
    pub fn request(&self) -> Result<Option<Value>, String> {
        let version = self.version()?;
        let objects: Vec<Value> = self.sent().cloned().collect();
        Ok((!objects.is_empty()).then(|| {
            let (uid, desired) = (self.uid.into(), self.api_version.into());
            let request = object([("uid", uid), ("desiredAPIVersion", desired), ("objects", objects.into())]);
            let api_version = format!("{GROUP}/{version}").into();
            object([("apiVersion", api_version), ("kind", "ConversionReview".into()), ("request", request)])
        }))
    }

    /// Checks the webhook's response, and returns all objects in the target version, in their order.
    ///
    /// # Errors
    /// The webhook failed or its response is invalid. The text is the message of a 500.
    pub fn converted(&self, response: Value) -> Result<Vec<Value>, String> {
        let converted = self.unpack(response).map_err(|why| self.failure(&why))?;
        let (count, expected) = (converted.len(), self.sent().count());
        if count != expected {
            return Err(format!("{} returned {count} objects, expected {expected}", self.subject()));
        }
        let mut converted = converted.into_iter().enumerate();
        let mut next = |original: &Value| match self.is_sent(original).then(|| converted.next()).flatten() {
            Some((index, object)) => self.accept(index, object, original),
            None => Ok(original.clone()),
        };
        self.objects.iter().map(&mut next).collect()
    }

    /// Returns the message for a call that failed: `conversion webhook for ... failed: why`.
    pub fn failure(&self, why: &str) -> String {
        format!("{} failed: {why}", self.subject())
    }

    fn version(&self) -> Result<&str, String> {
        let known = self.review_versions.iter().map(String::as_str).find(|version| REVIEW_VERSIONS.contains(version));
        known.ok_or_else(|| "no supported conversion review versions".to_owned())
    }

    fn is_sent(&self, object: &Value) -> bool {
        object["apiVersion"] != self.api_version
    }

    fn sent(&self) -> impl Iterator<Item = &Value> {
        self.objects.iter().filter(|object| self.is_sent(object))
    }

    fn subject(&self) -> String {
        let first = self.sent().next().unwrap_or(&Value::Null);
        format!(
            "conversion webhook for {}, Kind={}",
            text(&first["apiVersion"]),
            self.list_kind.unwrap_or(text(&first["kind"]))
        )
    }

    /// Returns the objects of a response. Version v1beta1 does not require its type or the UID.
    fn unpack(&self, mut response: Value) -> Result<Vec<Value>, String> {
        let strict = self.version()? == "v1";
        let (api_version, kind) = (text(&response["apiVersion"]), text(&response["kind"]));
        if strict && (api_version != format!("{GROUP}/v1") || kind != "ConversionReview") {
            let slash = if api_version.contains('/') { "" } else { "/" };
            let found = format!("{slash}{api_version}, Kind={kind}");
            return Err(format!("expected webhook response of {GROUP}/v1, Kind=ConversionReview, got {found}"));
        }
        let mut response = remove(&mut response, "response").filter(Value::is_object).ok_or("no response provided")?;
        if strict && response["uid"] != self.uid {
            return Err(format!("expected response.uid={}, got {}", Quoted(self.uid), Quoted(text(&response["uid"]))));
        }
        match (text(&response["result"]["status"]), text(&response["result"]["message"])) {
            ("Success", _) => {}
            (status, "") => return Err(format!("response.result.status was '{status}', not 'Success'")),
            (_, message) => return Err(message.to_owned()),
        }
        match remove(&mut response, "convertedObjects") {
            Some(Value::Array(objects)) => Ok(objects),
            _ => Ok(Vec::new()),
        }
    }

    /// Checks a converted object, and gives it the metadata of the original with its own labels and annotations.
    fn accept(&self, index: usize, mut converted: Value, original: &Value) -> Result<Value, String> {
        let invalid = |in_list: &str, alone: &str, why: String| match self.list_kind {
            Some(_) => format!("{} returned invalid {in_list} at index {index}: {why}", self.subject()),
            None => format!("{} returned invalid {alone}: {why}", self.subject()),
        };
        for (name, field, expected) in
            [("groupVersion", "apiVersion", self.api_version), ("kind", "kind", text(&original["kind"]))]
        {
            if converted[field] != expected {
                let why = format!("invalid {name} (expected {expected}, received {})", text(&converted[field]));
                return Err(invalid("converted object", "object at index 0", why));
            }
        }
        for (name, field) in [("name", "name"), ("namespace", "namespace"), ("UID", "uid")] {
            let (before, after) = (text(&original["metadata"][field]), text(&converted["metadata"][field]));
            if before != after {
                return Err(invalid(
                    "converted object",
                    "object",
                    format!("must have the same {name}: {before} != {after}"),
                ));
            }
        }
        let metadata = restore_metadata(remove(&mut converted, "metadata"), &original["metadata"]);
        normalize_numbers(&mut converted);
        *entry(&mut converted, "metadata") = metadata.map_err(|why| invalid("metadata in object", "metadata", why))?;
        Ok(converted)
    }
}

/// Returns the original metadata with the labels and annotations that the webhook returned.
fn restore_metadata(returned: Option<Value>, original: &Value) -> Result<Value, String> {
    let mut returned = returned.ok_or("missing metadata in converted object")?;
    if !returned.is_object() {
        return Err(format!("invalid metadata of type {} in converted object", type_name(&returned)));
    }
    let mut metadata = original.clone();
    for name in ["labels", "annotations"] {
        let entries = remove(&mut returned, name).filter(|entries| !entries.is_null());
        if let Some(entries) = entries.as_ref().filter(|entries| **entries != original[name]) {
            validate_entries(name, entries)?;
        }
        replace(&mut metadata, name, entries.filter(|entries| *entries != object([])));
    }
    Ok(metadata)
}

fn validate_entries(name: &str, entries: &Value) -> Result<(), String> {
    let wrong_type = || format!("invalid metadata.{name} of type {} in converted object", type_name(entries));
    if let Some((key, value)) = entries.as_object().ok_or_else(wrong_type)?.iter().find(|(_, value)| !value.is_string())
    {
        return Err(format!(
            "metadata.{name}[{key}] must be a string, but is {} in converted object",
            type_name(value)
        ));
    }
    let metadata = untyped::parse(&object([("name", "unnamed".into()), (name, entries.clone())]));
    let mut errors = untyped::validate(&metadata, false, names::path_segment);
    if name == "annotations" {
        errors.iter_mut().for_each(|error| error.field = "metadata.annotation".to_owned());
    }
    if errors.is_empty() { Ok(()) } else { Err(aggregate(errors)) }
}
