//! Tests of the hollow runtime alone, on a simulated host with a faulty disk.
#![expect(clippy::unwrap_used, reason = "a panic is how a test fails")]

use hollow::{Fault, Hollow, HollowConfig, HollowFaults, StandardPrograms, Target};
use kubelet::ContainerRuntime;
use kubelet::runtime::{ContainerConfig, ContainerState, PodId, SandboxConfig};
use rt::time::sleep;
use simulator::{Config, DiskFaults};
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn an_exit_is_reported_once_it_is_on_disk() {
    check_exit_waits_for(DiskFaults { stalled: true, ..DiskFaults::default() });
}

#[test]
fn an_exit_that_cannot_be_written_is_not_reported() {
    check_exit_waits_for(failing_writes());
}

#[test]
fn the_runtime_recovers_from_a_disk_fault_without_further_writes() {
    on_a_host(|hollow, _, set_disk| async move {
        set_disk(failing_writes());
        hollow.run_sandbox(&SandboxConfig::default()).await.unwrap_err();
        sleep(Duration::from_secs(30)).await;
        assert!(hollow.trouble().is_some());
        set_disk(DiskFaults::default());
        rt::time::timeout(Duration::from_secs(30), hollow.changed()).await.expect("the agent is told");
        assert_eq!(hollow.trouble(), None);
    });
}

/// Checks that the exit of a container is reported only after the disk has recovered from this fault.
fn check_exit_waits_for(trouble: DiskFaults) {
    on_a_host(move |hollow, faults, set_disk| async move {
        let pod_uid = "u".to_owned();
        let pod = PodId { uid: pod_uid.clone(), namespace: "default".to_owned(), name: "a".to_owned() };
        let sandbox = SandboxConfig { pod: pod.clone(), ..SandboxConfig::default() };
        let container = ContainerConfig {
            sandbox_id: hollow.run_sandbox(&sandbox).await.unwrap(),
            pod,
            name: "web".to_owned(),
            image: "hollow/web:1".to_owned(),
            ..ContainerConfig::default()
        };
        let id = hollow.create_container(&container, &sandbox).await.unwrap();
        hollow.start_container(&id).await.unwrap();
        set_disk(trouble);
        assert!(faults.inject(&Target { pod_uid, container: "web".to_owned() }, Fault::Crash(3)));
        sleep(Duration::from_secs(1)).await;
        assert!(faults.running().is_empty(), "it has ended");
        let state = || hollow.listing().containers[0].state.clone();
        assert!(matches!(state(), ContainerState::Running { .. }), "that could still be forgotten");
        set_disk(DiskFaults::default());
        sleep(Duration::from_secs(3)).await;
        assert!(matches!(state(), ContainerState::Exited(exit) if exit.code == 3));
    });
}

fn failing_writes() -> DiskFaults {
    DiskFaults { write_error_permille: 1000, ..DiskFaults::default() }
}

/// Sets the faults of the host's disk.
type SetDisk = Box<dyn Fn(DiskFaults) + Send>;

/// Runs a test with a hollow runtime that has a pod CIDR.
fn on_a_host<F>(test: impl FnOnce(Hollow, HollowFaults, SetDisk) -> F + Send + 'static)
where
    F: Future<Output = ()> + Send + 'static,
{
    let done = simulator::run(Config::default(), |world| async move {
        let address = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));
        let host = world.add_host("n1", address);
        world.start(host, || Box::pin(pending()));
        let disk = world.clone();
        let task = async move {
            let (config, faults) = (HollowConfig::new("n1", address, "data"), HollowFaults::new());
            let hollow = Hollow::open(config, Arc::new(StandardPrograms), faults.clone()).await.unwrap();
            hollow.set_pod_cidr("10.1.0.0/24").await.unwrap();
            test(hollow, faults, Box::new(move |trouble| disk.set_disk(host, trouble))).await;
        };
        world.spawn_on(host, "test", task).await.is_ok() && world.panics().is_empty()
    });
    assert!(done.unwrap());
}
