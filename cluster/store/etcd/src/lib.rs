//! An external etcd as the store of API servers.
//!
//! ```text
//! API server ─▶ EtcdStore ── transactions, leases ─────▶ Keyspace ─▶ trait Connection ─┬▶ Remote: gRPC
//!                   ▲                                       │                          └▶ a model, in trials
//!              local tree ◀── session: listing, one watch ──┘
//! ```
//!
//! A session uses one connection to one member. It begins by checking that etcd still has the history which the tree
//! was built from, and any error ends it. A read fetches etcd's revision, and waits until the watch has reached it.
//!
//! **Invariant:** a tree from `Store::tree` has every write that was acknowledged before the call
//! (`reads_are_linearizable_beside_other_users`).
//! **Invariant:** no key is written under a prefix that lacks this cluster's marker (`foreign_keys_are_left_alone`,
//! `a_server_stops_if_its_keys_are_deleted`).
//! **Invariant:** a server stops for lost writes only after a write has confirmed the loss
//! (`a_stale_read_does_not_stop_a_server`).

mod compaction;
mod connection;
mod error;
mod handle;
mod keyspace;
mod mirror;
mod records;
mod registration;
mod remote;
mod session;
mod snapshot;
mod version;

pub use connection::{Connection, Dialer, MemberStatus, OpenWatch, Progress, Update, Watch};
pub use error::Error;
pub use handle::EtcdStore;
pub use mirror::{Config, Mirror, Remember, ServerConfig};
pub use records::Identity;
pub use remote::Remote;
pub use snapshot::{read, restore};
