//! The node agent, which does the work of Kubernetes' kubelet. Its runtimes are the crates `cri` and `hollow`.
//!
//! | modules | subject |
//! |---|---|
//! | `agent` | the loop that runs the decisions; the Node, its Lease and the statuses of pods ([`Agent`]) |
//! | `server` | the agent's own port: logs, terminals, ports, metrics |
//! | `volumes`, `probe`, `admission` | the files of volumes, probes over the network, the pods that the node takes |
//! | `translate` | turns a pod's spec into settings for a runtime; pure |
//! | `config` | the agent's settings, and the facts about its machine ([`AgentConfig`]) |
//! | `csi`, `devices`, `images` | volumes of CSI drivers, devices of plug-ins, names of images and their credentials |
//! | `upkeep` | decides about evictions, garbage, logs and cgroups; pure |
//! | `pod` | decides what to do next about a pod; pure ([`pod::pod_actions`]) |
//! | `node_usage`, `refusal`, `resources`, `sysctls` | values and rules that several modules share |
//! | `folders`, `ownership`, `state_file`, `metrics` | places and owners of files, the agent's own files, its metrics |
//! | `runtime` | the interface to a container runtime ([`ContainerRuntime`]) |
//!
//! **Invariant:** a module uses only those that follow it in this table (`the_kubelets_modules_import_one_way`).

mod admission;
pub mod agent;
mod config;
pub mod csi;
pub mod devices;
mod folders;
pub mod images;
mod metrics;
pub mod node_usage;
mod ownership;
pub mod pod;
mod probe;
mod refusal;
mod resources;
pub mod runtime;
pub mod server;
pub mod state_file;
mod sysctls;
mod translate;
pub mod upkeep;
mod volumes;

pub use agent::{Agent, AgentView, ContainerView, FAILURE_CONDITION, PodView, StartError};
pub use config::{AgentConfig, ContainerSettings, MachineInfo, PodGuard, Registration};
pub use folders::Folders;
pub use resources::Capacity;
pub use runtime::ContainerRuntime;
pub use volumes::remove_pods;
