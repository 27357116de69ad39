//! Chooses the nodes behind each port, and releases a draining node once no load balancer sends to it.
//!
//! **Invariant:** a node is released only after listings have long shown it deregistered everywhere
//! (`a_draining_node_is_released_two_minutes_after_its_deregistration`).

use super::spec::Spec;
use super::{Balancers, FAILED, Listing, services};
use crate::nodes::{self, Nodes, drain_reason};
use crate::plan::{Action, Plan};
use api::core::v1::{Node, Pod, Service};
use api::{ObjectExt, is_node_ready};
use client::Caches;
use client::plan::reference;
use cloud::{Change, TargetGroup};
use mark::sometimes;
use std::collections::BTreeSet;

/// Label that excludes a node from the targets.
const EXCLUDED: &str = "node.kubernetes.io/exclude-from-external-load-balancers";
/// Share of the quota that targets in service may use. The rest is for new ports, while others' targets drain.
const USED_PERCENT: usize = 90;
/// Maximum number of targets in one request, as in the upstream controller.
const MAX_TARGETS_PER_REQUEST: usize = 200;

impl Balancers {
    /// Registers and deregisters nodes. It runs even without a valid `spec`, or one Service would block every drain.
    pub(super) fn set_targets(
        &self,
        caches: &Caches,
        listing: &Listing,
        service: &Service,
        spec: Option<&Spec>,
        plan: &mut Plan,
    ) {
        let Some(all) = listing.parts.get(service.uid()).map(|parts| &parts.target_groups) else { return };
        let ports = spec.map_or(all.len(), |spec| spec.target_groups.len());
        let share = (self.max_targets * USED_PERCENT / 100 / ports.max(1)).max(1);
        let mut room = self.max_targets.saturating_sub(all.iter().map(|group| group.targets.len()).sum());
        for group in all.iter().filter(|it| spec.is_none_or(|spec| spec.has_target_group(&it.name))) {
            let present: BTreeSet<&str> = in_service(group).collect();
            let wanted = choose(caches, service, group, share, plan);
            plan.polls |= !wanted.is_subset(&present);
            let running = wanted.difference(&present).filter_map(|id| nodes::running(&listing.instances, id));
            // A request beyond the quota would fail as a whole.
            let instances: Vec<String> =
                running.take(room.min(MAX_TARGETS_PER_REQUEST)).map(|it| it.id.clone()).collect();
            room -= instances.len();
            if !instances.is_empty() {
                let change = Change::RegisterTargets { target_group: group.id.clone(), instances };
                plan.change(&reference(service), FAILED, change);
            }
            let surplus = present.difference(&wanted).take(MAX_TARGETS_PER_REQUEST);
            let instances: Vec<String> = surplus.map(|id| (*id).to_owned()).collect();
            if !instances.is_empty() {
                let change = Change::DeregisterTargets { target_group: group.id.clone(), instances };
                plan.change(&reference(service), FAILED, change);
            }
        }
    }

    /// Records in a node's taint that it can be terminated. This follows all other steps of the plan.
    pub(super) fn release_nodes(&self, caches: &Caches, listing: &Listing, plan: &mut Plan) {
        let is_unused = listing.parts.is_empty() && services(caches).next().is_none();
        // A listing may not show the last registration yet.
        let wait = self.timing.deregister.max(self.timing.settle);
        for (id, reason, node) in unreleased(caches) {
            let mut groups = listing.parts.values().flat_map(|parts| &parts.target_groups);
            let is_target = groups.any(|group| in_service(group).any(|it| it == id))
                || plan.steps.iter().any(|step| registers(&step.action, id));
            plan.polls = true;
            if is_unused || (!is_target && plan.lasted("deregistered", id) >= wait) {
                plan.write(node, nodes::release(node, reason));
            }
        }
    }
}

/// Returns the next request that empties a target group.
pub(super) fn deregister_all(group: &TargetGroup) -> Option<Change> {
    let instances: Vec<String> = in_service(group).take(MAX_TARGETS_PER_REQUEST).map(str::to_owned).collect();
    (!instances.is_empty()).then(|| Change::DeregisterTargets { target_group: group.id.clone(), instances })
}

/// Returns the desired instances of a target group, at most `share`.
fn choose<'a>(
    caches: &'a Caches,
    service: &Service,
    group: &TargetGroup,
    share: usize,
    plan: &mut Plan,
) -> BTreeSet<&'a str> {
    // Only the check of the policy Local has a path.
    let is_local = group.health_check.path.is_some();
    let mut ranked: Vec<(&str, &Node)> = eligible(caches, is_local).into_iter().collect();
    if ranked.len() > share {
        sometimes!("a load balancer has only some of the nodes");
        plan.polls = true;
        let hosts = if is_local { hosts(caches, service) } else { BTreeSet::new() };
        if hosts.len() > share {
            let message = format!("Pods on only {share} nodes get traffic, by AWS's quota of targets; use fewer ports");
            plan.warn(&reference(service), "TooManyTargets", message);
        }
        // The IDs of instances are random, so their order spreads the choice over the zones.
        let present: BTreeSet<&str> = in_service(group).collect();
        ranked.sort_by_key(|(id, node)| (!hosts.contains(node.name()), !is_node_ready(node), !present.contains(id)));
        ranked.truncate(share);
    }
    ranked.into_iter().map(|(id, _)| id).collect()
}

/// Returns the possible targets. Unready nodes stay, because the health check covers them without the control plane.
pub(super) fn eligible(caches: &Caches, is_local: bool) -> Nodes<'_> {
    let mut all = nodes::by_instance(caches);
    all.retain(|_, it| !nodes::is_terminated(it) && !nodes::is_released(it) && !it.labels().contains_key(EXCLUDED));
    // With the policy Local, or without other nodes, the pods of a draining node are reached only through it.
    let is_only_way = is_local || all.values().all(|node| drain_reason(node).is_some());
    all.retain(|_, it| drain_reason(it).is_none() || (is_only_way && nodes::tenants(caches, it).next().is_some()));
    all
}

/// Returns the instance, the reason and the Node of each drain that waits for the load balancers.
pub(super) fn unreleased(caches: &Caches) -> impl Iterator<Item = (&str, &str, &Node)> {
    let waiting = nodes::by_instance(caches).into_iter().filter(|(_, it)| !nodes::is_released(it));
    waiting.filter_map(|(id, node)| Some((id, drain_reason(node)?, node)))
}

/// Returns the names of the nodes that have a pod of the Service.
fn hosts<'a>(caches: &'a Caches, service: &'a Service) -> BTreeSet<&'a str> {
    let Some(selector) = service.spec.as_ref().and_then(|spec| spec.selector.as_ref()) else { return BTreeSet::new() };
    let pods = caches.labelled::<Pod>(service.namespace(), Some(selector)).filter(|pod| !api::pod::is_terminal(pod));
    pods.map(|pod| controllers::pod::node(pod)).filter(|node| !node.is_empty()).collect()
}

fn in_service(group: &TargetGroup) -> impl Iterator<Item = &str> {
    group.targets.iter().filter(|target| !target.draining).map(|target| &*target.instance)
}

fn registers(action: &Action, id: &str) -> bool {
    matches!(action, Action::Change(Change::RegisterTargets { instances, .. }) if instances.iter().any(|it| it == id))
}
