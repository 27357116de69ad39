//! The scheduler: finds a node for every pod without one, or reports why there is none.
//!
//! ```text
//! informers ──▶ Scheduler: cache ◀──assume── schedule_one ◀──pop── queue ◀──events that may help
//!                       │                    │ Bind, Fail                     ▲
//!                       └───────view─────────┘──▶ perform ──▶ API servers ────┘
//! ```
//!
//! | module | content |
//! |---|---|
//! | [`scheduler`] | state and decisions of the scheduler; no effects |
//! | [`profile`], [`config`] | settings, and the KubeSchedulerConfiguration file from which they are read |
//! | [`queue`] | waiting pods: active, backoff, unschedulable, gated, in flight |
//! | [`events`] | events in the cluster, and the parked pods that each may help |
//! | [`cache`] | nodes, the pods on them, assumed pods |
//! | [`filter`], [`score`] | the nodes on which a pod may run, and the best of them |
//! | [`preemption`] | the pods that have to be evicted for another |
//! | [`schedule`] | one cycle, a pure function |
//! | [`writes`] | the writes about a pod |
//! | [`mod@run`] | leader election, informers, jobs |
//!
//! Behaviour follows kube-scheduler 1.35 with its default plugins and weights. Deliberate differences:
//! - A pod stays in flight until the decision about it is written, so that nothing is decided twice.
//! - A binding of unknown outcome is repeated until the outcome is certain, instead of choosing another node.
//! - For a claim that waits for its first pod, the scheduler chooses only the node. The controller chooses the volume.
//! - Pods in backoff are not popped early when the active queue is empty.
//! - If there are no nodes, pods are parked until one is added, instead of being tried again after a backoff.

mod advice;
pub mod amounts;
pub mod cache;
mod claims;
pub mod config;
pub mod domains;
pub mod events;
pub mod filter;
pub mod message;
pub mod metrics;
pub mod node;
pub mod nominated;
mod perform;
pub mod plugin;
pub mod pod;
pub mod preemption;
pub mod profile;
pub mod queue;
pub mod run;
pub mod schedule;
pub mod scheduler;
pub mod score;
#[cfg(test)]
mod testing;
pub mod writes;

pub use profile::Profiles;
pub use run::{SchedulerConfig, SchedulerHandle, SchedulerView, run};
