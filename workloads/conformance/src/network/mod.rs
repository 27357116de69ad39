//! Services, DNS and pod connectivity, with one module per upstream file.

use crate::behaviour::Test;

mod apiserver;
mod dns;
mod dns_message;
mod endpoints;
mod endpointslice;
mod endpointslicemirroring;
mod hostport;
mod ingress;
mod ingressclass;
mod networking;
mod proxy;
mod reach;
mod service;
mod service_cidrs;
mod service_latency;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[
    apiserver::TESTS,
    dns::TESTS,
    endpoints::TESTS,
    endpointslice::TESTS,
    endpointslicemirroring::TESTS,
    hostport::TESTS,
    ingress::TESTS,
    ingressclass::TESTS,
    networking::TESTS,
    proxy::TESTS,
    service::TESTS,
    service_cidrs::TESTS,
    service_latency::TESTS,
];
