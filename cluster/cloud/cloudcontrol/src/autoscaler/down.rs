//! Removes underutilized nodes after a drain, and instances that have had no ready node for a long time.

use super::Autoscaler;
use super::simulation::Simulation;
use crate::nodes::{self, Nodes, drain_reason, members, set_draining};
use crate::plan::{Action, Plan, cluster};
use api::core::v1::{Node, Pod};
use api::{ObjectExt, ObjectMeta, is_node_ready};
use client::Caches;
use client::plan::reference;
use cloud::{Change, Group};
use mark::sometimes;
use scheduler::node::HOSTNAME;

/// Reason of the drain.
const SCALE_DOWN: &str = "scale-down";
/// Annotations of the upstream autoscaler, for nodes and for pods.
const DISABLED: &str = "cluster-autoscaler.kubernetes.io/scale-down-disabled";
const SAFE_TO_EVICT: &str = "cluster-autoscaler.kubernetes.io/safe-to-evict";
/// Utilization at or above which a node is kept, as in the upstream autoscaler.
const BUSY_PERCENT: i128 = 50;
/// Number of the least used nodes whose removal a round simulates.
pub(super) const CANDIDATES: usize = 30;

/// A member of a group.
#[derive(Clone, Copy)]
struct Machine<'a> {
    id: &'a str,
    group: &'a Group,
    is_current: bool,
    node: Option<&'a Node>,
}

impl Autoscaler {
    pub(super) fn scale_down(&self, caches: &Caches, nodes: &Nodes<'_>, simulation: &Simulation<'_>, plan: &mut Plan) {
        let mut machines = Vec::new();
        for group in &self.groups {
            machines.extend(members(group).map(|member| {
                let (is_current, node) = (nodes::is_current(group, member), nodes.get(&*member.id).copied());
                Machine { id: &member.id, group, is_current, node }
            }));
        }
        self.remove_broken(caches, &machines, plan);
        let (mut candidates, mut draining) = (Vec::new(), Vec::new());
        for (machine, node) in machines.iter().filter_map(|machine| Some((*machine, machine.node?))) {
            let may_go = can_shrink(machine.group) && !is_pinned(caches, node);
            draining.extend(drain_reason(node).map(|reason| (reason, node)));
            if drain_reason(node) == Some(SCALE_DOWN) {
                self.finish(caches, machine, node, may_go && simulation.can_spare(node), plan);
            } else if may_go
                && has_surplus(machine.group, nodes)
                && is_node_ready(node)
                && !(machine.is_current && self.is_upgrading(caches, machine.group, nodes))
                && nodes::tenants(caches, node).all(is_movable)
                && nodes::budgets(caches, node).all(|(allowed, _)| allowed > 0)
            {
                candidates.extend(simulation.utilization(node).filter(|it| *it < BUSY_PERCENT).map(|it| (it, node)));
            }
        }
        candidates.sort_by_key(|(utilization, _)| *utilization);
        candidates.truncate(CANDIDATES);
        candidates
            .retain(|(_, it)| simulation.can_spare(it) && plan.lasted("unneeded", it.uid()) >= self.timing.unneeded);
        // Empty nodes wait for their load balancers together. Pods move from one node at a time.
        let is_empty = |node: &Node| nodes::tenants(caches, node).next().is_none();
        let may_begin =
            |new: &Node| draining.iter().all(|(why, it)| *why == SCALE_DOWN && is_empty(it) && is_empty(new));
        if let Some((_, node)) = candidates.first().filter(|(_, node)| may_begin(node) && !changes_cloud(plan)) {
            let message = "Draining the node, because the others have room for its pods";
            plan.write(*node, set_draining(node, Some(SCALE_DOWN))).announce("ScaleDown", message);
        }
    }

    fn finish(&self, caches: &Caches, machine: Machine<'_>, node: &Node, is_spare: bool, plan: &mut Plan) {
        let lasted = plan.lasted("draining", machine.id);
        let is_unreached = nodes::is_unreached(node, self.balances, self.timing, plan);
        let is_blocked = nodes::tenants(caches, node).any(|pod| !is_movable(pod) || lasted >= self.timing.unneeded);
        // An empty node may have a termination in progress, and must not get new pods because of one stale listing.
        let is_empty = nodes::tenants(caches, node).next().is_none();
        if is_blocked || !is_spare {
            if !is_empty || plan.lasted("needed", machine.id) >= self.timing.settle {
                sometimes!("a scale-down is canceled");
                let message = "Keeping the node, because it is needed or its pods cannot leave";
                plan.write(node, set_draining(node, None)).announce("ScaleDownCanceled", message);
            }
        } else if nodes::drain(caches, node, plan) && is_unreached {
            sometimes!("an unneeded node is removed");
            terminate(caches, machine, "it is not needed", plan);
        }
    }

    fn remove_broken(&self, caches: &Caches, machines: &[Machine<'_>], plan: &mut Plan) {
        let broken: Vec<_> = machines.iter().filter(|machine| !machine.node.is_some_and(is_node_ready)).collect();
        // If most nodes are unready, the cause is not in the machines, and their pods may still serve.
        let is_outage = broken.len() > 1 && 2 * broken.len() > machines.len();
        for machine in broken {
            let is_kept = machine.node.map_or_else(
                || nodes::local_volume(caches, &node_for_instance(machine.id)).is_some(),
                |node| is_outage || is_pinned(caches, node),
            );
            if !is_kept && plan.lasted("broken", machine.id) >= self.timing.lost && self.terminated.is_empty() {
                sometimes!("a machine without a ready node is removed");
                terminate(caches, *machine, "it has no ready node", plan);
            }
        }
    }
}

fn terminate(caches: &Caches, Machine { id, group, node, .. }: Machine<'_>, why: &str, plan: &mut Plan) {
    // Two changes of a size in one round would each be based on the size before both.
    if !changes_cloud(plan) {
        // A group with a surplus of protected instances has shrunk already.
        let decrement = group.desired > group.min && members(group).count() <= group.desired as usize;
        let change = Change::TerminateInstance { instance: id.to_owned(), decrement };
        let step = plan.change(&node.map_or_else(cluster, reference), "ScaleDownFailed", change);
        if node.is_none() {
            step.rests_on::<Node>(caches, "", id);
        }
        step.announce("ScaleDown", format!("Terminated {id}, because {why}"));
    }
}

/// Returns the Node that an instance would register.
fn node_for_instance(id: &str) -> Node {
    let (name, labels) = (Some(id.to_owned()), Some([(HOSTNAME.to_owned(), id.to_owned())].into()));
    Node { metadata: ObjectMeta { name, labels, ..ObjectMeta::default() }, ..Node::default() }
}

fn changes_cloud(plan: &Plan) -> bool {
    plan.steps.iter().any(|step| matches!(step.action, Action::Change(_)))
}

fn can_shrink(group: &Group) -> bool {
    members(group).count() > group.min as usize
}

/// Returns true if a group stays above its minimum after its current drains have finished.
fn has_surplus(group: &Group, nodes: &Nodes<'_>) -> bool {
    let staying = members(group).filter(|it| nodes.get(&*it.id).is_none_or(|node| drain_reason(node).is_none()));
    staying.take(group.min as usize + 1).count() > group.min as usize
}

fn is_pinned(caches: &Caches, node: &Node) -> bool {
    node.annotations().get(DISABLED).is_some_and(|it| it == "true") || nodes::local_volume(caches, node).is_some()
}

/// Returns true if a controller replaces the pod and it keeps no files on its node, unless its annotation decides.
fn is_movable(pod: &Pod) -> bool {
    let mut volumes = pod.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let has_files = volumes.any(|volume| {
        volume.host_path.is_some() || volume.empty_dir.as_ref().is_some_and(|it| it.medium.as_deref() != Some("Memory"))
    });
    pod.annotations().get(SAFE_TO_EVICT).map_or(pod.controller().is_some() && !has_files, |it| it == "true")
}
