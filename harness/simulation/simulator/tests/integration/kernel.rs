//! Tests that the simulated kernel refuses what the real one refuses.

use std::collections::BTreeMap;
use std::io::{self, ErrorKind};

use linux::cgroups::{Bound, Limits, Usage};
use linux::mounts::{Bind, Tmpfs};
use linux::processes::{Exit, Output, Program, Signal};
use rt::task::block_on;
use simulator::kernel::{Config, Kernel};

fn kind<T>(result: io::Result<T>) -> Option<ErrorKind> {
    result.err().map(|error| error.kind())
}

const TMPFS: Tmpfs = Tmpfs { size_bytes: None, mode: 0o700, gid: 0 };

#[test]
fn mounts_are_busy_while_they_are_used_or_hold_others() {
    let kernel = Kernel::new(Config::default());
    let mounts = kernel.agent().mounts;
    let top = format!("{}/simulated-mounts", env!("CARGO_TARGET_TMPDIR"));
    let (inner, file) = (format!("{top}/inner"), format!("{top}/file"));
    block_on(async {
        rt::fs::create_dir_all(&inner, 0o700).await.unwrap();
        rt::fs::write(&file, "", 0o600).await.unwrap();
        assert_eq!(kind(mounts.mount_tmpfs(&format!("{top}/no"), TMPFS).await), Some(ErrorKind::NotFound));
        assert_eq!(kind(mounts.mount_tmpfs(&file, TMPFS).await), Some(ErrorKind::NotADirectory));
        assert_eq!(kind(mounts.bind(&inner, &file, &Bind::default()).await), Some(ErrorKind::NotADirectory));
        let outside = Bind { subpath: "../x".into(), ..Bind::default() };
        assert_eq!(kind(mounts.bind(&inner, &top, &outside).await), Some(ErrorKind::CrossesDevices));
        assert_eq!(kind(mounts.unmount(top.as_ref(), false).await), Some(ErrorKind::InvalidInput));
        mounts.mount_tmpfs(&top, TMPFS).await.unwrap();
        assert!(mounts.is_mounted(&top).await.unwrap() && !mounts.is_mounted(&inner).await.unwrap());
        assert_eq!(kind(mounts.is_mounted(&format!("{top}/no")).await), Some(ErrorKind::NotFound));
        mounts.bind(&top, &inner, &Bind::default()).await.unwrap();
        assert_eq!(kind(mounts.unmount(top.as_ref(), false).await), Some(ErrorKind::ResourceBusy));
        kernel.set_busy(&inner, true);
        assert_eq!(kind(mounts.unmount(inner.as_ref(), false).await), Some(ErrorKind::ResourceBusy));
        mounts.unmount(inner.as_ref(), true).await.unwrap();
        mounts.unmount(top.as_ref(), false).await.unwrap();
        assert_eq!(kernel.mounted(), [""; 0]);
        crate::common::remove_tree(&top).await.unwrap();
    });
}

#[test]
fn groups_stay_while_processes_are_in_them_and_count_those_below() {
    let kernel = Kernel::new(Config::default());
    let cgroups = kernel.agent().cgroups;
    block_on(async {
        let limits = Limits { memory_bytes: Some(Bound::Max(50)), ..Limits::default() };
        assert_eq!(kind(cgroups.limit("/pods/a", limits).await), Some(ErrorKind::NotFound));
        cgroups.create("/pods/a").await.unwrap();
        let process = kernel.spawn("/pods/a").unwrap();
        kernel.set_usage("/pods/a", Usage { memory_bytes: 60, ..Usage::default() });
        assert_eq!(kind(cgroups.limit("/pods/a", limits).await), Some(ErrorKind::ResourceBusy));
        let usage = cgroups.usage("/pods").await.unwrap();
        assert_eq!((usage.memory_bytes, usage.pids), (60, 1));
        assert_eq!(cgroups.processes("/").await.unwrap(), [process.pid]);
        assert_eq!(kind(cgroups.remove("/pods").await), Some(ErrorKind::ResourceBusy));
        kernel.end(process, Exit::Code(0));
        cgroups.remove("/pods").await.unwrap();
        cgroups.remove("/pods").await.unwrap();
        assert_eq!(kind(cgroups.usage("/pods/a").await), Some(ErrorKind::NotFound));
    });
}

#[test]
fn processes_outlive_the_agent_that_started_them() {
    let nothing = Output { exit: Exit::Code(0), output: Vec::new(), errors: Vec::new() };
    let programs = BTreeMap::from([("containerd".to_owned(), nothing)]);
    let kernel = Kernel::new(Config { programs, ..Config::default() });
    let (first, second) = (kernel.agent().processes, kernel.agent().processes);
    block_on(async {
        let containerd = Program { name: "containerd".into(), ..Program::default() };
        assert_eq!(kind(first.start(&Program::default()).await), Some(ErrorKind::NotFound));
        let process = first.start(&containerd).await.unwrap();
        assert!(second.is_running(process).await);
        assert_eq!(kind(second.exit(process).await), Some(ErrorKind::NotFound));
        second.signal(process, Signal::Terminate).await.unwrap();
        assert_eq!(first.exit(process).await.unwrap(), Some(Exit::Signal(15)));
        assert_eq!(kind(second.signal(process, Signal::Kill).await), Some(ErrorKind::NotFound));
    });
}

#[test]
fn a_reboot_empties_the_kernel_and_a_kill_does_not() {
    use std::future::pending;
    let seen = simulator::run(simulator::Config::default(), |world| async move {
        let host = world.add_host("a", "10.0.0.1".parse().unwrap());
        world.start(host, || Box::pin(pending()));
        let kernel = Kernel::new(Config::default());
        let cgroups = kernel.agent().cgroups;
        let create = {
            let cgroups = cgroups.clone();
            async move { cgroups.create("/pods").await.unwrap() }
        };
        world.spawn_on(host, "create", create).await.unwrap();
        let exists = |cgroups: std::sync::Arc<dyn linux::cgroups::Cgroups>| {
            world.spawn_on(host, "look", async move { cgroups.usage("/pods").await.is_ok() })
        };
        world.restart(host);
        let killed = exists(cgroups.clone()).await.unwrap();
        world.power_off(host);
        world.power_on(host);
        (killed, exists(cgroups).await.unwrap())
    });
    assert_eq!(seen.unwrap(), (true, false));
}
