//! Nominated pods, for which a node was freed. Until they are bound, pods of lower priority may not take their place.

use crate::pod::{PodInfo, Uid};
use std::collections::BTreeMap;
use std::sync::Arc;

/// The nominated pods and their nodes.
#[derive(Clone, Debug, Default)]
pub struct Nominated {
    by_node: BTreeMap<String, BTreeMap<Uid, Arc<PodInfo>>>,
    nodes: BTreeMap<Uid, String>,
}

impl Nominated {
    /// Nominates a pod to a node, instead of any earlier one.
    pub fn set(&mut self, pod: Arc<PodInfo>, node: &str) {
        self.remove(&pod.uid);
        self.nodes.insert(pod.uid.clone(), node.to_owned());
        self.by_node.entry(node.to_owned()).or_default().insert(pod.uid.clone(), pod);
    }

    /// Removes a nomination. Returns the pod and its node, if there was one.
    pub fn remove(&mut self, uid: &str) -> Option<(Arc<PodInfo>, String)> {
        let node = self.nodes.remove(uid)?;
        let pods = self.by_node.get_mut(&node)?;
        let pod = pods.remove(uid)?;
        if pods.is_empty() {
            self.by_node.remove(&node);
        }
        Some((pod, node))
    }

    /// Returns the pods that are nominated to a node, ordered by UID.
    pub fn on(&self, node: &str) -> impl Iterator<Item = &Arc<PodInfo>> {
        self.by_node.get(node).into_iter().flat_map(BTreeMap::values)
    }

    /// Returns the node to which a pod is nominated.
    pub fn node_of(&self, uid: &str) -> Option<&str> {
        self.nodes.get(uid).map(String::as_str)
    }

    /// Returns the number of nominated pods.
    pub fn len(&self) -> usize {
        self.nodes.len()
    }

    /// Returns whether no pod is nominated.
    pub fn is_empty(&self) -> bool {
        self.nodes.is_empty()
    }
}
