//! Hosts on which a trial runs processes and injects faults: local namespaces, or machines reached by SSH.
//!
//! ```text
//! Inventory ── check ──▶ Checked ── open ──▶ Hosts
//! Host ◀── stdin, stdout (through ssh and sudo) ──▶ agent ──▶ processes, files, sockets, leases
//! ```
//!
//! Every host runs the same agent, from the directory `agent`. It is written in Python and sent over the connection, so
//! it works with any architecture and C library, and a check leaves nothing on the host. Requests are data, never shell
//! syntax.
//!
//! **Invariant:** a host heals each fault by itself (`leases_end_without_the_testbed`), and undoes the whole run when
//! its connection or its agent ends (`a_host_cleans_up_however_the_run_ends`).
//!
//! **Invariant:** a host that shares its kernel never has its clock changed and is never rebooted
//! (`kernel_faults_require_an_unshared_kernel`, `local_hosts_have_no_rights_over_the_kernel`).

mod check;
mod connection;
mod fault;
mod file;
mod host;
mod open;
mod session;
mod timeline;

pub use check::{Capabilities, Capability, Checked, Needs, Problem, check};
pub use fault::{Fault, Lease, Victim};
pub use file::{Entry, HostsFile, Role};
pub use host::{Change, Command, Event, HeldFile, Host, Signal};
pub use open::{Hosts, clean};

use std::path::PathBuf;
use std::sync::{Mutex, MutexGuard, PoisonError};

/// The hosts of a run.
#[derive(Clone, Debug)]
pub enum Inventory {
    /// Directories on this machine with these names. They need no root, and support only process faults.
    Loopback(Vec<String>),
    /// Namespaces on this machine with these names.
    Local(Vec<String>),
    /// Machines reached by SSH.
    Remote(HostsFile),
}

/// A problem of the testbed or its hosts, not of the system under test.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file on the testbed is invalid or inaccessible.
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: String },
    /// The preflight check has failed.
    #[error(
        "the hosts are not ready, and nothing was changed:{}",
        .0.iter().map(|it| format!("\n  {it}")).collect::<String>()
    )]
    Unfit(Vec<Problem>),
    /// An operation on a host has failed.
    #[error("host {host}: {cause}")]
    Host { host: String, cause: String },
}

impl Error {
    fn file(path: impl Into<PathBuf>, cause: impl ToString) -> Self {
        Self::File { path: path.into(), cause: cause.to_string() }
    }

    fn host(host: &str, cause: impl ToString) -> Self {
        Self::Host { host: host.to_owned(), cause: cause.to_string() }
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Maps all items concurrently, because each waits for a different host.
fn in_parallel<T: Send, R: Send>(items: impl IntoIterator<Item = T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
