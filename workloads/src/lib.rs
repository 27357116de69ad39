//! The workloads of a trial: the clients' requests, generated from a seed.
//!
//! A workload chooses its requests as a pure function ([`store::plan`]), sends them with the product's own client over
//! `rt`, and reports the requests and their outcomes to a [`Recorder`]. It depends neither on the simulator nor on real
//! processes: the same workload runs against both.
//!
//! ```text
//! seed -> plan -> record::Request -> store::client -> record::Outcome -> Recorder -> record
//! ```

pub mod cluster;
pub mod focus_areas;
pub mod random;
mod recorder;
pub mod selection;
pub mod store;

pub use recorder::{Ns, OpenWatch, PendingOperation, RecordedHistory, Recorder, RecorderEvent};
