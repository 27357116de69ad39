//! The simulators, tested through `rt` as product code uses them.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod calls;
mod children;
mod clocks;
mod common;
mod determinism;
mod disk;
mod files;
mod folders;
mod kernel;
mod network;
mod processes;
mod turmoil;
