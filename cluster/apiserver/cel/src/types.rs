//! CEL's static types, and their names in messages.

use std::fmt;
use std::sync::{Arc, LazyLock};

use crate::shape::Object;

/// The type of an expression. It prints as the type checker's messages name it: `list(string)`.
#[derive(Clone, Debug, PartialEq)]
pub enum Type {
    Dyn,
    Null,
    Bool,
    Int,
    Uint,
    Double,
    String,
    Bytes,
    Timestamp,
    Duration,
    List(Arc<Type>),
    Map(Arc<Type>, Arc<Type>),
    Optional(Arc<Type>),
    Object(Arc<Object>),
    Opaque(Opaque),
    /// The type of a type, such as that of the identifier `int`.
    Meta(Arc<Type>),
    /// A type that the checker has yet to infer. No program has it as its result.
    Parameter(usize),
    /// The type of an expression for which an error has been reported. No program has it as its result.
    Error,
}

/// The types of Kubernetes' libraries, which only their functions can inspect.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Opaque {
    Url,
    Quantity,
    Ip,
    Cidr,
    Format,
    Semver,
    Authorizer,
    PathCheck,
    GroupCheck,
    ResourceCheck,
    Decision,
}

impl Opaque {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Url => "kubernetes.URL",
            Self::Quantity => "kubernetes.Quantity",
            Self::Ip => "net.IP",
            Self::Cidr => "net.CIDR",
            Self::Format => "kubernetes.NamedFormat",
            Self::Semver => "kubernetes.Semver",
            Self::Authorizer => "kubernetes.authorization.Authorizer",
            Self::PathCheck => "kubernetes.authorization.PathCheck",
            Self::GroupCheck => "kubernetes.authorization.GroupCheck",
            Self::ResourceCheck => "kubernetes.authorization.ResourceCheck",
            Self::Decision => "kubernetes.authorization.Decision",
        }
    }
}

impl Type {
    pub(crate) fn list(item: Type) -> Self {
        Self::List(Arc::new(item))
    }

    pub(crate) fn map(key: Type, value: Type) -> Self {
        Self::Map(Arc::new(key), Arc::new(value))
    }

    pub(crate) fn optional(inner: Type) -> Self {
        Self::Optional(Arc::new(inner))
    }

    /// Returns the type inside an optional and true, or this type and false.
    pub(crate) fn without_optional(&self) -> (&Type, bool) {
        if let Self::Optional(inner) = self { (inner, true) } else { (self, false) }
    }

    /// Returns the name that values of this type have during evaluation, which leaves out parameters.
    pub(crate) fn runtime_name(&self) -> &str {
        match self {
            Self::Dyn | Self::Parameter(_) | Self::Error => "dyn",
            Self::Null => "null_type",
            Self::Bool => "bool",
            Self::Int => "int",
            Self::Uint => "uint",
            Self::Double => "double",
            Self::String => "string",
            Self::Bytes => "bytes",
            Self::Timestamp => "google.protobuf.Timestamp",
            Self::Duration => "google.protobuf.Duration",
            Self::List(_) => "list",
            Self::Map(..) => "map",
            Self::Optional(_) => "optional_type",
            Self::Object(_) => "object",
            Self::Opaque(opaque) => opaque.name(),
            Self::Meta(_) => "type",
        }
    }

    /// Returns the type that the identifier `name` denotes.
    pub(crate) fn named(name: &str) -> Option<Type> {
        static NAMED: LazyLock<Vec<Type>> = LazyLock::new(|| {
            use Type::{Bool, Bytes, Double, Duration, Dyn, Int, Meta, Null, String, Timestamp, Uint};
            let mut named =
                vec![Null, Bool, Int, Uint, Double, String, Bytes, Timestamp, Duration, Meta(Arc::new(Dyn))];
            named.extend([Type::list(Dyn), Type::map(Dyn, Dyn), Type::optional(Dyn)]);
            named.extend([Opaque::Ip, Opaque::Cidr].map(Type::Opaque));
            named
        });
        NAMED.iter().find(|ty| ty.runtime_name() == name).cloned()
    }
}

impl fmt::Display for Type {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Null => f.write_str("null"),
            Self::Timestamp => f.write_str("timestamp"),
            Self::Duration => f.write_str("duration"),
            Self::Error => f.write_str("!error!"),
            Self::Object(object) => f.write_str(&object.name),
            Self::List(item) => write!(f, "list({item})"),
            Self::Map(key, value) => write!(f, "map({key}, {value})"),
            Self::Optional(inner) => write!(f, "optional_type({inner})"),
            Self::Meta(inner) => write!(f, "type({inner})"),
            simple => f.write_str(simple.runtime_name()),
        }
    }
}
