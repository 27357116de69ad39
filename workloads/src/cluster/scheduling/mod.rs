//! Users who exercise the scheduler.

pub(crate) mod affinities;
pub(crate) mod crowded_nodes;
pub(crate) mod scarce_resources;
