//! Tests of the node agent with the hollow runtime.
#![expect(clippy::unwrap_used, reason = "a test says what went wrong by failing where it stands")]

mod agent;
mod lifecycle;
mod scene;
mod server;
mod upkeep;
mod volumes;
