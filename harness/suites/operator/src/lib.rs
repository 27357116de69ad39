//! Trials of a user's own operator, written with kube-rs, against a simulated cluster.
//!
//! An operator is somebody else's program and calls tokio itself. So it runs in simulator B, which has the real tokio
//! with simulated time. The operator's crate links this one and names what to test:
//!
//! ```ignore
//! fn main() -> std::process::ExitCode {
//!     operator::main(operator::Subject {
//!         name: "replicated",
//!         run: |client| Box::pin(replicated::run(client)),
//!         users: include_str!("users.yaml"),
//!     })
//! }
//! ```
//!
//! ```text
//!  host users ── users' script ──▶ host s1: store, API server, controllers ◀── gate ◀── host operator: kube::Client
//!                                                                               ^ strikes
//! ```
//!
//! Operators' bugs are known to show after three kinds of faults (Sun et al., *Automatic Reliability Testing For
//! Cluster Management Controllers*, OSDI 2022): a crash between two writes, a stale view of the cluster, and changes
//! that the operator never sees. Each trial draws a few such strikes from its seed and aims each at a write or a watch
//! event, counted as in undisturbed runs. The trial passes if the cluster ends in the same state as undisturbed,
//! whatever happened to the operator in between. Differences between undisturbed runs are ignored.
//!
//! **Invariant:** the same seed and strikes give the same run, line for line
//! (`a_trial_repeats_and_a_crash_between_two_writes_shows_what_is_half_made` in workloads/replicated).

mod cli;
mod compare;
mod gate;
mod process;
mod report;
mod run;
mod strikes;
mod trials;
mod users;
mod wire;

pub use cli::main;

use rt::task::BoxFuture;

/// An operator's process. It may return, which counts as a crash.
pub type Work = BoxFuture<'static, ()>;

/// The operator under test.
#[derive(Clone, Copy)]
pub struct Subject {
    /// Name for reports.
    pub name: &'static str,
    /// Runs a process of the operator from its start. It has only its memory and the client that it is given, no disk
    /// and no other network. Each crash starts a new one.
    pub run: fn(kube::Client) -> Work,
    /// The users' actions during the trial: YAML, a list of steps. Each has `at`, such as `20s`, counted from when the
    /// cluster is ready, and one of `create` (an object), `patch` (apiVersion, kind and metadata of an object with the
    /// fields to merge into it) and `delete` (apiVersion, kind and metadata of an object).
    pub users: &'static str,
}
