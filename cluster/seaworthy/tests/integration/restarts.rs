//! Servers and agents that start with other settings, less memory, or without some of their files.

use crate::fixture::Cluster;
use crate::host::{accepts, simulated, until};
use expect_test::expect;
use remedy::Remedy;
use std::fs;
use std::path::Path;

const DEFAULT: &str = "/api/v1/namespaces/default";
const RANGE: &str = "/apis/networking.k8s.io/v1/servicecidrs/kubernetes";

fn get(c: &Cluster, server: &str, path: &str) -> String {
    c.request(server, "GET", path, "").1
}

/// Waits until a process has logged `started` or failed, and returns its error.
fn failure(c: &mut Cluster, name: &str, started: &str) -> Option<String> {
    let error = || c.log(name).lines().find(|line| line.starts_with("seaworthy: ")).map(str::to_owned);
    until("the start ends", || error().is_some() || c.log(name).contains(started));
    error().inspect(|_| assert_ne!(c.exited(name), 0))
}

/// Returns all files and directories below `dir`, each before its parent.
fn entries(dir: &Path) -> Vec<String> {
    let mut names: Vec<_> =
        fs::read_dir(dir).unwrap().map(|it| it.unwrap().file_name().into_string().unwrap()).collect();
    names.sort();
    let with_children = |name: String| {
        let children = if dir.join(&name).is_dir() { entries(&dir.join(&name)) } else { Vec::new() };
        children.into_iter().map(|child| format!("{name}/{child}")).chain([name.clone()]).collect::<Vec<_>>()
    };
    names.into_iter().flat_map(with_children).collect()
}

/// Starts a process without each of its files in turn, and without each of `groups`. A start must either fail until the
/// files are back, or pass `is_same`. Returns the files whose loss is refused.
fn lose_each_file(c: &mut Cluster, name: &str, started: &str, groups: &[&str], is_same: impl Fn(&Cluster)) -> String {
    let (dir, mut refused) = (c.path(name), Vec::new());
    c.stop(name);
    for (round, group) in entries(&dir).into_iter().chain(groups.iter().map(|it| (*it).to_owned())).enumerate() {
        let moves =
            group.split(' ').enumerate().map(|(at, file)| (dir.join(file), c.path(&format!("{name}-{round}-{at}"))));
        let moves: Vec<_> = moves.filter(|(file, away)| fs::rename(file, away).is_ok()).collect();
        c.restart(name);
        if let Some(error) = failure(c, name, started) {
            assert!(!Remedy::find(&error).is_empty() || error.contains(&group), "without {group}: {error}");
            for (file, away) in moves {
                assert!(!file.exists(), "{} was created again before this error: {error}", file.display());
                fs::rename(away, file).unwrap();
            }
            refused.push(group.replace(|it: char| it.is_ascii_digit(), ""));
            c.restart(name);
            assert_eq!(failure(c, name, started), None, "with {group} back");
        }
        println!("without {group}");
        is_same(c);
        c.stop(name);
    }
    refused.join("\n")
}

#[test]
fn a_server_without_one_of_its_files_is_the_same_or_refuses_to_start() {
    let mut c = Cluster::new("each-server-file");
    c.found(&["s1"], "--service-cidr 10.50.0.0/16");
    let secret = r#"{"metadata": {"name": "kept"}, "stringData": {"a": "b"}}"#;
    assert_eq!(c.request("s1", "POST", &format!("{DEFAULT}/secrets"), secret).0, 201);
    c.start("s1", &format!("server --name s1 --data-dir s1 {}", c.list(&["s1"])));
    c.ready("s1");
    let identity = |c: &Cluster| {
        let files = ["authority.pem", "server-token", "agent-token", "token", "token-key.pem", "encryption-keys"];
        let service = r#"{"metadata": {"name": "a"}, "spec": {"clusterIP": "10.50.1.1", "ports": [{"port": 80}]}}"#;
        assert_eq!(c.request("s1", "POST", &format!("{DEFAULT}/services?dryRun=All"), service).0, 201);
        (files.map(|file| fs::read(c.path("s1").join(file)).unwrap()), get(c, "s1", &format!("{DEFAULT}/secrets/kept")))
    };
    let before = identity(&c);
    let groups = ["keys.json authority.pem", "keys.json token-key.pem", "keys.json authority.pem store"];
    let refused = lose_each_file(&mut c, "s1", "token for agents", &groups, |c| {
        c.ready("s1");
        assert!(identity(c) == before);
    });
    expect![[r#"
        VERSION
        encryption-keys
        settings.json
        store/VERSION
        store/snap-.db
        store/wal-.log
        store
        keys.json authority.pem
        keys.json token-key.pem
        keys.json authority.pem store"#]]
    .assert_eq(&refused);
}

#[test]
fn an_agent_without_one_of_its_files_is_the_same_or_refuses_to_start() {
    let mut c = Cluster::new("each-agent-file");
    c.found(&["s1"], "");
    c.agent("n1", "s1", "");
    c.run_pod("s1", "kept");
    let refused = lose_each_file(&mut c, "n1", "the agent runs", &[], |c| {
        until("the pod serves", || c.request("s1", "GET", &format!("{DEFAULT}/pods/kept/log"), "").0 == 200);
    });
    assert_eq!(refused, "VERSION\nnodes/n\nnodes\nsettings.json");
}

#[test]
fn settings_that_are_left_out_stay_and_a_name_cannot_change() {
    let mut c = Cluster::new("kept-settings");
    fs::write(c.path("policy"), "{apiVersion: audit.k8s.io/v1, kind: Policy, rules: [{level: Metadata}]}").unwrap();
    c.found(&["s1"], "--audit-policy-file policy --audit-log-path audit.log");
    for (flags, is_audited) in [("", true), ("--forget audit-log-path", false), ("", false)] {
        c.stop("s1");
        fs::write(c.path("audit.log"), "").unwrap();
        c.start("s1", &format!("server --data-dir s1 {flags}"));
        c.ready("s1");
        assert_eq!(fs::read(c.path("audit.log")).unwrap().is_empty(), !is_audited, "{flags}");
    }

    c.agent("n1", "s1", "--node-taint a=b:NoSchedule");
    c.node_ready("s1", "n1");
    c.start("n1", &format!("agent --node n2 --data-dir n1 --server {} --token-file agent-token", c.api("s1")));
    c.refused("n1", 2, Remedy::UninstallNode.text());
    assert_eq!(c.request("s1", "DELETE", "/api/v1/nodes/n1", "").0, 200);
    c.start("n1", &format!("agent --data-dir n1 --server {}", c.api("s1")));
    c.node_ready("s1", "n1");
    assert!(get(&c, "s1", "/api/v1/nodes/n1").contains(r#""key":"a""#));

    c.up("u2", "--service-cidr 10.50.0.0/16");
    c.ready("u2");
    c.up("u2", "--service-cidr 10.60.0.0/16");
    c.refused("u2", 2, "has --service-cidr 10.50.0.0/16, not 10.60.0.0/16");
    c.up("u2", "");
    c.ready("u2");
    c.logged("u2", "--service-cidr is not set, and keeps the value 10.50.0.0/16");
    assert!(get(&c, "u2", RANGE).contains("10.50.0.0/16"));
}

#[test]
fn a_server_that_has_not_joined_yet_founds_no_cluster_without_its_flags() {
    let mut c = Cluster::new("lost-join");
    c.found(&["s1"], "");
    c.stop("s1");
    let alone = format!("server --name s2 --data-dir s2 --address {},{}", c.peer("s2"), c.api("s2"));
    c.start("s2", &format!("{alone} --join {} --token-file server-token", c.api("s1")));
    c.logged("s2", "waiting to join");
    c.start("s2", &alone);
    c.refused("s2", 2, Remedy::GiveJoin.text());
}

#[test]
fn a_dangling_link_is_no_new_directory() {
    let c = Cluster::new("dangling");
    std::os::unix::fs::symlink("disk/data", c.path("link")).unwrap();
    for command in ["up", "server", "agent"] {
        for dir in ["link", "link/below"] {
            let output = c.run(&format!("{command} --data-dir {dir}"));
            assert!(output.code == 1 && output.stderr.contains("mount its disk"), "{output:?}");
        }
    }
    assert!(!c.path("disk").exists());
}

#[test]
fn an_agent_keeps_its_pods_if_its_server_founds_a_new_cluster() {
    for has_same_keys in [true, false] {
        let mut c = Cluster::new("founded-again");
        c.found(&["s1"], "");
        c.agent("n1", "s1", "");
        let address = crate::nodes::run_pod(&c, "s1", "n1", "kept");
        until("the pod listens", || accepts(&address));
        c.stop("s1");
        fs::rename(c.path("s1"), c.path("unmounted")).unwrap();
        if has_same_keys {
            // This is what SEAWORTHY_SECRETS leaves in an empty directory.
            fs::create_dir(c.path("s1")).unwrap();
            fs::write(c.path("s1/provisional"), "founding\n").unwrap();
            for file in ["VERSION", "keys.json", "encryption-keys"] {
                fs::copy(c.path("unmounted").join(file), c.path("s1").join(file)).unwrap();
            }
        }
        c.restart("s1");
        c.ready("s1");
        fs::copy(c.path("s1/agent-token"), c.path("agent-token")).unwrap();
        c.restart("n1");
        c.logged("n1", "n1 belongs to another cluster than these servers");
        assert!(accepts(&address));

        c.wipe("s1");
        fs::rename(c.path("unmounted"), c.path("s1")).unwrap();
        c.restart("s1");
        c.ready("s1");
        c.run_pod("s1", "later");
        assert!(accepts(&address));
    }
}

#[test]
fn a_small_server_cannot_join_and_one_that_has_shrunk_is_named() {
    let mut c = Cluster::new("small-server");
    let set_memory = |mebibytes: u64| simulated(|host| host.set_memory(mebibytes << 20));
    set_memory(4096);
    c.found(&["s1"], "");
    let large =
        serde_json::json!({"metadata": {"generateName": "a"}, "data": {"a": "x".repeat(1_000_000)}}).to_string();
    (0..14).for_each(|_| assert_eq!(c.request("s1", "POST", &format!("{DEFAULT}/configmaps"), &large).0, 201));
    let is_named = |c: &Cluster, name: &str| {
        let status = c.run("status --data-dir s1").stdout;
        assert!(!status.contains("delete objects"), "{status}");
        status.contains(&format!("{name}: its memory or its --quota-bytes lowers the cluster's quota from 992.0 MiB"))
    };

    let address = format!("--address {},{}", c.peer("s2"), c.api("s2"));
    set_memory(190);
    c.start(
        "s2",
        &format!("server --name s2 --data-dir s2 {address} --join {} --token-file server-token", c.api("s1")),
    );
    c.refused("s2", 2, Remedy::AddMemory.text());
    assert!(!c.ok("member list --data-dir s1").contains("s2"));

    c.restart("s1");
    c.ready("s1");
    assert!(is_named(&c, "s1"));

    set_memory(4096);
    for name in ["s1", "s2"] {
        c.restart(name);
        c.ready(name);
    }
    set_memory(190);
    c.restart("s2");
    until("s2 is named", || is_named(&c, "s2"));
    assert!(!is_named(&c, "s1"));
}
