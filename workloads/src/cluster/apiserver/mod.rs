//! Users who exercise the API server.

pub(crate) mod admission_rules;
pub(crate) mod aggregated_apis;
pub(crate) mod changing_rights;
pub(crate) mod competing_appliers;
pub(crate) mod competing_scalers;
pub(crate) mod conditional_writes;
pub(crate) mod custom_kinds;
pub(crate) mod deposed_leaders;
pub(crate) mod paged_lists;
pub(crate) mod quotas;
pub(crate) mod tokens;
mod upgraded_operator;
pub(crate) mod watchers;
pub(crate) mod webhook_server;
pub(crate) mod webhooks;
