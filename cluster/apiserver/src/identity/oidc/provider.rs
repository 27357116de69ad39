//! The connection to a provider: fetches its keys in the background, and keeps them while it is unreachable.

use super::claims::OidcConfig;
use super::keys::{KeySet, Unverified};
use crate::identity::auth::User;
use api::Timestamp;
use rt::lock;
use rt::time::{Instant, sleep, timeout};
use rt::watch;
use serde::Deserialize;
use std::fmt;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// Delay between attempts to fetch the first keys, as in upstream, and between fetches caused by unknown keys.
const RETRY_DELAY: Duration = Duration::from_secs(10);

/// Timeout of one request to the provider, from connecting to the end of the response.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);

/// Path of a provider's discovery document, relative to its URL.
const DISCOVERY: &str = "/.well-known/openid-configuration";

/// An identity provider, with its signing keys.
pub struct Provider {
    config: OidcConfig,
    keys: watch::Sender<Option<Arc<KeySet>>>,
    /// Wakes the task that fetches the keys.
    wanted: Notify,
    asked: Mutex<LastRefresh>,
}

/// The last refresh of the keys that was caused by a token with an unknown key.
#[derive(Default)]
struct LastRefresh {
    at: Option<Instant>,
    /// True until the fetch has succeeded or failed.
    is_pending: bool,
}

#[derive(Deserialize)]
struct Description {
    issuer: String,
    jwks_uri: String,
}

impl fmt::Debug for Provider {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Provider").field("issuer_url", &self.config.issuer_url).finish_non_exhaustive()
    }
}

impl Provider {
    /// Creates a provider without keys. [`run`](Self::run) fetches them.
    pub fn new(config: OidcConfig) -> Self {
        Self { config, keys: watch::Sender::new(None), wanted: Notify::new(), asked: Mutex::default() }
    }

    /// Returns whether this is the issuer with this URL.
    pub fn is(&self, issuer: &str) -> bool {
        self.config.issuer_url == issuer
    }

    /// Returns the user that a token of this issuer belongs to.
    ///
    /// # Errors
    /// The reason why the token is invalid, in upstream's words.
    pub async fn user(&self, token: &str, now: Timestamp) -> Result<User, String> {
        let mut keys = self.keys.subscribe();
        let mut verified = self.verify(&mut keys, token);
        if verified == Err(Unverified::UnknownKey) {
            if self.request_refresh() {
                mark::sometimes!("token with an unknown key of its provider");
                // A failed fetch leaves the keys unchanged.
                let _ = timeout(REQUEST_TIMEOUT * 2, keys.changed()).await;
            }
            // Even without a pending refresh, one may have ended since the first attempt.
            verified = self.verify(&mut keys, token);
        }
        match verified {
            Ok(claims) => self.config.user(&claims, now),
            Err(Unverified::UnknownKey) => Err("oidc: verify token: failed to verify signature: failed to verify id \
                                                token signature"
                .to_owned()),
            Err(Unverified::Refused(why)) => Err(why),
        }
    }

    fn verify(
        &self,
        keys: &mut watch::Receiver<Option<Arc<KeySet>>>,
        token: &str,
    ) -> Result<serde_json::Map<String, serde_json::Value>, Unverified> {
        let known = keys.borrow_and_update().clone();
        let known = known.ok_or_else(|| Unverified::Refused("oidc: authenticator not initialized".to_owned()))?;
        known.verify(token, &self.config.signing_algs)
    }

    /// Requests a refresh of the keys, unless there was one recently. Returns whether a refresh is pending.
    fn request_refresh(&self) -> bool {
        let mut asked = lock(&self.asked);
        if !asked.is_pending && asked.at.is_none_or(|at| at.elapsed() >= RETRY_DELAY) {
            *asked = LastRefresh { at: Some(Instant::now()), is_pending: true };
            self.wanted.notify_one();
        }
        asked.is_pending
    }

    /// Publishes the keys, if any were fetched. Holds the lock, so that no request sees the refresh ended without them.
    fn end_refresh(&self, fetched: Option<KeySet>) {
        let mut asked = lock(&self.asked);
        self.keys.send_modify(|keys| *keys = fetched.map(Arc::new).or(keys.take()));
        asked.is_pending = false;
    }

    /// Fetches the keys now, and again whenever one is unknown. Never returns.
    pub async fn run(&self) {
        loop {
            let issuer = &*self.config.issuer_url;
            let fetched = self.fetch().await;
            let is_known = fetched.is_ok() || self.keys.borrow().is_some();
            match &fetched {
                Ok(_) => tracing::info!(issuer, "fetched the keys of the OIDC provider"),
                Err(error) => tracing::warn!(issuer, error, "cannot fetch the keys of the OIDC provider"),
            }
            self.end_refresh(fetched.ok());
            if is_known {
                self.wanted.notified().await;
            } else {
                sleep(RETRY_DELAY).await;
            }
        }
    }

    async fn fetch(&self) -> Result<KeySet, String> {
        let issuer = &self.config.issuer_url;
        let description = self.get(&format!("{}{DISCOVERY}", issuer.trim_end_matches('/'))).await?;
        let description: Description =
            serde_json::from_slice(&description).map_err(|error| format!("invalid description: {error}"))?;
        if description.issuer != *issuer {
            return Err(format!(
                "oidc: issuer did not match the issuer returned by provider, expected {issuer:?} got {:?}",
                description.issuer
            ));
        }
        KeySet::parse(&self.get(&description.jwks_uri).await?)
    }

    async fn get(&self, url: &str) -> Result<Vec<u8>, String> {
        let answer = timeout(REQUEST_TIMEOUT, super::fetch::get(&self.config, url)).await;
        answer.unwrap_or_else(|_| Err("the provider takes too long".to_owned())).map_err(|why| format!("{url}: {why}"))
    }
}
