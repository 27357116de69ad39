//! A server of a real cluster: a store and a control plane, with certificates and administrative endpoints.
//!
//! ```text
//! process ─▶ membership: which cluster? ─▶ launch ─▶ backend, roles::Control
//!                                            └─▶ admin: join, nodes, members, keys, snapshot, status
//! ```

pub(crate) mod admin;
pub mod aws;
pub(crate) mod backend;
pub mod backup;
pub(crate) mod control_settings;
mod credential_files;
mod debug_endpoints;
mod error;
pub mod keys;
pub(crate) mod launch;
pub(crate) mod membership;
pub(crate) mod nodes;
pub(crate) mod options;
pub(crate) mod prepared;
pub(crate) mod process;
pub(crate) mod status;

pub use error::ServerProcessError;
