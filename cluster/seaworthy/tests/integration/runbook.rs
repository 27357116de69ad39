//! Runs the commands of docs/cluster/runbook.md in order, and follows its comments to stop or wait for a process.

use crate::fixture::Cluster;
use crate::host::until;
use std::process::Command;

const RUNBOOK: &str = include_str!("../../../../docs/cluster/runbook.md");

#[test]
#[ignore = "needs kubectl"]
fn the_commands_of_the_runbook_work() {
    needs::programs(&["kubectl"]);
    let mut cluster = Cluster::real("runbook");
    let blocks = RUNBOOK.split("```").skip(1).step_by(2).map(|block| block.strip_prefix("sh\n").unwrap());
    for line in blocks.flat_map(str::lines) {
        println!("{line}");
        let line = with_own_addresses(&cluster, line);
        perform(&mut cluster, &line);
    }
    assert_eq!(cluster.exited("s4"), 3);
    assert!(cluster.path("snapshots").read_dir().unwrap().count() > 0);
    // "swordfish" in base64.
    assert!(cluster.request("s6", "GET", "/api/v1/namespaces/default/secrets/precious", "").1.contains("c3dvcmRmaXNo"));
}

/// Replaces the page's addresses, which other clusters on this machine may use.
fn with_own_addresses(cluster: &Cluster, line: &str) -> String {
    (1..=9).fold(line.to_owned(), |line, number| {
        let (api, peer) = (cluster.api(&format!("s{number}")), cluster.peer(&format!("s{number}")));
        let flags = format!("--address {peer},{api} --pod-cidr {}", cluster.pods);
        line.replace(&format!("127.0.0.1{number}:6443"), &api).replace(&format!("--address 127.0.0.1{number}"), &flags)
    })
}

fn perform(cluster: &mut Cluster, line: &str) {
    let names_after = |verb| line.strip_prefix(verb).map(|names| names.trim_end_matches('.').split(", "));
    if let Some(names) = names_after("# Stop ") {
        names.for_each(|name| cluster.stop(name));
    } else if let Some(names) = names_after("# Wait for ") {
        names.for_each(|name| if name.starts_with('n') { cluster.node_ready("s1", name) } else { cluster.ready(name) });
    } else if let Some(arguments) = line.strip_prefix("seaworthy ") {
        seaworthy(cluster, arguments);
    } else {
        assert!(!line.starts_with('#'), "unknown instruction: {line}");
        let dir = cluster.path("");
        let output = Command::new("sh").args(["-c", line]).current_dir(&dir).env("HOME", &dir).output().unwrap();
        assert!(output.status.success(), "{line}: {output:?}");
    }
}

fn seaworthy(cluster: &mut Cluster, arguments: &str) {
    if let Some(arguments) = arguments.strip_suffix('&') {
        let name = arguments.split(' ').skip_while(|word| *word != "--data-dir").nth(1).unwrap();
        cluster.start(name, arguments);
    } else if let Some(arguments) = arguments.strip_suffix("# exits with 1") {
        assert_eq!(cluster.run(arguments).code, 1);
    } else if arguments.starts_with("status") {
        // The page says to repeat this command, and no other.
        until("the status is good", || cluster.run(arguments).code == 0);
    } else {
        println!("{}", cluster.ok(arguments));
    }
}
