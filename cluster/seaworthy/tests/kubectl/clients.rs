//! Clients other than kubectl: Helm, the Python client, and operators. Their charts and programs are in `../clients`.
//!
//! Environment variables locate Helm and Python; `../clients/install.sh` installs them and prints the variables.
//! Operators take minutes to compile, so they run only nightly:
//! `cargo test -p seaworthy --test kubectl -- --ignored made_with_`.

use crate::cluster::{CLIENTS, Cluster};
use crate::session;
use std::process::Command;

/// Panics unless the variable that names a client is set.
fn needs_client(variable: &str) {
    assert!(std::env::var_os(variable).is_some(), "this test needs {variable}; see {CLIENTS}/install.sh");
}

fn check_chart_lifecycle(variable: &str) {
    needs_client(variable);
    session::play("helm", &include_str!("sessions/helm.txt").replace("$HELM", &format!("\"${variable}\"")));
}

#[test]
#[ignore = "needs kubectl, and Helm 3 in SEAWORTHY_HELM3"]
fn helm_3_installs_upgrades_rolls_back_and_uninstalls() {
    check_chart_lifecycle("SEAWORTHY_HELM3");
}

#[test]
#[ignore = "needs kubectl, and Helm 4 in SEAWORTHY_HELM4"]
fn helm_4_installs_upgrades_rolls_back_and_uninstalls() {
    check_chart_lifecycle("SEAWORTHY_HELM4");
}

#[test]
#[ignore = "needs kubectl, and the Python client in SEAWORTHY_PYTHON"]
fn the_python_client_finds_all_that_it_needs() {
    needs_client("SEAWORTHY_PYTHON");
    // The dynamic client caches discovery results in the temporary directory.
    let output = Cluster::start("python").check(r#"TMPDIR="$PWD" "$SEAWORTHY_PYTHON" "$CLIENTS/python/client.py""#);
    assert!(output.ends_with("all ok\n"), "{output}");
}

/// Builds a program of the kube-rs package, and returns its path.
fn built_with_kube_rs(name: &str) -> String {
    needs::programs(&["kubectl", "openssl"]);
    let target = concat!(env!("CARGO_TARGET_TMPDIR"), "/kube-rs");
    let mut build = Command::new(env!("CARGO"));
    build.args(["build", "--locked", "--target-dir", target]).current_dir(format!("{CLIENTS}/kube-rs"));
    assert!(build.status().unwrap().success());
    format!("{target}/debug/{name}")
}

#[test]
#[ignore = "nightly: needs kubectl, openssl and minutes to compile kube-rs"]
fn a_controller_made_with_kube_rs_works() {
    let program = built_with_kube_rs("kube-rs-controller");
    let output = Cluster::start("kube-rs").check(&program);
    assert!(output.ends_with("all ok\n"), "{output}");
}

#[test]
#[ignore = "nightly: needs kubectl, openssl and minutes to compile kube-rs"]
fn an_operator_made_with_kube_rs_works() {
    check_operator(&built_with_kube_rs("operator"));
}

#[test]
#[ignore = "nightly: needs kubectl, openssl, Go and minutes to compile controller-runtime"]
fn an_operator_made_with_controller_runtime_works() {
    needs::programs(&["kubectl", "openssl", "go"]);
    let program = concat!(env!("CARGO_TARGET_TMPDIR"), "/controller-runtime-operator");
    let mut build = Command::new("go");
    build.args(["build", "-buildvcs=false", "-o", program, "."]).current_dir(format!("{CLIENTS}/controller-runtime"));
    assert!(build.status().unwrap().success());
    check_operator(program);
}

/// Runs two replicas of an operator for Sites, with the rights of its service account, and kills the leader midway. The
/// API server calls the webhooks of the one that survives.
fn check_operator(program: &str) {
    let cluster = Cluster::start("operator");
    let ports = cluster.more_ports(2);
    cluster.check(&format!(r#"sh "$CLIENTS/operator/install.sh" {}"#, ports[1]));
    let replica =
        |name: &str, port: u16| cluster.spawn(name, &format!("KUBECONFIG=operator.kubeconfig {program} {name} {port}"));
    let first = replica("first", ports[0]);
    session::play_on(&cluster, "operator", "$~ kubectl get lease sites --namespace operator\nsites first *");
    let _second = replica("second", ports[1]);
    session::play_on(&cluster, "operator_leads", include_str!("sessions/operator_leads.txt"));
    drop(first);
    session::play_on(&cluster, "operator_takes_over", include_str!("sessions/operator_takes_over.txt"));
}
