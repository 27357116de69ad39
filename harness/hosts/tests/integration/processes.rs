//! Processes, files and sockets.

use crate::lab::{LONG, Lab, expect, output, sh, until};
use hosts::{Fault, Inventory, Signal, Victim};
use std::fs;
use std::io::{Read, Write};
use std::os::unix::net::{UnixListener, UnixStream};
use std::time::{Duration, Instant};

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn output_precedes_the_exit_and_is_logged() {
    let lab = Lab::open("output", Inventory::Loopback, &["a"]);
    let host = &lab.hosts.all()[0];
    host.start("p", &sh(r#"echo "$0"; printf $WORD >&2; exit 3"#).arg("$(id); 'x'").env("WORD", "last"));
    expect(host, &["started", "$(id); 'x'", "last", "ended Some(3) false"]);
    assert_eq!(fs::read_to_string(lab.folder.join("p.log")).unwrap(), "$(id); 'x'\nlast\n");
    let before = Instant::now();
    let wall_ns = output(host, "date +%s%N").parse().unwrap();
    assert!((before..Instant::now()).contains(&host.instant_of(wall_ns, before + LONG)));
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn a_process_starts_again_when_its_last_lease_ends() {
    let lab = Lab::open("again", Inventory::Loopback, &["a"]);
    let host = &lab.hosts.all()[0];
    host.start("p", &sh("trap 'exit 5' TERM; echo up; while :; do sleep 0.05; done"));
    expect(host, &["started", "up"]);
    host.lease(&Fault::Stop("p".into()), Duration::ZERO);
    expect(host, &["ended Some(5) true", "started", "up"]);
    let [first, second] = [(); 2].map(|()| host.lease(&Fault::Kill(Victim::Process("p".into())), LONG));
    host.heal(first);
    output(host, "true");
    expect(host, &["ended None true"]);
    host.heal(second);
    expect(host, &["started", "up"]);
    host.signal("p", Signal::Kill);
    expect(host, &["ended None true"]);
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn a_process_cannot_write_while_its_log_is_closed_or_stalled() {
    let lab = Lab::open("log", Inventory::Loopback, &["a"]);
    let host = &lab.hosts.all()[0];
    for (name, fault) in [("closed", Fault::ClosedLog as fn(_) -> _), ("stalled", Fault::StalledLog)] {
        let lease = host.lease(&fault(name.to_owned()), LONG);
        let refused = host.dir().join(name);
        let script = r#"write() { sleep 0.05; timeout 1 echo line; }
            while write; do :; done; touch "$0"; until write; do :; done; rm "$0"; sleep 600"#;
        host.start(name, &sh(script).arg(&refused));
        until(|| refused.exists());
        host.heal(lease);
        until(|| !refused.exists());
    }
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn pause_applies_to_processes_that_start_later() {
    let lab = Lab::open("later", Inventory::Local, &["a"]);
    let host = &lab.hosts.all()[0];
    let argument = host.dir().join("config");
    let lease = host.lease(&Fault::Pause(Victim::WithArgument(argument.clone())), LONG);
    host.start("p", &sh("sleep 600; true").arg(argument));
    let paused = || output(host, "cat /proc/[0-9]*/status || true").contains("T (stopped)");
    until(paused);
    host.heal(lease);
    assert!(!paused());
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn only_data_directories_are_wiped_and_held_files_survive() {
    let lab = Lab::open("wipe", Inventory::Loopback, &["a", "b"]);
    let [a, b] = lab.hosts.all() else { unreachable!() };
    let file = a.disk().join("data/file");
    a.write(&file, b"text").unwrap();
    let held = a.hold(&file);
    b.wipe(&b.dir().join("../a/disk/data"));
    assert!(b.read(&file).unwrap().is_some());
    a.wipe(&a.disk().join("data"));
    assert_eq!((a.read(&file).unwrap(), held.read().unwrap()), (None, b"text".to_vec()));
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn sockets_are_forwarded() {
    let lab = Lab::open("socket", Inventory::Loopback, &["a"]);
    let socket = lab.folder.join("server");
    let connect = || UnixStream::connect(lab.hosts.all()[0].forward(&socket).unwrap()).unwrap();
    assert_eq!(std::io::read_to_string(connect()).unwrap(), "");
    let listener = UnixListener::bind(&socket).unwrap();
    let (mut client, mut server, mut word) = (connect(), listener.accept().unwrap().0, [0; 4]);
    client.write_all(b"ping").unwrap();
    server.read_exact(&mut word).unwrap();
    server.write_all(&word).unwrap();
    drop(server);
    assert_eq!(std::io::read_to_string(client).unwrap(), "ping");
}
