//! Observations of the clients that extend the API: appliers, users of a custom kind, webhooks, and readers of long
//! lists. Also defines the names shared by these clients and their checkers.

use crate::{ApiRead, ApiWatch};
use faults::Ns;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// Namespace of the ConfigMap for which appliers compete, and of those that webhooks review.
pub const EXTENSIONS_NAMESPACE: &str = "extensions";

/// Name of the ConfigMap for which appliers compete.
pub const CONTESTED_MAP: &str = "contested";

/// The field managers that compete for the replicas of a ReplicaSet. Each sets the replicas to its own index in this
/// list: the first with an apply, the second through the `scale` subresource.
pub const SCALERS: [&str; 2] = ["helm", "autoscaler"];

/// The label by which webhooks select ConfigMaps.
pub const REVIEWED_LABEL: &str = "reviewed";

/// API group of the custom kinds of a trial.
pub const CUSTOM_GROUP: &str = "sea.example.com";

/// Store key prefix of the objects of the custom kind `Boat`.
pub const BOAT_KEYS: &str = "/registry/sea.example.com/boats/";

/// The annotation in which a writer stores a copy of the `Boat`'s length. Conversions do not change it.
pub const SENT_LENGTH: &str = "sent-length";

/// Returns the field path of a `Boat`'s length. `version` may be prefixed with the group.
pub fn length_path(version: &str) -> &'static [&'static str] {
    if version.ends_with("v1") { &["spec", "length"] } else { &["spec", "hull", "length"] }
}

/// The `data` of a ConfigMap.
pub type MapData = BTreeMap<String, String>;

/// The managers of each key in the `data` of a ConfigMap.
pub type MapOwners = BTreeMap<String, BTreeSet<String>>;

/// A request to or from the API, with its completion time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Exchange {
    pub at_ns: Ns,
    pub content: Exchanged,
}

/// The content of an [`Exchange`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Exchanged {
    /// A manager sent a write of [`CONTESTED_MAP`].
    Managed(ManagedWrite),
    /// The API returned the ReplicaSet for which [`SCALERS`] compete.
    Scaled {
        replicas: u64,
        /// The managers of `spec.replicas`.
        owners: BTreeSet<String>,
    },
    /// The API returned an object of the custom kind `Boat`.
    Boat {
        /// The version in the path of the request.
        version: String,
        /// The object as JSON.
        object: String,
    },
    /// An admission webhook allowed a ConfigMap with a valid response.
    Admitted {
        /// Path of the webhook's URL, which is unique to each version of the configuration.
        path: String,
        name: String,
        /// The data with the webhook's changes.
        data: MapData,
    },
    /// A client read a list page by page.
    Paged(PagedList),
    /// A client read objects, and asked for their current state or for one that is not older than a revision.
    Read(ApiRead),
    /// A client's watch ended.
    Watched(ApiWatch),
    /// A client is about to delete one of the [`COUNTERS`](crate::COUNTERS) on a condition.
    Deletes {
        uid: String,
        /// The `resourceVersion` that the object must have, or `None` for any version.
        revision: Option<i64>,
    },
    /// A user compared an outcome with the objects that it follows from, after the faults.
    Looked {
        subject: String,
        /// The node that it depends on, besides the servers.
        node: Option<u32>,
        /// The difference, if there is one.
        wrong: Option<String>,
    },
}

/// A write of [`CONTESTED_MAP`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ManagedWrite {
    pub manager: String,
    pub mode: WriteMode,
    /// The keys that were sent. The key named after the manager has a new value in each write, so that a stored state
    /// identifies the write that produced it. In a patch, an empty value means null.
    pub data: MapData,
    /// The owners according to the response; `None` unless the write succeeded.
    pub owners: Option<MapOwners>,
}

/// The request type of a [`ManagedWrite`].
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum WriteMode {
    Apply,
    ForcedApply,
    MergePatch,
}

/// A list that was read page by page.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct PagedList {
    /// Registry prefix of the collection, such as `/registry/core/pods/`.
    pub prefix: String,
    /// The label that selected objects must have, if any.
    pub label: Option<String>,
    pub pages: Vec<ListPage>,
    pub end: ListEnd,
}

/// A page of a [`PagedList`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListPage {
    pub revision: i64,
    /// `namespace/name` and `resourceVersion` of each object.
    pub items: Vec<(String, i64)>,
}

/// The reason why a [`PagedList`] has no further page.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ListEnd {
    /// The last page had no continue token.
    Complete,
    /// A server rejected the continue token with this non-retryable status code.
    Refused(u16),
    /// The client gave up.
    Abandoned,
}
