//! C45: in the quiet phase, the status of a Service of type LoadBalancer converges to the addresses of the ready nodes,
//! unless something else owns its port. Each Service in a trial has one port.

use crate::cluster::facts::{NODES, node_is_ready};
use crate::cluster::workload_facts::{SERVICES, Settling, is_being_deleted};
use crate::cluster::{Commit, Node, Object, Service, World};
use crate::findings::Findings;
use record::{Guarantee, Verdict};
use std::collections::BTreeSet;

const SSH: i32 = 22;
const HTTP: i32 = 80;
const INGRESSES: &str = "/registry/networking.k8s.io/ingresses/";

/// Checks, for each Service that exists at the end of the trial and ever was of this type, the time until its status
/// has exactly these addresses, or none if it has another type now. The time counts from the start of the quiet phase,
/// or from the last change of the Service's spec, of the ready nodes or of another Service with its port, if that is
/// later.
///
/// With `externalTrafficPolicy: Local`, the addresses depend on the endpoints too, and are not checked.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C45);
    let timeline = &world.timeline;
    let (mut ready, mut changed_ns) = (BTreeSet::new(), 0);
    for (key, history) in timeline.below(NODES) {
        ready.extend(timeline.at_end(key).and_then(Object::node).and_then(address));
        let changes = history.iter().filter(|commit| {
            let (old, new) = commit.nodes();
            old.and_then(address) != new.and_then(address)
        });
        changed_ns = changes.map(|commit| commit.at_ns).max().unwrap_or(0).max(changed_ns);
    }
    let has_ingresses = timeline.below(INGRESSES).next().is_some();
    for (key, history) in timeline.below(SERVICES) {
        let Some(Object::Service(last)) = timeline.at_end(key) else { continue };
        let is_local = last.spec.as_ref().is_some_and(|spec| spec.external_traffic_policy.as_deref() == Some("Local"));
        if is_local || is_being_deleted(&last.metadata) || !history.iter().filter_map(|it| service(it)).any(is_balanced)
        {
            continue;
        }
        // An Ingress may own the HTTP port. That cannot be checked, because records lack the statuses of Ingresses.
        if has_ingresses && port(last) == Some(HTTP) && listed(last).is_empty() {
            continue;
        }
        let mut settling = Settling::default();
        let is_rival = |other: &Service| is_balanced(other) && port(other) == port(last);
        let mut is_taken = port(last) == Some(SSH);
        for (_, commits) in timeline.below(SERVICES).filter(|(other, _)| *other != key) {
            let mut rival = None;
            for commit in commits {
                let new = service(commit).filter(|it| is_rival(it));
                if rival.is_some() != new.is_some() {
                    settling.not_before(commit.at_ns);
                }
                rival = new;
            }
            is_taken |= rival.is_some_and(|it| !listed(it).is_empty());
        }
        let expected = if is_balanced(last) && !is_taken { ready.clone() } else { BTreeSet::new() };
        settling.not_before(changed_ns);
        let mut before: Option<&Service> = None;
        for commit in history {
            let new = service(commit);
            if before.map(|it| &it.spec) != new.map(|it| &it.spec) {
                settling.not_before(commit.at_ns);
            }
            settling.is(commit.at_ns, new.is_some_and(|service| listed(service) == expected));
            before = new;
        }
        let says = || format!("{key}: its load balancer has the addresses {:?}, expected {expected:?}", listed(last));
        settling.judge(world, 0, &mut findings, says);
    }
    findings.verdict()
}

fn service(commit: &Commit) -> Option<&Service> {
    match commit.new.as_deref() {
        Some(Object::Service(service)) => Some(service),
        _ => None,
    }
}

fn port(service: &Service) -> Option<i32> {
    Some(service.spec.as_ref()?.ports.as_ref()?.first()?.port)
}

fn is_balanced(service: &Service) -> bool {
    service.spec.as_ref().is_some_and(|spec| spec.type_.as_deref() == Some("LoadBalancer"))
}

/// Returns the internal address of a node if it is ready. Nodes in trials have no external address.
fn address(node: &Node) -> Option<String> {
    let addresses = node.status.as_ref()?.addresses.as_deref()?;
    let internal = addresses.iter().find(|address| address.type_ == "InternalIP")?;
    (node_is_ready(node) && !is_being_deleted(&node.metadata)).then(|| internal.address.clone())
}

fn listed(service: &Service) -> BTreeSet<String> {
    let balancer = service.status.as_ref().and_then(|status| status.load_balancer.as_ref());
    let ingress = balancer.and_then(|balancer| balancer.ingress.as_deref()).unwrap_or_default();
    ingress.iter().filter_map(|ingress| ingress.ip.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;

    fn node(history: &mut ClusterHistoryBuilder, number: u32, ready: &str) {
        let json = format!(
            r#"{{"metadata":{{"name":"n{number}"}},"status":{{"addresses":[{{"type":"InternalIP","address":"10.2.0.{number}"}}],"conditions":[{{"type":"Ready","status":"{ready}"}}]}}}}"#
        );
        history.put(&format!("core/nodes/n{number}"), &json);
    }

    fn service(history: &mut ClusterHistoryBuilder, of_type: &str, ips: &[&str]) {
        named(history, "w", 80, of_type, ips);
    }

    fn named(history: &mut ClusterHistoryBuilder, name: &str, port: u16, of_type: &str, ips: &[&str]) {
        let ips: Vec<String> = ips.iter().map(|ip| format!(r#"{{"ip":"{ip}"}}"#)).collect();
        let json = format!(
            r#"{{"metadata":{{"name":"{name}"}},"spec":{{"type":"{of_type}","ports":[{{"port":{port}}}]}},"status":{{"loadBalancer":{{"ingress":[{}]}}}}}}"#,
            ips.join(",")
        );
        history.put(&format!("core/services/default/{name}"), &json);
    }

    /// Two nodes, of which the second becomes unready at 200 s.
    fn history() -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        node(&mut history, 1, "True");
        node(&mut history, 2, "True");
        service(&mut history, "LoadBalancer", &["10.2.0.1", "10.2.0.2"]);
        history.at(200);
        node(&mut history, 2, "Unknown");
        history
    }

    #[test]
    fn addresses_that_follow_the_nodes_and_the_type_pass() {
        let mut history = history();
        history.at(210);
        service(&mut history, "LoadBalancer", &["10.2.0.1"]);
        history.passes(check, Guarantee::C45, 1);
        history.at(300);
        service(&mut history, "ClusterIP", &["10.2.0.1"]);
        service(&mut history, "ClusterIP", &[]);
        history.passes(check, Guarantee::C45, 1);
    }

    #[test]
    fn each_port_but_that_of_ssh_has_exactly_one_owner() {
        let with = |port, ips: &[&str]| {
            let mut history = history();
            service(&mut history, "LoadBalancer", &["10.2.0.1"]);
            named(&mut history, "x", port, "LoadBalancer", ips);
            history
        };
        for port in [80, 22] {
            with(port, &[]).passes(check, Guarantee::C45, 2);
            with(port, &["10.2.0.1"]).flags(check, "expected {}");
        }
        with(81, &[]).flags(check, r#"has the addresses {}, expected {"10.2.0.1"}"#);
    }

    #[test]
    fn an_ingress_of_any_namespace_may_own_the_http_port() {
        let mut history = history();
        service(&mut history, "LoadBalancer", &[]);
        history.flags(check, "has the addresses {}");
        history.put("networking.k8s.io/ingresses/shop/cart", r#"{"metadata":{"name":"cart"}}"#);
        history.passes(check, Guarantee::C45, 0);
    }

    #[test]
    fn the_address_of_a_node_that_is_gone_is_flagged() {
        history()
            .flags(check, r#"its load balancer has the addresses {"10.2.0.1", "10.2.0.2"}, expected {"10.2.0.1"}"#);
        let mut kept = history();
        kept.at(210);
        service(&mut kept, "ClusterIP", &["10.2.0.1"]);
        kept.flags(check, r#"its load balancer has the addresses {"10.2.0.1"}, expected {}"#);
    }
}
