//! Observations of the clients that read and watch the API, and the names of the objects shared by conditional writers.

use crate::ListPage;
use faults::Ns;
use serde::{Deserialize, Serialize};

/// Namespace of the ConfigMaps that conditional writers share.
pub const COUNTERS: &str = "counters";

/// Annotation with the `resourceVersion` on which the last conditional update depended.
pub const BASED_ON: &str = "example.com/based-on";

/// Prefix of the annotations that patches add without a condition. No write removes one.
pub const STAMP: &str = "example.com/stamp-";

/// The objects that a request is about.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Selection {
    /// Registry prefix of the collection, such as `/registry/core/pods/`.
    pub prefix: String,
    pub filter: ObjectFilter,
}

/// A label selector or a field selector.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ObjectFilter {
    All,
    /// A key and its value.
    Label(String, String),
    Name(String),
    /// The node of a pod; empty for unbound pods.
    Node(String),
    /// The phase of a pod.
    Phase(String),
}

/// The response to a get or a list, or the initial events of a watch.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiRead {
    pub selection: Selection,
    pub freshness: Freshness,
    /// The revision is 0 for a get, whose response has none.
    pub found: ListPage,
}

/// The oldest state that a read may return.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// The state at the time when the request was sent.
    Current(Ns),
    NotOlderThan(i64),
    Exact(i64),
}

/// A watch of the API, on one connection.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiWatch {
    pub selection: Selection,
    /// The revision after which it began.
    pub after: i64,
    pub events: Vec<ApiEvent>,
    /// The bookmarks among the events, if the client read them as soon as they arrived.
    #[serde(default)]
    pub bookmarks: Vec<Bookmark>,
}

/// The arrival of a bookmark.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Bookmark {
    pub revision: i64,
    /// Time at which its watch began.
    pub opened_ns: Ns,
    pub at_ns: Ns,
}

/// An event of an [`ApiWatch`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ApiEvent {
    pub change: ApiChange,
    /// `namespace/name` of the object.
    pub name: String,
    pub revision: i64,
}

/// The type of an [`ApiEvent`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "UPPERCASE")]
pub enum ApiChange {
    Added,
    Modified,
    Deleted,
    Bookmark,
}
