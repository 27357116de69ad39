//! An administrator's mistakes with restores, copies and flags.

use crate::fixture::Cluster;
use crate::host::until;
use remedy::Remedy;
use seaworthy::{ClusterStatus, PodRange};
use std::fs;
use std::process::Command;

const THREE: [&str; 3] = ["s1", "s2", "s3"];
const TOKEN: &str = "--token-file server-token";

/// Exit codes of a server whose flags, or whose directory, are refused.
const USAGE: i32 = 2;
const REFUSED: i32 = 3;

#[test]
fn a_restore_in_the_place_of_a_lost_server_is_refused() {
    let mut c = Cluster::new("restore-beside");
    c.found(&THREE, "");
    c.ok("snapshot save a.snapshot --data-dir s3");
    c.create("s1", "later", 3);
    c.wipe("s3");
    let printed = refused(&c, &restore("s3"), Remedy::StartAsUsual);
    assert!(printed.contains("a majority is running") && printed.contains("would lose every write"), "{printed}");
    assert!(!c.path("s3").exists());

    // The majority returns between the restore and its first start.
    c.kill("s1");
    until("s2 misses its leader", || c.run(&restore("s3")).code == 0);
    c.restart("s1");
    c.ready("s1");
    c.restart("s3");
    exits(&mut c, "s3", REFUSED, Remedy::Rejoin);

    c.wipe("s3");
    c.ok(&format!("{} --force", restore("s3")));
    c.restart("s3");
    c.ready("s3");
    for name in THREE {
        reports(&c, name, Remedy::KeepOneCluster);
    }
    for name in ["s1", "s2"] {
        c.restart(name);
        c.ready(name);
    }
    assert_eq!((c.names("s1", "later").len(), c.names("s3", "later").len()), (3, 0));

    c.wipe("s3");
    c.restart("s3");
    c.ready("s3");
    is_healthy(&c, "s1");
    assert_eq!(c.names("s3", "later").len(), 3);
}

#[test]
fn a_cluster_is_found_through_the_servers_it_knows_and_after_a_rotation() {
    let mut c = Cluster::new("restore-later");
    c.found(&["s1"], "");
    c.ok("snapshot save a.snapshot --data-dir s1");
    for name in ["s2", "s3"] {
        join(&mut c, name);
        c.ready(name);
    }
    c.stop("s1");
    copy(&c, "s1", "old");
    // The only server that the snapshot knows has lost its store. It waits to join, and knows the others.
    fs::remove_dir_all(c.path("s1/store")).unwrap();
    c.kill("s2");
    c.restart("s1");
    c.logged("s1", "waiting to join");
    c.restart("s2");
    until("s2 listens", || c.request("s2", "GET", "/livez", "").0 != 0);
    refused(&c, &restore("s9"), Remedy::StartAsUsual);
    c.ready("s1");
    is_healthy(&c, "s1");
    refused(&c, "recover --data-dir old --yes", Remedy::StartAsUsual);

    for step in ["trust", "switch", "retire --yes"] {
        c.ok(&format!("rotate authority {step} --data-dir s1"));
    }
    for command in [&restore("s9"), "recover --data-dir old --yes"] {
        let printed = refused(&c, command, Remedy::StartAsUsual);
        assert!(printed.contains("cannot be asked") && printed.contains("rotation"), "{printed}");
    }
    c.ok("recover --data-dir old --yes --force");
}

#[test]
fn a_snapshot_from_before_the_cluster_grew_does_not_start_beside_it() {
    let mut c = Cluster::new("restore-grown");
    c.found(&["s1"], "");
    c.ok("snapshot save a.snapshot --data-dir s1");
    for name in ["s2", "s3"] {
        join(&mut c, name);
        c.ready(name);
    }
    is_healthy(&c, "s1");
    c.wipe("s1");
    let printed = c.ok(&restore("s1"));
    assert!(printed.contains(&format!("No majority runs at {}.", c.api("s1"))), "{printed}");
    c.restart("s1");
    exits(&mut c, "s1", REFUSED, Remedy::Rejoin);
    c.ok("recover --data-dir s1 --force");
    c.restart("s1");
    c.ready("s1");
    reports(&c, "s1", Remedy::KeepOneCluster);
}

#[test]
fn a_new_cluster_at_the_address_of_a_removed_server_is_reported() {
    let mut c = Cluster::new("founded-again");
    c.found(&["s1"], "");
    join(&mut c, "s2");
    c.ready("s2");
    is_healthy(&c, "s1");
    c.ok("member remove s1 --data-dir s2");
    c.wipe("s1");
    c.restart("s1");
    assert!(reports(&c, "s2", Remedy::KeepOneCluster).contains("other credentials"));
}

#[test]
fn one_snapshot_restored_on_each_server_is_refused_or_reported() {
    let mut c = Cluster::new("restore-thrice");
    c.found(&["s1"], "");
    for name in ["s2", "s3"] {
        join(&mut c, name);
        c.ready(name);
    }
    c.ok("snapshot save a.snapshot --data-dir s1");
    THREE.iter().for_each(|name| c.wipe(name));
    for name in THREE {
        c.ok(&restore(name));
    }
    c.restart("s1");
    c.ready("s1");
    c.restart("s2");
    exits(&mut c, "s2", REFUSED, Remedy::Rejoin);

    // Neither runs at the other's first start, and neither has the other in its flags.
    c.stop("s1");
    start(&mut c, "s3", "");
    c.ready("s3");
    c.restart("s1");
    c.ready("s1");
    reports(&c, "s1", Remedy::KeepOneCluster);
    reports(&c, "s3", Remedy::KeepOneCluster);
    for name in ["s3", "s2"] {
        c.wipe(name);
        join(&mut c, name);
        c.ready(name);
    }
    is_healthy(&c, "s1");
}

#[test]
fn a_copy_of_a_single_server_is_refused_or_reported() {
    let mut c = Cluster::new("clone");
    c.found(&["s1"], "");
    c.stop("s1");
    copy(&c, "s1", "s2");
    fs::remove_file(c.path("s2/kubeconfig")).unwrap();
    c.restart("s1");
    c.ready("s1");
    start(&mut c, "s2", "");
    exits(&mut c, "s2", REFUSED, Remedy::Rejoin);

    c.stop("s1");
    c.restart("s2");
    c.ready("s2");
    is_healthy(&c, "s2");
    c.restart("s1");
    reports(&c, "s2", Remedy::KeepOneCluster);
    c.stop("s1");
    is_healthy(&c, "s2");
}

#[test]
fn a_restored_directory_takes_any_name_of_the_list() {
    let mut c = Cluster::new("restore-name");
    c.found(&THREE, "");
    c.create("s1", "kept", 3);
    c.ok("snapshot save a.snapshot --kubeconfig s3/kubeconfig");
    THREE.iter().for_each(|name| c.wipe(name));
    c.ok(&restore("s1"));
    for name in THREE {
        c.restart(name);
        c.ready(name);
    }
    is_healthy(&c, "s1");
    assert_eq!(c.names("s3", "kept").len(), 3);
}

#[test]
fn a_server_takes_the_ranges_of_its_cluster_or_is_refused() {
    let mut c = Cluster::new("ranges");
    c.found(&THREE, "--service-cidr 10.50.0.0/16");
    c.ok("snapshot save a.snapshot --data-dir s1");
    let other = format!("{TOKEN} --service-cidr 10.51.0.0/16");
    c.wipe("s3");
    c.server("s3", &THREE, &other);
    exits(&mut c, "s3", USAGE, Remedy::UseClusterSettings);
    assert!(!c.path("s3/keys.json").exists() && !c.path("s3/authority.pem").exists(), "a refused server keeps keys");
    for is_empty in [false, true] {
        if is_empty {
            c.wipe("s3");
        }
        c.start("s3", &format!("server --name s3 --data-dir s3 {} {TOKEN}", c.list(&THREE)));
        c.ready("s3");
        is_healthy(&c, "s3");
    }
    let service = r#"{"metadata": {"name": "new"}, "spec": {"ports": [{"port": 80}]}}"#;
    let (_, created) = c.request("s3", "POST", "/api/v1/namespaces/default/services", service);
    assert!(created.contains(r#""clusterIP":"10.50."#), "{created}");
    c.server("s3", &THREE, &other);
    exits(&mut c, "s3", USAGE, Remedy::UseClusterSettings);

    // Earlier releases have left directories with other ranges.
    let known = fs::read_to_string(c.path("s3/cluster.json")).unwrap();
    fs::write(c.path("s3/cluster.json"), known.replace("10.50.0.0", "10.96.0.0")).unwrap();
    c.server("s3", &THREE, "");
    assert!(reports(&c, "s1", Remedy::UseClusterSettings).starts_with("s3: --service-cidr is 10.96.0.0/16"));
    c.server("s3", &THREE, "--service-cidr 10.50.0.0/16");
    is_healthy(&c, "s1");

    THREE.iter().for_each(|name| c.kill(name));
    c.ok(&restore("s4"));
    start(&mut c, "s4", &other);
    exits(&mut c, "s4", USAGE, Remedy::UseClusterSettings);
}

#[test]
fn a_real_node_joins_once_the_servers_have_left_the_hollow_range() {
    let mut c = Cluster::new("hollow-range");
    c.found(&THREE, "");
    c.create("s1", "kept", 1);
    c.agent("n1", "s1", "");
    c.node_ready("s1", "n1");
    let join = |c: &Cluster| c.request("s2", "POST", "/seaworthy/join/agent", r#"{"name": "n2", "is_real": true}"#);
    let (code, body) = join(&c);
    assert!(code == 400 && body.contains("restart all servers") && body.contains("--pod-cidr 10.244.0.0/16"), "{body}");

    // A cluster whose real nodes have a network of their own keeps growing.
    let node =
        r#"{"metadata": {"name": "n3"}, "status": {"nodeInfo": {"containerRuntimeVersion": "containerd://2.1.4"}}}"#;
    assert_eq!(c.request("s2", "POST", "/api/v1/nodes", node).0, 201);
    assert_eq!(c.request("s2", "POST", "/seaworthy/join/agent", r#"{"name": "n4", "is_real": true}"#).0, 200);
    assert_eq!(c.request("s2", "DELETE", "/api/v1/nodes/n3", "").0, 200);

    c.pods = PodRange::real();
    for name in THREE {
        c.server(name, &THREE, "");
        c.ready(name);
    }
    is_healthy(&c, "s1");
    let (code, body) = join(&c);
    assert!(code == 200 && body.contains(r#""pod_cidr":"10.244.0.0/16""#), "{code}");
    assert_eq!(c.request("s1", "POST", "/api/v1/nodes", r#"{"metadata": {"name": "n2"}}"#).0, 201);
    until("n2 has a range", || c.request("s1", "GET", "/api/v1/nodes/n2", "").1.contains(r#""podCIDR":"10.244."#));
    assert_eq!(c.request("s1", "GET", "/api/v1/namespaces/default/configmaps/kept-0", "").0, 200);
}

#[test]
fn a_pod_range_with_the_address_of_its_server_is_refused() {
    let c = Cluster::new("own-range");
    let refused = c.run("server --name s1 --data-dir s1 --address 192.0.2.11 --pod-cidr 192.0.0.0/16");
    assert!(refused.code == USAGE && refused.stderr.contains("contains this server's address"), "{refused:?}");
    assert!(!c.path("s1").exists());
}

#[test]
fn status_names_the_server_whose_restart_would_change_the_failover() {
    let mut c = Cluster::new("failover-flags");
    c.found(&THREE, "");
    c.server("s1", &THREE, "--failover fast");
    c.ready("s1");
    is_healthy(&c, "s2");
    let problem = "s1: the failover setting is --failover=fast, but --node-eviction-rate=0.5 on s2, s3;";
    for flags in ["--node-eviction-rate 0.5", ""] {
        c.server("s3", &THREE, flags);
        c.ready("s3");
        until(problem, || problems(&c, "s2").iter().any(|it| it.starts_with(problem)));
    }
    c.server("s1", &THREE, "");
    is_healthy(&c, "s2");
}

#[test]
fn status_names_the_server_whose_settings_differ() {
    let mut c = Cluster::new("settings");
    c.found(&THREE, "");
    let header = "apiVersion: kubescheduler.config.k8s.io/v1\nkind: KubeSchedulerConfiguration\n";
    fs::write(c.path("usual.yaml"), header).unwrap();
    fs::write(c.path("other.yaml"), format!("{header}percentageOfNodesToScore: 7\n")).unwrap();
    let flags = [
        "--disable ingress",
        "--enable-admission-plugins OwnerReferencesPermissionEnforcement",
        "--scheduler-config other.yaml",
        "--service-account-issuer https://issuer.invalid",
    ];
    c.server("s1", &THREE, &flags.join(" "));
    c.ready("s1");
    reports(&c, "s2", Remedy::UseClusterSettings);
    let problems = problems(&c, "s2");
    for flag in flags.map(|flag| flag.split(' ').next().unwrap()) {
        assert!(problems.iter().any(|it| it.starts_with(&format!("s1: {flag} is "))), "{flag}: {problems:?}");
    }
    c.server("s1", &THREE, "--scheduler-config usual.yaml --forget *");
    is_healthy(&c, "s2");
}

#[test]
fn all_servers_move_at_once() {
    let mut c = Cluster::new("move-all");
    c.found(&THREE, "");
    c.create("s1", "kept", 3);
    THREE.iter().for_each(|name| c.kill(name));
    let moved = |c: &mut Cluster, name, to, flags: &str| {
        c.start(name, &format!("server --data-dir {name} --address {},{} {flags}", c.peer(to), c.api(to)));
    };
    // The server that the others join through starts last.
    let join = format!("--join https://{}", c.api("s4"));
    moved(&mut c, "s2", "s5", &join);
    moved(&mut c, "s3", "s6", &join);
    reports(&c, "s2", Remedy::GiveJoin);
    moved(&mut c, "s1", "s4", "");
    is_healthy(&c, "s1");
    c.kill("s1");
    c.create("s2", "after", 1);
    assert_eq!(c.names("s3", "kept").len(), 3);
}

#[test]
fn a_single_server_starts_although_its_unused_segment_is_damaged() {
    let mut c = Cluster::new("spare");
    c.found(&["s1"], "");
    c.create("s1", "kept", 3);
    let spare = c.path("s1/store/wal-0000000000000002.log");
    for length in [None, Some(0)] {
        until("the next segment is prepared", || spare.exists());
        c.stop("s1");
        let mut bytes = fs::read(&spare).unwrap();
        bytes[20] ^= 1;
        fs::write(&spare, &bytes[..length.unwrap_or(bytes.len())]).unwrap();
        c.restart("s1");
        c.ready("s1");
        assert_eq!(c.names("s1", "kept").len(), 3);
    }
}

fn restore(dir: &str) -> String {
    format!("snapshot restore a.snapshot {TOKEN} --data-dir {dir}")
}

/// Starts a server that joins through s1.
fn join(c: &mut Cluster, name: &str) {
    let flags = format!("--join https://{} {TOKEN}", c.api("s1"));
    start(c, name, &flags);
}

/// Starts a server without a list.
fn start(c: &mut Cluster, name: &str, flags: &str) {
    c.start(
        name,
        &format!("server --name {name} --data-dir {name} --address {},{} {flags}", c.peer(name), c.api(name)),
    );
}

fn copy(c: &Cluster, from: &str, to: &str) {
    assert!(Command::new("cp").args(["-a", from, to]).current_dir(c.path("")).status().unwrap().success());
}

/// Runs a command that must fail with a remedy, and returns its message.
#[track_caller]
fn refused(c: &Cluster, arguments: &str, remedy: Remedy) -> String {
    let output = c.run(arguments);
    assert!(output.code == 1 && Remedy::find(&output.stderr).contains(&remedy), "{arguments}: {output:?}");
    output.stderr
}

#[track_caller]
fn exits(c: &mut Cluster, name: &str, code: i32, remedy: Remedy) {
    assert_eq!(c.exited(name), code);
    let log = c.log(name);
    assert_eq!(Remedy::find(log.lines().find(|line| line.starts_with("seaworthy: ")).unwrap()), [remedy], "{log}");
}

/// Returns the problems in the status of one server, or none if it does not respond.
fn problems(c: &Cluster, server: &str) -> Vec<String> {
    let output = c.run(&format!("status -o json --kubeconfig {server}/kubeconfig"));
    serde_json::from_str(&output.stdout).map(|status: ClusterStatus| status.problems).unwrap_or_default()
}

/// Waits for a problem with a remedy, and returns it.
#[track_caller]
fn reports(c: &Cluster, server: &str, remedy: Remedy) -> String {
    let mut found = None;
    until(&format!("{server} reports {remedy:?}"), || {
        found = problems(c, server).into_iter().find(|problem| Remedy::find(problem).contains(&remedy));
        found.is_some()
    });
    found.unwrap()
}

#[track_caller]
fn is_healthy(c: &Cluster, server: &str) {
    until("all is well", || c.run(&format!("status --kubeconfig {server}/kubeconfig")).code == 0);
}
