//! The way of a request from its connection to the verb that answers it.

pub mod accept;
pub mod body;
pub mod connection;
pub mod extension;
pub mod fairness;
pub mod handler;
pub mod query;
pub mod request_metrics;
pub mod route;
pub mod server;
pub mod unknown;
mod writes;
