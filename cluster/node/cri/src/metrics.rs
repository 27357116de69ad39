//! Metrics of the calls to the runtime, with the kubelet's names and buckets.

use std::time::Duration;
use telemetry::{DEFAULT_BUCKETS, Metric, Registry, exponential};

const OPERATIONS: Metric<1> =
    Metric::counter("kubelet_runtime_operations_total", &["operation_type"], "Calls to the container runtime.");
const ERRORS: Metric<1> = Metric::counter(
    "kubelet_runtime_operations_errors_total",
    &["operation_type"],
    "Failed calls to the container runtime.",
);
const DURATION: Metric<1> = Metric::histogram(
    "kubelet_runtime_operations_duration_seconds",
    &["operation_type"],
    &exponential::<14>(0.005, 2.5),
    "Duration of calls to the container runtime.",
);
pub(crate) const RELIST_DURATION: Metric<0> =
    Metric::histogram("kubelet_pleg_relist_duration_seconds", &[], DEFAULT_BUCKETS, "Time to list all containers.");
pub(crate) const RELIST_INTERVAL: Metric<0> = Metric::histogram(
    "kubelet_pleg_relist_interval_seconds",
    &[],
    DEFAULT_BUCKETS,
    "Time between listings of all containers.",
);

/// Records a call. The label of the method `RunPodSandbox` is `run_podsandbox`.
pub(crate) fn called(registry: &Registry, method: &str, failed: bool, duration: Duration) {
    let mut operation = String::new();
    for letter in method.replace("PodSandbox", "Podsandbox").chars() {
        if letter.is_ascii_uppercase() && !operation.is_empty() {
            operation.push('_');
        }
        operation.push(letter.to_ascii_lowercase());
    }
    registry.add(OPERATIONS, [&operation], 1);
    registry.add(ERRORS, [&operation], failed.into());
    registry.observe(DURATION, [&operation], duration);
}
