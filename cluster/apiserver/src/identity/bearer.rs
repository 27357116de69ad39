//! Who sends a request: the order in which credentials are looked at.
//!
//! ```text
//! client certificate ─▶ token of a service account ─▶ fixed tokens ─▶ token of the provider, bootstrap token ─▶ anonymous
//! ```
//!
//! A client learns only that its token is refused. The log says why, at level info, without the token.

use crate::bootstrap::policy::group_of_older;
use crate::core::Core;
use crate::identity::auth::{ConnectionInfo, User};
use crate::identity::credentials::bearer;
use crate::identity::token::{TokenError, UNKNOWN, claimed_issuer};
use crate::identity::{bootstrap_token, secret_token};
use api::Status;

impl Core {
    /// Returns the user of a request.
    ///
    /// # Errors
    /// 401 if the user is unknown.
    pub async fn authenticate(&self, connection: &ConnectionInfo<'_>) -> Result<User, Status> {
        let is_certified = connection.subject.is_some_and(|subject| !subject.common_name.is_empty());
        let token = bearer(connection).filter(|_| !is_certified);
        if let Some(token) = token.filter(|token| self.is_of_account(token)) {
            return self.known(token, connection.path).await;
        }
        match (self.authenticator.authenticate(connection), token) {
            (Ok(mut user), _) => {
                let valid_from = connection.subject.filter(|_| is_certified).and_then(|subject| subject.valid_from);
                user.groups.extend(group_of_older(&self.store.latest(), &user, valid_from).map(str::to_owned));
                Ok(user)
            }
            (Err(_), Some(token)) => self.known(token, connection.path).await,
            (Err(refused), None) => Err(refused),
        }
    }

    /// Catches up with the other servers unless this one did so moments ago, because a token may have ended
    /// meanwhile. What is no object, such as metrics, is served to known users all the same.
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
        match self.user_of_token(token, &self.config.tokens.audiences).await {
            Ok((user, _)) => Ok(user),
            Err(TokenError::Unconfirmed(status)) => Err(status),
            Err(TokenError::Refused(why)) => {
                let why = if why == UNKNOWN { "no key or Secret of this cluster stands for it" } else { &*why };
                tracing::info!(why, "refused a token");
                Err(Status::unauthorized())
            }
        }
    }

    /// Returns the user that a token belongs to, unless it is one that the authenticator knows, and the audiences that the
    /// token is for.
    ///
    /// # Errors
    /// The reason why it belongs to nobody.
    pub async fn user_of_token(&self, token: &str, wanted: &[String]) -> Result<(User, Vec<String>), TokenError> {
        let tokens = &self.config.tokens;
        let issuer = claimed_issuer(token);
        let provider =
            self.oidc.as_ref().filter(|provider| issuer.as_deref().is_some_and(|issuer| provider.is(issuer)));
        match issuer {
            Some(issuer) if issuer == tokens.issuer => {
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
                        let (id, key) = bootstrap_token::parts(token).ok_or(UNKNOWN)?;
                        self.look_up(|tree| bootstrap_token::user(tree, id, key, now)).await?
                    }
                };
                Ok((user, tokens.audiences.clone()))
            }
        }
    }

    /// Returns whether a token claims to be one of a service account of this cluster.
    fn is_of_account(&self, token: &str) -> bool {
        claimed_issuer(token)
            .is_some_and(|issuer| issuer == self.config.tokens.issuer || issuer == secret_token::ISSUER)
    }
}
