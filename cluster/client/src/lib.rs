//! The counterpart of client-go: a typed client for several API servers, informer caches, a work queue, the driver that
//! runs every controller, and leader election.
//!
//! ```text
//! API servers ──list, watch──▶ informers ──▶ Caches ──▶ queue ──▶ Controller::reconcile ──▶ Plan
//!      ▲                                        ▲ barrier: own writes are definite and seen     │
//!      └──────────────────────── driver: performs the writes, with slow start ◀─────────────────┘
//! ```

pub mod audit;
pub mod backoff;
mod barrier;
mod batching;
mod by_kind;
pub mod cache;
mod changes;
pub mod client;
pub mod clock;
mod codec;
mod containment;
pub mod controller;
pub mod cost;
mod cut_off;
pub mod driver;
mod election;
mod endpoints;
pub mod error;
mod event_cache;
pub mod events;
mod fence;
mod heartbeat;
mod held;
pub mod informer;
mod journal;
mod known;
pub mod kubeconfig;
pub mod leader;
mod metrics;
mod multiplexer;
pub mod options;
pub mod plan;
mod premise;
mod queue;
mod rate;
mod reader;
mod refusals;
mod request;
mod scanner;
mod servers;
mod slices;
mod slots;
mod slow_start;
mod transport;
mod trim;
pub mod watch;
mod watchdog;
mod wire;
pub mod write;

pub use backoff::Backoff;
pub use cache::{By, Caches, Memo};
pub use changes::Change;
pub use client::{Client, ClientConfig, FENCE_HEADER, Token, Written};
pub use clock::Clock;
pub use clock::Now;
pub use containment::{Containment, PANICKED, STUCK};
pub use controller::{Controller, Key, Row, Watch};
pub use driver::{DriverConfig, DriverHandle, DriverView, QueueView, run_controllers};
pub use error::Error;
pub use events::Recorder;
pub use fence::Fence;
pub use http::Method;
pub use informer::{Following, FollowingView, Informers, KindView, SharedInformers, Subscription};
pub use journal::Journals;
pub use leader::{Elector, LeaseConfig, Term};
pub use options::{DeleteOptions, ListOptions, WatchOptions, query};
pub use plan::{Answers, Note, Plan, Waiting};
pub use premise::Premise;
pub use refusals::INVALID_WRITE;
pub use request::{JSON, MERGE_PATCH};
pub use servers::{Learned, Servers};
pub use slices::{ServiceKey, Slices};
pub use telemetry::Attempts;
pub use transport::Answer as Response;
pub use watch::{Lines, WatchStream};
pub use watchdog::{Progress, Stall, Watchdog};
pub use wire::List;
pub use wire::WatchEvent;
pub use write::{Propagation, Verb, Write};
