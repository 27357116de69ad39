//! The snapshots that a cluster takes by default, and their limits.

use crate::fixture::{Cluster, Mount};
use crate::host::{set_time, unix_seconds, until};
use rt::time::Timestamp;
use serde_json::json;
use std::fs;

/// Returns the paths of the snapshots in a directory, oldest first.
fn snapshots(c: &Cluster, dir: &str) -> Vec<String> {
    let names = fs::read_dir(c.path(dir)).into_iter().flatten().map(|it| it.unwrap().file_name());
    let mut paths = Vec::from_iter(names.map(|name| format!("{dir}/{}", name.display())));
    paths.retain(|path| path.ends_with(".snapshot"));
    paths.sort();
    paths
}

fn skip_six_hours() {
    set_time(Timestamp { unix_ns: (unix_seconds() + 6 * 3600) * 1_000_000_000 });
}

#[test]
fn a_new_cluster_takes_snapshots_and_prunes_them() {
    let mut c = Cluster::new("default-snapshots");
    c.found(&["s1"], "");
    c.create("s1", "kept", 1);
    let mut taken = Vec::new();
    for _ in 0..10 {
        until("there is a new snapshot", || snapshots(&c, "s1/snapshots").last() != taken.last());
        taken.extend(snapshots(&c, "s1/snapshots").pop());
        skip_six_hours();
    }
    until("there is a new snapshot", || snapshots(&c, "s1/snapshots").last() != taken.last());
    until("eight are left", || snapshots(&c, "s1/snapshots").len() == 8);
    assert_eq!(snapshots(&c, "s1/snapshots")[..7], taken[3..]);
    assert!(c.ok("status --data-dir s1").contains("/s1/snapshots/"));

    // The only server loses its store.
    c.kill("s1");
    fs::remove_dir_all(c.path("s1/store")).unwrap();
    c.ok(&format!("snapshot restore {} --token-file s1/server-token --data-dir s2", taken[9]));
    c.server("s2", &["s2"], "");
    c.ready("s2");
    assert_eq!(c.names("s2", "kept").len(), 1);
}

#[test]
fn snapshots_stay_with_keys_that_are_on_another_disk() {
    let mut c = Cluster::new("snapshots-with-keys");
    c.up("u1", "--encryption-key-file vault/keys --disable *");
    until("there is a snapshot", || snapshots(&c, "vault/keys.snapshots").len() == 1);
    // The server remembers the file.
    c.up("u1", "--disable *");
    skip_six_hours();
    until("there is another", || snapshots(&c, "vault/keys.snapshots").len() == 2);
    assert!(!c.path("u1/snapshots").exists());
}

#[test]
fn a_data_directory_that_was_moved_is_not_created_again_for_a_snapshot() {
    let mut c = Cluster::new("snapshots-moved");
    c.up("u1", "");
    c.logged("u1", "saved and verified a snapshot");
    fs::rename(c.path("u1"), c.path("moved")).unwrap();
    skip_six_hours();
    crate::host::block_on(async { rt::time::sleep(std::time::Duration::from_secs(5)).await });
    assert!(!c.path("u1/snapshots").exists());
}

#[test]
fn a_cluster_without_any_snapshot_needs_attention() {
    let mut c = Cluster::new("no-snapshots");
    c.found(&["s1"], "--snapshot-dir none");
    let status = c.run("status --data-dir s1");
    assert!(status.code == 1 && status.stdout.contains("s1: the cluster has no snapshot; run "), "{status:?}");
    c.ok("snapshot save by-hand --data-dir s1");
    c.ok("status --data-dir s1");
    skip_six_hours();
    c.create("s1", "later", 50);
    assert!(!c.path("s1/snapshots").exists() && !c.path("none").exists());
}

#[test]
#[ignore = "needs root"]
fn a_small_disk_keeps_fewer_snapshots_and_never_loses_the_last() {
    let mut c = Cluster::new("snapshots-small-disk");
    let _disk = Mount::new(&["-t", "tmpfs", "-o", "size=3m", "none"], c.path("disk"));
    c.found(&["s1"], "--snapshot-dir disk --snapshot-interval 1s --snapshot-retention 100");
    until("many were taken", || c.log("s1").matches("saved and verified").count() > 20);
    c.stop("s1");
    let before = snapshots(&c, "disk");
    let used: u64 = before.iter().map(|file| fs::metadata(c.path(file)).unwrap().len()).sum();
    assert!(before.len() > 2 && used <= (3 << 20) * 85 / 100, "{used} bytes in {before:?}");

    c.server("s1", &["s1"], "--snapshot-dir none");
    c.ready("s1");
    let path = "/api/v1/namespaces/default/configmaps";
    let map = json!({"metadata": {"generateName": "m-"}, "data": {"a": "x".repeat(950_000)}}).to_string();
    (0..3).for_each(|_| assert_eq!(c.request("s1", "POST", path, &map).0, 201));
    c.server("s1", &["s1"], "--snapshot-dir disk --snapshot-interval 1s --snapshot-retention 2");
    until("status reports it", || c.run("status --data-dir s1").stdout.contains("disk has no room for another 3 MiB"));
    assert_eq!(snapshots(&c, "disk"), before);
    c.kill("s1");
}

#[test]
fn a_snapshot_directory_that_has_vanished_is_reported_and_not_created_again() {
    let mut c = Cluster::new("snapshots-vanished");
    c.found(&["s1"], "--snapshot-dir disk/snapshots");
    until("the directory is remembered", || c.path("s1/snapshot-dir").exists());
    fs::rename(c.path("disk"), c.path("unmounted")).unwrap();
    fs::create_dir_all(c.path("disk/snapshots")).unwrap();
    c.server("s1", &["s1"], "--snapshot-dir ./disk/snapshots/");
    c.logged("s1", "had snapshots, and is gone");
    assert_eq!(snapshots(&c, "disk/snapshots"), [""; 0]);
    fs::remove_file(c.path("s1/snapshot-dir")).unwrap();
    c.restart("s1");
    until("there is a new snapshot", || snapshots(&c, "disk/snapshots").len() == 1);
}

#[test]
fn a_deleted_snapshot_is_replaced_within_a_minute() {
    let mut c = Cluster::new("snapshots-deleted");
    c.up("u1", "--disable *");
    c.logged("u1", "saved and verified a snapshot");
    fs::remove_dir_all(c.path("u1/snapshots")).unwrap();
    crate::host::block_on(async { rt::time::sleep(std::time::Duration::from_secs(60)).await });
    c.logged("u1", "is gone, so another snapshot is due");
    until("there is a new snapshot", || snapshots(&c, "u1/snapshots").len() == 1);
}
