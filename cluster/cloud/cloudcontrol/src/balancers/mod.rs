//! Gives each Service of type LoadBalancer a Network Load Balancer.
//!
//! ```text
//! finalizer ─┬─▶ security group ─▶ rules, balancer ─┬─▶ listeners ─▶ host name in the status
//!            └─▶ target groups ─▶ targets ──────────┘
//! ```
//!
//! Names are derived from the Service, so creation is idempotent. Parts whose Service is gone are deleted, since a
//! stale listing can hide them until after the finalizer.

mod spec;
mod targets;
#[cfg(test)]
mod tests;

use crate::Timing;
use crate::plan::{Controller, Demand, Plan, cluster};
use api::core::v1::{LoadBalancerIngress, LoadBalancerStatus, Node, Pod, Service};
use api::{ObjectExt, Resource};
use client::plan::reference;
use client::{Caches, Write};
use cloud::{Balancer, BalancerState, Change, Cloud, Error, Instance, NewBalancer, Protocol, Rule, SecurityGroup};
use cloud::{TargetGroup, Traffic, tags};
use controllers::fields::{has_finalizer, set_finalizer};
use spec::{Spec, is_wanted};
use std::collections::BTreeMap;
use std::sync::Arc;

const FINALIZER: &str = "seaworthy.dev/load-balancer";
const FAILED: &str = "SyncLoadBalancerFailed";

pub(crate) struct Balancers {
    pub cluster: String,
    pub timing: Timing,
    pub max_targets: usize,
}

#[derive(Default)]
pub(crate) struct Listing {
    /// By the UID of their Service.
    parts: BTreeMap<String, Parts>,
    instances: Vec<Instance>,
}

/// The resources of one Service.
#[derive(Default)]
struct Parts {
    balancers: Vec<Balancer>,
    target_groups: Vec<TargetGroup>,
    security_groups: Vec<SecurityGroup>,
}

impl Controller for Balancers {
    const NAME: &'static str = "cloud-balancers";
    type Listing = Listing;

    fn kinds() -> Vec<&'static Arc<Resource>> {
        vec![Service::resource(), Node::resource(), Pod::resource()]
    }

    fn demand(&self, caches: &Caches) -> Demand {
        let waiting = services(caches).filter(|it| !is_wanted(it) || host_name(it).is_none()).map(reference).collect();
        let mut inputs: Vec<String> = services(caches).map(|it| it.resource_version().to_owned()).collect();
        if !inputs.is_empty() {
            let eligible = |is_local| targets::eligible(caches, is_local).into_keys();
            inputs.extend(eligible(false).chain(eligible(true)).map(str::to_owned));
        }
        inputs.extend(targets::unreleased(caches).map(|(id, reason, _)| format!("{id} {reason}")));
        Demand { waiting, inputs }
    }

    async fn list(&self, cloud: &dyn Cloud, _: &Caches) -> Result<Listing, Error> {
        let mut parts: BTreeMap<Option<String>, Parts> = BTreeMap::new();
        for it in cloud.balancers().await? {
            parts.entry(it.tags.get(tags::UID).cloned()).or_default().balancers.push(it);
        }
        for it in cloud.target_groups().await? {
            parts.entry(it.tags.get(tags::UID).cloned()).or_default().target_groups.push(it);
        }
        for it in cloud.security_groups().await? {
            parts.entry(it.tags.get(tags::UID).cloned()).or_default().security_groups.push(it);
        }
        let parts = parts.into_iter().filter_map(|(uid, parts)| Some((uid?, parts))).collect();
        Ok(Listing { parts, instances: cloud.instances().await? })
    }

    fn plan(&mut self, caches: &Caches, listing: &Listing, plan: &mut Plan) {
        for service in services(caches) {
            if is_wanted(service) {
                let spec = Spec::of(&self.cluster, service);
                match &spec {
                    Ok(spec) => ensure(listing, service, spec, plan),
                    Err(why) => plan.warn(&reference(service), FAILED, why),
                }
                self.set_targets(caches, listing, service, spec.as_ref().ok(), plan);
            } else if !listing.parts.contains_key(service.uid()) {
                let release = set_finalizer(service, FINALIZER, false);
                plan.write(service, release).announce("DeletedLoadBalancer", "Deleted the load balancer");
            }
        }
        let by_uid: BTreeMap<&str, &Service> = services(caches).map(|service| (service.uid(), service)).collect();
        for (uid, parts) in &listing.parts {
            let service = by_uid.get(uid.as_str()).copied();
            if !service.is_some_and(is_wanted) {
                mark::sometimes!("a cloud load balancer is deleted");
                for change in parts.surplus(None) {
                    plan.change(&service.map_or_else(cluster, reference), FAILED, change);
                }
            }
        }
        self.release_nodes(caches, listing, plan);
    }
}

fn ensure(listing: &Listing, service: &Service, spec: &Spec, plan: &mut Plan) {
    if !has_finalizer(service, FINALIZER) {
        let hold = set_finalizer(service, FINALIZER, true);
        return plan.write(service, hold).announce("EnsuringLoadBalancer", "Creating a Network Load Balancer");
    }
    let (regarding, none) = (reference(service), Parts::default());
    let parts = listing.parts.get(service.uid()).unwrap_or(&none);
    if !spec.ignored.is_empty() {
        plan.warn(&regarding, "UnsupportedAnnotation", format!("Ignoring {}", spec.ignored.join(", ")));
    }
    let mut changes = parts.surplus(Some(spec));
    let balancer = parts.balancer(spec, &mut changes);
    for (port, new) in &spec.target_groups {
        let Some(group) = parts.target_groups.iter().find(|it| it.name == new.name) else {
            changes.push(Change::CreateTargetGroup(new.clone()));
            continue;
        };
        let enabled = spec.preserve_client_ip;
        if group.protocol == Protocol::Tcp && group.preserve_client_ip != enabled {
            changes.push(Change::SetPreserveClientIp { target_group: group.id.clone(), enabled });
        }
        changes.extend(balancer.and_then(|balancer| listen(balancer, *port, group)));
    }
    for change in changes {
        plan.change(&regarding, FAILED, change);
    }
    let Some(balancer) = balancer else { return };
    match balancer.state {
        BalancerState::Provisioning => plan.polls = true,
        BalancerState::Failed => plan.warn(&regarding, FAILED, "AWS could not set up the load balancer; replacing it"),
        BalancerState::Active if balancer.listeners.is_empty() || host_name(service) == Some(&balancer.host_name) => {}
        BalancerState::Active => {
            let ingress = LoadBalancerIngress { hostname: Some(balancer.host_name.clone()), ..Default::default() };
            let mut served = service.clone();
            served.status.get_or_insert_default().load_balancer =
                Some(LoadBalancerStatus { ingress: Some(vec![ingress]) });
            let message = format!("The load balancer is at {}", balancer.host_name);
            plan.write(service, Write::update_status(&served)).announce("EnsuredLoadBalancer", message);
        }
    }
}

impl Parts {
    /// Returns the deletions of the parts that `spec` does not have, as far as nothing depends on them.
    fn surplus(&self, spec: Option<&Spec>) -> Vec<Change> {
        let mut changes = Vec::new();
        for balancer in &self.balancers {
            match spec.filter(|spec| spec.name == balancer.name && balancer.state != BalancerState::Failed) {
                Some(spec) => {
                    let closed = balancer.listeners.iter().filter(|it| !spec.target_groups.contains_key(&it.port));
                    changes.extend(closed.map(|it| Change::DeleteListener { listener: it.id.clone() }));
                }
                None => changes.push(Change::DeleteBalancer { balancer: balancer.id.clone() }),
            }
        }
        for group in &self.target_groups {
            let is_used = self.balancers.iter().flat_map(|it| &it.listeners).any(|it| it.target_group == group.id);
            if !is_used && spec.is_none_or(|spec| !spec.has_target_group(&group.name)) {
                changes.push(Change::DeleteTargetGroup { target_group: group.id.clone() });
            }
        }
        if spec.is_none() && self.balancers.is_empty() {
            let groups = self.security_groups.iter();
            changes.extend(groups.map(|it| Change::DeleteSecurityGroup { security_group: it.id.clone() }));
        }
        changes
    }

    /// Adds the changes for the security group and the balancer. Returns the balancer if both exist.
    fn balancer(&self, spec: &Spec, changes: &mut Vec<Change>) -> Option<&Balancer> {
        let tags = spec.tags.clone();
        let Some(group) = self.security_groups.iter().find(|it| it.name == spec.security_group) else {
            changes.push(Change::CreateSecurityGroup { name: spec.security_group.clone(), tags });
            return None;
        };
        // The ICMP rule comes last, so that the port rules get the quota first.
        let (icmp, ports): (Vec<Rule>, Vec<Rule>) =
            spec.rules.difference(&group.rules).copied().partition(|it| it.traffic == Traffic::FragmentationNeeded);
        let rules = if ports.is_empty() { icmp } else { ports };
        // An internal balancer's rules must not open its public predecessor.
        if !rules.is_empty() && self.balancers.iter().all(|it| it.name == spec.name) {
            changes.push(Change::AuthorizeIngress { security_group: group.id.clone(), rules });
        }
        let rules: Vec<_> = group.rules.difference(&spec.rules).copied().collect();
        if !rules.is_empty() {
            changes.push(Change::RevokeIngress { security_group: group.id.clone(), rules });
        }
        let found = self.balancers.iter().find(|it| it.name == spec.name);
        match found {
            Some(balancer) if balancer.cross_zone == spec.cross_zone => {}
            Some(it) => changes.push(Change::SetCrossZone { balancer: it.id.clone(), enabled: spec.cross_zone }),
            // The same holds the other way round.
            None if !group.rules.is_subset(&spec.rules) => {}
            None => {
                let (name, security_group) = (spec.name.clone(), group.id.clone());
                changes.push(Change::CreateBalancer(NewBalancer {
                    name,
                    internal: spec.internal,
                    security_group,
                    tags,
                }));
            }
        }
        found
    }
}

fn listen(balancer: &Balancer, port: u16, group: &TargetGroup) -> Option<Change> {
    match balancer.listeners.iter().find(|listener| listener.port == port) {
        Some(listener) if listener.target_group == group.id => None,
        Some(listener) => Some(Change::DeleteListener { listener: listener.id.clone() }),
        None => {
            let (balancer, target_group) = (balancer.id.clone(), group.id.clone());
            Some(Change::CreateListener { balancer, protocol: group.protocol, port, target_group })
        }
    }
}

fn services(caches: &Caches) -> impl Iterator<Item = &Service> {
    caches.all::<Service>().map(|it| &**it).filter(|it| is_wanted(it) || has_finalizer(*it, FINALIZER))
}

fn host_name(service: &Service) -> Option<&String> {
    service.status.as_ref()?.load_balancer.as_ref()?.ingress.as_ref()?.first()?.hostname.as_ref()
}
