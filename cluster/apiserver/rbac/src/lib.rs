//! Authorization. Roles, bindings and pods are indexed incrementally, and requests are decided from the indexes:
//!
//! ```text
//! ClusterRoles, Roles, bindings ─▶ RoleIndex ──┐
//!                                              ├─▶ User, Attributes ─▶ allowed or denied, with the reason
//! Pods, PersistentVolumes, ... ──▶ NodeGraph ──┘
//! ```
//!
//! A decision looks up the user and the groups, and reads only their bindings in the namespace and in the cluster: its
//! cost does not depend on the number of other bindings.
//!
//! Everything here is pure. The semantics are those of upstream's authorizers `RBAC` and `Node`, and the default roles
//! are upstream's ([`policy`]).

mod attributes;
mod index;
mod nodes;
pub mod policy;
mod rule;

pub use attributes::{Attributes, User};
pub use index::{Binding, Grant, RoleIndex, RoleRef, SubjectRef};
pub use nodes::{NodeGraph, Object, PodReferences, node_name, reads_certificates};
pub use rule::{PolicyRule, describe, uncovered};

/// Group of the administrators, who may do anything regardless of roles.
pub const MASTERS: &str = "system:masters";

/// Group of all service accounts. The group of one namespace has a colon and its name after this.
pub const SERVICE_ACCOUNTS: &str = "system:serviceaccounts";

/// Prefix of the user names of service accounts.
pub const SERVICE_ACCOUNT_PREFIX: &str = "system:serviceaccount:";

/// Parses the user name of a service account into its namespace and name.
pub fn service_account(user: &str) -> Option<(&str, &str)> {
    user.strip_prefix(SERVICE_ACCOUNT_PREFIX)?.split_once(':')
}
