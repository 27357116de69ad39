//! Two name servers on a local host, for a cluster whose servers know each other by name.

use crate::daemon::{Daemon, Role};
use crate::process::Error;
use hosts::{Command, Host};
use std::path::Path;

const ADDRESSES: [&str; 2] = ["127.0.0.53", "127.0.0.54"];

/// Returns the name under which the name servers know a host.
pub(crate) fn of(host: &Host) -> String {
    format!("{}.test", host.address().to_string().replace('.', "-"))
}

/// Returns the process that a host asks first, given the name of its owner.
pub(crate) fn first_server(owner: &str) -> String {
    format!("{owner}-dns1")
}

/// Makes a host use name servers of its own, and returns them. Its `/etc` must be private.
pub(crate) fn servers(host: &Host, owner: faults::aim::Host, name: &str) -> Result<Vec<Daemon>, Error> {
    let settings = String::from_iter(ADDRESSES.map(|address| format!("nameserver {address}\n")));
    host.write(Path::new("/etc/resolv.conf"), settings.as_bytes())?;
    let daemon = |(name, address)| {
        let command = Command::new("python3").args(["-c", include_str!("name_server.py"), address]);
        Daemon { name, owner, command, role: Role::Support, may_exit: true }
    };
    Ok([first_server(name), format!("{name}-dns2")].into_iter().zip(ADDRESSES).map(daemon).collect())
}
