//! A store over its quota, and a server on a full disk.

use crate::fixture::Cluster;
use crate::host::{now, simulated, until};
use serde_json::{Value, json};
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::process::Command;
use std::time::Duration;

const DEFAULT: &str = "/api/v1/namespaces/default";
const APPS: &str = "/apis/apps/v1/namespaces/default";
const POLICY: &str = "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata, users: [admin]}]}";

/// Creates a ConfigMap with this much data through s1.
fn write(cluster: &Cluster, bytes: usize) -> (u16, String) {
    let map = json!({"metadata": {"generateName": "m-", "labels": {"bulk": ""}}, "data": {"a": "x".repeat(bytes)}});
    cluster.request("s1", "POST", &format!("{DEFAULT}/configmaps"), &map.to_string())
}

fn get(cluster: &Cluster, path: &str) -> (u16, String) {
    cluster.request("s1", "GET", path, "")
}

#[test]
fn the_server_with_the_least_memory_sets_the_quota_of_all() {
    let mut cluster = Cluster::new("memory");
    cluster.found(&["s1", "s2", "s3"], "");
    simulated(|host| host.set_memory(512 << 20));
    cluster.restart("s3");
    cluster.logged("s3", "the store's quota is 96 MiB, because the machine allows 512 MiB of memory");
    until("all have its quota", || cluster.run("status --data-dir s1").stdout.matches(" of 96.0 MiB").count() == 3);
    cluster.server("s3", &["s1", "s2", "s3"], "--quota-bytes 1Gi");
    cluster.logged("s3", "add memory, or lower --quota-bytes to 96Mi");
}

#[test]
fn over_the_quota_every_deletion_completes() {
    let mut cluster = Cluster::new("quota");
    cluster.up("s1", "--quota-bytes 6000000");
    cluster.ready("s1");
    for entry in api::yaml::parse(include_bytes!("space.yaml"), 1 << 20).unwrap().0.as_array().unwrap() {
        let path = entry[0].as_str().unwrap();
        until(path, || cluster.request("s1", "POST", path, &entry[1].to_string()).0 == 201);
    }
    until("all pods run", || get(&cluster, "/api/v1/pods").1.matches(r#""phase":"Running""#).count() == 7);
    (0..5).for_each(|_| assert_eq!(write(&cluster, 950_000).0, 201));
    cluster.logged("s1", "80% of its quota");
    until("the store is full", || write(&cluster, 950_000).0 == 500);

    let status = cluster.run("status --data-dir s1").stdout;
    assert!(status.contains("Largest kinds:  configmaps ") && status.contains("By namespace:   default "), "{status}");
    let taint = r#"{"spec": {"taints": [{"key": "full", "effect": "PreferNoSchedule"}]}}"#;
    assert_eq!(cluster.request("s1", "PATCH", "/api/v1/nodes/hollow-1", taint).0, 200);

    // With a smaller quota, the small deletions below cannot bring the store back under it.
    fs::write(cluster.path("policy"), POLICY).unwrap();
    cluster.up("s1", "--quota-bytes 3000000 --audit-policy-file policy --audit-log-path - --audit-log-mode batch");
    cluster.logged("s1", "hollow node is ready");
    cluster.logged("s1", "has reached its quota");
    delete_in_every_way(&cluster);
    let (code, refusal) = write(&cluster, 1);
    assert!(code == 500 && refusal.contains("--quota-bytes"), "{refusal}");
    assert_eq!(cluster.request("s1", "PATCH", DEFAULT, r#"{"metadata":{"labels":{"a":"b"}}}"#).0, 500);

    assert_eq!(cluster.request("s1", "DELETE", &format!("{DEFAULT}/configmaps?labelSelector=bulk"), "").0, 200);
    let deleted = now();
    until("writes work", || write(&cluster, 1).0 == 201);
    assert!(now() - deleted < Duration::from_secs(20));
    cluster.logged("s1", r#""verb":"deletecollection""#);
}

fn delete_in_every_way(cluster: &Cluster) {
    let send = |method, path: &str, body| {
        let (code, text) = cluster.request("s1", method, path, body);
        assert!((200..300).contains(&code), "{method} {path}: {text}");
    };
    let held = format!("{DEFAULT}/services/held");
    let objects = [
        format!("{DEFAULT}/pods/graceful"),
        format!("{APPS}/deployments/foreground?propagationPolicy=Foreground"),
        format!("{APPS}/replicasets/orphaning?propagationPolicy=Orphan"),
        "/apis/apiextensions.k8s.io/v1/customresourcedefinitions/boats.example.com".to_owned(),
        "/api/v1/namespaces/doomed".to_owned(),
        held.clone(),
    ];
    send("PATCH", "/apis/apps/v1/namespaces/doomed/deployments/web/scale", r#"{"spec":{"replicas":0}}"#);
    let eviction = r#"{"metadata":{"name":"evicted"}}"#;
    until("a pod is evicted", || {
        cluster.request("s1", "POST", &format!("{DEFAULT}/pods/evicted/eviction"), eviction).0 == 201
    });
    objects.iter().for_each(|path| send("DELETE", path, ""));
    let padding = json!({"metadata": {"annotations": {"a": "x".repeat(10_000)}}});
    assert_eq!(cluster.request("s1", "PATCH", &held, &padding.to_string()).0, 500);
    send("PATCH", &held, r#"{"metadata":{"annotations":{"cleaned":"yes"}}}"#);
    send("PATCH", &held, r#"{"metadata":{"finalizers":["example.com/b"]}}"#);
    send("PATCH", &held, r#"{"metadata":{"finalizers":null}}"#);
    objects.iter().for_each(|path| until(&format!("{path} is gone"), || get(cluster, path).0 == 404));
    assert!(get(cluster, "/api/v1/pods").1.contains("orphaning-"));
    send("DELETE", &format!("{DEFAULT}/pods"), "");
    for path in ["/api/v1/pods", "/api/v1/persistentvolumes"] {
        until(&format!("{path} is empty"), || get(cluster, path).1.contains(r#""items":[]"#));
    }
}

/// Runs a server with a small private file system at `disk`, which is removed with the process. `mounted` links to it.
const ON_SMALL_DISK: &str = r#"#!/bin/sh
exec unshare -rm sh -ec 'mkdir disk; mount -t tmpfs -o size=256m none disk; ln -s /proc/$$/cwd/disk mounted; exec "$@"' sh "PROGRAM" "$@"
"#;

#[test]
#[ignore = "needs unshare, and root or user namespaces"]
fn a_server_with_a_full_disk_is_not_ready_and_recovers() {
    let unshared = Command::new("unshare").args(["-rm", "true"]).status();
    assert!(unshared.is_ok_and(|status| status.success()), "this test needs unshare, and root or user namespaces");
    let mut cluster = Cluster::real("full-disk");
    let script = cluster.path("on-small-disk");
    fs::write(&script, ON_SMALL_DISK.replace("PROGRAM", cluster.program.to_str().unwrap())).unwrap();
    fs::set_permissions(&script, fs::Permissions::from_mode(0o755)).unwrap();
    fs::write(cluster.path("policy"), POLICY).unwrap();
    std::os::unix::fs::symlink("mounted/s1", cluster.path("s1")).unwrap();
    cluster.program = script;
    let flags = format!("{} --pod-cidr {} --audit-policy-file policy", cluster.list(&["s1"]), cluster.pods);
    cluster.start("s1", &format!("server --name s1 --data-dir disk/s1 --audit-log-path disk/audit.log {flags}"));
    cluster.ready("s1");

    let filler = cluster.path("mounted/filler");
    std::io::copy(&mut std::io::repeat(0), &mut fs::File::create(&filler).unwrap()).unwrap_err();
    until("writes are refused", || write(&cluster, 1_000_000).0 == 503);
    until("s1 is not ready", || get(&cluster, "/readyz?verbose").1.contains("[-]store failed: the disk is full"));
    assert_eq!([get(&cluster, "/readyz").0, get(&cluster, "/livez").0], [500, 200]);
    until("audit events are lost", || !get(&cluster, "/metrics").1.contains(r#"audit_error_total{plugin="log"} 0"#));
    cluster.logged("s1", "audit events are lost");

    fs::remove_file(filler).unwrap();
    cluster.ready("s1");
    assert_eq!(write(&cluster, 1).0, 201);
    let log = fs::read_to_string(cluster.path("mounted/audit.log")).unwrap();
    let events: Vec<Value> = log.lines().map(|line| serde_json::from_str(line).unwrap()).collect();
    assert_eq!(events.last().unwrap()["responseStatus"]["code"], 201);
}
