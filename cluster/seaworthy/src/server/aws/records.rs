//! The objects in a cluster's bucket. The policies and scripts in cluster/cloud/terraform name the same keys.

use crate::server::prepared::PreparedCluster;
use bytes::Bytes;
use cloud::aws::Bucket;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

/// The [`Marker`].
pub(crate) const MARKER: &str = "servers/marker.json";
/// The current server token.
pub(crate) const TOKEN: &str = "servers/token";
/// The latest [`RestoreRequest`], which only an administrator may write.
const REQUEST: &str = "restore.json";
/// The number of the last completed restore.
pub(crate) const RESTORED: &str = "servers/restored";
pub(crate) const KUBECONFIG: &str = "kubeconfig";
/// The certificates of the cluster's authority.
pub(crate) const AUTHORITY: &str = "nodes/ca.crt";
/// Prefix of the snapshots.
pub(crate) const SNAPSHOTS: &str = "snapshots/";
/// Prefix of the server tokens that decrypt snapshots, by fingerprint.
pub(crate) const SNAPSHOT_TOKENS: &str = "servers/snapshot-tokens/";

/// An error reading or writing the objects. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub(crate) enum BucketError {
    #[error("{0} in the cluster's bucket is damaged; put back its previous version")]
    Damaged(&'static str),
    #[error(transparent)]
    Cloud(#[from] cloud::Error),
    #[error(transparent)]
    Token(#[from] rt::tls::TlsError),
}

/// The progress of a cluster's founding. Both states use the same object, so uploading new keys fails in either.
#[derive(Debug, Serialize, Deserialize)]
#[serde(tag = "state", rename_all = "camelCase")]
pub(crate) enum Marker {
    Founding { keys: Box<PreparedCluster> },
    Founded,
}

impl Marker {
    pub(crate) fn encode(&self) -> Bytes {
        serde_json::to_vec(self).expect("keys are plain data").into()
    }
}

/// An administrator's request to restore a snapshot.
#[derive(Debug, Deserialize)]
pub(crate) struct RestoreRequest {
    /// Higher than that of all earlier requests.
    pub(crate) number: u64,
    /// Name of an object below [`SNAPSHOTS`].
    pub(crate) snapshot: String,
    /// Name of the server that restores it.
    pub(crate) server: String,
}

/// The objects that decide how a server boots.
#[derive(Debug, Default)]
pub(crate) struct Records {
    pub(crate) marker: Option<Marker>,
    pub(crate) request: Option<RestoreRequest>,
    /// 0 before the first restore.
    pub(crate) restored: u64,
}

impl Records {
    pub(crate) async fn read(bucket: &Bucket) -> Result<Self, BucketError> {
        Ok(Self {
            marker: read(bucket, MARKER).await?,
            request: read(bucket, REQUEST).await?,
            restored: read(bucket, RESTORED).await?.unwrap_or(0),
        })
    }

    pub(crate) fn pending_restore(&self) -> Option<&RestoreRequest> {
        self.request.as_ref().filter(|request| request.number > self.restored)
    }

    /// Returns the name of the data directory on each volume. A restore gets a new one, so it overwrites nothing.
    pub(crate) fn directory(&self) -> String {
        format!("data-{}", self.pending_restore().map_or(self.restored, |request| request.number))
    }

    /// Returns whether [`Self::directory`] returns such names.
    pub(crate) fn is_directory(name: &str) -> bool {
        name.strip_prefix("data-").is_some_and(|number| number.parse::<u64>().is_ok())
    }
}

async fn read<T: DeserializeOwned>(bucket: &Bucket, key: &'static str) -> Result<Option<T>, BucketError> {
    // The parser's message could quote a secret.
    bucket.get(key).await?.map(|json| serde_json::from_slice(&json).map_err(|_| BucketError::Damaged(key))).transpose()
}
