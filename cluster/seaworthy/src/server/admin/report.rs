//! The contribution of a server's areas to `seaworthy status` and the metrics.

use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};

/// The state of one server besides its store.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase", default)]
pub struct Report {
    /// The expiry of each certificate in Unix seconds, by a name such as `authority`.
    pub certificates: BTreeMap<String, i64>,
    /// The start of validity of each authority's certificate in Unix seconds, by the same names.
    pub valid_from: BTreeMap<String, i64>,
    /// The newest snapshot that this server knows of.
    pub last_snapshot: Option<LastSnapshot>,
    /// The state and next step of each unfinished rotation, by the name of its key.
    pub rotations: BTreeMap<String, String>,
    /// The settings that must be the same on all servers, by flag.
    pub settings: BTreeMap<String, String>,
    /// Conditions that need attention, each a sentence with its remedy.
    pub problems: Vec<String>,
    /// The actions that keep failing.
    pub failures: Vec<telemetry::Failure>,
    /// The values of `--tls-name`; `None` from older releases.
    pub tls_names: Option<BTreeSet<String>>,
    /// Problems of nodes, by node name.
    pub nodes: BTreeMap<String, String>,
    /// The reason why the server makes no progress. A status shows it as the reason why it is not ready.
    #[serde(skip)]
    pub stall: Option<String>,
}

/// A snapshot that was saved.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LastSnapshot {
    /// Time at which it was taken.
    pub unix_seconds: i64,
    /// Revision of the store in it.
    pub revision: i64,
    /// Size of its file.
    pub bytes: u64,
    /// Path of its file; empty if the server does not know it.
    pub file: String,
}

/// Formats a size of the store for a message.
pub(crate) fn mebibytes(bytes: u64) -> String {
    format!("{:.1} MiB", bytes as f64 / f64::from(1 << 20))
}
