//! Values during evaluation. They borrow from the bound JSON, and cloning one never copies its content.

mod collections;
mod compare;

use api::go::url::Url;
use std::cmp::Ordering;
use std::net::IpAddr;
use std::sync::Arc;

pub(crate) use collections::{Entries, List, Map, view};
pub(crate) use compare::{compare, concatenate, equal};

use crate::access::{AccessTarget, Decision};
use crate::library::time::Moment;
use crate::library::{Amount, NamedFormat};
use crate::meter::Outcome;
use crate::program::EvalError;
use crate::types::{Opaque, Type};

/// Maximum nesting of values that an expression builds. Comparing and dropping them recurses.
const MAX_DEPTH: u8 = 64;

#[derive(Clone, Debug)]
pub(crate) enum Value<'a> {
    Null,
    Bool(bool),
    Int(i64),
    Uint(u64),
    Double(f64),
    String(Text<'a>),
    Bytes(Arc<[u8]>),
    Timestamp(Moment),
    /// Nanoseconds.
    Duration(i64),
    List(List<'a>),
    Map(Map<'a>),
    Optional(Option<Arc<Value<'a>>>),
    Type(Arc<Type>),
    Foreign(Arc<Foreign>),
}

/// A value of one of Kubernetes' libraries.
#[derive(Debug, PartialEq)]
pub(crate) enum Foreign {
    Url(Url),
    Quantity(Amount),
    Ip(IpAddr),
    Cidr(ipnet::IpNet),
    Format(&'static NamedFormat),
    /// A version without its build metadata, which no function shows and comparisons ignore.
    Semver(semver::Version),
    /// The authorizer, for a service account or for the request's user.
    Authorizer(Option<(String, String)>),
    GroupCheck(Option<(String, String)>, String),
    Check(Option<(String, String)>, AccessTarget),
    Decision(Decision),
}

#[derive(Clone, Debug)]
pub(crate) enum Text<'a> {
    Borrowed(&'a str),
    Shared(Arc<str>),
}

impl<'a> Value<'a> {
    pub(crate) fn text(text: &str) -> Self {
        Self::String(Text::Shared(text.into()))
    }

    pub(crate) fn optional(value: Option<Value<'a>>) -> Outcome<Self> {
        depth_around(value.iter())?;
        Ok(Self::Optional(value.map(Arc::new)))
    }

    pub(crate) fn as_text(&self) -> Option<&str> {
        if let Self::String(text) = self { Some(text.as_str()) } else { None }
    }

    pub(crate) fn as_int(&self) -> Option<i64> {
        if let Self::Int(number) = self { Some(*number) } else { None }
    }

    /// Returns the value's type, with `dyn` for the elements of containers.
    pub(crate) fn shallow_type(&self) -> Type {
        match self {
            Self::Null => Type::Null,
            Self::Bool(_) => Type::Bool,
            Self::Int(_) => Type::Int,
            Self::Uint(_) => Type::Uint,
            Self::Double(_) => Type::Double,
            Self::String(_) => Type::String,
            Self::Bytes(_) => Type::Bytes,
            Self::Timestamp(..) => Type::Timestamp,
            Self::Duration(_) => Type::Duration,
            Self::List(_) => Type::list(Type::Dyn),
            Self::Map(_) => Type::map(Type::Dyn, Type::Dyn),
            Self::Optional(_) => Type::optional(Type::Dyn),
            Self::Type(_) => Type::Meta(Arc::new(Type::Dyn)),
            Self::Foreign(foreign) => Type::Opaque(match **foreign {
                Foreign::Url(_) => Opaque::Url,
                Foreign::Quantity(_) => Opaque::Quantity,
                Foreign::Ip(_) => Opaque::Ip,
                Foreign::Cidr(..) => Opaque::Cidr,
                Foreign::Format(_) => Opaque::Format,
                Foreign::Semver(_) => Opaque::Semver,
                Foreign::Authorizer(_) => Opaque::Authorizer,
                Foreign::GroupCheck(..) => Opaque::GroupCheck,
                Foreign::Check(_, AccessTarget::Path(_)) => Opaque::PathCheck,
                Foreign::Check(_, AccessTarget::Resource(_)) => Opaque::ResourceCheck,
                Foreign::Decision(_) => Opaque::Decision,
            }),
        }
    }

    pub(crate) fn type_name(&self) -> String {
        self.shallow_type().runtime_name().to_owned()
    }

    /// Returns the size by which costs are counted. For strings and containers it is that of CEL's `size`.
    pub(crate) fn size(&self) -> u64 {
        match self {
            Self::String(text) => text.as_str().chars().count() as u64,
            Self::Bytes(bytes) => bytes.len() as u64,
            Self::List(list) => list.len() as u64,
            Self::Map(map) => map.len() as u64,
            Self::Optional(Some(inner)) => inner.size(),
            Self::Foreign(foreign) => match **foreign {
                Foreign::Ip(address) => {
                    if address.is_ipv4() {
                        4
                    } else {
                        16
                    }
                }
                Foreign::Cidr(network) => network.prefix_len().div_ceil(8).into(),
                _ => 1,
            },
            _ => 1,
        }
    }

    /// Returns the length of the text or bytes in this value. Those of a container's elements do not count.
    pub(crate) fn bytes(&self) -> usize {
        match self {
            Self::String(text) => text.as_str().len(),
            Self::Bytes(bytes) => bytes.len(),
            Self::Optional(Some(inner)) => inner.bytes(),
            Self::Foreign(foreign) => foreign.bytes(),
            _ => 0,
        }
    }

    fn depth(&self) -> u8 {
        match self {
            Self::List(List::Built { depth, .. }) | Self::Map(Map::Built { depth, .. }) => *depth,
            Self::Optional(Some(inner)) => inner.depth() + 1,
            _ => 0,
        }
    }
}

/// Returns the depth of a container of `elements`.
fn depth_around<'v, 'a: 'v>(elements: impl Iterator<Item = &'v Value<'a>>) -> Outcome<u8> {
    let depth = elements.map(Value::depth).max().unwrap_or(0) + 1;
    if depth > MAX_DEPTH { Err(format!("values nest more than {MAX_DEPTH} levels deep").into()) } else { Ok(depth) }
}

impl Foreign {
    /// Returns the approximate size of the text that the value holds.
    fn bytes(&self) -> usize {
        match self {
            Self::Url(url) => url.bytes(),
            Self::Semver(version) => version.pre.len(),
            Self::GroupCheck(_, text) | Self::Check(_, AccessTarget::Path(text)) => text.len(),
            Self::Check(_, AccessTarget::Resource(check)) => {
                let names = [&check.group, &check.resource, &check.subresource, &check.namespace, &check.name];
                names.into_iter().chain([&check.field_selector, &check.label_selector]).map(String::len).sum()
            }
            Self::Quantity(_)
            | Self::Ip(_)
            | Self::Cidr(..)
            | Self::Format(_)
            | Self::Authorizer(_)
            | Self::Decision(_) => 0,
        }
    }
}

pub(crate) fn no_overload() -> EvalError {
    EvalError::NoOverload("no such overload".into())
}

impl From<bool> for Value<'_> {
    fn from(value: bool) -> Self {
        Self::Bool(value)
    }
}

impl From<i64> for Value<'_> {
    fn from(value: i64) -> Self {
        Self::Int(value)
    }
}

impl From<String> for Value<'_> {
    fn from(value: String) -> Self {
        Self::text(&value)
    }
}

impl From<Foreign> for Value<'_> {
    fn from(value: Foreign) -> Self {
        Self::Foreign(Arc::new(value))
    }
}

impl Text<'_> {
    pub(crate) fn as_str(&self) -> &str {
        match self {
            Self::Borrowed(text) => text,
            Self::Shared(text) => text,
        }
    }
}

impl Ord for Text<'_> {
    fn cmp(&self, other: &Self) -> Ordering {
        self.as_str().cmp(other.as_str())
    }
}

impl PartialOrd for Text<'_> {
    fn partial_cmp(&self, other: &Self) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for Text<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.as_str() == other.as_str()
    }
}

impl Eq for Text<'_> {}
