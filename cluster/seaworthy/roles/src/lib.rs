//! The two roles of a host, with their components wired together. Trials start them directly, and so does the program,
//! which adds what a real cluster needs: certificates, joining, backups and a command line.
//!
//! ```text
//! Server ──▶ a member of the store ── API server ◀── controllers, scheduler
//! Agent  ──▶ node agent over a container runtime, service proxy; with real containers also routes and a gateway
//! ```
//!
//! | module | job |
//! |---|---|
//! | `server` | [`Server`], and the control plane on a store |
//! | `agent` | [`Agent`], its container runtime and its node's network |
//! | `addresses`, `files` | pod address ranges; small files that are replaced atomically |
//!
//! **Invariant:** a module uses only those that follow it in the table (`the_programs_modules_import_one_way`).

pub mod addresses;
mod agent;
pub mod files;
mod server;

pub use addresses::{PodRange, RangeError};
pub use agent::claim::ClaimError;
pub use agent::gateway::{GatewayError, run_gateway};
pub use agent::machine_check::check_machine;
pub use agent::network_keys::{Keys, NetworkKeys};
pub use agent::past::{PastNode, past_nodes};
pub use agent::runtime::{
    Machine, RuntimeConfig, RuntimeError, RuntimeKind, RuntimeKindError, StubZones, end_nodes, node_name,
};
pub use agent::{Agent, AgentConfig, AgentError, known_servers};
pub use server::control::{
    Access, CONTROLLERS, ComponentView, Components, Control, ControlConfig, Endpoints, SCHEDULER,
};
pub use server::disabled::Disabled;
pub use server::failover::Failover;
pub use server::server_list::{port, up_address};
pub use server::store_handle::StoreHandle;
pub use server::{Server, ServerConfig, ServerError, alarm, reencryption};
