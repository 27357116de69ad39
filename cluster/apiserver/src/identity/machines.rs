//! Records of which machine owns each node name.
//!
//! A machine that joins gets a random tag, which all its client certificates carry as their alternative name. Once the
//! store has a record for a node's name, only certificates with the record's tag are accepted. Machines that joined
//! under an earlier release have the empty tag.
//!
//! A tag also names its cluster. Keys alone do not: a server that has lost its directory founds a new cluster with the
//! same `SEAWORTHY_SECRETS`, and a node that followed it would stop all its pods.

use crate::storage::lookup;
use api::ObjectExt;
use api::core::v1::{Namespace, Node};
use memchr::memmem;
use rt::tls::Subject;
use serde::{Deserialize, Serialize};
use store::mvcc::{Span, Tree};

/// Prefixes of the user names of a node's agent and of its network.
const USERS: [&str; 2] = ["system:node:", "seaworthy:node-network:"];

/// The range of the records' keys in the store.
const KEYS: [&str; 2] = ["/seaworthy/machines/", "/seaworthy/machines0"];

/// Suffix that makes a tag a host name, which never resolves.
const TAG_SUFFIX: &str = ".machine.seaworthy.invalid";

/// Key of the tag among a node's extra attributes as a user.
pub const TAG_ATTRIBUTE: &str = "seaworthy/machine";

/// The record of the machine that last held a node's name. It outlives the Node, so that former machines stay rejected.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Machine {
    /// The alternative name of its client certificates.
    pub tag: String,
    /// SHA-256 of the secret in its data directory; empty if its agent has none.
    pub secret_hash: String,
    /// Time at which it took the name, in seconds since 1970.
    pub joined_seconds: i64,
    /// Revision of the store at that time.
    pub joined_revision: i64,
    /// Revision of the certificate authorities that its agent has on disk; empty if the agent does not report it.
    pub trust: String,
    /// True if its certificates are rejected.
    pub revoked: bool,
    /// True if a machine has run real containers under the name.
    pub is_real: bool,
    pub presence: Presence,
}

/// The agents that have recently checked in with a machine's credentials. Several at once mean that its disk was
/// copied.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Presence {
    /// In the order of their claim to the node.
    pub agents: Vec<Sighting>,
    /// Number of check-ins with which a listed agent has followed another.
    pub turns: u32,
    /// Time of the last check-in while several are listed, in seconds since 1970.
    pub seconds: i64,
}

/// One process of an agent.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct Sighting {
    /// A random ID that it generates at startup; empty for older agents.
    pub process: String,
    /// The address that it reports for its node.
    pub address: String,
    /// Number of check-ins by others since its last one.
    pub missed: usize,
}

impl Machine {
    /// Returns the key of a node's record in the store.
    pub fn key(node: &str) -> String {
        format!("{}{node}", KEYS[0])
    }

    /// Returns all readable records, with the names of their nodes.
    pub fn all(tree: &Tree) -> Vec<(String, Self)> {
        let span = Span::new(KEYS[0].into(), KEYS[1].into());
        let parse = |key: &[u8], value: &[u8]| {
            Some((str::from_utf8(key).ok()?.strip_prefix(KEYS[0])?.to_owned(), serde_json::from_slice(value).ok()?))
        };
        tree.latest(&span).filter_map(|stored| parse(&stored.kv.key, &stored.kv.value)).collect()
    }

    /// Returns the record of a node. An unreadable record rejects all certificates.
    pub fn read(tree: &Tree, node: &str) -> Option<Self> {
        let stored = tree.get(Self::key(node).as_bytes())?;
        Some(serde_json::from_slice(&stored.value).unwrap_or(Self { revoked: true, ..Self::default() }))
    }
}

/// Returns whether a Node exists and an agent has reported its status. An administrator may create a Node before its
/// machine joins.
pub fn is_registered(tree: &Tree, node: &str) -> bool {
    match lookup::typed::<Node>(tree, "", node) {
        Ok(node) => node.status.and_then(|it| it.node_info).is_some_and(|it| !it.kubelet_version.is_empty()),
        Err(status) => status.code != 404,
    }
}

/// Returns whether an agent with real containers has registered a Node.
pub fn has_real_node(tree: &Tree) -> bool {
    // Each of a thousand hollow nodes asks this, so theirs are not parsed.
    let hollow = format!(r#""containerRuntimeVersion":"{}"#, api::hollow::RUNTIME);
    let hollow = memmem::Finder::new(&hollow);
    let nodes = lookup::objects(tree, Node::resource(), "").into_iter().filter(|it| hollow.find(it.value()).is_none());
    nodes.filter_map(|it| it.typed::<Node>().ok()).any(|node| api::hollow::is_real(&node))
}

/// Returns the tag of a machine that joins now. `random` is a DNS label.
pub fn new_tag(tree: &Tree, random: &str) -> String {
    format!("{random}{}{TAG_SUFFIX}", cluster_uid(tree).map(|uid| format!(".{uid}")).unwrap_or_default())
}

/// Returns the reason why a machine with this tag is rejected, if it has joined another cluster.
pub fn foreign_refusal(tree: &Tree, node: &str, tag: &str) -> Option<String> {
    let (_, uid) = tag.strip_suffix(TAG_SUFFIX)?.split_once('.')?;
    (cluster_uid(tree).as_deref() != Some(uid)).then(|| {
        format!(
            "node {node} belongs to another cluster than these servers, and keeps its pods. If they have started \
             without their data, stop them, and mount their disks or restore a snapshot"
        )
    })
}

/// Returns the UID of `kube-system`, which a restore and a recovery keep.
fn cluster_uid(tree: &Tree) -> Option<String> {
    let namespace = lookup::object(tree, Namespace::resource(), "", "kube-system")?.pick(&["metadata.uid"]).ok()?;
    namespace["metadata"]["uid"].as_str().map(str::to_owned)
}

/// Returns the node that a certificate belongs to.
pub(crate) fn node_of(subject: &Subject) -> Option<&str> {
    USERS.iter().find_map(|prefix| subject.common_name.strip_prefix(prefix))
}

/// Returns the tag in a client certificate.
pub fn tag_of(subject: &Subject) -> &str {
    subject.names.iter().find(|name| name.ends_with(TAG_SUFFIX)).map_or("", String::as_str)
}

/// Returns the reason why a node's certificate is rejected, if it is.
pub(crate) fn refusal(tree: &Tree, subject: &Subject) -> Option<String> {
    let node = node_of(subject)?;
    let Some(machine) = Machine::read(tree, node) else { return foreign_refusal(tree, node, tag_of(subject)) };
    if machine.revoked {
        return Some(format!("node {node} was revoked"));
    }
    (machine.tag != tag_of(subject)).then(|| format!("the name {node} belongs to another machine"))
}
