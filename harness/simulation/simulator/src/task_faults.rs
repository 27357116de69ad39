//! Faults of single tasks, selected by name. The other tasks of the process keep running.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::task::{Context, Waker};
use std::time::Duration;

use super::world::{HostId, World};
use rt::lock;

/// The fault of a task.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TaskFault {
    /// The task hangs at its next await point, as in a deadlock or an endless call. It keeps all its resources.
    Hang,
    /// Each step of the task, from one await point to the next, is delayed by this long.
    Slow(Duration),
    /// The task ends at its next await point, as after a panic on a real machine. So does every new matching task.
    Die,
}

/// Number of steps that faults have delayed or aborted so far on a host, by selector.
pub(crate) type FaultHits = Arc<Mutex<BTreeMap<String, u64>>>;

/// The faults of one process's tasks.
#[derive(Default)]
pub(crate) struct TaskFaults {
    /// True if any task has a fault. Every poll of a task reads it.
    any: AtomicBool,
    state: Mutex<State>,
    fault_hits: FaultHits,
}

#[derive(Default)]
struct State {
    /// Faults by selector.
    faults: BTreeMap<String, Fault>,
    /// The supervised tasks. They may sleep for minutes, so a fault wakes them to take effect at once.
    supervised: Vec<Supervised>,
}

struct Supervised {
    /// The selectors that match it.
    selectors: [String; 2],
    waker: Waker,
    /// Dangling once the task has finished.
    alive: Weak<()>,
}

struct Fault {
    what: TaskFault,
    /// Wakers of tasks that hang.
    waiting: Vec<Waker>,
}

impl TaskFaults {
    pub(crate) fn new(fault_hits: FaultHits) -> Self {
        Self { fault_hits, ..Self::default() }
    }

    /// Returns the fault of the task being polled. A hung task is woken when its fault is lifted.
    pub(super) fn of(&self, name: &str, subject: Option<&str>, cx: &Context<'_>) -> Option<TaskFault> {
        if !self.any.load(Ordering::Relaxed) {
            return None;
        }
        let mut state = lock(&self.state);
        if !state.faults.keys().any(|selector| selector.starts_with(name)) {
            return None;
        }
        let [alone, all] = selectors(name, subject);
        let selector = if state.faults.contains_key(&alone) { alone } else { all };
        let fault = state.faults.get_mut(&selector)?;
        if fault.what == TaskFault::Hang && !fault.waiting.iter().any(|waker| waker.will_wake(cx.waker())) {
            fault.waiting.push(cx.waker().clone());
        }
        let what = fault.what;
        *lock(&self.fault_hits).entry(selector).or_default() += 1;
        Some(what)
    }

    /// Registers a supervised task until the returned value is dropped.
    pub(super) fn supervise(&self, name: &str, subject: Option<&str>, cx: &Context<'_>) -> Arc<()> {
        let token = Arc::new(());
        let (waker, alive) = (cx.waker().clone(), Arc::downgrade(&token));
        let supervised = &mut lock(&self.state).supervised;
        supervised.retain(|task| task.alive.strong_count() > 0);
        supervised.push(Supervised { selectors: selectors(name, subject), waker, alive });
        token
    }

    fn set(&self, selector: &str, what: Option<TaskFault>) {
        let woken = {
            let mut state = lock(&self.state);
            let before = state.faults.remove(selector).map(|fault| fault.waiting).unwrap_or_default();
            state.faults.extend(what.map(|what| (selector.to_owned(), Fault { what, waiting: Vec::new() })));
            self.any.store(!state.faults.is_empty(), Ordering::Relaxed);
            let dies = |task: &mut Supervised| {
                what == Some(TaskFault::Die) && task.selectors.iter().any(|matching| matching == selector)
            };
            let dying: Vec<Waker> = state.supervised.extract_if(.., dies).map(|task| task.waker).collect();
            before.into_iter().chain(dying)
        };
        woken.for_each(Waker::wake);
    }

    /// Drops all wakers. They hold the tasks, which in turn hold this struct.
    pub(super) fn clear(&self) {
        let state = std::mem::take(&mut *lock(&self.state));
        drop(state);
    }
}

/// Returns the selector that matches only tasks with this subject, and the one that matches all tasks of this name.
fn selectors(name: &str, subject: Option<&str>) -> [String; 2] {
    [subject.map_or_else(|| name.to_owned(), |subject| format!("{name} {subject}")), name.to_owned()]
}

impl World {
    /// Sets the fault of every current and future task named `task` in the process on `host`, until it is set to `None`
    /// or the process exits. Pass `"NAME SUBJECT"` to select only the tasks with that name and subject. Does nothing if
    /// no process runs there.
    pub fn set_task_fault(&self, host: HostId, task: &str, fault: Option<TaskFault>) {
        let node = self.host(host).running.clone();
        node.inspect(|node| node.task_faults.set(task, fault));
    }

    /// Returns how many steps of matching tasks on `host` faults have delayed or aborted so far.
    pub fn task_faults_felt(&self, host: HostId, task: &str) -> u64 {
        let fault_hits = self.host(host).fault_hits.clone();
        let fault_hits = lock(&fault_hits);
        fault_hits.get(task).copied().unwrap_or_default()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn finished_tasks_are_unregistered() {
        let faults = TaskFaults::default();
        let supervise = || faults.supervise("probe", None, &Context::from_waker(Waker::noop()));
        (0..10).for_each(|_| drop(supervise()));
        let _running = [supervise(), supervise()];
        assert_eq!(lock(&faults.state).supervised.len(), 2);
    }
}
