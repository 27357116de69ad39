//! Servers on an external etcd. The ignored tests start the program that `ETCD` names;
//! `harness/simulation/simetcd/real.sh` runs them.

use crate::fixture::Cluster;
use crate::host::{block_on, until};
use etcd::{Connection, Dialer, Remote};
use serde_json::{Value, json};
use std::fs;
use std::process::Command;
use store::{ClientError, PutRequest, RangeRequest, RequestOp, TxnRequest};

/// Exit code of a server that must not be restarted as it is.
const REFUSED: i32 = 3;

const SECRETS: &str = "/api/v1/namespaces/default/secrets";
const SECRET: &str = r#"{"metadata": {"name": "s"}, "data": {"k": "aGlkZGVu"}}"#;

/// Starts an etcd, whose directory and ports are derived from `name`. Returns the flag for servers.
fn start(cluster: &mut Cluster, variable: &str, name: &str, flags: &str) -> String {
    let etcd = std::env::var_os(variable).unwrap_or_else(|| panic!("{variable} must name an etcd program"));
    let (own, client, peer) =
        (std::mem::replace(&mut cluster.program, etcd.into()), cluster.api(name), cluster.peer(name));
    let urls = format!(
        "--listen-client-urls http://{client} --advertise-client-urls http://{client} --listen-peer-urls http://{peer}"
    );
    cluster.start(name, &format!("--data-dir {name} --heartbeat-interval 20 --election-timeout 200 {urls} {flags}"));
    cluster.program = own;
    until("etcd serves", || call_etcd(cluster, name, async |etcd| etcd.status().await).is_ok());
    format!("--etcd-endpoints http://{client}")
}

fn call_etcd<T>(
    cluster: &Cluster,
    name: &str,
    request: impl AsyncFnOnce(&dyn Connection) -> Result<T, ClientError>,
) -> Result<T, ClientError> {
    block_on(async { request(&*Remote::default().dial(&cluster.api(name)).await?).await })
}

fn put(cluster: &Cluster, name: &str, key: &'static str, bytes: usize) -> Result<i64, ClientError> {
    let put = RequestOp::Put(PutRequest { key: key.into(), value: vec![0; bytes].into(), ..PutRequest::default() });
    let txn = TxnRequest { success: vec![put], ..TxnRequest::default() };
    call_etcd(cluster, name, async |etcd| Ok(etcd.txn(txn).await?.header.revision))
}

fn join(cluster: &mut Cluster, name: &str, flags: &str) {
    let addresses = format!("--address {},{} --join {}", cluster.peer(name), cluster.api(name), cluster.api("s1"));
    cluster.start(
        name,
        &format!("server --name {name} --data-dir {name} {addresses} --token-file s1/server-token {flags}"),
    );
}

#[track_caller]
fn fails(cluster: &mut Cluster, name: &str, code: i32, message: &str) {
    assert_eq!(cluster.exited(name), code);
    assert!(cluster.log(name).contains(message), "{name} does not say {message:?}");
}

#[track_caller]
fn unready(cluster: &Cluster, name: &str, message: &str) {
    until(message, || {
        cluster.path(name).join("kubeconfig").exists()
            && cluster.request(name, "GET", "/readyz?verbose", "").1.contains(message)
    });
    assert_eq!(cluster.request(name, "GET", "/readyz", "").0, 500);
    cluster.logged(name, message);
}

#[test]
#[ignore = "nightly: needs etcd; harness/simulation/simetcd/real.sh runs it"]
fn servers_join_rotate_keys_and_are_removed() {
    let mut cluster = Cluster::real("etcd-servers");
    let etcd = start(&mut cluster, "ETCD", "e9", "");
    cluster.found(&["s1", "s2"], &etcd);
    cluster.server("s3", &["s3"], &etcd);
    fails(&mut cluster, "s3", REFUSED, "another certificate authority");
    join(&mut cluster, "s3", "");
    fails(&mut cluster, "s3", 2, "the cluster is in etcd");
    join(&mut cluster, "s3", &etcd);
    cluster.ready("s3");
    assert_eq!(cluster.ok("member list --data-dir s2").matches("stateless").count(), 3);
    assert!(cluster.request("s1", "GET", "/metrics", "").1.contains("seaworthy_etcd_connected 1"));

    assert_eq!(cluster.request("s1", "POST", SECRETS, SECRET).0, 201);
    let stored = |cluster: &Cluster| {
        let request =
            RangeRequest { key: "/seaworthy/registry/core/secrets/default/s".into(), ..RangeRequest::default() };
        call_etcd(cluster, "e9", async |etcd| etcd.range(request).await).unwrap().kvs.remove(0).value
    };
    let before = stored(&cluster);
    assert!(!String::from_utf8_lossy(&before).contains("aGlkZGVu"));
    cluster.ok("rotate encryption-key --data-dir s2");
    cluster.ok("rotate server-token --data-dir s1");
    assert_ne!(stored(&cluster), before);

    cluster.ok("member remove s3 --data-dir s1");
    fails(&mut cluster, "s3", REFUSED, "was removed");
    cluster.stop("s2");
    assert!(cluster.run("recover --data-dir s2").stderr.contains("need no majority"));
    cluster.wipe("s2");
    join(&mut cluster, "s2", &etcd);
    cluster.ready("s2");
    until("all is well", || cluster.run("status --data-dir s2").code == 0);
    cluster.logged("s2", "saved and verified a snapshot");
    cluster.kill("s1");
    assert!(cluster.request("s2", "GET", SECRETS, "").1.contains("aGlkZGVu"), "one server is enough");
}

#[test]
#[ignore = "nightly: needs etcd; harness/simulation/simetcd/real.sh runs it"]
fn a_cluster_moves_to_etcd_and_back_without_restarting_a_pod() {
    let mut cluster = Cluster::real("etcd-move");
    let etcd = start(&mut cluster, "ETCD", "e9", "");
    cluster.found(&["s1"], "");
    cluster.agent("n2", "s1", "");
    cluster.run_pod("s1", "web");
    assert_eq!(cluster.request("s1", "POST", SECRETS, SECRET).0, 201);
    let pod = |cluster: &Cluster| {
        let pod: Value =
            serde_json::from_str(&cluster.request("s1", "GET", "/api/v1/namespaces/default/pods/web", "").1).unwrap();
        let container = &pod["status"]["containerStatuses"][0];
        json!([
            pod["metadata"]["uid"],
            container["containerID"].as_str().unwrap(),
            container["state"],
            container["restartCount"]
        ])
    };
    let before = pod(&cluster);
    for (name, from, to) in [("there", "", &*etcd), ("back", &*etcd, "")] {
        cluster.ok(&format!("snapshot save {name}.online --data-dir s1"));
        let save = format!("snapshot save {name} --offline --data-dir s1 {from}");
        assert!(cluster.run(&save).stderr.contains("stop all servers"));
        cluster.stop("s1");
        cluster.server("s1", &["s1"], to);
        fails(&mut cluster, "s1", 2, "move the cluster with");
        cluster.ok(&save);
        cluster.wipe("s1");
        cluster.ok(&format!("snapshot restore {name} --token-file server-token --data-dir s1 {to}"));
        cluster.server("s1", &["s1"], to);
        cluster.ready("s1");
        cluster.run_pod("s1", name);
        assert_eq!(pod(&cluster), before);
        assert!(cluster.request("s1", "GET", SECRETS, "").1.contains("aGlkZGVu"));
    }
    let restore = format!("snapshot restore back.online --token-file server-token --data-dir s3 --force {etcd}");
    assert!(cluster.run(&restore).stderr.contains("Choose an empty --etcd-prefix"));
    cluster.ok(&format!("{restore} --etcd-prefix /other"));
}

#[test]
#[ignore = "nightly: needs etcd; harness/simulation/simetcd/real.sh runs it"]
fn a_server_is_not_ready_while_etcd_is_unreachable_or_full() {
    let mut cluster = Cluster::real("etcd-unready");
    cluster.up("s1", &format!("--etcd-endpoints http://{}", cluster.api("e9")));
    unready(&cluster, "s1", "Connection refused");
    start(&mut cluster, "ETCD", "e9", "--quota-backend-bytes 4000000");
    cluster.ready("s1");
    cluster.run_pod("s1", "web");
    cluster.create("s1", "map", 1);
    until("etcd is full", || put(&cluster, "e9", "other", 500_000).is_err());
    unready(&cluster, "s1", "etcd is out of space");
    let (code, body) = cluster.request("s1", "POST", SECRETS, SECRET);
    assert!(code == 503 && body.contains("alarm disarm"), "{body}");
    cluster.restart("s1");
    unready(&cluster, "s1", "etcd is out of space");
    assert_eq!(cluster.request("s1", "DELETE", "/api/v1/namespaces/default/configmaps/map-0", "").0, 200);
}

#[test]
#[ignore = "nightly: needs etcd; harness/simulation/simetcd/real.sh runs it"]
fn a_missing_permission_is_named_with_its_remedy() {
    let mut cluster = Cluster::real("etcd-permissions");
    let (plain, secure) = (cluster.api("e9"), cluster.api("e8"));
    let run = |cluster: &Cluster, line: &str| {
        let output = Command::new("sh").args(["-c", line]).current_dir(cluster.path("")).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    };
    let issue = "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:P-256 -nodes";
    run(&cluster, &format!("{issue} -subj /CN=ca -keyout ca.key -out ca.crt"));
    let leaf =
        format!("-addext basicConstraints=CA:FALSE -addext subjectAltName=IP:{}", secure.split(':').next().unwrap());
    run(&cluster, &format!("{issue} -subj /CN=user -CA ca.crt -CAkey ca.key {leaf} -keyout user.key -out user.crt"));
    let listen = format!("--listen-client-urls http://{plain},https://{secure} --client-cert-auth");
    let files = "--trusted-ca-file ca.crt --cert-file user.crt --key-file user.key";
    let anonymous = start(&mut cluster, "ETCD", "e9", &format!("{listen} {files}"));
    // The keys from /seaworthy/ to /seaworthy0.
    let permission = json!({"permType": "READWRITE", "key": "L3NlYXdvcnRoeS8=", "range_end": "L3NlYXdvcnRoeTA="});
    for (path, body) in [
        ("user/add", json!({"name": "root", "password": "root"})),
        ("user/add", json!({"name": "user", "password": "user"})),
        ("role/add", json!({"name": "keys"})),
        ("role/grant", json!({"name": "keys", "perm": permission})),
        ("user/grant", json!({"user": "root", "role": "root"})),
        ("user/grant", json!({"user": "user", "role": "keys"})),
        ("enable", json!({})),
    ] {
        run(&cluster, &format!("curl --fail-with-body --noproxy '*' --data '{body}' http://{plain}/v3/auth/{path}"));
    }

    cluster.up("s1", &anonymous);
    unready(&cluster, "s1", "set --etcd-certfile");
    let user = format!(
        "--etcd-endpoints https://{secure} --etcd-cafile ca.crt --etcd-certfile user.crt --etcd-keyfile user.key"
    );
    cluster.up("s1", &format!("{user} --etcd-prefix /other"));
    unready(&cluster, "s1", "readwrite on the keys below --etcd-prefix");
    cluster.up("s1", &format!("{user} --etcd-compaction-interval 1s"));
    cluster.ready("s1");
    until("the status has the problem", || {
        let status = cluster.run("status --data-dir s1");
        status.code == 1 && status.stdout.contains("only the role root may compact etcd")
    });
}

#[test]
#[ignore = "nightly: needs etcd; harness/simulation/simetcd/real.sh runs it"]
fn an_unsuitable_etcd_is_refused() {
    let mut cluster = Cluster::real("etcd-refused");
    for (variable, name, flags, code, message) in [
        ("OLD_ETCD", "e7", "", 1, "can return stale data"),
        ("ETCD", "e8", "--max-txn-ops 64", 1, "--max-txn-ops 128"),
        ("ETCD", "e9", "", REFUSED, "/registry/pods/default/web"),
    ] {
        let etcd = start(&mut cluster, variable, name, flags);
        let revision = put(&cluster, name, "/registry/pods/default/web", 1).unwrap();
        cluster.server("s1", &["s1"], &format!("{etcd} --etcd-prefix /registry"));
        fails(&mut cluster, "s1", code, message);
        assert_eq!(put(&cluster, name, "other", 1), Ok(revision + 1), "nothing was written");
    }
}

#[test]
#[ignore = "nightly: needs etcd; harness/simulation/simetcd/real.sh runs it"]
fn servers_stop_if_etcd_goes_back_in_time() {
    for (is_overtaken, is_compacted) in [(false, false), (true, false), (true, true)] {
        let mut cluster = Cluster::real("etcd-back");
        let etcd = start(&mut cluster, "ETCD", "e9", "");
        cluster.found(&["s1"], &etcd);
        cluster.create("s1", "early", 1);
        cluster.kill("e9");
        assert!(
            Command::new("cp").arg("-a").args([cluster.path("e9"), cluster.path("e8")]).status().unwrap().success()
        );
        start(&mut cluster, "ETCD", "e9", "");
        cluster.create("s1", "late", 1);
        assert_eq!(cluster.request("s1", "DELETE", "/api/v1/namespaces/default/configmaps/early-0", "").0, 200);
        let later = put(&cluster, "e9", "other", 1).unwrap() + 50;
        cluster.wipe("e9");
        if is_overtaken {
            start(&mut cluster, "ETCD", "e8", "");
            while put(&cluster, "e8", "other", 1).unwrap() < later {}
            if is_compacted {
                call_etcd(&cluster, "e8", async |etcd| etcd.compact(later).await).unwrap();
            }
            cluster.kill("e8");
        }
        fs::rename(cluster.path("e8"), cluster.path("e9")).unwrap();
        start(&mut cluster, "ETCD", "e9", "");
        fails(&mut cluster, "s1", REFUSED, "--bump-revision");
        cluster.restart("s1");
        if is_overtaken {
            cluster.ready("s1");
        } else {
            fails(&mut cluster, "s1", REFUSED, "--bump-revision");
        }
    }
}
