//! An agent: a node's kubelet over its container runtime, and its service proxy.

use crate::identity::NetworkKeys;
use crate::network::{self, NodeNetwork};
use crate::runtime::{Opened, RuntimeConfig, RuntimeError};
use client::{Client, ClientConfig};
use hollow::{Hollow, HollowConfig, HollowFaults, Programs, StandardPrograms};
use kubelet::ContainerRuntime;
use kubelet::csi::Drivers;
use linux::Linux;
use proxy::{ProxyConfig, ProxyView};
use rt::task::{AbortOnDrop, BoxFuture};
use rt::tls::{ClientTls, ServerTls};
use std::collections::BTreeMap;
use std::fmt;
use std::io;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Port of the Service `kubernetes`, through which pods reach the API servers.
const API_PORT: u16 = 443;

/// Port on which agents listen, the same as in Kubernetes.
pub(crate) const KUBELET_PORT: u16 = 10_250;

/// Minimum time between two reports of a node's status. Kubernetes waits 10 s, but the status rarely changes, and people
/// should see a change at once.
const STATUS_INTERVAL: Duration = Duration::from_millis(100);

/// Configuration of an agent.
#[derive(Clone)]
pub struct AgentConfig {
    pub node: String,
    pub ip: IpAddr,
    /// Directory for the state of the agent and of its container runtime.
    pub data_dir: String,
    /// Addresses of all API servers; the first is preferred.
    pub api_servers: Vec<String>,
    /// TLS settings of the connections to them; no TLS by default.
    pub tls: ClientTls,
    /// TLS settings under which the node's network asks them, which has rights of its own.
    pub network_tls: ClientTls,
    /// TLS settings of the agent's own server, which serves logs and terminals. Without them there is no such server.
    pub server_tls: Option<ServerTls>,
    pub zone: String,
    /// Further labels of the Node. A zone among them replaces `zone`.
    pub labels: BTreeMap<String, String>,
    /// The cluster's DNS domain.
    pub domain: String,
    pub runtime: RuntimeConfig,
    /// The programs that hollow containers run.
    pub programs: Arc<dyn Programs>,
    /// Faults of hollow containers, for trials.
    pub faults: HollowFaults,
    /// CSI drivers of a hollow node, for trials. A node with real containers finds its drivers by their sockets.
    pub drivers: Option<Drivers>,
    /// A kernel on which hollow pods get volumes and cgroups, for trials.
    pub kernel: Option<Linux>,
    /// Certificate for the processes that run beside this one; without it, the node has no gateway.
    pub(crate) keys: Option<NetworkKeys>,
    /// True if a node with hollow containers runs a service proxy and enforces NetworkPolicies, whose tables its simulated
    /// network has to accept. Nodes with real containers always do.
    pub serves_services: bool,
    /// View through which trials observe the service proxy.
    pub proxy: Arc<ProxyView>,
}

impl AgentConfig {
    /// Returns a configuration for the zone `local`, with hollow containers that behave as their images' names say.
    pub fn new(node: &str, ip: IpAddr, data_dir: &str, api_servers: Vec<String>) -> Self {
        Self {
            node: node.to_owned(),
            ip,
            data_dir: data_dir.to_owned(),
            api_servers,
            tls: ClientTls::default(),
            network_tls: ClientTls::default(),
            server_tls: None,
            zone: "local".to_owned(),
            labels: BTreeMap::new(),
            domain: "cluster.local".to_owned(),
            runtime: RuntimeConfig::default(),
            programs: Arc::new(StandardPrograms),
            faults: HollowFaults::new(),
            drivers: None,
            kernel: None,
            keys: None,
            serves_services: true,
            proxy: Arc::default(),
        }
    }
}

/// The reason why an agent cannot start, as a sentence for the operator.
#[derive(Debug, thiserror::Error)]
pub enum AgentError {
    /// The runtime's state cannot be read.
    #[error("cannot read the container runtime's state in {path}: {error}")]
    Hollow { path: String, error: io::Error },
    /// The real container runtime cannot be used.
    #[error(transparent)]
    Runtime(#[from] RuntimeError),
    /// The node agent's records cannot be read.
    #[error(transparent)]
    Kubelet(#[from] kubelet::StartError),
}

/// Label with the zone of a Node.
const ZONE: &str = "topology.kubernetes.io/zone";

/// A running node agent. Dropping it stops it at once, like a kill.
pub struct Agent {
    kubelet: kubelet::Agent,
    _proxy: Option<AbortOnDrop<()>>,
    _network: Option<NodeNetwork>,
    _plugins: Vec<AbortOnDrop<()>>,
}

impl Agent {
    /// Starts the kubelet and the service proxy. When this returns, the state on disk is read and running containers
    /// are adopted.
    ///
    /// # Errors
    /// Fails if the configuration or the data directory cannot be used.
    pub fn start(mut config: AgentConfig) -> BoxFuture<'static, Result<Self, AgentError>> {
        Box::pin(async move {
            if config.runtime.is_real() {
                // Names in the kernel follow from it, and the gateway is given it.
                let absolute = std::path::absolute(&config.data_dir).map_err(RuntimeError::Machine)?;
                config.data_dir = absolute.to_string_lossy().into_owned();
            }
            let client_with = |tls: &ClientTls, component: &str| {
                let tls = tls.clone();
                Client::new(ClientConfig { tls, ..ClientConfig::new(config.api_servers.clone(), component) })
            };
            let client = |component: &str| client_with(&config.network_tls, component);
            let real = config.runtime.open(&config.data_dir, config.ip).await?;
            let mut kubelet_config = kubelet::AgentConfig::new(&config.node, config.ip, &config.data_dir);
            kubelet_config.status_interval = STATUS_INTERVAL;
            kubelet_config.upkeep = config.runtime.upkeep.clone();
            kubelet_config.labels.insert(ZONE.to_owned(), config.zone.clone());
            kubelet_config.labels.extend(config.labels.clone());
            if let Some(tls) = config.server_tls.clone() {
                kubelet_config.listen = Some(SocketAddr::new(config.ip, KUBELET_PORT));
                kubelet_config.tls = tls;
            }
            let (mut network, mut plugins) = (None, Vec::new());
            let runtime: Arc<dyn ContainerRuntime> = match real {
                Some(Opened { runtime, cgroup_driver, capacity, folders }) => {
                    kubelet_config.capacity = capacity;
                    kubelet_config.folders = folders;
                    plugins = serve_plugins(&mut kubelet_config);
                    kubelet_config.containers.cgroup_driver = Some(cgroup_driver);
                    let services = config.runtime.services;
                    kubelet_config.containers.api_server = Some((services.at(1).to_string(), API_PORT));
                    kubelet_config.containers.cluster_dns = vec![IpAddr::V4(services.dns())];
                    kubelet_config.containers.cluster_domain.clone_from(&config.domain);
                    let started = NodeNetwork::start(&config, runtime.clone(), client).await;
                    kubelet_config.guard = Some(started.guard.clone());
                    network = Some(started);
                    runtime
                }
                None => {
                    kubelet_config.drivers.clone_from(&config.drivers);
                    let hollow = HollowConfig::new(&config.node, config.ip, &config.data_dir);
                    let hollow = HollowConfig { has_filesystem: config.kernel.is_some(), ..hollow };
                    let hollow = Hollow::open(hollow, config.programs.clone(), config.faults.clone()).await;
                    let hollow =
                        Arc::new(hollow.map_err(|error| AgentError::Hollow { path: config.data_dir.clone(), error })?);
                    if config.serves_services {
                        kubelet_config.guard =
                            Some(network::guard_simulated(&config.node, hollow.clone(), client("network-policies")));
                    }
                    hollow
                }
            };
            let linux = config.kernel.clone().or_else(|| runtime.has_filesystem().then(Linux::real));
            let kubelet =
                kubelet::Agent::start(linux, kubelet_config, client_with(&config.tls, "kubelet"), runtime).await?;
            let proxy = (config.serves_services && network.is_none()).then(|| {
                let proxy =
                    ProxyConfig { view: config.proxy.clone(), ..ProxyConfig::new(&config.node, &config.domain) };
                let client = client("kube-proxy");
                rt::task::supervise("proxy", move || proxy::run(proxy.clone(), client.clone()))
            });
            Ok(Self { kubelet, _proxy: proxy, _network: network, _plugins: plugins })
        })
    }

    /// Returns the node's kubelet.
    pub fn kubelet(&self) -> &kubelet::Agent {
        &self.kubelet
    }

    /// Stops the agent once its pending writes are on disk. The node's containers continue to run.
    pub fn shutdown(self) -> BoxFuture<'static, ()> {
        Box::pin(async move {
            self.kubelet.shutdown().await;
        })
    }
}

/// Starts the tasks through which the plug-ins of a node reach its agent.
fn serve_plugins(config: &mut kubelet::AgentConfig) -> Vec<AbortOnDrop<()>> {
    let drivers = plugins::watch_drivers(config.folders.clone(), config.drivers.insert(Drivers::default()).clone());
    let devices = plugins::serve_devices(config.folders.clone(), config.device_plugins.get_or_insert_default().clone());
    vec![
        rt::task::spawn("plugins-drivers", drivers).abort_on_drop(),
        rt::task::spawn("plugins-devices", devices).abort_on_drop(),
    ]
}

impl fmt::Debug for Agent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Agent").finish_non_exhaustive()
    }
}
