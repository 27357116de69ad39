//! Services, DNS and pod connectivity: a module for each of upstream's files.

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

/// The tables of the modules.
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
