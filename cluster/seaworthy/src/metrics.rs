//! A server's metrics for Prometheus, under the names that they have in Kubernetes and etcd.

use apiserver::{AuditCounts, BUCKETS_MS, Durations, LevelView, RequestKind};
use std::collections::BTreeMap;
use std::fmt::{Display, Write};
use std::time::Duration;

/// The values of all metrics.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct Facts {
    /// Number of answered requests, by kind and code.
    pub(crate) requests: BTreeMap<(RequestKind, u16), u64>,
    pub(crate) durations: BTreeMap<RequestKind, Durations>,
    pub(crate) audit: AuditCounts,
    /// Number of open watches.
    pub(crate) watches: u64,
    /// Number of events sent to watches.
    pub(crate) watch_events: u64,
    /// Number of open connections.
    pub(crate) connections: u64,
    /// Executing and waiting requests of each priority level.
    pub(crate) levels: BTreeMap<&'static str, LevelView>,
    /// `(has leader, is leader)` for the store's member.
    pub(crate) leader: (bool, bool),
    /// Number of entries that the member knows to be committed, and of those that it has applied.
    pub(crate) proposals: (u64, u64),
    /// Number of keys, and of bytes of keys and values.
    pub(crate) keys: (u64, u64),
    /// The store's revision, and the last one that was compacted.
    pub(crate) revisions: (i64, i64),
    /// Number of waiting keys, by queue.
    pub(crate) queues: BTreeMap<String, u64>,
}

/// Media type of the result of [`text`].
pub(crate) const CONTENT_TYPE: &str = "text/plain; version=0.0.4; charset=utf-8";

/// Formats the metrics in Prometheus' text format.
pub(crate) fn text(facts: &Facts) -> String {
    let mut out = Out::default();
    out.requests(facts);
    out.audit(&facts.audit);
    let single: [(&str, &str, &str, u64); 11] = [
        ("apiserver_longrunning_requests", "gauge", "Open watches.", facts.watches),
        ("apiserver_watch_events_total", "counter", "Events sent to watches.", facts.watch_events),
        ("apiserver_open_connections", "gauge", "Open client connections.", facts.connections),
        ("etcd_server_has_leader", "gauge", "Whether a leader is known.", facts.leader.0.into()),
        ("etcd_server_is_leader", "gauge", "Whether this member is the leader.", facts.leader.1.into()),
        ("etcd_server_proposals_committed_total", "gauge", "Entries known to be committed.", facts.proposals.0),
        ("etcd_server_proposals_applied_total", "gauge", "Entries applied.", facts.proposals.1),
        ("etcd_debugging_mvcc_keys_total", "gauge", "Keys in the store.", facts.keys.0),
        ("etcd_mvcc_db_total_size_in_use_in_bytes", "gauge", "Bytes of keys and values, with history.", facts.keys.1),
        ("etcd_debugging_mvcc_current_revision", "gauge", "The store's revision.", unsigned(facts.revisions.0)),
        ("etcd_debugging_mvcc_compact_revision", "gauge", "Last compacted revision.", unsigned(facts.revisions.1)),
    ];
    for (name, kind, help, value) in single {
        out.head(name, kind, help);
        out.line(name, &[], value);
    }
    let mut of_levels = |name: &str, kind, help, value: fn(&LevelView) -> u64| {
        let name = format!("apiserver_flowcontrol_{name}");
        out.head(&name, kind, help);
        facts.levels.iter().for_each(|(level, view)| out.line(&name, &[("priority_level", level)], value(view)));
    };
    of_levels("nominal_limit_seats", "gauge", "Maximum number of concurrent requests.", |level| level.seats as u64);
    of_levels("current_executing_requests", "gauge", "Requests being executed.", |level| level.executing as u64);
    of_levels("current_inqueue_requests", "gauge", "Requests waiting in queues.", |level| level.waiting as u64);
    of_levels("rejected_requests_total", "counter", "Requests rejected because the queues were full.", |level| {
        level.refused
    });
    out.head("workqueue_depth", "gauge", "Keys waiting in the queue, by controller; only the leader has any.");
    for (name, depth) in &facts.queues {
        out.line("workqueue_depth", &[("name", name)], *depth);
    }
    out.finish()
}

fn unsigned(revision: i64) -> u64 {
    u64::try_from(revision).unwrap_or(0)
}

/// A writer of Prometheus' text format.
#[derive(Default)]
pub(crate) struct Out(String);

impl Out {
    pub(crate) fn finish(self) -> String {
        self.0
    }

    pub(crate) fn gauge(&mut self, name: &str, help: &str, value: impl Display) {
        self.head(name, "gauge", help);
        self.line(name, &[], value);
    }

    pub(crate) fn head(&mut self, name: &str, kind: &str, help: &str) {
        // Writing to a string does not fail.
        let _ = write!(self.0, "# HELP {name} {help}\n# TYPE {name} {kind}\n");
    }

    fn audit(&mut self, counts: &AuditCounts) {
        for (name, help, labels, value) in [
            ("event", "Audit events generated.", &[][..], counts.events),
            ("error", "Audit events lost.", &[("plugin", "log")], counts.errors),
            ("requests_rejected", "Requests refused because their audit event was lost.", &[], counts.rejected),
        ] {
            let name = format!("apiserver_audit_{name}_total");
            self.head(&name, "counter", help);
            self.line(&name, labels, value);
        }
        self.head("apiserver_audit_level_total", "counter", "Requests by audit level.");
        for (level, count) in &counts.levels {
            self.line("apiserver_audit_level_total", &[("level", &format!("{level:?}"))], count);
        }
    }

    fn requests(&mut self, facts: &Facts) {
        self.head("apiserver_request_total", "counter", "Completed requests.");
        for ((kind, code), count) in &facts.requests {
            let (verb, code) = (verb(kind), code.to_string());
            let labels = labels(kind, &verb).into_iter().chain([("code", &*code)]).collect::<Vec<_>>();
            self.line("apiserver_request_total", &labels, *count);
        }
        let name = "apiserver_request_duration_seconds";
        self.head(name, "histogram", "Response latency of all requests except long-running ones.");
        for (kind, durations) in &facts.durations {
            let verb = verb(kind);
            let buckets = BUCKETS_MS.into_iter().zip(durations.buckets);
            self.histogram(name, &labels(kind, &verb), buckets, durations.count, durations.sum);
        }
    }

    /// Writes a histogram of durations. Each bucket is its end in milliseconds and a count without the earlier buckets.
    pub(crate) fn histogram(
        &mut self,
        name: &str,
        labels: &[(&str, &str)],
        buckets: impl Iterator<Item = (u64, u64)>,
        count: u64,
        sum: Duration,
    ) {
        let (bucket, mut within) = (format!("{name}_bucket"), 0);
        for (end_ms, count) in buckets {
            within += count;
            self.line(&bucket, &[labels, &[("le", &(end_ms as f64 / 1_000.0).to_string())]].concat(), within);
        }
        self.line(&bucket, &[labels, &[("le", "+Inf")]].concat(), count);
        self.line(&format!("{name}_sum"), labels, sum.as_secs_f64());
        self.line(&format!("{name}_count"), labels, count);
    }

    pub(crate) fn line(&mut self, name: &str, labels: &[(&str, &str)], value: impl Display) {
        let shown: Vec<String> = labels.iter().map(|(name, value)| format!("{name}=\"{}\"", escaped(value))).collect();
        let labels = if shown.is_empty() { String::new() } else { format!("{{{}}}", shown.join(",")) };
        let _ = writeln!(self.0, "{name}{labels} {value}");
    }
}

/// Returns the verb as Kubernetes labels it: like an HTTP method.
fn verb(kind: &RequestKind) -> String {
    match kind.verb {
        "create" => "POST".to_owned(),
        "update" => "PUT".to_owned(),
        other => other.to_uppercase(),
    }
}

fn labels<'a>(kind: &'a RequestKind, verb: &'a str) -> [(&'a str, &'a str); 8] {
    [
        ("verb", verb),
        ("dry_run", if kind.dry_run { "All" } else { "" }),
        ("group", &kind.group),
        ("version", &kind.version),
        ("resource", &kind.resource),
        ("subresource", kind.subresource),
        ("scope", kind.scope),
        ("component", "apiserver"),
    ]
}

fn escaped(value: &str) -> String {
    value.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n")
}

#[cfg(test)]
mod tests {
    use super::*;
    use expect_test::expect;

    #[test]
    fn facts_have_the_names_that_dashboards_know() {
        let pods = RequestKind {
            verb: "update",
            version: "v1".into(),
            resource: "pods".into(),
            scope: "resource",
            ..Default::default()
        };
        let mut durations = Durations::default();
        [50_500, 500_000].into_iter().for_each(|ms| durations.add(Duration::from_millis(ms)));
        let facts = Facts {
            requests: BTreeMap::from([((pods.clone(), 200), 7)]),
            durations: BTreeMap::from([(pods, durations)]),
            leader: (true, false),
            levels: BTreeMap::from([("system", LevelView { seats: 5, executing: 4, waiting: 3, refused: 2 })]),
            queues: BTreeMap::from([("a\"b".to_owned(), 3)]),
            ..Facts::default()
        };
        let shown: Vec<String> = text(&facts)
            .lines()
            .filter(|line| !line.starts_with('#') && !line.ends_with(" 0"))
            .map(str::to_owned)
            .collect();
        expect![[r#"
            apiserver_request_total{verb="PUT",dry_run="",group="",version="v1",resource="pods",subresource="",scope="resource",component="apiserver",code="200"} 7
            apiserver_request_duration_seconds_bucket{verb="PUT",dry_run="",group="",version="v1",resource="pods",subresource="",scope="resource",component="apiserver",le="60"} 1
            apiserver_request_duration_seconds_bucket{verb="PUT",dry_run="",group="",version="v1",resource="pods",subresource="",scope="resource",component="apiserver",le="+Inf"} 2
            apiserver_request_duration_seconds_sum{verb="PUT",dry_run="",group="",version="v1",resource="pods",subresource="",scope="resource",component="apiserver"} 550.5
            apiserver_request_duration_seconds_count{verb="PUT",dry_run="",group="",version="v1",resource="pods",subresource="",scope="resource",component="apiserver"} 2
            etcd_server_has_leader 1
            apiserver_flowcontrol_nominal_limit_seats{priority_level="system"} 5
            apiserver_flowcontrol_current_executing_requests{priority_level="system"} 4
            apiserver_flowcontrol_current_inqueue_requests{priority_level="system"} 3
            apiserver_flowcontrol_rejected_requests_total{priority_level="system"} 2
            workqueue_depth{name="a\"b"} 3"#]]
        .assert_eq(&shown.join("\n"));
    }
}
