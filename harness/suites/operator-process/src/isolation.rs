//! Moves a worker into a network namespace of its own, which has only loopback. The operator then reaches nothing but
//! its trial, and its ports do not collide with those of other trials.

use nix::sched::{CloneFlags, unshare};
use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use rustix::process::{getegid, geteuid};
use std::fs::{self, File};
use std::io::{self, Read, Write};

/// Enters a new network namespace. Without root this needs a user namespace, and a process with only one thread.
pub fn enter() -> io::Result<()> {
    if unshare(CloneFlags::CLONE_NEWNET).is_err() {
        let user = geteuid().as_raw();
        let group = getegid().as_raw();
        unshare(CloneFlags::CLONE_NEWUSER | CloneFlags::CLONE_NEWNET)?;
        fs::write("/proc/self/setgroups", "deny")?;
        fs::write("/proc/self/uid_map", format!("{user} {user} 1"))?;
        fs::write("/proc/self/gid_map", format!("{group} {group} 1"))?;
    }
    enable_loopback()
}

/// Does the same as `ip link set lo up`, which is not installed everywhere. See rtnetlink(7).
fn enable_loopback() -> io::Result<()> {
    const LENGTH: u32 = 32;
    const RTM_NEWLINK: u16 = 16;
    const REQUEST_WITH_ACK: u16 = 1 | 4;
    const LOOPBACK_INDEX: u32 = 1;
    const IFF_UP: u32 = 1;
    let mut message = LENGTH.to_ne_bytes().to_vec();
    message.extend([RTM_NEWLINK, REQUEST_WITH_ACK].map(u16::to_ne_bytes).concat());
    // Sequence number, port, family and type, index, flags, and the mask of the flags to change.
    message.extend([0, 0, 0, LOOPBACK_INDEX, IFF_UP, IFF_UP].map(u32::to_ne_bytes).concat());
    let netlink = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, SockProtocol::NetlinkRoute)?;
    let mut netlink = File::from(netlink);
    netlink.write_all(&message)?;
    // The acknowledgement has a header of 16 bytes, and then the negated error number.
    let mut response = [0; 20];
    netlink.read_exact(&mut response)?;
    match i32::from_ne_bytes([response[16], response[17], response[18], response[19]]) {
        0 => Ok(()),
        negated => Err(io::Error::from_raw_os_error(-negated)),
    }
}
