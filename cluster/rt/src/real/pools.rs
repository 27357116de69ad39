//! The threads of a real process: a runtime of tokio for each [`Pool`], which starts with the pool's first task.

use crate::backend;
use crate::cpu::{Pool, cores};
use crate::lock;
use std::cell::RefCell;
use std::sync::{Arc, Mutex, OnceLock, Weak};
use std::task::{Context, Poll};
use std::time::Duration;
use tokio::runtime::{Builder, Handle, Runtime};

/// Interval at which free memory is returned to the system.
const RELEASE_INTERVAL: Duration = Duration::from_secs(10);

pub(crate) static RELEASE_MEMORY: OnceLock<fn()> = OnceLock::new();

/// The runtimes of one call of [`block_on`], by pool. Empty once it returns.
type Runtimes = Mutex<Vec<Option<Runtime>>>;

thread_local!(static RUNTIMES: RefCell<Weak<Runtimes>> = const { RefCell::new(Weak::new()) });

/// Guard that stops the runtimes on the thread that called [`block_on`], since none can stop itself.
struct Owner(Arc<Runtimes>);

impl Drop for Owner {
    fn drop(&mut self) {
        let runtimes = std::mem::take(&mut *lock(&self.0));
        drop(runtimes);
    }
}

/// Calls `poll` until it is ready, and then drops the tasks of all pools.
pub(crate) fn block_on(poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
    assert!(backend::is_real(), "block_on is for real machines");
    let owner = Owner(Arc::new(Mutex::new(Pool::ALL.map(|_| None).into())));
    RUNTIMES.set(Arc::downgrade(&owner.0));
    runtime(Some(Pool::Main)).block_on(async {
        tokio::select! {
            biased;
            () = std::future::poll_fn(poll) => {}
            () = release_memory(&owner.0) => {}
        }
    });
}

/// Returns the runtime of a pool. Returns the current one for `None`, and outside of [`block_on`].
pub(super) fn runtime(pool: Option<Pool>) -> Handle {
    let of_pool = |pool: Pool| {
        let shared = RUNTIMES.with_borrow(Weak::upgrade)?;
        let mut runtimes = lock(&shared);
        Some(
            runtimes
                .get_mut(pool as usize)?
                .get_or_insert_with(|| start(pool, Arc::downgrade(&shared)))
                .handle()
                .clone(),
        )
    };
    pool.and_then(of_pool).unwrap_or_else(Handle::current)
}

fn start(pool: Pool, runtimes: Weak<Runtimes>) -> Runtime {
    Builder::new_multi_thread()
        .worker_threads(pool.threads(cores()))
        .thread_name(format!("{pool:?}").to_lowercase())
        .on_thread_start(move || RUNTIMES.set(runtimes.clone()))
        .enable_all()
        .build()
        .expect("a program that cannot have threads cannot begin")
}

/// Never returns.
async fn release_memory(runtimes: &Runtimes) {
    let Some(&release) = RELEASE_MEMORY.get() else { return std::future::pending().await };
    loop {
        tokio::time::sleep(RELEASE_INTERVAL).await;
        release();
        for runtime in lock(runtimes).iter().flatten() {
            for _ in 0..runtime.metrics().num_workers() {
                runtime.spawn(async move {
                    release();
                    // A task cannot choose its worker. Occupying this one makes idle workers take the other tasks.
                    std::thread::sleep(Duration::from_millis(1));
                });
            }
        }
    }
}
