//! Drills: an application's manifests run in a simulated cluster, which then loses nodes, is drained, and more.
//!
//! ```text
//! input ─▶ Application ─▶ suite ─ each batch ─▶ drills ─▶ cluster ─▶ observer, traffic, causes ─▶ Run
//!          Settings        ▲                                                                      │
//!                          └── remedy: patched, on the same seeds ◀── judge ◀─────────────────────┘
//!                                                                       └─▶ Outcome
//! ```
//!
//! In a [scenario], the same input, observer and judge work on the replicated cluster of a trial.
//!
//! Each module uses only those that follow it in this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `suite`, `scenario` | the entry points: a campaign of drills, and an application in a scenario file |
//! | `report`, `remedy` | what follows the runs |
//! | `jobs` | the work of a worker process |
//! | `drills`, `drain`, `targets`, `branches` | the faults, each from the same state |
//! | `judge` | runs against expectations |
//! | `cluster` | the simulated cluster and its administrator |
//! | `observer`, `causes`, `state`, `traffic`, `course` | measurements and their explanations |
//! | `trials`, `input`, `routes`, `workload`, `hooks`, `three_way` | what is run |
//! | `application`, `settings`, `outcome` | plain data |
//!
//! **Invariant:** there are no import cycles (`the_drills_modules_import_one_way`).

pub mod application;
mod branches;
mod causes;
mod cluster;
mod course;
mod drain;
mod drills;
mod hooks;
pub mod input;
mod jobs;
mod judge;
mod observer;
mod outcome;
mod remedy;
pub mod report;
mod routes;
pub mod scenario;
pub mod settings;
mod state;
pub mod suite;
mod targets;
mod three_way;
mod traffic;
mod trials;
mod workload;

pub use outcome::{
    Answer, Case, Change, Drill, Event, Evidence, Extent, Finding, Known, Outcome, Remedy, Severity, Site, Subject,
    Timeline, Tried, Violation, Weakness,
};
pub use suite::run;
pub use trials::{DEFAULT_SEEDS, Options, RunError, Trial};
