//! The node agent, which does the work of Kubernetes' kubelet. Its runtimes are the crates `cri` and `hollow`.
//!
//! ```text
//! pod          decides what to do next about a pod: pure            (pod_actions)
//! agent        runs these decisions; Node, Lease, pod statuses      (Agent)
//! runtime      interface to a container runtime                     (trait ContainerRuntime)
//! csi          mounts the volumes of CSI drivers                    (trait Driver)
//! devices      gives containers the devices of plug-ins             (trait DevicePlugin)
//! images       credentials for pulls                                (trait CredentialProvider)
//! server       the agent's own port: logs, terminals, ports, metrics
//! translate    turns a pod's spec into settings for a runtime: pure (ContainerSettings)
//! probe        startup, liveness and readiness probes over the network
//! upkeep       decides about evictions, garbage, logs, cgroups: pure
//! ```

mod admission;
pub mod agent;
pub mod csi;
pub mod devices;
pub mod images;
mod metrics;
pub mod pod;
mod probe;
mod resources;
pub mod runtime;
pub mod server;
pub mod state_file;
mod translate;
pub mod upkeep;
mod volumes;

pub use agent::{
    Agent, AgentConfig, AgentView, Capacity, ContainerView, Folders, MachineInfo, PodGuard, PodView, Registration,
    StartError,
};
pub use runtime::ContainerRuntime;
pub use translate::ContainerSettings;
pub use volumes::remove_pods;
