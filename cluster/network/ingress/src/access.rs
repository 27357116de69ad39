//! Records requests in metrics and in the access log.

use crate::proxy::Origin;
use client::cache::Id;
use http::StatusCode;
use http::header::HOST;
use http::request::Parts;
use rt::fs;
use std::io;
use std::time::Duration;
use telemetry::{Attempts, DEFAULT_BUCKETS, Metric, Registry};
use tokio::sync::mpsc;

const REQUESTS: Metric<3> = Metric::counter(
    "seaworthy_ingress_requests_total",
    &["namespace", "ingress", "code"],
    "Requests to Ingresses, by the class of their status.",
);
const DURATION: Metric<0> = Metric::histogram(
    "seaworthy_ingress_response_duration_seconds",
    &[],
    DEFAULT_BUCKETS,
    "Time until the response to a request begins.",
);
const DROPPED: Metric<0> =
    Metric::counter("seaworthy_ingress_access_log_dropped_total", &[], "Requests that the access log lacks.");

/// Number of lines that may wait for the disk: about a second of a busy node.
const MAX_WAITING_LINES: usize = 8192;
/// Length at which the host and the path of a line are cut, which bounds the memory of waiting lines.
const MAX_FIELD_BYTES: usize = 1024;
/// Size at which the log becomes `FILE.1`, and replaces the one before.
const MAX_LOG_BYTES: u64 = 100 << 20;
/// The paths and addresses of users are private.
const LOG_MODE: u32 = 0o600;

pub(crate) struct Access {
    metrics: Registry,
    lines: Option<mpsc::Sender<String>>,
}

impl Access {
    /// Also returns the future that writes the log, if there is one. It never completes.
    pub(crate) fn new(metrics: &Registry, log: Option<String>) -> (Self, impl Future<Output = ()> + use<>) {
        let (lines, waiting) = mpsc::channel(MAX_WAITING_LINES);
        let access = Self { metrics: metrics.clone(), lines: log.is_some().then_some(lines) };
        let metrics = metrics.clone();
        let writing = async move {
            if let Some(path) = log {
                write_log(&path, waiting, &metrics).await;
            }
            std::future::pending().await
        };
        (access, writing)
    }

    /// Records a request whose response has begun. Its query is left out, because it often holds secrets.
    pub(crate) fn record(
        &self,
        origin: Origin,
        head: &Parts,
        ingress: Option<&Id>,
        status: StatusCode,
        took: Duration,
    ) {
        let (namespace, name) = ingress.map_or(("", ""), |(namespace, name)| (namespace, name));
        self.metrics.add(REQUESTS, [namespace, name, &format!("{}xx", status.as_u16() / 100)], 1);
        self.metrics.observe(DURATION, [], took);
        let Some(lines) = &self.lines else { return };
        let host = head.uri.host().or_else(|| head.headers.get(HOST)?.to_str().ok()).unwrap_or_default();
        let [host, path, method] =
            [host, head.uri.path(), head.method.as_str()].map(|it| &it[..it.floor_char_boundary(MAX_FIELD_BYTES)]);
        let line = serde_json::json!({
            "time": client::clock::wall().to_string(), "client": origin.client.to_string(), "method": method,
            "host": host, "path": path, "status": status.as_u16(), "seconds": took.as_secs_f64(),
            "namespace": namespace, "ingress": name,
        });
        self.metrics.add(DROPPED, [], lines.try_send(format!("{line}\n")).is_err().into());
    }
}

async fn write_log(path: &str, mut waiting: mpsc::Receiver<String>, metrics: &Registry) {
    let attempts = Attempts::new(format!("write the access log {path}")).with_patience(Duration::ZERO);
    let mut lines = Vec::new();
    while waiting.recv_many(&mut lines, MAX_WAITING_LINES).await > 0 {
        let written = append(path, lines.concat()).await;
        attempts.record(&written);
        if written.is_err() {
            metrics.add(DROPPED, [], lines.len() as u32);
        }
        lines.clear();
    }
}

async fn append(path: &str, text: String) -> io::Result<()> {
    if fs::metadata(path).await.is_ok_and(|file| file.length >= MAX_LOG_BYTES) {
        fs::rename(path, &format!("{path}.1")).await?;
    }
    fs::append(path, text, LOG_MODE).await
}
