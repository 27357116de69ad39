//! What a child gets from this process. Children outlive it, and start others, such as the shims of containers.
//!
//! **Invariant:** a child gets no credential from the environment, and no descriptor but its streams
//! (`a_child_inherits_no_credential`).

use rustix::io::{FdFlags, fcntl_setfd};
use std::fs;
use std::io;
use std::os::fd::{BorrowedFd, RawFd};
use std::process::Command;
use std::sync::atomic::{AtomicBool, Ordering};

/// The variables that are passed on.
const VARIABLES: [&str; 17] = [
    // Programs and their files.
    "HOME",
    "LD_LIBRARY_PATH",
    "PATH",
    "TMPDIR",
    "TZ",
    "XTABLES_LIBDIR",
    // The way to systemd.
    "DBUS_SYSTEM_BUS_ADDRESS",
    "XDG_RUNTIME_DIR",
    // The way to registries.
    "HTTPS_PROXY",
    "HTTP_PROXY",
    "NO_PROXY",
    "SSL_CERT_DIR",
    "SSL_CERT_FILE",
    "http_proxy",
    "https_proxy",
    "no_proxy",
    // The gateway is this program.
    "RUST_BACKTRACE",
];

/// Limits what the child of `command` inherits.
pub(super) fn restrict(command: &mut Command) -> io::Result<()> {
    command.env_clear().envs(VARIABLES.into_iter().filter_map(|name| Some((name, std::env::var(name).ok()?))));
    // Once is enough: this process opens all of its own descriptors with the flag.
    static IS_SEALED: AtomicBool = AtomicBool::new(false);
    if !IS_SEALED.load(Ordering::Acquire) {
        seal_descriptors()?;
        IS_SEALED.store(true, Ordering::Release);
    }
    Ok(())
}

/// Sets close-on-exec on the descriptors that this process has inherited, such as that of `--token-file /dev/fd/3`.
#[expect(unsafe_code, reason = "an inherited descriptor has no owner from which to borrow it")]
fn seal_descriptors() -> io::Result<()> {
    for entry in fs::read_dir("/proc/self/fd")? {
        let number = entry?.file_name().to_str().and_then(|name| name.parse::<RawFd>().ok());
        if let Some(number) = number.filter(|number| *number > 2) {
            // SAFETY: Only a flag is set. If another thread has closed the descriptor, the call fails, or it finds a
            // new descriptor that has the flag already.
            let _ = fcntl_setfd(unsafe { BorrowedFd::borrow_raw(number) }, FdFlags::CLOEXEC);
        }
    }
    Ok(())
}
