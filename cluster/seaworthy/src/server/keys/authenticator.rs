//! Authenticates client certificates, the administrator's token and the join tokens.
//!
//! The manifest decides which token is valid, so a replaced one is rejected even by a server that cannot save the new
//! one.

use super::follower::{manifest, revision};
use super::shared::ClusterSecrets;
use crate::pki::MASTERS;
use crate::pki::identity;
use crate::pki::join::{JOIN, PROVEN, Role, node_user};
use crate::pki::keyring::{Fingerprint, KeyKind, Keyring};
use api::Status;
use apiserver::{Authenticator, ConnectionInfo, Credentials, User};
use roles::StoreHandle;
use rt::Live;
use std::sync::Arc;

pub(crate) struct KeyAuthenticator {
    shared: ClusterSecrets,
    store: StoreHandle,
    /// The valid tokens, with the manifest revision and the keyring that they were derived from.
    cached: Live<(i64, Arc<Keyring>, Arc<Credentials>)>,
}

impl KeyAuthenticator {
    pub(crate) fn new(shared: ClusterSecrets, store: StoreHandle) -> Self {
        Self { shared, store, cached: Live::default() }
    }

    fn credentials(&self) -> Result<Arc<Credentials>, Status> {
        let (tree, keyring) = (self.store.latest(), self.shared.keyring());
        let (cached_at, cached_for, cached) = self.cached.get();
        if cached_at == revision(&tree) && Arc::ptr_eq(&cached_for, &keyring) {
            return Ok(cached);
        }
        let (manifest, mut credentials) = (manifest(&tree)?, Credentials::new());
        for (kind, user, groups) in [
            (KeyKind::AdminToken, "admin".to_owned(), &[MASTERS][..]),
            (KeyKind::ServerToken, Role::Server.user(), &[]),
            (KeyKind::AgentToken, Role::Agent.user(), &[]),
        ] {
            if let Some(token) = manifest.valid_token(kind, &keyring) {
                credentials = credentials.with_token(token, &user, groups);
            }
        }
        let credentials = Arc::new(credentials);
        self.cached.set((revision(&tree), keyring, Arc::clone(&credentials)));
        Ok(credentials)
    }
}

impl Authenticator for KeyAuthenticator {
    fn authenticate(&self, connection: &ConnectionInfo<'_>) -> Result<User, Status> {
        // Most requests come with a certificate, and need no store lookup.
        let (mut user, is_proven) = match Credentials::new().authenticate(connection) {
            Ok(user) => {
                let is_node = user.name.starts_with(&node_user(""));
                (user, is_node && connection.subject.is_some_and(identity::is_issued_by_server))
            }
            Err(_) => (self.credentials()?.authenticate(connection)?, true),
        };
        if is_proven && connection.path.starts_with(JOIN) {
            user.extra.insert(PROVEN.to_owned(), Vec::new());
        }
        Ok(user)
    }

    fn user_of_token(&self, token: &str) -> Option<User> {
        self.credentials().ok()?.user_of_token(token)
    }

    fn needs_current_state(&self, token: &str, path: &str) -> bool {
        // Status and metrics must work without a majority.
        let is_guarded = path.starts_with("/api")
            || path.starts_with("/debug/history/")
            || (path.starts_with("/seaworthy/") && !path.starts_with("/seaworthy/status"));
        let keyring = self.shared.keyring();
        // The founders of an embedded store fetch their keys before any of them has an ID. A missing manifest alone
        // proves nothing, because this server may have stopped before the others wrote it.
        let is_founders_join =
            path.starts_with(JOIN) && !keyring.published && !self.store.is_etcd() && self.store.member() == 0;
        is_guarded && !is_founders_join && keyring.keys.contains_key(&Fingerprint::of(token))
    }
}
