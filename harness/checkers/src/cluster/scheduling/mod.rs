//! Checks the guarantees of the scheduler.

pub(crate) mod c16_one_binding;
pub(crate) mod c17_node_capacity;
pub(crate) mod c18_pods_are_scheduled;
pub(crate) mod c70_placement;
pub(crate) mod constraints;
pub(crate) mod places;
