//! The type table of the API: the fields of each type, and how they are merged, defaulted and encoded.
//!
//! ```text
//! bytes ──strict_parse──▶ Value, duplicate fields ──decode──▶ Value as upstream would write it, unknown fields
//! ```
//!
//! The table is `facts/types.tsv`, which is read once; `facts/NOTICE` names its sources, and `facts/read_types.py`
//! creates it. Upstream decodes JSON into Go structs. [`decode`] has the same effect, driven by the table.

mod decode;
mod facts;
mod json;
mod plain;

pub(crate) use decode::write_time;
pub use decode::{DecodeError, Decoded, Mistake, decode, unknown_fields};
pub use facts::{find, find_or_custom};
pub(crate) use json::too_large;
pub use json::{MAX_DEPTH, MAX_VALUES, ParseError, depth, in_order_of_body, strict_parse};
pub use plain::decode_plain;

use crate::resource::Resource;
use crate::status::Status;
use serde_json::Value;

/// A type of the API.
#[derive(Debug, PartialEq)]
pub struct Type {
    /// Full name, such as `io.k8s.api.core.v1.Pod`.
    pub name: &'static str,
    /// An object with fields, or a special form such as a quantity or a time.
    pub kind: Kind,
    /// True if server-side apply replaces it as a whole.
    pub atomic: bool,
    /// Fields, sorted by name.
    pub fields: Vec<Field>,
    /// True if other fields are kept as they are: in objects of kinds that have no type.
    pub keeps_unknown: bool,
    pub since: Since,
}

impl Type {
    /// Returns a field by its name in JSON.
    pub fn field(&self, name: &str) -> Option<&Field> {
        let place = self.fields.binary_search_by(|field| field.name.cmp(name)).ok()?;
        self.fields.get(place)
    }

    /// Returns the last part of the name, such as `Pod`.
    pub fn short_name(&self) -> &'static str {
        self.name.rsplit('.').next().unwrap_or(self.name)
    }

    /// Returns the name in Go's messages, such as `v1.Pod`.
    pub fn go_name(&self) -> String {
        let mut parts = self.name.rsplit('.');
        let (name, version) = (parts.next().unwrap_or_default(), parts.next().unwrap_or_default());
        format!("{version}.{name}")
    }
}

/// The index of a type in the table. It never changes while the program runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct TypeId(u16);

impl TypeId {
    /// Returns the type.
    pub fn get(self) -> &'static Type {
        facts::get(self)
    }

    /// Returns the number of types, which is above every [`Self::index`].
    pub(crate) fn count() -> usize {
        facts::count()
    }

    pub(crate) fn index(self) -> usize {
        usize::from(self.0)
    }
}

/// A field of a type.
#[derive(Clone, Debug, PartialEq)]
pub struct Field {
    /// Name in JSON.
    pub name: &'static str,
    /// Kind of its value.
    pub kind: Kind,
    /// True if OpenAPI declares it as required.
    pub required: bool,
    /// How server-side apply merges its list.
    pub list_type: ListType,
    /// Fields that identify the elements of its list, for server-side apply.
    pub list_map_keys: Vec<&'static str>,
    /// True if server-side apply replaces its map as a whole.
    pub atomic: bool,
    /// Strategic merge patch: merges its list with that of the patch instead of replacing it.
    pub merge: bool,
    /// Strategic merge patch: keeps only the fields that `$retainKeys` names.
    pub retain_keys: bool,
    /// Strategic merge patch: replaces its object instead of merging it.
    pub replace: bool,
    /// Strategic merge patch: the field that identifies the elements of its list.
    pub merge_key: Option<&'static str>,
    /// The default in OpenAPI, which can differ from the server's defaulting.
    pub default: Option<Value>,
    /// The values in OpenAPI, which can differ from those that validation allows.
    pub enums: Vec<&'static str>,
    /// How it is written if it is absent or zero.
    pub emit: Emit,
    /// Its number in protobuf. A field of an inlined message has several, outermost first; none if protobuf lacks it.
    pub number: Vec<u32>,
    /// True if protobuf has its list in a message of its own.
    pub wrapped: bool,
    /// True if protobuf has it only in the envelope: `apiVersion` and `kind`.
    pub envelope: bool,
    /// Set if its value, or each value of its map, is a union in protobuf. The kind of such a value is [`Kind::Raw`].
    pub schema_or: Option<SchemaOr>,
    pub since: Since,
}

/// The first release of Kubernetes with which Seaworthy stores a type or a field.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Since {
    /// 1.35, the first that Seaworthy followed.
    Always,
    /// A later one, by its minor version.
    Minor(u8),
    /// None yet: its feature gate is off by default.
    Off,
}

/// The alternative to a schema in a field of a CustomResourceDefinition, such as `items` or `additionalProperties`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum SchemaOr {
    Bool,
    Schemas,
    Strings,
}

/// The kind of a value.
#[derive(Clone, Debug, PartialEq)]
pub enum Kind {
    String,
    /// Bytes, which JSON has in base64.
    Bytes,
    Int32,
    Int64,
    Bool,
    Double,
    /// An amount of a resource; see [`crate::quantity`].
    Quantity,
    /// A time in whole seconds.
    Time,
    /// A time in microseconds.
    MicroTime,
    /// A duration, as text.
    Duration,
    IntOrString,
    /// Any JSON.
    Raw,
    /// Any JSON: the managed fields of server-side apply.
    FieldsV1,
    /// An object with the fields of a type.
    Object(TypeId),
    List(Box<Kind>),
    /// A map with strings as keys.
    Map(Box<Kind>),
}

/// How server-side apply merges a list.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ListType {
    /// Replaced as a whole. Also the value for fields that are not lists.
    Atomic,
    /// A set of distinct values.
    Set,
    /// Objects that are identified by some of their fields.
    Map,
}

/// How a field is written if it is absent or zero: Go's `omitempty` and pointers.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Emit {
    /// Always written.
    Always,
    /// Omitted if zero or empty.
    OmitEmpty,
    /// Omitted if absent; zero is written.
    Pointer,
    /// Written as `null` if absent.
    Nullable,
}

/// Returns upstream's status for a body that is not an object of the resource's kind.
pub fn cannot_be_handled(resource: &Resource, why: &str) -> Status {
    let (kind, version) = (&resource.kind, &resource.version);
    Status::bad_request(format!("{kind} in version {version:?} cannot be handled as a {kind}: {why}"))
}

#[cfg(test)]
mod tests;
