//! Instances, and the Auto Scaling groups that keep their number.

use crate::{Event, Fault, Kind, Model, Refusal, find, later, require, update};
use cloud::{Error, Group, GroupMember, Instance, InstanceState, InstanceType, LaunchFailure, Lifecycle, tags};
use rt::time::Timestamp;
use std::net::Ipv4Addr;
use std::time::Duration;

/// The time between a spot notice and the shutdown.
const NOTICE_SECONDS: u64 = 120;

impl Model {
    /// Offers an instance type. Groups of other types cannot launch.
    pub fn add_instance_type(&mut self, instance_type: InstanceType) {
        self.hidden.instance_types.insert(instance_type.name.clone(), instance_type);
    }

    /// Lets `naming` choose the IDs of the instances that groups launch. It must not repeat one.
    pub fn name_instances(&mut self, naming: impl FnMut(&Group) -> String + Send + 'static) {
        self.naming = Some(Box::new(naming));
    }

    /// Adds a group without members, with the cluster's tag. It soon launches the instances that it then lacks.
    pub fn add_group(&mut self, mut group: Group) {
        group.tags = tags::with_cluster(&group.tags, &self.cluster);
        self.schedule_scaling(&group.name);
        self.edit().groups.insert(group.name.clone(), group);
    }

    /// Adds a running instance to a group, and raises the desired size if necessary.
    ///
    /// # Panics
    /// If there is no such group.
    pub fn add_instance(&mut self, group: &str, id: &str) {
        self.create_instance(&self.resources.groups[group].clone(), id);
        self.boot(group, id);
        update(&mut self.edit().groups, group, |group| group.desired = group.desired.max(staying(group).len() as u32));
    }

    /// Gives a group the next version of its launch template. Its instances stay.
    pub fn new_template_version(&mut self, group: &str) {
        update(&mut self.edit().groups, group, |group| group.template_version += 1);
    }

    /// Shuts an instance down without notice. Its group replaces it when its health check fails.
    pub fn terminate(&mut self, id: &str) {
        let Some(instance) = self.resources.instances.get(id) else { return };
        if matches!(instance.state, InstanceState::ShuttingDown | InstanceState::Terminated) {
            return;
        }
        let (zone, id) = (instance.zone.clone(), id.to_owned());
        update(&mut self.edit().instances, &id, |instance| instance.state = InstanceState::ShuttingDown);
        self.in_zone_after(zone, 2..15, Box::new(|model| model.power_off(id)));
    }

    /// Gives an instance a spot notice, and terminates it two minutes later.
    pub fn reclaim(&mut self, id: &str) {
        let id = id.to_owned();
        self.hidden.spot_notices.entry(id.clone()).or_insert(later(self.now, Duration::from_secs(NOTICE_SECONDS)));
        self.after(NOTICE_SECONDS..NOTICE_SECONDS + 1, move |model| model.terminate(&id));
    }

    /// Returns the time in an instance's spot notice.
    pub fn spot_notice(&self, id: &str) -> Option<Timestamp> {
        self.hidden.spot_notices.get(id).copied()
    }

    pub(crate) fn set_desired_capacity(&mut self, name: &str, desired: u32) -> Result<(), Refusal> {
        let group = find(&self.resources.groups, name, "ValidationError")?;
        require((group.min..=group.max).contains(&desired), "ValidationError", "the size is outside of the limits")?;
        update(&mut self.edit().groups, name, |group| group.desired = desired);
        self.schedule_scaling(name);
        Ok(())
    }

    /// A repeated request lowers the size again while the instance is still a member. AWS does not promise otherwise.
    pub(crate) fn terminate_member(&mut self, id: &str, decrement: bool) -> Result<(), Refusal> {
        let group = self.group_of(id).ok_or_else(|| Refusal("ValidationError", format!("'{id}' not found")))?;
        require(!decrement || group.desired > group.min, "ValidationError", "the group has its minimum size")?;
        let name = group.name.clone();
        update(&mut self.edit().groups, &name, |group| group.desired -= u32::from(decrement));
        self.dismiss(&name, id);
        self.schedule_scaling(&name);
        Ok(())
    }

    fn group_of(&self, id: &str) -> Option<&Group> {
        self.resources.groups.values().find(|group| group.members.iter().any(|member| member.id == id))
    }

    fn schedule_scaling(&mut self, name: &str) {
        let name = name.to_owned();
        if self.hidden.scaling.insert(name.clone()) {
            self.after(2..10, move |model| model.scale(&name));
        }
    }

    fn scale(&mut self, name: &str) {
        self.hidden.scaling.remove(name);
        let group = self.resources.groups[name].clone();
        let (staying, desired) = (staying(&group), group.desired as usize);
        // The module protects instances from scale-in, so a group keeps those beyond its desired size.
        if staying.len() >= desired {
            return;
        }
        if let Some(obstacle) = self.obstacle(&group) {
            let failure = LaunchFailure { at: self.now, error: Error::of_activity(obstacle, self.new_id("activity")) };
            self.edit().launch_failures.insert(name.to_owned(), failure);
            return self.after(10..30, move |model| model.schedule_scaling(&group.name));
        }
        self.edit().launch_failures.remove(name);
        for _ in staying.len()..desired {
            let id = self.naming.as_mut().map(|naming| naming(&group)).unwrap_or_else(|| self.new_id("i"));
            self.create_instance(&group, &id);
            let name = name.to_owned();
            self.in_zone_after(group.zone.clone(), 5..20, Box::new(move |model| model.boot(&name, &id)));
        }
    }

    /// Returns the message of the activity if a launch fails.
    fn obstacle(&self, group: &Group) -> Option<&'static str> {
        if !self.hidden.instance_types.contains_key(&group.instance_type) {
            Some("The instance type is not supported in your requested Availability Zone")
        } else if self.is_lost(&group.zone) || self.has(&Fault::NoCapacity { zone: group.zone.clone() }) {
            Some("We do not have sufficient capacity in the Availability Zone")
        } else {
            self.has(&Fault::Quota).then_some("The request exceeds your vCPU limit")
        }
    }

    fn create_instance(&mut self, group: &Group, id: &str) {
        // The lowest free address, because AWS reuses them too.
        let mut addresses = (0x0a00_0004..0x0a00_ffff).map(|bits| Ipv4Addr::from_bits(bits).into());
        let instance = Instance {
            id: id.to_owned(),
            state: InstanceState::Pending,
            zone: group.zone.clone(),
            instance_type: group.instance_type.clone(),
            address: addresses.find(|free| self.resources.instances.values().all(|other| other.address != Some(*free))),
            launched: self.now,
            devices: vec!["/dev/xvda".to_owned()],
            tags: group.tags.clone(),
        };
        let template_version = Some(group.template_version);
        let member = GroupMember { id: id.to_owned(), lifecycle: Lifecycle::Pending, template_version };
        assert!(self.edit().instances.insert(id.to_owned(), instance).is_none(), "instance IDs are never reused");
        update(&mut self.edit().groups, &group.name, |group| {
            group.members.push(member);
            group.members.sort_by(|a, b| a.id.cmp(&b.id));
        });
        self.record(Event::Created { kind: Kind::Instance, id: id.to_owned(), tags: group.tags.clone() });
    }

    fn boot(&mut self, group: &str, id: &str) {
        if self.resources.instances.get(id).is_some_and(|instance| instance.state == InstanceState::Pending) {
            update(&mut self.edit().instances, id, |instance| instance.state = InstanceState::Running);
            self.set_lifecycle(group, id, Lifecycle::InService);
            self.record(Event::InstanceRunning { instance: id.to_owned(), group: group.to_owned() });
        }
    }

    fn dismiss(&mut self, group: &str, id: &str) {
        self.set_lifecycle(group, id, Lifecycle::Leaving);
        self.terminate(id);
    }

    fn set_lifecycle(&mut self, group: &str, id: &str, lifecycle: Lifecycle) {
        update(&mut self.edit().groups, group, |group| {
            group.members.iter_mut().filter(|member| member.id == id).for_each(|member| member.lifecycle = lifecycle);
        });
    }

    fn power_off(&mut self, id: String) {
        update(&mut self.edit().instances, &id, |instance| {
            (instance.state, instance.address) = (InstanceState::Terminated, None);
            instance.devices.clear();
        });
        self.record(Event::InstanceTerminated { instance: id.clone() });
        self.record(Event::Deleted { kind: Kind::Instance, id: id.clone() });
        self.release_volumes(&id);
        self.after(2..20, move |model| {
            if let Some(name) = model.group_of(&id).map(|group| group.name.clone()) {
                update(&mut model.edit().groups, &name, |group| group.members.retain(|member| member.id != id));
                model.schedule_scaling(&name);
            }
            for group in model.edit().target_groups.values_mut() {
                group.targets.retain(|target| target.instance != id);
            }
            model.after(600..3600, move |model| drop(model.edit().instances.remove(&id)));
        });
    }
}

/// Returns the members that count towards the desired size.
fn staying(group: &Group) -> Vec<&str> {
    group.members.iter().filter(|member| member.lifecycle != Lifecycle::Leaving).map(|member| &*member.id).collect()
}
