//! The executor of a simulated process, and its tasks: polled and dropped under its context, with panics caught and
//! cost measured.

use std::future::Future;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll};

use madsim::runtime::NodeHandle;

use crate::context::{InContext, NodeContext, under};
use crate::task::{JoinHandle, Supervision};
use crate::time::{Sleep, sleep};

use super::{TaskFault, profile, turmoil};

/// Executor of a process's tasks. Each process has its own, which is never reused, so that the tasks of a killed
/// predecessor are gone for good.
pub(crate) enum Executor {
    Madsim(NodeHandle),
    Turmoil(turmoil::Process),
}

impl NodeContext {
    /// Spawns `future` as a task of this process.
    pub(crate) fn spawn<F>(self: &Arc<Self>, name: &'static str, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_as(name, None, future)
    }

    /// Spawns `future` as a task of this process that may be supervised.
    pub(crate) fn spawn_as<F>(
        self: &Arc<Self>,
        name: &'static str,
        supervision: Option<Supervision>,
        future: F,
    ) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let meter = self.world.meter(name);
        let task = InContext::new(self.clone(), future);
        let task = Task { task, node: self.clone(), name, supervision, registration: None, delay: None, meter };
        match &self.executor {
            Executor::Madsim(node) => JoinHandle::sim(node.spawn(task)),
            Executor::Turmoil(process) => process.spawn(task),
        }
    }
}

struct Task<F> {
    task: InContext<F>,
    node: Arc<NodeContext>,
    name: &'static str,
    supervision: Option<Supervision>,
    /// Set once the process's faults know that it is supervised.
    registration: Option<Arc<()>>,
    /// The rest of the time by which a fault delays the next step.
    delay: Option<InContext<Sleep>>,
    /// Entry of the profile that counts this task's cost; `None` without profiling.
    meter: Option<u32>,
}

impl<F> Task<F> {
    /// Applies the faults that match this task. Returns the result of the poll if there is no step now.
    fn held_up<T>(&mut self, cx: &mut Context<'_>) -> Option<Poll<Option<T>>> {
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
                // Polled once, so that its end wakes this task.
                Pin::new(delay).poll(cx).is_pending().then_some(Poll::Pending)
            }
        }
    }
}

impl<F: Future> Future for Task<F> {
    /// `None` if a fault has ended the task.
    type Output = Option<F::Output>;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Option<F::Output>> {
        let this = &mut *self;
        if let Executor::Turmoil(process) = &this.node.executor
            && !process.runs(cx)
        {
            return Poll::Pending;
        }
        if let Some(held_up) = this.held_up(cx) {
            return held_up;
        }
        let since = this.meter.map(|_| profile::ticks());
        let task = &mut this.task;
        let polled = catch_unwind(AssertUnwindSafe(|| Pin::new(task).poll(cx)));
        if let (Some(meter), Some(since)) = (this.meter, since) {
            this.node.world.measured(meter, since);
        }
        polled.map(|polled| polled.map(Some)).unwrap_or_else(|payload| {
            // The process ends here: this task is dropped with the others and never polled again.
            this.node.world.panicked(&this.node, this.name, &*payload);
            Poll::Pending
        })
    }
}
