//! The [`NodeContext`], which every task of a simulated process carries. It identifies the process that the running
//! task belongs to.
//!
//! It is set on the thread during every poll *and every drop* of such a task, so that destructors also see their own
//! node's clock, network and disk. A thread without a context uses the real backend.
//!
//! **Invariant:** a task never runs, nor is dropped, under another process's context
//! (`a_drop_sees_its_own_node` in tests/integration/processes.rs).

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll};

use crate::backend::SIMULATED;
use crate::calls::Calls;
use crate::child::Attached;
use crate::cpu::Cpu;
use crate::disk::SimDisk;
use crate::seeds::seed_of;
use crate::{Executor, HostId, TaskFaults, World};
use rt::backend::Statics;
use rt::random::Random;

/// The identity and resources of a simulated process. Each start of a process creates one, which all its tasks share.
pub(crate) struct NodeContext {
    /// The host's name.
    pub(crate) name: Arc<str>,
    pub(crate) host: HostId,
    /// Number of processes started on this host, including this one. Distinguishes this process from earlier ones.
    pub(crate) process: u64,
    pub(crate) world: World,
    pub(crate) disk: Arc<SimDisk>,
    pub(crate) cpu: Arc<Cpu>,
    pub(crate) calls: Arc<Calls>,
    pub(crate) statics: Arc<Statics>,
    pub(crate) executor: Executor,
    pub(crate) task_faults: TaskFaults,
    /// For each name, a token that every live task of that name shares.
    pub(crate) task_tokens: Mutex<BTreeMap<&'static str, Arc<()>>>,
    pub(crate) attached: Attached,
    /// Number of times that each random stream was requested.
    streams: Mutex<BTreeMap<String, u64>>,
}

impl NodeContext {
    /// Creates the next process of a host, without any tasks.
    pub(crate) fn new(world: &World, host: HostId, attached: Attached) -> Arc<NodeContext> {
        let mut entry = world.host(host);
        entry.starts += 1;
        Arc::new(NodeContext {
            task_tokens: Mutex::default(),
            name: entry.name.clone(),
            host,
            process: entry.starts,
            world: world.clone(),
            disk: entry.disk.clone(),
            cpu: entry.cpu.clone(),
            calls: entry.calls.clone(),
            statics: Arc::default(),
            executor: world.new_executor(host, &entry.name),
            task_faults: TaskFaults::new(entry.fault_hits.clone()),
            attached,
            streams: Mutex::default(),
        })
    }

    /// Returns a random stream for `name`. Each call returns a different one.
    pub(crate) fn random(&self, name: &str) -> Random {
        let mut streams = rt::lock(&self.streams);
        let count = match streams.get_mut(name) {
            Some(count) => count,
            None => streams.entry(name.to_owned()).or_default(),
        };
        *count += 1;
        let parts: [&[u8]; 5] =
            [b"process", self.name.as_bytes(), &self.process.to_le_bytes(), name.as_bytes(), &count.to_le_bytes()];
        Random::from_seed(seed_of(self.world.seed(), &parts))
    }
}

thread_local!(static CURRENT: RefCell<Option<Arc<NodeContext>>> = const { RefCell::new(None) });

/// Returns the context of the task that runs on this thread, if it is a simulated one.
pub(crate) fn current() -> Option<Arc<NodeContext>> {
    CURRENT.with_borrow(Clone::clone)
}

/// Calls `inspect` with the current context, without cloning it as [`current`] does.
pub(crate) fn with<R>(inspect: impl FnOnce(&NodeContext) -> R) -> Option<R> {
    CURRENT.with_borrow(|current| current.as_deref().map(inspect))
}

/// Guard that sets a context and the simulated backend on the thread, and restores the previous ones when dropped.
struct Entered<'a> {
    previous: &'a mut Option<Arc<NodeContext>>,
    _backend: rt::backend::Entered,
}

impl<'a> Entered<'a> {
    /// Swaps the context instead of cloning it, because this runs on every poll of every task.
    fn new(node: &'a mut Option<Arc<NodeContext>>) -> Self {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, node));
        Entered { previous: node, _backend: rt::backend::enter(&SIMULATED) }
    }
}

impl Drop for Entered<'_> {
    fn drop(&mut self) {
        CURRENT.with_borrow_mut(|current| std::mem::swap(current, self.previous));
    }
}

/// Calls `inspect` in the context of `node`, so that it sees that node's clocks, and returns its result.
pub(crate) fn under<R>(node: Arc<NodeContext>, inspect: impl FnOnce() -> R) -> R {
    let mut node = Some(node);
    let _entered = Entered::new(&mut node);
    inspect()
}

/// A future that is polled and dropped under a context.
pub(crate) struct InContext<F> {
    node: Option<Arc<NodeContext>>,
    /// `None` only while it is dropped.
    future: Option<F>,
}

impl<F> InContext<F> {
    pub(crate) fn new(node: Arc<NodeContext>, future: F) -> Self {
        InContext { node: Some(node), future: Some(future) }
    }
}

impl<F: Future + Unpin> Future for InContext<F> {
    type Output = F::Output;

    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        let this = &mut *self;
        let _entered = Entered::new(&mut this.node);
        Pin::new(this.future.as_mut().expect("only a drop takes it")).poll(cx)
    }
}

impl<F> Drop for InContext<F> {
    fn drop(&mut self) {
        let _entered = Entered::new(&mut self.node);
        self.future = None;
    }
}
