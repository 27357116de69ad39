//! Users who exercise Deployments, StatefulSets, DaemonSets and Jobs.

pub(crate) mod autoscaling;
pub(crate) mod batch_jobs;
pub(crate) mod daemon_sets;
pub(crate) mod evictions;
pub(crate) mod patience;
pub(crate) mod stateful_sets;
pub(crate) mod steady_deployment;
pub(crate) mod stranded;
