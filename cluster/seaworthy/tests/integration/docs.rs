//! Checks that the commands in the documentation parse, and that the files of the production guide make a cluster.

#[path = "../../../../harness/xtask/src/commands.rs"]
mod commands;

use crate::fixture::Cluster;
use crate::host::until;
use std::fs;
use std::process::Command;

const PRODUCTION: &str = include_str!("../../../../docs/guides/production.md");

#[test]
fn documented_commands_are_understood() {
    let all = commands::of("seaworthy");
    assert!(all.len() > 20, "{all:?}");
    let mut wrong = Vec::new();
    for words in all {
        // With `--help`, a command parses its arguments and then exits without doing anything.
        let output = Command::new(env!("CARGO_BIN_EXE_seaworthy")).args(&words).arg("--help").output().unwrap();
        if !output.status.success() {
            wrong.push(format!("seaworthy {}: {}", words.join(" "), String::from_utf8_lossy(&output.stderr)));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
fn the_files_of_the_production_guide_make_a_cluster() {
    let mut cluster = Cluster::real("production");
    for name in ["s1", "s2", "s3"] {
        let file = guide_file(&cluster, "server.toml").replace(r#"name = "s1""#, &format!(r#"name = "{name}""#));
        fs::write(cluster.path(&format!("{name}.toml")), file).unwrap();
        let token = if name == "s1" { "" } else { "--token-file s1/server-token" };
        cluster.start(name, &format!("server --config {name}.toml --data-dir {name} {token}"));
        until("there is a token", || cluster.path("s1/server-token").exists());
    }
    until("the status is good", || cluster.run("status --data-dir s1").code == 0);
    let status = cluster.ok("status --data-dir s1");
    assert_eq!([" leader ", " voter ", " Ready "].map(|word| status.matches(word).count()), [1, 2, 3], "{status}");

    // Real containers need root.
    fs::write(cluster.path("n1.toml"), guide_file(&cluster, "node.toml")).unwrap();
    cluster.start("n1", "agent --config n1.toml --data-dir n1 --token-file s1/agent-token --runtime hollow");
    cluster.node_ready("s1", "n1");
}

/// Returns a file of the production guide, with this cluster's addresses.
fn guide_file(cluster: &Cluster, name: &str) -> String {
    let (_, rest) = PRODUCTION.split_once(&format!("# /etc/seaworthy/{name}\n")).unwrap();
    let mut file = rest.split_once("```").unwrap().0.to_owned();
    for number in 1..=3 {
        let server = format!("s{number}");
        file = file.replace(&format!("10.0.0.1{number}:6443"), &cluster.api(&server));
        file = file.replace(&format!("10.0.0.1{number}:2380"), &cluster.peer(&server));
    }
    assert!(!file.contains("10.0.0."), "an address would lead off this machine: {file}");
    file
}
