//! Faults that need a kernel of their own, on the emulated machines of `xtask hosts`.

use crate::lab::{LONG, cut, output, pings, until};
use hosts::{Change, Fault, Host, HostsFile, Inventory, Needs};
use std::path::Path;
use std::time::{Duration, Instant, UNIX_EPOCH};

const HOUR_NS: i64 = 3_600_000_000_000;

/// Returns the hours that a host's clock is ahead, and checks that its timestamps are still converted correctly.
fn hours_ahead(host: &Host) -> f64 {
    let before = Instant::now();
    let wall_ns = output(host, "sleep 0.2; date +%s%N; sleep 0.2").parse().expect("a number");
    assert!((before..Instant::now()).contains(&host.instant_of(wall_ns, before + LONG)));
    let now = UNIX_EPOCH.elapsed().expect("after 1970");
    ((Duration::from_nanos(wall_ns).as_secs_f64() - now.as_secs_f64()) / 3600.0).round()
}

#[test]
#[ignore = "nightly: needs emulated machines: cargo run -p xtask -- hosts -- cargo test -p hosts -- --ignored \
            machines::"]
fn delays_clock_steps_and_reboots_are_injected_and_healed() {
    let folder = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../target/guest/hosts");
    let inventory = Inventory::Remote(HostsFile::read(&folder.join("hosts.toml")).unwrap());
    let open = || hosts::check(&inventory, &Needs::default()).unwrap().open(&folder.join("run")).unwrap();
    let hosts = open();
    let [a, b, c] = hosts.all() else { unreachable!() };

    b.lease(&Fault::Delay { to: vec![c.name().into()], delay: Duration::from_secs(3), jitter: Duration::ZERO }, LONG);
    assert!(!pings(b, b.address(), c.address()) && pings(b, b.address(), a.address()));
    output(b, &format!("busybox ping -c1 -W20 {}", c.address()));

    // Stepping the clock back does not prolong the fault, whose lease uses the monotonic clock.
    let lease = c.lease(&Fault::Clock { offset_ns: -HOUR_NS, every: None }, Duration::from_secs(8));
    assert_eq!(hours_ahead(c), -1.0);
    until(|| c.events().iter().any(|event| event.change == Change::Healed(lease)));
    assert_eq!(hours_ahead(c), 0.0);

    let ahead = Fault::Clock { offset_ns: HOUR_NS, every: None };
    c.lease(&ahead, LONG);
    a.write(&a.disk().join("synced"), b"kept").unwrap();
    cut(a, b, LONG);
    a.lease(&ahead, LONG);
    a.lease(&Fault::FullDisk, LONG);
    output(a, "echo lost >/var/lib/seatrial/unsynced");
    a.reboot();
    while !a.is_up() {
        a.events().iter().for_each(|event| assert!(!matches!(event.change, Change::Failed(_)), "{event:?}"));
        std::thread::sleep(Duration::from_secs(1));
    }
    assert_eq!(output(a, "cd /var/lib/seatrial; cp /bin/sh disk; cat disk/synced unsynced || true"), "kept");
    assert!(hours_ahead(a) == 0.0 && pings(a, a.address(), b.address()));

    hosts.close().unwrap();
    let hosts = open();
    let [_, b, c] = hosts.all() else { unreachable!() };
    assert!(hours_ahead(c) == 0.0 && pings(b, b.address(), c.address()));
}
