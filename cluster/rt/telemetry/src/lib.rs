//! Metrics for Prometheus, and [lasting failures](Failures).
//!
//! ```text
//! events ─▶ Registry ─────────┬─▶ Text ─▶ /metrics
//! state, read at each scrape ─┘
//! ```
//!
//! There is no global registry, because one process can run many components. A component without a metrics endpoint, as
//! in a trial, has a disabled one. No decision depends on a metric.
//!
//! A gauge of something that must be given back is declared with [`Text::held`], and a periodic loop waits in
//! [`Jobs::pause`]. The inspection at the end of each trial reads both.
//!
//! **Invariant:** a metric in a registry has a bounded number of series (`a_metric_has_a_bounded_number_of_series`).

mod failures;
mod histogram;
mod jobs;
pub mod process;
mod registry;
mod text;

pub use failures::{Attempts, Failure, Failures};
pub use histogram::{DEFAULT_BUCKETS, Histogram, exponential};
pub use jobs::Jobs;
pub use registry::{Metric, Registry, Timer};
pub use text::{AtRest, CONTENT_TYPE, Family, Held, HeldFamily, Kind, Text};
