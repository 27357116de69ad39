//! Checks the guarantees of Deployments, StatefulSets, DaemonSets and Jobs.

pub(crate) mod budget_specs;
pub(crate) mod c13_one_pod_per_identity;
pub(crate) mod c19_replicas_settle;
pub(crate) mod c20_daemons;
pub(crate) mod c20_rolling_updates;
pub(crate) mod c21_rollouts_end;
pub(crate) mod c22_jobs_count_once;
pub(crate) mod c23_starts_of_jobs;
pub(crate) mod c24_one_daemon_per_node;
pub(crate) mod c25_disruption_budgets;
pub(crate) mod c37_ordered_starts;
pub(crate) mod c54_autoscalers;
pub(crate) mod c55_workloads_progress;
pub(crate) mod c71_limits_of_jobs;
