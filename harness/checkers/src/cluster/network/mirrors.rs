//! A part of C32: the Endpoints that users write for a Service without a selector are mirrored to its EndpointSlices,
//! and proxies follow these slices regardless of their writer.

use super::c32_endpoints_converge::{
    SLICES, addresses, is_draining_endpoint, is_ready_endpoint, is_slice_of, published,
};
use crate::cluster::facts::node_name;
use crate::cluster::workload_facts::{SERVICES, is_being_deleted};
use crate::cluster::{Object, World};
use crate::findings::Findings;
use api::core::v1::ServiceSpec;
use api::discovery::v1::Endpoint;
use record::CONVERGE_NS;
use std::collections::BTreeSet;

/// Registry prefix of Endpoints.
pub(crate) const ENDPOINTS: &str = "/registry/core/endpoints/";

/// Checks the time until the slices have exactly the ready addresses of the Endpoints. It counts from the start of the
/// quiet phase, or from the last change of the Service or its Endpoints if that is later.
pub(crate) fn judge(world: &World<'_>, service: &str, findings: &mut Findings) {
    let key = service.replacen(SERVICES, ENDPOINTS, 1);
    let Some(Object::Endpoints(endpoints)) = world.timeline.at_end(&key) else { return };
    if is_being_deleted(&endpoints.metadata) {
        return;
    }
    let changes = world.timeline.history(&key).iter().chain(world.timeline.history(service));
    let last_ns = changes.map(|commit| commit.at_ns).max().unwrap_or(0).max(world.quiet_ns);
    let (settling, published) = published(&world.timeline, service, &endpoints.ready, last_ns);
    let says = || {
        format!("{service}: its EndpointSlices have {published:?} as ready, and its Endpoints {:?}", endpoints.ready)
    };
    settling.judge(world, 0, findings, says);
}

/// Checks that at the end each node redirects the Service to its ready endpoints, or to the draining ones if none is
/// ready.
pub(crate) fn judge_proxies(world: &World<'_>, service: &str, spec: &ServiceSpec, findings: &mut Findings) {
    let Some((namespace, name)) = service.trim_start_matches(SERVICES).split_once('/') else { return };
    let mut changed_ns = world.timeline.history(service).last().map_or(0, |last| last.at_ns).max(world.quiet_ns);
    let mut endpoints = Vec::new();
    for (key, history) in world.timeline.below(&format!("{SLICES}{namespace}/")) {
        let is_own = |object: &Object| matches!(object, Object::EndpointSlice(slice) if is_slice_of(slice, name));
        let last = history.iter().rfind(|commit| commit.old.iter().chain(&commit.new).any(|it| is_own(it)));
        changed_ns = changed_ns.max(last.map_or(0, |last| last.at_ns));
        if let Some(Object::EndpointSlice(slice)) = world.timeline.at_end(key).filter(|it| is_own(it)) {
            endpoints.extend(&slice.endpoints);
        }
    }
    if changed_ns + CONVERGE_NS >= world.record.ended_ns {
        return;
    }
    let [ready, draining] = [is_ready_endpoint, is_draining_endpoint].map(|counts: fn(&Endpoint) -> bool| {
        endpoints
            .iter()
            .filter(|it| counts(it))
            .flat_map(|it| &it.addresses)
            .map(String::as_str)
            .collect::<BTreeSet<_>>()
    });
    let expected = if ready.is_empty() { draining } else { ready };
    for (node, table) in &world.record.cluster.end.proxies {
        for at in addresses(spec) {
            let backends = table.get(&at.to_string()).into_iter().flatten();
            let found: BTreeSet<&str> = backends.filter_map(|backend| Some(backend.rsplit_once(':')?.0)).collect();
            findings.tested(1);
            if found != expected {
                let text =
                    format!("{service}: node {} redirects {at} to {found:?}, expected {expected:?}", node_name(*node));
                findings.violated(world.record.ended_ns, text);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use crate::cluster::history_builder::ClusterHistoryBuilder;
    use crate::cluster::network::c32_endpoints_converge::{SERVICE_NAME, check};
    use record::Guarantee;

    /// A Service whose Endpoints change at 150 s, and a slice with the address `mirrored` at 160 s.
    fn history(mirrored: &str) -> ClusterHistoryBuilder {
        let mut history = ClusterHistoryBuilder::new();
        let service = r#"{"metadata":{"name":"out","namespace":"default","uid":"uid-out"},"spec":{"clusterIP":"10.96.0.8","ports":[{"port":80}]}}"#;
        history.put("core/services/default/out", service);
        history.at(150);
        let endpoints = r#"{"metadata":{"name":"out","uid":"uid-e"},"subsets":[{"addresses":[{"ip":"192.0.2.1"}],"notReadyAddresses":[{"ip":"192.0.2.9"}],"ports":[{"port":80}]}]}"#;
        history.put("core/endpoints/default/out", endpoints);
        history.at(160);
        let slice = format!(
            r#"{{"metadata":{{"name":"out-1","uid":"uid-s","labels":{{"{SERVICE_NAME}":"out"}}}},"addressType":"IPv4","endpoints":[{{"addresses":["{mirrored}"],"conditions":{{"ready":true}}}}],"ports":[]}}"#
        );
        history.put("discovery.k8s.io/endpointslices/default/out-1", &slice);
        history
    }

    #[test]
    fn endpoints_that_are_mirrored_in_time_pass() {
        history("192.0.2.1").passes(check, Guarantee::C32, 1);
    }

    #[test]
    fn endpoints_that_are_not_mirrored_are_flagged() {
        history("192.0.2.7")
            .flags(check, "its EndpointSlices have {192.0.2.7} as ready, and its Endpoints {192.0.2.1}");
    }

    #[test]
    fn proxies_must_follow_the_slices() {
        let redirected = |to: &str| {
            let mut history = history("192.0.2.1");
            history.record.cluster.end.proxies.insert(0, [("10.96.0.8:80".into(), vec![to.into()])].into());
            history
        };
        redirected("192.0.2.1:80").passes(check, Guarantee::C32, 2);
        redirected("192.0.2.9:80").flags(check, "node n1 redirects 10.96.0.8:80 to");
    }
}
