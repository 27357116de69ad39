//! The scheduler's data about a pod: its requests and requirements, derived once when the pod is observed.

use crate::amounts::{self, Amounts, Nonzero};
use crate::plugin::Plugin;
use crate::profile::{Constraint, Profile};
use api::core::v1::{Container, Pod, PodAffinityTerm, PodSpec, Taint, Toleration, TopologySpreadConstraint};
use api::core::v1::{Namespace, NodeAffinity, NodeSelectorTerm, WeightedPodAffinityTerm};
use api::matching::{Labels, NodeRequirement, NodeTerm, Requirement, Selector, tolerates};
use api::scheduling::v1::PriorityClass;
use api::{ObjectExt, Timestamp};
use client::Caches;
use std::collections::BTreeSet;
use std::sync::Arc;

/// UID of a pod.
pub type Uid = Arc<str>;

/// A pod and the data derived from it. Immutable: a changed pod gets a new value.
#[derive(Clone, Debug, PartialEq)]
pub struct PodInfo {
    /// The Pod object as last observed.
    pub pod: Arc<Pod>,
    pub uid: Uid,
    /// The rules by which the pod is scheduled. For a pod of another scheduler, any profile.
    pub profile: Arc<Profile>,
    /// Resources that the pod requests.
    pub requests: Amounts,
    /// Requests for scoring, with defaults for containers without requests.
    pub nonzero: Nonzero,
    /// Effective priority.
    pub priority: i32,
    /// The pod may preempt pods of lower priority.
    pub may_preempt: bool,
    /// Host ports that the pod uses.
    pub ports: Vec<HostPort>,
    /// `nodeSelector` and required node affinity.
    pub node_requirement: NodeRequirement,
    /// The requirement is not empty, so that it has to be matched with nodes.
    pub selects_nodes: bool,
    /// The only nodes that the required node affinity allows, if it names them, as that of a DaemonSet's pods does.
    pub node_names: Option<BTreeSet<String>>,
    /// Preferred node affinity: weights and terms.
    pub node_preferences: Vec<(i64, NodeTerm)>,
    /// Affinity and anti-affinity to other pods; `None` without any.
    pub terms: Option<Arc<PodTerms>>,
    /// Topology spread constraints.
    pub spread: Vec<Constraint>,
    /// Images of containers and init containers, one entry per container, with tags.
    pub images: Vec<String>,
    /// Names of the claims of its volumes.
    pub claims: BTreeSet<String>,
}

/// Affinity terms of a pod. The pods of a workload have equal terms, and so are counted as one group.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct PodTerms {
    /// Required affinity.
    pub affinity: Vec<Term>,
    /// Required anti-affinity.
    pub anti_affinity: Vec<Term>,
    /// Preferred affinity with weights, and anti-affinity with negative ones.
    pub preferred: Vec<(i64, Term)>,
}

/// An affinity term: selects pods by namespace and labels, and the domains in which they count.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Term {
    /// Node label whose value is the name of a domain.
    pub topology_key: String,
    selector: Selector,
    namespaces: BTreeSet<String>,
    namespace_selector: Selector,
}

/// A host port that a pod uses.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct HostPort {
    port: i32,
    protocol: String,
    ip: String,
}

impl HostPort {
    /// Returns whether two pods with these ports cannot share a node. The wildcard address conflicts with every
    /// address.
    pub fn conflicts(&self, other: &Self) -> bool {
        let wild = |port: &Self| port.ip == WILDCARD;
        self.port == other.port && self.protocol == other.protocol && (self.ip == other.ip || wild(self) || wild(other))
    }
}

/// Address that stands for all addresses of a node.
const WILDCARD: &str = "0.0.0.0";

impl PodInfo {
    /// Derives the data from `pod`. `caches` contain the priority classes, for pods without a priority in their spec.
    pub fn new(pod: Arc<Pod>, profile: Arc<Profile>, caches: &Caches) -> Self {
        let absent = PodSpec::default();
        let spec = pod.spec.as_ref().unwrap_or(&absent);
        let class = PriorityOf::new(spec, caches);
        let affinity = spec.affinity.as_ref();
        let node = affinity.and_then(|it| it.node_affinity.as_ref());
        let node_requirement = NodeRequirement::of_pod(spec);
        let terms = pod_terms(&pod, spec);
        let (requests, nonzero) = amounts::pod_requests(spec, pod.status.as_ref());
        Self {
            uid: pod.uid().into(),
            requests,
            nonzero,
            priority: class.priority,
            may_preempt: class.may_preempt,
            ports: host_ports(spec),
            selects_nodes: node_requirement != NodeRequirement::default(),
            node_requirement,
            node_names: node.filter(|_| !profile.disabled_filters.contains(Plugin::NodeAffinity)).and_then(node_names),
            node_preferences: node.map(node_preferences).unwrap_or_default(),
            terms: (terms != PodTerms::default()).then(|| Arc::new(terms)),
            spread: spec.topology_spread_constraints.iter().flatten().map(|it| constraint(it, pod.labels())).collect(),
            images: all_containers(spec).filter_map(|it| it.image.as_deref()).map(with_tag).collect(),
            claims: api::volume::claims_of(&pod).map(|(_, name)| name).collect(),
            profile,
            pod,
        }
    }

    /// Returns the pod's namespace.
    pub fn namespace(&self) -> &str {
        self.pod.namespace()
    }

    /// Returns the pod's name.
    pub fn name(&self) -> &str {
        self.pod.name()
    }

    /// Returns the pod's labels.
    pub fn labels(&self) -> &Labels {
        self.pod.labels()
    }

    /// Returns the node to which the pod is bound; empty if it is not bound.
    pub fn node_name(&self) -> &str {
        self.pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref()).unwrap_or_default()
    }

    /// Returns the node to which the pod is nominated; empty if there is none.
    pub fn nominated_node_name(&self) -> &str {
        self.pod.status.as_ref().and_then(|status| status.nominated_node_name.as_deref()).unwrap_or_default()
    }

    /// Returns the pod's tolerations.
    pub fn tolerations(&self) -> &[Toleration] {
        self.pod.spec.as_ref().and_then(|spec| spec.tolerations.as_deref()).unwrap_or_default()
    }

    /// Returns whether the pod has scheduling gates, and so may not be scheduled yet.
    pub fn is_gated(&self) -> bool {
        self.pod.spec.as_ref().and_then(|spec| spec.scheduling_gates.as_ref()).is_some_and(|gates| !gates.is_empty())
    }

    /// Returns whether the pod has terminated, and so uses no resources of its node.
    pub fn is_terminal(&self) -> bool {
        api::pod::is_terminal(&self.pod)
    }

    /// Returns whether the pod uses a claim.
    pub fn uses(&self, namespace: &str, claim: &str) -> bool {
        self.namespace() == namespace && self.claims.contains(claim)
    }

    /// Returns the pod's start time.
    pub fn started(&self) -> Option<Timestamp> {
        self.pod.status.as_ref().and_then(|status| status.start_time.as_ref()).map(|time| time.0)
    }

    /// Returns whether the priority comes from a priority class and not from the spec. Such a priority may change.
    pub fn priority_is_looked_up(&self) -> bool {
        self.pod.spec.as_ref().is_none_or(|spec| spec.priority.is_none())
    }

    /// Returns whether the pod tolerates `taint`.
    pub fn tolerates(&self, taint: &Taint) -> bool {
        self.tolerations().iter().any(|it| tolerates(it, taint))
    }

    /// Returns the first taint that prevents the pod from running on a node.
    pub fn untolerated<'a>(&self, taints: &'a [Taint]) -> Option<&'a Taint> {
        taints
            .iter()
            .find(|taint| matches!(taint.effect.as_str(), "NoSchedule" | "NoExecute") && !self.tolerates(taint))
    }

    /// Returns whether anything that affects scheduling differs. The status does not: the scheduler writes it itself.
    pub fn schedules_differently(&self, other: &Self) -> bool {
        self.pod.spec != other.pod.spec || self.labels() != other.labels()
    }

    /// Returns `namespace/name`, as used in messages.
    pub fn key(&self) -> String {
        format!("{}/{}", self.namespace(), self.name())
    }
}

impl Term {
    fn new(term: &PodAffinityTerm, pod: &Pod) -> Self {
        let mut selector = Selector::new(term.label_selector.as_ref());
        for (key, value) in values_of(term.match_label_keys.as_ref(), pod.labels()) {
            selector.and(Requirement::equals(key, value));
        }
        for (key, value) in values_of(term.mismatch_label_keys.as_ref(), pod.labels()) {
            selector.and(Requirement::differs(key, value));
        }
        let mut namespaces: BTreeSet<String> = term.namespaces.iter().flatten().cloned().collect();
        if namespaces.is_empty() && term.namespace_selector.is_none() {
            namespaces.insert(pod.namespace().to_owned());
        }
        let namespace_selector = Selector::new(term.namespace_selector.as_ref());
        Self { topology_key: term.topology_key.clone(), selector, namespaces, namespace_selector }
    }

    /// Returns whether the term selects pods with these labels in this namespace.
    pub fn matches(&self, namespace: &str, labels: &Labels, caches: &Caches) -> bool {
        self.selector.matches(labels) && self.covers(namespace, caches)
    }

    fn covers(&self, namespace: &str, caches: &Caches) -> bool {
        if self.namespaces.contains(namespace) || self.namespace_selector.is_everything() {
            return true;
        }
        if self.namespace_selector == Selector::Nothing {
            return false;
        }
        caches.get::<Namespace>("", namespace).is_some_and(|it| self.namespace_selector.matches(it.labels()))
    }
}

/// Returns those of `keys` that the labels contain, with their values.
fn values_of<'a>(keys: Option<&'a Vec<String>>, labels: &'a Labels) -> impl Iterator<Item = (&'a str, &'a str)> {
    keys.into_iter().flatten().filter_map(|key| labels.get(key).map(|value| (key.as_str(), value.as_str())))
}

/// Compiles the preferred terms of a node affinity.
pub(crate) fn node_preferences(affinity: &NodeAffinity) -> Vec<(i64, NodeTerm)> {
    let preferred = affinity.preferred_during_scheduling_ignored_during_execution.iter().flatten();
    preferred.map(|it| (i64::from(it.weight), NodeTerm::new(&it.preference))).collect()
}

/// Returns the nodes that a required affinity names; `None` unless each of its terms names some.
fn node_names(affinity: &NodeAffinity) -> Option<BTreeSet<String>> {
    let of_term = |term: &NodeSelectorTerm| {
        let fields = term.match_fields.iter().flatten().filter(|it| it.key == "metadata.name" && it.operator == "In");
        fields.map(|it| it.values.iter().flatten().cloned().collect::<BTreeSet<String>>()).reduce(|a, b| &a & &b)
    };
    let terms = &affinity.required_during_scheduling_ignored_during_execution.as_ref()?.node_selector_terms;
    terms.iter().map(of_term).reduce(|a, b| Some(&a? | &b?))?
}

fn pod_terms(pod: &Pod, spec: &PodSpec) -> PodTerms {
    let Some(affinity) = &spec.affinity else { return PodTerms::default() };
    let (to, away) = (affinity.pod_affinity.as_ref(), affinity.pod_anti_affinity.as_ref());
    let all = |terms: Option<&Vec<PodAffinityTerm>>| terms.into_iter().flatten().map(|it| Term::new(it, pod)).collect();
    let weighted = |terms: Option<&Vec<WeightedPodAffinityTerm>>, sign: i64| -> Vec<(i64, Term)> {
        let terms = terms.into_iter().flatten();
        terms.map(|it| (sign * i64::from(it.weight), Term::new(&it.pod_affinity_term, pod))).collect()
    };
    let mut preferred = weighted(to.and_then(|it| it.preferred_during_scheduling_ignored_during_execution.as_ref()), 1);
    preferred
        .extend(weighted(away.and_then(|it| it.preferred_during_scheduling_ignored_during_execution.as_ref()), -1));
    PodTerms {
        affinity: all(to.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref())),
        anti_affinity: all(away.and_then(|it| it.required_during_scheduling_ignored_during_execution.as_ref())),
        preferred,
    }
}

/// Compiles a constraint of a pod with these labels.
pub(crate) fn constraint(it: &TopologySpreadConstraint, labels: &Labels) -> Constraint {
    let mut selector = Selector::new(it.label_selector.as_ref());
    for (key, value) in values_of(it.match_label_keys.as_ref(), labels) {
        selector.and(Requirement::equals(key, value));
    }
    Constraint {
        topology_key: it.topology_key.clone(),
        max_skew: it.max_skew.into(),
        min_domains: it.min_domains.and_then(|it| usize::try_from(it).ok()).unwrap_or(1),
        hard: it.when_unsatisfiable == "DoNotSchedule",
        selector,
        honor_affinity: it.node_affinity_policy.as_deref() != Some("Ignore"),
        honor_taints: it.node_taints_policy.as_deref() == Some("Honor"),
    }
}

fn all_containers(spec: &PodSpec) -> impl Iterator<Item = &Container> {
    spec.init_containers.iter().flatten().chain(&spec.containers)
}

/// Returns the host ports of containers and sidecars. Other init containers exit before their ports could conflict.
fn host_ports(spec: &PodSpec) -> Vec<HostPort> {
    let ports = api::pod::long_running_containers(spec).flat_map(|it| it.ports.iter().flatten());
    let text = |field: &Option<String>, default: &str| match field.as_deref() {
        None | Some("") => default.to_owned(),
        Some(text) => text.to_owned(),
    };
    let port = |it: &api::core::v1::ContainerPort| HostPort {
        port: it.host_port.unwrap_or_default(),
        protocol: text(&it.protocol, "TCP"),
        ip: text(&it.host_ip, WILDCARD),
    };
    ports.map(port).filter(|it| it.port > 0).collect()
}

/// Adds the tag `latest` to an image without a tag.
fn with_tag(image: &str) -> String {
    if image.rfind(':') <= image.rfind('/') { format!("{image}:latest") } else { image.to_owned() }
}

/// Priority and preemption policy of a pod, from its spec or its priority class.
struct PriorityOf {
    priority: i32,
    may_preempt: bool,
}

impl PriorityOf {
    fn new(spec: &PodSpec, caches: &Caches) -> Self {
        let looked_up = match (spec.priority, spec.priority_class_name.as_deref().unwrap_or_default()) {
            (Some(_), _) => None,
            (None, "") => default_class(caches),
            (None, name) => caches.get::<PriorityClass>("", name),
        };
        let built_in = match spec.priority_class_name.as_deref() {
            Some("system-cluster-critical") => 2_000_000_000,
            Some("system-node-critical") => 2_000_001_000,
            _ => 0,
        };
        let priority = spec.priority.unwrap_or_else(|| looked_up.and_then(|class| class.value).unwrap_or(built_in));
        let policy = spec.preemption_policy.as_ref().or_else(|| looked_up.and_then(|it| it.preemption_policy.as_ref()));
        Self { priority, may_preempt: policy.is_none_or(|policy| policy != "Never") }
    }
}

/// Returns the global default priority class; if there are several, the one with the lowest value.
fn default_class(caches: &Caches) -> Option<&Arc<PriorityClass>> {
    let classes = caches.all::<PriorityClass>().filter(|class| class.global_default == Some(true));
    classes.min_by(|a, b| (a.value, a.name()).cmp(&(b.value, b.name())))
}
