//! The scheduler's cache: nodes, the pods on them, and the pods that are being bound to them.
//!
//! ```text
//! informer ──put_node, put_pod, remove_*──▶ Cache ──&Cache──▶ filters, scores, preemption
//! cycle ────assume──▶ (binding) ──confirmed by put_pod, or forget──▲
//! ```
//!
//! The cache is its own snapshot, because a scheduling cycle is synchronous and nothing changes during it. It maintains
//! counts that make a cycle cheap: pods by namespace and labels, so that a selector is evaluated once per *set* of
//! labels, not per pod; and pods by their affinity terms, which the pods of a workload share.
//!
//! **Invariant:** a removed node is never offered, even while it still has pods
//! (`a_node_that_is_gone_is_not_offered_while_its_pods_are_left`).
//! **Invariant:** removing everything leaves the cache empty (`removing_everything_leaves_the_cache_empty`).

use crate::domains::Domains;
use crate::node::{NodeFacts, NodeId, NodeInfo};
use crate::pod::{PodInfo, PodTerms, Uid};
use api::ObjectExt;
use api::core::v1::Node;
use api::matching::{Labels, Selector};
use api::storage::v1::VolumeAttachment;
use mark::sometimes;
use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Maximum number of topology keys whose domains are cached. Clusters use a few, but pods can name any.
const MAX_TOPOLOGY_KEYS: usize = 64;

/// Number of pods per node.
pub type PerNode = BTreeMap<NodeId, u32>;

/// Nodes and the pods on them.
#[derive(Clone, Debug, Default)]
pub struct Cache {
    nodes: Vec<Option<NodeInfo>>,
    free: Vec<NodeId>,
    by_name: BTreeMap<Arc<str>, NodeId>,
    /// Existing nodes, ordered so that neighbours are in different zones.
    order: Vec<NodeId>,
    order_is_stale: bool,
    pods: BTreeMap<Uid, Placed>,
    classes: BTreeMap<String, BTreeMap<Labels, Class>>,
    groups: BTreeMap<Arc<PodTerms>, PerNode>,
    /// Number of nodes that have each image.
    images: BTreeMap<String, i64>,
    /// Number of pods that use each claim, by namespace and name.
    claims: BTreeMap<(String, String), i64>,
    /// Names of the attached PersistentVolumes, by node and name of the VolumeAttachment.
    attached: BTreeMap<String, BTreeMap<String, String>>,
    /// Domains by topology key, computed on first use and dropped when the labels of any node change.
    domains: RefCell<BTreeMap<String, Arc<Domains>>>,
}

#[derive(Clone, Copy, Debug)]
struct Placed {
    node: NodeId,
    /// The pod is being bound, but has not been observed on the node yet.
    assumed: bool,
}

/// Number of pods in one namespace with the same labels.
#[derive(Clone, Debug, Default)]
pub struct Class {
    /// Pods that are not being deleted.
    pub live: PerNode,
    /// Pods that are being deleted.
    pub ending: PerNode,
}

impl Cache {
    /// Adds or updates a node. Returns the previous and the new facts.
    pub fn put_node(&mut self, node: Arc<Node>) -> (Option<Arc<NodeFacts>>, Arc<NodeFacts>) {
        let facts = Arc::new(NodeFacts::new(node));
        let id = self.id_of(facts.name());
        let old = self.info_mut(id).facts.replace(facts.clone());
        if old.as_ref().is_none_or(|old| old.zone() != facts.zone()) {
            self.order_is_stale = true;
        }
        if old.as_ref().is_none_or(|old| old.labels() != facts.labels()) {
            self.domains.get_mut().clear();
        }
        if let Some(old) = &old {
            self.count_images(old, -1);
        }
        self.count_images(&facts, 1);
        (old, facts)
    }

    /// Removes a node. If it still has pods, they stay on a ghost node, which is not offered to other pods.
    pub fn remove_node(&mut self, name: &str) -> Option<Arc<NodeFacts>> {
        let id = *self.by_name.get(name)?;
        let facts = self.info_mut(id).facts.take()?;
        self.domains.get_mut().clear();
        self.order_is_stale = true;
        self.order.retain(|it| *it != id);
        self.count_images(&facts, -1);
        if !self.info(id).pods.is_empty() {
            sometimes!("node removed while pods remain on it");
        }
        self.drop_if_empty(id);
        Some(facts)
    }

    /// Adds or updates a pod that is bound to a node, and confirms it if it was assumed. Returns the previous version,
    /// unless that was only assumed.
    pub fn put_pod(&mut self, pod: Arc<PodInfo>) -> Option<Arc<PodInfo>> {
        let id = self.id_of(pod.node_name());
        let placed = self.pods.get(&pod.uid).copied();
        if placed.is_some_and(|placed| placed.assumed && placed.node != id) {
            sometimes!("pod was assumed on one node and bound to another");
        }
        let old = self.replace(pod, id, false);
        old.filter(|_| placed.is_some_and(|placed| !placed.assumed))
    }

    /// Counts a pod on `node` before it is bound there.
    pub fn assume(&mut self, pod: Arc<PodInfo>, node: &str) {
        let id = self.id_of(node);
        self.replace(pod, id, true);
    }

    /// Removes an assumed pod. Does nothing if it has been observed on its node in the meantime.
    pub fn forget(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        if self.is_assumed(uid) { self.take(uid) } else { None }
    }

    /// Removes a pod that is deleted or has terminated.
    pub fn remove_pod(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        self.take(uid)
    }

    /// Returns whether a pod is assumed on a node but has not been observed there yet.
    pub fn is_assumed(&self, uid: &str) -> bool {
        self.pods.get(uid).is_some_and(|placed| placed.assumed)
    }

    /// Returns the assumed pods, ordered by UID.
    pub fn assumed(&self) -> impl Iterator<Item = &Uid> {
        self.pods.iter().filter(|(_, placed)| placed.assumed).map(|(uid, _)| uid)
    }

    /// Returns the node of a pod.
    pub fn node_of(&self, uid: &str) -> Option<&NodeInfo> {
        self.pods.get(uid).map(|placed| self.info(placed.node))
    }

    /// Returns a pod on a node.
    pub fn pod(&self, uid: &str) -> Option<&Arc<PodInfo>> {
        self.node_of(uid).and_then(|node| node.pods.get(uid))
    }

    /// Returns all pods, ordered by UID.
    pub fn pods(&self) -> impl Iterator<Item = &Arc<PodInfo>> {
        self.pods.keys().filter_map(|uid| self.pod(uid))
    }

    /// Returns the number of pods.
    pub fn pod_count(&self) -> usize {
        self.pods.len()
    }

    /// Updates the order of nodes. To be called before each cycle.
    pub fn settle(&mut self) {
        if !std::mem::take(&mut self.order_is_stale) {
            return;
        }
        let mut zones: BTreeMap<String, Vec<NodeId>> = BTreeMap::new();
        for id in self.by_name.values() {
            if let Some(facts) = &self.info(*id).facts {
                zones.entry(facts.zone()).or_default().push(*id);
            }
        }
        let longest = zones.values().map(Vec::len).max().unwrap_or(0);
        self.order = (0..longest).flat_map(|i| zones.values().filter_map(move |zone| zone.get(i).copied())).collect();
    }

    /// Returns the existing nodes, ordered so that neighbours are in different zones.
    pub fn order(&self) -> &[NodeId] {
        &self.order
    }

    /// Returns the number of existing nodes.
    pub fn node_count(&self) -> usize {
        self.by_name.values().filter(|id| self.info(**id).facts.is_some()).count()
    }

    /// Returns the existing nodes, in the order of [`Self::order`].
    pub fn nodes(&self) -> impl Iterator<Item = (NodeId, &NodeInfo)> {
        self.order.iter().map(|id| (*id, self.info(*id)))
    }

    /// Returns a node by its index.
    pub fn info(&self, id: NodeId) -> &NodeInfo {
        self.nodes[id].as_ref().expect("places are handed out for nodes that are there")
    }

    /// Returns an existing node by its name.
    pub fn node(&self, name: &str) -> Option<(NodeId, &NodeInfo)> {
        let id = *self.by_name.get(name)?;
        Some((id, self.info(id))).filter(|(_, info)| info.facts.is_some())
    }

    /// Counts the pods of a namespace that match `selector` and are not being deleted, by [`NodeId`].
    pub fn matching(&self, namespace: &str, selector: &Selector) -> Vec<i64> {
        let classes = self.classes.get(namespace).into_iter().flatten();
        let mut sums = vec![0; self.nodes.len()];
        for (_, class) in classes.filter(|(labels, _)| selector.matches(labels)) {
            class.live.iter().for_each(|(node, count)| sums[*node] += i64::from(*count));
        }
        sums
    }

    /// Returns the domains of a topology key.
    pub fn domains(&self, key: &str) -> Arc<Domains> {
        let mut known = self.domains.borrow_mut();
        if let Some(domains) = known.get(key) {
            return domains.clone();
        }
        if known.len() >= MAX_TOPOLOGY_KEYS {
            known.clear();
        }
        let domains = Arc::new(Domains::new(key, &self.nodes));
        known.insert(key.to_owned(), domains.clone());
        domains
    }

    /// Returns the number of pods that use a claim.
    pub fn users_of(&self, namespace: &str, claim: &str) -> i64 {
        self.claims.get(&(namespace.to_owned(), claim.to_owned())).copied().unwrap_or(0)
    }

    /// Replaces a VolumeAttachment. `old` is absent if it was created, and `new` if it was deleted.
    pub fn change_attachment(&mut self, old: Option<&VolumeAttachment>, new: Option<&VolumeAttachment>) {
        if let Some(old) = old
            && let Some(volumes) = self.attached.get_mut(&old.spec.node_name)
        {
            volumes.remove(old.name());
            if volumes.is_empty() {
                self.attached.remove(&old.spec.node_name);
            }
        }
        if let Some(new) = new
            && let Some(volume) = &new.spec.source.persistent_volume_name
        {
            self.attached.entry(new.spec.node_name.clone()).or_default().insert(new.name().to_owned(), volume.clone());
        }
    }

    /// Returns the names of the PersistentVolumes that have a VolumeAttachment for a node.
    pub fn attached_to(&self, node: &str) -> impl Iterator<Item = &str> {
        self.attached.get(node).into_iter().flat_map(BTreeMap::values).map(String::as_str)
    }

    /// Returns the pods grouped by namespace and labels.
    pub fn classes(&self) -> impl Iterator<Item = (&str, &Labels, &Class)> {
        let all = self.classes.iter();
        all.flat_map(|(namespace, classes)| classes.iter().map(move |(labels, it)| (namespace.as_str(), labels, it)))
    }

    /// Returns the pods with affinity terms, grouped by these terms.
    pub fn groups(&self) -> impl Iterator<Item = (&Arc<PodTerms>, &PerNode)> {
        self.groups.iter()
    }

    /// Returns the number of nodes that have an image.
    pub fn nodes_with_image(&self, name: &str) -> i64 {
        self.images.get(name).copied().unwrap_or(0)
    }

    /// Puts a pod on a node, and removes its previous version.
    fn replace(&mut self, pod: Arc<PodInfo>, id: NodeId, assumed: bool) -> Option<Arc<PodInfo>> {
        let old = self.detach_pod(&pod.uid);
        self.count(&pod, id, true);
        self.pods.insert(pod.uid.clone(), Placed { node: id, assumed });
        self.info_mut(id).add(pod);
        // This comes last, because a ghost node is removed with its last pod and the new version may be on the same
        // one.
        old.map(|(old, from)| {
            self.drop_if_empty(from);
            old
        })
    }

    fn take(&mut self, uid: &str) -> Option<Arc<PodInfo>> {
        let (pod, from) = self.detach_pod(uid)?;
        self.drop_if_empty(from);
        Some(pod)
    }

    fn detach_pod(&mut self, uid: &str) -> Option<(Arc<PodInfo>, NodeId)> {
        let placed = self.pods.remove(uid)?;
        let pod = self.info_mut(placed.node).remove(uid)?;
        self.count(&pod, placed.node, false);
        Some((pod, placed.node))
    }

    fn count(&mut self, pod: &PodInfo, id: NodeId, up: bool) {
        let classes = self.classes.entry(pod.namespace().to_owned()).or_default();
        if !classes.contains_key(pod.labels()) {
            classes.insert(pod.labels().clone(), Class::default());
        }
        if let Some(class) = classes.get_mut(pod.labels()) {
            bump(if pod.pod.is_terminating() { &mut class.ending } else { &mut class.live }, id, up);
            if class.live.is_empty() && class.ending.is_empty() {
                classes.remove(pod.labels());
            }
        }
        if classes.is_empty() {
            self.classes.remove(pod.namespace());
        }
        for claim in &pod.claims {
            let key = (pod.namespace().to_owned(), claim.clone());
            let users = self.claims.remove(&key).unwrap_or(0) + if up { 1 } else { -1 };
            self.claims.extend((users > 0).then_some((key, users)));
        }
        if let Some(terms) = &pod.terms {
            let group = self.groups.entry(terms.clone()).or_default();
            bump(group, id, up);
            if group.is_empty() {
                self.groups.remove(terms);
            }
        }
    }

    fn count_images(&mut self, facts: &NodeFacts, by: i64) {
        for name in facts.images.keys() {
            let count = self.images.entry(name.clone()).or_default();
            *count += by;
            if *count == 0 {
                self.images.remove(name);
            }
        }
    }

    fn id_of(&mut self, name: &str) -> NodeId {
        if let Some(id) = self.by_name.get(name) {
            return *id;
        }
        let name: Arc<str> = name.into();
        let id = self.free.pop().unwrap_or_else(|| {
            self.nodes.push(None);
            self.nodes.len() - 1
        });
        self.nodes[id] = Some(NodeInfo::new(id, name.clone()));
        self.by_name.insert(name, id);
        id
    }

    fn info_mut(&mut self, id: NodeId) -> &mut NodeInfo {
        self.nodes[id].as_mut().expect("places are handed out for nodes that are there")
    }

    fn drop_if_empty(&mut self, id: NodeId) {
        let info = self.info(id);
        if info.facts.is_none() && info.pods.is_empty() {
            let name = info.name.clone();
            self.by_name.remove(&name);
            self.nodes[id] = None;
            self.free.push(id);
        }
    }
}

fn bump(counts: &mut PerNode, id: NodeId, up: bool) {
    let count = counts.entry(id).or_default();
    *count = if up { *count + 1 } else { count.saturating_sub(1) };
    if *count == 0 {
        counts.remove(&id);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::testing::{node, pod};

    fn names(cache: &mut Cache) -> Vec<String> {
        cache.settle();
        cache.nodes().map(|(_, info)| info.name.to_string()).collect()
    }

    #[test]
    fn a_node_that_is_gone_is_not_offered_while_its_pods_are_left() {
        let mut cache = Cache::default();
        cache.put_node(node("n1"));
        cache.put_pod(pod("a on=n1 cpu=1"));
        cache.remove_node("n1");
        assert!(names(&mut cache).is_empty() && cache.node("n1").is_none());
        assert_eq!(cache.pod_count(), 1);
        cache.put_node(node("n1"));
        assert_eq!(names(&mut cache), ["n1"]);
        assert_eq!(cache.node("n1").unwrap().1.requested.cpu_milli, 1000);
    }

    #[test]
    fn domains_follow_the_labels_of_nodes() {
        let mut cache = Cache::default();
        let zones = |cache: &Cache| [0, 1].map(|id| cache.domains(crate::node::ZONE).of(id));
        cache.put_node(node("n1 zone=a"));
        assert_eq!(zones(&cache), [Some(0), None]);
        cache.put_node(node("n2 zone=a"));
        assert_eq!(zones(&cache), [Some(0), Some(0)]);
        cache.put_node(node("n2 zone=b"));
        assert_eq!(zones(&cache), [Some(0), Some(1)]);
        cache.remove_node("n1");
        assert_eq!(zones(&cache), [None, Some(0)]);
    }

    #[test]
    fn neighbours_are_of_different_zones() {
        let mut cache = Cache::default();
        for text in ["n1 zone=a", "n2 zone=a", "n3 zone=b", "n4 zone=a", "n5 zone=c"] {
            cache.put_node(node(text));
        }
        assert_eq!(names(&mut cache), ["n1", "n3", "n5", "n2", "n4"]);
    }

    #[test]
    fn an_assumed_pod_counts_until_it_is_forgotten_or_confirmed() {
        let mut cache = Cache::default();
        cache.put_node(node("n1"));
        cache.assume(pod("a cpu=1"), "n1");
        assert!(cache.is_assumed("a") && cache.node("n1").unwrap().1.requested.cpu_milli == 1000);
        assert!(cache.forget("a").is_some() && cache.forget("a").is_none());
        assert_eq!(cache.node("n1").unwrap().1.requested.cpu_milli, 0);
        cache.assume(pod("a cpu=1"), "n1");
        assert!(cache.put_pod(pod("a on=n1 cpu=1")).is_none(), "it is news to everybody else");
        assert!(cache.forget("a").is_none() && cache.pod("a").is_some());
    }

    #[test]
    fn a_binding_overrides_the_assumed_node() {
        let mut cache = Cache::default();
        cache.put_node(node("n1"));
        cache.put_node(node("n2"));
        cache.assume(pod("a cpu=1"), "n1");
        cache.put_pod(pod("a on=n2 cpu=1"));
        assert_eq!(&*cache.node_of("a").unwrap().name, "n2");
        assert_eq!(cache.node("n1").unwrap().1.requested.cpu_milli, 0);
    }

    #[test]
    fn removing_everything_leaves_the_cache_empty() {
        let mut cache = Cache::default();
        cache.put_node(node("n1 image=app:1"));
        cache.put_pod(pod("a on=n1 cpu=1 port=80 claim=data label:x=y anti:host:x=y"));
        cache.put_pod(pod("b on=n2 ending"));
        cache.put_pod(pod("b on=n2"));
        cache.remove_pod("a");
        cache.remove_pod("b");
        cache.remove_node("n1");
        cache.settle();
        assert!(
            cache.classes.is_empty() && cache.groups.is_empty() && cache.images.is_empty() && cache.claims.is_empty()
        );
        assert!(cache.by_name.is_empty() && cache.pods.is_empty() && cache.nodes.iter().all(Option::is_none));
    }
}
