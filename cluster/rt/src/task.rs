//! Tasks: spawning, joining and aborting them, and the runtime of `main`.
//!
//! A spawned task belongs to the process of the task that spawned it. In the simulator it dies with that process, and a
//! panic in it terminates the process. On a real machine a panic terminates only the task, and its [`JoinHandle`]
//! reports it. [`supervise`] restarts essential tasks after a panic.

use std::fmt;
use std::future::{Future, poll_fn};
use std::marker::PhantomData;
use std::pin::{Pin, pin};
use std::task::{Context, Poll};
use std::time::Duration;

use crate::backend::{self, Output, Supervision};
use crate::time::sleep;

/// A boxed future of any kind, for methods of `dyn` traits and for fields. Public functions return it, too, so that
/// crates that call them do not compile everything that the future of an `async fn` awaits.
pub type BoxFuture<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

/// Spawns `future` as a task that runs concurrently with the caller. `name` is for logs and for a trial's CPU profile.
///
/// On a real machine, panics outside of [`block_on`] or another tokio runtime.
pub fn spawn<F>(name: &'static str, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    spawn_boxed(name, None, Box::pin(future))
}

fn spawn_boxed<T: Send + 'static>(
    name: &'static str,
    supervision: Option<Supervision>,
    future: BoxFuture<'static, T>,
) -> JoinHandle<T> {
    JoinHandle::spawned_by(future, |future| backend::current().spawn(name, supervision, future))
}

/// Delay before a task that panicked is restarted.
const RESTART_DELAY: Duration = Duration::from_secs(1);

/// Runs the future that `make` returns as a task called `name`. Restarts it one second after each panic, so that a
/// component recovers once the data that caused the panic is gone. Stops when a future completes, or when the handle is
/// dropped.
pub fn supervise<F>(name: &'static str, mut make: impl FnMut() -> F + Send + 'static) -> AbortOnDrop<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    supervised(name, Supervision::default(), Box::new(move || Box::pin(make())))
}

/// Like [`supervise`], for one of several tasks that share a name. `subject` identifies what this task works on.
pub fn supervise_one<F>(
    name: &'static str,
    subject: &str,
    mut make: impl FnMut() -> F + Send + 'static,
) -> AbortOnDrop<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    supervised(name, Supervision { subject: Some(subject.into()) }, Box::new(move || Box::pin(make())))
}

fn supervised(
    name: &'static str,
    supervision: Supervision,
    mut make: Box<dyn FnMut() -> BoxFuture<'static, ()> + Send>,
) -> AbortOnDrop<()> {
    let mut task = spawn_boxed(name, Some(supervision.clone()), make()).abort_on_drop();
    let supervisor = async move {
        // Aborted only together with the process.
        while (&mut task).await.is_err_and(JoinError::is_panic) {
            tracing::error!(task = name, "a component panicked and is started again");
            sleep(RESTART_DELAY).await;
            task = spawn_boxed(name, Some(supervision.clone()), make()).abort_on_drop();
        }
    };
    spawn("supervisor", supervisor).abort_on_drop()
}

/// Handle for awaiting a task. Dropping it detaches the task, which keeps running.
pub struct JoinHandle<T> {
    task: Box<dyn backend::Task>,
    output: PhantomData<fn() -> T>,
}

impl<T> JoinHandle<T> {
    /// Erases the output type of `future` and passes it to a backend's `spawn`, so that an executor is compiled once
    /// instead of once per task type.
    pub fn spawned_by(
        mut future: BoxFuture<'static, T>,
        spawn: impl FnOnce(BoxFuture<'static, Output>) -> Box<dyn backend::Task>,
    ) -> Self
    where
        T: Send + 'static,
    {
        let erased = poll_fn(move |cx| future.as_mut().poll(cx).map(|output| Box::new(output) as Output));
        JoinHandle { task: spawn(Box::pin(erased)), output: PhantomData }
    }

    /// Aborts the task: it is dropped at its next await point. Has no effect on a finished task.
    pub fn abort(&self) {
        self.task.abort();
    }

    /// Returns whether the task has finished, for whatever reason.
    pub fn is_finished(&self) -> bool {
        self.task.is_finished()
    }

    /// Converts this handle into one that aborts the task when it is dropped.
    pub fn abort_on_drop(self) -> AbortOnDrop<T> {
        AbortOnDrop(self)
    }
}

impl<T: 'static> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        self.task.poll_join(cx).map_ok(downcast)
    }
}

pub(crate) fn downcast<T: 'static>(output: Output) -> T {
    *output.downcast().expect("a backend returns the output of what it was given")
}

impl<T> fmt::Debug for JoinHandle<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinHandle").field("finished", &self.is_finished()).finish()
    }
}

/// [`JoinHandle`] that aborts its task when it is dropped.
#[derive(Debug)]
#[must_use = "dropping it aborts the task"]
pub struct AbortOnDrop<T>(JoinHandle<T>);

impl<T> AbortOnDrop<T> {
    /// Aborts the task, as [`JoinHandle::abort`] does.
    pub fn abort(&self) {
        self.0.abort();
    }

    /// Returns whether the task has finished, as [`JoinHandle::is_finished`] does.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T: 'static> Future for AbortOnDrop<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        Pin::new(&mut self.0).poll(cx)
    }
}

impl<T> Drop for AbortOnDrop<T> {
    fn drop(&mut self) {
        self.0.abort();
    }
}

/// Error of a task that did not run to completion.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct JoinError {
    panicked: bool,
}

impl JoinError {
    pub const PANICKED: JoinError = JoinError { panicked: true };
    pub const CANCELLED: JoinError = JoinError { panicked: false };

    /// Returns whether the task panicked. In the simulator, where a panic terminates the whole process, this is true
    /// only after a fault that has the same effect on a single task.
    pub fn is_panic(self) -> bool {
        self.panicked
    }

    /// Returns whether the task was aborted, or its process exited.
    pub fn is_cancelled(self) -> bool {
        !self.panicked
    }
}

impl fmt::Display for JoinError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.panicked { "the task panicked" } else { "the task was aborted" })
    }
}

impl std::error::Error for JoinError {}

/// Yields to other tasks that are ready.
pub async fn yield_now() {
    tokio::task::yield_now().await;
}

/// Runs CPU-bound or blocking `work` on a blocking thread, so that it does not delay other tasks. In the simulator,
/// it runs inline after a [`yield_now`].
///
/// On a real machine `work` runs to completion even if the caller is dropped. A panic in it propagates to the caller.
/// `name` is for logs.
pub async fn unblock<T>(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> T
where
    T: Send + 'static,
{
    downcast(backend::current().unblock(name, Box::new(move || Box::new(work()))).await)
}

/// Runs `future` to completion on a real multi-threaded runtime: for `main` functions and for tests of the real
/// backend. Tasks that still run afterwards are dropped.
///
/// Panics in a simulation, and if the system refuses to create the threads.
pub fn block_on<F: Future>(future: F) -> F::Output {
    let mut future = pin!(future);
    let mut output = None;
    crate::real::block_on(&mut |cx| future.as_mut().poll(cx).map(|it| output = Some(it)));
    output.expect("the future has completed")
}

/// Runs a long computation in place, while another thread takes over the other tasks.
pub fn compute<T>(work: impl FnOnce() -> T) -> T {
    let (mut work, mut output) = (Some(work), None);
    backend::current().compute(&mut || output = work.take().map(|work| work()));
    output.expect("a backend calls the work exactly once")
}

/// Completes when the process receives SIGTERM, or SIGINT, which a terminal sends for ctrl-c.
pub async fn shutdown_signal() {
    backend::current().shutdown_signal().await;
}
