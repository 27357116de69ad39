//! The rules and transitions of EBS volumes.

use crate::{DAY_SECONDS, Event, Fault, Kind, Model, Refusal, find, require, update};
use cloud::{Attachment, AttachmentState, InstanceState, Modification, NewVolume, Volume, VolumeState};

const NOT_FOUND: &str = "InvalidVolume.NotFound";
const INVALID: &str = "InvalidParameterValue";

/// The largest gp3 volume.
const MAX_GIB: u64 = 65_536;

impl Model {
    pub(crate) fn create_volume(&mut self, new: &NewVolume) -> Result<String, Refusal> {
        require((1..=64).contains(&new.token.len()) && new.token.is_ascii(), INVALID, "invalid client token")?;
        if let Some((earlier, id)) = self.hidden.tokens.get(&new.token) {
            let lives = self.resources.volumes.get(id).is_some_and(|volume| volume.state != VolumeState::Deleting);
            require(lives && earlier == new, "IdempotentParameterMismatch", "the client token was used before")?;
            return Ok(id.clone());
        }
        check_settings(new)?;
        let is_zone = self.resources.groups.values().any(|group| group.zone == new.zone);
        require(is_zone, "InvalidZone.NotFound", "the zone does not exist")?;
        require(!self.has(&Fault::Quota), "VolumeLimitExceeded", "the storage limit of the region is reached")?;
        let (tags, id) = (self.tagged(&new.tags)?, self.new_id("vol"));
        let volume = Volume {
            id: id.clone(),
            state: VolumeState::Creating,
            zone: new.zone.clone(),
            size_gib: new.size_gib,
            created: self.now,
            attachment: None,
            tags: tags.clone(),
        };
        self.edit().volumes.insert(id.clone(), volume);
        self.record(Event::Created { kind: Kind::Volume, id: id.clone(), tags });
        self.hidden.tokens.insert(new.token.clone(), (new.clone(), id.clone()));
        let (token, created, fails) = (new.token.clone(), id.clone(), self.has(&Fault::FailedCreations));
        self.after(DAY_SECONDS / 2..DAY_SECONDS / 2 + 1, move |model| drop(model.hidden.tokens.remove(&token)));
        let finish = move |model: &mut Self| {
            if fails {
                model.destroy(created);
            } else {
                update(&mut model.edit().volumes, &created, |volume| volume.state = VolumeState::Available);
            }
        };
        self.in_zone_after(new.zone.clone(), 1..5, Box::new(finish));
        Ok(id)
    }

    pub(crate) fn attach(&mut self, id: &str, instance: &str, device: &str) -> Result<(), Refusal> {
        let volume = find(&self.resources.volumes, id, NOT_FOUND)?;
        let machine = find(&self.resources.instances, instance, "InvalidInstanceID.NotFound")?;
        require(volume.zone == machine.zone, "InvalidVolume.ZoneMismatch", "the instance is in another zone")?;
        require(volume.attachment.is_none(), "VolumeInUse", "the volume is attached to an instance")?;
        require(volume.state == VolumeState::Available, "IncorrectState", "the volume is not available")?;
        require(machine.state == InstanceState::Running, "IncorrectState", "the instance is not running")?;
        let slot = (instance.to_owned(), device.to_owned());
        let is_used = machine.devices.contains(&slot.1) || self.hidden.lost_devices.contains(&slot);
        require(!is_used, INVALID, &format!("Attachment point {device} is already in use"))?;
        require(is_device_name(device), INVALID, "invalid device name")?;
        let limit = self.hidden.instance_types.get(&machine.instance_type).and_then(|it| it.max_volumes);
        // One of the devices is the root disk.
        let has_slot = limit.is_none_or(|limit| machine.devices.len() <= limit as usize);
        require(has_slot, "AttachmentLimitExceeded", "the instance has no free slot")?;

        let (state, since) = (AttachmentState::Attaching, self.now);
        let attachment = Attachment { instance: instance.to_owned(), device: device.to_owned(), state, since };
        update(&mut self.edit().volumes, id, |volume| {
            (volume.state, volume.attachment) = (VolumeState::InUse, Some(attachment));
        });
        update(&mut self.edit().instances, instance, |machine| machine.devices.push(device.to_owned()));
        if self.has(&Fault::StuckAttachments) {
            self.hidden.lost_devices.insert(slot);
        } else {
            self.finish_request(id, move |model, id| {
                model.set_attachment(id, AttachmentState::Attached);
                model.record(Event::Attached { volume: id.to_owned(), instance: slot.0 });
            });
        }
        Ok(())
    }

    pub(crate) fn detach(&mut self, id: &str, instance: &str) -> Result<(), Refusal> {
        let Some(attachment) = find(&self.resources.volumes, id, NOT_FOUND)?.attachment.clone() else {
            return Err(Refusal("IncorrectState", "the volume is not attached".to_owned()));
        };
        require(attachment.instance == instance, "InvalidAttachment.NotFound", "the volume is attached elsewhere")?;
        match attachment.state {
            AttachmentState::Detaching => return Ok(()),
            AttachmentState::Attaching => {}
            AttachmentState::Attached => {
                self.record(Event::Detached { volume: id.to_owned(), instance: instance.to_owned() });
            }
        }
        self.set_attachment(id, AttachmentState::Detaching);
        self.finish_request(id, move |model, id| {
            let Attachment { instance, device, .. } = attachment;
            update(&mut model.edit().instances, &instance, |machine| machine.devices.retain(|name| *name != device));
            update(&mut model.edit().volumes, id, |volume| {
                (volume.state, volume.attachment) = (VolumeState::Available, None);
            });
        });
        Ok(())
    }

    pub(crate) fn release_volumes(&mut self, instance: &str) {
        for id in self.resources.clone().volumes.keys() {
            // This fails for volumes of other instances, which is ignored.
            drop(self.detach(id, instance));
        }
    }

    /// Schedules the completion of an attach or detach request, and cancels the volume's previous request.
    fn finish_request(&mut self, id: &str, finish: impl FnOnce(&mut Self, &str) + Send + 'static) {
        let (request, zone, id) = (self.next_serial(), self.resources.volumes[id].zone.clone(), id.to_owned());
        self.hidden.attachment_requests.insert(id.clone(), request);
        let unless_cancelled = move |model: &mut Self| {
            if model.hidden.attachment_requests[&id] == request {
                finish(model, &id);
            }
        };
        self.in_zone_after(zone, 1..6, Box::new(unless_cancelled));
    }

    fn set_attachment(&mut self, id: &str, state: AttachmentState) {
        if let Some(attachment) = self.edit().volumes.get_mut(id).and_then(|volume| volume.attachment.as_mut()) {
            attachment.state = state;
        }
    }

    pub(crate) fn grow(&mut self, id: &str, size_gib: u64) -> Result<(), Refusal> {
        let volume = find(&self.resources.volumes, id, NOT_FOUND)?;
        let is_usable = matches!(volume.state, VolumeState::Available | VolumeState::InUse);
        require(is_usable, "IncorrectState", "the volume is neither available nor in use")?;
        require((volume.size_gib..=MAX_GIB).contains(&size_gib), INVALID, "the size is smaller or too large")?;
        let is_idle = matches!(self.resources.modifications.get(id), None | Some(Modification::Completed { .. }));
        require(is_idle, "IncorrectModificationState", "the volume is being modified")?;
        require(!self.has(&Fault::Quota), "VolumeLimitExceeded", "the storage limit of the region is reached")?;
        let recent = self.hidden.recent_modifications.entry(id.to_owned()).or_default();
        require(*recent < 4, "VolumeModificationRateExceeded", "the volume was modified four times in 24 hours")?;
        *recent += 1;

        let (zone, id, counted) = (volume.zone.clone(), id.to_owned(), id.to_owned());
        self.after(DAY_SECONDS..DAY_SECONDS + 1, move |model| {
            update(&mut model.hidden.recent_modifications, &counted, |recent| *recent -= 1);
        });
        self.edit().modifications.insert(id.clone(), Modification::Modifying { size_gib });
        self.in_zone_after(zone, 1..8, Box::new(move |model| model.finish_growing(id, size_gib)));
        Ok(())
    }

    fn finish_growing(&mut self, id: String, size_gib: u64) {
        let Some(modification) = self.edit().modifications.get_mut(&id) else { return };
        *modification = Modification::Optimizing { size_gib };
        update(&mut self.edit().volumes, &id, |volume| volume.size_gib = size_gib);
        self.record(Event::Grown { volume: id.clone(), size_gib });
        self.after(10..40, move |model| {
            update(&mut model.edit().modifications, &id, |state| *state = Modification::Completed { size_gib });
        });
    }

    pub(crate) fn delete_volume(&mut self, id: &str) -> Result<(), Refusal> {
        let volume = find(&self.resources.volumes, id, NOT_FOUND)?;
        require(volume.attachment.is_none(), "VolumeInUse", "the volume is attached to an instance")?;
        require(volume.state == VolumeState::Available, "IncorrectState", "the volume is not available")?;
        self.destroy(id.to_owned());
        Ok(())
    }

    fn destroy(&mut self, id: String) {
        update(&mut self.edit().volumes, &id, |volume| volume.state = VolumeState::Deleting);
        self.edit().modifications.remove(&id);
        self.record(Event::Deleted { kind: Kind::Volume, id: id.clone() });
        self.after(1..10, move |model| drop(model.edit().volumes.remove(&id)));
    }
}

/// Checks the size and performance against the limits of the volume type.
fn check_settings(new: &NewVolume) -> Result<(), Refusal> {
    let (sizes, iops_fit) = match &*new.volume_type {
        "gp3" => (1..=MAX_GIB, new.iops.is_none_or(|iops| (3000..=80_000).contains(&iops))),
        "gp2" => (1..=16_384, new.iops.is_none()),
        "io1" => (4..=16_384, new.iops.is_some()),
        "io2" => (4..=MAX_GIB, new.iops.is_some()),
        "st1" | "sc1" => (125..=16_384, new.iops.is_none()),
        other => return Err(Refusal("UnknownVolumeType", format!("unsupported volume type '{other}'"))),
    };
    require(sizes.contains(&new.size_gib), INVALID, "the volume type does not have this size")?;
    let fits = iops_fit && (new.throughput.is_none() || new.volume_type == "gp3");
    require(fits, "InvalidParameterCombination", "IOPS or throughput do not suit the volume type")
}

fn is_device_name(device: &str) -> bool {
    match (device.strip_prefix("/dev/xvd").map(str::as_bytes), device.strip_prefix("/dev/sd").map(str::as_bytes)) {
        (Some([b'b'..=b'z'] | [b'a'..=b'c', b'a'..=b'z'] | [b'd', b'a'..=b'x']), _) => true,
        (_, letters) => matches!(letters, Some([b'b'..=b'z'])),
    }
}
