//! Functions for what no general rule can say. The table refers to them by name.

mod certificates;
mod network;
mod others;
mod quotas;
mod storage;
mod workloads;

pub(super) use certificates::keep_decisions;
pub(super) use storage::{class, of_bound};

use super::super::meta::{validate_labels, validate_selector};
use super::checks::CheckFunction;
use super::typed;
use super::walk::Place;
use crate::field::Errors;
use serde_json::Value;

/// A function that completes a value that is present.
pub(super) type Fill = fn(&mut Value);
/// A function that prepares an object for the store. On an update, it gets the old one as well.
pub(super) type Prepare = fn(&mut Value, Option<&Value>);
/// A function that compares a new object with the old one.
pub(super) type Compare = fn(&Value, &Value, &mut Errors);
/// A function that warns users about a value.
pub(super) type Warn = fn(&Place<'_>, &mut Vec<String>);

/// Returns the function of a `fill` rule.
pub(super) fn fill(name: &str) -> Option<Fill> {
    Some(match name {
        "template" => workloads::fill_template,
        "limit" => quotas::fill_limit,
        "claim" => storage::fill_claim,
        _ => return None,
    })
}

/// Returns the function of a `prepare` rule.
pub(super) fn prepare(name: &str) -> Option<Prepare> {
    Some(match name {
        "job" => workloads::prepare_job,
        "daemon-set" => workloads::prepare_daemon_set,
        "certificate" => certificates::prepare,
        _ => return None,
    })
}

/// Returns the function of a `check` rule.
pub(super) fn check(name: &str) -> Option<CheckFunction> {
    Some(match name {
        "selector" => selector,
        "labels" => labels,
        "int-or-percent" => workloads::int_or_percent,
        "at-most-all" => workloads::at_most_all,
        "template" => workloads::template,
        "template-metadata" => workloads::template_metadata,
        "selects-template" => workloads::selects_template,
        "indexed-names" => workloads::indexed_names,
        "domain-path" => workloads::domain_path,
        "exit-codes" => workloads::exit_codes,
        "failure-rule" => workloads::failure_rule,
        "success-rule" => workloads::success_rule,
        "limit" => quotas::limit,
        "quota" => quotas::quota,
        "scopes" => quotas::scopes,
        "access-modes" => storage::access_modes,
        "positive" => storage::positive,
        "not-negative" => storage::not_negative,
        "data-source" => storage::data_source,
        "storage-request" => storage::request,
        "capacity" => storage::capacity,
        "volume-source" => storage::source,
        "node-selector" => storage::node_selector,
        "parameters" => storage::parameters,
        "http-path" => network::http_path,
        "ingress-class" => network::ingress_class,
        "policy-port" => network::policy_port,
        "ip-block" => network::ip_block,
        "families" => network::families,
        "metric-source" => others::metric_source,
        "client-config" => others::client_config,
        "certificate-request" => certificates::request,
        "signer" => certificates::signer,
        "one-decision" => certificates::one_decision,
        "certificate" => certificates::certificate,
        "api-service-name" => others::api_service_name,
        _ => return None,
    })
}

/// Returns the function of a `compare` rule.
pub(super) fn compare(name: &str) -> Option<Compare> {
    Some(match name {
        "job" => workloads::compare_jobs,
        "collisions" => workloads::compare_collisions,
        "scopes" => quotas::compare_scopes,
        "volume" => storage::compare_volumes,
        "claim" => storage::compare_claims,
        "drivers" => storage::compare_drivers,
        "cidrs" => network::compare_cidrs,
        "certificate" => certificates::compare,
        _ => return None,
    })
}

/// Returns the function of a `warn` rule.
pub(super) fn warn(name: &str) -> Option<Warn> {
    Some(match name {
        "template" => workloads::warn_template,
        "pod-name" => workloads::warn_name,
        "storage" => storage::warn_storage,
        "old-class" => storage::warn_class,
        "ingress-class" => network::warn_class,
        _ => return None,
    })
}

fn selector(place: &Place<'_>, errors: &mut Errors) {
    if let Some(selector) = typed(place.value) {
        validate_selector(&selector, &place.path(), errors);
    }
}

fn labels(place: &Place<'_>, errors: &mut Errors) {
    if let Some(labels) = typed(place.value) {
        validate_labels(&labels, &place.path(), errors);
    }
}
