//! Reconciles the cloud's attachments with the VolumeAttachments.
//!
//! Every round compares all of them, so it also repairs the results of a stale listing or a late request.

use super::{FINALIZER, Listing, Outcome, Volumes, id_of, not_listed, own, release, subject};
use crate::DRIVER;
use crate::nodes::{self, instance_of};
use crate::plan::Plan;
use api::ObjectExt;
use api::core::v1::{Node, ObjectReference, PersistentVolume};
use api::csi::VolumeId;
use api::storage::v1::VolumeAttachment;
use client::{Caches, Write};
use cloud::{AttachmentState, Change, Instance, Volume};
use controllers::fields::{has_finalizer, set_finalizer};
use mark::sometimes;
use std::collections::BTreeMap;

const FAILED: &str = "FailedAttachVolume";
/// Number of the device names from /dev/xvdaa to /dev/xvddx.
const DEVICES: u64 = 102;

/// Returns the driver's VolumeAttachments with their volumes.
pub(super) fn all(caches: &Caches) -> impl Iterator<Item = (&VolumeAttachment, &PersistentVolume)> {
    let own = caches.all::<VolumeAttachment>().filter(|it| it.spec.attacher == DRIVER);
    own.filter_map(|it| Some((&**it, volume_of(caches, it)?)))
}

fn volume_of<'a>(caches: &'a Caches, attachment: &VolumeAttachment) -> Option<&'a PersistentVolume> {
    caches.get::<PersistentVolume>("", attachment.spec.source.persistent_volume_name.as_ref()?).map(|it| &**it)
}

pub(super) fn is_named(caches: &Caches, volume: &PersistentVolume) -> bool {
    all(caches).any(|(_, named)| named.name() == volume.name())
}

pub(super) fn is_attached(attachment: &VolumeAttachment) -> bool {
    attachment.status.as_ref().is_some_and(|status| status.attached)
}

/// One volume, as the cloud and the cluster see it.
struct View<'a> {
    caches: &'a Caches,
    instances: &'a [Instance],
    volume: &'a Volume,
    regarding: ObjectReference,
}

impl Volumes {
    pub(super) fn attachments(&self, caches: &Caches, listing: &Listing, plan: &mut Plan) {
        let mut by_volume: BTreeMap<Option<&str>, Vec<&VolumeAttachment>> = BTreeMap::new();
        for attachment in caches.all::<VolumeAttachment>().filter(|it| it.spec.attacher == DRIVER) {
            let persistent = volume_of(caches, attachment);
            let id = persistent.and_then(id_of);
            by_volume.entry(id).or_default().push(attachment);
            // The finalizer keeps a static PersistentVolume, and with it the ID, until the volume is detached.
            if let Some(it) = persistent.filter(|it| !it.is_terminating() && !has_finalizer(*it, FINALIZER)) {
                plan.write(it, set_finalizer(it, FINALIZER, true));
            }
            let is_listed = id.is_some_and(|id| listing.volumes.contains_key(id));
            if !is_listed && plan.lasted("unlisted", attachment.uid()) >= self.timing.settle {
                match persistent.zip(id) {
                    _ if attachment.is_terminating() => release(&**attachment, plan),
                    Some((persistent, id)) => plan.warn(&subject(caches, persistent), FAILED, not_listed(id)),
                    None => {}
                }
            }
        }
        let nodes = nodes::by_instance(caches);
        for (id, persistent) in own(caches).collect::<BTreeMap<_, _>>() {
            let Some(volume) = listing.volumes.get(id) else { continue };
            let view = View { caches, instances: &listing.instances, volume, regarding: subject(caches, persistent) };
            let (ending, wanted): (Vec<_>, Vec<_>) =
                by_volume.remove(&Some(id)).into_iter().flatten().partition(|it| it.is_terminating());
            let holder = volume.attachment.as_ref().and_then(|it| nodes.get(&*it.instance));
            let is_unwanted = holder.map_or(wanted.is_empty() && !ending.is_empty(), |node| {
                let names_it = |it: &&VolumeAttachment| it.spec.node_name == node.name();
                // After a restore, a node may still use a volume that has no VolumeAttachment.
                ending.iter().any(names_it) || !(wanted.iter().any(names_it) || uses(node, id))
            });
            if is_unwanted && view.detach(plan) {
                if plan.lasted("detaching", id) >= self.timing.settle {
                    let message = format!("The volume {id} does not detach; check that its instance has unmounted it");
                    plan.warn(&view.regarding, "FailedDetachVolume", message);
                }
                continue;
            }
            // A late request would take the volume from the next pod on the same node.
            if !self.had(id, Outcome::DetachUnanswered) {
                ending.into_iter().for_each(|attachment| release(attachment, plan));
                wanted.into_iter().for_each(|attachment| self.attach(&view, attachment, plan));
            }
        }
    }

    fn attach(&self, view: &View<'_>, attachment: &VolumeAttachment, plan: &mut Plan) {
        if !has_finalizer(attachment, FINALIZER) {
            plan.write(attachment, set_finalizer(attachment, FINALIZER, true));
            return;
        }
        let (id, name) = (&view.volume.id, &attachment.spec.node_name);
        let instance = view
            .caches
            .get::<Node>("", name)
            .and_then(|it| nodes::running(view.instances, instance_of(view.caches, it)?));
        let obstacle = match (instance, &view.volume.attachment) {
            (None, _) => format!("The node {name} is no running instance with this cluster's tag"),
            (Some(instance), None) => {
                let device = self.device(id, instance);
                let change = Change::AttachVolume { volume: id.clone(), instance: instance.id.clone(), device };
                plan.change(&view.regarding, FAILED, change);
                return;
            }
            (Some(instance), Some(held))
                if held.instance != instance.id || held.state == AttachmentState::Detaching =>
            {
                format!("The volume {id} is still attached to {}; unmount and detach it there", held.instance)
            }
            (Some(_), Some(held)) if held.state == AttachmentState::Attaching => {
                if plan.lasted("attaching", &format!("{id} {}", held.since.unix_ns)) >= self.timing.attach {
                    sometimes!("a stuck attachment is undone");
                    plan.warn(&view.regarding, FAILED, format!("The attachment of {id} is stuck; starting it again"));
                    view.detach(plan);
                }
                return;
            }
            (Some(_), Some(_)) => {
                if !is_attached(attachment) {
                    let mut attached = attachment.clone();
                    attached.status.get_or_insert_default().attached = true;
                    plan.write(attachment, Write::update_status(&attached));
                }
                return;
            }
        };
        if plan.lasted("obstructed", attachment.uid()) >= self.timing.settle {
            plan.warn(&view.regarding, FAILED, obstacle);
        }
    }

    /// Chooses a free device name. Volumes begin their search at different names, so they seldom compete for one.
    fn device(&self, volume: &str, instance: &Instance) -> String {
        let first = u64::from(rt::hash::fnv32(volume)) + self.device_shift;
        let letter = |index: u64| char::from(b'a' + (index % 26) as u8);
        let name = |index: u64| format!("/dev/xvd{}{}", letter(index % DEVICES / 26), letter(index % DEVICES));
        (first..first + DEVICES).map(name).find(|it| !instance.devices.contains(it)).unwrap_or_else(|| name(first))
    }
}

impl View<'_> {
    /// Detaches the volume. Returns false if no instance of the cluster has it.
    fn detach(&self, plan: &mut Plan) -> bool {
        let held =
            self.volume.attachment.as_ref().filter(|held| self.instances.iter().any(|it| it.id == held.instance));
        let Some(held) = held else { return false };
        if held.state != AttachmentState::Detaching {
            let change = Change::DetachVolume { volume: self.volume.id.clone(), instance: held.instance.clone() };
            plan.change(&self.regarding, "FailedDetachVolume", change);
        }
        true
    }
}

fn uses(node: &Node, id: &str) -> bool {
    let name = VolumeId { driver: DRIVER.to_owned(), handle: id.to_owned() }.unique_name();
    node.status.as_ref().and_then(|status| status.volumes_in_use.as_ref()).is_some_and(|all| all.contains(&name))
}
