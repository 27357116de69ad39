//! Credentials: the certificate authority, the shared keys and their files, join tokens and kubeconfigs.
//!
//! Servers and agents both use these. The rotation of keys on running servers is in [`crate::server::keys`].

pub(crate) mod disk;
pub(crate) mod identity;
pub mod join;
pub(crate) mod keyring;
pub mod kubeconfig;
pub(crate) mod renewal;
pub(crate) mod rights;

/// Group of administrators.
pub(crate) const MASTERS: &str = "system:masters";
