//! Gives an upgrade one spare machine at a time, or lets it proceed without one.
//!
//! A spare validates a new template, and takes the pods of the first drain.

use super::down::CANDIDATES;
use super::simulation::Simulation;
use super::{Autoscaler, Listing};
use crate::nodes::{self, Nodes, drain_reason, members, unlaunched};
use crate::plan::Plan;
use crate::rollout;
use api::core::v1::Node;
use client::Caches;
use cloud::{ErrorKind, Group, Lifecycle};
use mark::sometimes;

impl Autoscaler {
    /// Returns the group that gets a spare now. None does while the upgrade has anything else to do.
    pub(super) fn spare(
        &self,
        caches: &Caches,
        listing: &Listing,
        nodes: &Nodes<'_>,
        simulation: &Simulation<'_>,
        plan: &mut Plan,
    ) -> Option<&str> {
        let needs_spare = |group: &Group| rollout::needs_spare(group, &listing.failures);
        if listing.servers.iter().any(is_changing)
            || nodes.values().any(|node| drain_reason(node).is_some())
            || self.groups.iter().any(|group| self.upcoming(group, nodes, plan) > 0)
            || self.groups.iter().any(|group| rollout::next(caches, group, nodes, needs_spare(group)).is_some())
        {
            return None;
        }
        let waiting = || self.groups.iter().filter(|it| needs_spare(it) && self.is_upgrading(caches, it, nodes));
        if waiting().any(|group| self.proceed_without_spare(caches, group, nodes, simulation, plan)) {
            return None;
        }
        let able = waiting().filter(|group| self.obstacle(group, plan).is_none());
        able.min_by_key(|group| self.failed_at(group)).map(|group| &*group.name)
    }

    /// Lets one node be replaced without a spare if the cloud has no room for one. Other failures are likely caused by
    /// the template, and would affect the replacement too.
    fn proceed_without_spare(
        &self,
        caches: &Caches,
        group: &Group,
        nodes: &Nodes<'_>,
        simulation: &Simulation<'_>,
        plan: &mut Plan,
    ) -> bool {
        let Some(failed) = self.backoff(group, plan).filter(|_| !group.launch_suspended) else { return false };
        if !matches!(failed.kind, Some(ErrorKind::Quota | ErrorKind::Capacity)) {
            return false;
        }
        // A termination frees quota for the replacement, but guarantees no capacity. Pending pods show that it has
        // failed.
        let pods_may_wait = failed.kind == Some(ErrorKind::Quota) && self.pending(caches).is_empty();
        // The replacement starts only after the last eviction, so no budget may depend on it.
        let fits_budgets = |node: &Node| nodes::budgets(caches, node).all(|(allowed, pods)| pods <= allowed);
        let all = rollout::replaceable(caches, group, nodes);
        let unneeded = all.iter().take(CANDIDATES).find(|node| simulation.can_spare(node));
        let chosen = unneeded.or_else(|| all.iter().find(|node| pods_may_wait && fits_budgets(node)));
        let Some(&node) = chosen else { return false };
        sometimes!("an upgrade goes on without a spare machine");
        let message = format!("The node is replaced without a spare machine: {}", failed.why);
        plan.write(node, rollout::waive_spare(group, node)).announce("NoSpareMachine", message);
        true
    }
}

/// Returns true if a server is outdated or is being replaced.
fn is_changing(server: &Group) -> bool {
    unlaunched(server) > 0
        || rollout::outdated(server).next().is_some()
        || members(server).any(|member| member.lifecycle == Lifecycle::Pending)
}
