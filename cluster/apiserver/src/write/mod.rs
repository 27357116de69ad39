//! Requests that change objects. Each is decided on a tree, and committed in one transaction.

pub mod binding;
pub mod create;
pub mod delete;
pub mod eviction;
mod managed;
pub mod services;
pub mod token_request;
pub mod update;
