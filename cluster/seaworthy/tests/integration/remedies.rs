//! Mistakes with clocks, keys, files and copies of machines: each is reported with a remedy, and that remedy works.

use crate::fixture::Cluster;
use crate::host::{unix_seconds, until};
use remedy::Remedy;
use rt::time::Timestamp;
use rt::tls::{CertificateRequest, ServerTls, Usage, Validity};
use seaworthy::ClusterStatus;
use serde_json::Value;
use std::fs;
use std::process::Command;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Returns a validity in days from now.
fn days(from: i64, until: i64) -> Validity {
    let now = unix_seconds();
    let [from, until] = [from, until].map(|days| Timestamp { unix_ns: (now + days * 86_400) * 1_000_000_000 });
    Validity { from, until }
}

/// Returns the problems that `status` finds through s1, one per line.
fn problems(c: &Cluster) -> String {
    let output = c.run("status --data-dir s1 -o json");
    let status: ClusterStatus = serde_json::from_str(&output.stdout).unwrap();
    assert_eq!(output.code == 0, status.problems.is_empty());
    status.problems.join("\n")
}

/// Removes an agent's certificates and starts it again, with the token of `server`.
fn rejoin(c: &mut Cluster, node: &str, server: &str) {
    c.kill(node);
    fs::remove_file(c.path(node).join("agent.json")).unwrap();
    fs::copy(c.path(server).join("agent-token"), c.path("agent-token")).unwrap();
    c.agent(node, server, "");
    c.run_pod(server, "after-rejoining");
}

#[test]
fn a_lone_server_keeps_an_authority_of_any_validity_until_it_is_rotated() {
    let mut c = Cluster::new("validity");
    c.found(&["s1"], "");
    let (clock, rotate) = (Remedy::CorrectClock, Remedy::RotateAuthority);
    for (validity, remedies) in
        [(days(-9, 350), &[rotate][..]), (days(-9, -1), &[clock, rotate]), (days(1, 3650), &[clock, rotate])]
    {
        c.kill("s1");
        let pair = rt::tls::authority("seaworthy-ca", validity).unwrap();
        fs::write(c.path("s1/authority.pem"), format!("{}{}", pair.certificate, pair.key)).unwrap();
        c.restart("s1");
        c.logged("s1", "token for agents");
        c.ready("s1");
        assert_eq!(c.authority("s1"), pair);
        assert_eq!(Remedy::find(&problems(&c)), remedies);
        c.logged("s1", rotate.text());
        c.rotate_authority("s1");
        assert_eq!(problems(&c), "");
    }
}

#[test]
fn a_rotation_without_pauses_keeps_the_nodes_that_run() {
    let mut c = Cluster::new("hasty-rotation");
    c.found(&["s1"], "");
    c.agent("n1", "s1", "");
    c.run_pod("s1", "before");
    c.rotate_authority("s1");
    c.run_pod("s1", "after");
}

#[test]
fn a_certificate_outside_its_validity_is_blamed_on_a_clock() {
    let mut c = Cluster::new("clock");
    c.found(&["s1", "s2"], "");
    // This server requests the name s2.
    let joining =
        format!("--address {},{} --join {} --token-file server-token", c.peer("s9"), c.api("s9"), c.api("s1"));
    c.start("s9", &format!("server --name s2 --data-dir s9 {joining}"));
    c.logged("s9", Remedy::ChooseAnotherName.text());
    c.kill("s2");
    until("s2 counts as lost", || Remedy::find(&problems(&c)).contains(&Remedy::StartOrRecover));

    let (authority, address) = (c.authority("s1"), c.api("s2"));
    let names = vec![address.rsplit_once(':').unwrap().0.to_owned(), "kubernetes".to_owned()];
    let wanted = CertificateRequest { common_name: "s2".to_owned(), organization: None, names, usage: Usage::Server };
    let early = rt::tls::issue(&authority, &wanted, days(1, 366)).unwrap();
    let ahead = api::Timestamp::from_second(days(2, 2).from.unix_ns / 1_000_000_000).unwrap();
    let date = ahead.strftime("%a, %d %b %Y %H:%M:%S GMT");
    let response = format!("HTTP/1.1 200 OK\r\ndate: {date}\r\ncontent-length: 0\r\n\r\n");
    crate::host::spawn(async move {
        let listener = rt::net::TcpListener::bind(&address).await.unwrap();
        let tls = ServerTls::new(&early, &authority.certificate).unwrap();

        while let Ok((stream, _)) = listener.accept().await {
            let Ok(mut stream) = stream.secure(&tls).await else { continue };
            drop(stream.read(&mut [0; 1024]).await);
            drop(stream.write_all(response.as_bytes()).await);
            drop(stream.shutdown().await);
        }
    });
    until("s2 counts as running", || !problems(&c).contains("does not answer"));
    for printed in [problems(&c), c.run("status --kubeconfig s2/kubeconfig").stderr] {
        assert!(printed.contains("2 days ahead of") && Remedy::find(&printed) == [Remedy::CorrectClock], "{printed}");
    }
    // The impostor cannot hand out keys, and earlier releases kept them after a refusal.
    for file in ["keys.json", "encryption-keys", "authority.pem"] {
        std::fs::copy(c.path(&format!("s1/{file}")), c.path(&format!("s9/{file}"))).unwrap();
    }
    c.restart("s9");
    c.logged("s9", "the member named s2 still runs");
}

#[test]
fn a_learner_with_a_closed_peer_port_is_named_and_blocks_no_token() {
    let mut c = Cluster::new("stuck-learner");
    c.found(&["s1"], "");
    let addresses = format!("--address {},{} --listen-peer {}", c.peer("s2"), c.api("s2"), c.peer("s9"));
    let joining = format!("--join {} --token-file server-token", c.api("s1"));
    c.start("s2", &format!("server --name s2 --data-dir s2 {addresses} {joining}"));
    until("s2 is listed", || problems(&c).contains("s2: "));
    let advice = format!("at {}; if that lasts, {}", c.peer("s2"), Remedy::CheckPeerPort);
    assert!(problems(&c).contains(&advice), "{}", problems(&c));
    c.kill("s2");
    c.ok("rotate server-token --data-dir s1");
    c.ok("rotate admin-token --data-dir s1");
}

#[test]
fn an_agent_returns_from_the_test_of_a_backup() {
    let mut c = Cluster::new("backup-test");
    c.found(&["s1"], "");
    c.agent("n1", "s1", &format!("--server {}", c.api("s2")));
    c.node_ready("s1", "n1");
    c.ok("snapshot save tried --data-dir s1");
    c.kill("s1");
    c.ok("snapshot restore tried --data-dir s2 --token-file server-token");
    c.server("s2", &["s2"], "");
    c.ready("s2");
    c.run_pod("s2", "on-trial");
    c.kill("s2");
    c.restart("s1");
    c.ready("s1");
    c.agent("n1", "s1", "");
    c.logged("n1", Remedy::RejoinAgent.text());
    assert!(c.log("n1").contains("the earlier generation 0"), "{}", c.log("n1"));
    rejoin(&mut c, "n1", "s1");
}

#[test]
fn an_agent_returns_to_a_retired_authority_only_by_joining_again() {
    let mut c = Cluster::new("retired-authority");
    c.found(&["s1"], "");
    c.agent("n1", "s1", "");
    c.node_ready("s1", "n1");
    c.ok("snapshot save before --data-dir s1");
    c.ok("rotate authority trust --data-dir s1");
    c.ok("rotate authority switch --data-dir s1");
    until("n1 follows", || !c.run("rotate authority retire --data-dir s1").stdout.contains("Nodes"));
    c.ok("rotate authority retire --yes --data-dir s1");
    let kept = || serde_json::from_slice::<Value>(&fs::read(c.path("n1/agent.json")).unwrap()).unwrap();
    until("n1 retires the authority", || kept()["retired"][0].is_string());

    c.wipe("s1");
    c.ok("snapshot restore before --data-dir s1 --token-file server-token");
    c.restart("s1");
    c.ready("s1");
    c.logged("n1", Remedy::RejoinAgent.text());
    assert!(c.log("n1").contains("authority was retired"));
    rejoin(&mut c, "n1", "s1");
}

#[test]
fn the_copy_of_a_node_is_reported_and_stands_by() {
    let mut c = Cluster::new("cloned-node");
    c.found(&["s1", "s2"], "");
    let [first, moved, copy] = [7, 8, 9].map(|number| c.pods.node(number).to_string());
    let node = |c: &Cluster| serde_json::from_str::<Value>(&c.request("s1", "GET", "/api/v1/nodes/n1", "").1).unwrap();
    let is_at = |c: &Cluster, ip: &str| node(c)["status"]["addresses"][0]["address"] == ip;
    for ip in [&first, &moved] {
        c.agent("n1", "s1", &format!("--ip {ip}"));
        until("the Node has the address", || is_at(&c, ip));
    }
    assert_eq!(problems(&c), "");

    c.kill("n1");
    assert!(Command::new("cp").args(["-a", "n1", "copy"]).current_dir(c.path("")).status().unwrap().success());
    c.restart("n1");
    c.start("copy", &format!("agent --node n1 --data-dir copy --ip {copy} --server {}", c.api("s2")));
    c.logged("copy", "stands by");
    c.logged("n1", Remedy::SeparateClones.text());
    until("status names the node", || problems(&c).starts_with("n1: "));
    assert_eq!(Remedy::find(&problems(&c)), [Remedy::SeparateClones]);
    until("there is an Event", || c.request("s1", "GET", "/api/v1/events", "").1.contains("DuplicateNodeIdentity"));
    until("the first machine has the Node", || is_at(&c, &moved));
    assert!((0..50).all(|_| is_at(&c, &moved)));

    c.kill("n1");
    until("the remaining machine has the Node", || is_at(&c, &copy));
    assert_eq!(problems(&c), "");
}

#[test]
fn files_that_were_cut_off_are_written_again() {
    let mut c = Cluster::new("cut-off");
    c.found(&["s1"], "");
    for (file, text) in [("kubeconfig", ""), ("kubeconfig", "# Writ\0\0"), ("VERSION", ""), ("VERSION", "seaw")] {
        c.kill("s1");
        let (path, whole) = (c.path("s1").join(file), fs::read(c.path("s1").join(file)).unwrap());
        fs::write(&path, text).unwrap();
        c.restart("s1");
        until("the file is whole", || fs::read(&path).unwrap() == whole);
    }
    c.kill("s1");
    fs::write(c.path("s1/VERSION"), "").unwrap();
    let agent = c.run(&format!("agent --node n1 --data-dir s1 --server {}", c.api("s1")));
    assert!(agent.stderr.contains("VERSION is empty"), "{agent:?}");
    fs::write(c.path("s1/kubeconfig"), "notes").unwrap();
    c.restart("s1");
    assert_eq!((c.exited("s1"), Remedy::find(&c.log("s1"))), (1, vec![Remedy::MoveFileAway]));
}

#[test]
fn the_key_file_is_remembered_by_its_absolute_path() {
    let mut c = Cluster::new("relative-key-file");
    c.found(&["s1"], "--encryption-key-file apart/keys");
    c.kill("s1");
    let stored: Value = serde_json::from_slice(&fs::read(c.path("s1/keys.json")).unwrap()).unwrap();
    assert_eq!(stored["key_file"].as_str(), c.path("apart/keys").canonicalize().unwrap().to_str());
    c.server("s1", &["s1"], "--encryption-key-file mistyped/keys");
    assert_eq!(c.exited("s1"), 1);
    assert!(!c.path("mistyped").exists());
}

#[test]
fn a_kubeconfig_has_the_address_of_its_data_directory() {
    let mut c = Cluster::new("kubeconfig-address");
    c.found(&["s1"], "");
    assert!(c.ok("kubeconfig --data-dir s1 --user ann").contains(&format!("server: https://{}\n", c.api("s1"))));
}

#[test]
fn kubeconfig_finds_the_default_directory_of_a_server() {
    let mut c = Cluster::new("kubeconfig-default");
    c.found(&["s1"], "");
    std::os::unix::fs::symlink("s1", c.path("seaworthy-server")).unwrap();
    assert!(c.ok("kubeconfig --user ann").contains(&c.api("s1")));
}

#[test]
fn the_name_of_another_machine_in_the_list_is_pointed_out() {
    let c = Cluster::new("foreign-name");
    let output = c.run("server --name s1 --data-dir s1 --server s1=192.0.2.1:2380,192.0.2.1:6443");
    assert!(output.code == 1 && output.stderr.contains("check that --name selects this machine's entry"), "{output:?}");
}
