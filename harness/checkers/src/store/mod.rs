//! Checks the guarantees of the store.

pub(crate) mod c10_leases_expire;
pub(crate) mod c12_preconditions_hold;
pub(crate) mod c1_strict_serializability;
pub(crate) mod c2_acknowledged_writes_stay;
pub(crate) mod c3_replicas_agree;
pub(crate) mod c4_revisions_count;
pub(crate) mod c5_one_leader_per_term;
pub(crate) mod c6_majorities_progress;
pub(crate) mod c7_watches_miss_nothing;
pub(crate) mod c9_leases_last;
pub(crate) mod elections;
pub(crate) mod identities;
pub(crate) mod leases;
pub(crate) mod order;
pub(crate) mod second_opinion;
pub(crate) mod timeline;
pub(crate) mod transactions;
