//! Trials of any operator, unmodified: it runs as a process, and reaches a fresh cluster through a proxy that injects
//! one fault.
//!
//! ```text
//! worker process, in a network namespace of its own
//!   run: steps ──▶ API server, controllers, hollow nodes ◀── proxy ◀── operator (a process group)
//!    ▲                   │ store              └──────────── webhooks ──────▲
//!    └──── mirror ◀──────┘
//! ```
//!
//! Trials run in real time and have no seed. `operator-checks` compares the states and writes the report.
//!
//! **Invariant:** the operator gets no credentials but those of its trial
//! (`the_operator_gets_only_the_cluster_of_its_trial`), and none of its processes outlives the command
//! (`no_process_is_left_after_an_interrupt_or_a_kill`).

mod calm;
mod cluster;
mod isolation;
mod load;
mod manifests;
mod mirror;
mod process;
mod proxy;
mod run;
mod setup;
mod storage;
mod timeline;
mod trials;

pub use calm::{Calm, serve_jobs};
pub use cluster::Authority;
pub use manifests::Manifests;
pub use process::{Directory, kubeconfig};
pub use setup::{Account, Setup};
