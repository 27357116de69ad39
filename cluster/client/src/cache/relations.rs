//! The relations by which objects are indexed, so that no controller scans a kind for each object of another.

use crate::held::{Held, typed};
use api::apps::v1::{DaemonSet, Deployment, ReplicaSet, StatefulSet};
use api::autoscaling::v2::HorizontalPodAutoscaler;
use api::batch::v1::Job;
use api::core::v1::{
    Node, PersistentVolume, PersistentVolumeClaim, Pod, ReplicationController, Secret, Service, ServiceAccount,
};
use api::csi::VolumeId;
use api::policy::v1::PodDisruptionBudget;
use api::storage::v1::VolumeAttachment;
use api::{ObjectExt, volume};
use std::collections::BTreeMap;
use std::net::Ipv4Addr;

/// A group of objects, for [`Caches::related`](super::Caches::related). Pairs are a namespace and a name.
#[derive(Clone, Copy, Debug)]
pub enum By<'a> {
    /// Pods that use a claim, and PersistentVolumes that refer to it.
    Claim(&'a str, &'a str),
    /// Claims and VolumeAttachments that name a PersistentVolume.
    Volume(&'a str),
    /// PersistentVolumes with a [`VolumeId::unique_name`], and Nodes that list it as attached.
    Handle(&'a str),
    /// VolumeAttachments of a node, and claims that have selected it.
    Node(&'a str),
    /// Claims that name no volume.
    Unbound,
    /// Nodes that have an annotation.
    Annotation(&'a str),
    /// Secrets that name a ServiceAccount.
    Account(&'a str, &'a str),
    /// ServiceAccounts that refer to a Secret.
    Secret(&'a str, &'a str),
    /// Autoscalers of a target.
    Target(&'a str, &'a str),
    /// Services that have external IPs.
    ExternalIps,
    /// Pods whose address is in the same /24.
    Subnet(Ipv4Addr),
    /// Pods that have succeeded or failed.
    Terminal,
}

impl By<'_> {
    pub(super) fn key(self) -> String {
        match self {
            Self::Claim(namespace, name) => ["claim", namespace, name].join("/"),
            Self::Volume(name) => ["volume/", name].concat(),
            Self::Handle(name) => ["handle/", name].concat(),
            Self::Node(name) => ["node/", name].concat(),
            Self::Unbound => "unbound".to_owned(),
            Self::Annotation(key) => ["annotation/", key].concat(),
            Self::Account(namespace, name) => ["account", namespace, name].join("/"),
            Self::Secret(namespace, name) => ["secret", namespace, name].join("/"),
            Self::Target(namespace, name) => ["target", namespace, name].join("/"),
            Self::ExternalIps => "external".to_owned(),
            Self::Subnet(address) => format!("subnet/{}", address.to_bits() >> 8),
            Self::Terminal => "terminal".to_owned(),
        }
    }
}

/// Returns the keys of an object's relations, that of a free volume, and that of its selector.
pub(super) fn keys(object: &dyn Held) -> Vec<String> {
    let mut keys = Vec::new();
    relations(object, &mut |by| keys.extend(by.map(By::key)));
    keys.extend(typed::<PersistentVolume>(object).and_then(|volume| super::volumes::key(volume)));
    if let Some(labels) = required_labels(object) {
        keys.push(labels.iter().fold(selector_root(object.namespace()), |key, label| with_label(&key, label)));
    }
    keys
}

fn relations(object: &dyn Held, add: &mut dyn FnMut(Option<By<'_>>)) {
    let namespace = object.namespace();
    if let Some(pod) = typed::<Pod>(object) {
        volume::claims_of(pod).for_each(|(_, name)| add(Some(By::Claim(namespace, &name))));
        add(api::pod::is_terminal(pod).then_some(By::Terminal));
        add(pod.status.as_ref().and_then(|status| status.pod_ip.as_ref()?.parse().ok()).map(By::Subnet));
    } else if let Some(volume) = typed::<PersistentVolume>(object) {
        add(volume::claim_ref(volume).and_then(|it| Some(By::Claim(it.namespace.as_ref()?, it.name.as_ref()?))));
        add(VolumeId::of(volume).map(|id| id.unique_name()).as_deref().map(By::Handle));
    } else if let Some(claim) = typed::<PersistentVolumeClaim>(object) {
        add(Some(volume::named_volume(claim).map_or(By::Unbound, By::Volume)));
        add(claim.annotations().get(volume::SELECTED_NODE).map(|node| By::Node(node)));
    } else if let Some(attachment) = typed::<VolumeAttachment>(object) {
        add(attachment.spec.source.persistent_volume_name.as_deref().map(By::Volume));
        add(Some(By::Node(&attachment.spec.node_name)));
    } else if let Some(node) = typed::<Node>(object) {
        let attached = node.status.iter().flat_map(|status| status.volumes_attached.iter().flatten());
        attached.for_each(|volume| add(Some(By::Handle(&volume.name))));
        node.annotations().keys().for_each(|key| add(Some(By::Annotation(key))));
    } else if let Some(secret) = typed::<Secret>(object) {
        add(secret.annotations().get("kubernetes.io/service-account.name").map(|name| By::Account(namespace, name)));
    } else if let Some(account) = typed::<ServiceAccount>(object) {
        account.secrets.iter().flatten().for_each(|it| add(it.name.as_ref().map(|name| By::Secret(namespace, name))));
    } else if let Some(autoscaler) = typed::<HorizontalPodAutoscaler>(object) {
        add(Some(By::Target(namespace, &autoscaler.spec.scale_target_ref.name)));
    } else if let Some(service) = typed::<Service>(object) {
        add(api::service::external_ips(service).first().map(|_| By::ExternalIps));
    }
}

/// Returns the labels that an object's selector requires, without its expressions. `None` if it has no selector.
pub(super) fn required_labels(object: &dyn Held) -> Option<&BTreeMap<String, String>> {
    static NONE: BTreeMap<String, String> = BTreeMap::new();
    let selector = None
        .or_else(|| Some(&typed::<ReplicaSet>(object)?.spec.selector))
        .or_else(|| Some(&typed::<Deployment>(object)?.spec.as_ref()?.selector))
        .or_else(|| Some(&typed::<StatefulSet>(object)?.spec.selector))
        .or_else(|| Some(&typed::<DaemonSet>(object)?.spec.selector))
        .or_else(|| typed::<Job>(object)?.spec.as_ref()?.selector.as_ref())
        .or_else(|| typed::<PodDisruptionBudget>(object)?.spec.as_ref()?.selector.as_ref());
    selector
        .map(|selector| selector.match_labels.as_ref().unwrap_or(&NONE))
        .or_else(|| typed::<Service>(object)?.spec.as_ref()?.selector.as_ref())
        .or_else(|| typed::<ReplicationController>(object)?.spec.as_ref()?.selector.as_ref())
}

/// Returns the key of a selector without labels. Each label extends it, in order, so the keys form a prefix tree.
pub(super) fn selector_root(namespace: &str) -> String {
    ["selector/", namespace, "/"].concat()
}

pub(super) fn with_label(selector: &str, (key, value): (&String, &String)) -> String {
    [selector, key, "=", value, ","].concat()
}
