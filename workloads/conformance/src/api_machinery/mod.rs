//! Tests of the API machinery, with one module per upstream file.

use crate::behaviour::Test;

mod aggregated_discovery;
mod aggregator;
mod chunking;
mod crd_conversion_webhook;
mod crd_publish_openapi;
mod crd_selectable_fields;
mod crd_watch;
mod custom_resource_definition;
mod definition;
mod discovery;
mod field_validation;
mod flowcontrol;
mod garbage_collector;
mod mutatingadmissionpolicy;
mod namespace;
mod resource_quota;
mod server_version;
mod storage_version_migration;
mod table_conversion;
mod validatingadmissionpolicy;
mod watch;
mod webhook;

/// The test tables of all submodules.
pub(crate) const TESTS: &[&[(&str, Test)]] = &[
    aggregated_discovery::TESTS,
    aggregator::TESTS,
    chunking::TESTS,
    crd_conversion_webhook::TESTS,
    crd_publish_openapi::TESTS,
    crd_selectable_fields::TESTS,
    crd_watch::TESTS,
    custom_resource_definition::TESTS,
    discovery::TESTS,
    field_validation::TESTS,
    flowcontrol::TESTS,
    garbage_collector::TESTS,
    mutatingadmissionpolicy::TESTS,
    namespace::TESTS,
    resource_quota::TESTS,
    server_version::TESTS,
    storage_version_migration::TESTS,
    table_conversion::TESTS,
    validatingadmissionpolicy::TESTS,
    watch::TESTS,
    webhook::configurations::TESTS,
    webhook::mutating::TESTS,
    webhook::validating::TESTS,
];
