//! Runs a node's agent as a standalone process.
//!
//! ```text
//! n1 ── join ─▶ any server;  n1 ── TLS, its certificate ─▶ any available API server
//! ```
//!
//! Once an agent has joined, it no longer needs a token.

use crate::agent::AgentProcessError;
use crate::agent::aws::{self, NodeSettings};
use crate::agent::keys::AgentKeys;
use crate::data_dir::{DataDir, Purpose};
use crate::pki::join::JoinToken;
use kubelet::Registration;
use roles::{Agent, AgentConfig, Machine, PodRange, RuntimeConfig};
use rt::task::{AbortOnDrop, BoxFuture};
use std::fmt;
use std::net::IpAddr;

/// Configuration of an agent process.
#[derive(Clone, Debug)]
pub struct AgentProcessConfig {
    /// May be empty on AWS, where it is the instance's ID.
    pub node: String,
    pub aws: Option<NodeSettings>,
    /// The node's address. By default that of this machine, or for hollow containers one derived from the node's name.
    pub ip: Option<IpAddr>,
    pub runtime: RuntimeConfig,
    pub data_dir: String,
    /// `host:port` of API servers. The agent discovers the others when it joins.
    pub servers: Vec<String>,
    /// Token to join with if the certificate is missing or outdated.
    pub token: Option<JoinToken>,
    pub registration: Registration,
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
    pub fn start(mut config: AgentProcessConfig) -> BoxFuture<'static, Result<Self, AgentProcessError>> {
        Box::pin(async move {
            config.runtime.check().await?;
            let aws = aws::connect(&mut config).await?;
            let ip = match config.ip {
                Some(ip) => ip,
                None if config.runtime.is_real() => Machine::examine().await?.ip,
                None => PodRange::default().node_named(&config.node),
            };
            let data = DataDir::open(&config.data_dir, Purpose::Agent).await?;
            let dir = format!("{}/nodes/{}", data.dir.path(), config.node);
            let keys = AgentKeys::open(&config, aws.as_ref(), ip, &data, &dir).await?;
            let mut agent = AgentConfig::new(&config.node, ip, &dir, config.servers.clone());
            agent.runtime = config.runtime.clone();
            agent.registration = config.registration.clone();
            keys.equip(&mut agent);
            if let Some(aws) = aws {
                aws::equip(aws, &mut agent);
            }
            // Hollow containers have no network of their own, and must not change the host's.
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
