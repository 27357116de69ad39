//! Tests of the hollow runtime alone, on a simulated host with a faulty disk.
#![cfg(madsim)]
#![expect(clippy::unwrap_used, reason = "a test says what went wrong by failing where it stands")]

use kubelet::hollow::{Fault, HollowFaults, Target};
use kubelet::runtime::{ContainerConfig, ContainerState, PodId, SandboxConfig};
use kubelet::{ContainerRuntime, Hollow, HollowConfig, StandardPrograms};
use rt::sim::{self, Config, DiskFaults};
use rt::time::sleep;
use std::future::pending;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::Arc;
use std::time::Duration;

#[test]
fn an_end_is_told_when_it_is_on_disk() {
    an_end_waits_for(DiskFaults { stalled: true, ..DiskFaults::default() });
}

#[test]
fn an_end_that_cannot_be_written_is_not_told() {
    an_end_waits_for(DiskFaults { write_error_permille: 1000, ..DiskFaults::default() });
}

#[test]
fn trouble_ends_with_the_fault_of_the_disk_although_nothing_else_is_written() {
    let done = sim::run(Config::default(), |world| async move {
        let address = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));
        let host = world.add_host("n1", address);
        world.start(host, || Box::pin(pending()));
        let disk = world.clone();
        let test = async move {
            let config = HollowConfig::new("n1", address, "data");
            let hollow = Hollow::open(config, Arc::new(StandardPrograms), HollowFaults::new()).await.unwrap();
            hollow.set_pod_cidr("10.1.0.0/24").await.unwrap();
            disk.set_disk(host, DiskFaults { write_error_permille: 1000, ..DiskFaults::default() });
            hollow.run_sandbox(&SandboxConfig::default()).await.unwrap_err();
            sleep(Duration::from_secs(30)).await;
            assert!(hollow.trouble().is_some());
            disk.set_disk(host, DiskFaults::default());
            rt::time::timeout(Duration::from_secs(30), hollow.changed()).await.expect("the agent is told");
            assert_eq!(hollow.trouble(), None);
        };
        world.spawn_on(host, "test", test).await.is_ok() && world.panics().is_empty()
    });
    assert!(done.unwrap());
}

/// Checks that the end of a container is reported only after the disk has recovered from this fault.
fn an_end_waits_for(trouble: DiskFaults) {
    let done = sim::run(Config::default(), move |world| async move {
        let address = IpAddr::V4(Ipv4Addr::new(10, 0, 0, 2));
        let host = world.add_host("n1", address);
        world.start(host, || Box::pin(pending()));
        let disk = world.clone();
        let test = async move {
            let faults = HollowFaults::new();
            let hollow =
                Hollow::open(HollowConfig::new("n1", address, "data"), Arc::new(StandardPrograms), faults.clone());
            let hollow = hollow.await.unwrap();
            hollow.set_pod_cidr("10.1.0.0/24").await.unwrap();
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
            disk.set_disk(host, trouble);
            assert!(faults.inject(&Target { pod_uid, container: "web".to_owned() }, Fault::Crash(3)));
            sleep(Duration::from_secs(1)).await;
            assert!(faults.running().is_empty(), "it has ended");
            let state = || hollow.listing().containers[0].state.clone();
            assert!(matches!(state(), ContainerState::Running { .. }), "that could still be forgotten");
            disk.set_disk(host, DiskFaults::default());
            sleep(Duration::from_secs(3)).await;
            assert!(matches!(state(), ContainerState::Exited(exit) if exit.code == 3));
        };
        world.spawn_on(host, "test", test).await.is_ok() && world.panics().is_empty()
    });
    assert!(done.unwrap());
}
