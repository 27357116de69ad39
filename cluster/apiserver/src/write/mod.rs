//! Requests that change objects. Each is a decision over a tree, and one transaction.

pub mod attempt;
pub mod batches;
pub mod binding;
pub mod caller;
pub mod create;
pub mod delete;
pub mod eviction;
pub mod expiry;
pub mod fence;
mod managed;
pub mod pending_txn;
pub mod services;
pub mod update;
