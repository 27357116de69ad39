//! Removes the Nodes of terminated instances, drains those with a spot notice, and replaces outdated machines.
//!
//! ```text
//! terminated ─▶ taint out-of-service, not ready ─▶ pods and volumes move ─▶ Node deleted
//! old template ─▶ each server while all are ready ─▶ each node: drain ─▶ terminate ─▶ its successor is ready
//! ```

use crate::node::SPOT_NOTICE;
use crate::nodes::{self, Nodes, TERMINATED, drain_reason, is_current, members, set_draining};
use crate::plan::{Controller, Demand, Plan, cluster};
use crate::{ReadyServers, Timing};
use api::core::v1::{Node, PersistentVolume, Pod};
use api::object::seconds;
use api::storage::v1::VolumeAttachment;
use api::{ObjectExt, Resource, is_node_ready};
use client::plan::reference;
use client::{Caches, Write};
use cloud::{Change, Cloud, Error, Group, InstanceState};
use controllers::taints::{NO_EXECUTE, OUT_OF_SERVICE};
use mark::sometimes;
use std::collections::BTreeMap;
use std::sync::Arc;

/// Reasons of drains.
const SPOT: &str = "spot-notice";
const UPGRADE: &str = "upgrade";

const FAILED: &str = "FailedReplacingMachine";

pub(crate) struct Machines {
    pub timing: Timing,
    /// True if the autoscaler runs, which adds a machine of the new template before an old one is drained.
    pub surges: bool,
    pub ready_servers: Arc<ReadyServers>,
}

#[derive(Default)]
pub(crate) struct Listing {
    /// By ID, with `None` for an instance that the cloud does not know.
    states: BTreeMap<String, Option<InstanceState>>,
    servers: Vec<Group>,
    groups: Vec<Group>,
    /// Checked only while a server is outdated.
    ready_servers: Option<usize>,
}

impl Listing {
    fn outdated_server(&self) -> Option<&str> {
        self.servers.iter().find_map(|group| members(group).find(|it| !is_current(group, it))).map(|it| &*it.id)
    }

    fn is_complete(&self, group: &Group) -> bool {
        let is_running = |id| self.states.get(id) == Some(&Some(InstanceState::Running));
        nodes::unlaunched(group) == 0 && members(group).all(|member| is_running(&member.id))
    }
}

impl Controller for Machines {
    const NAME: &'static str = "cloud-machines";
    type Listing = Listing;

    fn kinds() -> Vec<&'static Arc<Resource>> {
        vec![Node::resource(), Pod::resource(), PersistentVolume::resource(), VolumeAttachment::resource()]
    }

    fn demand(&self, caches: &Caches) -> Demand {
        let waits = |node: &&Node| !is_node_ready(node) || node.annotations().contains_key(SPOT_NOTICE);
        let waiting = nodes::by_instance(caches).into_values().filter(waits).map(reference).collect();
        Demand { waiting, inputs: Vec::new() }
    }

    async fn list(&self, cloud: &dyn Cloud, caches: &Caches) -> Result<Listing, Error> {
        let states = cloud.instances().await?.into_iter().map(|it| (it.id, Some(it.state))).collect();
        let mut listing = Listing { states, ..Listing::default() };
        for (id, node) in nodes::by_instance(caches) {
            // An instance that has lost its tags is not listed.
            if !listing.states.contains_key(id) && !is_node_ready(node) {
                listing.states.insert(id.to_owned(), cloud.instance(id).await?.map(|it| it.state));
            }
        }
        let groups = cloud.groups().await?;
        let with_role = |role| groups.iter().filter(|group| nodes::has_role(group, role)).cloned().collect();
        (listing.servers, listing.groups) = (with_role("server"), with_role("node"));
        if listing.outdated_server().is_some() {
            listing.ready_servers = (self.ready_servers)().await;
        }
        Ok(listing)
    }

    fn plan(&mut self, caches: &Caches, listing: &Listing, plan: &mut Plan) {
        plan.polls = true;
        let nodes = nodes::by_instance(caches);
        for (id, node) in &nodes {
            let is_gone = match listing.states.get(*id) {
                Some(Some(state)) => *state == InstanceState::Terminated,
                Some(None) => !is_node_ready(node) && plan.lasted("unknown", id) >= self.timing.lost,
                None => false,
            };
            if is_gone || nodes::is_terminated(node) {
                self.remove(caches, node, plan);
            } else if drain_reason(node) == Some(SPOT) {
                nodes::drain(caches, node, plan);
            } else if let Some(time) = node.annotations().get(SPOT_NOTICE) {
                sometimes!("a spot notice drains a node");
                let message = format!("Draining the node, because EC2 reclaims its instance at {time}");
                plan.write(*node, set_draining(node, Some(SPOT))).announce("SpotInterruption", message);
            } else if drain_reason(node) == Some(UPGRADE) {
                self.replace_node(caches, listing, id, node, plan);
            }
        }
        match listing.outdated_server() {
            Some(id) => self.replace_server(listing, id, plan),
            None => self.choose_node(caches, listing, &nodes, plan),
        }
    }
}

impl Machines {
    fn remove(&self, caches: &Caches, node: &Node, plan: &mut Plan) {
        if !nodes::is_terminated(node) {
            sometimes!("the instance of a node is terminated");
            let taint = nodes::set_taint(node, OUT_OF_SERVICE, Some(TERMINATED), NO_EXECUTE);
            return plan.write(node, taint).announce("InstanceTerminated", "Moving the node's pods and volumes");
        }
        if is_node_ready(node) {
            // Pods are taken only from a node that is not ready, and its Lease would take most of a minute to expire.
            let mut down = node.clone();
            let conditions = down.status.get_or_insert_default().conditions.iter_mut().flatten();
            for ready in conditions.filter(|condition| condition.type_ == "Ready") {
                ready.status = "False".to_owned();
                ready.reason = Some("InstanceTerminated".to_owned());
                ready.message = Some("the instance is terminated".to_owned());
                ready.last_transition_time = Some(seconds(plan.now.wall));
            }
            plan.write(node, Write::update_status(&down));
            return;
        }
        // Without the Node and its taint, volumes would stay attached for six minutes.
        let is_empty = nodes::tenants(caches, node).next().is_none() && !nodes::has_attachments(caches, node);
        if !node.is_terminating() && (is_empty || plan.lasted("terminated", node.uid()) >= self.timing.settle) {
            plan.write(node, Write::delete(node));
        }
    }

    fn replace_server(&self, listing: &Listing, id: &str, plan: &mut Plan) {
        let all: Vec<&str> = listing.servers.iter().flat_map(members).map(|member| &*member.id).collect();
        let is_healthy = listing.servers.iter().all(|group| listing.is_complete(group))
            && listing.ready_servers.is_some_and(|ready| ready >= all.len());
        if !is_healthy {
            if plan.lasted("unhealthy", "servers") >= self.timing.join {
                plan.warn(&cluster(), FAILED, "The upgrade waits until all servers are ready; run `seaworthy status`");
            }
        } else if plan.lasted("healthy", &all.join(" ")) >= self.timing.settle {
            terminate(&cluster(), id, plan);
        }
    }

    /// Begins the next replacement once the last one has ended in a ready node.
    fn choose_node(&self, caches: &Caches, listing: &Listing, nodes: &Nodes<'_>, plan: &mut Plan) {
        let mut candidates = Vec::new();
        for group in &listing.groups {
            for node in nodes::outdated(group, nodes) {
                if let Some(volume) = nodes::local_volume(caches, node) {
                    let message = format!("The machine holds the volume {volume}; move its data and delete it");
                    plan.warn(&reference(node), FAILED, message);
                } else if !(self.surges && nodes::can_surge(group)) {
                    candidates.push(node);
                }
            }
        }
        let Some(node) = candidates.into_iter().find(|node| is_node_ready(node)) else { return };
        let is_ready = |id: &str| nodes.get(id).is_some_and(|node| is_node_ready(node));
        let is_healthy = |group: &Group| {
            listing.is_complete(group) && members(group).all(|it| !is_current(group, it) || is_ready(&it.id))
        };
        let servers = listing.servers.iter().filter(|group| !listing.is_complete(group));
        if let Some(group) = listing.groups.iter().filter(|group| !is_healthy(group)).chain(servers).next() {
            if plan.lasted("unhealthy", &group.name) >= self.timing.join {
                let message = format!("The upgrade waits until all machines of the group {} are ready", group.name);
                plan.warn(&reference(node), FAILED, message);
            }
        } else if nodes.values().all(|node| drain_reason(node).is_none())
            // A stale listing may still show the previous machine in service.
            && plan.lasted("next", node.uid()) >= self.timing.settle
        {
            let message = "Draining the node, because its launch template has a new version";
            plan.write(node, set_draining(node, Some(UPGRADE))).announce("Draining", message);
        }
    }

    fn replace_node(&self, caches: &Caches, listing: &Listing, id: &str, node: &Node, plan: &mut Plan) {
        let mut all = listing.groups.iter().flat_map(|group| members(group).map(move |member| (group, member)));
        let is_outdated = all.any(|(group, member)| member.id == id && !is_current(group, member));
        let lasted = plan.lasted("draining", id);
        if !is_outdated || nodes::local_volume(caches, node).is_some() {
            if plan.lasted("spared", id) >= self.timing.settle && is_node_ready(node) {
                plan.write(node, set_draining(node, None));
            }
        } else if nodes::drain(caches, node, plan) && lasted >= self.timing.deregister {
            sometimes!("an outdated node is replaced");
            terminate(&reference(node), id, plan);
        }
    }
}

fn terminate(regarding: &api::core::v1::ObjectReference, id: &str, plan: &mut Plan) {
    let change = Change::TerminateInstance { instance: id.to_owned(), decrement: false };
    let message = format!("Terminated {id}, so that its group launches the new version of the template");
    plan.change(regarding, FAILED, change).announce("ReplacingMachine", message);
}

#[cfg(test)]
mod tests;
