//! The changes in the store, decoded once and distributed to watches.

pub mod certificates;
pub mod event;
pub mod facts;
pub mod hub;
pub mod pacing;
pub mod placement;
