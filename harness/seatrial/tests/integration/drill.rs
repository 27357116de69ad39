//! Tests `seatrial drill` from a shell, outside the checkout.

use crate::commands::{Ended, Folder};
use serde_json::Value;
use std::fs;
use std::path::Path;
use std::process::Command;

/// Creates a folder with a rendered chart, whose database has a single replica, and the same from a cluster.
fn folder(name: &str) -> Folder {
    let (folder, inputs) = (Folder::new(name), Path::new("../suites/drill/tests/integration/inputs"));
    fs::create_dir_all(folder.0.join("Ann's shop/base")).unwrap();
    fs::copy(inputs.join("helm.yaml"), folder.0.join("Ann's shop/base/all.yaml")).unwrap();
    fs::copy(inputs.join("cluster.json"), folder.0.join("cluster.json")).unwrap();
    folder
}

fn shell(folder: &Folder, script: &str) -> Ended {
    let programs = Path::new(env!("CARGO_BIN_EXE_seatrial")).parent().unwrap();
    let path = format!("{}:{}:/usr/bin:/bin", folder.0.display(), programs.display());
    let output = Command::new("sh").args(["-c", script]).env_clear().env("PATH", path).current_dir(&folder.0).output();
    Ended::from(&output.unwrap())
}

/// Checks that a command finds a weakness, and that the finding's own command gives the same timeline.
fn check_repeats(folder: &Folder, command: &str) {
    let finding = |command: &str| {
        let ended = shell(folder, &format!("{command} --no-remedies --json"));
        assert_eq!(ended.code, Some(11), "{command}: {ended:?}");
        serde_json::from_str::<Value>(&ended.out).unwrap()["findings"][0].take()
    };
    let first = finding(&format!("{command} --only drain --seed 2"));
    assert_eq!([&first["subject"]["name"], &first["violation"]], ["db", "outage"], "{first}");
    let again = finding(first["repeat"].as_str().unwrap());
    assert_eq!([&first["summary"], &first["timeline"]], [&again["summary"], &again["timeline"]]);
}

#[test]
fn findings_of_directories_and_pipes_repeat() {
    let folder = folder("drill-repeat");
    check_repeats(&folder, r#"seatrial drill -f "Ann's shop" -n shop --nodes 2 --out "Ann's shop/report""#);
    check_repeats(&folder, "cat */base/all.yaml | seatrial drill -f - --nodes 2");
    let written = shell(
        &folder,
        r#"show() { for it in "$1"/*; do [ -d "$it" ] && show "$it" || cat "$it"; done; }; show target"#,
    );
    assert!(!written.out.is_empty() && !written.out.contains("hunter2"), "{written:?}");
}

#[test]
fn findings_of_a_cluster_repeat_without_it() {
    let folder = folder("drill-cluster");
    let kubectl = r#"#!/bin/sh
        echo "$@" >>calls
        case $2 in deployments*) cat cluster.json && rm cluster.json ;; *) echo 'Error from server (Forbidden)' >&2; exit 1 ;; esac"#;
    fs::write(folder.0.join("script"), kubectl).unwrap();
    check_repeats(&folder, "install script kubectl && seatrial drill --context test -n shop");
    for call in fs::read_to_string(folder.0.join("calls")).unwrap().lines() {
        assert!(call.starts_with("get ") && call.ends_with("--context=test --namespace=shop"), "{call}");
        assert!(!call.contains("secrets") && !call.contains("configmaps"), "{call}");
    }
}

#[test]
fn exit_codes_tell_passes_from_failures_and_bad_input() {
    let folder = folder("drill-codes");
    let chart = fs::read_to_string(folder.0.join("Ann's shop/base/all.yaml")).unwrap();
    fs::write(folder.0.join("large"), chart.replace("cpu: 0.5", "cpu: 64")).unwrap();
    for (script, code, text) in [
        ("seatrial drill -f A* --only control-plane-loss --seed 1", 0, "All expectations hold"),
        ("cat large | seatrial drill -f - --no-remedies", 11, "Insufficient cpu"),
        ("seatrial drill -n shop", 2, "--filename"),
        ("seatrial drill -f absent", 2, "cannot read absent"),
        ("seatrial drill -f - </dev/null", 2, "nothing to drill"),
        ("yes | seatrial drill -f -", 2, "32 MiB"),
        ("seatrial drill -f cluster.json --save cluster.json", 2, "is not a snapshot"),
        ("touch Chart.yaml; seatrial drill -f .", 2, "helm template . | seatrial drill -f -"),
    ] {
        let ended = shell(&folder, script);
        assert!(
            ended.code == Some(code) && (ended.out.contains(text) || ended.err.contains(text)),
            "{script}: {ended:?}"
        );
    }
}
