//! The steps of a server before its store opens: it obtains the cluster's keys, and with `--join` its servers and ranges.

use super::endpoint::Invitation;
use super::{ClusterError, KnownCluster, Named, Ranges, Stage, addresses, strangers};
use crate::pki::identity::Authority;
use crate::pki::join::{self, JoinError, JoinToken, Role};
use crate::pki::keyring::Keyring;
use crate::server::ServerProcessError;
use crate::server::admin::AdminClient;
use crate::server::process::ServerProcessConfig;
use rt::disk::Dir;
use rt::time::sleep;
use std::time::Duration;

/// Pause before the cluster is asked again.
const RETRY: Duration = Duration::from_secs(2);

/// A server whose directory is open.
pub(crate) struct Bootstrap<'a> {
    pub(crate) config: &'a ServerProcessConfig,
    pub(crate) own: &'a Named,
    pub(crate) dir: &'a Dir,
    pub(crate) stage: Stage,
}

/// The result of a [`Bootstrap`].
pub(crate) struct Bootstrapped {
    /// The servers for the store, including this one.
    pub(crate) list: Vec<Named>,
    pub(crate) known: KnownCluster,
    /// A mistake in the configuration that does not stop the server.
    pub(crate) problem: Option<String>,
}

impl Bootstrap<'_> {
    /// Waits for the cluster if the directory needs anything from it. A member that restarts asks nobody.
    pub(crate) async fn run(&self, last: Option<KnownCluster>) -> Result<Bootstrapped, ServerProcessError> {
        let config = self.config;
        let mut list = config.servers.clone();
        addresses::extend(&mut list, [self.own.clone()]);
        // A corrected list of founders replaces the last one.
        if self.stage != Stage::Founding || config.servers.is_empty() {
            addresses::extend(&mut list, last.iter().flat_map(|last| last.others.clone()));
        }
        let others = self.others(&list);
        let apis = config.join.iter().chain(others.iter().map(|server| &server.api));
        let apis: Vec<String> = apis.filter(|api| **api != self.own.api).cloned().collect();
        if self.stage == Stage::Joining && apis.is_empty() {
            return Err(nobody_to_join());
        }
        let problem = self.obtain_keys(&others, &apis).await?;

        let mut ranges = config.ranges(last.as_ref().map(|last| last.ranges).unwrap_or_default());
        if self.stage != Stage::Member && !config.join.is_empty() && !apis.is_empty() {
            let invitation = self.invitation(apis).await?;
            if invitation.etcd != config.options.etcd.is_some() {
                let advice = if invitation.etcd {
                    "is in etcd; give this server the same"
                } else {
                    "has an embedded store; leave out the"
                };
                return Err(ServerProcessError::Config(format!("the cluster {advice} --etcd flags")));
            }
            ranges = invitation.ranges;
            if config.ranges(ranges) != ranges {
                let Ranges { pods, services } = ranges;
                return Err(ServerProcessError::Config(format!(
                    "the cluster has --pod-cidr {pods} and --service-cidr {services}; leave out these flags to take them over"
                )));
            }
            addresses::extend(&mut list, invitation.servers);
        }
        let others = match &last {
            // The flags may still list servers that were removed.
            Some(last) if self.stage == Stage::Member && last.family.is_some() => last.others.clone(),
            Some(_) | None => self.others(&list),
        };
        let known = KnownCluster::new(self.own.clone(), others, ranges, last);
        Ok(Bootstrapped { list, known, problem })
    }

    fn others(&self, list: &[Named]) -> Vec<Named> {
        list.iter().filter(|server| *server != self.own).cloned().collect()
    }

    /// Leaves the directory with keys, or without any if the server may create them.
    async fn obtain_keys(&self, others: &[Named], apis: &[String]) -> Result<Option<String>, ServerProcessError> {
        let has_keys = Keyring::is_in(self.dir).await?;
        let keyring = if has_keys { Some(Keyring::read_identities(self.dir).await?) } else { None };
        match (keyring, &self.config.token) {
            (None, None) if !self.config.join.is_empty() => return Err(token_missing()),
            (None, None) if self.stage == Stage::Member && !others.is_empty() => {
                return Err(ClusterError::KeysMissing(self.config.data_dir.clone()).into());
            }
            (None, None) => strangers::check_none_runs(others).await?,
            (Some(_), None) => {}
            (Some(keyring), Some(token)) if !self.stage.is_provisional() => {
                return Ok((!keyring.recognizes(&token.hash)).then(|| self.token_mismatch()));
            }
            (Some(keyring), Some(token)) if keyring.token(Role::Server)? == *token => {}
            (_, Some(_)) if apis.is_empty() => return Err(nobody_to_join()),
            (_, Some(token)) => self.fetch_keys(apis, token).await?,
        }
        Ok(None)
    }

    async fn fetch_keys(&self, apis: &[String], token: &JoinToken) -> Result<(), ServerProcessError> {
        let keyring = loop {
            match ask_for_keys(apis, token, &self.own.name).await {
                Err(error @ JoinError::Unreachable(_)) => tracing::warn!("this server is waiting to join: {error}"),
                answer => break answer?,
            }
            sleep(RETRY).await;
        };
        let key_file = self.config.options.encryption_key_file.as_deref();
        Ok(keyring.write(self.dir, key_file).await?)
    }

    async fn invitation(&self, apis: Vec<String>) -> Result<Invitation, ServerProcessError> {
        let authority = Authority::existing(self.dir.path()).await?;
        let client = AdminClient::of_authority(&authority, apis)?;
        loop {
            match client.get("members/invitation").await {
                Ok(invitation) => return Ok(invitation),
                // 404 comes from a server that has not been upgraded yet.
                Err(error) if matches!(error.code, 0 | 404 | 500..) => {
                    tracing::warn!("this server is waiting to join: {error}");
                }
                Err(error) => return Err(ClusterError::Closed(error.message).into()),
            }
            sleep(RETRY).await;
        }
    }

    fn token_mismatch(&self) -> String {
        format!(
            "the token does not match the certificate authority in {}, and is ignored. Remove the token, or start with an \
             empty directory to join the token's cluster",
            self.config.data_dir
        )
    }
}

/// Asks the API servers for the cluster's keys, on behalf of the server `name`.
pub(crate) async fn ask_for_keys(apis: &[String], token: &JoinToken, name: &str) -> Result<Keyring, JoinError> {
    let welcome = join::ask(apis, token, Role::Server, name, None).await?;
    let given = welcome.server.ok_or_else(|| JoinError::NotUnderstood("it contains no keys".to_owned()))?;
    Ok(given.keyring(&welcome.authority))
}

fn token_missing() -> ServerProcessError {
    let message =
        "--join needs the cluster's token: set --token-file to a copy of a server's server-token, or SEAWORTHY_TOKEN";
    ServerProcessError::Config(message.to_owned())
}

fn nobody_to_join() -> ServerProcessError {
    let message =
        "this server is to join a cluster, but no other server is given; set --join to the URL of one that runs";
    ServerProcessError::Config(message.to_owned())
}
