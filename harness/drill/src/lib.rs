//! Drills: an application's manifests run in a simulated cluster, which then loses nodes, is drained, and more.

mod outcome;

pub use outcome::{Answer, Case, Change, Drill, Event, Finding, Outcome, Remedy, Subject, Timeline, Violation};
