//! Requests that change objects. Each is a decision over a tree, and one transaction.

pub mod binding;
pub mod create;
pub mod delete;
pub mod eviction;
mod managed;
pub mod services;
pub mod token_request;
pub mod update;
