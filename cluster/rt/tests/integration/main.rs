//! The real backend. The tests of `fs` compare both backends, and are in harness/simulation/simulator.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod disk;
mod folder;
mod runtime;
mod tls;
mod unix;
