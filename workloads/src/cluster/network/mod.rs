//! Users who exercise Services and NetworkPolicies.

pub(crate) mod changing_services;
pub(crate) mod ingress_rules;
pub(crate) mod names;
pub(crate) mod pod_calls;
pub(crate) mod policies;
pub(crate) mod service_calls;
pub(crate) mod service_settings;
pub(crate) mod site;
pub(crate) mod user_slices;
