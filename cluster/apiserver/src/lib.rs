//! The HTTP API: one generic core over the table of resources, on a replicated store.
//!
//! ```text
//! request: connection ─▶ identity ─▶ seat ─┬─ read ──▶ answer: list, table ◀── pinned tree of the store
//!                                          ├─ write ─▶ write: admission, a decision ─▶ one transaction
//!                                          ├─ watch ─▶ answer: watch ◀── hub ◀── changes in the store
//!                                          └─ logs, commands, ports, proxies ─▶ connect ══▶ agents, pods
//!
//! definitions, webhooks, policies, APIServices in the store ─▶ catalog ─▶ routes, admission, discovery
//! ```
//!
//! Servers have no state of their own. Any number of them run at once, each over a member of the store, and a client
//! may use any. The transaction of a write also checks everything that the write depends on: the object's version, its
//! namespace, that an address is free, that the sender is still the leader.
//!
//! The crate `api` defines the kinds and their rules. This crate knows only a few kinds: Services, to which it assigns
//! addresses, and those that admission and eviction check.

mod admission;
mod advertise;
mod aggregation;
mod answer;
mod bootstrap;
mod catalog;
mod config;
mod connect;
mod core;
mod custom_resources;
mod identity;
mod model;
mod request;
mod storage;
mod view;
mod write;

pub use self::core::Core;
pub use answer::reply::Body;
pub use bootstrap::policy::{CERTIFICATES_BACKDATED, reconcile as reconcile_policy};
pub use config::{AdmissionPluginError, AdmissionPlugins, Build, Config, ServiceCidr, ServiceCidrError};
pub use identity::auth::{
    AllowAll, Attributes, Authenticator, Authorizer, ConnectionInfo, Grant, Peer, PeerAuthenticator, User, UserRules,
};
pub use identity::authorizer::ClusterAuthorizer;
pub use identity::credentials::Credentials;
pub use identity::oidc::OidcConfig;
pub use identity::token::TokenConfig;
pub use request::extension::{Extension, ExtensionRequest, ExtensionResponse};
pub use request::fairness::{Flow, Level, LevelView};
pub use request::handler::handle;
pub use request::request_metrics::{BUCKETS_MS, Durations, RequestKind};
pub use request::server::{ApiServer, StartError, background};
pub use storage::keys::object as object_key;
pub use storage::memory::MemoryStore;
pub use storage::store::{BoxFuture, Store};
pub use view::ApiServerView;
