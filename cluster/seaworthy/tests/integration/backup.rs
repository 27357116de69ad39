//! Tests snapshots, restores and recovery.

use crate::fixture::Cluster;
use crate::host::{accepts, block_on, now, until};
use client::{Client, ClientConfig, JSON, Method, Token};
use serde_json::Value;
use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::{MetadataExt, chown};
use std::path::{Path, PathBuf};
use std::time::Duration;

const DEFAULT: &str = "/api/v1/namespaces/default";
const SERVERS: [&str; 3] = ["s1", "s2", "s3"];
/// "s3cret" in base64.
const SECRET: &str = "czNjcmV0";

#[test]
fn a_snapshot_under_load_restores_the_cluster_on_other_addresses() {
    let mut c = Cluster::new("restore");
    c.found(&SERVERS, "--service-cidr 10.77.0.0/16");
    c.agent("n1", "s1", "");
    let (kept, kept_address) = serving_pod(&c, "s1", "kept");
    create_secret(&c, "s1");
    let account_token = post(&c, "s1", "serviceaccounts/default/token", r#"{"spec": {}}"#)["status"]["token"].take();
    // The token now depends on a key that is about to be retired.
    c.ok("rotate service-account-key trust --data-dir s1");
    c.ok("rotate service-account-key switch --data-dir s1");
    let load = c.load(&SERVERS);
    until("there are writes", || load.acknowledged().len() > 20);
    let acknowledged = load.acknowledged();
    c.ok("snapshot save a.snapshot --kubeconfig s2/kubeconfig");
    load.finish();
    until("all servers know of the snapshot", || c.run("status --data-dir s3").stdout.contains("a.snapshot"));
    assert_reveals_nothing(&c, "a.snapshot");

    c.create("s1", "lost", 300);
    let (lost, lost_address) = serving_pod(&c, "s1", "lost");
    SERVERS.iter().for_each(|name| c.wipe(name));
    let printed = c.ok("snapshot restore a.snapshot --token-file server-token --data-dir s7");
    assert!(printed.contains("raised by a margin of") && printed.contains("revoked"), "{printed}");
    start(&mut c, "s7", None);
    assert!(c.names("s7", "load").is_superset(&acknowledged) && c.names("s7", "lost").is_empty());
    assert!(authenticates(&c, "s7", account_token.as_str().unwrap()));
    let service = post(&c, "s7", "services", r#"{"metadata": {"name": "new"}, "spec": {"ports": [{"port": 80}]}}"#);
    assert!(service["spec"]["clusterIP"].as_str().unwrap().starts_with("10.77."));
    let watch = format!("{DEFAULT}/pods?watch=1&timeoutSeconds=5&resourceVersion={}", revision(&lost));
    assert!(c.request("s7", "GET", &watch, "").1.contains(r#""code":410"#));
    c.ok("rotate service-account-key retire --data-dir s7 --yes");

    // The restored member is still named s2 when it first becomes ready.
    c.logged("s7", "the members have changed");
    // The agent has kept running, and finds the new cluster at the address of s2.
    start(&mut c, "s2", Some("s7"));
    let began = now();
    until("the unknown pod stops", || !accepts(&lost_address));
    let (latest, _) = serving_pod(&c, "s7", "new");
    assert!(now() - began < Duration::from_secs(60));
    assert_eq!(get(&c, "s7", "pods/kept")["metadata"]["uid"], kept["metadata"]["uid"]);
    assert!(accepts(&kept_address));
    start(&mut c, "s8", Some("s7"));
    c.kill("s7");
    c.create("s8", "without-the-first", 1);
    assert_has_secret(&c, "s8");

    c.ok("snapshot restore a.snapshot --token-file server-token --data-dir s9 --force");
    start(&mut c, "s9", None);
    assert!(revision(&get(&c, "s9", "pods")) > revision(&latest));
}

#[test]
fn a_survivor_continues_and_the_old_servers_stop() {
    let mut c = Cluster::new("recover");
    c.found(&SERVERS, "");
    c.agent("n1", "s2", "");
    c.node_ready("s1", "n1");
    create_secret(&c, "s1");
    c.create("s1", "kept", 20);
    refused(&c, "recover --data-dir s1 --yes", "is in use");
    c.kill("s1");
    let before = files(&c.path("s1/store"));
    c.create("s2", "lost", 5);
    refused(&c, "recover --data-dir s1 --yes", "a majority");
    c.kill("s2");
    refused(&c, "recover --data-dir s1 --yes", "start this server as usual");
    c.kill("s3");
    refused(&c, "snapshot save a.snapshot --data-dir s1", "check that the servers are running");
    assert!(!c.path("a.snapshot").exists() && !c.path(".a.snapshot.partial").exists());
    assert!(refused(&c, "recover --data-dir s1", "--yes").contains("may be lost"));

    // Fails the recovery after it has created the new store.
    let obstacle = c.path("s1/.cluster.json.tmp");
    fs::create_dir(&obstacle).unwrap();
    refused(&c, "recover --data-dir s1 --yes", "cluster.json");
    refused(&c, "server --data-dir s1", "`seaworthy recover` has not finished");
    fs::remove_dir(obstacle).unwrap();
    // Only root can do this; for other users the check of the owner is trivial.
    let _ = chown(c.path("s1"), Some(4242), None);
    c.ok("recover --data-dir s1 --yes");
    assert!(c.ok("recover --data-dir s1 --yes").contains("already the only server"));
    let owner = |path| fs::metadata(c.path(path)).unwrap().uid();
    assert_eq!(["s1/store", "s1/store/VERSION", "s1/cluster.json"].map(owner), [owner("s1"); 3]);
    let aside = named(&c.path("s1"), "store-before-recovery");
    assert!(aside.len() == 1 && files(&aside[0]) == before);

    // All three keep their old flags. The old ones return one after the other, and so have no majority.
    c.restart("s1");
    c.ready("s1");
    for name in ["s2", "s3"] {
        c.restart(name);
        assert_ne!(c.exited(name), 0);
        c.logged(name, "restored or recovered");
    }
    c.run_pod("s1", "after");
    c.wipe("s2");
    c.restart("s2");
    c.ready("s2");
    assert_eq!((c.names("s2", "kept").len(), c.names("s2", "lost").len()), (20, 0));
    assert_has_secret(&c, "s2");
}

#[test]
fn up_takes_scheduled_snapshots_and_is_restored_from_one() {
    let mut c = Cluster::new("schedule");
    let dir = c.path("snapshots");
    fs::write(&dir, "in the way").unwrap();
    c.up("u1", "--snapshot-dir snapshots --snapshot-interval 1s --snapshot-retention 2");
    c.ready("u1");
    create_secret(&c, "u1");
    until("the failure is reported", || c.run("status --data-dir u1").stdout.contains("scheduled snapshot failed"));
    refused(&c, "status --data-dir u1", "needs attention");
    fs::remove_file(&dir).unwrap();
    until("the failure is over", || c.run("status --data-dir u1").code == 0);
    let first = named(&dir, ".snapshot").remove(0);
    let foreign = dir.join("0123456789abcdef-up-20200101T000000Z-1.snapshot");
    fs::write(&foreign, "").unwrap();
    until("the oldest is pruned", || !first.exists() && named(&dir, ".snapshot").len() == 3);
    c.stop("u1");
    fs::remove_file(foreign).unwrap();

    // A restart takes no snapshot, but a new token does.
    let old = named(&dir, ".snapshot");
    c.up("u1", "--forget snapshot-interval,snapshot-retention");
    c.ready("u1");
    c.ok("rotate server-token --data-dir u1");
    until("there is another snapshot", || named(&dir, ".snapshot").len() > old.len());
    let relative = |path: &Path| format!("snapshots/{}", path.file_name().unwrap().display());
    let (older, newest) = (relative(&old[0]), relative(&named(&dir, ".snapshot")[old.len()]));
    refused(&c, &format!("snapshot status {older} --token-file u1/server-token"), "another server token");
    c.ok(&format!("snapshot status {older} --token-file u1/former-server-tokens"));
    refused(&c, &format!("snapshot save {older} --data-dir u1"), "already exists");
    // An interrupted command has left more than the next one writes.
    fs::write(c.path(".a.snapshot.partial"), vec![1; 5 << 20]).unwrap();
    c.ok("snapshot save a.snapshot --data-dir u1");
    assert_eq!(fs::metadata(c.path("a.snapshot")).unwrap().len() >> 20, 0);

    c.kill("u1");
    let printed = c.ok(&format!("snapshot restore {newest} --token-file u1/server-token --data-dir u2"));
    let command = printed.lines().find_map(|line| line.trim().strip_prefix("seaworthy ")).unwrap();
    c.start("u2", &format!("{command} --listen {}", c.api("u2")));
    c.ready("u2");
    assert_has_secret(&c, "u2");
    c.run_pod("u2", "after");
}

/// The file was saved from a server with the Secret `kept` and the pod range 127.220.0.0/16.
/// Never replace it: add one for each new format.
fn with_kept_snapshot(test: &str) -> Cluster {
    let c = Cluster::new(test);
    crate::host::set_time(crate::kept::AFTER_SAVING);
    let kept = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/kept");
    fs::copy(kept.join("version-1.snapshot"), c.path("good")).unwrap();
    fs::copy(kept.join("version-1.token"), c.path("token")).unwrap();
    c
}

#[test]
fn a_snapshot_of_the_first_version_is_restored_also_after_interruptions() {
    let mut c = with_kept_snapshot("kept-snapshot");
    let restore = "snapshot restore good --token-file token --data-dir s1";
    let server = format!("server --name s1 --data-dir s1 {}", c.list(&["s1"]));
    // The first attempt fails before it writes the keys, and the second after it has created the store.
    refused(&c, &format!("{restore} --encryption-key-file token/keys"), "token/keys");
    refused(&c, &server, "`seaworthy snapshot restore` has not finished");
    fs::create_dir(c.path("s1/.VERSION.tmp")).unwrap();
    refused(&c, restore, "retry");
    refused(&c, &server, "`seaworthy snapshot restore` has not finished");
    refused(&c, "recover --data-dir s1 --yes", "`seaworthy snapshot restore` has not finished");
    fs::remove_dir(c.path("s1/.VERSION.tmp")).unwrap();
    c.ok(&format!("{restore} --encryption-key-file apart"));
    assert!(c.path("apart").exists() && !c.path("s1/encryption-keys").exists());
    // The test needs a range of its own, and a directory that has forgotten its ranges takes new ones.
    fs::remove_file(c.path("s1/cluster.json")).unwrap();
    c.start("s1", &format!("{server} --pod-cidr {}", c.pods));
    c.ready("s1");
    assert_has_secret(&c, "s1");
    // A single server of hollow nodes advertises the first address of its pod range.
    let endpoints = || get(&c, "s1", "endpoints/kubernetes")["subsets"].to_string();
    until("the server is an endpoint", || endpoints().contains(&c.pods.to_string().replace("0/16", "1")));
    assert!(!endpoints().contains("127.220.0.1"), "the old server is still an endpoint");
}

#[test]
fn bad_input_is_refused_and_changes_nothing() {
    let c = with_kept_snapshot("bad-snapshots");
    let (good, token) = (fs::read(c.path("good")).unwrap(), fs::read_to_string(c.path("token")).unwrap());
    let changed = |at: usize| [&good[..at], &[good[at] ^ 3], &good[at + 1..]].concat();
    for (bytes, cause) in [
        (Vec::new(), "is cut off"),
        (good[..good.len() - 1].to_vec(), "is cut off"),
        (changed(good.len() / 2), "is damaged"),
        (changed("seaworthy snapshot ".len()), "this version cannot read"),
        (b"SQLite format 3\0".to_vec(), "is not a Seaworthy snapshot"),
    ] {
        fs::write(c.path("bad"), bytes).unwrap();
        refused(&c, "snapshot status bad", cause);
        refused(&c, "snapshot restore bad --token-file token --data-dir new", cause);
    }
    let authority = token.split('.').nth(2).unwrap();
    for (wrong, cause) in [
        (format!("sw1.server.{authority}.ff"), "another server token"),
        (format!("sw1.agent.{authority}.ff"), "the token for agents"),
        (format!("sw1.server.{}.ff", "0".repeat(64)), "another cluster"),
        (String::new(), "copy the whole token"),
    ] {
        fs::write(c.path("wrong"), wrong).unwrap();
        refused(&c, "snapshot status good --token-file wrong", cause);
        refused(&c, "snapshot restore good --token-file wrong --data-dir new", cause);
    }
    refused(&c, "snapshot restore good --data-dir new", "--token-file");
    refused(&c, "snapshot status new/absent", "check the path");
    refused(&c, "recover --data-dir new --yes", "holds no server's store");
    assert!(!c.path("new").exists());

    c.ok("snapshot restore good --token-file token --data-dir s1");
    let before = files(&c.path(""));
    for dir in ["s1", "."] {
        refused(&c, &format!("snapshot restore good --token-file token --data-dir {dir}"), "never overwrites");
    }
    assert!(files(&c.path("")) == before);
}

/// Runs a command that must fail with a message, and returns its standard output.
#[track_caller]
fn refused(c: &Cluster, arguments: &str, message: &str) -> String {
    let output = c.run(arguments);
    assert!(output.code > 0 && output.stderr.contains(message), "{arguments}: {output:?}");
    output.stdout
}

/// Starts a server without a list or address ranges, and waits for it.
fn start(c: &mut Cluster, name: &str, join: Option<&str>) {
    let join = join.map(|server| format!("--join https://{} --token-file server-token", c.api(server)));
    let flags = format!("--address {},{} {}", c.peer(name), c.api(name), join.unwrap_or_default());
    c.start(name, &format!("server --name {name} --data-dir {name} {flags}"));
    c.ready(name);
}

fn get(c: &Cluster, server: &str, path: &str) -> Value {
    serde_json::from_str(&c.request(server, "GET", &format!("{DEFAULT}/{path}"), "").1).unwrap_or_default()
}

#[track_caller]
fn post(c: &Cluster, server: &str, path: &str, json: &str) -> Value {
    let (code, body) = c.request(server, "POST", &format!("{DEFAULT}/{path}"), json);
    assert_eq!(code, 201, "{body}");
    serde_json::from_str(&body).unwrap()
}

fn revision(object: &Value) -> i64 {
    object["metadata"]["resourceVersion"].as_str().unwrap().parse().unwrap()
}

fn create_secret(c: &Cluster, server: &str) {
    post(c, server, "secrets", r#"{"metadata": {"name": "kept"}, "stringData": {"word": "s3cret"}}"#);
}

#[track_caller]
fn assert_has_secret(c: &Cluster, server: &str) {
    assert_eq!(get(c, server, "secrets/kept")["data"]["word"], SECRET);
}

/// Creates a pod, and returns it with its address once it accepts connections.
fn serving_pod(c: &Cluster, server: &str, name: &str) -> (Value, String) {
    until("pods can be created", || get(c, server, "serviceaccounts/default")["kind"] == "ServiceAccount");
    let spec = r#"{"containers": [{"name": "web", "image": "nginx", "ports": [{"containerPort": 8080}]}]}"#;
    let pod = post(c, server, "pods", &format!(r#"{{"metadata": {{"name": "{name}"}}, "spec": {spec}}}"#));
    let address = || get(c, server, &format!("pods/{name}"))["status"]["podIP"].as_str().map(|ip| format!("{ip}:8080"));
    until(&format!("pod {name} serves"), || address().is_some_and(|address| accepts(&address)));
    (pod, address().unwrap())
}

fn authenticates(c: &Cluster, server: &str, token: &str) -> bool {
    let config = ClientConfig { token: Some(Token(token.to_owned())), ..c.client_config(server) };
    let request = async { Client::new(config).request(Method::GET, "/api", JSON, Vec::new().into()).await };
    block_on(request).unwrap().code == 200
}

fn assert_reveals_nothing(c: &Cluster, snapshot: &str) {
    let text = |file: &str| String::from_utf8_lossy(&fs::read(c.path(file)).unwrap()).into_owned();
    let keys = ["authority.pem", "token-key.pem", "token", "join.json", "encryption-keys"];
    let (snapshot, keys) = (text(snapshot), keys.map(|file| text(&format!("s1/{file}"))).join("\n"));
    for secret in keys.split(['\n', '"']).filter(|part| part.len() > 20).chain([SECRET, "s3cret", "/registry/"]) {
        assert!(!snapshot.contains(secret), "{secret}");
    }
}

/// Returns the sorted paths in a directory whose names contain a text.
fn named(dir: &Path, text: &str) -> Vec<PathBuf> {
    let entries = dir.read_dir().unwrap().flatten().filter(|entry| entry.file_name().to_string_lossy().contains(text));
    let mut paths: Vec<PathBuf> = entries.map(|entry| entry.path()).collect();
    paths.sort();
    paths
}

/// Returns the contents of all files below a directory, by relative path.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    let (mut files, mut pending) = (BTreeMap::new(), named(dir, ""));
    while let Some(path) = pending.pop() {
        if path.is_dir() {
            pending.extend(named(&path, ""));
        } else {
            files.insert(path.strip_prefix(dir).unwrap().to_owned(), fs::read(&path).unwrap());
        }
    }
    files
}
