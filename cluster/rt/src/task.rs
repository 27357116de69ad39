//! Tasks: spawning, joining and aborting them, and the runtime of `main`.
//!
//! A spawned task belongs to the process of the task that spawned it. In the simulator it dies with that process, and a
//! panic in it ends the process. On a real machine a panic ends only the task, and its [`JoinHandle`] reports it.
//! [`supervise`] is for tasks without which a process would be of no use: it replaces those that panicked.

use std::fmt;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};
use std::time::Duration;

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
    #[cfg(madsim)]
    if let Some(node) = crate::context::current() {
        return node.spawn(name, future);
    }
    let _ = name;
    JoinHandle(Join::Real(tokio::spawn(future)))
}

/// What tells a supervised task from others.
#[derive(Clone, Debug, Default)]
pub(crate) struct Supervision {
    #[cfg_attr(not(madsim), expect(dead_code, reason = "only simulated faults select tasks by it"))]
    pub(crate) subject: Option<Arc<str>>,
}

/// Pause before a task that panicked is replaced.
const RESTART_PAUSE: Duration = Duration::from_secs(1);

/// Runs the future that `make` returns as a task called `name`. If it panics, a new one takes its place a second later,
/// as often as necessary, so that no fault of one component outlasts the data that caused it. Ends when a future
/// completes, or when the handle is dropped.
pub fn supervise<F>(name: &'static str, make: impl FnMut() -> F + Send + 'static) -> AbortOnDrop<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    supervised(name, Supervision::default(), make)
}

/// Does the same as [`supervise`] for one of several tasks that share a name. `subject` says what this one works on.
pub fn supervise_one<F>(name: &'static str, subject: &str, make: impl FnMut() -> F + Send + 'static) -> AbortOnDrop<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    supervised(name, Supervision { subject: Some(subject.into()) }, make)
}

fn supervised<F>(
    name: &'static str,
    supervision: Supervision,
    mut make: impl FnMut() -> F + Send + 'static,
) -> AbortOnDrop<()>
where
    F: Future<Output = ()> + Send + 'static,
{
    let mut task = spawn_as(name, supervision.clone(), make()).abort_on_drop();
    let supervisor = async move {
        // Aborted only together with the process.
        while (&mut task).await.is_err_and(JoinError::is_panic) {
            tracing::error!(task = name, "a component panicked and is started again");
            sleep(RESTART_PAUSE).await;
            task = spawn_as(name, supervision.clone(), make()).abort_on_drop();
        }
    };
    spawn("supervisor", supervisor).abort_on_drop()
}

fn spawn_as<F>(name: &'static str, supervision: Supervision, future: F) -> JoinHandle<F::Output>
where
    F: Future + Send + 'static,
    F::Output: Send + 'static,
{
    #[cfg(madsim)]
    if let Some(node) = crate::context::current() {
        return node.spawn_as(name, Some(supervision), future);
    }
    let _ = supervision;
    spawn(name, future)
}

/// Handle that awaits the end of a task. Dropping it detaches the task, which runs on.
pub struct JoinHandle<T>(Join<T>);

enum Join<T> {
    Real(tokio::task::JoinHandle<T>),
    #[cfg(madsim)]
    Sim(madsim::task::JoinHandle<Option<T>>),
    #[cfg(madsim)]
    Turmoil(tokio::task::JoinHandle<Option<T>>),
    /// Handle of a task that was spawned in a process that had already ended.
    #[cfg(madsim)]
    Gone,
}

impl<T> JoinHandle<T> {
    #[cfg(madsim)]
    pub(crate) fn sim(handle: madsim::task::JoinHandle<Option<T>>) -> Self {
        JoinHandle(Join::Sim(handle))
    }

    #[cfg(madsim)]
    pub(crate) fn turmoil(handle: tokio::task::JoinHandle<Option<T>>) -> Self {
        JoinHandle(Join::Turmoil(handle))
    }

    #[cfg(madsim)]
    pub(crate) fn gone() -> Self {
        JoinHandle(Join::Gone)
    }

    /// Aborts the task: it is dropped soon, at its next await point. Has no effect on a task that has ended.
    pub fn abort(&self) {
        match &self.0 {
            Join::Real(handle) => handle.abort(),
            #[cfg(madsim)]
            Join::Sim(handle) => handle.abort(),
            #[cfg(madsim)]
            Join::Turmoil(handle) => handle.abort(),
            #[cfg(madsim)]
            Join::Gone => {}
        }
    }

    /// Returns whether the task has ended, for whatever reason.
    pub fn is_finished(&self) -> bool {
        match &self.0 {
            Join::Real(handle) => handle.is_finished(),
            #[cfg(madsim)]
            Join::Sim(handle) => handle.is_finished(),
            #[cfg(madsim)]
            Join::Turmoil(handle) => handle.is_finished(),
            #[cfg(madsim)]
            Join::Gone => true,
        }
    }

    /// Converts this handle into one that aborts the task when it is dropped.
    pub fn abort_on_drop(self) -> AbortOnDrop<T> {
        AbortOnDrop(self)
    }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Self::Output> {
        match &mut self.0 {
            Join::Real(handle) => Pin::new(handle).poll(cx).map_err(|error| JoinError { panicked: error.is_panic() }),
            #[cfg(madsim)]
            Join::Sim(handle) => Pin::new(handle).poll(cx).map(|ended| outcome(ended.ok())),
            #[cfg(madsim)]
            Join::Turmoil(handle) => Pin::new(handle).poll(cx).map(|ended| outcome(ended.ok())),
            #[cfg(madsim)]
            Join::Gone => Poll::Ready(Err(JoinError { panicked: false })),
        }
    }
}

/// Converts the output of a simulated task: `None` if it was aborted, `Some(None)` if a fault ended it like a panic.
#[cfg(madsim)]
fn outcome<T>(ended: Option<Option<T>>) -> Result<T, JoinError> {
    let panicked = ended.is_some();
    ended.flatten().ok_or(JoinError { panicked })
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

    /// Returns whether the task has ended, as [`JoinHandle::is_finished`] does.
    pub fn is_finished(&self) -> bool {
        self.0.is_finished()
    }
}

impl<T> Future for AbortOnDrop<T> {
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
    /// Returns whether the task panicked. In the simulator, where a panic ends the whole process, this is true only after
    /// a fault that has the same effect on a single task.
    pub fn is_panic(self) -> bool {
        self.panicked
    }

    /// Returns whether the task was aborted, or its process ended.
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

/// Runs `work`, which takes CPU time or blocks, without delaying other tasks: on a thread for blocking work. In the
/// simulator, where computing takes no time, it runs right here after a [`yield_now`].
///
/// On a real machine `work` runs to completion even if the caller is dropped. A panic in it is passed on to the caller.
/// `name` is for logs.
pub async fn unblock<T>(name: &'static str, work: impl FnOnce() -> T + Send + 'static) -> T
where
    T: Send + 'static,
{
    #[cfg(madsim)]
    if crate::context::current().is_some() {
        yield_now().await;
        return work();
    }
    match tokio::task::spawn_blocking(work).await {
        Ok(output) => output,
        Err(error) => match error.try_into_panic() {
            Ok(panic) => std::panic::resume_unwind(panic),
            // Only a runtime that is shutting down refuses work. It also drops the caller, at its next await point.
            Err(_) => {
                tracing::debug!(name, "work is given up with the runtime");
                std::future::pending().await
            }
        },
    }
}

/// Runs `future` to completion on a real multi-threaded runtime: for `main` functions and for tests of the real
/// backend. Tasks that still run afterwards are dropped.
///
/// Panics in a simulation, and if the system refuses to create the threads.
pub fn block_on<F: Future>(future: F) -> F::Output {
    #[cfg(madsim)]
    assert!(crate::context::current().is_none(), "block_on is for real machines");
    tokio::runtime::Builder::new_multi_thread()
        .enable_all()
        .build()
        .expect("a program that cannot have threads cannot begin")
        .block_on(future)
}

/// Runs a computation that can take long, and lets another thread run the other tasks meanwhile. In a simulation it takes no
/// time.
pub fn compute<T>(work: impl FnOnce() -> T) -> T {
    #[cfg(madsim)]
    if crate::context::current().is_some() {
        return work();
    }
    let runtime = tokio::runtime::Handle::try_current();
    if runtime.is_ok_and(|it| it.runtime_flavor() == tokio::runtime::RuntimeFlavor::MultiThread) {
        tokio::task::block_in_place(work)
    } else {
        work()
    }
}

/// Completes when the system asks the process to end: on SIGTERM, or on SIGINT, which a terminal sends for ctrl-c.
/// Never completes in the simulator.
pub async fn shutdown_signal() {
    #[cfg(madsim)]
    if crate::context::current().is_some() {
        return std::future::pending().await;
    }
    use tokio::signal::unix::{SignalKind, signal};
    match (signal(SignalKind::terminate()), signal(SignalKind::interrupt())) {
        (Ok(mut terminate), Ok(mut interrupt)) => {
            tokio::select! {
                biased;
                _ = terminate.recv() => {}
                _ = interrupt.recv() => {}
            }
        }
        // Without handlers these signals end the process by themselves.
        _ => std::future::pending().await,
    }
}
