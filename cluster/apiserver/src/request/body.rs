//! Decoding of request bodies and patches into objects.

use crate::request::accept::{BodyForm, PatchForm, unsupported};
use crate::request::query::FieldValidation;
use crate::request::route::Target;
use api::definition::CustomResourceDefinition;
use api::patch::{self, PatchKind};
use api::resource::Subresource;
use api::schema::{self, ParseError, Type, find_or_custom};
use api::{Resource, Status, protobuf, yaml};
use bytes::Bytes;
use http_body_util::combinators::UnsyncBoxBody;
use serde_json::Value;

/// Maximum size of a body, the same as upstream's.
pub const MAX_BODY_BYTES: usize = 3 * 1024 * 1024;

/// Kinds that are only the bodies of requests.
pub static BINDING: Resource = Resource::of_body(["", "v1", "Binding", "bindings"], "io.k8s.api.core.v1.Binding");
pub static EVICTION: Resource =
    Resource::of_body(["policy", "v1", "Eviction", "evictions"], "io.k8s.api.policy.v1.Eviction");
static SCALE: Resource = Resource::of_body(["autoscaling", "v1", "Scale", "scales"], "io.k8s.api.autoscaling.v1.Scale");
static DELETE_OPTIONS: Resource =
    Resource::of_body(["", "v1", "DeleteOptions", ""], "io.k8s.apimachinery.pkg.apis.meta.v1.DeleteOptions");

/// The type that a body is expected to have.
#[derive(Clone, Copy, Debug)]
pub struct Expected<'a> {
    pub resource: &'a Resource,
    custom: Option<&'a crd::Version>,
}

impl<'a> Expected<'a> {
    /// Returns the type of a built-in resource's objects.
    pub fn object(resource: &'a Resource) -> Self {
        Self { resource, custom: None }
    }

    /// Returns the type of the objects that clients write to a target.
    pub fn at(target: &'a Target) -> Self {
        if target.subresource == Some(Subresource::Scale) {
            return Self::object(&SCALE);
        }
        Self { resource: target.addressed(), custom: target.custom.as_ref().map(|custom| custom.rules()) }
    }

    /// Returns the type in the table of `api`. That of a custom kind has only the fields that all objects have.
    pub fn facts(&self) -> &'static Type {
        find_or_custom(if self.custom.is_some() { "" } else { &self.resource.type_name })
    }

    fn cannot_be_handled(&self, why: &str) -> Status {
        schema::cannot_be_handled(self.resource, why)
    }

    fn decode_protobuf(&self, body: &[u8]) -> Result<Value, Status> {
        let decoded = protobuf::open(body).and_then(|envelope| protobuf::decode_object(self.facts(), &envelope));
        decoded.map_err(|error| self.cannot_be_handled(&error.to_string()))
    }

    fn check_object(&self, value: &Value) -> Result<(), Status> {
        let none = |form: &str| {
            let Resource { version, kind, .. } = self.resource;
            let why = format!("json: cannot unmarshal {form} into Go value of type {version}.{kind}");
            Err(self.cannot_be_handled(&why))
        };
        match value {
            Value::Object(_) => Ok(()),
            Value::Null => none("null"),
            Value::Bool(_) => none("bool"),
            Value::Number(_) => none("number"),
            Value::String(_) => none("string"),
            Value::Array(_) => none("array"),
        }
    }

    /// Decodes a value, such as the result of a patch. Returns the object and its unknown fields.
    ///
    /// # Errors
    /// 400 if it has another type, or a field has a value of the wrong type.
    pub fn decode(&self, mut value: Value) -> Result<(Value, Vec<String>), Status> {
        self.check_object(&value)?;
        self.check_type(&mut value)?;
        if let Some(custom) = self.custom {
            let decoded = custom.decode(&mut value).map_err(|why| self.cannot_be_handled(&why))?;
            return Ok((value, decoded.unknown));
        }
        let mut decoded =
            schema::decode(self.facts(), value).map_err(|error| self.cannot_be_handled(&error.message))?;
        if self.resource.is::<CustomResourceDefinition>() {
            crd::strategy::decode_nested_schemas(&mut decoded.value).map_err(|why| self.cannot_be_handled(&why))?;
        }
        Ok((decoded.value, decoded.unknown))
    }

    /// Applies a patch to an object of this type. The result still has to be decoded.
    ///
    /// # Errors
    /// 400 for a malformed patch, 422 for one that cannot be applied.
    pub fn patch(&self, form: PatchForm, object: Value, patch: &Value) -> Result<Value, Status> {
        let kind = match form {
            PatchForm::Json => PatchKind::Json,
            PatchForm::Merge => PatchKind::Merge,
            PatchForm::Strategic => PatchKind::Strategic,
        };
        patch::apply(kind, self.facts(), object, patch.clone(), MAX_BODY_BYTES)
    }

    /// Fills in the type if the body leaves it out, and refuses any other type.
    fn check_type(&self, object: &mut Value) -> Result<(), Status> {
        let expected = self.resource.api_version();
        let text = |field: &str| object.get(field).and_then(Value::as_str).unwrap_or_default().to_owned();
        let (api_version, kind) = (text("apiVersion"), text("kind"));
        if !api_version.is_empty() && api_version != expected {
            return Err(Status::bad_request(format!(
                "the API version in the data ({api_version}) does not match the expected API version ({expected})"
            )));
        }
        let Resource { version, kind: wanted, .. } = self.resource;
        if self.custom.is_some() && !kind.is_empty() && !api_version.is_empty() {
            // A wrong kind is an error of validation.
            return Ok(());
        }
        if self.custom.is_some() {
            let missing = if kind.is_empty() { "Kind" } else { "apiVersion" };
            return Err(unrecognized(self.resource, missing, &object.to_string()));
        }
        if !kind.is_empty() && kind != *wanted {
            return Err(Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {wanted}")));
        }
        if let Some(map) = object.as_object_mut() {
            map.insert("apiVersion".to_owned(), expected.into());
            map.insert("kind".to_owned(), wanted.clone().into());
        }
        Ok(())
    }
}

/// Decodes a body into an object, and returns it with warnings for the client.
///
/// # Errors
/// 400 if the body cannot be read or has another kind; 413 if it is too large.
pub fn decode(
    form: BodyForm,
    body: &[u8],
    expected: &Expected<'_>,
    validation: FieldValidation,
) -> Result<(Value, Vec<String>), Status> {
    let (mut object, wrong) = match form {
        BodyForm::Protobuf if expected.custom.is_some() => {
            return Err(unsupported("application/json, application/yaml"));
        }
        BodyForm::Protobuf => (expected.decode_protobuf(body)?, Vec::new()),
        BodyForm::Json => {
            if body.len() <= MAX_BODY_BYTES
                && expected.custom.is_none()
                && !expected.resource.is::<CustomResourceDefinition>()
                && let Some(mut object) = schema::decode_plain(expected.facts(), body)
            {
                expected.check_type(&mut object)?;
                return Ok((object, Vec::new()));
            }
            let (value, mut wrong) = schema::strict_parse(body, MAX_BODY_BYTES)?;
            if expected.custom.is_some() && value.is_object() && value["kind"].as_str().is_none_or(str::is_empty) {
                return Err(unrecognized(expected.resource, "Kind", &String::from_utf8_lossy(body)));
            }
            let (object, unknown) = expected.decode(value)?;
            wrong.extend(unknown);
            if expected.custom.is_none() {
                schema::in_order_of_body(body, &mut wrong);
            }
            (object, wrong)
        }
        BodyForm::Yaml => {
            let (value, duplicates) = yaml::parse(body, MAX_BODY_BYTES)?;
            let (object, unknown) = expected.decode(value)?;
            (object, duplicates.into_iter().chain(unknown).collect())
        }
    };
    expected.check_type(&mut object)?;
    match validation {
        FieldValidation::Strict if !wrong.is_empty() => {
            Err(expected.cannot_be_handled(&format!("strict decoding error: {}", wrong.join(", "))))
        }
        FieldValidation::Warn => Ok((object, wrong)),
        FieldValidation::Strict | FieldValidation::Ignore => Ok((object, Vec::new())),
    }
}

/// Returns upstream's status for a custom object without its type.
fn unrecognized(resource: &Resource, missing: &str, body: &str) -> Status {
    const SHOWN_BYTES: usize = 1_024;
    let (kind, body) = (&resource.kind, &body[..body.floor_char_boundary(SHOWN_BYTES)]);
    let summary =
        if body.len() > 30 { format!("{} ...", &body[..body.floor_char_boundary(30)]) } else { body.to_owned() };
    let why = format!("Object '{missing}' is missing in '{body}' ({summary})");
    Status::bad_request(format!("the object provided is unrecognized (must be of type {kind}): {why}"))
}

/// Decodes a body into `DeleteOptions`.
///
/// # Errors
/// Those of [`decode`].
pub fn decode_delete_options(form: BodyForm, body: &[u8]) -> Result<Value, Status> {
    let expected = Expected::object(&DELETE_OPTIONS);
    let value = match form {
        BodyForm::Protobuf => return expected.decode_protobuf(body),
        BodyForm::Json => schema::strict_parse(body, MAX_BODY_BYTES)?.0,
        BodyForm::Yaml => yaml::parse(body, MAX_BODY_BYTES)?.0,
    };
    expected.check_object(&value)?;
    // `DeleteOptions` are accepted with the group of any resource, but not with another kind: a client that sends an
    // object has confused two requests.
    let kind = value.get("kind").and_then(Value::as_str).unwrap_or_default();
    if !matches!(kind, "" | "DeleteOptions") {
        return Err(Status::bad_request(format!("a {kind} cannot be handled as a DeleteOptions")));
    }
    let decoded =
        schema::decode(expected.facts(), value).map_err(|error| expected.cannot_be_handled(&error.message))?;
    Ok(decoded.value)
}

/// Decodes a patch, and returns it with warnings for the client.
///
/// # Errors
/// 400 if the patch is not JSON.
pub fn decode_patch(body: &[u8], validation: FieldValidation) -> Result<(Value, Vec<String>), Status> {
    let (patch, duplicates) = schema::strict_parse(body, MAX_BODY_BYTES).map_err(|error| match error {
        ParseError::Truncated(_) => undecodable_patch("unexpected end of JSON input"),
        ParseError::Syntax(why) => undecodable_patch(&why),
        other => other.into(),
    })?;
    match validation {
        FieldValidation::Strict if !duplicates.is_empty() => {
            Err(Status::bad_request(format!("strict decoding error: {}", duplicates.join(", "))))
        }
        FieldValidation::Warn => Ok((patch, duplicates)),
        FieldValidation::Strict | FieldValidation::Ignore => Ok((patch, Vec::new())),
    }
}

fn undecodable_patch(why: &str) -> Status {
    Status::bad_request(format!("error decoding patch: {why}"))
}

/// Parses the configuration of a server-side apply, and returns it with warnings for the client.
///
/// # Errors
/// 400 if it is not an object in YAML.
pub fn decode_configuration(body: &[u8], validation: FieldValidation) -> Result<(Value, Vec<String>), Status> {
    // Most clients send JSON, whose parser is faster.
    let (configuration, duplicates) = match schema::strict_parse(body, MAX_BODY_BYTES) {
        Ok((configuration, duplicates)) if duplicates.is_empty() => (configuration, None),
        Ok(_) | Err(_) => yaml::parse(body, MAX_BODY_BYTES)
            .map_err(|error| Status::bad_request(format!("error decoding YAML: {}", Status::from(error).message)))?,
    };
    if !configuration.is_object() {
        return Err(Status::bad_request("error decoding YAML: the configuration is not an object"));
    }
    match (validation, duplicates) {
        (FieldValidation::Strict, Some(why)) => Err(Status::bad_request(format!("error strict decoding YAML: {why}"))),
        (FieldValidation::Warn, Some(why)) => Ok((configuration, vec![why])),
        (FieldValidation::Ignore, _) | (_, None) => Ok((configuration, Vec::new())),
    }
}

/// Returns status 413 with upstream's message.
pub fn too_large() -> Status {
    Status::new(413, "RequestEntityTooLarge", format!("Request entity is too large: limit is {MAX_BODY_BYTES}"))
}

/// The body of a request to forward, which is still arriving.
pub type Upload = UnsyncBoxBody<Bytes, hyper::Error>;
