//! The roles as separate processes: one of up to seven servers, or the agent of a node.
//!
//! ```text
//! s1: authority, tokens, made at its first start ◀─ join ── s2, s3: the same from s1
//! s1 ◀─ TLS, certificates of both ─▶ s2 ◀─▶ s3      members of the store
//! n1 ── join ─▶ any server;  n1 ── TLS, its certificate ─▶ whichever API server answers
//! ```
//!
//! Every server is given the same list of all servers, and the very first one starts without a token. A server that has
//! joined or created the authority needs no token any more, and neither does an agent that has joined.

use crate::addresses::PodRange;
use crate::agent::{Agent, AgentConfig};
use crate::agent_keys::AgentKeys;
use crate::control_settings::{apart, free_address};
use crate::credential_files::token_file;
use crate::data_dir::{DataDir, Purpose};
use crate::join::{self, JoinError, JoinToken, Role};
use crate::keys::Keyring;
use crate::launch::{Launch, Launched};
use crate::membership::KnownCluster;
use crate::options::ServerOptions;
use crate::process_error::ProcessError;
use crate::runtime::{Machine, RuntimeConfig};
use apiserver::ServiceCidr;
use rt::task::{AbortOnDrop, BoxFuture};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use std::fmt;
use std::net::IpAddr;
use store::Format;
use store::server::{MemberAddress, MemberConfig, StopReason};

/// A server with the addresses at which others reach it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Named {
    pub name: String,
    /// `host:port` where members of the store reach it.
    pub peer: String,
    /// `host:port` of its API server.
    pub api: String,
}

/// Configuration of a server process.
#[derive(Clone, Debug)]
pub struct ServerProcessConfig {
    /// Name of this server, which is in `servers`.
    pub name: String,
    pub data_dir: String,
    /// All servers of the cluster, the same for each of them, in the same order.
    pub servers: Vec<Named>,
    /// Address to listen on for members of the store, if it is not the one at which they reach this server.
    pub listen_peer: Option<String>,
    /// Address to listen on for clients, if it is not the one at which they reach this server.
    pub listen: Option<String>,
    /// Further names and addresses by which clients reach it.
    pub names: Vec<String>,
    /// Range from which nodes and their pods get addresses.
    pub pods: PodRange,
    /// Range of the cluster IPs of Services.
    pub services: ServiceCidr,
    /// Token to join the existing servers at the first start; `None` for the very first server.
    pub token: Option<JoinToken>,
    /// Newest format in which the store reads and writes its log and snapshots.
    pub store_format: Format,
    pub options: ServerOptions,
}

impl ServerProcessConfig {
    /// Returns the default configuration of one of `servers`.
    pub fn new(name: &str, data_dir: &str, servers: Vec<Named>) -> Self {
        Self {
            name: name.to_owned(),
            data_dir: data_dir.to_owned(),
            servers,
            listen_peer: None,
            listen: None,
            names: Vec::new(),
            pods: PodRange::default(),
            services: ServiceCidr::default(),
            token: None,
            store_format: Format::LATEST,
            options: ServerOptions::default(),
        }
    }
}

/// A running server. Dropping it stops it at once, like a kill.
#[derive(Debug)]
pub struct ServerProcess {
    launched: Launched,
    kubeconfig: String,
    tokens: [String; 2],
}

impl ServerProcess {
    /// Starts a server. When this returns, it listens, but the cluster may still have to elect a leader.
    ///
    /// # Errors
    /// Nothing runs if this fails.
    pub fn start(config: ServerProcessConfig) -> BoxFuture<'static, Result<Self, ProcessError>> {
        Box::pin(async move {
            let own = own(&config)?.clone();
            apart(config.pods, config.services)?;
            // Begins with a check that changes nothing: a port in use must not leave a directory behind.
            let listen = free_address(config.listen.as_ref().unwrap_or(&own.api)).await?;
            let data = DataDir::open(&config.data_dir, Purpose::Server).await?;
            if let Some(token) = &config.token
                && !Keyring::is_in(&data.dir).await?
            {
                let others: Vec<String> =
                    config.servers.iter().filter(|server| **server != own).map(|server| server.api.clone()).collect();
                let welcome = join::ask(&others, token, Role::Server, &own.name, None).await?;
                let given = welcome.server.ok_or_else(|| JoinError::NotUnderstood("it contains no keys".to_owned()))?;
                given
                    .keyring(&welcome.authority)
                    .write(&data.dir, config.options.encryption_key_file.as_deref())
                    .await?;
            }
            let kubeconfig = format!("{}/kubeconfig", config.data_dir);
            let others = config.servers.iter().filter(|server| **server != own).cloned().collect();
            let launch = Launch {
                purpose: Purpose::Server,
                store: store_config(&config, &own, &data),
                listen,
                names: config.names.iter().cloned().chain([host(&own.api).to_owned()]).collect(),
                advertise: advertised(&config, &own).await,
                known: KnownCluster { own, others },
                pods: config.pods,
                services: config.services,
                kubeconfig: &kubeconfig,
                options: &config.options,
            };
            let tokens = [Role::Server, Role::Agent].map(|role| format!("{}/{}", config.data_dir, token_file(role)));
            Ok(Self { launched: launch.start(data).await?, kubeconfig, tokens })
        })
    }

    /// Returns the path of the kubeconfig.
    pub fn kubeconfig(&self) -> &str {
        &self.kubeconfig
    }

    /// Returns the paths of the files with the tokens for joining servers and agents, in this order.
    pub fn tokens(&self) -> &[String; 2] {
        &self.tokens
    }

    /// Waits until a role has stopped, and returns the reason. May be dropped and called again.
    pub async fn stopped(&self) -> StopReason {
        self.launched.server.stopped().await
    }

    /// Stops gracefully: hands leadership over and gives pending requests a moment to finish. Everything is durable
    /// when this returns.
    pub async fn shutdown(&self) -> StopReason {
        self.launched.server.shutdown().await
    }
}

/// Returns this server's own entry.
fn own(config: &ServerProcessConfig) -> Result<&Named, ProcessError> {
    let names: Vec<&str> = config.servers.iter().map(|server| server.name.as_str()).collect();
    config.servers.iter().find(|server| server.name == config.name).ok_or_else(|| {
        ProcessError::Config(format!("the name {} does not match any --server: {}", config.name, names.join(", ")))
    })
}

fn store_config(config: &ServerProcessConfig, own: &Named, data: &DataDir) -> MemberConfig {
    let address = |server: &Named| MemberAddress::new(&server.name, &server.peer, &server.api);
    let members: BTreeMap<u64, MemberAddress> = (1..).zip(config.servers.iter().map(address)).collect();
    let own_id = (1..).zip(&config.servers).find(|(_, server)| *server == own).map_or(0, |(id, _)| id);
    let mut store = MemberConfig::new(own_id, members, &format!("{}/store", data.dir.path()));
    store.format = config.store_format;
    store.listen_peer =
        (config.servers.len() > 1).then(|| config.listen_peer.clone().unwrap_or_else(|| own.peer.clone()));
    store
}

/// Returns the address at which the nodes' pods reach this server. Its host may be a name, which endpoints cannot have: then
/// it is the machine's own address.
async fn advertised(config: &ServerProcessConfig, own: &Named) -> Option<IpAddr> {
    match host(&own.api).parse() {
        Ok(ip) => Some(ip),
        Err(_) if config.pods.is_hollow() => None,
        Err(_) => Machine::examine().await.ok().map(|machine| machine.ip),
    }
}

/// Returns the host of an address, without port and brackets.
pub(crate) fn host(address: &str) -> &str {
    let host = address.rsplit_once(':').map_or(address, |(host, _)| host);
    host.trim_start_matches('[').trim_end_matches(']')
}

/// Configuration of an agent process.
#[derive(Clone, Debug)]
pub struct AgentProcessConfig {
    pub node: String,
    /// The node's address. By default that of this machine, or for hollow containers one derived from the node's name.
    pub ip: Option<IpAddr>,
    pub runtime: RuntimeConfig,
    pub data_dir: String,
    /// `host:port` of API servers. The agent is told of the others when it joins.
    pub servers: Vec<String>,
    /// Token to join with if there is no certificate or only an old one.
    pub token: Option<JoinToken>,
    /// Labels that the Node gets when it is created, besides those that every Node has.
    pub labels: BTreeMap<String, String>,
}

/// A running node agent. Dropping it stops it at once, like a kill.
pub struct AgentProcess {
    agent: Agent,
    _renewal: AbortOnDrop<()>,
    _dir: DataDir,
}

impl AgentProcess {
    /// Joins the cluster if necessary, and starts the agent.
    ///
    /// # Errors
    /// Nothing runs if this fails.
    pub fn start(config: AgentProcessConfig) -> BoxFuture<'static, Result<Self, ProcessError>> {
        Box::pin(async move {
            config.runtime.check().await?;
            let ip = match config.ip {
                Some(ip) => ip,
                None if config.runtime.is_real() => Machine::examine().await?.ip,
                None => PodRange::default().node_named(&config.node),
            };
            let data = DataDir::open(&config.data_dir, Purpose::Agent).await?;
            let keys = AgentKeys::open(&config, ip, &data).await?;
            let servers = keys.servers().to_vec();
            let dir = format!("{}/nodes/{}", data.dir.path(), config.node);
            let mut agent = AgentConfig::new(&config.node, ip, &dir, servers);
            agent.runtime = config.runtime.clone();
            agent.labels.clone_from(&config.labels);
            agent.tls = keys.client().clone();
            agent.network_tls = keys.network().clone();
            agent.server_tls = keys.server().cloned();
            agent.keys = Some(keys.shared().clone());
            // Hollow containers have no network of their own, and this machine's is left alone.
            agent.serves_services = false;
            let agent = Agent::start(agent).await?;
            let renewal = rt::task::spawn("certificates", keys.renew()).abort_on_drop();
            Ok(Self { agent, _renewal: renewal, _dir: data })
        })
    }

    /// Stops the agent once its pending writes are on disk. The node's containers continue to run.
    pub async fn shutdown(self) {
        self.agent.shutdown().await;
    }
}

impl fmt::Debug for AgentProcess {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("AgentProcess").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_host_is_what_comes_before_the_port() {
        assert_eq!([host("a.example:1"), host("[::1]:1"), host("10.0.0.1:6443")], ["a.example", "::1", "10.0.0.1"]);
    }
}
