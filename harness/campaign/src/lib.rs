//! Runs campaigns: the cases of a [`Suite`], each in a worker process, with one report at the end.
//!
//! ```text
//! Suite::cases ─▶ this shard's ─▶ Suite::job ─▶ worker: Job::run ─▶ Suite::add ─▶ Suite::shrink
//!                                                                                      │
//!        shard.json of each machine ─▶ Shards::merge ─▶ Results::report ◀──────────────┘
//!                                                             └─▶ index.html, summary.md, junit.xml, report.json
//! ```
//!
//! A command has [`Flags`], and makes these calls:
//!
//! ```text
//! flags.check_out()?;
//! let mut runner = Runner::start(&flags, BUILD, SUITE)?;
//! runner.run(&mut suite)?;
//! runner.finish(settings, &suite.results)
//! ```
//!
//! Its program calls [`serve`] for each type of [`Job`] at the start of `main`. Work that is not a case, such as a run
//! without faults or an attempt to shrink, uses [`Workers`] directly.

pub mod cargo;
mod directory;
mod exit;
mod interrupt;
mod merge;
mod pool;
mod progress;
mod report;
mod runner;
mod shard;
mod suite;
#[cfg(test)]
mod tests;
pub mod trial;
mod worker;

pub use directory::{
    EARLIER, REPORT, create_directory, move_aside, move_aside_quietly, move_to_earlier, remove_file, retire_report,
    warn, write_file,
};
pub use exit::{Exit, Interrupted, usage};
pub use interrupt::is_interrupted;
pub use merge::Shards;
pub use pool::{Workers, jobs};
pub use progress::Progress;
pub use report::{Campaign, Output, Report, failing_cases};
pub use runner::{Flags, Runner, Totals};
pub use shard::{Settings, Shard};
pub use suite::{Results, Suite, Verdict};
pub use worker::{Job, Outcome, call, process_cpu, serve};
