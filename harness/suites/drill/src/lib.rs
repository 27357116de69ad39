//! Drills: an application's manifests run in a simulated cluster, which then loses nodes, is drained, and more.
//!
//! ```text
//! input ─▶ Application ─▶ runner ─ each case ─▶ drills ─▶ cluster ─▶ observer, causes ─▶ course
//!          Settings         ▲                                                              │
//!                           └── remedy: patched, on the same seeds ◀── judge ◀─────────────┘
//!                                                                        └─▶ Outcome
//! ```

pub mod application;
mod causes;
mod cluster;
mod course;
mod drills;
pub mod input;
mod judge;
mod observer;
mod outcome;
mod remedy;
pub mod report;
mod runner;
pub mod settings;
mod workload;

pub use outcome::{Answer, Case, Change, Drill, Event, Finding, Outcome, Remedy, Subject, Timeline, Violation};
pub use runner::{DEFAULT_SEEDS, Options, Progress, RunError, run};
