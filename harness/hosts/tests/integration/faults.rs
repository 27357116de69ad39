//! Faults of the network and the disk, and the isolation of local hosts.

use crate::lab::{LONG, Lab, cut, output, pings};
use hosts::{Capability, Fault, Host, Inventory};

/// Returns the number of pings that have arrived.
fn echoes(host: &Host) -> u32 {
    let counters = output(host, "nstat -asz IcmpInEchos");
    counters.split_whitespace().nth(2).and_then(|count| count.parse().ok()).expect(&counters)
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn cuts_are_directed_overlap_and_include_pods() {
    let lab = Lab::open("cuts", Inventory::Local, &["a", "b", "c"]);
    let [a, b, c] = lab.hosts.all() else { unreachable!() };
    let pod = "10.244.1.2";
    output(a, &format!("ip address add {pod}/32 dev lo"));
    output(b, &format!("ip route add {pod}/32 via {}", a.address()));
    let (first, second) = (cut(b, a, LONG), cut(b, a, LONG));
    b.heal(first);
    assert!(!pings(b, b.address(), a.address()) && !pings(a, pod, b.address()));
    assert_eq!((echoes(a), echoes(b)), (1, 0));
    assert!(pings(c, c.address(), b.address()));
    b.heal(second);
    assert!(pings(b, b.address(), pod));
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn loss_drops_some_packets() {
    let lab = Lab::open("loss", Inventory::Local, &["a", "b"]);
    let [a, b] = lab.hosts.all() else { unreachable!() };
    b.lease(&Fault::Loss { from: vec!["a".into()], permille: 500 }, LONG);
    assert_eq!(echoes(b), 0);
    output(a, &format!("busybox ping -c 100 -i 0.002 {}", b.address()));
    assert!((15..85).contains(&echoes(b)));
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn a_full_disk_refuses_writes_until_it_heals() {
    let lab = Lab::open("disk", Inventory::Local, &["a"]);
    let host = &lab.hosts.all()[0];
    if let Some(why) = host.capabilities().lacks(Capability::FullDisk) {
        panic!("this test cannot run: {why}");
    }
    let write = || host.write(&host.disk().join("file"), &[1; 8192]);
    let lease = host.lease(&Fault::FullDisk, LONG);
    assert!(write().unwrap_err().to_string().contains("No space left"));
    host.write(&host.dir().join("file"), &[1; 8192]).unwrap();
    host.heal(lease);
    write().unwrap();
}

#[test]
#[ignore = "needs root, python3, busybox and sshd"]
fn local_hosts_have_no_rights_over_the_kernel() {
    let lab = Lab::open("rights", Inventory::Local, &["a"]);
    let host = &lab.hosts.all()[0];
    assert!([Capability::Clock, Capability::Reboot].iter().all(|it| host.capabilities().lacks(*it).is_some()));
    let rights = output(host, "setpriv -dd");
    assert!(rights.contains("sys_admin") && !rights.contains("sys_time") && !rights.contains("sys_boot"), "{rights}");
    output(host, "test ! -f /proc/sysrq-trigger; grep ' /proc/sys/vm proc ro' /proc/mounts");
}
