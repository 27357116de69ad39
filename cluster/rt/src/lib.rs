//! The swappable runtime layer: network, time, tasks, randomness, disk, files and the process environment.
//!
//! Product code reaches everything outside its own memory through this crate, whose API is shaped like tokio's. The
//! modules are a facade over a [`backend`], so the production program and the testbed link the same compiled product:
//!
//! ```text
//! product ─▶ task, time, random, net, tls, disk, fs, log, process ─▶ dyn Backend ─┬─ real: tokio and the kernel
//!                                                                                 └─ in the testbed: the simulator
//! ```
//!
//! The backend is selected for a thread and not for the whole program, so that one test program can have real and
//! simulated tests, and `cargo trial real` can drive real processes.
//!
//! **Invariant:** under cluster/ no other crate names tokio's runtime, net, time or fs, `std::time` (but for
//! `Duration`), `std::thread`, `std::fs` or a random number generator (`only_rt_touches_the_machine` in harness/xtask).

pub mod backend;
pub mod cipher;
pub mod contain;
pub mod cpu;
pub mod disk;
pub mod folder;
pub mod fs;
pub mod hash;
pub mod http;
pub mod knobs;
mod live;
pub mod log;
pub mod net;
pub mod ownership;
pub mod process;
pub mod random;
mod real;
pub mod task;
pub mod time;
pub mod tls;
pub mod watch;

pub use knobs::knob;
pub use live::Live;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Raises this process's limit of open files and connections to the highest that the system allows. The default soft
/// limit is meant for programs that wait for only a few files at once. Call it first in `main`.
pub fn raise_open_files() {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
    let limit = getrlimit(Resource::Nofile);
    // If the system refuses, fewer connections are served.
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
}

/// Returns this process's limit of open files and connections.
pub fn open_files_limit() -> u64 {
    backend::current().open_files_limit()
}

/// Makes the threads of [`task::block_on`] call `release` periodically. An allocator with per-thread heaps can return
/// free memory to the system only on the owning thread. Call it once, first in `main`.
pub fn give_memory_back(release: fn()) {
    real::RELEASE_MEMORY.get_or_init(|| release);
}

/// Locks `mutex`, even if it is poisoned. The panic has already been reported by its task or process, and must not
/// spread to other tasks. Code that panics while it holds a lock therefore has to leave valid data.
///
/// Do not hold the guard across an await.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the id of this host's current boot: the same for every process until the host reboots or loses power. If the
/// system provides none, each call returns a new id, as after a reboot.
pub fn boot_id() -> String {
    backend::current().boot_id()
}

#[cfg(test)]
mod tests {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    #[test]
    fn open_file_limit_is_raised_to_the_hard_limit() {
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(100), maximum: limit.maximum }).unwrap();
        super::raise_open_files();
        assert_eq!(getrlimit(Resource::Nofile).current, limit.maximum);
    }
}
