//! Metrics of requests and work queues, with client-go's names and buckets.

use http::{Method, StatusCode};
use rt::time::Instant;
use std::time::Duration;
use telemetry::{Metric, Registry, exponential};

// Components share a process here, so a label distinguishes them.
const REQUESTS: Metric<4> = Metric::counter(
    "rest_client_requests_total",
    &["code", "component", "host", "method"],
    "Attempts of API requests other than watches.",
);
const REQUEST_DURATION: Metric<3> = Metric::histogram(
    "rest_client_request_duration_seconds",
    &["component", "host", "verb"],
    &[0.005, 0.025, 0.1, 0.25, 0.5, 1.0, 2.0, 4.0, 8.0, 15.0, 30.0, 60.0],
    "Duration of each attempt of an API request.",
);
const ADDS: Metric<1> =
    Metric::counter("workqueue_adds_total", &["name"], "Queued keys, counted when their reconciliation begins.");
const QUEUE_DURATION: Metric<1> = Metric::histogram(
    "workqueue_queue_duration_seconds",
    &["name"],
    &exponential::<10>(1e-8, 10.0),
    "Time for which a key was due before its reconciliation began.",
);

/// Records an attempt of a request. `code` is `None` if there was no response.
pub(crate) fn attempted(
    registry: &Registry,
    component: &str,
    host: &str,
    method: &Method,
    code: Option<u16>,
    began: Instant,
) {
    let code = code.and_then(|code| StatusCode::from_u16(code).ok());
    registry.add(REQUESTS, [code.as_ref().map_or("<error>", StatusCode::as_str), component, host, method.as_str()], 1);
    registry.observe(REQUEST_DURATION, [component, host, method.as_str()], began.elapsed());
}

/// Records that a controller takes a key from its queue.
pub(crate) fn dequeued(registry: &Registry, controller: &str, waited: Duration) {
    registry.add(ADDS, [controller], 1);
    registry.observe(QUEUE_DURATION, [controller], waited);
}
