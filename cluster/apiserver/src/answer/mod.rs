//! Requests that read, and the forms of all responses.

pub mod discovery;
pub mod event;
pub mod facts;
mod foreign_discovery;
pub mod health;
pub mod hub;
pub mod list;
pub mod openapi;
pub mod reply;
pub mod table;
pub mod usage;
pub mod watch;
