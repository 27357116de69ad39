//! Hosts on which a trial runs processes and injects faults: local namespaces, or machines reached by SSH.
//!
//! ```text
//! Inventory ── check ──▶ Checked ── open ──▶ Hosts
//! Host ◀── stdin, stdout (through ssh and sudo) ──▶ agent ──▶ processes, files, sockets, leases
//! ```
//!
//! Every host runs the same agent, from the folder `agent`. It is written in Python and sent over the connection, so it
//! fits any architecture and C library, and a check leaves nothing on the host. Requests are data, never shell syntax.
//!
//! **Invariant:** a host heals each fault by itself (`leases_end_without_the_testbed`), and undoes the whole run when
//! its connection or its agent ends (`a_host_cleans_up_however_the_run_ends`).
//!
//! **Invariant:** the clock and the power of a shared kernel are never touched (`only_a_kernel_of_its_own_is_struck`).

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
    /// Directories on this machine with these names. They need no root, and have only faults of processes.
    Loopback(Vec<String>),
    /// Namespaces on this machine with these names.
    Local(Vec<String>),
    /// Machines reached by SSH.
    Remote(HostsFile),
}

/// A problem of the testbed or its hosts, not of the system under test.
#[derive(Debug, thiserror::Error)]
pub enum Error {
    /// A file on the testbed is invalid or out of reach.
    #[error("{}: {cause}", .path.display())]
    File { path: PathBuf, cause: String },
    /// The check before a run has failed.
    #[error("the hosts are not ready, and nothing was changed:{}", .0.iter().map(|it| format!("\n  {it}")).collect::<String>())]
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

/// Maps all items at once, because each waits for another host.
fn in_parallel<T: Send, R: Send>(items: impl IntoIterator<Item = T>, work: impl Fn(T) -> R + Sync) -> Vec<R> {
    let work = &work;
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.into_iter().map(|item| scope.spawn(move || work(item))).collect();
        threads.into_iter().map(|it| it.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic))).collect()
    })
}
