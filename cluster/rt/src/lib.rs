//! The swappable layer: network, time, tasks, randomness, disk and files.
//!
//! Product code reaches everything outside its own memory through this crate, whose API is shaped like tokio's. The
//! modules are a facade over a [`backend`], so the production program and the testbed link the same compiled product:
//!
//! ```text
//! product ─▶ task, time, random, net, tls, disk, fs ─▶ dyn Backend ─┬─ real: tokio and the operating system
//!                                                                   └─ harness/simulator, in the testbed only
//! ```
//!
//! The backend is selected for a thread and not for the whole program, so that one test program can have real and
//! simulated tests, and `cargo trial real` can drive real processes.
//!
//! **Invariant:** under cluster/ no other crate names tokio's runtime, net, time or fs, `std::time` (but for
//! `Duration`), `std::thread`, `std::fs` or a random number generator (`only_rt_touches_the_machine` in harness/xtask).

pub mod backend;
pub mod cipher;
pub mod disk;
pub mod fs;
pub mod hash;
pub mod http;
pub mod knobs;
mod live;
pub mod net;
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

/// Keeps the process's memory close to what it uses, whatever it used before. Call it first in `main`.
///
/// glibc would keep what large objects once took, and put small objects that live long between them, so that their pages
/// could never be returned. Large objects get pages of their own instead, and free memory is returned twice a minute.
#[cfg(target_env = "gnu")]
#[expect(unsafe_code, reason = "libc is spoken to in no other way")]
pub fn give_memory_back() {
    const EVERY: std::time::Duration = std::time::Duration::from_secs(30);
    /// `M_MMAP_THRESHOLD` of `malloc.h`.
    const MMAP_THRESHOLD: i32 = -3;
    const LARGE_BYTES: i32 = 256 << 10;
    unsafe extern "C" {
        fn malloc_trim(pad: usize) -> i32;
        fn mallopt(parameter: i32, value: i32) -> i32;
    }
    // SAFETY: it may be called at any time, by any thread.
    unsafe { mallopt(MMAP_THRESHOLD, LARGE_BYTES) };
    let give_back = || {
        loop {
            std::thread::sleep(EVERY);
            // SAFETY: as above.
            unsafe { malloc_trim(0) };
        }
    };
    // Without the thread the process uses more memory, and works as well.
    drop(std::thread::Builder::new().name("memory".to_owned()).spawn(give_back));
}

/// Does nothing: the allocators of other systems return memory by themselves.
#[cfg(not(target_env = "gnu"))]
pub fn give_memory_back() {}

/// Locks `mutex`, even if a panic has poisoned it. That panic has ended its task or process and was reported there; the
/// tasks that go on must not fail with it. Code that panics while it holds a lock therefore has to leave valid data.
///
/// Do not hold the guard across an await.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Returns the id of this host's current boot: the same for every process until the host reboots or loses power. If the
/// system cannot tell, each call returns a new id, as after a reboot.
pub fn boot_id() -> String {
    backend::current().boot_id()
}

#[cfg(test)]
mod tests {
    use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};

    #[test]
    fn the_limit_of_open_files_is_raised_to_what_is_allowed() {
        let limit = getrlimit(Resource::Nofile);
        setrlimit(Resource::Nofile, Rlimit { current: Some(100), maximum: limit.maximum }).unwrap();
        super::raise_open_files();
        assert_eq!(getrlimit(Resource::Nofile).current, limit.maximum);
    }
}
