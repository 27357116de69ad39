//! C63: the filters of nodes eventually reject exactly those connections between pods that NetworkPolicies forbid.

use super::policies::{POLICIES, Peer, is_forbidden};
use crate::cluster::facts::{PODS, is_terminating, pod_phase};
use crate::cluster::workload_facts::NAMESPACES;
use crate::cluster::{NetworkPolicy, Object, Pod, World};
use crate::findings::Findings;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::BTreeMap;
use std::net::IpAddr;

/// Compares the filters at the end of a trial with the policies, for each pair of probed pods that run and have not
/// changed for [`CONVERGE_NS`]. A pair counts as a test if the filter or the policies block its connection.
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C63);
    let (end, ended_ns) = (&world.record.cluster.end, world.record.ended_ns);
    if end.probed.is_empty() || ended_ns < world.quiet_ns + CONVERGE_NS {
        return findings.verdict();
    }
    let timeline = &world.timeline;
    let (pods, unlabelled) = (settled_pods(world), BTreeMap::new());
    for (to, pod) in &pods {
        let prefix = format!("{POLICIES}{}/", pod.namespace());
        let policies = timeline.below(&prefix).filter_map(|(key, _)| match timeline.at_end(key) {
            Some(Object::NetworkPolicy(policy)) => Some(policy),
            _ => None,
        });
        let policies: Vec<&NetworkPolicy> = policies.collect();
        for (from, peer) in pods.iter().filter(|(from, _)| from != to) {
            let namespace = timeline.at_end(&format!("{NAMESPACES}{}", peer.namespace()));
            let namespace_labels = namespace.and_then(|it| it.metadata().labels.as_ref()).unwrap_or(&unlabelled);
            let forbidden = is_forbidden(&policies, Peer::Pod { address: *from, pod: peer, namespace_labels }, pod);
            let refused = end.refused.get(to).is_some_and(|refused| refused.contains(from));
            findings.tested(u64::from(forbidden || refused));
            if forbidden != refused {
                let (is, should) = if refused { ("refuses", "allow") } else { ("accepts", "forbid") };
                let [pod, peer] = [pod, peer].map(|it| format!("{}/{}", it.namespace(), it.name()));
                findings.violated(ended_ns, format!("{pod} {is} connections from {peer}, which its policies {should}"));
            }
        }
    }
    findings.verdict()
}

/// Returns the probed pods that run and have not changed recently, with their addresses.
fn settled_pods<'a>(world: &World<'a>) -> Vec<(IpAddr, &'a Pod)> {
    let last = world.timeline.below(PODS).filter_map(|(_, history)| history.last().copied());
    let settled = last.filter(|commit| commit.at_ns + CONVERGE_NS <= world.record.ended_ns);
    let running =
        settled.filter_map(|it| it.pods().1).filter(|pod| pod_phase(pod) == "Running" && !is_terminating(pod));
    let addressed = running.filter_map(|pod| Some((pod.status.as_ref()?.ips.first()?.parse().ok()?, pod)));
    addressed.filter(|(address, _)| world.record.cluster.end.probed.contains(address)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use serde_json::json;

    /// Returns a history in which the pod `db` accepts connections from trusted namespaces, and the pod `web` is in a
    /// namespace with this trust label.
    fn history(trust: &str, is_refused: bool) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let namespace = json!({"metadata": {"name": "shop", "labels": {"trust": trust}}});
        history.put("core/namespaces/shop", &namespace.to_string());
        let ingress = json!([{"from": [{"namespaceSelector": {"matchLabels": {"trust": "high"}}}]}]);
        let policy = json!({"metadata": {"name": "p", "namespace": "default"}, "spec": {"ingress": ingress}});
        history.put("networking.k8s.io/networkpolicies/default/p", &policy.to_string());
        let [db, web] = [("default", "db", "10.1.0.1"), ("shop", "web", "10.1.0.2")].map(|(namespace, name, ip)| {
            let metadata = json!({"name": name, "namespace": namespace, "uid": name});
            let pod = json!({"metadata": metadata, "status": {"phase": "Running", "podIP": ip}});
            history.put(&format!("core/pods/{namespace}/{name}"), &pod.to_string());
            ip.parse::<IpAddr>().unwrap()
        });
        history.record.cluster.end.probed = [db, web].into();
        history.record.cluster.end.refused.extend(is_refused.then(|| (db, [web].into())));
        history
    }

    #[test]
    fn filters_that_follow_the_labels_of_a_namespace_pass() {
        history("high", false).passes(check, Guarantee::C63, 0);
        history("low", true).passes(check, Guarantee::C63, 1);
    }

    #[test]
    fn a_filter_that_is_too_open_or_too_strict_is_flagged() {
        history("low", false).flags(check, "default/db accepts connections from shop/web, which its policies forbid");
        history("high", true).flags(check, "default/db refuses connections from shop/web, which its policies allow");
    }
}
