//! [`HollowFaults`]: injects faults into the running containers of one node.

use crate::CallHook;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Handle that injects faults into the containers of one node. It outlives the node's processes, so keep it outside of
/// them. Clones share one state.
#[derive(Clone, Default)]
pub struct HollowFaults(Arc<FaultState>);

#[derive(Default)]
struct FaultState {
    inner: Mutex<Inner>,
    changed: Notify,
}

#[derive(Default)]
struct Inner {
    running: BTreeMap<Target, Running>,
    lasting: BTreeMap<Target, LastingFaults>,
    shots: BTreeMap<Target, ImmediateFault>,
    /// UIDs of the pods whose sandboxes are to die.
    dying_sandboxes: BTreeSet<String>,
    /// Name prefixes of the images that cannot be pulled.
    pulls: BTreeSet<String>,
    /// True while there is no registry to pull from.
    registry_is_gone: bool,
    runtime: RuntimeTrouble,
    hook: Option<Arc<CallHook>>,
}

/// Faults of the runtime itself, as the clients of a real one would see them. Containers keep running.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct RuntimeTrouble {
    /// True if the runtime accepts no calls.
    pub down: bool,
    /// True if calls have their effect but get no response.
    pub mute: bool,
    /// Age of listings when they arrive.
    pub late: Duration,
    /// True if single calls fail or are delayed, while those around them succeed.
    pub flaky: bool,
}

/// A container of a pod, regardless of restarts.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Target {
    pub pod_uid: String,
    /// The container's name.
    pub container: String,
}

/// A running container, for tests that choose which one gets a fault.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Running {
    pub namespace: String,
    /// The pod's name.
    pub pod: String,
    pub id: String,
    pub image: String,
}

/// A fault of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The container exits now with this code.
    Crash(i32),
    /// The container exits now with code 137 and the reason `OOMKilled`.
    OutOfMemory,
    /// The process that holds the pod's sandbox exits now. The container keeps running, and keeps its address.
    SandboxCrash,
    /// The container accepts connections but never responds, until cleared.
    Hang,
    /// The container returns 503 on `/healthz` and `/readyz`, until cleared.
    Unready,
    /// The container responds after this delay, until cleared.
    Slow(Duration),
    /// The container is unready for this time, then ready for as long, and so on, until cleared.
    Flap(Duration),
    /// The container ignores SIGTERM, until cleared.
    IgnoreTerm,
}

/// Faults of a container that last until they are cleared.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastingFaults {
    pub(crate) hang: bool,
    pub(crate) unready: bool,
    pub(crate) slow: Option<Duration>,
    pub(crate) flap: Option<Duration>,
    pub(crate) ignore_term: bool,
}

/// A fault that terminates a container now.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ImmediateFault {
    Crash(i32),
    OutOfMemory,
}

impl HollowFaults {
    /// Returns a handle without any faults.
    pub fn new() -> Self {
        Self::default()
    }

    /// Injects a fault into a container. Returns whether the container runs now: if not, crashes are lost, and other
    /// faults wait for its next start.
    pub fn inject(&self, target: &Target, fault: Fault) -> bool {
        let runs = {
            let mut inner = self.lock();
            let runs = inner.running.contains_key(target);
            let shot = |code| ImmediateFault::Crash(code);
            match fault {
                Fault::Crash(code) if runs => drop(inner.shots.insert(target.clone(), shot(code))),
                Fault::OutOfMemory if runs => drop(inner.shots.insert(target.clone(), ImmediateFault::OutOfMemory)),
                Fault::SandboxCrash if runs => drop(inner.dying_sandboxes.insert(target.pod_uid.clone())),
                Fault::Crash(_) | Fault::OutOfMemory | Fault::SandboxCrash => {}
                Fault::Hang => inner.lasting.entry(target.clone()).or_default().hang = true,
                Fault::Unready => inner.lasting.entry(target.clone()).or_default().unready = true,
                Fault::Slow(by) => inner.lasting.entry(target.clone()).or_default().slow = Some(by),
                Fault::Flap(every) => inner.lasting.entry(target.clone()).or_default().flap = Some(every),
                Fault::IgnoreTerm => inner.lasting.entry(target.clone()).or_default().ignore_term = true,
            }
            runs
        };
        self.0.changed.notify_waiters();
        runs
    }

    /// Clears all lasting faults of a container.
    pub fn clear(&self, target: &Target) {
        self.lock().lasting.remove(target);
        self.0.changed.notify_waiters();
    }

    /// Clears all lasting faults of the node's containers, registry and runtime.
    pub fn clear_all(&self) {
        {
            let mut inner = self.lock();
            inner.lasting.clear();
            inner.pulls.clear();
            inner.registry_is_gone = false;
            inner.runtime = RuntimeTrouble::default();
        }
        self.0.changed.notify_waiters();
    }

    /// Makes all pulls of images whose names begin with `beginning` fail, even if the node already has the image.
    pub fn fail_pulls(&self, beginning: &str) {
        self.lock().pulls.insert(beginning.to_owned());
    }

    /// Fails pulls of images that the node does not have, until [`HollowFaults::clear_all`].
    pub fn take_registry(&self) {
        self.lock().registry_is_gone = true;
    }

    /// Sets the faults of the runtime itself.
    pub fn set_runtime(&self, trouble: RuntimeTrouble) {
        self.lock().runtime = trouble;
    }

    /// Sets a function that sees each call of the runtime, and may delay or fail it.
    pub fn set_hook(&self, hook: Arc<CallHook>) {
        self.lock().hook = Some(hook);
    }

    pub(crate) fn hook(&self) -> Option<Arc<CallHook>> {
        self.lock().hook.clone()
    }

    pub(crate) fn runtime(&self) -> RuntimeTrouble {
        self.lock().runtime
    }

    /// Returns the containers that run on the node, in order. While the node's process is down, those are the ones that
    /// ran last.
    pub fn running(&self) -> Vec<(Target, Running)> {
        self.lock().running.iter().map(|(target, running)| (target.clone(), running.clone())).collect()
    }

    /// Forgets all running containers, because a new process starts without any.
    pub(crate) fn reset_running(&self) {
        let mut inner = self.lock();
        inner.running.clear();
        inner.shots.clear();
        inner.dying_sandboxes.clear();
    }

    pub(crate) fn has_registry(&self) -> bool {
        !self.lock().registry_is_gone
    }

    pub(crate) fn refuses_pull(&self, image: &str) -> bool {
        self.lock().pulls.iter().any(|beginning| image.starts_with(beginning))
    }

    pub(crate) fn container_started(&self, target: &Target, running: Running) {
        self.lock().running.insert(target.clone(), running);
    }

    pub(crate) fn container_exited(&self, target: &Target, id: &str) {
        let mut inner = self.lock();
        if inner.running.get(target).is_some_and(|running| running.id == id) {
            inner.running.remove(target);
            inner.shots.remove(target);
        }
    }

    /// Forgets the lasting faults of a pod's containers, which will not run again.
    pub(crate) fn forget(&self, pod_uid: &str) {
        let mut inner = self.lock();
        inner.lasting.retain(|target, _| target.pod_uid != pod_uid);
        inner.running.retain(|target, _| target.pod_uid != pod_uid);
    }

    pub(crate) fn lasting(&self, target: &Target) -> LastingFaults {
        self.lock().lasting.get(target).copied().unwrap_or_default()
    }

    pub(crate) fn take_immediate_fault(&self, target: &Target) -> Option<ImmediateFault> {
        self.lock().shots.remove(target)
    }

    pub(crate) fn take_dying_sandboxes(&self) -> BTreeSet<String> {
        std::mem::take(&mut self.lock().dying_sandboxes)
    }

    pub(crate) fn changed(&self) -> tokio::sync::futures::Notified<'_> {
        self.0.changed.notified()
    }

    fn lock(&self) -> MutexGuard<'_, Inner> {
        rt::lock(&self.0.inner)
    }
}
