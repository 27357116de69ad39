//! Requests that read: objects, lists, watches, discovery, OpenAPI, health and resource usage.

mod digest;
pub mod discovery;
mod foreign_discovery;
pub mod health;
pub mod list;
mod metrics;
pub mod openapi;
pub mod openid;
pub mod usage;
pub mod watch;
