//! The executor and tasks of a simulated process. Tasks are polled and dropped in the process's context, their panics
//! are caught, and their cost is measured.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, ready};

use madsim::runtime::NodeHandle;

use crate::context::{InContext, NodeContext, under};
use crate::cpu::Usage;
use rt::backend::{self, Output, Supervision};
use rt::task::{BoxFuture, JoinError, JoinHandle};
use rt::time::{Sleep, sleep};

use super::{TaskFault, profile, turmoil};

/// Executor of a process's tasks. Each process has its own, which is never reused, so that the tasks of a killed
/// predecessor are gone for good.
pub(crate) enum Executor {
    Madsim(NodeHandle),
    Turmoil(turmoil::Process),
}

impl NodeContext {
    /// Spawns `future` as a task of this process.
    pub(crate) fn spawn<T: Send + 'static>(
        self: &Arc<Self>,
        name: &'static str,
        future: impl Future<Output = T> + Send + 'static,
    ) -> JoinHandle<T> {
        JoinHandle::spawned_by(Box::pin(future), |future| self.spawn_erased(name, None, future))
    }

    /// Spawns `future` as a task of this process that may be supervised.
    pub(crate) fn spawn_erased(
        self: &Arc<Self>,
        name: &'static str,
        supervision: Option<Supervision>,
        future: BoxFuture<'static, Output>,
    ) -> Box<dyn backend::Task> {
        let meter = self.world.meter(name);
        let task = InContext::new(self.clone(), future);
        let usage = Usage::new();
        let _token = Arc::clone(rt::lock(&self.task_tokens).entry(name).or_default());
        let task =
            Task { task, usage, _token, node: self.clone(), name, supervision, registration: None, delay: None, meter };
        Box::new(match &self.executor {
            Executor::Madsim(node) => TaskHandle::Madsim(node.spawn(task)),
            Executor::Turmoil(process) => process.spawn(task).map_or(TaskHandle::Gone, TaskHandle::Turmoil),
        })
    }
}

/// The handle of a task. Its output is `None` if a fault has ended the task as a panic would.
pub(crate) enum TaskHandle {
    Madsim(madsim::task::JoinHandle<Option<Output>>),
    Turmoil(tokio::task::JoinHandle<Option<Output>>),
    /// The task was spawned where no process ran.
    Gone,
}

impl backend::Task for TaskHandle {
    fn poll_join(&mut self, cx: &mut Context<'_>) -> Poll<Result<Output, JoinError>> {
        let ended = match self {
            Self::Madsim(handle) => ready!(Pin::new(handle).poll(cx)).ok(),
            Self::Turmoil(handle) => ready!(Pin::new(handle).poll(cx)).ok(),
            Self::Gone => None,
        };
        Poll::Ready(ended.ok_or(JoinError::CANCELLED)?.ok_or(JoinError::PANICKED))
    }

    fn abort(&self) {
        match self {
            Self::Madsim(handle) => handle.abort(),
            Self::Turmoil(handle) => handle.abort(),
            Self::Gone => {}
        }
    }

    fn is_finished(&self) -> bool {
        match self {
            Self::Madsim(handle) => handle.is_finished(),
            Self::Turmoil(handle) => handle.is_finished(),
            Self::Gone => true,
        }
    }
}

struct Task {
    task: InContext<BoxFuture<'static, Output>>,
    node: Arc<NodeContext>,
    name: &'static str,
    supervision: Option<Supervision>,
    /// Set once the task is registered as supervised with the process's faults.
    registration: Option<Arc<()>>,
    /// The remaining delay that a fault imposes on the next step.
    delay: Option<InContext<Sleep>>,
    /// Entry of the profile that counts this task's cost; `None` without profiling.
    meter: Option<u32>,
    _token: Arc<()>,
    usage: Usage,
}

impl Task {
    /// Applies the faults that match this task. Returns `Some` with the poll result if the task must not run now.
    fn apply_faults<T>(&mut self, cx: &mut Context<'_>) -> Option<Poll<Option<T>>> {
        let subject = self.supervision.as_ref().and_then(|supervision| supervision.subject.as_deref());
        if self.supervision.is_some() && self.registration.is_none() {
            self.registration = Some(self.node.task_faults.supervise(self.name, subject, cx));
        }
        let delayed = self.delay.is_some();
        if let Some(delay) = &mut self.delay {
            if Pin::new(delay).poll(cx).is_pending() {
                return Some(Poll::Pending);
            }
            self.delay = None;
        }
        match self.node.task_faults.of(self.name, subject, cx)? {
            TaskFault::Hang => Some(Poll::Pending),
            TaskFault::Die => Some(Poll::Ready(None)),
            TaskFault::Slow(_) if delayed => None,
            TaskFault::Slow(by) => {
                let sleep = under(self.node.clone(), || sleep(by));
                let delay = self.delay.insert(InContext::new(self.node.clone(), sleep));
                // Polled once, so that this task is woken when the delay expires.
                Pin::new(delay).poll(cx).is_pending().then_some(Poll::Pending)
            }
        }
    }
}

impl Future for Task {
    /// `None` if a fault has ended the task.
    type Output = Option<Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<Output>> {
        let this = &mut *self;
        if let Executor::Turmoil(process) = &this.node.executor
            && !process.runs(cx)
        {
            return Poll::Pending;
        }
        if !this.usage.is_waiting()
            && let Some(poll) = this.apply_faults(cx)
        {
            return poll;
        }
        let since = this.meter.map(|_| profile::ticks());
        crate::calls::TASK.set(this.name);
        let task = &mut this.task;
        let step = |cx: &mut Context<'_>| catch_unwind(AssertUnwindSafe(|| Pin::new(task).poll(cx)));
        let polled = ready!(this.usage.step(&this.node.cpu, &this.node.world, cx, step));
        if let (Some(meter), Some(since)) = (this.meter, since) {
            this.node.world.measured(meter, since);
        }
        polled.map(|polled| polled.map(Some)).unwrap_or_else(|payload| {
            if this.node.world.is_test_host() {
                return Poll::Ready(None);
            }
            // The process exits here: this task is dropped with the others and never polled again.
            this.node.world.panicked(&this.node, this.name, &*payload);
            Poll::Pending
        })
    }
}
