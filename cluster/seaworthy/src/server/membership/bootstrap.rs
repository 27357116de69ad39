//! The startup steps before the store opens: fetch the cluster's keys and ranges, and with `--join` its servers.
//!
//! **Invariant:** a server uses its cluster's ranges or does not start
//! (`a_server_takes_the_ranges_of_its_cluster_or_is_refused` in tests/integration/restores.rs).

use super::census::Probed;
use super::endpoint::Invitation;
use super::{ClusterError, KnownCluster, Named, Ranges, Stage, addresses, census, strangers};
use crate::pki::MASTERS;
use crate::pki::identity::Authority;
use crate::pki::join::{self, JoinError, JoinToken, Role};
use crate::pki::keyring::Keyring;
use crate::server::ServerProcessError;
use crate::server::admin::{AdminClient, mebibytes};
use crate::server::process::ServerProcessConfig;
use remedy::Remedy;
use roles::PodRange;
use rt::disk::Dir;
use rt::time::{Timestamp, sleep};
use std::net::IpAddr;
use std::time::Duration;
use store::roster::NO_PEER;
use store::server::MemberConfig;

/// Delay between requests to the cluster.
const RETRY_DELAY: Duration = Duration::from_secs(2);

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
    /// A non-fatal configuration error.
    pub(crate) problem: Option<String>,
}

/// The state of a directory's keys after the token was checked.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Keys {
    /// There are none, and the server may create them.
    Absent,
    Kept,
    /// The keys were kept, although the token belongs to another cluster.
    OfAnotherToken,
    Fetched,
}

impl Bootstrap<'_> {
    /// Waits for the cluster if the directory needs anything from it. A restarting member with its ranges sends no
    /// request.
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
            return Err(no_server_to_join());
        }
        let keys = self.obtain_keys(&others, &apis).await?;

        let remembered = last.as_ref().filter(|_| !self.stage.is_provisional());
        let is_joining = !config.join.is_empty() && self.stage != Stage::Member;
        // Founders that were all given their keys cannot wait for each other, so the first of them never does.
        let is_follower = (config.token.is_some() && list[0] != *self.own) || Stage::has_fetched(self.dir).await?;
        let has_cluster = keys == Keys::Fetched
            || self.stage == Stage::Joining
            || (self.stage == Stage::Founding && last.is_none() && is_follower);
        let invitation =
            if (is_joining || has_cluster) && !apis.is_empty() { self.invitation(&apis).await? } else { None };
        let ranges = match (invitation, remembered) {
            (Some(invitation), _) => {
                self.check_store(&invitation)?;
                self.check_room(&invitation)?;
                self.check_name_conflict(&invitation).await?;
                if is_joining {
                    addresses::extend(&mut list, invitation.servers);
                }
                self.adopt(&[invitation.ranges])?
            }
            (None, Some(last)) if config.ranges(last.ranges) == last.ranges => last.ranges,
            // The nodes of `up` stop with it, and real nodes need a different range than hollow ones.
            (None, Some(last)) if last.own.peer == NO_PEER || self.leaves_hollow_range(last.ranges) => {
                self.adopt(&[Ranges { services: last.ranges.services, ..config.ranges(last.ranges) }])?
            }
            // The directory's ranges may be the wrong ones, written by a release that did not check.
            (None, Some(last)) => self.adopt(&[self.ranges_at(&apis).await, vec![last.ranges]].concat())?,
            (None, None) => {
                let running = if keys == Keys::Absent { Vec::new() } else { self.ranges_at(&apis).await };
                let own = config.ranges(last.as_ref().map(|last| last.ranges).unwrap_or_default());
                if running.is_empty() { own } else { self.adopt(&running)? }
            }
        };
        if ranges.pods.is_hollow() && config.pods.is_none() && last.is_none() && !self.is_on_loopback() {
            tracing::warn!(
                "the pod range {} is for hollow nodes, and nodes with real containers cannot join; for those, restart \
                 all servers with --pod-cidr {}",
                ranges.pods,
                PodRange::real()
            );
        }
        let problem = (keys == Keys::OfAnotherToken).then(|| self.token_mismatch());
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

    /// Returns whether the flags replace a hollow pod range with one for real pods. The two never overlap.
    fn leaves_hollow_range(&self, last: Ranges) -> bool {
        last.pods.is_hollow() && self.config.pods.is_some_and(|pods| !pods.is_hollow())
    }

    fn is_on_loopback(&self) -> bool {
        let host = addresses::host(&self.own.api);
        host == "localhost" || host.parse::<IpAddr>().is_ok_and(|ip| ip.is_loopback())
    }

    /// Returns the first of a cluster's ranges that the flags do not contradict. `offered` must not be empty.
    fn adopt(&self, offered: &[Ranges]) -> Result<Ranges, ServerProcessError> {
        let fitting = offered.iter().find(|ranges| self.config.ranges(**ranges) == **ranges);
        fitting.copied().ok_or_else(|| offered[0].contradicted())
    }

    /// Returns the ranges of the servers that respond to the first attempt.
    async fn ranges_at(&self, apis: &[String]) -> Vec<Ranges> {
        let authority = Authority::existing(self.dir.path()).await.ok();
        let Some(tls) = authority.and_then(|it| it.client("admin", Some(MASTERS), Timestamp::now()).ok()) else {
            return Vec::new();
        };
        let ask = |api| {
            let client = census::client_of(api, tls.clone());
            async move { census::get::<Invitation>(&client, "/seaworthy/members/invitation").await }
        };
        census::each(apis.iter().cloned().collect(), ask).await.into_values().flatten().map(|it| it.ranges).collect()
    }

    fn check_store(&self, invitation: &Invitation) -> Result<(), ServerProcessError> {
        let kind = match (invitation.etcd, self.config.options.etcd.is_some()) {
            (true, false) => "is in etcd; give this server the same",
            (false, true) => "has an embedded store; leave out the",
            (true, true) | (false, false) => return Ok(()),
        };
        Err(ServerProcessError::Config(format!("the cluster {kind} --etcd flags: {}", Remedy::UseClusterSettings)))
    }

    fn check_room(&self, invitation: &Invitation) -> Result<(), ServerProcessError> {
        let (own, needed) = (MemberConfig::quota(self.config.options.quota_bytes), invitation.needed_quota_bytes());
        if own >= needed {
            return Ok(());
        }
        let [bytes, quota, own, needed] = [invitation.bytes, invitation.quota_bytes, own, needed].map(mebibytes);
        Err(ServerProcessError::Config(format!(
            "{} cannot join: it would lower the cluster's quota from {quota} to {own}, and the store with its {bytes} \
             needs {needed}; {}",
            self.own.name,
            Remedy::AddMemory
        )))
    }

    /// Refuses to replace a running member with a wrong clock. The store considers it lost, because its handshakes
    /// fail.
    async fn check_name_conflict(&self, invitation: &Invitation) -> Result<(), ServerProcessError> {
        let is_namesake = |it: &&Named| it.name == self.own.name && it.api != self.own.api;
        let Some(Named { name, api, .. }) = invitation.servers.iter().find(is_namesake) else { return Ok(()) };
        let tls = Authority::existing(self.dir.path()).await?.client("admin", Some(MASTERS), Timestamp::now())?;
        let Probed::WrongClock(why) = census::probe(api.clone(), tls).await else { return Ok(()) };
        Err(ServerProcessError::Config(format!(
            "the member named {name} still runs at {api}, with a clock that differs from this one ({why}); {}, or {}",
            Remedy::CorrectClock,
            Remedy::ChooseAnotherName
        )))
    }

    /// Ensures that the directory has keys, unless the server may create them.
    async fn obtain_keys(&self, others: &[Named], apis: &[String]) -> Result<Keys, ServerProcessError> {
        let has_keys = Keyring::is_in(self.dir).await?;
        let keyring = if has_keys { Some(Keyring::read_identities(self.dir).await?) } else { None };
        Ok(match (keyring, &self.config.token) {
            (None, None) if !self.config.join.is_empty() || self.stage == Stage::Joining => {
                return Err(token_missing());
            }
            (None, None) if !self.stage.is_provisional() && !others.is_empty() => {
                return Err(ClusterError::KeysMissing(self.config.data_dir.clone()).into());
            }
            (None, None) => {
                strangers::check_none_runs(others).await?;
                Keys::Absent
            }
            (Some(_), None) => Keys::Kept,
            (Some(keyring), Some(token)) if !self.stage.is_provisional() => {
                if keyring.recognizes(&token.hash) {
                    Keys::Kept
                } else {
                    Keys::OfAnotherToken
                }
            }
            (Some(keyring), Some(token)) if keyring.token(Role::Server)? == *token => Keys::Kept,
            (_, Some(_)) if apis.is_empty() => return Err(no_server_to_join()),
            (_, Some(token)) => {
                self.fetch_keys(apis, token).await?;
                Keys::Fetched
            }
        })
    }

    async fn fetch_keys(&self, apis: &[String], token: &JoinToken) -> Result<(), ServerProcessError> {
        let keyring = loop {
            match ask_for_keys(apis, token, &self.own.name).await {
                Err(error @ JoinError::Unreachable(_)) => join::warn_of_waiting(Role::Server, &error),
                answer => break answer?,
            }
            sleep(RETRY_DELAY).await;
        };
        self.stage.mark_fetched(self.dir).await?;
        let key_file = self.config.options.encryption_key_file.as_deref();
        Ok(keyring.write(self.dir, key_file).await?)
    }

    /// Waits for an invitation. Returns `None` if a listed server runs a release without invitations.
    async fn invitation(&self, apis: &[String]) -> Result<Option<Invitation>, ServerProcessError> {
        loop {
            // Each attempt has a new certificate, because the clock may have been corrected.
            let client = AdminClient::of_authority(&Authority::existing(self.dir.path()).await?, apis.to_vec())?;
            match client.get("members/invitation").await {
                Ok(invitation) => return Ok(Some(invitation)),
                Err(error) if error.code == 404 && self.config.join.is_empty() => return Ok(None),
                // 404 comes from a server that has not been upgraded yet.
                Err(error) if matches!(error.code, 0 | 404 | 500..) => join::warn_of_waiting(Role::Server, &error),
                Err(error) if error.code == 401 => {
                    let remedy = Remedy::CorrectClock;
                    tracing::warn!("this server is waiting to join: the others reject its new certificate; {remedy}");
                }
                Err(error) => return Err(ClusterError::Closed(error.message).into()),
            }
            sleep(RETRY_DELAY).await;
        }
    }

    fn token_mismatch(&self) -> String {
        format!(
            "the token does not match the certificate authority in {}, and is ignored. Remove the token, or {}. The \
             token's own cluster can only be joined with an empty directory",
            self.config.data_dir,
            Remedy::CopyToken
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
    ServerProcessError::Config(format!("--join needs a copy of a server's file server-token; {}", Remedy::GiveToken))
}

fn no_server_to_join() -> ServerProcessError {
    ServerProcessError::Config(format!(
        "this server is to join a cluster, but no other server is given; {}. Only an empty data directory founds a \
         cluster",
        Remedy::GiveJoin
    ))
}
