//! Cluster secrets that are generated before the first server, so that all machines can start at once.
//!
//! ```text
//! seaworthy user-data ─▶ PreparedCluster ─▶ SEAWORTHY_SECRETS of every server ─▶ its data directory, at first start
//!                                       └─▶ the agent token, the administrator's kubeconfig
//! ```

use crate::data_dir::{DataDir, Purpose};
use crate::pki::join::{ForServer, JoinToken, Role};
use crate::pki::keyring::{KeyKind, Keyring};
use crate::pki::kubeconfig::{self, KubeconfigCredentials};
use crate::server::ServerProcessError;
use crate::server::membership::Stage;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rt::task::BoxFuture;
use rt::time::Timestamp;
use rt::tls::TlsError;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::str::FromStr;

/// The shared keys of a cluster that has no server yet. Formats as a single line without spaces. Secret.
#[derive(Clone, Serialize, Deserialize)]
pub struct PreparedCluster {
    /// The authority's certificate.
    authority: String,
    server: ForServer,
    /// Absent if a version without encryption at rest has prepared the cluster.
    encryption_key: Option<String>,
}

/// An error parsing a prepared cluster. Its message is meant for the operator, and omits the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("these are not the secrets of a cluster as `seaworthy user-data` prints them; copy the whole line")]
pub struct PreparedError;

impl PreparedCluster {
    /// Generates the secrets of a new cluster.
    ///
    /// # Errors
    /// Fails if the cryptography library does.
    pub fn create(now: Timestamp) -> Result<Self, TlsError> {
        let keyring = Keyring::generate(now)?;
        Ok(Self {
            authority: keyring.roots().bundle,
            // User data is limited in size, so each key appears only once.
            server: ForServer { keyring: None, ..ForServer::of(&keyring) },
            encryption_key: Some(keyring.current(KeyKind::EncryptionKey).to_owned()),
        })
    }

    fn keyring(&self) -> Keyring {
        let mut keyring = self.server.keyring(&self.authority);
        if let Some(key) = &self.encryption_key {
            keyring.replace(KeyKind::EncryptionKey, key.clone());
        }
        keyring
    }

    /// Returns the token with which agents join.
    ///
    /// # Errors
    /// Fails if the authority's certificate is invalid.
    pub fn agent_token(&self) -> Result<JoinToken, TlsError> {
        self.keyring().token(Role::Agent)
    }

    /// Returns the administrator's kubeconfig for the API server at `server`, `host:port`.
    pub fn kubeconfig(&self, server: &str) -> String {
        kubeconfig::text(server, &self.authority, &KubeconfigCredentials::Token(self.server.admin.clone()))
    }

    /// Writes the secrets to the data directory of a server, unless it belongs to a cluster already. `key_file` is its
    /// `--encryption-key-file`.
    ///
    /// # Errors
    /// Fails if the directory cannot be used.
    pub fn place<'a>(
        &'a self,
        data_dir: &'a str,
        key_file: Option<&'a str>,
    ) -> BoxFuture<'a, Result<(), ServerProcessError>> {
        Box::pin(async move {
            let data = DataDir::open(data_dir, Purpose::Server).await?;
            if !Keyring::is_in(&data.dir).await? {
                Stage::enter(&data.dir, false).await?;
                self.keyring().write(&data.dir, key_file).await?;
            }
            Ok(())
        })
    }
}

impl fmt::Display for PreparedCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&STANDARD.encode(serde_json::to_vec(self).map_err(|_| fmt::Error)?))
    }
}

impl FromStr for PreparedCluster {
    type Err = PreparedError;

    fn from_str(text: &str) -> Result<Self, PreparedError> {
        let json = STANDARD.decode(text.trim()).map_err(|_| PreparedError)?;
        serde_json::from_slice(&json).map_err(|_| PreparedError)
    }
}

/// The secrets stay out of logs.
impl fmt::Debug for PreparedCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("PreparedCluster").field("authority", &self.authority).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn prepared_clusters_round_trip_and_invalid_ones_are_rejected() {
        let made = PreparedCluster::create(Timestamp::now()).unwrap();
        let text = made.to_string();
        assert!(!text.contains(char::is_whitespace));
        let read: PreparedCluster = format!("{text}\n").parse().unwrap();
        assert_eq!(read.to_string(), text);
        assert_eq!(read.agent_token().unwrap(), made.agent_token().unwrap());
        assert_eq!(read.keyring().current(KeyKind::EncryptionKey).len(), 64);
        for wrong in [&text[4..], "", "e30=", "a b"] {
            assert_eq!(wrong.parse::<PreparedCluster>().unwrap_err(), PreparedError);
        }
        assert!(!format!("{made:?}").contains(&made.server.admin));
    }
}
