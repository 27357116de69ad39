//! Holders of certificates that were issued before the cluster had RBAC. They keep their permissions through a group.

use crate::identity::auth::User;
use crate::storage::keys;
use rbac::node_name;
use serde::{Deserialize, Serialize};
use std::time::Duration;
use store::mvcc::Tree;

/// Certificates are valid from this long before they are issued, for machines whose clocks are behind.
pub const CERTIFICATES_BACKDATED: Duration = Duration::from_secs(3600);

/// Name of the role and the binding for holders of older certificates, and their group.
pub const BEFORE_ROLES: &str = "seaworthy:before-roles";

/// The same for nodes whose agent is older.
pub const NODES_BEFORE_ROLES: &str = "seaworthy:nodes-before-roles";

/// The stored record of a cluster's first start with roles.
#[derive(Debug, Serialize, Deserialize)]
pub struct Introduction {
    /// Time of that start in seconds since 1970, if the cluster already existed.
    pub upgraded: Option<i64>,
}

/// Returns the group that a user is in because of a certificate that was issued before the cluster had roles.
pub fn group_of_older(tree: &Tree, user: &User, valid_from: Option<rt::time::Timestamp>) -> Option<&'static str> {
    let issued = valid_from?.unix_ns / 1_000_000_000 + i64::try_from(CERTIFICATES_BACKDATED.as_secs()).ok()?;
    let kv = tree.get(keys::INTRODUCTION.as_bytes())?;
    let upgraded = serde_json::from_slice::<Introduction>(&kv.value).ok()?.upgraded?;
    let group = if node_name(user).is_some() { NODES_BEFORE_ROLES } else { BEFORE_ROLES };
    (issued <= upgraded).then_some(group)
}
