//! Seaworthy: the program around the [`roles`] of the orchestrator.
//!
//! The same [`cli::run`] runs on a real machine and on a simulated host. No other module handles arguments, environment
//! variables or signals. The binary adds `main.rs`, `memory.rs` and `logs.rs`.
//!
//! | module | job |
//! |---|---|
//! | `cli` | arguments, configuration files, commands, output and exit codes |
//! | `up`, `boot` | a whole cluster in one process; the boot of a server on AWS |
//! | `server` | a server's process: membership, rotation of keys, backups, status, the endpoints under `/seaworthy/` |
//! | `agent` | an agent's process: joining, renewal of its certificates, removal |
//! | `pki` | the certificate authority, keys, join tokens and kubeconfigs |
//! | `data_dir` | the purpose, format and lock of a data directory |
//!
//! **Invariant:** a module uses only those that follow it in the table (`the_programs_modules_import_one_way`).
//!
//! **Invariant:** kubectl's commands behave as with Kubernetes, also after `kill -9` (tests/kubectl).
//!
//! **Invariant:** real containers do what their pod says, and restarts of the agent, containerd and the control plane
//! leave them alone (tests/containers; with systemd, cgroup v2 and a reboot, `xtask guest`).
//!
//! **Invariant:** ports and files are no more open than necessary, and API requests need credentials
//! (tests/integration/up.rs and tests/integration/processes.rs).

pub mod agent;
pub mod boot;
pub mod cli;
mod data_dir;
mod pki;
pub mod server;
mod up;

pub use apiserver::{AdmissionPluginError, AdmissionPlugins, OidcConfig, ServiceCidr, ServiceCidrError};
pub use cri::containerd::Registries;
pub use kubelet::Registration;
pub use podnet::PodNetwork;
pub use roles::addresses::RangeError;
pub use roles::{Disabled, PodRange, RuntimeConfig, RuntimeError, RuntimeKind, RuntimeKindError, StubZones};

pub use agent::process::{AgentProcess, AgentProcessConfig};
pub use agent::{AgentProcessError, Uninstalled, end_containers, uninstall_node};
pub use data_dir::DataDirError;
pub use pki::identity::{Authority, IdentityError};
pub use pki::join::{self, JoinError, JoinToken};
pub use pki::kubeconfig;
pub use pki::rights::roles_of;
pub use server::admin::{AdminClient, AdminError, LastSnapshot, Report};
pub use server::control_settings::ListenError;
pub use server::membership::{
    ClusterError, MemberInfo, MemberList, MemberRole, Named, Obstacle, Removal, RemoveRequest,
};
pub use server::nodes::Revocation;
pub use server::options::ServerOptions;
pub use server::prepared::{PreparedCluster, PreparedError};
pub use server::process::{ServerAddress, ServerProcess, ServerProcessConfig};
pub use server::status::{ClusterStatus, MemberStatus, ServerStatus};
pub use server::{ServerProcessError, backup, keys};
pub use up::{Up, UpConfig, UpError};
