//! The JSON parser and serializer of each Kubernetes type, compiled once for the whole program.
//!
//! serde's code is generic. It is compiled again for each kind of input or output (bytes, text, `Value`, `&Value`) in
//! each crate that uses it, and one copy for `Pod` takes many seconds. The methods here are not generic, and a
//! [`Value`] is converted via text. Use them instead of the functions of `serde_json`, and instead of `json!`, for any
//! large type. A struct that derives `Deserialize` reads such a type with [`field`].
//!
//! **Invariant:** the program has one parser and one serializer of `PodSpec` (`pod_spec_has_one_codec`).

use crate::{Object, apps, authentication, authorization, autoscaling, core, meta, policy, rbac, with_every_kind};
use serde::de::{Deserialize, Deserializer, Error as _};
use serde_json::{Error, Value};
use std::collections::BTreeMap;

/// Initial size of a buffer, which is enough for most objects.
const BUFFER_BYTES: usize = 2048;

/// A type that is parsed from JSON.
pub trait Decode: Sized {
    /// Parses JSON text.
    ///
    /// # Errors
    /// The text is not JSON, or does not fit the type.
    fn from_json(json: &[u8]) -> Result<Self, Error>;

    /// Converts a JSON value.
    ///
    /// # Errors
    /// The value does not fit the type. The message names no line or column.
    fn from_value(value: &Value) -> Result<Self, Error> {
        Self::from_json(&value.to_json()).map_err(without_position)
    }
}

/// A type that is written as JSON.
pub trait Encode {
    /// Serializes the value as JSON bytes.
    fn to_json(&self) -> Vec<u8>;

    /// Serializes the value as a JSON string.
    fn to_json_string(&self) -> String {
        String::from_utf8(self.to_json()).expect("JSON is UTF-8")
    }

    /// Converts the value to a JSON value.
    fn to_value(&self) -> Value {
        Value::from_json(&self.to_json()).expect("objects are nested no deeper than the parser that read them allows")
    }
}

/// An object of a kind in [`with_every_kind`].
pub trait Document: Object + Decode + Encode {
    /// Appends the object as JSON that begins with type and metadata, and omits the field named `without`.
    fn write_document(&self, without: &str, out: &mut Vec<u8>);
}

/// Deserializes a field with the one parser of its type: `#[serde(deserialize_with = "api::codec::field")]`.
///
/// # Errors
/// The field does not fit its type.
pub fn field<'de, D: Deserializer<'de>, T: Decode>(deserializer: D) -> Result<T, D::Error> {
    T::from_value(&Value::deserialize(deserializer)?).map_err(D::Error::custom)
}

/// Removes line and column from an error. They refer to text that the user has never seen.
fn without_position(error: Error) -> Error {
    let (message, position) = (error.to_string(), format!(" at line {} column {}", error.line(), error.column()));
    Error::custom(message.strip_suffix(&position).unwrap_or(&message))
}

macro_rules! codecs {
    ($($type:ty),* $(,)?) => {$(
        impl Decode for $type {
            #[inline(never)]
            fn from_json(json: &[u8]) -> Result<Self, Error> {
                crate::tally::parsed(json);
                // Validates UTF-8 once, where `from_slice` would do so for each string.
                serde_json::from_str(str::from_utf8(json).map_err(Error::custom)?)
            }
        }

        impl Encode for $type {
            #[inline(never)]
            fn to_json(&self) -> Vec<u8> {
                let mut json = Vec::with_capacity(BUFFER_BYTES);
                serde_json::to_writer(&mut json, self).expect("all maps of the API have strings as keys");
                crate::tally::encoded(&json);
                json
            }
        }
    )*};
}

macro_rules! documents {
    ([$($kind:ty),*]) => {$(
        codecs!($kind);

        impl Document for $kind {
            #[inline(never)]
            fn write_document(&self, without: &str, out: &mut Vec<u8>) {
                let start = out.len();
                crate::document::write(self, without, out).expect("an object is a struct");
                crate::tally::encoded(&out[start..]);
            }
        }
    )*};
}

with_every_kind!(documents);
documents!([crate::PartialObjectMetadata]);

// Kinds that no informer watches.
codecs! {
    authentication::v1::SelfSubjectReview,
    authentication::v1::TokenRequest,
    authentication::v1::TokenReview,
    authorization::v1::LocalSubjectAccessReview,
    authorization::v1::SelfSubjectAccessReview,
    authorization::v1::SelfSubjectRulesReview,
    authorization::v1::SubjectAccessReview,
    autoscaling::v1::Scale,
    core::v1::Binding,
    core::v1::LimitRange,
    meta::v1::Status,
    rbac::v1::Role,
    rbac::v1::RoleBinding,
}

// Parts of objects. They share the code of the kinds that contain them.
codecs! {
    apps::v1::DeploymentSpec,
    core::v1::Container,
    core::v1::EphemeralContainer,
    core::v1::NamespaceSpec,
    core::v1::NodeSelector,
    core::v1::PersistentVolumeSpec,
    core::v1::PodSpec,
    core::v1::PodTemplateSpec,
    core::v1::ServiceSpec,
    crate::IntOrString,
    meta::v1::LabelSelector,
    meta::v1::ListMeta,
    meta::v1::ObjectMeta,
    policy::v1::PodDisruptionBudgetSpec,
    BTreeMap<String, String>,
    Value,
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::ObjectMeta;
    use serde_json::json;

    #[test]
    fn values_and_errors_are_those_of_serde_json() {
        let values = [
            json!({"name": "a\n\"é", "generation": i64::MAX, "labels": {"a": ""}, "uid": null, "unknown": [1]}),
            json!({"creationTimestamp": "2024-01-01T00:00:00Z", "managedFields": [{"fieldsV1": {"f:a": {}}}]}),
            json!({"creationTimestamp": "noon"}),
            json!({"generation": "1 at line 1 column 2"}),
            json!({"generation": 1.5}),
            json!({"generation": u64::MAX}),
            json!({"labels": {"a": null}}),
            json!({"labels": []}),
            json!({"finalizers": {}}),
            json!({"ownerReferences": [[]]}),
            json!(null),
        ];
        for value in values {
            let direct = ObjectMeta::deserialize(&value).map(|metadata| json!(metadata));
            let through_text = ObjectMeta::from_value(&value).map(|metadata| metadata.to_value());
            assert_eq!(through_text.map_err(|it| it.to_string()), direct.map_err(|it| it.to_string()));
        }
    }

    #[test]
    fn invalid_utf8_is_an_error() {
        assert!(ObjectMeta::from_json(b"{\"name\":\"\xff\"}").is_err());
    }
}
