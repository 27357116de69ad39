//! Hollow nodes, which report their pods as running and run no images.

use crate::core::v1::{Node, Taint};

/// Start of a hollow node's `containerRuntimeVersion`.
pub const RUNTIME: &str = "hollow:";

/// Key of the taint that hollow nodes have in a cluster with real ones.
pub const TAINT: &str = "seaworthy.dev/hollow";

/// Returns the taint with the key [`TAINT`].
pub fn taint() -> Taint {
    Taint { key: TAINT.to_owned(), effect: "NoExecute".to_owned(), value: None, time_added: None }
}

/// Returns whether the agent of a node reports hollow containers.
pub fn is_hollow(node: &Node) -> bool {
    runtime(node).starts_with(RUNTIME)
}

/// Returns whether the agent of a node reports real containers. A Node without an agent is neither hollow nor real.
pub fn is_real(node: &Node) -> bool {
    !runtime(node).is_empty() && !is_hollow(node)
}

fn runtime(node: &Node) -> &str {
    let info = node.status.as_ref().and_then(|status| status.node_info.as_ref());
    info.map_or("", |info| &info.container_runtime_version)
}
