//! The transaction of a write: its preconditions, its fence, its charges to quotas, and its commit.

pub mod batches;
pub mod expiry;
pub mod fence;
pub mod pending;
pub mod quota;
