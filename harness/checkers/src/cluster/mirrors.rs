//! A part of C32: the Endpoints that users write for a Service without a selector are mirrored to its EndpointSlices.

use super::c32_endpoints_converge::published;
use super::workloads::is_going;
use super::{Object, World};
use crate::findings::Findings;

/// Registry prefixes of Endpoints and Services.
const ENDPOINTS: &str = "/registry/core/endpoints/";
const SERVICES: &str = "/registry/core/services/";

/// Judges the time until the slices have exactly the ready addresses of the Endpoints. It counts from the start of the
/// quiet phase, or from the last change of the Service or its Endpoints if that is later.
pub(crate) fn judge(world: &World<'_>, service: &str, findings: &mut Findings) {
    let key = service.replacen(SERVICES, ENDPOINTS, 1);
    let Some(Object::Endpoints(endpoints)) = world.timeline.at_end(&key) else { return };
    if is_going(&endpoints.metadata) {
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

#[cfg(test)]
mod tests {
    use crate::cluster::c32_endpoints_converge::{SERVICE_NAME, check};
    use crate::cluster::history_builder::ClusterHistoryBuilder;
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
}
