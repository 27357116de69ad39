//! Attaches CSI volumes to the nodes of their pods and detaches them, through VolumeAttachments that a driver's
//! attacher serves.
//!
//! ```text
//! pod bound ─▶ VolumeAttachment ─attacher─▶ attached ─▶ Node's volumesAttached ─▶ the agent mounts
//! pod gone, not in the Node's volumesInUse ─▶ out of volumesAttached ─▶ VolumeAttachment deleted ─attacher─▶ gone
//! ```
//!
//! A key is a volume: its namespace is the driver, and its name the handle. So one plan sees all competing nodes.
//!
//! **Invariant:** an exclusive volume has at most one VolumeAttachment
//! (`a_volume_moves_only_after_its_node_has_released_it`, C26).
//!
//! **Invariant:** an agent mounts only what one version of its Node shows both in use and attached, and a volume leaves
//! `volumesAttached` only in a version that does not use it (`a_node_that_takes_a_volume_back_keeps_it`).

use crate::pod;
use crate::taints::{self, OUT_OF_SERVICE};
use api::core::v1::{AttachedVolume, Node, NodeStatus, PersistentVolume, PersistentVolumeClaim as Claim, Pod};
use api::csi::{self, VolumeId};
use api::storage::v1::{CSIDriver, VolumeAttachment, VolumeAttachmentSource, VolumeAttachmentSpec};
use api::{ObjectExt, ObjectMeta, is_node_ready, volume};
use client::{By, Caches, Controller, Key, Memo, Now, Plan, Premise, Watch, Write};
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

/// Time after which an unused volume is force-detached from a node that is not ready, as in Kubernetes.
fn force_detach_timeout() -> Duration {
    Duration::from_secs(rt::knob("unmount timeout", 360, 20))
}

/// Interval between checks whether the node of a pod or an attachment has registered.
const NODE_CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// The controller.
#[derive(Default)]
pub struct AttachDetach {
    /// The time since which no pod has needed a volume on a node. Losing it only delays a forced detach.
    unwanted: BTreeMap<Key, BTreeMap<String, Duration>>,
    /// The attachments whose PersistentVolume is gone. Only their names, which are hashes, tell their volumes.
    dangling: Memo<Vec<Arc<VolumeAttachment>>>,
}

/// The state of one volume.
struct View<'a> {
    caches: &'a Caches,
    id: VolumeId,
    /// The pods that need it, oldest first, each with the PersistentVolume that it uses.
    users: Vec<(&'a Pod, &'a PersistentVolume)>,
    attachments: Vec<&'a VolumeAttachment>,
}

impl Controller for AttachDetach {
    fn name(&self) -> &'static str {
        "attachdetach-controller"
    }

    fn watches(&self) -> Vec<Watch> {
        vec![
            Watch::map::<PersistentVolume>(|_, it| VolumeId::of(it).map(key).into_iter().collect()),
            Watch::map::<Claim>(|caches, claim| key_of_claim(caches, claim).into_iter().collect()),
            Watch::map::<Pod>(|caches, pod| {
                let claims = volume::claims_of(pod).filter_map(|(_, name)| caches.get::<Claim>(pod.namespace(), &name));
                claims.filter_map(|claim| key_of_claim(caches, claim)).collect()
            }),
            Watch::map::<VolumeAttachment>(|caches, it| key_of_attachment(caches, it).into_iter().collect()),
            Watch::map::<Node>(|caches, node| {
                let names = attached(node).iter().map(|it| &it.name).chain(in_use(node));
                let here = caches.related::<VolumeAttachment>(By::Node(node.name()));
                let listed = names.filter_map(|name| VolumeId::parse(name)).map(key);
                listed.chain(here.filter_map(|it| key_of_attachment(caches, it))).collect()
            }),
            Watch::map::<CSIDriver>(|caches, driver| {
                let ids = caches.all::<PersistentVolume>().filter_map(|it| VolumeId::of(it));
                ids.filter(|id| id.driver == driver.name()).map(key).collect()
            }),
        ]
    }

    fn reconcile(&mut self, caches: &Caches, key: &Key, now: Now) -> Plan {
        let kinds = [&**api::resource::of::<VolumeAttachment>(), api::resource::of::<PersistentVolume>()];
        let dangling = self.dangling.get(caches, &kinds, || {
            caches.all::<VolumeAttachment>().filter(|it| volume_of(caches, it).is_none()).cloned().collect()
        });
        let view = View::new(caches, dangling, VolumeId { driver: key.namespace.clone(), handle: key.name.clone() });
        let before = self.unwanted.remove(key).unwrap_or_default();
        let mut plan = Plan::nothing();
        view.withdraw_lost(&mut plan);
        for attachment in view.attachments.iter().filter(|it| !it.is_terminating()) {
            let node = &attachment.spec.node_name;
            if view.pods_on(node).next().is_some() {
                view.report(attachment, &mut plan);
            } else {
                let since = before.get(node).copied().unwrap_or(now.monotonic);
                self.unwanted.entry(key.clone()).or_default().insert(node.clone(), since);
                view.detach(attachment, now.monotonic.saturating_sub(since), &mut plan);
                // If the PersistentVolume is deleted meanwhile, no watch maps the new Node to this key.
                if caches.get::<Node>("", node).is_none() {
                    plan.requeue(NODE_CHECK_INTERVAL);
                }
            }
        }
        view.attach(&mut plan);
        plan
    }

    fn restart(&mut self) {
        *self = Self::default();
    }
}

impl<'a> View<'a> {
    fn new(caches: &'a Caches, dangling: &'a [Arc<VolumeAttachment>], id: VolumeId) -> Self {
        let volumes = || caches.related::<PersistentVolume>(By::Handle(&id.unique_name()));
        let mut users = Vec::new();
        if csi::needs_attachment(caches.get::<CSIDriver>("", &id.driver).map(|it| &**it)) {
            for volume in volumes() {
                users.extend(users_of(caches, volume).into_iter().map(|pod| (pod, &**volume)));
            }
        }
        users.sort_by_key(|(pod, _)| pod.created());
        let named = volumes().flat_map(|volume| caches.related::<VolumeAttachment>(By::Volume(volume.name())));
        let dangling = dangling.iter().filter(|it| it.name() == id.attachment(&it.spec.node_name));
        let attachments = named.chain(dangling).map(|it| &**it).collect();
        Self { caches, id, users, attachments }
    }

    fn pods_on(&self, node: &str) -> impl Iterator<Item = &(&'a Pod, &'a PersistentVolume)> {
        self.users.iter().filter(move |(pod, _)| pod::node(pod) == node)
    }

    fn is_listed(&self, node: &Node) -> bool {
        !attached(node).is_empty() && attached(node).iter().any(|it| it.name == self.id.unique_name())
    }

    /// Returns the write that adds the volume to a node's `volumesAttached` or removes it, if the node has not changed.
    fn list(&self, node: &Node, is_attached: bool) -> Write {
        let name = self.id.unique_name();
        let mut all: Vec<_> = attached(node).iter().filter(|it| it.name != name).cloned().collect();
        all.extend(is_attached.then_some(AttachedVolume { name, device_path: String::new() }));
        let ObjectMeta { uid, resource_version, .. } = node.metadata.clone();
        let patch = Node {
            metadata: ObjectMeta { uid, resource_version, ..ObjectMeta::default() },
            spec: None,
            status: Some(NodeStatus { volumes_attached: Some(all), ..NodeStatus::default() }),
        };
        Write::patch_status(node, &patch)
    }

    /// Removes the volume from the status of nodes whose attachment was removed externally.
    fn withdraw_lost(&self, plan: &mut Plan) {
        for node in self.caches.related::<Node>(By::Handle(&self.id.unique_name())) {
            if !self.attachments.iter().any(|it| it.spec.node_name == node.name() && !it.is_terminating()) {
                plan.writes.push(self.list(node, false));
            }
        }
    }

    /// Propagates the attacher's result to the node and to the pods.
    fn report(&self, attachment: &VolumeAttachment, plan: &mut Plan) {
        let Some(node) = self.caches.get::<Node>("", &attachment.spec.node_name) else { return };
        let status = attachment.status.clone().unwrap_or_default();
        if status.attached != self.is_listed(node) {
            plan.writes.push(self.list(node, status.attached));
        }
        for (pod, volume) in self.pods_on(node.name()) {
            let name = volume.name();
            if status.attached && !self.is_listed(node) {
                plan.note(*pod, "SuccessfulAttachVolume", format!("AttachVolume.Attach succeeded for volume {name:?}"));
            } else if let Some(why) = status.attach_error.as_ref().and_then(|error| error.message.as_ref()) {
                plan.warn(
                    *pod,
                    "FailedAttachVolume",
                    format!("AttachVolume.Attach failed for volume {name:?} : {why}"),
                );
            }
        }
    }

    /// Takes the next step to remove an attachment that no pod has needed for the time `unwanted`.
    fn detach(&self, attachment: &VolumeAttachment, unwanted: Duration, plan: &mut Plan) {
        let node = self.caches.get::<Node>("", &attachment.spec.node_name);
        // The machine of a deleted Node may still run.
        let is_used = node.is_none_or(|node| in_use(node).contains(&self.id.unique_name()));
        let is_fenced = node.is_some_and(|node| taints::of(node).iter().any(|taint| taint.key == OUT_OF_SERVICE));
        if is_used && !is_fenced {
            let is_healthy = node.is_some_and(|node| is_node_ready(node));
            if is_healthy || unwanted < force_detach_timeout() {
                mark::sometimes!("a volume stays attached for a node that may use it");
                plan.wait(format!("node {} may still use it", attachment.spec.node_name));
                if !is_healthy {
                    plan.requeue(force_detach_timeout() - unwanted);
                }
                return;
            }
        }
        let cause = match node {
            // That write checks the node's version.
            Some(node) if self.is_listed(node) => {
                plan.writes.push(self.list(node, false));
                None
            }
            Some(node) => Some(Premise::unchanged(&**node)),
            None => Some(Premise::absent(Node::resource(), "", &attachment.spec.node_name)),
        };
        plan.writes.push(Write::delete(attachment).only_if(cause));
    }

    /// Creates the attachments that are missing, as far as the volume can have them.
    fn attach(&self, plan: &mut Plan) {
        let mut holders: Vec<&str> = self.attachments.iter().map(|it| it.spec.node_name.as_str()).collect();
        for (pod, volume) in &self.users {
            let node = pod::node(pod);
            if holders.contains(&node) {
                continue;
            }
            if self.caches.get::<Node>("", node).is_none() {
                plan.requeue(NODE_CHECK_INTERVAL);
            } else if holders.is_empty() || !csi::is_exclusive(volume) {
                holders.push(node);
                plan.writes.push(Write::create(&self.new_attachment(volume, node)));
            } else {
                mark::sometimes!("a volume is wanted on a second node");
                let why = self.multi_attach_message(pod, &holders);
                plan.warn(
                    *pod,
                    "FailedAttachVolume",
                    format!("Multi-Attach error for volume {:?} {why}", volume.name()),
                );
            }
        }
    }

    fn new_attachment(&self, volume: &PersistentVolume, node: &str) -> VolumeAttachment {
        let source =
            VolumeAttachmentSource { persistent_volume_name: Some(volume.name().to_owned()), inline_volume_spec: None };
        VolumeAttachment {
            metadata: ObjectMeta { name: Some(self.id.attachment(node)), ..ObjectMeta::default() },
            spec: VolumeAttachmentSpec { attacher: self.id.driver.clone(), node_name: node.to_owned(), source },
            status: None,
        }
    }

    /// Returns the reason why a pod has to wait. It names no pods of other namespaces.
    fn multi_attach_message(&self, waiting: &Pod, holders: &[&str]) -> String {
        let others = self.users.iter().map(|(pod, _)| *pod).filter(|pod| holders.contains(&pod::node(pod)));
        let (near, far): (Vec<&Pod>, Vec<&Pod>) = others.partition(|pod| pod.namespace() == waiting.namespace());
        let names = near.iter().map(|pod| pod.name()).collect::<Vec<_>>().join(", ");
        match (near.len(), far.len()) {
            (0, 0) => "Volume is already exclusively attached to one node and can't be attached to another".to_owned(),
            (0, far) => format!("Volume is already used by {far} pod(s) in different namespaces"),
            (_, 0) => format!("Volume is already used by pod(s) {names}"),
            (_, far) => format!("Volume is already used by pod(s) {names} and {far} pod(s) in different namespaces"),
        }
    }
}

/// Returns the pods that have a node, have not terminated, and use the claim of a volume.
fn users_of<'a>(caches: &'a Caches, volume: &PersistentVolume) -> Vec<&'a Pod> {
    let claim = volume::claim_ref(volume).and_then(|it| caches.get::<Claim>(it.namespace.as_ref()?, it.name.as_ref()?));
    let is_bound =
        |claim: &Claim| volume::bound_volume(claim) == Some(volume.name()) && volume::is_reserved_for(volume, claim);
    let Some(claim) = claim.filter(|claim| is_bound(claim)) else { return Vec::new() };
    let uses = |pod: &&Pod| {
        let is_owner = claim.controller().is_some_and(|owner| owner.uid == pod.uid());
        volume::claims_of(pod).any(|(source, name)| name == claim.name() && (source.ephemeral.is_none() || is_owner))
    };
    let pods = caches.related::<Pod>(By::Claim(claim.namespace(), claim.name())).map(|pod| &**pod);
    pods.filter(|pod| !pod::node(pod).is_empty() && !pod::is_terminal(pod)).filter(uses).collect()
}

fn key(id: VolumeId) -> Key {
    Key { namespace: id.driver, name: id.handle }
}

fn key_of_claim(caches: &Caches, claim: &Claim) -> Option<Key> {
    VolumeId::of(caches.get::<PersistentVolume>("", volume::bound_volume(claim)?)?).map(key)
}

fn volume_of<'a>(caches: &'a Caches, attachment: &VolumeAttachment) -> Option<&'a PersistentVolume> {
    caches.get::<PersistentVolume>("", attachment.spec.source.persistent_volume_name.as_ref()?).map(|it| &**it)
}

fn key_of_attachment(caches: &Caches, attachment: &VolumeAttachment) -> Option<Key> {
    VolumeId::of(volume_of(caches, attachment)?).map(key)
}

fn attached(node: &Node) -> &[AttachedVolume] {
    node.status.as_ref().and_then(|status| status.volumes_attached.as_deref()).unwrap_or_default()
}

fn in_use(node: &Node) -> &[String] {
    node.status.as_ref().and_then(|status| status.volumes_in_use.as_deref()).unwrap_or_default()
}

#[cfg(test)]
mod tests;
