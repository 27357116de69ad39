//! The processor: pools of threads that keep kinds of work apart, and the cost of work.
//!
//! A task delays only the tasks of its own [`Pool`], since the kernel shares the cores between threads. A simulator
//! cannot measure work and stay deterministic, so code [counts](count) the work that grows with a cluster or its load.
//!
//! **Invariant:** a busy pool delays no other (`a_busy_pool_delays_no_other`).

use crate::backend;
use std::cell::Cell;
use std::future::poll_fn;
use std::pin::pin;
use std::time::Duration;

/// A set of threads. A task runs in the pool of the task that spawned it, and so does the I/O of a socket.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Pool {
    /// Requests, and all work without another pool.
    #[default]
    Main,
    /// Raft, its log and its links.
    Consensus,
    /// Leader elections, and the heartbeats that they rely on.
    Leases,
    /// Controllers and the scheduler, whose steps can be long.
    Background,
}

thread_local!(static ENTERED: Cell<Option<Pool>> = const { Cell::new(None) });

impl Pool {
    /// All pools, in the order of their discriminants.
    pub const ALL: [Self; 4] = [Self::Main, Self::Consensus, Self::Leases, Self::Background];

    /// Returns the number of its threads on a host with `cores`.
    pub fn threads(self, cores: usize) -> usize {
        match self {
            Self::Main | Self::Background => cores,
            // One may be busy with a snapshot, or with dropping the caches of a term.
            Self::Consensus | Self::Leases => 2,
        }
    }

    /// Calls `spawn`. The tasks that it spawns run in this pool.
    pub fn enter<T>(self, spawn: impl FnOnce() -> T) -> T {
        struct Restore(Option<Pool>);
        impl Drop for Restore {
            fn drop(&mut self) {
                ENTERED.set(self.0);
            }
        }
        let _restore = Restore(ENTERED.replace(Some(self)));
        spawn()
    }

    /// Awaits `future` in the current task. The tasks that it spawns run in this pool.
    pub async fn scope<F: Future>(self, future: F) -> F::Output {
        let mut future = pin!(future);
        poll_fn(|cx| self.enter(|| future.as_mut().poll(cx))).await
    }

    /// Returns the pool of the innermost call of [`Self::enter`], for backends.
    pub fn entered() -> Option<Self> {
        ENTERED.get()
    }
}

/// A unit of work.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Work {
    /// A server's part of a TLS handshake.
    Handshake,
    /// Routing and authorizing a request.
    Request,
    /// An object that a list or a plan visits.
    Object,
    /// A byte that is copied into a response.
    EncodedByte,
    CompressedByte,
    /// A byte of JSON that is parsed into an object.
    DecodedByte,
    /// A byte of an object that is validated and stored.
    WrittenByte,
}

/// Counts work of the current task. A simulated host takes time for it, and a real one has already.
pub fn count(work: Work, amount: usize) {
    backend::current().count(work, amount);
}

/// Calls `work`, and also returns the time for which it has occupied its thread.
pub fn measure<T>(work: impl FnOnce() -> T) -> (T, Duration) {
    let backend = backend::current();
    let before_ns = backend.busy_ns();
    let output = work();
    (output, Duration::from_nanos(backend.busy_ns().saturating_sub(before_ns)))
}

/// Returns the number of cores that this process may use.
pub fn cores() -> usize {
    backend::current().cores()
}
