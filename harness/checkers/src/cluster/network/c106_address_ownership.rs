//! C106: an address belongs to the pod that runs with it.
//!
//! Policies, proxies, DNS and endpoints all take a pod's address from its status, and C32, C43, C44 and C63 check that
//! they follow it. This compares the statuses with the addresses that containers actually had.

use super::c28_unique_addresses::pod_ips;
use crate::cluster::World;
use crate::cluster::facts::{PodLife, is_active};
use crate::cluster::runs::Run;
use crate::findings::Findings;
use faults::Ns;
use record::{CONVERGE_NS, Guarantee, Verdict};
use std::collections::BTreeMap;
use std::ops::Range;

/// Checks each container's start, and each container that runs at the end. A start counts as a test if another pod ever
/// had its address. A running container counts if it has run on a settled node for [`CONVERGE_NS`].
pub(crate) fn check(world: &World<'_>) -> Verdict {
    let mut findings = Findings::of(Guarantee::C106);
    let claims = claims(world);
    let lives: BTreeMap<&str, &PodLife<'_>> = world.lives.iter().map(|life| (life.uid, life)).collect();
    for run in world.runs.values().flatten() {
        let (Some(address), Some(life)) = (run.container.address, lives.get(&*run.container.pod_uid)) else { continue };
        let address = address.to_string();
        let others = || claims.get(&*address).into_iter().flatten().filter(|(other, _)| other.uid != life.uid);
        // A partitioned node cannot know that its pods and their address range were reassigned.
        if others().next().is_some() && run.from_ns + world.sample_ns() < life.until_ns(world) {
            findings.tested(1);
            if let Some((other, _)) = others().find(|(_, during)| during.contains(&run.from_ns)) {
                let text = format!("{} started with {address}, which the API showed for {}", life.key, other.key);
                findings.violated(run.from_ns, text);
            }
        }
        if is_settled(world, run, life) {
            findings.tested(1);
            let shown = life.last().pod.status.as_ref().map(|status| &status.ips[..]).unwrap_or_default();
            if !shown.contains(&address) {
                findings
                    .violated(run.until_ns, format!("{} runs with {address}, but the API shows {shown:?}", life.key));
            }
        }
    }
    findings.verdict()
}

/// Returns, for each address, the pods whose status listed it and the intervals in which it certainly did.
fn claims<'a>(world: &'a World<'_>) -> BTreeMap<&'a str, Vec<(&'a PodLife<'a>, Range<Ns>)>> {
    let mut claims = BTreeMap::<_, Vec<_>>::new();
    for life in &world.lives {
        let mut spans = life.versions.chunk_by(|a, b| pod_ips(a.pod) == pod_ips(b.pod)).map(|span| span[0]).peekable();
        while let Some(first) = spans.next() {
            let until_ns = spans.peek().map_or(life.until_ns(world), |next| next.at_ns);
            for address in pod_ips(first.pod) {
                claims
                    .entry(address)
                    .or_default()
                    .push((life, first.at_ns..until_ns.saturating_sub(world.sample_ns())));
            }
        }
    }
    claims
}

/// Returns whether a container runs at the end, and its agent had the time to report it.
fn is_settled(world: &World<'_>, run: &Run<'_>, life: &PodLife<'_>) -> bool {
    run.until_ns == world.record.ended_ns
        && run.from_ns.max(world.quiet_ns) + CONVERGE_NS <= run.until_ns
        && life.gone.is_none()
        && is_active(life.last().pod)
        && world.settled_node(run.container.node).is_some()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cluster::history_builder::{ClusterHistoryBuilder, pod};
    use record::{ClusterEvent, Container};

    const ADDRESS: &str = "10.244.0.2";

    fn shows(history: &mut ClusterHistoryBuilder, name: &str, phase: &str, ip: &str) {
        let status = format!(r#""phase":"{phase}","podIP":"{ip}""#);
        history.put(&format!("core/pods/default/{name}"), &pod(name, name, r#""nodeName":"n1""#, &status));
    }

    /// Returns a history in which `old` has the address at first, has `phase` and `ip` from second 10 on, and `new`
    /// starts with the address at second 20.
    fn reused(phase: &str, ip: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        history.ready_node("1Gi");
        shows(&mut history, "old", "Running", ADDRESS);
        shows(history.at(10), "old", phase, ip);
        shows(&mut history, "new", "Running", ADDRESS);
        let container = history.at(20).container(0, "new", "web", "c1");
        history.saw(ClusterEvent::Started(Container { address: ADDRESS.parse().ok(), ..container }));
        history
    }

    #[test]
    fn an_address_is_free_once_it_is_withdrawn_or_its_pod_has_ended() {
        for (phase, ip) in [("Running", ""), ("Running", "10.244.0.3"), ("Succeeded", ADDRESS)] {
            reused(phase, ip).passes(check, Guarantee::C106, 2);
        }
    }

    #[test]
    fn reusing_a_stuck_pods_address_is_flagged_even_if_fixed_later() {
        let mut history = reused("Running", ADDRESS);
        shows(history.at(30), "old", "Running", "");
        history.flags(check, "new started with 10.244.0.2, which the API showed for /registry/core/pods/default/old");
    }

    #[test]
    fn a_status_with_another_address_than_the_real_one_is_flagged() {
        let mut history = reused("Running", "");
        shows(&mut history, "new", "Running", "10.244.0.9");
        history.flags(check, "new runs with 10.244.0.2, but the API shows");
    }
}
