//! Exports the status as metrics. Those that also exist in etcd or Prometheus' client libraries have the same names.

use super::{ServerStatus, Usage, problems};
use crate::server::admin::Report;
use roles::StoreHandle;
use rt::time::Timestamp;
use store::roster::Roster;
use store::server::{Health, MemberView, SyncTimes};
use telemetry::{Histogram, Kind, Text, exponential};

/// Adds the metrics to the response to a scrape.
pub(crate) async fn write(out: &mut Text, store: &StoreHandle, report: Report) {
    let status = ServerStatus::of(store, report);
    server(out, &status);
    upkeep(out, &status.report);
    usage(out, &Usage::of(store.latest()).await);
    store.write_metrics(out);
    match store {
        StoreHandle::Embedded(local) => {
            let health = local.health();
            member(out, &local.view());
            space_and_alarms(out, &status, &health);
            members(out, status.id, &local.roster(), &health);
            syncs(out, &health.syncs);
        }
        // An external etcd exports the metrics named `etcd_` itself.
        StoreHandle::Etcd(_) => {
            out.gauge("seaworthy_etcd_connected", "1 if this server follows etcd.", u8::from(store.is_connected()));
            out.gauge("seaworthy_etcd_revision", "The revision that this server has reached.", status.revision);
            out.gauge("apiserver_storage_size_bytes", "Size of etcd's database file.", status.bytes);
        }
    }
}

fn member(out: &mut Text, view: &MemberView) {
    let has_leader = view.leader != 0;
    out.gauge("etcd_server_has_leader", "1 if a leader is known.", u8::from(has_leader));
    out.gauge("etcd_server_is_leader", "1 if this member leads.", u8::from(has_leader && view.leader == view.member));
    out.gauge("etcd_server_proposals_committed_total", "Entries known to be committed.", view.commit);
    out.gauge("etcd_server_proposals_applied_total", "Entries applied.", view.applied);
    out.gauge("etcd_debugging_mvcc_keys_total", "Keys in the store.", view.keys);
    out.gauge("etcd_mvcc_db_total_size_in_use_in_bytes", "Bytes of keys and values, with history.", view.bytes);
    out.gauge("etcd_debugging_mvcc_current_revision", "The store's revision.", view.revision);
    out.gauge("etcd_debugging_mvcc_compact_revision", "Last compacted revision.", view.compacted_revision.max(0));
}

fn server(out: &mut Text, status: &ServerStatus) {
    let problems = problems::of_server(status, Timestamp::now()).len() + problems::failures(status).count();
    out.gauge("seaworthy_store_format", "The store format in use.", status.store_format);
    out.gauge("seaworthy_server_problems", "Conditions of this server that need attention.", problems);
    let mut family = out.family("seaworthy_cluster_info", Kind::Gauge, "The IDs of the cluster and of this member.");
    family.sample(&[("cluster_id", &status.cluster_id), ("id", &status.id.to_string())], 1);
}

fn space_and_alarms(out: &mut Text, status: &ServerStatus, health: &Health) {
    out.gauge("etcd_server_quota_backend_bytes", "The store's quota.", status.quota_bytes);
    out.gauge("etcd_mvcc_db_total_size_in_bytes", "Bytes that count towards the quota.", status.bytes);
    out.gauge("seaworthy_store_diverged_members", "Members with another state hash.", status.diverged.len());
    let name = "etcd_server_leader_changes_seen_total";
    out.counter(name, "Times that this process has found a new leader.", health.leader_changes);
}

fn members(out: &mut Text, own: u64, roster: &Roster, health: &Health) {
    out.gauge("etcd_server_is_learner", "1 if this member is a learner.", u8::from(roster.learners().contains(&own)));
    out.gauge("seaworthy_store_voters", "Members that count towards the majority.", roster.voters().len());
    // Members report to each other only once there is a roster.
    if !roster.is_agreed() {
        return;
    }
    let newest = health.members.values().map(|member| member.applied).max().unwrap_or(0);
    let mut each = |name: &str, help: &str, value: &dyn Fn(Option<u64>) -> Option<u64>| {
        let mut family = out.family(name, Kind::Gauge, help);
        for (id, entry) in &roster.members {
            if let Some(value) = value(health.members.get(id).map(|member| member.applied)) {
                family.sample(&[("id", &id.to_string()), ("name", &entry.address.name)], value);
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

fn upkeep(out: &mut Text, report: &Report) {
    let name = "seaworthy_certificate_expiration_timestamp_seconds";
    let mut family = out.family(name, Kind::Gauge, "End of the certificate's validity.");
    for (certificate, end) in &report.certificates {
        family.sample(&[("certificate", certificate)], end);
    }
    let last = report.last_snapshot.clone().unwrap_or_default();
    out.gauge("seaworthy_last_snapshot_timestamp_seconds", "Time of the last snapshot, or 0.", last.unix_seconds);
    out.gauge("seaworthy_last_snapshot_revision", "Revision of the last snapshot.", last.revision);
    out.gauge("seaworthy_last_snapshot_size_bytes", "Size of the last snapshot.", last.bytes);
    out.gauge("seaworthy_unfinished_rotations", "Keys whose rotation has begun.", report.rotations.len());
}

fn usage(out: &mut Text, usage: &Usage) {
    let mut family = out.family("apiserver_storage_objects", Kind::Gauge, "Stored objects.");
    usage.resources.iter().for_each(|it| family.sample(&[("resource", &it.name)], it.objects));
    let mut family = out.family("seaworthy_storage_bytes", Kind::Gauge, "Size of the stored objects, without history.");
    usage.resources.iter().for_each(|it| family.sample(&[("resource", &it.name)], it.bytes));
}

fn syncs(out: &mut Text, syncs: &SyncTimes) {
    let name = "etcd_disk_wal_fsync_duration_seconds";
    let histogram = Histogram { counts: syncs.buckets.to_vec(), count: syncs.count, sum: syncs.total };
    let mut family = out.family(name, Kind::Histogram, "Time to write and sync the log.");
    family.histogram(&[], &exponential::<14>(0.001, 2.0), &histogram);
}
