//! The audit log, with the policy and the events of `audit.k8s.io/v1`.
//!
//! ```text
//! request ──policy──▶ Trail ──an event for each stage──▶ queue ──▶ standard output, or file ──▶ backups
//! ```
//!
//! `server::recorder` fills the trail while a request is handled.
//!
//! **Invariant:** the same policy and requests give the same events as in Kubernetes
//! (`events_are_those_of_kubernetes`).

mod backups;
pub mod event;
mod file;
mod log;
pub mod policy;
mod trail;

pub use log::{AuditCounts, AuditLog};
pub use policy::AuditPolicy;
pub use trail::Trail;

use std::time::Duration;

/// Configuration of an audit log.
#[derive(Clone, Debug)]
pub struct AuditConfig {
    pub policy: AuditPolicy,
    /// `None` for standard output.
    pub file: Option<AuditFile>,
    pub format: AuditFormat,
    pub mode: AuditMode,
}

/// The file of an audit log, and its rotation.
#[derive(Clone, Debug)]
pub struct AuditFile {
    /// Absolute path. Missing directories are created.
    pub path: String,
    /// Size at which the file is renamed to a backup.
    pub max_bytes: u64,
    /// Number of backups to keep; `None` keeps all.
    pub max_backups: Option<usize>,
    /// Age at which backups are removed; `None` keeps all.
    pub max_age: Option<Duration>,
    /// Compresses backups with gzip.
    pub compress: bool,
}

/// The format of an event's line.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditFormat {
    /// An `Event` of `audit.k8s.io/v1`.
    #[default]
    Json,
    /// Upstream's text of `key="value"` pairs, without objects and annotations.
    Legacy,
}

/// The extent to which requests depend on the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum AuditMode {
    /// Requests never wait.
    Batch,
    /// Requests wait until their events are written, and proceed if that fails.
    #[default]
    Blocking,
    /// Like `Blocking`, but a request is refused if its event of the stage `RequestReceived` cannot be written.
    BlockingStrict,
}
