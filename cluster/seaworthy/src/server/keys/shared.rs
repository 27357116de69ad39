//! The keys of a running server.

use crate::pki::MASTERS;
use crate::pki::disk::KeyFiles;
use crate::pki::identity::{Authority, IdentityError};
use crate::pki::join::{JoinToken, Role};
use crate::pki::keyring::{KeyKind, Keyring};
use client::{Client, ClientConfig, JSON, Method};
use roles::ControlConfig;
use rt::Live;
use rt::disk::Dir;
use rt::time::Timestamp;
use rt::tls::{ClientTls, TlsError, TokenKey};
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;

/// User name with which a server fetches keys from another.
pub(super) const PEER_USER: &str = "seaworthy:keys";

/// Timeout for fetching keys, which the other server serves from memory.
const FETCH_TIMEOUT: Duration = Duration::from_secs(2);

/// Passes a keyring to a component.
type Subscriber = Box<dyn Fn(&Keyring) -> Result<(), TlsError> + Send>;

/// A handle to the keys that all servers of a cluster share. All clones see each rotation.
#[derive(Clone)]
pub struct ClusterSecrets {
    /// The certificate authority.
    pub authority: Authority,
    keyring: Live<Arc<Keyring>>,
    subscribers: Arc<Mutex<Vec<Subscriber>>>,
    pub(in crate::server) files: KeyFiles,
}

impl ClusterSecrets {
    /// Reads the keys of a data directory, or creates those of a new cluster. Fetches encryption keys that are missing
    /// from their file from the API servers `others`.
    pub(crate) async fn open(
        dir: &Dir,
        key_file: Option<&str>,
        others: &[String],
        now: Timestamp,
    ) -> Result<Self, IdentityError> {
        let files = KeyFiles::locate(dir, key_file).await?;
        let mut keyring = files.load(others.is_empty(), now).await?;
        let authority = Authority::new(keyring.roots(), now);
        for server in others {
            if files.require_encryption_keys(&keyring).is_err()
                && let Some(theirs) = fetch(&authority, server).await
            {
                tracing::warn!(server, "the key file lacks an encryption key; fetching it from another server");
                keyring.catch_up_with(&theirs);
            }
        }
        files.require_encryption_keys(&keyring)?;
        files.save(&keyring).await?;
        authority.rotate(keyring.roots(), now)?;
        Ok(Self { authority, keyring: Live::new(Arc::new(keyring)), subscribers: Arc::default(), files })
    }

    /// Returns the current keys.
    pub(crate) fn keyring(&self) -> Arc<Keyring> {
        self.keyring.get()
    }

    /// Returns the token to join as `role`.
    ///
    /// # Errors
    /// Fails if the authority's certificate is invalid.
    pub fn token(&self, role: Role) -> Result<JoinToken, TlsError> {
        self.keyring().token(role)
    }

    /// Supplies a control plane with its keys, now and after each step of a rotation.
    pub(crate) fn supply(&self, control: &ControlConfig) -> Result<(), TlsError> {
        let (api, controllers, reload) = (control.api.clone(), control.controllers.clone(), control.reload.clone());
        let subscriber = move |keyring: &Keyring| {
            let signers = keyring.trusted(KeyKind::ServiceAccountKey).map(TokenKey::from_pem);
            api.tokens.keys.set(signers.collect::<Result<_, _>>()?);
            let current = keyring.key(keyring.slot(KeyKind::EncryptionKey).current.as_ref());
            api.encryption.set(current, keyring.trusted(KeyKind::EncryptionKey));
            let roots = keyring.roots();
            controllers.issuer.authority.set(Some(roots.issuer));
            if controllers.root_ca.get() != roots.bundle {
                api.client_authority.set(roots.bundle.clone());
                controllers.root_ca.set(roots.bundle);
                reload.set(());
            }
            Ok(())
        };
        subscriber(&self.keyring())?;
        rt::lock(&self.subscribers).push(Box::new(subscriber));
        Ok(())
    }

    /// Makes `keyring` durable, and then activates it.
    pub(super) async fn install(&self, keyring: Keyring) -> Result<(), IdentityError> {
        if keyring == *self.keyring() {
            return Ok(());
        }
        self.files.save(&keyring).await?;
        self.authority.rotate(keyring.roots(), Timestamp::now())?;
        rt::lock(&self.subscribers).iter().try_for_each(|subscriber| subscriber(&keyring))?;
        self.keyring.set(Arc::new(keyring));
        Ok(())
    }
}

/// Omits the keys, so that they never appear in logs.
impl fmt::Debug for ClusterSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("ClusterSecrets").field("authority", &self.authority).finish_non_exhaustive()
    }
}

/// Returns the keyring of the API server at `server`, if it responds.
pub(super) async fn fetch(authority: &Authority, server: &str) -> Option<Keyring> {
    let client = client(authority, server).ok()?.with_limits(FETCH_TIMEOUT, 1);
    let response = client.request(Method::GET, "/seaworthy/keys/keyring", JSON, Vec::new().into()).await;
    let body = response.and_then(|response| response.success());
    let body = body.inspect_err(|error| tracing::debug!(server, %error, "cannot fetch keys")).ok()?;
    serde_json::from_slice(&body).ok().filter(Keyring::is_intact)
}

/// Returns a short-lived client of one API server.
pub(super) fn client(authority: &Authority, server: &str) -> Result<Client, TlsError> {
    let pair = authority.client_pair(PEER_USER, Some(MASTERS), Timestamp::now())?;
    let tls = ClientTls::new(&authority.certificate(), Some(&pair))?;
    Ok(Client::new(ClientConfig { tls, ..ClientConfig::new(vec![server.to_owned()], "seaworthy-keys") }))
}
