//! Describes how each part of an object is merged, for built-in and custom kinds alike.

use crate::json::{self, Form};
use api::schema::{Emit, Field, Kind, ListType, Type};
use serde_json::Value;
use std::collections::BTreeMap;
use std::sync::Arc;

const OBJECT_META: &str = "io.k8s.apimachinery.pkg.apis.meta.v1.ObjectMeta";

/// The merge schema of a kind. Cheap to clone.
#[derive(Clone, Debug)]
pub struct Schema(Root);

#[derive(Clone, Debug)]
enum Root {
    BuiltIn(&'static Type),
    Custom(Arc<Custom>),
}

impl Schema {
    /// Returns the schema of a built-in kind, without allocating.
    pub fn built_in(ty: &'static Type) -> Self {
        Self(Root::BuiltIn(ty))
    }

    /// Builds the schema of a custom kind from its `openAPIV3Schema`. For `Null`, all fields but the metadata are
    /// deduced.
    pub fn custom(open_api: &Value) -> Self {
        Self(Root::Custom(Arc::new(Custom::new(open_api, false, 0))))
    }

    pub(crate) fn root(&self) -> Node<'_> {
        match &self.0 {
            Root::BuiltIn(ty) => Node::BuiltIn(&ty.kind, None),
            Root::Custom(custom) => custom.node(),
        }
    }

    pub(crate) fn is_custom(&self) -> bool {
        matches!(self.0, Root::Custom(_))
    }

    /// Returns the object that a create is compared with. For a built-in kind this is Go's zero value, whose nested
    /// structs exist already, so that their creator does not own them.
    pub(crate) fn empty_object(&self) -> Vec<u8> {
        let mut out = Vec::with_capacity(256);
        match &self.0 {
            Root::BuiltIn(ty) => write_zero(&ty.kind, &mut out),
            Root::Custom(_) => out.extend_from_slice(b"{}"),
        }
        out
    }
}

/// Appends the zero value of a kind. The recursion ends because a Go struct can contain itself only through a pointer.
fn write_zero(kind: &Kind, out: &mut Vec<u8>) {
    let text: &[u8] = match kind {
        Kind::String => b"\"\"",
        Kind::Int32 | Kind::Int64 | Kind::Double | Kind::IntOrString => b"0",
        Kind::Bool => b"false",
        Kind::Quantity => b"\"0\"",
        Kind::Duration => b"\"0s\"",
        Kind::Bytes | Kind::Time | Kind::MicroTime | Kind::Raw | Kind::FieldsV1 | Kind::List(_) | Kind::Map(_) => {
            b"null"
        }
        Kind::Object(id) => {
            out.push(b'{');
            let written = id.get().fields.iter().filter(|field| matches!(field.emit, Emit::Always | Emit::Nullable));
            for (index, field) in written.enumerate() {
                if index > 0 {
                    out.push(b',');
                }
                json::write_string(field.name, out);
                out.push(b':');
                if field.emit == Emit::Always { write_zero(&field.kind, out) } else { out.extend_from_slice(b"null") }
            }
            b"}"
        }
    };
    out.extend_from_slice(text);
}

/// The schema of one value.
#[derive(Clone, Copy)]
pub enum Node<'a> {
    /// A value of a built-in type, and the field that holds it.
    BuiltIn(&'static Kind, Option<&'static Field>),
    Custom(&'a Structure),
    Scalar(Scalar),
    /// Any value. Maps are merged by key, and lists are atomic.
    Deduced,
}

/// The merge strategy of one value, given its schema and its form.
#[derive(Clone, Copy)]
pub enum Shape<'a> {
    Scalar(Scalar),
    List(List<'a>),
    Map(Map<'a>),
}

/// The type of a value without parts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scalar {
    String,
    Number,
    Boolean,
    Any,
}

impl<'a> Node<'a> {
    /// Returns the shape of a value. Its form matters only where the schema allows several.
    pub fn shape(self, form: Form) -> Shape<'a> {
        match self {
            Self::BuiltIn(kind, field) => built_in_shape(kind, field, form),
            Self::Custom(structure) => structure.shape(form),
            Self::Scalar(scalar) => Shape::Scalar(scalar),
            Self::Deduced => untyped_shape(form, false),
        }
    }
}

fn untyped_shape(form: Form, atomic: bool) -> Shape<'static> {
    match form {
        Form::Scalar => Shape::Scalar(Scalar::Any),
        Form::List => Shape::List(List { atomic: true, item: Node::Deduced, keys: Keys::BuiltIn(&[]) }),
        Form::Map | Form::Null => Shape::Map(Map { atomic, fields: Fields::BuiltIn(None), other: Some(Node::Deduced) }),
    }
}

fn built_in_shape(kind: &'static Kind, field: Option<&'static Field>, form: Form) -> Shape<'static> {
    let atomic = field.is_some_and(|field| field.atomic);
    match kind {
        Kind::String | Kind::Bytes | Kind::Duration => Shape::Scalar(Scalar::String),
        Kind::Int32 | Kind::Int64 | Kind::Double => Shape::Scalar(Scalar::Number),
        Kind::Bool => Shape::Scalar(Scalar::Boolean),
        Kind::Quantity | Kind::Time | Kind::MicroTime => Shape::Scalar(Scalar::Any),
        Kind::IntOrString | Kind::FieldsV1 => untyped_shape(form, false),
        Kind::Raw => untyped_shape(form, true),
        // Every list with a patch merge key also has a list type, which takes precedence.
        Kind::List(item) => Shape::List(List {
            atomic: field.is_none_or(|field| field.list_type == ListType::Atomic),
            item: Node::BuiltIn(item, None),
            keys: Keys::BuiltIn(field.map_or(&[], |field| &field.list_map_keys)),
        }),
        Kind::Map(value) => {
            Shape::Map(Map { atomic, fields: Fields::BuiltIn(None), other: Some(Node::BuiltIn(value, None)) })
        }
        Kind::Object(id) => {
            let ty = id.get();
            if !matches!(ty.kind, Kind::Object(_)) {
                return built_in_shape(&ty.kind, None, form);
            }
            // A PersistentVolume's claimRef is the only field that makes an atomic type granular again.
            let atomic = atomic || (ty.atomic && field.is_none_or(|field| field.name != "claimRef"));
            let other = (ty.keeps_unknown || ty.fields.is_empty()).then_some(Node::Deduced);
            Shape::Map(Map { atomic, fields: Fields::BuiltIn(Some(ty)), other })
        }
    }
}

/// The schema of a struct or a map.
#[derive(Clone, Copy)]
pub struct Map<'a> {
    pub atomic: bool,
    fields: Fields<'a>,
    /// The schema of members that are not declared, if there may be any.
    pub other: Option<Node<'a>>,
}

#[derive(Clone, Copy)]
enum Fields<'a> {
    BuiltIn(Option<&'static Type>),
    Custom(&'a BTreeMap<String, Property>),
}

impl<'a> Map<'a> {
    /// Returns the schema and the default of a field that is declared by name.
    pub fn declared(&self, name: &str) -> Option<(Node<'a>, Option<&'a Value>)> {
        match self.fields {
            Fields::BuiltIn(ty) => {
                let field = ty?.field(name)?;
                Some((Node::BuiltIn(&field.kind, Some(field)), field.default.as_ref()))
            }
            Fields::Custom(properties) => {
                properties.get(name).map(|property| (property.schema.node(), property.default.as_ref()))
            }
        }
    }

    /// Returns the schema of a member, which is deduced if the member is not allowed.
    pub fn member(&self, name: &str) -> Node<'a> {
        self.declared(name).map(|(node, _)| node).or(self.other).unwrap_or(Node::Deduced)
    }
}

/// The schema of a list. One that is not atomic and has no keys is a set.
#[derive(Clone, Copy)]
pub struct List<'a> {
    pub atomic: bool,
    pub item: Node<'a>,
    keys: Keys<'a>,
}

#[derive(Clone, Copy)]
enum Keys<'a> {
    BuiltIn(&'static [&'static str]),
    Custom(&'a [String]),
}

impl<'a> List<'a> {
    /// Returns the fields that identify an item, in the order of the schema.
    pub fn keys(&self) -> Vec<&'a str> {
        match self.keys {
            Keys::BuiltIn(names) => names.to_vec(),
            Keys::Custom(names) => names.iter().map(String::as_str).collect(),
        }
    }

    /// Returns the default of a field of the items.
    pub fn default_of(&self, name: &str) -> Option<&'a Value> {
        let Shape::Map(item) = self.item.shape(Form::Map) else { return None };
        item.declared(name)?.1
    }
}

/// A node of a custom kind's schema.
#[derive(Debug)]
enum Custom {
    Leaf(Scalar),
    BuiltIn(&'static Type),
    Deduced,
    Structure(Box<Structure>),
}

#[derive(Debug)]
struct Property {
    schema: Custom,
    default: Option<Value>,
}

/// A node of a custom kind's schema that can hold other values.
#[derive(Debug)]
pub struct Structure {
    /// The only form that the value may have, if it has a type.
    form: Option<Form>,
    atomic_map: bool,
    properties: BTreeMap<String, Property>,
    other: Option<Custom>,
    atomic_list: bool,
    keys: Vec<String>,
    item: Custom,
}

impl Custom {
    /// Converts an OpenAPI schema. `preserving` is true below a node that preserves unknown fields.
    fn new(open_api: &Value, preserving: bool, depth: usize) -> Self {
        let form = match open_api["type"].as_str() {
            _ if depth > json::MAX_DEPTH => return Self::Deduced,
            Some("object") => Some(Form::Map),
            Some("array") => Some(Form::List),
            Some("integer" | "number") => return Self::Leaf(Scalar::Number),
            Some("boolean") => return Self::Leaf(Scalar::Boolean),
            Some("string") if matches!(open_api["format"].as_str(), None | Some("" | "byte")) => {
                return Self::Leaf(Scalar::String);
            }
            Some("") | None => None,
            Some(_) => return Self::Leaf(Scalar::Any),
        };
        let preserving = preserving || open_api.is_null() || open_api["x-kubernetes-preserve-unknown-fields"] == true;
        let below = |schema: &Value| Self::new(schema, preserving, depth + 1);
        let mut properties = BTreeMap::new();
        for (name, schema) in open_api["properties"].as_object().into_iter().flatten() {
            let default = schema.get("default").filter(|default| !default.is_null()).cloned();
            properties.insert(name.clone(), Property { schema: below(schema), default });
        }
        if depth == 0 || open_api["x-kubernetes-embedded-resource"] == true {
            let metadata = api::schema::find(OBJECT_META).map_or(Self::Deduced, Self::BuiltIn);
            let string = || Self::Leaf(Scalar::String);
            for (name, schema) in [("apiVersion", string()), ("kind", string()), ("metadata", metadata)] {
                properties.insert(name.to_owned(), Property { schema, default: None });
            }
        }
        let other = match &open_api["additionalProperties"] {
            schema @ Value::Object(_) => Some(below(schema)),
            Value::Bool(allowed) => allowed.then_some(Self::Deduced),
            _ => (preserving || properties.is_empty()).then_some(Self::Deduced),
        };
        let list_type = open_api["x-kubernetes-list-type"].as_str();
        let keys = open_api["x-kubernetes-list-map-keys"].as_array().filter(|_| list_type == Some("map"));
        Self::Structure(Box::new(Structure {
            form,
            atomic_map: open_api["x-kubernetes-map-type"] == "atomic",
            properties,
            other,
            atomic_list: !matches!(list_type, Some("map" | "set")),
            keys: keys.into_iter().flatten().filter_map(Value::as_str).map(str::to_owned).collect(),
            item: open_api.get("items").map_or(Self::Deduced, below),
        }))
    }

    fn node(&self) -> Node<'_> {
        match self {
            Self::Leaf(scalar) => Node::Scalar(*scalar),
            Self::BuiltIn(ty) => Node::BuiltIn(&ty.kind, None),
            Self::Deduced => Node::Deduced,
            Self::Structure(structure) => Node::Custom(structure),
        }
    }
}

impl Structure {
    fn shape(&self, form: Form) -> Shape<'_> {
        match self.form.unwrap_or(form) {
            Form::Scalar => Shape::Scalar(Scalar::Any),
            Form::List => {
                Shape::List(List { atomic: self.atomic_list, item: self.item.node(), keys: Keys::Custom(&self.keys) })
            }
            Form::Map | Form::Null => Shape::Map(Map {
                atomic: self.atomic_map,
                fields: Fields::Custom(&self.properties),
                other: self.other.as_ref().map(Custom::node),
            }),
        }
    }
}
