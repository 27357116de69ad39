//! The metrics that the agent records while it works, with the kubelet's names and buckets.

use telemetry::{DEFAULT_BUCKETS, Metric};

pub(crate) const POD_START: Metric<0> = Metric::histogram(
    "kubelet_pod_start_duration_seconds",
    &[],
    &[
        0.5, 1.0, 2.0, 3.0, 4.0, 5.0, 6.0, 8.0, 10.0, 20.0, 30.0, 45.0, 60.0, 120.0, 180.0, 240.0, 300.0, 360.0, 480.0,
        600.0, 900.0, 1200.0, 1800.0, 2700.0, 3600.0,
    ],
    "Time from the agent's first sight of a pod until it runs.",
);
pub(crate) const POD_WORKER: Metric<1> = Metric::histogram(
    "kubelet_pod_worker_duration_seconds",
    &["operation_type"],
    DEFAULT_BUCKETS,
    "Duration of one step of a pod, such as a pull or the start of a container.",
);
pub(crate) const CGROUP_MANAGER: Metric<1> = Metric::histogram(
    "kubelet_cgroup_manager_duration_seconds",
    &["operation_type"],
    DEFAULT_BUCKETS,
    "Time to create or update a cgroup, or to destroy it.",
);
pub(crate) const STORAGE_OPERATION: Metric<3> = Metric::histogram(
    "storage_operation_duration_seconds",
    &["operation_name", "status", "volume_plugin"],
    &[0.1, 0.25, 0.5, 1.0, 2.5, 5.0, 10.0, 15.0, 25.0, 50.0, 120.0, 300.0, 600.0],
    "Time to mount or refresh a volume.",
);
pub(crate) const EVICTIONS: Metric<1> = Metric::counter(
    "kubelet_evictions",
    &["eviction_signal"],
    "Pods evicted because the node was short of a resource.",
);
