//! Users who exercise ownership, deletion and derived objects.

pub(crate) mod assorted_objects;
pub(crate) mod bootstrap_tokens;
pub(crate) mod full_namespaces;
pub(crate) mod meddling;
pub(crate) mod orphans;
pub(crate) mod owned_objects;
