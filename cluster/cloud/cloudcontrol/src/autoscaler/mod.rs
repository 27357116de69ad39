//! Adds nodes for unschedulable pods, and removes those that are not needed.
//!
//! Only this controller changes the sizes of groups. It sets absolute sizes and terminates instances by ID, and groups
//! protect their instances from scale-in, so a repeated request adds or removes no further machine.

mod down;
mod simulation;
mod spare;
#[cfg(test)]
mod tests;

use crate::Timing;
use crate::nodes::{self, Nodes, members, unlaunched};
use crate::plan::{Controller, Demand, Plan, cluster};
use crate::rollout::{self, Failures};
use api::apps::v1::DaemonSet;
use api::core::v1::{Namespace, Node, ObjectReference, PersistentVolume, PersistentVolumeClaim, Pod};
use api::policy::v1::PodDisruptionBudget;
use api::storage::v1::{CSINode, StorageClass};
use api::{ObjectExt, Resource, is_node_ready};
use client::Caches;
use client::plan::reference;
use cloud::{Change, Cloud, Error, ErrorKind, Group, InstanceType, Lifecycle};
use controllers::{pod, taints};
use mark::sometimes;
use scheduler::Profiles;
use simulation::{Simulation, template};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

/// Pods of lower priority do not trigger a scale-up, as in the upstream autoscaler.
const MIN_PRIORITY: i32 = -10;
/// Number of pending pods that one round places, oldest first. It bounds the round's CPU time.
const MAX_PODS_PER_ROUND: usize = 1000;
const FAILED: &str = "FailedScaleUp";
const QUOTA_RESERVED_MESSAGE: &str = "the quota is used up, and a server needs it first";

pub(crate) struct Autoscaler {
    timing: Timing,
    profiles: Profiles,
    /// True if outdated machines are replaced, for which groups get a spare one.
    surges: bool,
    /// True if the load balancer controller is enabled, which releases a draining node.
    balances: bool,
    types: BTreeMap<String, InstanceType>,
    /// The groups as the last plan saw them.
    groups: Vec<Group>,
    /// Sizes by group and terminated instances that listings may not show yet, with the times of the changes.
    resized: BTreeMap<String, (u32, Duration)>,
    terminated: BTreeMap<String, Duration>,
    /// By group.
    failed: BTreeMap<String, Failed>,
    /// The last time at which a node's machine was terminating, which frees its part of the quota.
    vacated: Option<Duration>,
    /// True while a server's replacement needs the remaining quota.
    yields: bool,
}

/// A group's last failure to provide nodes.
struct Failed {
    why: String,
    /// `None` unless the cloud has refused a launch.
    kind: Option<ErrorKind>,
    at: Duration,
}

#[derive(Default)]
pub(crate) struct Listing {
    groups: Vec<Group>,
    servers: Vec<Group>,
    types: BTreeMap<String, InstanceType>,
    /// Also has the groups with an unknown type.
    failures: Failures,
}

/// A group during the placement of pods.
struct Offer<'a> {
    group: &'a Group,
    size: InstanceType,
    template: Node,
    desired: u32,
    /// The first pod that needs a new node of it.
    cause: Option<ObjectReference>,
}

impl Controller for Autoscaler {
    const NAME: &'static str = "cloud-autoscaler";
    type Listing = Listing;

    fn kinds() -> Vec<&'static Arc<Resource>> {
        vec![
            Pod::resource(),
            Node::resource(),
            Namespace::resource(),
            DaemonSet::resource(),
            PodDisruptionBudget::resource(),
            PersistentVolumeClaim::resource(),
            PersistentVolume::resource(),
            StorageClass::resource(),
            CSINode::resource(),
        ]
    }

    fn demand(&self, caches: &Caches) -> Demand {
        // Use only the oldest pod, so that a burst of pods does not cause a round each second.
        let oldest = self.pending(caches).first().map(|pod| reference(&***pod));
        Demand { waiting: oldest.into_iter().collect(), inputs: Vec::new() }
    }

    async fn list(&self, cloud: &dyn Cloud, _: &Caches) -> Result<Listing, Error> {
        let all = cloud.groups().await?;
        let failures = rollout::failures(cloud, &all).await?;
        let [servers, groups] =
            ["server", "node"].map(|role| all.iter().filter(|it| nodes::has_role(it, role)).cloned().collect());
        let mut listing = Listing { groups, servers, types: self.types.clone(), failures };
        for group in &listing.groups {
            for name in &group.instance_types {
                if listing.types.contains_key(name) {
                    continue;
                }
                match cloud.instance_type(name).await {
                    Ok(size) => drop(listing.types.insert(name.clone(), size)),
                    Err(error) if matches!(error.kind, ErrorKind::Invalid | ErrorKind::NotFound) => {
                        listing.failures.insert(group.name.clone(), error);
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        Ok(listing)
    }

    fn plan(&mut self, caches: &Caches, listing: &Listing, plan: &mut Plan) {
        plan.polls = true;
        self.apply_listing(listing, plan.now.monotonic);
        let nodes = nodes::by_instance(caches);
        for group in &self.groups {
            if let Some(why) = self.failure(group, listing, &nodes, plan) {
                sometimes!("a group delivers no nodes");
                let desired = (group.desired - unlaunched(group)).max(group.min);
                if desired < group.desired {
                    resize(&cluster(), group, desired, plan);
                }
                plan.warn(&cluster(), FAILED, format!("The group {} delivers no nodes: {why}", group.name));
                let kind = listing.failures.get(&group.name).map(|error| error.kind);
                self.failed.insert(group.name.clone(), Failed { why, kind, at: plan.now.monotonic });
            }
        }
        let mut simulation = Simulation::new(caches, &self.profiles);
        let spare = self.spare(caches, listing, &nodes, &simulation, plan);
        self.scale_up(caches, &nodes, spare, &mut simulation.clone(), plan);
        for pod in self.pending(caches).into_iter().take(MAX_PODS_PER_ROUND) {
            simulation.place(&simulation.info(Arc::clone(pod)));
        }
        self.scale_down(caches, &nodes, &simulation, plan);
    }

    fn record_outcome(&mut self, change: &Change, error: Option<&Error>, now: Duration) {
        match (change, error) {
            (Change::SetDesiredCapacity { group, desired }, None) => {
                self.resized.insert(group.clone(), (*desired, now));
            }
            (Change::TerminateInstance { instance, decrement }, None) => {
                self.terminated.insert(instance.clone(), now);
                if let Some(group) = self.groups.iter().find(|group| members(group).any(|it| it.id == *instance)) {
                    self.resized.insert(group.name.clone(), (group.desired.saturating_sub((*decrement).into()), now));
                }
            }
            // The remembered sizes may be wrong now.
            (_, Some(error)) if error.kind == ErrorKind::Unavailable => self.resized.clear(),
            _ => {}
        }
    }
}

impl Autoscaler {
    pub(crate) fn new(timing: Timing, profiles: Profiles, surges: bool, balances: bool) -> Self {
        let (types, groups, resized, terminated, failed, vacated, yields) = Default::default();
        Self { timing, profiles, surges, balances, types, groups, resized, terminated, failed, vacated, yields }
    }

    /// Stores a listing, corrected by this controller's recent changes.
    fn apply_listing(&mut self, listing: &Listing, now: Duration) {
        self.resized.retain(|_, (_, at)| now < *at + self.timing.settle);
        self.terminated.retain(|_, at| now < *at + self.timing.settle);
        self.failed.retain(|_, failed| now < failed.at + self.timing.group_backoff + self.timing.lost);
        self.types.clone_from(&listing.types);
        self.groups.clone_from(&listing.groups);
        for group in &mut self.groups {
            group.desired = self.resized.get(&group.name).map_or(group.desired, |(desired, _)| *desired);
            for member in group.members.iter_mut().filter(|member| self.terminated.contains_key(&member.id)) {
                member.lifecycle = Lifecycle::Leaving;
            }
        }
        if self.groups.iter().flat_map(|group| &group.members).any(|member| member.lifecycle == Lifecycle::Leaving) {
            self.vacated = Some(now);
        }
        self.yields = listing.servers.iter().any(|group| unlaunched(group) > 0)
            && listing.failures.values().any(|error| error.kind == ErrorKind::Quota);
    }

    /// Returns the minimum CPU and memory among a group's types, unless one of them is unknown.
    fn size(&self, group: &Group) -> Option<InstanceType> {
        let all: Vec<&InstanceType> =
            group.instance_types.iter().map(|it| self.types.get(it)).collect::<Option<_>>()?;
        let memory_mib = all.iter().map(|it| it.memory_mib).min()?;
        Some(InstanceType { memory_mib, ..all.into_iter().min_by_key(|it| it.cpus)?.clone() })
    }

    /// Returns the pods for which the scheduler has found no node, oldest first.
    fn pending<'a>(&self, caches: &'a Caches) -> Vec<&'a Arc<Pod>> {
        let waits = |pod: &Pod| {
            pod::node(pod).is_empty()
                && pod::is_active(pod)
                && pod::condition(pod, "PodScheduled").is_some_and(|it| it.reason.as_deref() == Some("Unschedulable"))
                && pod.status.as_ref().and_then(|it| it.nominated_node_name.as_deref()).is_none_or(str::is_empty)
                && pod.spec.as_ref().and_then(|spec| spec.priority).unwrap_or(0) >= MIN_PRIORITY
                && !nodes::is_daemon(pod)
                && self.profiles.of(pod).is_some()
        };
        let mut pending: Vec<_> = caches.all::<Pod>().filter(|pod| waits(pod)).collect();
        pending.sort_by_key(|pod| pod.created());
        pending
    }

    /// Returns the number of nodes that a group has yet to provide.
    fn upcoming(&self, group: &Group, nodes: &Nodes<'_>, plan: &Plan) -> u32 {
        let has_arrived = |node: &Node| {
            let is_starting = !is_node_ready(node) || taints::has(node, taints::NOT_READY, taints::NO_SCHEDULE);
            let is_new = plan.now.wall.duration_since(node.created()).unsigned_abs() < self.timing.join;
            !(nodes::is_terminated(node) || (is_starting && is_new))
        };
        let arrived = members(group).filter(|member| nodes.get(&*member.id).is_some_and(|node| has_arrived(node)));
        arrived.fold(group_size(group), |left, _| left.saturating_sub(1))
    }

    /// Returns the reason to stop waiting for a group's new nodes, if there is one.
    fn failure(&self, group: &Group, listing: &Listing, nodes: &Nodes<'_>, plan: &mut Plan) -> Option<String> {
        let error = listing.failures.get(&group.name);
        if self.size(group).is_none() {
            return error.map(Error::to_string);
        }
        if self.yields && unlaunched(group) > 0 {
            return Some(QUOTA_RESERVED_MESSAGE.to_owned());
        }
        let Timing { join, poll, settle, .. } = self.timing;
        let unjoined = members(group).filter(|member| !nodes.contains_key(&*member.id));
        let late: Vec<&str> = unjoined.map(|it| &*it.id).filter(|id| plan.lasted("unjoined", id) >= join).collect();
        let progress = format!("{} {} {}", group.name, members(group).count(), group.members.len());
        let short = if unlaunched(group) > 0 { plan.lasted("short", &progress) } else { Duration::ZERO };
        // A replacement is launched while the old machine still counts towards the quota.
        let is_transient = error.is_some_and(|error| error.kind == ErrorKind::Quota)
            && self.vacated.is_some_and(|at| plan.now.monotonic < at + settle);
        // Until the group has tried again, the error is that of an earlier request.
        let timeout = if is_transient { join } else { 3 * poll };
        match error {
            Some(error) if short >= timeout => Some(error.to_string()),
            _ if short >= join => Some("it launches no instance; see its activity history".to_owned()),
            _ => late.first().map(|id| format!("{id} has not joined; run `aws ec2 get-console-output` for it")),
        }
    }

    /// Returns a group's failure during its backoff.
    fn backoff(&self, group: &Group, plan: &Plan) -> Option<&Failed> {
        self.failed.get(&group.name).filter(|failed| plan.now.monotonic < failed.at + self.timing.group_backoff)
    }

    /// Returns the reason why a group is skipped, if there is one.
    fn obstacle(&self, group: &Group, plan: &Plan) -> Option<String> {
        let failure = || self.backoff(group, plan).map(|failed| failed.why.clone());
        rollout::suspension(group).or_else(|| self.yields.then(|| QUOTA_RESERVED_MESSAGE.to_owned())).or_else(failure)
    }

    fn failed_at(&self, group: &Group) -> Option<Duration> {
        self.failed.get(&group.name).map(|failed| failed.at)
    }

    fn scale_up(
        &self,
        caches: &Caches,
        nodes: &Nodes<'_>,
        spare: Option<&str>,
        simulation: &mut Simulation<'_>,
        plan: &mut Plan,
    ) {
        let mut offers = Vec::new();
        for (group, size) in self.groups.iter().filter_map(|group| Some((group, self.size(group)?))) {
            let (template, mut desired) = (template(group, &size, &self.types, nodes), group_size(group));
            if self.obstacle(group, plan).is_none() {
                let surge = u32::from(spare == Some(&*group.name));
                desired += surge;
                (0..self.upcoming(group, nodes, plan) + surge).for_each(|_| drop(simulation.add(&template)));
            }
            offers.push(Offer { group, size, template, desired, cause: None });
        }
        let (mut hopeless, mut examined) = (BTreeSet::new(), 0);
        for pod in self.pending(caches) {
            // Pods of one controller differ only in their claims.
            let owner = pod.controller().filter(|_| api::volume::claims_of(pod).next().is_none()).map(|it| &it.uid);
            if examined < MAX_PODS_PER_ROUND && owner.is_none_or(|owner| !hopeless.contains(owner)) {
                examined += 1;
                if !self.place(pod, &mut offers, simulation, plan) {
                    hopeless.extend(owner);
                }
            }
        }
        offers.retain(|offer| offer.desired > group_size(offer.group));
        for offer in &offers {
            sometimes!("a group is enlarged");
            resize(&offer.cause.clone().unwrap_or_else(cluster), offer.group, offer.desired, plan);
        }
    }

    /// Finds room for a pod, on a new node if necessary. Returns false, with a warning, if there is none.
    fn place(
        &self,
        pod: &Arc<Pod>,
        offers: &mut [Offer<'_>],
        simulation: &mut Simulation<'_>,
        plan: &mut Plan,
    ) -> bool {
        let (info, regarding, mut reasons) = (simulation.info(Arc::clone(pod)), reference(&**pod), Vec::new());
        if simulation.place(&info) {
            return true;
        }
        offers
            .sort_by_key(|it| (self.failed_at(it.group), it.size.cpus, it.size.memory_mib, it.desired, &it.group.name));
        for offer in offers {
            let placed = match self.obstacle(offer.group, plan) {
                Some(why) => Err(why),
                None if offer.desired >= offer.group.max => Err("it has its maximum size".to_owned()),
                None => simulation.place_on_new(&info, &offer.template),
            };
            let Err(why) = placed else {
                offer.desired += 1;
                offer.cause.get_or_insert(regarding);
                return true;
            };
            reasons.push(format!("; {}: {why}", offer.group.name));
        }
        // Failed groups come first, since long messages are truncated.
        reasons.reverse();
        plan.warn(&regarding, "NotTriggerScaleUp", format!("No group can add a node for the pod{}", reasons.concat()));
        false
    }

    fn is_upgrading(&self, caches: &Caches, group: &Group, nodes: &Nodes<'_>) -> bool {
        self.surges && !rollout::replaceable(caches, group, nodes).is_empty()
    }
}

/// Returns the size of a group, which keeps protected instances beyond its desired capacity.
fn group_size(group: &Group) -> u32 {
    u32::try_from(members(group).count()).unwrap_or(u32::MAX).max(group.desired)
}

fn resize(regarding: &ObjectReference, group: &Group, desired: u32, plan: &mut Plan) {
    let message = format!("Changed the size of the group {} from {} to {desired}", group.name, group.desired);
    let reason = if desired > group.desired { "TriggeredScaleUp" } else { "CanceledScaleUp" };
    let change = Change::SetDesiredCapacity { group: group.name.clone(), desired };
    plan.change(regarding, FAILED, change).announce(reason, message);
}
