//! The figures of the status as metrics. Those that etcd or Prometheus' client libraries have keep their names.

use super::{ServerStatus, problems};
use crate::admin::Report;
use crate::metrics::Out;
use rt::time::Timestamp;
use store::roster::Roster;
use store::server::{Health, Local, SyncTimes};

/// Limit for reading `/proc/self/status`, which has two kilobytes.
const MAX_PROC_BYTES: usize = 64 << 10;

/// Returns the metrics in Prometheus' text format.
pub(crate) async fn text(store: &Local, report: Report) -> String {
    let proc_status = rt::fs::read("/proc/self/status", MAX_PROC_BYTES).await.unwrap_or_default();
    let (status, health, mut out) = (ServerStatus::of(store, report), store.health(), Out::default());
    server(&mut out, &status, &health);
    members(&mut out, status.id, &store.roster(), &health);
    upkeep(&mut out, &status.report);
    syncs(&mut out, &health.syncs);
    memory(&mut out, &String::from_utf8_lossy(&proc_status));
    out.finish()
}

fn server(out: &mut Out, status: &ServerStatus, health: &Health) {
    let problems = problems::of_server(status, Timestamp::now()).len();
    let is_full = health.members.get(&status.id).is_some_and(|own| own.disk_full);
    out.gauge("etcd_server_quota_backend_bytes", "The store's quota.", status.quota_bytes);
    out.gauge("etcd_mvcc_db_total_size_in_bytes", "Bytes that count towards the quota.", status.bytes);
    out.gauge("seaworthy_store_format", "The store format in use.", status.store_format);
    out.gauge("seaworthy_store_disk_full", "1 if the disk is full.", u8::from(is_full));
    out.gauge("seaworthy_store_diverged_members", "Members with another state hash.", status.diverged.len());
    out.gauge("seaworthy_server_problems", "Conditions of this server that need attention.", problems);
    let name = "etcd_server_leader_changes_seen_total";
    out.head(name, "counter", "Times that this process has found a new leader.");
    out.line(name, &[], health.leader_changes);
    out.head("seaworthy_cluster_info", "gauge", "The IDs of the cluster and of this member.");
    out.line("seaworthy_cluster_info", &[("cluster_id", &status.cluster_id), ("id", &status.id.to_string())], 1);
}

fn members(out: &mut Out, own: u64, roster: &Roster, health: &Health) {
    out.gauge("etcd_server_is_learner", "1 if this member is a learner.", u8::from(roster.learners().contains(&own)));
    out.gauge("seaworthy_store_voters", "Members that count towards the majority.", roster.voters().len());
    // Members report to each other only once there is a roster.
    if !roster.is_agreed() {
        return;
    }
    let newest = health.members.values().map(|member| member.applied).max().unwrap_or(0);
    let mut each = |name, help, value: &dyn Fn(Option<u64>) -> Option<u64>| {
        out.head(name, "gauge", help);
        for (id, entry) in &roster.members {
            if let Some(value) = value(health.members.get(id).map(|member| member.applied)) {
                out.line(name, &[("id", &id.to_string()), ("name", &entry.address.name)], value);
            }
        }
    };
    each("seaworthy_member_up", "1 if the member has reported in the last seconds.", &|applied| {
        Some(applied.is_some().into())
    });
    each("seaworthy_member_lag_entries", "Entries behind the most advanced member, at the last report.", &|applied| {
        Some(newest - applied?)
    });
}

fn upkeep(out: &mut Out, report: &Report) {
    let name = "seaworthy_certificate_expiration_timestamp_seconds";
    out.head(name, "gauge", "End of the certificate's validity.");
    for (certificate, end) in &report.certificates {
        out.line(name, &[("certificate", certificate)], end);
    }
    let last = report.last_snapshot.clone().unwrap_or_default();
    out.gauge("seaworthy_last_snapshot_timestamp_seconds", "Time of the last snapshot, or 0.", last.unix_seconds);
    out.gauge("seaworthy_last_snapshot_revision", "Revision of the last snapshot.", last.revision);
    out.gauge("seaworthy_last_snapshot_size_bytes", "Size of the last snapshot.", last.bytes);
    out.gauge("seaworthy_unfinished_rotations", "Keys whose rotation has begun.", report.rotations.len());
}

fn syncs(out: &mut Out, syncs: &SyncTimes) {
    let name = "etcd_disk_wal_fsync_duration_seconds";
    out.head(name, "histogram", "Time to write and sync the log.");
    let buckets = syncs.buckets.iter().enumerate().map(|(power, count)| (1 << power, *count));
    out.histogram(name, &[], buckets, syncs.count, syncs.total);
}

fn memory(out: &mut Out, proc_status: &str) {
    for (field, name, help) in [
        ("VmRSS:", "process_resident_memory_bytes", "Memory that the process has in RAM."),
        ("VmSize:", "process_virtual_memory_bytes", "Address space of the process."),
    ] {
        let value = proc_status.lines().find_map(|line| line.strip_prefix(field)?.strip_suffix("kB"));
        if let Some(kibibytes) = value.and_then(|value| value.trim().parse::<u64>().ok()) {
            out.gauge(name, help, kibibytes << 10);
        }
    }
}
