//! The container runtime of a node: hollow containers in memory, or real ones.

use crate::addresses::PodRange;
use crate::agent::claim::{self, ClaimError};
use crate::agent::network;
use crate::files;
use apiserver::ServiceCidr;
use cri::containerd::{self, ContainerdConfig, Registries};
use cri::{Cri, CriConfig};
use kubelet::images::{Plugin, load_plugins};
use kubelet::upkeep::Upkeep;
use kubelet::upkeep::cgroups::CgroupDriver;
use kubelet::{Capacity, ContainerRuntime, Folders};
use linux::Linux;
use podnet::PodNetwork;
use rt::disk::Dir;
use rt::task::BoxFuture;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::str::FromStr;
use std::sync::Arc;

/// The kind of a node's container runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum RuntimeKind {
    /// In-memory programs that simulate containers.
    #[default]
    Hollow,
    /// A containerd that the node runs itself.
    Containerd,
    /// The machine's runtime that listens on the socket at this path.
    Socket(String),
}

/// An error for an unknown runtime. Its message is meant for the operator.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("unknown container runtime {0:?}; use hollow, containerd or unix:///PATH/TO/SOCKET")]
pub struct RuntimeKindError(String);

impl FromStr for RuntimeKind {
    type Err = RuntimeKindError;

    fn from_str(text: &str) -> Result<Self, RuntimeKindError> {
        match (text, text.strip_prefix("unix://")) {
            ("hollow", _) => Ok(RuntimeKind::Hollow),
            ("containerd", _) => Ok(RuntimeKind::Containerd),
            (_, Some(path)) if path.starts_with('/') => Ok(RuntimeKind::Socket(path.to_owned())),
            _ => Err(RuntimeKindError(text.to_owned())),
        }
    }
}

impl fmt::Display for RuntimeKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RuntimeKind::Hollow => f.write_str("hollow"),
            RuntimeKind::Containerd => f.write_str("containerd"),
            RuntimeKind::Socket(path) => write!(f, "unix://{path}"),
        }
    }
}

/// Directory in which CNI plugins install their configuration.
const CNI_CONF_DIR: &str = "/etc/cni/net.d";

/// File in a node's directory with the socket path of the external runtime that the node uses.
pub(crate) const SOCKET: &str = "runtime-socket";

/// Addresses of name servers by zone, such as `corp.example`.
pub type StubZones = BTreeMap<String, Vec<SocketAddr>>;

/// Configuration of a node's container runtime.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RuntimeConfig {
    pub kind: RuntimeKind,
    /// Mirrors and authorities of registries, for a containerd that the node runs itself.
    pub registries: Registries,
    /// Image archives for this containerd to import, or directories of such archives.
    pub image_archives: Vec<String>,
    /// Files to merge into the configuration of this containerd.
    pub containerd_configs: Vec<String>,
    /// Path of the configuration of credential providers, and the directory of their programs.
    pub credential_plugins: Option<(String, String)>,
    /// Address range of all pods of the cluster. Traffic within it keeps its source address.
    pub pods: PodRange,
    /// Address range of the cluster IPs of Services.
    pub services: ServiceCidr,
    /// How traffic reaches the pods of other nodes.
    pub pod_network: PodNetwork,
    /// True if another program serves the addresses and ports of Services.
    pub has_foreign_proxy: bool,
    /// True if Services and Ingresses use the pods of nodes that this one cannot reach, as in Kubernetes.
    pub keeps_unreachable_nodes: bool,
    /// The proxies in front of Ingresses.
    pub trusted_proxies: ingress::TrustedProxies,
    /// File that gets a line for each request to an Ingress.
    pub ingress_access_log: Option<String>,
    /// Name servers to which cluster DNS forwards queries for specific zones.
    pub stub_zones: StubZones,
    /// Path of this program, which the node's gateway runs as well. Without it the node serves neither cluster DNS nor
    /// Ingresses.
    pub program: Option<String>,
    /// Settings for node maintenance, such as eviction and garbage collection.
    pub upkeep: Upkeep,
    /// Directory for the files of pods, including their logs. Defaults to that of Kubernetes.
    pub root_dir: Option<String>,
}

/// An error running real containers. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum RuntimeError {
    /// The node's own containerd does not start.
    #[error(transparent)]
    Containerd(#[from] containerd::StartError),
    /// The directory for the files of pods cannot be used.
    #[error(transparent)]
    Claim(#[from] ClaimError),
    /// The machine's runtime does not respond.
    #[error(transparent)]
    Cri(#[from] cri::OpenError),
    /// The configuration of the credential providers is invalid.
    #[error("cannot load the image credential providers: {0}")]
    Plugins(String),
    /// The machine's properties cannot be read.
    #[error("cannot read this machine's properties: {0}")]
    Machine(std::io::Error),
    /// A node's pods cannot be stopped in the machine's runtime.
    #[error(
        "cannot end the node's pods in the container runtime at {socket}: {error}; start the runtime, or delete \
         {file} if it no longer exists"
    )]
    Pods {
        socket: String,
        error: String,
        /// The file that names the runtime.
        file: String,
    },
    /// The node's network state cannot be removed from the kernel.
    #[error("cannot remove the node's network: {0}")]
    Network(std::io::Error),
    /// A file of a node cannot be read or removed.
    #[error("{file}: {error}")]
    Io { file: String, error: std::io::Error },
    /// The machine has no address that others can reach.
    #[error("this machine has no address that other machines can reach; set one with --ip")]
    NoAddress,
}

/// A real runtime, with everything that the agent has to know about it and the machine.
pub(crate) struct Opened {
    pub(crate) runtime: Arc<dyn ContainerRuntime>,
    pub(crate) cgroup_driver: CgroupDriver,
    pub(crate) capacity: Capacity,
    pub(crate) folders: Folders,
}

/// A real machine as a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Machine {
    /// The host name, reduced to the characters that a Node name allows.
    pub name: String,
    /// The address by which others reach it.
    pub ip: IpAddr,
}

impl Machine {
    /// Reads the properties of this machine.
    ///
    /// # Errors
    /// Fails if they cannot be read, or if the machine has no address.
    pub fn examine() -> BoxFuture<'static, Result<Self, RuntimeError>> {
        Box::pin(async move {
            let linux = Linux::real();
            let facts = linux.machine.facts().await.map_err(RuntimeError::Machine)?;
            let addresses = linux.network.addresses().await.map_err(RuntimeError::Machine)?;
            let ip = addresses.of_node().ok_or(RuntimeError::NoAddress)?;
            Ok(Self { name: node_name(&facts.hostname), ip })
        })
    }
}

/// Returns the name of a Node for a host name, which may have characters that the API refuses.
pub fn node_name(hostname: &str) -> String {
    let allowed = |c: char| if c.is_ascii_alphanumeric() || c == '.' { c.to_ascii_lowercase() } else { '-' };
    let name: String = hostname.chars().map(allowed).collect();
    let name = name.trim_matches(['-', '.']);
    if name.is_empty() { "node".to_owned() } else { name.to_owned() }
}

impl RuntimeConfig {
    /// Returns whether containers are real.
    pub fn is_real(&self) -> bool {
        self.kind != RuntimeKind::Hollow
    }

    /// Checks that this machine has everything that the runtime needs, and changes nothing.
    ///
    /// # Errors
    /// Returns what is missing, and how to get it.
    pub fn check(&self) -> BoxFuture<'_, Result<(), RuntimeError>> {
        Box::pin(async move {
            self.load_plugins().await?;
            match self.kind {
                RuntimeKind::Hollow | RuntimeKind::Socket(_) => Ok(()),
                RuntimeKind::Containerd => Ok(containerd::check(&Linux::real()).await?),
            }
        })
    }

    /// Reads the configuration of the credential providers.
    pub(crate) async fn load_plugins(&self) -> Result<Vec<Arc<Plugin>>, RuntimeError> {
        let Some((config, bin_dir)) = &self.credential_plugins else { return Ok(Vec::new()) };
        load_plugins(config, bin_dir, Linux::real().processes).await.map_err(RuntimeError::Plugins)
    }

    /// Starts a real runtime, or connects to it, with files below `dir`, an absolute path. `ip` is the node's address.
    /// Returns `None` for hollow containers.
    pub(crate) async fn open(&self, node: &str, dir: &str, ip: IpAddr) -> Result<Option<Opened>, RuntimeError> {
        let folders =
            if self.is_real() { claim::claim(self.root_dir.as_deref(), dir).await? } else { Folders::default() };
        let cri = match &self.kind {
            RuntimeKind::Hollow => return Ok(None),
            RuntimeKind::Socket(path) => {
                let io = |error| RuntimeError::Claim(ClaimError::Io { path: dir.to_owned(), error });
                files::replace(&Dir::open(dir).await.map_err(io)?, SOCKET, path).await.map_err(io)?;
                Cri::open(CriConfig { node: Some(node.to_owned()), ..CriConfig::new(path) }, &Linux::real()).await?
            }
            RuntimeKind::Containerd => {
                let config = ContainerdConfig {
                    registries: self.registries.clone(),
                    image_archives: self.image_archives.clone(),
                    additions: self.containerd_configs.clone(),
                    cluster_cidrs: vec![self.pods.to_string()],
                    pod_mtu: podnet::pod_mtu(self.pod_network, ip, &Linux::real())
                        .await
                        .map_err(RuntimeError::Machine)?,
                    cni_conf_dir: (self.pod_network == PodNetwork::None).then(|| CNI_CONF_DIR.to_owned()),
                    ..ContainerdConfig::new(&format!("{dir}/containerd"))
                };
                containerd::start(&config, &Linux::real()).await?
            }
        };
        let (cgroup_driver, capacity) = (cri.cgroup_driver(), capacity(dir).await?);
        Ok(Some(Opened { runtime: Arc::new(cri), cgroup_driver, capacity, folders }))
    }
}

/// Stops the real containers of all nodes in a data directory, together with their containerds and their network.
/// Returns the number of pods. Keeps images, and everything in the machine's own runtime that is not a pod of these
/// nodes. The path is absolute, and the caller holds the directory's lock.
///
/// # Errors
/// Fails if something cannot be stopped.
pub fn end_nodes(data_dir: &str) -> BoxFuture<'_, Result<usize, RuntimeError>> {
    Box::pin(async move {
        let io = |error| RuntimeError::Io { file: data_dir.to_owned(), error };
        let nodes = format!("{data_dir}/nodes");
        let linux = Linux::real();
        let mut ended = 0;
        for node in rt::fs::read_dir(&nodes).await.unwrap_or_default() {
            let dir = claim::known_path(&format!("{nodes}/{}", node.name)).await.map_err(io)?;
            let containerd = format!("{dir}/containerd");
            let has_containerd = rt::fs::metadata(&containerd).await.is_ok();
            // Hollow nodes have nothing on the machine outside of their directory.
            if !has_containerd && !claim::exists(&dir).await {
                continue;
            }
            if has_containerd {
                let config = ContainerdConfig::new(&containerd);
                let end = async { containerd::end(containerd::resume(&config, &linux).await?, &config, &linux).await };
                ended += end.await.map_err(RuntimeError::from)?;
            }
            ended += stop_pods_at_socket(&dir, &linux).await?;
            network::remove(&dir, &linux).await.map_err(RuntimeError::Network)?;
            claim::release(&dir, &*linux.mounts).await.map_err(io)?;
        }
        Ok(ended)
    })
}

/// Stops the pods that the node with this directory has in the machine's runtime. Returns their number.
///
/// They are identified by their files, which exist from before a pod starts until after it stops.
async fn stop_pods_at_socket(dir: &str, linux: &Linux) -> Result<usize, RuntimeError> {
    let io = |error| RuntimeError::Io { file: dir.to_owned(), error };
    let Some(socket) = files::read(&Dir::open(dir).await.map_err(io)?, SOCKET).await.map_err(io)? else { return Ok(0) };
    let pods = claim::pods(dir).await.map_err(io)?;
    if pods.is_empty() {
        return Ok(0);
    }
    let end = async {
        let cri = Cri::open(CriConfig::new(&socket), linux).await.map_err(|error| error.to_string())?;
        cri.end_pods(&pods).await.map_err(|error| error.to_string())
    };
    let failed = |error| RuntimeError::Pods { socket: socket.clone(), error, file: format!("{dir}/{SOCKET}") };
    end.await.map_err(failed)
}

/// Returns the resources that this machine has for pods.
async fn capacity(dir: &str) -> Result<Capacity, RuntimeError> {
    let facts = Linux::real().machine.facts().await.map_err(RuntimeError::Machine)?;
    let space = rt::fs::space(dir).await.map_err(RuntimeError::Machine)?;
    let number = |bytes: u64| i64::try_from(bytes).unwrap_or(i64::MAX);
    Ok(Capacity {
        cpu_milli: i64::from(facts.cores) * 1000,
        memory_bytes: number(facts.memory_bytes),
        storage_bytes: number(space.bytes.total),
        ..Capacity::default()
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn runtime_sockets_use_the_upstream_syntax() {
        for text in ["hollow", "containerd", "unix:///run/crio/crio.sock"] {
            assert_eq!(text.parse::<RuntimeKind>().unwrap().to_string(), text);
        }
        for wrong in ["docker", "unix://relative", "/run/containerd.sock", ""] {
            assert_eq!(wrong.parse::<RuntimeKind>(), Err(RuntimeKindError(wrong.to_owned())));
        }
    }

    #[test]
    fn a_host_name_becomes_a_nodes_name() {
        assert_eq!(["Web_1.example", "-x-", ""].map(node_name), ["web-1.example", "x", "node"]);
    }
}
