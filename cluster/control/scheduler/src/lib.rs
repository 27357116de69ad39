//! The scheduler: finds a node for every pod without one, or reports why there is none.
//!
//! ```text
//! informers ──▶ Scheduler: cache ◀──assume── schedule_one ◀──pop── queue ◀──events that may help
//!                       │                    │ Bind, Fail                     ▲
//!                       └───────view─────────┘──▶ perform ──▶ API servers ────┘
//! ```
//!
//! A module uses only those that follow it:
//!
//! | module | content |
//! |---|---|
//! | `run`, `metrics`, `perform`, `claims` | leader election, informers, and the jobs that act on decisions |
//! | `scheduler`, `writes` | state and decisions of the scheduler, and the writes about a pod; no effects |
//! | `schedule`, `advice`, `preemption`, `message`, `view` | one cycle, a pure function |
//! | `config` | the KubeSchedulerConfiguration file |
//! | `queue`, `events` | waiting pods, and the events in the cluster that may help them |
//! | `score`, `filter` | the nodes on which a pod may run, and the best of them |
//! | `cache`, `nominated`, `domains`, `node`, `pod` | nodes, the pods on them, assumed pods |
//! | `profile`, `plugin`, `amounts` | settings, the names of rules, and amounts of resources |
//!
//! Behaviour follows kube-scheduler with its default plugins and weights. Deliberate differences:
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
pub mod view;
pub mod writes;

pub use profile::Profiles;
pub use run::{SchedulerConfig, SchedulerHandle, SchedulerView, run};
