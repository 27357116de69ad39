//! The replicated store: write-ahead log, snapshots, MVCC tree, watches, leases, and a client over several members.
//!
//! ```text
//! client ──protocol──▶ server ──command──▶ raft ──committed──▶ state ──┬─▶ mvcc ◀── watch
//!                        ▲                                            └─▶ lease table ──▶ lessor (on the leader)
//!                        └─────────── response, from the origin ◀── Applied
//! ```
//!
//! All decisions are synchronous and pure: [`state`] and its parts, [`watch`], [`lease::Lessor`]. Tasks, sockets, disks
//! and clocks are in the code around them: the server and the [`client`].

mod bad_sector;
pub mod client;
pub mod command;
pub mod data_dir;
mod divergence;
mod encoding;
pub mod format;
mod interface;
pub mod lease;
pub mod mvcc;
pub mod protocol;
mod refusal;
pub mod restore;
pub mod roster;
#[cfg(test)]
mod script;
pub mod server;
pub mod snapshot_file;
pub mod state;
pub mod txn;
pub mod types;
pub mod wal;
pub mod watch;

pub use client::{Client, ClientConfig, ResumingWatch, Watcher};
pub use format::Format;
pub use interface::Store;
pub use types::*;
