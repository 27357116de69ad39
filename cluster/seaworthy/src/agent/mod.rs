//! The standalone agent process: it joins the cluster, renews its certificates, and runs [`roles::Agent`].

pub mod aws;
mod error;
pub(crate) mod keys;
pub(crate) mod process;
mod ranges;
mod removal;

pub use error::AgentProcessError;
pub use removal::{Uninstalled, end_containers, uninstall_node};
