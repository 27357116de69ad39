//! The objects of the workloads, with the sizes, labels and rules of scheduler_perf's templates.

use api::core::v1::{Namespace, Node, PersistentVolume, PersistentVolumeClaim, Pod, Service};
use api::scheduling::v1::PriorityClass;
use api::storage::v1::CSINode;
use scheduler::node::{HOSTNAME, ZONE};
use serde_json::{Value, json};

/// Name of the node that has room for any number of pods.
const NAMED_NODE: &str = "scheduler-perf-node";
const DRIVER: &str = "ebs.csi.aws.com";
const HIGH_PRIORITY: i32 = 10;

/// An object of any kind that a workload has.
#[derive(Clone)]
pub enum Item {
    Namespace(Box<Namespace>),
    PriorityClass(Box<PriorityClass>),
    Node(Box<Node>),
    CsiNode(Box<CSINode>),
    Volume(Box<PersistentVolume>),
    Claim(Box<PersistentVolumeClaim>),
    Service(Box<Service>),
    Pod(Box<Pod>),
}

/// Templates of nodes. All have 4 CPUs and 32 GiB.
#[derive(Clone, Copy)]
pub enum NodeTemplate {
    Default,
    /// In these zones, in turn.
    Zones(&'static [&'static str]),
    Tainted,
    /// With room for 39 CSI volumes.
    Csi,
    /// The one node with room for 90,000 pods.
    Named,
}

/// Templates of pods. Unless they are light, they request 100m of CPU and 500 MiB.
#[derive(Clone, Copy)]
pub enum PodTemplate {
    Default,
    Light,
    /// Light, and selected by the Service.
    Labelled,
    /// Light, for the named node.
    Daemon,
    Gated,
    GatedWithAffinity,
    /// Four of them fill nine tenths of a node.
    Low,
    /// Has to evict three low ones.
    High,
    /// Of high priority, and larger than any node.
    Huge,
    WithSecret,
    WithVolume,
    NodeAffinity,
    /// Repelled by the pods with required anti-affinity.
    Green,
    Terms(Rule, Scope),
    /// Over zones, with this value of `whenUnsatisfiable`.
    Spread(&'static str),
    /// Over the nodes whose taints it tolerates.
    SpreadOverNodes,
}

/// A rule between pods of the same template.
#[derive(Clone, Copy)]
pub enum Rule {
    Affinity,
    AntiAffinity,
    PreferredAffinity,
    PreferredAntiAffinity,
}

/// The way in which a rule names namespaces.
#[derive(Clone, Copy)]
pub enum Scope {
    Listed,
    Selected,
}

fn object<T: api::Object>(namespace: Option<&str>, name: &str, mut fields: Value) -> Box<T> {
    let metadata = &mut fields["metadata"];
    (metadata["namespace"], metadata["name"]) = (namespace.into(), name.into());
    serde_json::from_value(fields).expect("a template has the fields of its kind")
}

pub fn namespace(name: &str) -> Item {
    Item::Namespace(object(None, name, json!({"metadata": {"labels": {"team": "devops"}}})))
}

pub fn priority_class() -> Item {
    Item::PriorityClass(object(None, "high", json!({"value": HIGH_PRIORITY})))
}

pub fn service(namespace: &str) -> Item {
    let spec = json!({"selector": {"app": "scheduler-perf"}, "ports": [{"port": 80}]});
    Item::Service(object(Some(namespace), "service", json!({"spec": spec})))
}

/// Returns a node with its related objects.
pub fn node(template: NodeTemplate, number: usize) -> Vec<Item> {
    let is_named = matches!(template, NodeTemplate::Named);
    let name = if is_named { NAMED_NODE.to_owned() } else { format!("node-{number}") };
    let amounts = json!({"pods": if is_named { "90000" } else { "110" }, "cpu": "4", "memory": "32Gi"});
    let status =
        json!({"capacity": amounts, "allocatable": amounts, "conditions": [{"type": "Ready", "status": "True"}]});
    let mut node = json!({"metadata": {"labels": {HOSTNAME: name}}, "spec": {}, "status": status});
    let mut items = Vec::new();
    match template {
        NodeTemplate::Default | NodeTemplate::Named => {}
        NodeTemplate::Zones(zones) => node["metadata"]["labels"][ZONE] = zones[number % zones.len()].into(),
        NodeTemplate::Tainted => node["spec"]["taints"] = json!([{"key": "foo", "effect": "NoSchedule"}]),
        NodeTemplate::Csi => {
            let drivers = json!([{"name": DRIVER, "nodeID": name, "allocatable": {"count": 39}}]);
            items.push(Item::CsiNode(object(None, &name, json!({"spec": {"drivers": drivers}}))));
        }
    }
    items.push(Item::Node(object(None, &name, node)));
    items
}

/// Returns the claim of the pod with this name, and the volume that it is bound to.
pub fn storage(namespace: &str, name: &str) -> [Item; 2] {
    let (modes, size) = (["ReadOnlyMany"], json!({"storage": "1Gi"}));
    let (source, owner) =
        (json!({"driver": DRIVER, "volumeHandle": name}), json!({"namespace": namespace, "name": name}));
    let volume = json!({"spec": {"accessModes": modes, "capacity": size, "csi": source, "claimRef": owner}});
    let claim = json!({
        "metadata": {"annotations": {api::volume::BIND_COMPLETED: "yes"}},
        "spec": {"accessModes": modes, "resources": {"requests": size}, "volumeName": name, "storageClassName": ""},
    });
    [Item::Volume(object(None, name, volume)), Item::Claim(object(Some(namespace), name, claim))]
}

pub fn pod(template: PodTemplate, namespace: &str, name: &str) -> Box<Pod> {
    use PodTemplate as T;
    let mut container = json!({"name": "pause", "image": "registry.k8s.io/pause:3.10"});
    let cpu = match template {
        T::Light | T::Labelled | T::Daemon | T::Gated | T::GatedWithAffinity => None,
        T::Low => Some("900m"),
        T::High => Some("3"),
        T::Huge => Some("9"),
        T::Default | T::WithSecret | T::WithVolume | T::NodeAffinity | T::Green => Some("100m"),
        T::Terms(..) | T::Spread(_) | T::SpreadOverNodes => Some("100m"),
    };
    if let Some(cpu) = cpu {
        let amounts = json!({"cpu": cpu, "memory": "500Mi"});
        container["resources"] = json!({"requests": amounts, "limits": amounts});
        container["ports"] = json!([{"containerPort": 80}]);
    }
    let (labels, mut spec) = rules(template, name);
    spec["containers"] = json!([container]);
    // No agent runs to terminate a deleted pod.
    spec["terminationGracePeriodSeconds"] = 0.into();
    spec["automountServiceAccountToken"] = false.into();
    object(Some(namespace), name, json!({"metadata": {"labels": labels}, "spec": spec}))
}

/// Returns the labels of a pod, and its spec without containers.
fn rules(template: PodTemplate, name: &str) -> (Value, Value) {
    use PodTemplate as T;
    let unlabelled = |spec: Value| (Value::Null, spec);
    let on_nodes = |term: Value| {
        let required = json!({"requiredDuringSchedulingIgnoredDuringExecution": {"nodeSelectorTerms": [term]}});
        unlabelled(json!({"affinity": {"nodeAffinity": required}}))
    };
    let spread = |mut constraint: Value| {
        constraint["labelSelector"] = json!({"matchLabels": {"color": "blue"}});
        (json!({"color": "blue"}), json!({"topologySpreadConstraints": [constraint]}))
    };
    let (gates, app) = (json!([{"name": "test.k8s.io/hold"}]), json!({"app": "scheduler-perf"}));
    match template {
        T::Default | T::Light | T::Low => unlabelled(json!({})),
        T::Labelled => (app, json!({})),
        T::Green => (json!({"color": "green"}), json!({})),
        T::Daemon => {
            on_nodes(json!({"matchFields": [{"key": "metadata.name", "operator": "In", "values": [NAMED_NODE]}]}))
        }
        T::NodeAffinity => {
            on_nodes(json!({"matchExpressions": [{"key": ZONE, "operator": "In", "values": ["zone1", "zone2"]}]}))
        }
        T::Gated => unlabelled(json!({"schedulingGates": gates})),
        T::GatedWithAffinity => {
            let term = json!({"labelSelector": {"matchLabels": app}, "topologyKey": HOSTNAME});
            let affinity = json!({"podAffinity": {"requiredDuringSchedulingIgnoredDuringExecution": [term]}});
            unlabelled(json!({"schedulingGates": gates, "affinity": affinity}))
        }
        T::High | T::Huge => unlabelled(json!({"priorityClassName": "high", "priority": HIGH_PRIORITY})),
        T::WithSecret => unlabelled(json!({"volumes": [{"name": "secret", "secret": {"secretName": "secret"}}]})),
        T::WithVolume => {
            unlabelled(json!({"volumes": [{"name": "data", "persistentVolumeClaim": {"claimName": name}}]}))
        }
        T::Terms(rule, scope) => terms(rule, scope),
        T::Spread(when) => spread(json!({"maxSkew": 5, "topologyKey": ZONE, "whenUnsatisfiable": when})),
        T::SpreadOverNodes => spread(json!({
            "maxSkew": 1,
            "topologyKey": HOSTNAME,
            "whenUnsatisfiable": "DoNotSchedule",
            "nodeTaintsPolicy": "Honor",
        })),
    }
}

fn terms(rule: Rule, scope: Scope) -> (Value, Value) {
    let (color, key, kind, is_required) = match rule {
        Rule::Affinity => ("blue", ZONE, "podAffinity", true),
        Rule::AntiAffinity => ("green", HOSTNAME, "podAntiAffinity", true),
        Rule::PreferredAffinity => ("red", HOSTNAME, "podAffinity", false),
        Rule::PreferredAntiAffinity => ("yellow", HOSTNAME, "podAntiAffinity", false),
    };
    let mut term = json!({"labelSelector": {"matchLabels": {"color": color}}, "topologyKey": key});
    match scope {
        Scope::Listed => term["namespaces"] = json!(["sched-1", "sched-0"]),
        Scope::Selected => term["namespaceSelector"] = json!({"matchLabels": {"team": "devops"}}),
    }
    let terms = if is_required {
        json!({"requiredDuringSchedulingIgnoredDuringExecution": [term]})
    } else {
        json!({"preferredDuringSchedulingIgnoredDuringExecution": [{"weight": 1, "podAffinityTerm": term}]})
    };
    (json!({"color": color}), json!({"affinity": {kind: terms}}))
}
