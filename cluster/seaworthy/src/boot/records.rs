//! The objects in a cluster's bucket. The policies and scripts in cluster/cloud/terraform name the same keys.

use super::BootError;
use crate::PreparedCluster;
use bytes::Bytes;
use cloud::aws::Bucket;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The [`Marker`].
pub(super) const MARKER: &str = "servers/marker.json";
/// The current server token.
pub(super) const TOKEN: &str = "servers/token";
/// The latest [`RestoreRequest`], which only an administrator may write.
const REQUEST: &str = "restore.json";
/// The number of the last completed restore.
pub(super) const RESTORED: &str = "servers/restored";
pub(super) const KUBECONFIG: &str = "kubeconfig";
/// The certificates of the cluster's authority.
pub(super) const AUTHORITY: &str = "nodes/ca.crt";
/// Prefix of the snapshots.
pub(crate) const SNAPSHOTS: &str = "snapshots/";
/// Prefix of the server tokens that open them, by fingerprint.
pub(crate) const SNAPSHOT_TOKENS: &str = "servers/snapshot-tokens/";

/// The progress of a cluster's founding. Both states share one object, so an offer of new keys fails in either.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub(super) enum Marker {
    Founding { keys: Box<PreparedCluster> },
    Founded,
}

impl Marker {
    pub(super) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("keys are plain data").into()
    }
}

/// An administrator's request to restore a snapshot.
#[derive(Debug, Deserialize)]
pub(super) struct RestoreRequest {
    /// Higher than that of all earlier requests.
    pub(super) number: u64,
    /// Name of an object below [`SNAPSHOTS`].
    pub(super) snapshot: String,
    /// Name of the server that restores it.
    pub(super) server: String,
}

/// The objects that decide how a server boots.
#[derive(Debug, Default)]
pub(super) struct Records {
    pub(super) marker: Option<Marker>,
    pub(super) request: Option<RestoreRequest>,
    /// 0 before the first restore.
    pub(super) restored: u64,
}

impl Records {
    pub(super) async fn read(bucket: &Bucket) -> Result<Self, BootError> {
        Ok(Self {
            marker: read(bucket, MARKER).await?,
            request: read(bucket, REQUEST).await?,
            restored: read(bucket, RESTORED).await?.unwrap_or(0),
        })
    }

    pub(super) fn pending_restore(&self) -> Option<&RestoreRequest> {
        self.request.as_ref().filter(|request| request.number > self.restored)
    }

    /// Returns the name of the data directory on each volume. A restore gets a new one, so it overwrites nothing.
    pub(super) fn directory(&self) -> String {
        format!("data-{}", self.pending_restore().map_or(self.restored, |request| request.number))
    }
}

async fn read<T: DeserializeOwned>(bucket: &Bucket, key: &'static str) -> Result<Option<T>, BootError> {
    // The parser's message could quote a secret.
    bucket.get(key).await?.map(|json| serde_json::from_slice(&json).map_err(|_| BootError::Damaged(key))).transpose()
}
