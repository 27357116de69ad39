//! Seaworthy: the roles of the orchestrator wired into a process.
//!
//! ```text
//! cli:  arguments, logs, signals ──▶ Server ──▶ a member of the store ── API server ◀── controllers, scheduler
//!                                 ──▶ Agent  ──▶ node agent over a container runtime, service proxy
//!                                 ──▶ Up     ──▶ a Server and Agents in one process, with TLS among them
//!                                 ──▶ ServerProcess, AgentProcess ──▶ one of them, which joins the others
//!                                 ──▶ run_gateway ──▶ cluster DNS and Ingresses of a node
//! ```
//!
//! The same [`cli::run`] runs on a real machine and on a simulated host; only it knows of arguments, environment variables
//! and signals.

mod addresses;
mod admin;
mod agent;
mod agent_keys;
mod agent_process;
pub mod aws;
mod backend;
pub mod backup;
pub mod boot;
mod claim;
pub mod cli;
mod cloud_controllers;
mod control;
mod control_settings;
mod credential_files;
mod data_dir;
mod debug_endpoints;
mod disabled;
mod files;
mod gateway;
mod identity;
pub mod join;
pub mod keys;
mod known_servers;
pub mod kubeconfig;
mod launch;
mod machine_check;
mod membership;
mod network;
mod nodes;
mod options;
mod prepared;
mod process_error;
mod reencryption;
mod renewal;
mod rights;
mod runtime;
mod server;
mod server_process;
mod status;
mod store_handle;
mod up;

pub use apiserver::{AdmissionPluginError, AdmissionPlugins, Build, OidcConfig, ServiceCidr, ServiceCidrError};
pub use cri::containerd::Registries;
pub use kubelet::Registration;
pub use podnet::PodNetwork;

pub use addresses::{PodRange, RangeError};
pub use admin::{AdminClient, AdminError, LastSnapshot, Report};
pub use agent::{Agent, AgentConfig, AgentError};
pub use agent_process::{AgentProcess, AgentProcessConfig};
pub use claim::ClaimError;
pub use control::{Access, ComponentView, ControlConfig};
pub use control_settings::ListenError;
pub use data_dir::DataDirError;
pub use disabled::Disabled;
pub use gateway::run_gateway;
pub use identity::{Authority, IdentityError};
pub use join::{JoinError, JoinToken};
pub use machine_check::check_machine;
pub use membership::{ClusterError, MemberInfo, MemberList, MemberRole, Named, Removal, RemoveRequest};
pub use nodes::Revocation;
pub use options::ServerOptions;
pub use prepared::{PreparedCluster, PreparedError};
pub use process_error::ProcessError;
pub use rights::roles_of;
pub use runtime::{
    Machine, RuntimeConfig, RuntimeError, RuntimeKind, RuntimeKindError, StubZones, end_containers, uninstall_node,
};
pub use server::{Server, ServerConfig, ServerError};
pub use server_process::{ServerAddress, ServerProcess, ServerProcessConfig};
pub use status::{ClusterStatus, MemberStatus, ServerStatus};
pub use store_handle::StoreHandle;
pub use up::{Up, UpConfig};
