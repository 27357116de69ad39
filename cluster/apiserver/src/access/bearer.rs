//! Authenticates a request by trying its credentials in this order:
//!
//! ```text
//! client certificate ─▶ service account token ─▶ static tokens ─▶ OIDC token, bootstrap token ─▶ anonymous
//! ```
//!
//! A client learns only that its token is refused. The reason is logged at level info, without the token.

use crate::core::Core;
use crate::identity::auth::{ConnectionInfo, User};
use crate::identity::before_roles::group_of_older;
use crate::identity::credentials::bearer;
use crate::identity::token::{self, Claims, TokenError, claimed_issuer};
use crate::identity::{bootstrap_token, machines, secret_token};
use crate::storage::store::{status, still_joining};
use api::Status;
use store::mvcc::Tree;

impl Core {
    /// Returns the user of a request.
    ///
    /// # Errors
    /// 401 if the user is unknown.
    pub async fn authenticate(&self, connection: &ConnectionInfo<'_>) -> Result<User, Status> {
        self.check_machine(connection.subject).await?;
        let is_certified = connection.subject.is_some_and(|subject| !subject.common_name.is_empty());
        let token = bearer(connection).filter(|_| !is_certified);
        if let Some(token) = token.filter(|token| self.is_service_account_token(token)) {
            return self.known(token, connection.path).await;
        }
        if let Some(verified) = token.and_then(|token| self.authenticator.verify_remotely(token, connection)) {
            return verified.await;
        }
        if token.is_some_and(|token| self.authenticator.needs_current_state(token, connection.path)) {
            self.catch_up().await?;
        }
        match (self.authenticator.authenticate(connection), token) {
            (Ok(mut user), _) => {
                let valid_from = connection.subject.filter(|_| is_certified).and_then(|subject| subject.valid_from);
                user.groups.extend(group_of_older(&self.store.latest(), &user, valid_from).map(str::to_owned));
                let tag = connection.subject.map(machines::tag_of).filter(|tag| !tag.is_empty());
                user.extra.extend(tag.map(|tag| (machines::TAG_ATTRIBUTE.to_owned(), vec![tag.to_owned()])));
                Ok(user)
            }
            (Err(_), Some(token)) => self.known(token, connection.path).await,
            (Err(refused), None) => Err(refused),
        }
    }

    /// Catches up with the other servers unless this one did so recently, because a token may have been revoked
    /// meanwhile. Non-resource paths, such as metrics, are still served to known users.
    ///
    /// # Errors
    /// 503 if there is still no connection.
    pub(crate) async fn catch_up(&self) -> Result<(), Status> {
        if !self.freshness.holds(&*self.store) {
            mark::sometimes!("server that may lag catches up before it accepts a token");
            self.freshness.confirm(&*self.store).await?;
        }
        Ok(())
    }

    async fn known(&self, token: &str, path: &str) -> Result<User, Status> {
        if path.starts_with("/api") {
            self.catch_up().await?;
        }
        let why = match self.user_of_token(token, &self.config.tokens.accepted_audiences()).await {
            Ok((user, _)) => return Ok(user),
            Err(TokenError::Unconfirmed(status)) => return Err(status),
            Err(TokenError::Unknown) => "no key or Secret of this cluster stands for it".to_owned(),
            Err(TokenError::Refused(why)) => why,
        };
        tracing::info!(why, "refused a token");
        Err(Status::unauthorized())
    }

    /// Returns the user and the audiences of a token. Does not cover the tokens that the authenticator knows.
    ///
    /// # Errors
    /// The reason why the token is invalid.
    pub async fn user_of_token(&self, token: &str, wanted: &[String]) -> Result<(User, Vec<String>), TokenError> {
        let tokens = &self.config.tokens;
        let issuer = claimed_issuer(token);
        let provider =
            self.oidc.as_ref().filter(|provider| issuer.as_deref().is_some_and(|issuer| provider.is(issuer)));
        match issuer {
            Some(issuer) if tokens.is_issuer(&issuer) => {
                self.service_account(token, wanted).await.map(|(user, claims)| (user, claims.aud))
            }
            Some(issuer) if issuer == secret_token::ISSUER => {
                self.account_of_secret(token).await.map(|user| (user, tokens.audiences.clone()))
            }
            _ => {
                let user = match provider {
                    Some(provider) => provider.user(token, self.now()).await?,
                    None => {
                        let now = self.now();
                        let (id, key) = bootstrap_token::parts(token).ok_or(TokenError::Unknown)?;
                        self.look_up(|tree| bootstrap_token::user(tree, &self.config.encryption, id, key, now)).await?
                    }
                };
                Ok((user, tokens.audiences.clone()))
            }
        }
    }

    /// Returns whether a token claims to belong to a service account of this cluster.
    fn is_service_account_token(&self, token: &str) -> bool {
        claimed_issuer(token)
            .is_some_and(|issuer| self.config.tokens.is_issuer(&issuer) || issuer == secret_token::ISSUER)
    }

    /// Returns the service account that a token belongs to, and the token's claims.
    ///
    /// # Errors
    /// The reason why the token is invalid.
    pub async fn service_account(&self, token: &str, audiences: &[String]) -> Result<(User, Claims), TokenError> {
        let (tokens, now) = (&self.config.tokens, self.now());
        let claims = tokens.verify(token, audiences, now)?;
        // A deleted object stays valid for the allowed clock skew.
        let since = now.as_second() - tokens.leeway_seconds;
        let user = self.look_up(|tree| token::user(&claims, tree, &self.config.encryption, since)).await?;
        Ok((user, claims))
    }

    /// Runs `find` on the local tree. If that fails, retries on a current tree, because the local one may lack a recent
    /// write by another server.
    ///
    /// # Errors
    /// The error of `find` on a current tree.
    async fn look_up(&self, find: impl Fn(&Tree) -> Result<User, TokenError>) -> Result<User, TokenError> {
        if let Some(why) = self.store.joining() {
            return Err(TokenError::Unconfirmed(still_joining(&why)));
        }
        if let Ok(user) = find(&self.store.latest()) {
            return Ok(user);
        }
        let current = self.store.tree().await.map_err(|error| TokenError::Unconfirmed(status(error)))?;
        find(&current)
    }

    /// Returns the service account that a token from a Secret belongs to.
    ///
    /// # Errors
    /// The reason why the token is invalid, in upstream's words.
    async fn account_of_secret(&self, token: &str) -> Result<User, TokenError> {
        let claims: secret_token::Claims = self.config.tokens.signed(token).ok_or(TokenError::Unknown)?;
        self.look_up(|tree| secret_token::user(&claims, token, tree, &self.config.encryption)).await
    }
}
