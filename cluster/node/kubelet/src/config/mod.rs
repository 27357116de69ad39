//! The settings of a node agent, and the parts that its program supplies.

mod machine;

pub use machine::MachineInfo;

use crate::csi::Drivers;
use crate::devices::DevicePlugins;
use crate::folders::Folders;
use crate::images::{CredentialProvider, Plugin};
use crate::resources::Capacity;
use crate::upkeep::Upkeep;
use crate::upkeep::cgroups::CgroupDriver;
use api::core::v1::{NodeAddress, Pod, Taint};
use rt::task::BoxFuture;
use rt::tls::ServerTls;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::Duration;

/// Settings of a node agent.
#[derive(Clone, Debug)]
pub struct AgentConfig {
    /// The node's name.
    pub node: String,
    /// The node's own address.
    pub ip: IpAddr,
    /// Directory of the agent's records.
    pub data_dir: String,
    /// Directory in memory that a reboot clears. With it, an agent that restarts needs no server to go on.
    pub memory_dir: Option<String>,
    pub capacity: Capacity,
    pub registration: Registration,
    /// Sources of the node's own credentials for registries.
    pub credential_providers: Vec<Arc<dyn CredentialProvider>>,
    /// Programs that provide further credentials.
    pub credential_plugins: Vec<Arc<Plugin>>,
    /// The range of pod addresses; by default the Node's `spec.podCIDR`.
    pub pod_cidr: Option<String>,
    /// Interval between renewals of the node's Lease, unless the cluster asks for a shorter one.
    pub lease_interval: Duration,
    /// Minimum time between two updates of a changed Node status.
    pub status_interval: Duration,
    /// Interval between updates of an unchanged Node status.
    pub status_report: Duration,
    /// Directories on the node for the files of real containers.
    pub folders: Folders,
    /// Address that the agent's own [server](crate::server) listens on; `None` for no server. If the port is taken, the
    /// server uses another one, which the Node's status shows.
    pub listen: Option<SocketAddr>,
    pub tls: ServerTls,
    /// File with the metrics of another process of the node, which the server adds to its own.
    pub metrics_file: Option<String>,
    /// The machine that runs real containers; read at the start if `None`. All of `capacity` but the number of pods
    /// follows from it.
    pub machine: Option<MachineInfo>,
    /// Settings for the upkeep of a node with real containers.
    pub upkeep: Upkeep,
    pub containers: ContainerSettings,
    /// If false, every probe succeeds at once, without contacting its container.
    pub runs_probes: bool,
    /// Protects the network of pods before they start.
    pub guard: Option<Arc<dyn PodGuard>>,
    /// The list in which CSI drivers register; `None` for a node that can have none.
    pub drivers: Option<Drivers>,
    /// The same for device plug-ins.
    pub device_plugins: Option<DevicePlugins>,
}

impl AgentConfig {
    /// Returns settings with Kubernetes' intervals.
    pub fn new(node: &str, ip: IpAddr, data_dir: &str) -> Self {
        AgentConfig {
            node: node.to_owned(),
            ip,
            data_dir: data_dir.to_owned(),
            capacity: Capacity::default(),
            registration: Registration::default(),
            credential_providers: Vec::new(),
            credential_plugins: Vec::new(),
            pod_cidr: None,
            lease_interval: api::node_lease::USUAL_INTERVAL,
            status_interval: Duration::from_secs(10),
            status_report: Duration::from_secs(300),
            folders: Folders::default(),
            listen: None,
            tls: ServerTls::default(),
            memory_dir: None,
            metrics_file: None,
            machine: None,
            upkeep: Upkeep::default(),
            containers: ContainerSettings::default(),
            runs_probes: true,
            guard: None,
            drivers: None,
            device_plugins: None,
        }
    }
}

/// The administrator's settings for a Node object.
#[derive(Clone, Debug, Default)]
pub struct Registration {
    /// Labels of a new Node. Zone, region and instance type also apply to an existing one.
    pub labels: BTreeMap<String, String>,
    /// Taints of a new Node. A node may not change its taints later.
    pub taints: Vec<Taint>,
    /// The machine's ID in its cloud. It cannot change once the Node has one.
    pub provider_id: Option<String>,
    /// Addresses besides the node's own IP address and name.
    pub addresses: Vec<NodeAddress>,
    /// True if an external cloud controller initializes the Node and owns its addresses.
    pub external_cloud: bool,
}

/// The settings for containers on this node that do not follow from their pods.
#[derive(Clone, Debug)]
pub struct ContainerSettings {
    /// Host and port of the API server for containers, which find it in `KUBERNETES_SERVICE_HOST`. With `None`,
    /// containers get no variables of Services at all.
    pub api_server: Option<(String, u16)>,
    /// Domain of the names of Services.
    pub cluster_domain: String,
    /// Name servers that know Services. Without any, pods use those of the node.
    pub cluster_dns: Vec<IpAddr>,
    /// The manager of pods' cgroups, which the container runtime must use too. `None` leaves all cgroups to the
    /// runtime.
    pub cgroup_driver: Option<CgroupDriver>,
    /// True if the node has cgroups v2.
    pub cgroup_v2: bool,
    /// True if the kernel can limit the swap of a cgroup.
    pub swap_limits: bool,
    /// Sysctls that pods may set in addition to the safe ones; a `*` at the end stands for any text.
    pub unsafe_sysctls: Vec<String>,
}

impl Default for ContainerSettings {
    fn default() -> Self {
        ContainerSettings {
            api_server: None,
            cluster_domain: "cluster.local".to_owned(),
            cluster_dns: Vec::new(),
            cgroup_driver: None,
            cgroup_v2: false,
            swap_limits: false,
            unsafe_sysctls: Vec::new(),
        }
    }
}

/// The pod network: enforces NetworkPolicies for pods, and reports its own health.
pub trait PodGuard: fmt::Debug + Send + Sync {
    /// Returns the reason why pods cannot reach those of other nodes now, if any. The node is not ready then.
    fn trouble(&self) -> Option<String> {
        None
    }

    /// Returns a note about the network that does not affect the node's readiness, such as an unreachable node.
    fn remark(&self) -> Option<String> {
        None
    }

    /// Waits until a pod is protected. Its sandbox has these addresses, and none of its containers has started yet.
    /// All policies up to its resource version apply. Without a version, those that the node knows do.
    ///
    /// # Errors
    /// The reason why the pod has to wait, for its status. The agent tries again after a while.
    fn protect<'a>(&'a self, pod: &'a Pod, addresses: &'a [IpAddr]) -> BoxFuture<'a, Result<(), String>>;
}
