//! Declarations of variables: a type, its maximum size, and how it is read from JSON.
//!
//! The constructors take the keywords of an OpenAPI schema and derive the rest as Kubernetes does: a size that the
//! schema does not bound is the maximum that fits into one request.

use std::collections::BTreeMap;
use std::sync::Arc;

use crate::types::{Opaque, Type};

/// Maximum size of a request to the API server, and so the bound of every size that a schema does not bound.
pub const REQUEST_MAX_BYTES: u64 = 3 * 1024 * 1024;

/// Maximum size of the content between a pair of quotes or brackets in a request.
const MAX_CONTENT_BYTES: u64 = REQUEST_MAX_BYTES - 2;

/// Words that CEL reserves. A property with such a name is selected as `__name__`.
pub(crate) const RESERVED: [&str; 21] = [
    "true",
    "false",
    "null",
    "in",
    "as",
    "break",
    "const",
    "continue",
    "else",
    "for",
    "function",
    "if",
    "import",
    "let",
    "loop",
    "package",
    "namespace",
    "return",
    "var",
    "void",
    "while",
];

/// The declaration of a value. Clones share their memory.
#[derive(Clone, Debug)]
pub struct Shape(Arc<Declared>);

#[derive(Debug)]
struct Declared {
    kind: Kind,
    ty: Type,
    max_size: u64,
    min_serialized_bytes: u64,
}

#[derive(Debug)]
pub(crate) enum Kind {
    /// A value that its type describes completely.
    Plain,
    IntOrString,
    Date,
    List(Shape, ListType),
    Map(Shape),
    Object(Arc<Object>),
    Optional(Shape),
}

/// The `x-kubernetes-list-type` of a list. Sets and maps are equal in any order, and `+` merges them.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ListType {
    Atomic,
    Set,
    /// A list of objects that are identified by these properties, named as in JSON.
    Map(Vec<String>),
}

/// A property of an object.
#[derive(Clone, Debug)]
pub struct Field {
    /// The name in JSON, not escaped.
    pub name: String,
    pub shape: Shape,
    /// True if every request must contain the property: it is required and has no default.
    pub required: bool,
}

impl Field {
    /// Declares a property that may be absent.
    pub fn new(name: &str, shape: Shape) -> Self {
        Self { name: name.to_owned(), shape, required: false }
    }
}

/// An object type. Two object types are the same if their names are.
#[derive(Debug)]
pub struct Object {
    pub(crate) name: String,
    /// By the name that expressions use.
    pub(crate) fields: BTreeMap<String, Field>,
    /// True if it may have any other field, of any type.
    pub(crate) is_open: bool,
}

impl PartialEq for Object {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl Shape {
    fn new(kind: Kind, ty: Type, max_size: u64, min_serialized_bytes: u64) -> Self {
        Self(Arc::new(Declared { kind, ty, max_size, min_serialized_bytes }))
    }

    /// Declares any JSON value (`dyn`). Objects are read as maps and integral numbers as `int`.
    pub fn any() -> Self {
        Self::of(Type::Dyn)
    }

    /// Declares a value of which only the type is known, such as the result of another program.
    pub fn of(ty: Type) -> Self {
        Self::new(Kind::Plain, ty, MAX_CONTENT_BYTES, 1)
    }

    /// Declares `x-kubernetes-int-or-string`, which has the type `dyn`.
    pub fn int_or_string(max_length: Option<u64>) -> Self {
        Self::new(Kind::IntOrString, Type::Dyn, string_bytes(max_length), 1)
    }

    /// Declares a `bool`.
    pub fn boolean() -> Self {
        Self::new(Kind::Plain, Type::Bool, 0, 4)
    }

    /// Declares an `int`.
    pub fn integer() -> Self {
        Self::new(Kind::Plain, Type::Int, 0, 1)
    }

    /// Declares a `double`. Integers in JSON are converted.
    pub fn number() -> Self {
        Self::new(Kind::Plain, Type::Double, 0, 1)
    }

    /// Declares a string with the schema's `maxLength`.
    pub fn string(max_length: Option<u64>) -> Self {
        Self::new(Kind::Plain, Type::String, string_bytes(max_length), 2)
    }

    /// Declares a string with an `enum` and no `maxLength`, by the length of its longest value.
    pub fn enumeration(longest_bytes: u64) -> Self {
        Self::new(Kind::Plain, Type::String, longest_bytes, 2)
    }

    /// Declares a string of the format `byte`, read as `bytes`.
    pub fn bytes(max_length: Option<u64>) -> Self {
        Self::new(Kind::Plain, Type::Bytes, max_length.unwrap_or(MAX_CONTENT_BYTES), 2)
    }

    /// Declares a string of the format `duration`, read as a duration.
    pub fn duration() -> Self {
        Self::new(Kind::Plain, Type::Duration, 32, 3)
    }

    /// Declares a string of the format `date`, read as a timestamp.
    pub fn date() -> Self {
        Self::new(Kind::Date, Type::Timestamp, 12, 12)
    }

    /// Declares a string of the format `date-time`, read as a timestamp.
    pub fn date_time() -> Self {
        Self::new(Kind::Plain, Type::Timestamp, 32, 21)
    }

    /// Declares a list with the schema's `maxItems`.
    pub fn list(item: Shape, max_items: Option<u64>, list_type: ListType) -> Self {
        let max_size = max_items.unwrap_or(MAX_CONTENT_BYTES / (item.min_serialized_bytes() + 1));
        let ty = Type::list(item.ty().clone());
        Self::new(Kind::List(item, list_type), ty, max_size, 2)
    }

    /// Declares a map from strings (`additionalProperties`) with the schema's `maxProperties`.
    pub fn map(value: Shape, max_properties: Option<u64>) -> Self {
        // An entry takes two quotes, a key of at least two characters, a colon and a comma.
        let max_size = max_properties.unwrap_or(MAX_CONTENT_BYTES / (value.min_serialized_bytes() + 6));
        let ty = Type::map(Type::String, value.ty().clone());
        Self::new(Kind::Map(value), ty, max_size, 2)
    }

    /// Declares an object. `name` identifies the type and appears in messages, so objects with different fields need
    /// different names. Fields whose names cannot be escaped are hidden from expressions.
    pub fn object(name: &str, fields: impl IntoIterator<Item = Field>) -> Self {
        let mut min_serialized_bytes = 2;
        let mut by_name = BTreeMap::new();
        for field in fields {
            if field.required {
                min_serialized_bytes += field.name.len() as u64 + field.shape.min_serialized_bytes() + 4;
            }
            if RESERVED.contains(&field.name.as_str()) {
                by_name.insert(field.name.clone(), field.clone());
            }
            if let Some(escaped) = escape(&field.name) {
                by_name.insert(escaped, field);
            }
        }
        Self::of_fields(name, by_name, min_serialized_bytes)
    }

    /// Declares an object whose fields are listed by the names that expressions use.
    pub(crate) fn of_fields(name: &str, fields: BTreeMap<String, Field>, min_serialized_bytes: u64) -> Self {
        let object = Arc::new(Object { name: name.to_owned(), fields, is_open: false });
        Self::new(Kind::Object(object.clone()), Type::Object(object), 0, min_serialized_bytes)
    }

    /// Declares `optional_type(T)`, as `oldSelf` is under `optionalOldSelf`. Bind it with
    /// [`crate::Bindings::optional`].
    pub fn optional(inner: Shape) -> Self {
        let (ty, max_size) = (Type::optional(inner.ty().clone()), inner.max_size());
        Self::new(Kind::Optional(inner), ty, max_size, 1)
    }

    /// Declares the type of the variable `authorizer`.
    pub fn authorizer() -> Self {
        Self::of(Type::Opaque(Opaque::Authorizer))
    }

    /// Declares the type of the variable `authorizer.requestResource`.
    pub fn resource_check() -> Self {
        Self::of(Type::Opaque(Opaque::ResourceCheck))
    }

    /// Returns the type that expressions see.
    pub fn ty(&self) -> &Type {
        &self.0.ty
    }

    /// Returns the maximum number of items of a list, entries of a map, or bytes of a string.
    pub fn max_size(&self) -> u64 {
        self.0.max_size
    }

    /// Returns the length of the shortest JSON text of this shape.
    pub fn min_serialized_bytes(&self) -> u64 {
        self.0.min_serialized_bytes
    }

    /// Returns how many values of this shape fit into one request. A rule's cost is multiplied by this number if the
    /// lists and maps around it have no bounds.
    pub fn max_cardinality(&self) -> u64 {
        REQUEST_MAX_BYTES / (self.min_serialized_bytes() + 1)
    }

    pub(crate) fn kind(&self) -> &Kind {
        &self.0.kind
    }

    /// Returns the shape of a list's items or a map's values.
    pub(crate) fn element(&self) -> Option<&Shape> {
        match self.kind() {
            Kind::List(element, _) | Kind::Map(element) => Some(element),
            Kind::Optional(inner) => inner.element(),
            Kind::Plain | Kind::IntOrString | Kind::Date | Kind::Object(_) => None,
        }
    }

    /// Returns the field that expressions select as `name`.
    pub(crate) fn field(&self, name: &str) -> Option<&Field> {
        match self.kind() {
            Kind::Object(object) => object.fields.get(name),
            Kind::Optional(inner) => inner.field(name),
            Kind::Plain | Kind::IntOrString | Kind::Date | Kind::List(..) | Kind::Map(_) => None,
        }
    }
}

/// `maxLength` counts characters, of up to four bytes each.
fn string_bytes(max_length: Option<u64>) -> u64 {
    max_length.map_or(MAX_CONTENT_BYTES, |length| length.saturating_mul(4))
}

/// Returns the identifier by which expressions select the property `name`, or `None` if they cannot.
pub fn escape(name: &str) -> Option<String> {
    if RESERVED.contains(&name) {
        return Some(format!("__{name}__"));
    }
    let allowed = |c: char| c.is_ascii_alphanumeric() || "_.-/".contains(c);
    if name.is_empty() || name.starts_with(|c: char| c.is_ascii_digit()) || !name.chars().all(allowed) {
        return None;
    }
    Some(
        name.replace("__", "__underscores__")
            .replace('.', "__dot__")
            .replace('-', "__dash__")
            .replace('/', "__slash__"),
    )
}
