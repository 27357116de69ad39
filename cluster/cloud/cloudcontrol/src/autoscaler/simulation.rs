//! Places pods on real and simulated nodes with the scheduler's filters.

use crate::nodes::{self, Nodes};
use api::apps::v1::DaemonSet;
use api::core::v1::{Node, NodeSpec, NodeStatus, Pod, Taint};
use api::{ObjectExt, ObjectMeta, QuantityText, is_node_ready};
use client::Caches;
use cloud::{Group, GroupMember, InstanceType, tags};
use controllers::pod;
use kubelet::upkeep::default_reserved_memory;
use scheduler::Profiles;
use scheduler::cache::Cache;
use scheduler::filter::State;
use scheduler::node::{HOSTNAME, REGION, ZONE};
use scheduler::pod::PodInfo;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Prefix of a group's tags that declare resources of its nodes, as for the upstream autoscaler.
const NODE_RESOURCE: &str = "k8s.io/cluster-autoscaler/node-template/resources/";
const INSTANCE_TYPE: &str = "node.kubernetes.io/instance-type";
/// Share of an instance type's memory that the kernel is assumed to leave.
const USABLE_PERCENT: u64 = 92;
/// Memory below which a node evicts pods.
const EVICTION_BYTES: i64 = 100 << 20;

/// A copy of the cluster in which pods can be moved.
#[derive(Clone)]
pub(super) struct Simulation<'a> {
    caches: &'a Caches,
    profiles: &'a Profiles,
    cache: Cache,
    imagined: u32,
}

impl<'a> Simulation<'a> {
    pub(crate) fn new(caches: &'a Caches, profiles: &'a Profiles) -> Self {
        let mut this = Self { caches, profiles, cache: Cache::default(), imagined: 0 };
        for node in caches.all::<Node>() {
            this.cache.put_node(Arc::clone(node));
        }
        for pod in caches.all::<Pod>().filter(|pod| !api::pod::is_terminal(pod)) {
            let info = this.info(Arc::clone(pod));
            if let Some(node) = [info.node_name(), info.nominated_node_name()].into_iter().find(|it| !it.is_empty()) {
                this.cache.assume(Arc::clone(&info), node);
            }
        }
        this
    }

    pub(crate) fn info(&self, pod: Arc<Pod>) -> Arc<PodInfo> {
        let profile = self.profiles.of(&pod).cloned().unwrap_or_default();
        Arc::new(PodInfo::new(pod, profile, self.caches))
    }

    /// Puts a pod on the first node that it fits. Returns false if there is none.
    pub(crate) fn place(&mut self, pod: &Arc<PodInfo>) -> bool {
        self.cache.settle();
        let node = State::new(pod, &self.cache, self.caches).ok().and_then(|state| {
            let mut nodes = self.cache.nodes().map(|(_, node)| node);
            let found = nodes.find(|node| node.facts.as_ref().is_some_and(|facts| state.check(node, facts).is_ok()));
            found.map(|node| Arc::clone(&node.name))
        });
        node.map(|node| self.cache.assume(Arc::clone(pod), &node)).is_some()
    }

    /// Adds a node with a pod on it, or returns the scheduler's reason why the pod does not fit.
    pub(crate) fn place_on_new(&mut self, pod: &Arc<PodInfo>, template: &Node) -> Result<(), String> {
        let name = self.add(template);
        self.place_on(pod, &name).inspect_err(|_| drop(self.remove(&name)))
    }

    fn place_on(&mut self, pod: &Arc<PodInfo>, name: &str) -> Result<(), String> {
        self.cache.settle();
        let state = State::new(pod, &self.cache, self.caches).map_err(|obstacle| obstacle.reason)?;
        let found = self.cache.node(name).and_then(|(_, node)| Some((node, node.facts.as_ref()?)));
        let (node, facts) = found.expect("the node has just been added");
        state
            .check(node, facts)
            .map_err(|rejection| rejection.reasons.iter().map(|it| &*it.text).collect::<Vec<_>>().join(", "))?;
        self.cache.assume(Arc::clone(pod), name);
        Ok(())
    }

    /// Adds a node with its daemons, and returns its name.
    pub(crate) fn add(&mut self, template: &Node) -> String {
        self.imagined += 1;
        let (name, mut node) = (format!("new node {}", self.imagined), template.clone());
        node.metadata.name = Some(name.clone());
        node.metadata.labels.get_or_insert_default().insert(HOSTNAME.to_owned(), name.clone());
        self.cache.put_node(Arc::new(node));
        for set in self.caches.all::<DaemonSet>() {
            let spec = &set.spec;
            let mut daemon = pod::from_template(&spec.template, set.namespace());
            daemon.metadata.uid = Some(format!("{name} {}", set.uid()));
            // The API server derives missing requests from limits, but only in pods.
            for resources in daemon.spec.iter_mut().flat_map(|it| &mut it.containers).flat_map(|it| &mut it.resources) {
                let given = resources.limits.iter().chain(&resources.requests).flat_map(Clone::clone);
                resources.requests = Some(given.collect());
            }
            // A daemon that the filters reject does not run there.
            let _ = self.place_on(&self.info(Arc::new(daemon)), &name);
        }
        name
    }

    /// Removes a node, and returns its pods.
    fn remove(&mut self, name: &str) -> Vec<Arc<PodInfo>> {
        let pods: Vec<_> = self.cache.node(name).into_iter().flat_map(|(_, it)| it.pods.values().cloned()).collect();
        for pod in &pods {
            self.cache.remove_pod(&pod.uid);
        }
        self.cache.remove_node(name);
        pods
    }

    /// Returns true if the other nodes have room for all pods of this one.
    pub(crate) fn can_spare(&self, node: &Node) -> bool {
        let mut without = self.clone();
        let pods = without.remove(node.name());
        pods.iter().filter(|it| !nodes::is_daemon(&it.pod)).all(|pod| without.place(pod))
    }

    /// Returns the larger of the shares of CPU and memory that pods other than daemons request, in percent.
    pub(crate) fn utilization(&self, node: &Node) -> Option<i128> {
        let (_, info) = self.cache.node(node.name())?;
        let (mut used, all) = (info.requested.clone(), &info.facts.as_ref()?.allocatable);
        info.pods.values().filter(|it| nodes::is_daemon(&it.pod)).for_each(|daemon| used.sub(&daemon.requests));
        (100 * used.cpu_milli).checked_div(all.cpu_milli).max((100 * used.memory).checked_div(all.memory))
    }
}

/// Predicts the next node of a group. Its newest node overrides the estimate, so that a wrong estimate cannot add
/// machines endlessly. `size` is the smallest of its types.
pub(super) fn template(
    group: &Group,
    size: &InstanceType,
    types: &BTreeMap<String, InstanceType>,
    nodes: &Nodes<'_>,
) -> Node {
    let tagged = |prefix: &'static str| {
        group.tags.iter().filter_map(move |(key, value)| Some((key.strip_prefix(prefix)?, value.as_str())))
    };
    let labels = [
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", &*size.architecture),
        (INSTANCE_TYPE, &*size.name),
        (ZONE, &*group.zone),
        (REGION, group.zone.trim_end_matches(char::is_alphabetic)),
    ];
    let labels = labels.into_iter().chain(tagged(tags::NODE_LABEL));
    let mut labels: BTreeMap<_, _> = labels.map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    let memory = allocatable_memory(size).to_string();
    let cpus = size.cpus.to_string();
    let amounts = [("cpu", &*cpus), ("memory", &*memory), ("pods", "110")].into_iter();
    let amount = |(name, amount): (&str, &str)| (name.to_owned(), QuantityText(amount.to_owned()));
    let mut allocatable: BTreeMap<_, _> = amounts.map(amount).chain(tagged(NODE_RESOURCE).map(amount)).collect();
    let is_least = |member: &GroupMember| {
        let own = member.instance_type.as_ref().and_then(|name| types.get(name));
        own.is_none_or(|own| (own.cpus, own.memory_mib) == (size.cpus, size.memory_mib))
    };
    let current = nodes::members(group).filter(|it| nodes::is_current(group, it));
    let joined = current.filter_map(|it| Some((is_least(it), *nodes.get(&*it.id)?)));
    let ready = joined.filter(|(_, node)| is_node_ready(node));
    if let Some((is_least, newest)) = ready.max_by_key(|(is_least, node)| (*is_least, node.created())) {
        labels.clone_from(newest.labels());
        if is_least {
            allocatable = newest.status.as_ref().and_then(|status| status.allocatable.clone()).unwrap_or_default();
        }
    }
    // A pod that asks for one of several types would otherwise add machines until the group picks that.
    if group.instance_types.len() > 1 {
        labels.remove(INSTANCE_TYPE);
    }
    let taints = tagged(tags::NODE_TAINT).map(|(key, text)| {
        let (value, effect) = text.rsplit_once(':').unwrap_or(("", text));
        Taint { key: key.to_owned(), value: Some(value.to_owned()), effect: effect.to_owned(), time_added: None }
    });
    Node {
        metadata: ObjectMeta { labels: Some(labels), ..ObjectMeta::default() },
        spec: Some(NodeSpec { taints: Some(taints.collect()), ..NodeSpec::default() }),
        status: Some(NodeStatus { allocatable: Some(allocatable), ..NodeStatus::default() }),
    }
}

/// Estimates the bytes of memory that a new node of an instance type has for pods.
fn allocatable_memory(size: &InstanceType) -> i64 {
    let usable = i64::try_from((size.memory_mib * USABLE_PERCENT / 100) << 20).unwrap_or(i64::MAX);
    (usable - default_reserved_memory(usable) - EVICTION_BYTES).max(0)
}
