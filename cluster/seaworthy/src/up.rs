//! A whole cluster in one process: an embedded store with one member, the control plane, and nodes, which are hollow
//! ones or this machine as a real one.
//!
//! ```text
//! data directory ─▶ authority, token ─▶ Server (store without listeners, API server with TLS) ◀─TLS─ Agents
//!                                        └─▶ kubeconfig                                    controllers, scheduler
//! ```
//!
//! All state is in the data directory, so the process can be killed at any time and resume later: pods keep their UIDs,
//! and hollow containers appear to have kept running.
//!
//! The lock on the data directory proves that no other server exists. So the roles start in order without retries, and
//! take their Leases in a new epoch without waiting for a predecessor.
//!
//! **Invariant:** only the API server listens, and hollow nodes and their pods on loopback; no request is served
//! without a token or a certificate (`ports_and_file_permissions_are_minimal` in tests/integration/up.rs).

use crate::data_dir::{DataDir, DataDirError, Purpose};
use crate::pki::MASTERS;
use crate::pki::identity::Authority;
use crate::pki::join::{network_user, node_user};
use crate::server::ServerProcessError;
use crate::server::control_settings::{ListenError, apart, free_address, reached_at};
use crate::server::launch::{Launch, Launched};
use crate::server::membership::{KnownCluster, Named, Ranges, Stage};
use crate::server::options::ServerOptions;
use api::core::v1::Node;
use api::{ObjectExt, is_node_ready};
use apiserver::ServiceCidr;
use client::{Client, ClientConfig, ListOptions};
use kubelet::Registration;
use roles::{Agent, AgentConfig, AgentError, Machine, PodRange, RuntimeConfig, RuntimeError, up_address};
use rt::task::BoxFuture;
use rt::time::{Timestamp, sleep};
use rt::tls::TlsError;
use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::net::SocketAddr;
use std::time::Duration;
use store::server::{MemberConfig, StopReason};

/// Interval between checks whether the nodes are ready, too short for a person to notice.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// Configuration of a whole cluster in one process.
#[derive(Clone, Debug)]
pub struct UpConfig {
    pub data_dir: String,
    /// Address on which the API server listens, `ip:port`; port 0 picks a free one.
    pub listen: String,
    /// Additional names and addresses by which clients reach it.
    pub names: Vec<String>,
    /// Number of hollow nodes. With real containers, this machine is the only node.
    pub nodes: u32,
    /// Range from which pods and hollow nodes get addresses.
    pub pods: PodRange,
    /// Range of the cluster IPs of Services.
    pub services: ServiceCidr,
    pub runtime: RuntimeConfig,
    /// Settings of each Node.
    pub registration: Registration,
    /// Path of the kubeconfig; by default in the data directory.
    pub kubeconfig: Option<String>,
    pub options: ServerOptions,
}

impl UpConfig {
    /// Returns a configuration with one hollow node, and the API server on loopback at Kubernetes' port.
    pub fn new(data_dir: &str) -> Self {
        Self {
            data_dir: data_dir.to_owned(),
            listen: "127.0.0.1:6443".to_owned(),
            names: Vec::new(),
            nodes: 1,
            pods: PodRange::default(),
            services: ServiceCidr::default(),
            runtime: RuntimeConfig::default(),
            registration: Registration::default(),
            kubeconfig: None,
            options: ServerOptions::default(),
        }
    }
}

/// An error starting or running a cluster. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum UpError {
    /// The configuration is invalid.
    #[error("{0}")]
    Config(String),
    /// The address cannot be listened on.
    #[error(transparent)]
    Listen(#[from] ListenError),
    /// The data directory cannot be used.
    #[error(transparent)]
    DataDir(#[from] DataDirError),
    /// The server cannot start or continue.
    #[error(transparent)]
    Server(#[from] ServerProcessError),
    /// A certificate cannot be issued.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// This machine cannot be a node.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// One of the nodes cannot start.
    #[error("node {node}: {error}")]
    Node { node: String, error: AgentError },
}

/// A running cluster. Dropping it stops it at once, like a kill.
pub struct Up {
    // Dropped in this order: nodes before the server that they talk to.
    agents: Vec<Agent>,
    nodes: Vec<String>,
    launched: Launched,
    admin: Client,
    address: SocketAddr,
    kubeconfig: String,
}

impl Up {
    /// Starts a cluster. When this returns, everything runs and the kubeconfig is written, but nodes may not be ready
    /// yet.
    ///
    /// # Errors
    /// Nothing runs if this fails.
    pub fn start(config: UpConfig) -> BoxFuture<'static, Result<Self, UpError>> {
        Box::pin(async move {
            check(&config)?;
            config.runtime.check().await?;
            let machines = machines(&config).await?;
            // Run the read-only check first: a port in use must not leave a directory behind.
            let listen = free_address(&config.listen).await?;
            let data = DataDir::open(&config.data_dir, Purpose::Up).await?;
            let stage = Stage::enter(&data.dir, false).await?;
            crate::server::backend::check_kind(&config.data_dir, stage, config.options.etcd.is_some()).await?;
            let address = reached_at(listen);
            let api_server = address.to_string();
            let kubeconfig = config.kubeconfig.clone().unwrap_or_else(|| format!("{}/kubeconfig", config.data_dir));
            // Real pods reach the API server at their node's address, even if it listens on all addresses.
            let node_ip = machines.first().filter(|_| config.runtime.is_real()).map(|machine| machine.ip);
            let own = Named { name: up_address().name, peer: up_address().peer, api: api_server.clone() };
            let ranges = Ranges { pods: config.pods, services: config.services };
            let last = KnownCluster::read(&config.data_dir).await?;
            if let Some(restored) = last.as_ref().filter(|last| last.is_just_restored() && last.ranges != ranges) {
                return Err(restored.ranges.contradicted().into());
            }
            let launch = Launch {
                purpose: Purpose::Up,
                known: KnownCluster::new(own, Vec::new(), ranges, last),
                given: Vec::new(),
                stage,
                closed: None,
                problem: None,
                store: store_config(&data),
                listen,
                names: config.names.iter().cloned().chain(node_ip.map(|ip| ip.to_string())).collect(),
                advertise: node_ip.or(Some(listen.ip())),
                kubeconfig: &kubeconfig,
                options: &config.options,
            };
            let launched = launch.start(data).await?;

            let (authority, now) = (&launched.shared.authority, Timestamp::now());
            let mut agents = Vec::new();
            for machine in &machines {
                agents.push(agent(&config, machine, &launched.data, &api_server, authority, now).await?);
            }
            let nodes = machines.into_iter().map(|machine| machine.name).collect();
            let tls = authority.client("seaworthy-up", Some(MASTERS), now)?;
            let admin = Client::new(ClientConfig { tls, ..ClientConfig::new(vec![api_server], "seaworthy-up") });
            Ok(Self { agents, nodes, launched, admin, address, kubeconfig })
        })
    }

    /// Returns the address at which this machine reaches the API server.
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the path of the kubeconfig.
    pub fn kubeconfig(&self) -> &str {
        &self.kubeconfig
    }

    /// Returns a client with administrator rights.
    pub fn admin(&self) -> &Client {
        &self.admin
    }

    /// Returns the names of the nodes.
    pub fn nodes(&self) -> &[String] {
        &self.nodes
    }

    /// Waits until every node is ready.
    pub fn ready(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            loop {
                match self.admin.list::<Node>("", &ListOptions::default()).await {
                    Ok(nodes) => {
                        let ready: BTreeSet<&str> =
                            nodes.items.iter().filter(|node| is_node_ready(node)).map(|node| node.name()).collect();
                        if self.nodes.iter().all(|name| ready.contains(name.as_str())) {
                            return;
                        }
                    }
                    Err(error) => tracing::debug!(%error, "cannot list nodes yet"),
                }
                // The cost of a list grows with the number of nodes.
                sleep(POLL_INTERVAL.max(Duration::from_millis(self.nodes.len() as u64))).await;
            }
        })
    }

    /// Waits until the cluster cannot continue, and returns the reason. Cancel safe.
    pub async fn failed(&self) -> UpError {
        self.launched.failed().await.into()
    }

    /// Stops gracefully: stops the nodes, hands leadership over, and gives pending requests a moment to finish.
    /// Everything is durable when this returns.
    pub fn shutdown(self) -> BoxFuture<'static, StopReason> {
        Box::pin(async move {
            for agent in self.agents {
                agent.shutdown().await;
            }
            self.launched.shutdown().await
        })
    }
}

impl fmt::Debug for Up {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Up").field("address", &self.address).finish_non_exhaustive()
    }
}

fn check(config: &UpConfig) -> Result<(), UpError> {
    if config.runtime.is_real() == config.pods.is_hollow() {
        let whose = if config.runtime.is_real() { "real pods cannot" } else { "only real pods can" };
        return Err(UpError::Config(format!(
            "{whose} have addresses in {}; choose another range with --pod-cidr",
            config.pods
        )));
    }
    apart(config.pods, config.services)?;
    if config.runtime.is_real() {
        return Ok(());
    }
    if config.nodes > 1 && config.registration.provider_id.is_some() {
        return Err(UpError::Config("--provider-id names one machine; use it with one node".to_owned()));
    }
    if config.nodes > config.pods.nodes() {
        let (range, most) = (config.pods, config.pods.nodes());
        return Err(UpError::Config(format!(
            "{} has addresses for {most} nodes, not for {}; choose a larger range with --pod-cidr",
            range, config.nodes
        )));
    }
    Ok(())
}

fn store_config(data: &DataDir) -> MemberConfig {
    let members = BTreeMap::from([(1, up_address())]);
    let mut config = MemberConfig::new(1, members, &format!("{}/store", data.dir.path()));
    config.listen_peer = None;
    config
}

/// Returns the machines that are the cluster's nodes.
async fn machines(config: &UpConfig) -> Result<Vec<Machine>, UpError> {
    if config.runtime.is_real() {
        let io = |error| DataDirError::Io { path: config.data_dir.clone(), error };
        let mut past = roles::past_nodes(&config.data_dir).await.map_err(io)?;
        past.retain(|node| !node.runtimes.is_empty());
        let mut machine = Machine::examine().await?;
        // The node's containers and volumes stay with its name if the host gets another.
        if let [node] = &past[..] {
            machine.name.clone_from(&node.name);
        }
        return Ok(vec![machine]);
    }
    let hollow = |place| Machine { name: format!("hollow-{}", place + 1), ip: config.pods.node(place) };
    Ok((0..config.nodes).map(hollow).collect())
}

async fn agent(
    config: &UpConfig,
    machine: &Machine,
    data: &DataDir,
    api_server: &str,
    authority: &Authority,
    now: Timestamp,
) -> Result<Agent, UpError> {
    let node = &machine.name;
    let dir = format!("{}/nodes/{node}", data.dir.path());
    let mut agent = AgentConfig::new(node, machine.ip, &dir, vec![api_server.to_owned()]);
    agent.runtime = RuntimeConfig { pods: config.pods, services: config.services, ..config.runtime.clone() };
    agent.registration = config.registration.clone();
    agent.tls = authority.client(&node_user(node), Some("system:nodes"), now)?;
    let (network, networks) = network_user(node);
    agent.network_tls = authority.client(&network, Some(networks), now)?;
    agent.server_tls = Some(authority.node_server(node, agent.ip, now)?);
    agent.keys = Some(authority.network_keys(node, now)?);
    // Hollow containers have no network of their own, and must not change the host's.
    agent.serves_services = false;
    Agent::start(agent).await.map_err(|error| UpError::Node { node: node.clone(), error })
}
