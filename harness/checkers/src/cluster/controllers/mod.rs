//! Checks the guarantees of controllers in general.

pub(crate) mod c11_deposed_leaders_are_refused;
pub(crate) mod c11b_one_believed_leader;
pub(crate) mod c131_outcomes;
pub(crate) mod c29_living_owners;
pub(crate) mod c30_orphans_are_collected;
pub(crate) mod c40_requests_settle;
pub(crate) mod c42_bounded_creations;
pub(crate) mod c49_deletions_end;
pub(crate) mod c66_overlooked_work;
pub(crate) mod c76_derived_objects;
pub(crate) mod c8_caches_converge;
