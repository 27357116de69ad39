//! The content of a snapshot, and how a running server captures it.
//!
//! The payload is one line of JSON with the [`Preamble`], followed by the state in the store's own encoding.

use super::BackupError;
use super::file::{NewFile, Verified};
use super::format::{self, FormatError, Header};
use crate::pki::identity::{self, IdentityError};
use crate::pki::join::{JoinToken, Role};
use crate::pki::keyring::Keyring;
use crate::server::admin::LastSnapshot;
use crate::server::keys::ClusterSecrets;
use crate::server::membership::{Named, Ranges};
use bytes::Bytes;
use client::clock::wall;
use roles::StoreHandle;
use serde::{Deserialize, Serialize};
use store::roster::Roster;
use store::state::{Pinned, StateMachine};
use store::{ClientError, PutRequest, RequestOp, TxnRequest};

/// Key of the [`LastSnapshot`] in the store, where it outlives the server that took it.
pub(super) const LAST_SNAPSHOT: &[u8] = b"/seaworthy/last-snapshot";

/// Maximum number of attempts to pin a state without a concurrent key change. A rotation changes the keys three times.
const MAX_ATTEMPTS: usize = 8;

/// A running server of which snapshots are taken.
#[derive(Clone)]
pub(crate) struct Source {
    pub(crate) store: StoreHandle,
    pub(crate) shared: ClusterSecrets,
    pub(crate) origin: Origin,
}

/// The settings of the server that took a snapshot, which are the defaults of the restored one.
#[derive(Clone, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct Origin {
    /// True for `seaworthy up`.
    pub(crate) is_up: bool,
    pub(crate) server: Named,
    pub(crate) ranges: Ranges,
}

/// Everything besides the store's state that a restore needs. Secret.
#[derive(Serialize, Deserialize)]
pub(super) struct Preamble {
    pub(super) origin: Origin,
    pub(super) keyring: Keyring,
    /// See [`store::roster::Roster`], which a state of an older format lacks.
    pub(super) family: u64,
    pub(super) generation: u64,
}

/// A cluster at one revision. It shares its memory with the running store.
pub(super) struct Capture {
    pub(super) header: Header,
    pub(super) token: JoinToken,
    preamble: Preamble,
    state: Pinned,
}

impl Source {
    /// Captures every write that was acknowledged before this call, and the keys that belong to that state.
    pub(super) async fn capture(&self) -> Result<Capture, BackupError> {
        let unix_seconds = wall().as_second();
        let (keyring, state) = self.pin().await?;
        Capture::new(self.origin.clone(), keyring, &self.store.roster(), state, unix_seconds)
    }

    /// A key is used only after all servers have it, and dropped only when no data needs it. So a keyring that is the
    /// same before and after pinning decrypts all of the state.
    async fn pin(&self) -> Result<(Keyring, Pinned), BackupError> {
        for _ in 0..MAX_ATTEMPTS {
            let keyring = self.shared.keyring();
            let state = self.store.pinned().await.map_err(|error| BackupError::Unavailable(error.to_string()))?;
            if keyring == self.shared.keyring() {
                return Ok((Keyring::clone(&keyring), state));
            }
        }
        Err(BackupError::Unavailable("the keys are being rotated".to_owned()))
    }

    pub(super) fn cluster_id(&self) -> String {
        format!("{:016x}", self.store.roster().cluster)
    }

    /// Records a verified snapshot for `seaworthy status`, even if the store is over its quota.
    pub(super) async fn record(&self, snapshot: &LastSnapshot) -> Result<(), ClientError> {
        let value = serde_json::to_vec(snapshot).expect("a record is plain data").into();
        let put = PutRequest { key: LAST_SNAPSHOT.into(), value, lease: 0, prev_kv: false };
        let txn = TxnRequest { success: vec![RequestOp::Put(put)], ..TxnRequest::default() };
        self.store.txn_from_reserve(txn).await.map(drop)
    }

    pub(super) fn last_recorded(&self) -> Option<LastSnapshot> {
        serde_json::from_slice(&self.store.latest().get(LAST_SNAPSHOT)?.value).ok()
    }
}

impl Capture {
    pub(super) fn new(
        origin: Origin,
        keyring: Keyring,
        roster: &Roster,
        state: Pinned,
        unix_seconds: i64,
    ) -> Result<Self, BackupError> {
        let token = keyring.token(Role::Server).map_err(IdentityError::from)?;
        let header = Header {
            cluster_id: format!("{:016x}", roster.cluster),
            server: origin.server.name.clone(),
            unix_seconds,
            revision: state.revision(),
            keys: state.tree().len(),
            store_bytes: state.tree().bytes(),
            store_format: state.formats().agreed().number(),
            authority: token.hash.clone(),
            token_fingerprint: format::fingerprint(&token),
            salt: identity::secret(),
        };
        let preamble = Preamble { origin, keyring, family: roster.family, generation: roster.generation };
        Ok(Self { header, token, preamble, state })
    }

    /// Returns the size of the snapshot, without the few kilobytes of its header and its keys.
    pub(super) fn bytes(&self) -> u64 {
        rt::task::compute(|| self.state.snapshot_bytes()) as u64
    }

    /// Writes the snapshot to a file, and verifies it.
    pub(super) async fn write(&self, mut file: NewFile) -> Result<Verified, BackupError> {
        let writing = async {
            for chunk in self.chunks() {
                file.append(chunk).await?;
            }
            Ok(())
        }
        .await;
        file.finish(writing, std::slice::from_ref(&self.token)).await
    }

    /// Returns the bytes of the snapshot. Other tasks keep running while a chunk is computed.
    pub(super) fn chunks(&self) -> Box<dyn Iterator<Item = Bytes> + Send + '_> {
        let line = serde_json::to_string(&self.preamble).expect("keys are plain data") + "\n";
        let payload = std::iter::once(Bytes::from(line)).chain(self.state.snapshot());
        let mut chunks = format::encode(&self.header, &self.token, payload);
        Box::new(std::iter::from_fn(move || rt::task::compute(|| chunks.next())))
    }
}

/// Parses a payload, and frees each chunk once it is read. The payload is authenticated, so an error can only mean a
/// different version.
pub(super) fn parse(mut pieces: Vec<Vec<u8>>) -> Result<(Preamble, StateMachine), FormatError> {
    let mut line = Vec::new();
    for piece in &mut pieces {
        let end = piece.iter().position(|byte| *byte == b'\n');
        line.extend(piece.drain(..end.map_or(piece.len(), |end| end + 1)));
        if end.is_some() {
            break;
        }
    }
    serde_json::from_slice(&line).ok().zip(StateMachine::decode(pieces).ok()).ok_or(FormatError::Unsupported)
}
