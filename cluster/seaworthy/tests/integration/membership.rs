//! Servers that lose their disks, join, move and leave.

use crate::fixture::Cluster;
use crate::host::{block_on, until};
use rt::net::TcpListener;
use seaworthy::{ClusterStatus, MemberList, MemberRole};
use std::fs;
use std::process::Command;
use std::time::Duration;

const THREE: [&str; 3] = ["s1", "s2", "s3"];
const TOKEN: &str = "--token-file server-token";

/// Exit code of a server whose directory is refused.
const REFUSED: i32 = 3;

#[test]
fn a_server_without_its_disk_neither_votes_nor_founds_a_cluster() {
    let mut cluster = Cluster::new("empty-disk");
    cluster.found(&THREE, "");
    cluster.kill("s3");
    cluster.create("s1", "kept", 100);

    // Only s1 has the writes now. The other two must not serve without them, with the cluster's keys or without.
    cluster.kill("s1");
    cluster.kill("s2");
    fs::remove_dir_all(cluster.path("s2/store")).unwrap();
    cluster.restart("s3");
    cluster.restart("s2");
    cluster.logged("s2", "only a majority of its members can admit another");
    until("the status says why", || cluster.run("status --data-dir s3").stdout.contains("no majority: 1 of 3"));
    assert_eq!(cluster.run("status --kubeconfig s3/kubeconfig -o json").code, 1);
    cluster.wipe("s2");
    cluster.restart("s2");
    cluster.logged("s2", "majority");
    assert_eq!(cluster.request("s3", "GET", "/readyz", "").0, 500);
    cluster.restart("s1");
    await_members(&cluster, "s1", "1:s1 3:s3 4:s2");

    // The first server has no token in its command.
    cluster.wipe("s1");
    cluster.restart("s1");
    assert_fails(&mut cluster, "s1", 1, "a cluster exists; give the cluster's token");
    assert!(!cluster.path("s1/authority.pem").exists());

    // While the others are down, it cannot know of them.
    cluster.kill("s2");
    cluster.kill("s3");
    cluster.restart("s1");
    cluster.logged("s1", "token for further servers");
    fs::copy(cluster.path("s1/server-token"), cluster.path("provisional-token")).unwrap();
    cluster.server("s2", &THREE, "");
    cluster.server("s3", &THREE, "--token-file provisional-token");
    assert_fails(&mut cluster, "s1", 1, "a cluster exists; give the cluster's token");
    cluster.server("s1", &THREE, TOKEN);
    await_members(&cluster, "s2", "3:s3 4:s2 5:s1");
    assert_all_have(&cluster, &THREE, "kept", 100);
    let status = cluster.run("status --data-dir s1");
    assert!(status.stdout.contains("s3: the token does not match the certificate authority"), "{status:?}");
}

#[test]
fn every_server_is_replaced_under_load_and_nothing_acknowledged_is_lost() {
    let mut cluster = Cluster::real("replace");
    cluster.found(&THREE, "");
    let id = members(&cluster, "s1").cluster_id;
    let load = cluster.load(&THREE);
    for (name, after) in THREE.into_iter().zip(["2:s2 3:s3 4:s1", "3:s3 4:s1 5:s2", "4:s1 5:s2 6:s3"]) {
        let before = load.acknowledged().len();
        until("writes go on", || load.acknowledged().len() > before + 20);
        cluster.wipe(name);
        cluster.server(name, &THREE, TOKEN);
        await_members(&cluster, name, after);
    }
    let written = load.finish();
    println!("{} writes were acknowledged; the longest pause was {:.2?}", written.names.len(), written.longest_pause);
    for name in THREE {
        assert!(cluster.names(name, "load").is_superset(&written.names), "{name} has lost writes");
    }

    let status: ClusterStatus = serde_json::from_str(&cluster.ok("status -o json --kubeconfig s2/kubeconfig")).unwrap();
    assert_eq!((status.cluster_id, status.leader.is_some()), (id, true));
    let table = cluster.ok("status --data-dir s1");
    assert!(table.matches(" Ready ").count() == 3 && table.contains("authority until 2"), "{table}");
    let (_, metrics) = cluster.request("s1", "GET", "/metrics", "");
    for name in [
        "etcd_server_quota_backend_bytes",
        "etcd_server_leader_changes_seen_total",
        r#"etcd_disk_wal_fsync_duration_seconds_bucket{le="8.192"}"#,
        "process_resident_memory_bytes",
        r#"seaworthy_certificate_expiration_timestamp_seconds{certificate="authority"}"#,
        r#"seaworthy_member_up{id="5",name="s2"}"#,
    ] {
        let value = metrics.lines().find_map(|line| line.strip_prefix(name)?.trim().parse::<u64>().ok());
        assert!(value > Some(0), "{name} is {value:?}");
    }
}

#[test]
fn the_replacement_of_a_leader_takes_no_lease_that_it_would_lose() {
    let mut cluster = Cluster::new("replace-leader");
    cluster.found(&THREE, "");
    for replaced in 1..=3 {
        let status = || serde_json::from_str::<ClusterStatus>(&cluster.ok("status -o json --data-dir s1")).unwrap();
        until("the controllers have a leader", || status().controllers.is_some());
        let name = status().controllers.unwrap();
        // Only a Lease that was renewed is taken back at once.
        block_on(async { rt::time::sleep(Duration::from_secs(5)).await });
        cluster.wipe(&name);
        cluster.server(&name, &THREE, TOKEN);
        cluster.ready(&name);
        until("it votes", || {
            let members = members(&cluster, &name).members;
            members.len() == 3 && members.iter().any(|it| it.id == 3 + replaced && it.role != MemberRole::Learner)
        });
        block_on(async { rt::time::sleep(Duration::from_secs(5)).await });
        assert!(!cluster.log(&name).contains("lost the leader lease"), "{}", cluster.log(&name));
    }
}

#[test]
fn a_cluster_of_up_grows_to_three_servers_moves_one_and_shrinks_again() {
    let mut cluster = Cluster::new("grow");
    cluster.up("s1", "--hollow-nodes 0");
    cluster.ready("s1");
    cluster.create("s1", "kept", 5);
    cluster.ok("status --data-dir s1");
    fs::copy(cluster.path("s1/server-token"), cluster.path("server-token")).unwrap();
    join(&mut cluster, "s2", "s1", "--name s2");
    assert_fails(&mut cluster, "s2", 1, "start `seaworthy server` on its data directory");
    cluster.stop("s1");
    cluster.start("s1", &format!("server --name s1 --data-dir s1 {}", address(&cluster, "s1")));
    await_members(&cluster, "s1", "1:s1");
    fs::copy(cluster.path("s1/agent-token"), cluster.path("agent-token")).unwrap();
    cluster.agent("n1", "s1", "");
    cluster.node_ready("s1", "n1");

    join(&mut cluster, "s2", "s1", "--name s2 --service-cidr 10.97.0.0/16");
    let ranges = format!("the cluster has --pod-cidr {}", cluster.pods);
    assert_fails(&mut cluster, "s2", 2, &ranges);
    join(&mut cluster, "s2", "s1", "--name s2");
    await_members(&cluster, "s2", "1:s1 2:s2");
    // A list of three joins the cluster too, and does not found another.
    cluster.server("s3", &THREE, TOKEN);
    await_members(&cluster, "s3", "1:s1 2:s2 3:s3");
    join(&mut cluster, "s4", "s1", "--name s2");
    assert_fails(&mut cluster, "s4", 1, "still answers");

    cluster.stop("s2");
    cluster.start("s2", &format!("server --data-dir s2 {}", address(&cluster, "s5")));
    until("s2 has moved", || members(&cluster, "s1").members[1].server.peer == cluster.peer("s5"));
    assert_all_have(&cluster, &THREE, "kept", 5);

    cluster.stop("s3");
    let status = cluster.run("status --data-dir s3");
    assert!(status.code == 1 && status.stdout.contains("s3: does not answer"), "{status:?}");
    let refused = cluster.run("member remove s2 --data-dir s1");
    assert!(refused.code == 1 && refused.stderr.contains("majority"), "{refused:?}");
    assert!(cluster.run("member remove s9 --data-dir s1").stderr.contains("the members are s1, s2, s3"));
    cluster.ok("member remove 3 --data-dir s1");
    cluster.restart("s3");
    assert_fails(&mut cluster, "s3", REFUSED, "was removed");
    cluster.ok("member remove s1 --data-dir s1");
    assert_fails(&mut cluster, "s1", REFUSED, "was removed");
    assert_eq!(cluster.ok("member remove s1 --data-dir s1"), "s1 is no longer a member\n");
    assert_eq!(cluster.run("member remove s2 --data-dir s2").code, 1);

    // Neither the server nor the agent was ever configured with the address that is left.
    cluster.start("s2", "server --data-dir s2");
    await_members(&cluster, "s2", "2:s2");
    assert_all_have(&cluster, &["s2"], "kept", 5);
    cluster.run_pod("s2", "after");
    cluster.ok("status --data-dir s2");
}

#[test]
fn a_directory_of_up_with_store_format_3_grows_by_a_list_of_three() {
    let mut cluster = Cluster::new("grow-kept");
    crate::kept::unpack(&cluster, "format-3", &["up"]);
    rename(&cluster, "up", "s1");
    fs::remove_file(cluster.path("s1/kubeconfig")).unwrap();
    cluster.found(&["s1"], "");
    cluster.server("s2", &THREE, TOKEN);
    cluster.server("s3", &THREE, TOKEN);
    assert_all_have(&cluster, &THREE, "kept", 1);
    assert_eq!(members(&cluster, "s1").members.len(), 3);
    cluster.up("s1", "");
    assert_fails(&mut cluster, "s1", 1, "seaworthy server");
}

#[test]
fn foreign_incomplete_and_old_directories_are_refused() {
    let mut cluster = Cluster::new("foreign");
    cluster.found(&THREE, "");
    cluster.create("s1", "foreign", 20);
    cluster.kill("s3");
    rename(&cluster, "s3", "foreign");
    cluster.wipe("s1");
    cluster.wipe("s2");
    cluster.found(&THREE, "");
    cluster.stop("s3");
    assert!(Command::new("cp").args(["-a", "s3", "old"]).current_dir(cluster.path("")).status().unwrap().success());
    cluster.restart("s3");
    cluster.ready("s3");
    cluster.create("s3", "kept", 100);
    cluster.stop("s3");

    cluster.start("foreign", "server --data-dir foreign");
    assert_fails(&mut cluster, "foreign", 1, "another certificate authority");
    cluster.start("old", "server --data-dir old");
    assert_fails(&mut cluster, "old", REFUSED, "old copy");
    for keys in ["old/keys.json", "old/authority.pem"] {
        fs::remove_file(cluster.path(keys)).unwrap();
    }
    cluster.restart("old");
    assert_fails(&mut cluster, "old", 1, "but lacks its keys");
    fs::remove_dir_all(cluster.path("s3/store")).unwrap();
    rename(&cluster, "foreign/store", "s3/store");
    cluster.restart("s3");
    assert_fails(&mut cluster, "s3", REFUSED, "belongs to another cluster");

    cluster.wipe("s3");
    cluster.restart("s3");
    assert_all_have(&cluster, &THREE, "kept", 100);
    assert_all_have(&cluster, &THREE, "foreign", 0);
}

#[test]
fn a_single_server_without_its_data_refuses_to_start() {
    let mut cluster = Cluster::new("single");
    let taken = block_on(TcpListener::bind(&cluster.peer("s1"))).unwrap();
    cluster.found(&["s1"], "");
    join(&mut cluster, "s2", "s1", "--name s2");
    assert_fails(&mut cluster, "s2", 1, "s1 takes no further servers, because it cannot listen");
    cluster.server("s2", &["s2"], "");
    assert_fails(&mut cluster, "s2", 2, "set --join");
    block_on(async { drop(taken) });

    // A restart must work on a full disk, so it writes nothing outside the store.
    let written = |cluster: &Cluster| {
        let files = fs::read_dir(cluster.path("s1")).unwrap().map(Result::unwrap).filter(|file| file.path().is_file());
        files.map(|file| (file.metadata().unwrap().modified().unwrap(), file.file_name())).max()
    };
    cluster.stop("s1");
    let before = written(&cluster);
    cluster.restart("s1");
    cluster.logged("s1", "token for further servers");
    cluster.kill("s1");
    assert_eq!(written(&cluster), before);

    let files = fs::read_dir(cluster.path("s1/store")).unwrap().map(|file| file.unwrap().path());
    files.filter(|path| path.extension() == Some("log".as_ref())).for_each(|path| fs::remove_file(path).unwrap());
    cluster.restart("s1");
    assert_fails(&mut cluster, "s1", 1, "snapshot restore");
    fs::remove_dir_all(cluster.path("s1/store")).unwrap();
    cluster.restart("s1");
    assert_fails(&mut cluster, "s1", REFUSED, "has been part of a cluster");
}

fn address(cluster: &Cluster, name: &str) -> String {
    format!("--address {},{}", cluster.peer(name), cluster.api(name))
}

fn join(cluster: &mut Cluster, name: &str, through: &str, flags: &str) {
    let (address, url) = (address(cluster, name), cluster.api(through));
    cluster.start(name, &format!("server --data-dir {name} {address} --join https://{url} {TOKEN} {flags}"));
}

fn rename(cluster: &Cluster, from: &str, to: &str) {
    fs::rename(cluster.path(from), cluster.path(to)).unwrap();
}

fn members(cluster: &Cluster, server: &str) -> MemberList {
    serde_json::from_str(&cluster.ok(&format!("member list -o json --data-dir {server}"))).unwrap()
}

/// Waits until a server is ready and the voters are these, each as `ID:NAME`.
#[track_caller]
fn await_members(cluster: &Cluster, server: &str, expected: &str) {
    cluster.ready(server);
    until(&format!("the members are {expected}"), || {
        let voters = members(cluster, server).members.into_iter().filter(|member| member.role != MemberRole::Learner);
        voters.map(|member| format!("{}:{}", member.id, member.server.name)).eq(expected.split(' '))
    });
}

#[track_caller]
fn assert_all_have(cluster: &Cluster, servers: &[&str], prefix: &str, count: usize) {
    for server in servers {
        cluster.ready(server);
        assert_eq!(cluster.names(server, prefix).len(), count, "{server}");
    }
}

#[track_caller]
fn assert_fails(cluster: &mut Cluster, name: &str, code: i32, message: &str) {
    assert_eq!(cluster.exited(name), code);
    let log = cluster.log(name);
    assert!(log.lines().any(|line| line.starts_with("seaworthy: ") && line.contains(message)), "{log}");
}
