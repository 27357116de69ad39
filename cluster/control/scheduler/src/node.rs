//! The scheduler's data about a node: its capacity, and the pods on it.

use crate::amounts::{Amounts, Nonzero};
use crate::pod::{HostPort, PodInfo, Uid};
use api::ObjectExt;
use api::core::v1::{Node, Taint};
use api::matching::Labels;
use api::quantity::Quantity;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Index of a node in the cache. It is stable while the node exists or has pods.
pub type NodeId = usize;

/// Data derived from a Node object. Immutable: a changed node gets a new value.
#[derive(Clone, Debug, PartialEq)]
pub struct NodeFacts {
    /// The Node object as last observed.
    pub node: Arc<Node>,
    /// Resources that pods may use.
    pub allocatable: Amounts,
    /// Maximum number of pods.
    pub allowed_pods: usize,
    /// Size in bytes of each image on the node, under each of its names.
    pub images: BTreeMap<String, i64>,
}

impl NodeFacts {
    /// Derives the data from `node`.
    pub fn new(node: Arc<Node>) -> Self {
        let status = node.status.as_ref();
        let allocatable = status.and_then(|status| status.allocatable.as_ref());
        let pods = allocatable.and_then(|list| list.get("pods")).and_then(|text| Quantity::parse(&text.0).ok());
        let mut images = BTreeMap::new();
        for image in status.and_then(|status| status.images.as_ref()).into_iter().flatten() {
            for name in image.names.iter().flatten() {
                images.insert(name.clone(), image.size_bytes.unwrap_or_default());
            }
        }
        Self {
            allocatable: Amounts::of(allocatable),
            allowed_pods: pods.and_then(|it| usize::try_from(it.value()).ok()).unwrap_or(0),
            images,
            node,
        }
    }

    /// Returns the node's name.
    pub fn name(&self) -> &str {
        self.node.name()
    }

    /// Returns the node's labels.
    pub fn labels(&self) -> &Labels {
        self.node.labels()
    }

    /// Returns the node's taints.
    pub fn taints(&self) -> &[Taint] {
        self.node.spec.as_ref().and_then(|spec| spec.taints.as_deref()).unwrap_or_default()
    }

    /// Returns whether the node is cordoned.
    pub fn unschedulable(&self) -> bool {
        self.node.spec.as_ref().and_then(|spec| spec.unschedulable).unwrap_or(false)
    }

    /// Returns region and zone, by which the order of nodes alternates between zones. Empty if unknown.
    pub fn zone(&self) -> String {
        let of = |keys: [&str; 2]| keys.iter().find_map(|key| self.labels().get(*key)).map_or("", String::as_str);
        let region = of([REGION, BETA_REGION]);
        let zone = of([ZONE, BETA_ZONE]);
        if region.is_empty() && zone.is_empty() { String::new() } else { format!("{region}:\0:{zone}") }
    }
}

/// Label with a node's zone.
pub const ZONE: &str = "topology.kubernetes.io/zone";
/// Label with a node's region.
pub const REGION: &str = "topology.kubernetes.io/region";
/// The older label with a node's zone.
pub const BETA_ZONE: &str = "failure-domain.beta.kubernetes.io/zone";
/// The older label with a node's region.
pub const BETA_REGION: &str = "failure-domain.beta.kubernetes.io/region";
/// Label with a node's host name.
pub const HOSTNAME: &str = "kubernetes.io/hostname";

/// A node with its pods, including assumed ones.
#[derive(Clone, Debug)]
pub struct NodeInfo {
    pub id: NodeId,
    pub name: Arc<str>,
    /// `None` for a ghost: the node was removed, but some of its pods still exist.
    pub facts: Option<Arc<NodeFacts>>,
    /// Sum of the pods' requests.
    pub requested: Amounts,
    /// Sum of the pods' requests for scoring.
    pub nonzero: Nonzero,
    pub pods: BTreeMap<Uid, Arc<PodInfo>>,
    /// Host ports in use, with the number of pods that use each.
    pub ports: BTreeMap<HostPort, u32>,
}

impl NodeInfo {
    /// Creates a node without pods or facts.
    pub fn new(id: NodeId, name: Arc<str>) -> Self {
        Self {
            id,
            name,
            facts: None,
            requested: Amounts::default(),
            nonzero: Nonzero::default(),
            pods: BTreeMap::new(),
            ports: BTreeMap::new(),
        }
    }

    /// Adds a pod, and replaces one with the same UID.
    pub fn add(&mut self, pod: Arc<PodInfo>) {
        self.remove(&pod.uid);
        self.requested.add(&pod.requests);
        self.nonzero.cpu_milli += pod.nonzero.cpu_milli;
        self.nonzero.memory += pod.nonzero.memory;
        for port in &pod.ports {
            *self.ports.entry(port.clone()).or_default() += 1;
        }
        self.pods.insert(pod.uid.clone(), pod);
    }

    /// Removes a pod.
    pub fn remove(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        let pod = self.pods.remove(uid)?;
        self.requested.sub(&pod.requests);
        self.nonzero.cpu_milli -= pod.nonzero.cpu_milli;
        self.nonzero.memory -= pod.nonzero.memory;
        for port in &pod.ports {
            if let Some(count) = self.ports.get_mut(port) {
                *count -= 1;
                if *count == 0 {
                    self.ports.remove(port);
                }
            }
        }
        Some(pod)
    }
}
