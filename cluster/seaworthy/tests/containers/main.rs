//! Tests real kubectl with a real node: containerd, runc and CNI below `seaworthy up --runtime containerd`.
//!
//! ```text
//! sessions/NAME.txt ─▶ ../kubectl/session.rs ─▶ kubectl ─▶ seaworthy up ─▶ containerd ◀── registry on loopback
//! ```
//!
//! Needs root and Debian's packages containerd, runc, containernetworking-plugins, docker-registry and skopeo.
//!
//! This program needs its own process: its nodes change the routes and firewall rules of the machine itself, on which
//! no other test may run meanwhile.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

mod cluster;
mod gateway;
mod machine;
#[path = "../../../node/cri/tests/common/registry.rs"]
mod registry;
#[path = "../kubectl/session.rs"]
mod session;
mod settings;
mod volumes;

use cluster::Cluster;
use needs::processes::until;

/// Defines tests that play `sessions/NAME.txt`.
macro_rules! sessions {
    ($($name:ident),*) => {$(
        #[test]
        #[ignore = "needs root, containerd and kubectl"]
        fn $name() {
            session::play(stringify!($name), include_str!(concat!("sessions/", stringify!($name), ".txt")));
        }
    )*};
}

sessions!(
    a_pod_runs_and_can_be_looked_into,
    the_environment_is_made_of_every_source,
    containers_start_in_order_and_end_in_order,
    limits_are_those_of_cgroups,
    a_restarted_container_is_measured,
    a_container_has_the_rights_that_its_spec_gives,
    a_pod_has_its_names_and_resolver,
    volumes_of_every_kind_are_there,
    a_claim_keeps_its_data_until_it_is_deleted,
    a_claim_can_be_a_block_device,
    all_containers_start_again_with_new_variables,
    a_renamed_sub_path_holds_up_no_other_pod,
    a_volume_gets_its_group_unless_it_is_in_use,
    files_beside_volumes_count_as_ephemeral_storage,
    a_running_program_sees_new_configuration,
    a_program_in_a_pod_talks_to_the_api,
    mistakes_are_told_and_mended,
    probes_decide_who_is_ready_and_who_starts_again,
    a_running_container_gets_other_limits,
    a_pod_can_share_what_its_node_has,
    logs_are_read_in_every_way,
    people_talk_to_containers,
    a_container_tells_why_it_ended,
    a_site_is_made_of_its_sources,
    an_application_answers_behind_its_proxy,
    a_scraper_hands_what_it_reads_to_a_collector
);

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_program_that_trials_test_also_runs_for_real() {
    let mut build = std::process::Command::new(env!("CARGO"));
    build
        .args(["build", "--quiet", "--bin", "register-server"])
        .current_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/../.."));
    // The build script of ring watches the variables that describe this package, and would rebuild the whole product.
    let is_of_package = |name: &str| ["CARGO_PKG_", "CARGO_MANIFEST_", "OUT_DIR"].iter().any(|it| name.starts_with(it));
    for (name, _) in std::env::vars_os().filter(|(name, _)| is_of_package(&name.to_string_lossy())) {
        build.env_remove(name);
    }
    assert!(build.status().unwrap().success());
    session::play("register", include_str!("sessions/register.txt"));
}

/// Debian 12 has containerd 1.6, and the nightly job `containerd-2` has a newer one.
#[test]
#[ignore = "needs root, containerd and kubectl"]
fn a_pod_gets_a_user_namespace_and_an_image_volume_or_an_event() {
    let cluster = Cluster::start("isolated");
    cluster.check(&format!("kubectl apply -f {}/tests/containers/isolated.yaml", env!("CARGO_MANIFEST_DIR")));
    if cluster.check("kubectl get nodes -o wide").contains("containerd://1.") {
        session::play_on(&cluster, "an_old_runtime", include_str!("sessions/an_old_runtime.txt"));
    } else {
        session::play_on(&cluster, "a_new_runtime", include_str!("sessions/a_new_runtime.txt"));
    }
}

#[test]
#[ignore = "needs root, containerd and kubectl"]
fn running_containers_survive_a_restart() {
    let cluster = Cluster::alone("restarts", 203);
    cluster.check("kubectl run web --image=busybox:1 --port=8080 -- httpd -f -p 8080");
    cluster.check("kubectl wait --for=condition=Ready pod/web --timeout=60s");
    let columns = "kubectl get pod web --no-headers -o custom-columns='\
                   ID:.status.containerStatuses[0].containerID,RESTARTS:.status.containerStatuses[0].restartCount,\
                   STARTED:.status.containerStatuses[0].state.running.startedAt,IP:.status.podIP,\
                   READY:.status.conditions[?(@.type==\"Ready\")].lastTransitionTime'";
    let before = cluster.check(columns);
    assert!(before.contains(" 0 "), "{before}");
    for _ in 0..2 {
        cluster.shared.kill();
        cluster.shared.restart();
        assert_eq!(cluster.check(columns), before);
    }
    // The agent starts another containerd, which finds the running containers.
    let containerd = format!("containerd --config {}", cluster.shared.dir.join("data").display());
    cluster.check(&format!("pkill -9 -f '^[^ ]*{containerd}'"));
    until("containerd", || {
        let found = cluster.command("kubectl exec web -- true 2>&1").output().unwrap();
        if found.status.success() { Ok(()) } else { Err(String::from_utf8_lossy(&found.stdout).into_owned()) }
    });
    assert_eq!(cluster.check(columns), before);
    until("an answer", || {
        let asked = cluster.command("kubectl exec web -- wget -q -O - http://127.0.0.1:8080/ 2>&1").output().unwrap();
        let output = String::from_utf8_lossy(&asked.stdout).into_owned();
        // httpd returns 404, because the directory has no index.
        if output.contains("404") { Ok(()) } else { Err(output) }
    });
}
