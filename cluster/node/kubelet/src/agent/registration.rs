//! The Node that an agent registers, and its changes to one that exists.

use crate::config::{AgentConfig, Registration};
use api::core::v1::{Node, NodeAddress, NodeSpec, Taint};
use api::{ObjectExt, ObjectMeta};
use std::collections::BTreeMap;

/// Labels that follow from the machine. The agent corrects them on an existing Node.
const OWN_LABELS: [&str; 11] = [
    "kubernetes.io/hostname",
    "kubernetes.io/os",
    "kubernetes.io/arch",
    "beta.kubernetes.io/os",
    "beta.kubernetes.io/arch",
    "topology.kubernetes.io/zone",
    "topology.kubernetes.io/region",
    "failure-domain.beta.kubernetes.io/zone",
    "failure-domain.beta.kubernetes.io/region",
    "node.kubernetes.io/instance-type",
    "beta.kubernetes.io/instance-type",
];
/// Taint that a cloud controller removes once it has initialized the Node.
const UNINITIALIZED: &str = "node.cloudprovider.kubernetes.io/uninitialized";
/// Annotation with the address that a cloud controller must list first. The agent's certificate is for it.
const PROVIDED_IP: &str = "alpha.kubernetes.io/provided-node-ip";

/// Returns the labels of the Node.
pub(super) fn labels(config: &AgentConfig) -> BTreeMap<String, String> {
    let architecture = architecture(config);
    let mut labels: BTreeMap<String, String> = [
        ("kubernetes.io/hostname", config.node.as_str()),
        ("kubernetes.io/os", "linux"),
        ("kubernetes.io/arch", architecture),
        ("beta.kubernetes.io/os", "linux"),
        ("beta.kubernetes.io/arch", architecture),
    ]
    .into_iter()
    .map(|(key, value)| (key.to_owned(), value.to_owned()))
    .collect();
    labels.extend(config.registration.labels.clone());
    labels
}

pub(super) fn architecture(config: &AgentConfig) -> &str {
    config.machine.as_ref().map_or("amd64", |machine| &machine.facts.architecture)
}

/// Returns the Node to create.
pub(super) fn new_node(config: &AgentConfig) -> Node {
    let mut taints = config.registration.taints.clone();
    if config.registration.external_cloud && !taints.iter().any(|taint| taint.key == UNINITIALIZED) {
        let (key, effect) = (UNINITIALIZED.to_owned(), "NoSchedule".to_owned());
        taints.push(Taint { key, value: Some("true".to_owned()), effect, time_added: None });
    }
    let node = Node {
        metadata: ObjectMeta { name: Some(config.node.clone()), labels: Some(labels(config)), ..ObjectMeta::default() },
        spec: Some(NodeSpec { taints: (!taints.is_empty()).then_some(taints), ..NodeSpec::default() }),
        status: None,
    };
    adopt(config, node)
}

/// Applies the settings that also affect an existing Node.
pub(super) fn adopt(config: &AgentConfig, mut node: Node) -> Node {
    let own = labels(config).into_iter().filter(|(key, _)| OWN_LABELS.contains(&key.as_str()));
    node.metadata.labels.get_or_insert_default().extend(own);
    if let Some(id) = &config.registration.provider_id {
        node.spec.get_or_insert_default().provider_id.get_or_insert_with(|| id.clone());
    }
    if config.registration.external_cloud {
        node.metadata.annotations.get_or_insert_default().insert(PROVIDED_IP.to_owned(), config.ip.to_string());
    } else if let Some(annotations) = &mut node.metadata.annotations {
        annotations.remove(PROVIDED_IP);
    }
    node
}

/// Returns the settings that an adopted Node lacks, each with its remedy.
pub(super) fn unapplied(settings: &Registration, node: &Node) -> Vec<String> {
    let (name, spec) = (node.name(), node.spec.clone().unwrap_or_default());
    let labels = settings.labels.iter().filter(|(key, value)| node.labels().get(*key) != Some(value));
    let labels = labels.map(|(key, value)| format!("run `kubectl label --overwrite node {name} {key}={value}`"));
    let text = |it: &Taint| format!("{}={}:{}", it.key, it.value.as_deref().unwrap_or_default(), it.effect);
    let present: Vec<String> = spec.taints.iter().flatten().map(text).collect();
    let taints = settings.taints.iter().map(text).filter(|taint| !present.contains(taint));
    let taints = taints.map(|taint| format!("run `kubectl taint --overwrite node {name} {taint}`"));
    let id = settings.provider_id.iter().filter(|id| spec.provider_id.as_ref() != Some(id));
    let id = id.map(|id| format!("drain and delete the Node, and restart the agent, for the provider ID {id}"));
    labels.chain(taints).chain(id).collect()
}

/// Returns the addresses for the Node's status, given those that it has.
pub(super) fn addresses(config: &AgentConfig, present: Vec<NodeAddress>) -> Vec<NodeAddress> {
    if config.registration.external_cloud && !present.is_empty() {
        return present;
    }
    let address = |type_: &str, address: String| NodeAddress { type_: type_.to_owned(), address };
    let mut all = vec![address("InternalIP", config.ip.to_string()), address("Hostname", config.node.clone())];
    for further in &config.registration.addresses {
        // The API refuses duplicates.
        if !all.contains(further) {
            all.push(further.clone());
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(registration: Registration) -> AgentConfig {
        AgentConfig { registration, ..AgentConfig::new("n1", [10, 0, 0, 1].into(), "data") }
    }

    #[test]
    fn an_existing_node_gets_only_the_mutable_settings() {
        let settings = |value: &str| Registration {
            labels: ["disk", "node.kubernetes.io/instance-type"].map(|key| (key.into(), value.into())).into(),
            taints: vec![Taint { key: value.into(), effect: "NoExecute".into(), ..Taint::default() }],
            provider_id: Some(value.into()),
            ..Registration::default()
        };
        let old = new_node(&config(settings("a")));
        assert_eq!(unapplied(&settings("a"), &old), [""; 0]);
        assert_eq!(
            unapplied(&settings("b"), &adopt(&config(settings("b")), old)),
            [
                "run `kubectl label --overwrite node n1 disk=b`",
                "run `kubectl taint --overwrite node n1 b=:NoExecute`",
                "drain and delete the Node, and restart the agent, for the provider ID b"
            ]
        );
    }

    #[test]
    fn a_cloud_controller_initializes_the_node_and_owns_its_addresses() {
        let external = config(Registration { external_cloud: true, ..Registration::default() });
        let node = new_node(&external);
        assert_eq!(node.annotations()[PROVIDED_IP], "10.0.0.1");
        assert_eq!(node.spec.unwrap().taints.unwrap()[0].key, UNINITIALIZED);
        let of_cloud = vec![NodeAddress { type_: "ExternalIP".into(), address: "192.0.2.1".into() }];
        assert_eq!(addresses(&external, of_cloud.clone()), of_cloud);
        assert_eq!(addresses(&config(Registration::default()), of_cloud), addresses(&external, Vec::new()));
    }
}
