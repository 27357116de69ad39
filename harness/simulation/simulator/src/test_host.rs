//! Simulated time for ordinary tests, which then neither wait nor depend on the speed of the machine.
//!
//! A test host has a simulated clock, TLS, and a loopback network of its own. Its files are those of the real machine,
//! so a test prepares and inspects them with `std::fs`. It has no Unix sockets on those files. As on a real machine, a
//! panic ends only its task.

use crate::world::HARNESS;
use crate::{CallFault, Child, Config, Environment, World};
use madsim::runtime::Runtime;
use rt::task::BoxFuture;
use rt::time::Timestamp;
use std::future::poll_fn;
use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::pin::pin;
use std::task::{Context, Poll};
use std::time::Duration;

/// Simulated time after which a test counts as hung.
const TIME_LIMIT: Duration = Duration::from_secs(3600);

/// Like [`rt::task::block_on`], but on a new [`TestHost`].
pub fn block_on<F: Future>(future: F) -> F::Output {
    TestHost::start().block_on(future)
}

/// A simulated host on the current thread. Its tasks run, and its time passes, only within [`TestHost::block_on`].
pub struct TestHost {
    world: World,
    runtime: Runtime,
}

impl TestHost {
    /// Starts a host without tasks.
    pub fn start() -> Self {
        let runtime = Runtime::with_seed_and_config(0, madsim::Config::default());
        let world = runtime.block_on(async { World::new(Config { tls: true, ..Config::default() }, true) });
        Self { world, runtime }
    }

    /// Runs the host until `future` completes. Panics after a simulated hour.
    pub fn block_on<F: Future>(&self, future: F) -> F::Output {
        let mut future = pin!(self.world.in_harness(future));
        let mut output = None;
        self.drive(&mut |cx| future.as_mut().poll(cx).map(|it| output = Some(it)));
        output.expect("the future has completed")
    }

    fn drive(&self, poll: &mut dyn FnMut(&mut Context<'_>) -> Poll<()>) {
        assert!(crate::context::current().is_none(), "block_on cannot be called within a simulation");
        // A panic must not pass through the executor, which still has to drop the other tasks.
        let main = poll_fn(|cx| catch_unwind(AssertUnwindSafe(|| poll(cx)))?.map(Ok));
        let limited = self.world.in_harness(async { rt::time::timeout(TIME_LIMIT, main).await });
        self.runtime.block_on(limited).expect("the test hangs").unwrap_or_else(|payload| resume_unwind(payload));
    }

    /// Starts a process.
    pub fn execute(&self, environment: Environment, program: BoxFuture<'static, u8>) -> Child {
        self.block_on(async { self.world.execute(HARNESS, environment, program) })
    }

    /// Starts a fault of the calls of all processes, or ends it with `None`. It cannot hit calls of [`rt::disk`].
    pub fn set_call_fault(&self, fault: Option<CallFault>) {
        self.block_on(async { self.world.set_call_fault(HARNESS, 0, fault) });
    }

    /// Sets the memory that processes find when they start.
    pub fn set_memory(&self, bytes: u64) {
        self.world.set_memory(HARNESS, Some(bytes));
    }

    /// Sets the wall clock.
    pub fn set_time(&self, time: Timestamp) {
        self.block_on(async {
            let set_offset = |ns| self.world.timers(|timers| timers.set_wall_offset(HARNESS.0, ns));
            set_offset(0);
            set_offset(time.unix_ns - Timestamp::now().unix_ns);
        });
    }
}

impl Drop for TestHost {
    fn drop(&mut self) {
        self.runtime.block_on(crate::close(&self.world));
    }
}
