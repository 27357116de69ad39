//! The agent of a node as a backend, and the pods behind it.
//!
//! **Invariant:** only a node gets a request under the servers' identity for agents
//! (`a_node_cannot_name_a_server_as_its_agent`).

use super::{Backend, Through, no_body, place};
use crate::core::Core;
use crate::storage::lookup;
use api::core::v1::{Node, Pod};
use api::{ObjectExt, Status};
use http::{HeaderMap, Method};
use http_body_util::{BodyExt, Limited};
use std::net::SocketAddr;
use store::mvcc::Tree;

/// Maximum size of a text response from an agent. The metrics of a full node take a tenth of it.
const MAX_TEXT_BYTES: usize = 4 << 20;

/// Returns the agent of a node.
pub fn agent(tree: &Tree, node: &str) -> Result<Backend, Status> {
    agent_address(tree, node).map(Backend::agent)
}

/// Returns the address of a node's agent.
pub fn agent_address(tree: &Tree, node: &str) -> Result<SocketAddr, Status> {
    place::agent(&lookup::typed::<Node>(tree, "", node)?)
}

/// Returns the backend at an address in a pod. The node's agent can reach it even if this server cannot.
pub fn in_pod(core: &Core, tree: &Tree, pod: &Pod, address: SocketAddr) -> Backend {
    let name = (pod.namespace().to_owned(), pod.name().to_owned());
    // Pods on loopback are on this machine.
    let node = Some(place::node_of(pod)).filter(|node| !node.is_empty() && !core.config.loopback_pods);
    let agent = node.and_then(|node| agent_address(tree, node).ok());
    Backend { through: agent.map(|agent| Through { agent, pod: name, port: address.port() }), ..Backend::new(address) }
}

/// Fetches a text response from the agent of a node.
///
/// # Errors
/// The reason for the failure, for logging.
pub async fn fetch_from_agent(core: &Core, node: &Node, path: &str) -> Result<String, String> {
    let address = place::agent(node).map_err(|status| status.message)?;
    let backend = Backend::agent(address);
    let request =
        backend.request(Method::GET, path, &HeaderMap::new(), no_body()).map_err(|error| error.to_string())?;
    let answer = backend.send(core, request).await?;
    let code = answer.status();
    let body = Limited::new(answer.into_body(), MAX_TEXT_BYTES).collect().await.map_err(|error| error.to_string())?;
    let text = String::from_utf8_lossy(&body.to_bytes()).into_owned();
    if code.is_success() { Ok(text) } else { Err(format!("{code}: {text}")) }
}
