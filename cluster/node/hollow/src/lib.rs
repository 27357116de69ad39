//! The hollow container runtime: its containers are tasks in memory that listen on the pod's address and accept faults.
//!
//! ```text
//! agent ──ContainerRuntime──▶ Hollow ──state file──▶ data directory
//!                               │ Programs: the behaviour of a container
//!                               ▼
//!                             program task ──▶ HTTP servers on podIP:containerPort ◀── HollowFaults: injected faults
//! ```
//!
//! A container counts as running while the process is down, as it would under a real runtime: a new process in the same
//! boot adopts it with the same id and start time. After a reboot, all containers are dead, and their exit status is
//! unknown.
//!
//! **Behaviour.** The behaviour of a container depends on its image, then its command, then its environment:
//!
//! | image | behaviour |
//! |---|---|
//! | `hollow/web:TAG`, any unknown one | serves HTTP on every declared TCP port; exits with 0 on SIGTERM |
//! | any unknown one, in an init container | exits at once with 0 |
//! | `hollow/job`, `hollow/fail` | serves nothing; exits after 5 s with 0, with 1 |
//! | `hollow/sleep` | serves nothing; runs until it is stopped |
//! | `hollow/crash`, `hollow/oom` | serves; exits after 1 s with 1, with 137 (OOMKilled) |
//! | `hollow/never-ready`, `hollow/flapping` | serves; is never ready, is ready every other 15 s |
//! | `hollow/slow-start` | serves after 20 s |
//! | `hollow/hang` | accepts connections and never responds |
//! | `hollow/stubborn` | serves; ignores SIGTERM |
//! | `hollow/missing` | cannot be pulled |
//!
//! Known commands: `true`, `false`, `sleep N`, `sleep infinity`, `sh -c "exit N"`.
//!
//! | variable | effect |
//! |---|---|
//! | `VERSION` | `version` in responses; default: the image's tag |
//! | `HOLLOW_RUN_MS`, `HOLLOW_EXIT_CODE` | exits after this time, with this code |
//! | `HOLLOW_OOM_MS` | is killed for lack of memory after this time |
//! | `HOLLOW_START_MS` | listens only after this time |
//! | `HOLLOW_READY=never`, `HOLLOW_FLAP_MS` | is never ready; changes at this interval, beginning unready |
//! | `HOLLOW_HANG=1`, `HOLLOW_SLOW_MS` | never responds; responds after this delay |
//! | `HOLLOW_IGNORE_TERM=1` | ignores SIGTERM |
//! | `HOLLOW_CPU_MILLI`, `HOLLOW_MEMORY_MIB` | claimed usage (1 and 8), for `kubectl top` and autoscalers |
//! | `HOLLOW_DRAIN_MS`, `HOLLOW_TERM_CODE` | time to exit after SIGTERM (50 ms), and the exit code then (0) |
//!
//! **Responses.** While the container is not ready, `/healthz` and `/readyz` return 503. Everything else, such as
//! `/livez`, returns 200 and identifies the container: `pod`, `namespace`, `node`, `uid`, `container`, `id`, `version`,
//! `image`, `ip`. The same ports speak gRPC's health protocol: the server as a whole and the service `readiness` are
//! serving while the container is ready, `liveness` always is.
//!
//! On a real machine where this user can listen only on ports from 1024 on, port 80 becomes 8080, 443 becomes 8443 and
//! so on; probes find them there.
//!
//! **`exec`.** `true`, `false`, `sleep N` and `sh -c "exit N"` do the usual. A command whose last word ends with
//! `ready` succeeds while the program is ready, and takes as long as a response. All others succeed. In a program that
//! hangs, no command ever returns. The exception is `listening`, which is like `ready`, but returns at once as the
//! kernel's handshake does.
//!
//! **Invariant:** a container starts only once its start is on disk (`an_intent_is_durable_before_a_container_starts`).
//!
//! **Invariant:** a container's exit is reported only once it is on disk (`an_exit_is_reported_once_it_is_on_disk`).

mod addresses;
mod calls;
mod cgroups;
mod faults;
mod life;
mod log;
mod processes;
mod programs;
mod runtime;
mod server;
mod state;
mod terminal;

pub use calls::{CallHook, CallPhase};
pub use cgroups::Cgroup;
pub use faults::{Fault, HollowFaults, Running, RuntimeTrouble, Target};
pub use processes::{Process, Processes};
pub use programs::{End, Program, Programs, StandardPrograms};
pub use state::ContainerSpec;

use addresses::PodCidr;
use client::Backoff;
use client::clock::wall;
use kubelet::runtime::{ContainerConfig, Exit, Image, Listing, RuntimeError, SandboxConfig};
use kubelet::state_file::{Found, Saver, StateFile};
use life::Live;
use log::Log;
use mark::sometimes;
use rt::random::Random;
use rt::task::{AbortOnDrop, BoxFuture};
use state::{ContainerRecord, Phase, SandboxRecord, SandboxSpec, State};
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;
use tokio::sync::Notify;

/// Name of the file in the data directory.
const FILE: &str = "hollow.json";

/// Settings of a hollow runtime.
#[derive(Clone)]
pub struct HollowConfig {
    /// The node's name, for the containers' responses.
    pub node: String,
    /// The node's address, which pods in the host network share.
    pub ip: IpAddr,
    /// Directory of the runtime's state.
    pub data_dir: String,
    /// Id of the machine's current boot.
    pub boot_id: String,
    /// Duration of a pull.
    pub pull: Duration,
    /// The agent's kernel, in tests. Containers then claim to see files of the node, so that the agent treats them as
    /// real ones, and they have cgroups if their pods do.
    pub kernel: Option<linux::Linux>,
    /// The starter of the containers that run real code.
    pub processes: Option<Arc<dyn Processes>>,
}

impl HollowConfig {
    /// Returns the settings for a node in the current boot of its machine.
    pub fn new(node: &str, ip: IpAddr, data_dir: &str) -> Self {
        HollowConfig {
            node: node.to_owned(),
            ip,
            data_dir: data_dir.to_owned(),
            boot_id: rt::boot_id(),
            pull: Duration::from_millis(500),
            kernel: None,
            processes: None,
        }
    }
}

/// Time after which a save that has not ended makes the node unready.
const SLOW_SAVE: Duration = Duration::from_secs(10);
/// Initial and maximum delay between attempts to save the state.
const SAVE_BACKOFF: (Duration, Duration) = (Duration::from_millis(100), Duration::from_secs(10));

/// The hollow runtime. Dropping it aborts its containers' tasks, but they still count as running; see the module's
/// documentation.
pub struct Hollow(Arc<HollowState>);

struct HollowState {
    config: HollowConfig,
    programs: Arc<dyn Programs>,
    faults: HollowFaults,
    saver: Saver,
    inner: Mutex<Inner>,
    /// Notified when something changes by itself.
    changed: Notify,
    /// Notified when the state could not be written.
    unsaved: Notify,
}

struct Inner {
    state: State,
    /// Counter that increases with each change of the state.
    version: u64,
    live: BTreeMap<String, Live>,
    /// Logs by container id, of containers that run or ran in this process.
    logs: BTreeMap<String, Log>,
    changed: BTreeSet<String>,
    images: BTreeSet<String>,
    ids: Random,
    trouble: Option<String>,
    /// The time from which each check has found the runtime down.
    down_since: Option<rt::time::Instant>,
    /// True if `trouble` has changed and the agent has not been notified yet.
    has_trouble_changed: bool,
    /// The task that runs [`HollowState::recover`] and [`HollowState::crash_sandboxes`].
    recovery: Option<AbortOnDrop<()>>,
    /// The range of pod addresses, once known.
    cidr: Option<PodCidr>,
}

impl Hollow {
    /// Opens the runtime's state and resumes its running containers.
    ///
    /// # Errors
    /// Any error of the disk. Damaged state is no error: it is ignored, as if the disk were new.
    pub fn open(
        config: HollowConfig,
        programs: Arc<dyn Programs>,
        faults: HollowFaults,
    ) -> BoxFuture<'static, io::Result<Hollow>> {
        Box::pin(async move {
            let (file, found) = StateFile::open(&config.data_dir, FILE).await?;
            let content = match found {
                Found::Content(content) => content,
                Found::Nothing | Found::Damaged => <_>::default(),
            };
            let state: State = serde_json::from_slice(&content).unwrap_or_default();
            let state = state.after_restart(&config.boot_id, wall());
            // An agent must be able to start on a full disk, because only it can free the space.
            let is_saved = serde_json::to_vec(&state).is_ok_and(|encoded| encoded == content);
            let images = state.containers.values().map(|container| container.config.image.clone()).collect();
            let inner = Inner {
                state,
                version: 1,
                live: BTreeMap::new(),
                logs: BTreeMap::new(),
                changed: BTreeSet::new(),
                images,
                ids: rt::random::stream("hollow-ids"),
                trouble: None,
                down_since: None,
                has_trouble_changed: false,
                recovery: None,
                cidr: None,
            };
            let shared = HollowState {
                config,
                programs,
                faults,
                saver: Saver::new(file),
                inner: Mutex::new(inner),
                changed: Notify::new(),
                unsaved: Notify::new(),
            };
            shared.faults.reset_running();
            let hollow = Hollow(Arc::new(shared));
            if !is_saved {
                hollow.0.durable().await.map_err(|error| io::Error::other(error.to_string()))?;
            }
            let shared = Arc::clone(&hollow.0);
            let recovery = rt::task::spawn("hollow-recovery", async move {
                tokio::join!(shared.recover(), shared.crash_sandboxes());
            });
            hollow.0.lock().recovery = Some(recovery.abort_on_drop());
            hollow.0.remove_cgroups_of_ended().await;
            hollow.resume_containers();
            Ok(hollow)
        })
    }

    /// Lists all sandboxes and containers, for a view.
    pub fn listing(&self) -> Listing {
        self.0.listing(None)
    }

    /// Resumes the containers that ran before this process started. Reports the exits of terminated ones, in case the
    /// earlier process did not.
    fn resume_containers(&self) {
        let (sandboxes, ended, containers) = {
            let inner = self.0.lock();
            let ready: Vec<SandboxSpec> =
                inner.state.sandboxes.values().filter(|it| it.ready).map(|it| it.config.clone()).collect();
            let started = inner.state.containers.iter().filter_map(|(id, container)| match container.phase {
                Phase::Starting { started_at } | Phase::Running { started_at } => Some((id.clone(), started_at)),
                Phase::Created | Phase::Exited(_) => None,
            });
            let ended = inner.state.containers.iter().filter_map(|(id, container)| match &container.phase {
                Phase::Exited(exit) => Some((id.clone(), container.config.clone(), exit.code)),
                Phase::Created | Phase::Starting { .. } | Phase::Running { .. } => None,
            });
            (ready, ended.collect::<Vec<_>>(), started.collect::<Vec<_>>())
        };
        for sandbox in sandboxes {
            if !sandbox.host_network
                && let Err(error) = add_address(sandbox.ip)
            {
                sometimes!("address of a pod that ran before is not to be had");
                tracing::warn!(%error, ip = %sandbox.ip, "cannot restore a pod's IP address");
            }
        }
        for (id, config, code) in ended {
            mark::container_exited(&self.0.config.node, &config.pod_uid, &config.name, &id, code);
        }
        for (id, started_at) in containers {
            sometimes!("container adopted by a new process of its node");
            self.0.launch(&id, started_at, true);
        }
    }
}

impl Drop for Hollow {
    fn drop(&mut self) {
        // The tasks hold the shared part, and the shared part holds the tasks: break the cycle.
        let live = std::mem::take(&mut self.0.lock().live);
        let recovery = self.0.lock().recovery.take();
        drop((live, recovery));
    }
}

impl HollowState {
    fn lock(&self) -> MutexGuard<'_, Inner> {
        rt::lock(&self.inner)
    }

    /// Waits until the current state is on disk.
    async fn durable(&self) -> Result<(), RuntimeError> {
        let wanted = self.lock().version;
        let encode = || {
            let inner = self.lock();
            (inner.version, serde_json::to_vec(&inner.state).expect("text keys and plain values have a form in JSON"))
        };
        let mut saving = std::pin::pin!(self.saver.save(wanted, encode));
        let saved = match rt::time::timeout(SLOW_SAVE, &mut saving).await {
            Ok(saved) => saved,
            Err(_) => {
                self.report_slow_save();
                saving.await
            }
        };
        let mut inner = self.lock();
        match saved {
            Ok(()) => {
                if inner.trouble.take().is_some() {
                    inner.has_trouble_changed = true;
                    self.changed.notify_one();
                }
                Ok(())
            }
            Err(error) => {
                sometimes!("hollow runtime cannot write its state");
                tracing::error!(%error, "cannot write the hollow runtime's state");
                inner.trouble = Some(format!("container runtime cannot write its state: {error}"));
                self.unsaved.notify_one();
                Err(RuntimeError::Disk(error.to_string()))
            }
        }
    }

    fn report_slow_save(&self) {
        let mut inner = self.lock();
        inner.trouble = Some("container runtime does not finish writing its state".to_owned());
        inner.has_trouble_changed = true;
        self.changed.notify_one();
    }

    /// Retries writing the state after each failure. A node with this problem gets no pods, so nothing else might write
    /// it.
    async fn recover(&self) {
        loop {
            self.unsaved.notified().await;
            rt::time::sleep(SAVE_BACKOFF.1).await;
            // A failure notifies this task again.
            drop(self.durable().await);
        }
    }

    /// Carries out each [`Fault::SandboxCrash`].
    async fn crash_sandboxes(&self) {
        loop {
            let faulted = self.faults.changed();
            let pods = self.faults.take_dying_sandboxes();
            if !pods.is_empty() {
                self.change(|inner| {
                    let hit = inner.state.sandboxes.values_mut().filter(|it| pods.contains(&it.config.pod_uid));
                    hit.for_each(|sandbox| sandbox.has_crashed = true);
                });
                // After a failure, `recover` writes the state.
                drop(self.durable().await);
                pods.iter().for_each(|pod_uid| self.notify_changed(pod_uid));
            }
            faulted.await;
        }
    }

    /// Changes the state.
    fn change<T>(&self, change: impl FnOnce(&mut Inner) -> T) -> T {
        let mut inner = self.lock();
        inner.version += 1;
        change(&mut inner)
    }

    /// Notifies the agent of a change in a pod that it did not request.
    fn notify_changed(&self, pod_uid: &str) {
        self.lock().changed.insert(pod_uid.to_owned());
        self.changed.notify_one();
    }

    fn new_id(&self) -> String {
        let mut inner = self.lock();
        (0..4).map(|_| format!("{:016x}", inner.ids.next_u64())).collect()
    }

    async fn pull(&self, image: &str) -> Result<Image, RuntimeError> {
        let refused = || self.faults.refuses_pull(image) || !self.programs.exists(image);
        if refused() {
            return Err(pull_error(image));
        }
        rt::time::sleep(self.config.pull).await;
        if refused() || !self.faults.has_registry() {
            return Err(pull_error(image));
        }
        self.lock().images.insert(image.to_owned());
        Ok(Image { uid: self.programs.user(), ..hollow_image(image) })
    }

    /// Returns the address for a new sandbox: the node's, or the next free one after the one that was assigned last.
    fn address(&self, config: &SandboxConfig) -> Result<IpAddr, RuntimeError> {
        if config.namespaces.host_network {
            return Ok(self.config.ip);
        }
        let mut inner = self.lock();
        let cidr = inner.cidr.ok_or_else(|| RuntimeError::Network("the node has no pod CIDR yet".to_owned()))?;
        let free = |of_stopped: bool| {
            let holders =
                inner.state.sandboxes.values().filter(|it| !it.config.host_network && (it.ready || !of_stopped));
            cidr.allocate(&holders.map(|it| it.config.ip).collect(), inner.state.last_ip)
        };
        let ip = free(false).or_else(|| free(true)).ok_or_else(|| {
            sometimes!("addresses of a hollow node used up");
            RuntimeError::Network("no addresses are left in the node's pod CIDR".to_owned())
        })?;
        inner.state.last_ip = Some(ip);
        Ok(ip)
    }

    async fn run_sandbox(&self, config: &SandboxConfig) -> Result<String, RuntimeError> {
        let spec = SandboxSpec::new(config, self.address(config)?);
        let (ip, host_network) = (spec.ip, spec.host_network);
        if !host_network {
            add_address(ip).map_err(|error| RuntimeError::Network(format!("{ip}: {error}")))?;
        }
        let id = self.new_id();
        let sandbox = SandboxRecord { config: spec, ready: true, has_crashed: false };
        self.change(|inner| inner.state.sandboxes.insert(id.clone(), sandbox));
        if let Err(error) = self.durable().await {
            self.change(|inner| inner.state.sandboxes.remove(&id));
            if !host_network {
                rt::net::remove_address(ip);
            }
            return Err(error);
        }
        Ok(id)
    }

    async fn stop_sandbox(&self, id: &str) -> Result<(), RuntimeError> {
        for container in self.containers_in(id) {
            self.stop(&container, Duration::ZERO).await?;
        }
        self.change(|inner| {
            let ready = inner.state.sandboxes.get_mut(id).filter(|sandbox| sandbox.ready);
            let Some(stopped) = ready.map(|sandbox| {
                sandbox.ready = false;
                sandbox.config.clone()
            }) else {
                return;
            };
            let in_use = |it: &SandboxRecord| it.ready && it.config.has_address(stopped.ip);
            if !stopped.host_network && !inner.state.sandboxes.values().any(in_use) {
                rt::net::remove_address(stopped.ip);
            }
        });
        self.durable().await
    }

    async fn remove_sandbox(&self, id: &str) -> Result<(), RuntimeError> {
        self.stop_sandbox(id).await?;
        let ids = self.containers_in(id);
        self.change(|inner| {
            inner.state.containers.retain(|id, _| !ids.contains(id));
            inner.logs.retain(|id, _| !ids.contains(id));
            let Some(removed) = inner.state.sandboxes.remove(id) else { return };
            let pod_uid = removed.config.pod_uid;
            if !inner.state.sandboxes.values().any(|it| it.config.pod_uid == pod_uid) {
                self.faults.forget(&pod_uid);
            }
        });
        self.durable().await
    }

    /// Returns the ids of the containers in a sandbox.
    fn containers_in(&self, sandbox_id: &str) -> BTreeSet<String> {
        let inner = self.lock();
        let ids = inner.state.containers.iter().filter(|(_, container)| container.config.sandbox_id == sandbox_id);
        ids.map(|(id, _)| id.clone()).collect()
    }

    async fn create(&self, config: &ContainerConfig, around: &SandboxConfig) -> Result<String, RuntimeError> {
        let id = self.new_id();
        self.change(|inner| {
            let Some(sandbox) = inner.state.sandboxes.get(&config.sandbox_id).filter(|sandbox| sandbox.runs()) else {
                return Err(RuntimeError::NotFound(format!("sandbox {}", config.sandbox_id)));
            };
            let mut spec = ContainerSpec::new(config, sandbox.config.ip, Cgroup::of(config, around));
            if self.config.processes.is_some() {
                spec.mounts =
                    config.mounts.iter().map(|it| (it.container_path.clone(), it.host_path.clone())).collect();
            }
            let record = ContainerRecord { config: spec, phase: Phase::Created };
            inner.state.containers.insert(id.clone(), record);
            Ok(())
        })?;
        // As in a real runtime, the container outlives an agent that dies before it starts it.
        self.durable().await?;
        Ok(id)
    }

    async fn start(self: &Arc<Self>, id: &str) -> Result<(), RuntimeError> {
        let started_at = wall();
        self.change(|inner| {
            let container = inner.state.containers.get_mut(id).ok_or_else(|| not_found(id))?;
            if container.phase != Phase::Created {
                return Err(RuntimeError::State(format!("container {id} has already been started")));
            }
            container.phase = Phase::Starting { started_at };
            Ok(())
        })?;
        let prepared = async {
            self.durable().await?;
            self.limit(id, None).await
        };
        if let Err(error) = prepared.await {
            // The intent may be on disk or not, so do not start this container.
            self.change(|inner| {
                if let Some(container) = inner.state.containers.get_mut(id) {
                    container.phase = Phase::Created;
                }
            });
            return Err(error);
        }
        self.launch(id, started_at, false);
        Ok(())
    }

    async fn stop(&self, id: &str, grace: Duration) -> Result<(), RuntimeError> {
        let (control, server_state) = {
            let inner = self.lock();
            match (inner.live.get(id), inner.state.containers.contains_key(id)) {
                (Some(live), _) => (live.control.clone(), live.server_state.clone()),
                (None, true) => return Ok(()),
                (None, false) => return Err(not_found(id)),
            }
        };
        let signalled = |signal| {
            let Target { pod_uid, container } = &server_state.target;
            mark::container_signalled(&self.config.node, pod_uid, container, id, signal);
        };
        if !self.has_ended(id) && control.terminate() {
            signalled("SIGTERM");
        }
        if grace.is_zero() || rt::time::timeout(grace, control.ended()).await.is_err() {
            if !self.has_ended(id) && control.kill() {
                sometimes!("container killed that did not end in its grace");
                signalled("SIGKILL");
            }
            control.ended().await;
        }
        Ok(())
    }

    fn listing(&self, pod_uid: Option<&str>) -> Listing {
        let inner = self.lock();
        inner.state.listing(pod_uid, |id| inner.live.contains_key(id))
    }

    /// Returns whether a container's program has exited, so that nothing is left to signal. This may not be on disk
    /// yet.
    fn has_ended(&self, id: &str) -> bool {
        self.lock().state.containers.get(id).is_none_or(|container| matches!(container.phase, Phase::Exited(_)))
    }

    async fn remove_container(&self, id: &str) -> Result<(), RuntimeError> {
        self.change(|inner| {
            let runs = match inner.state.containers.get(id).map(|it| &it.phase) {
                Some(Phase::Starting { .. }) => inner.live.contains_key(id),
                Some(Phase::Running { .. }) => true,
                Some(Phase::Created | Phase::Exited(_)) | None => false,
            };
            if runs {
                return Err(RuntimeError::State(format!("container {id} is running")));
            }
            inner.state.containers.remove(id);
            inner.logs.remove(id);
            Ok(())
        })
    }

    /// Adds a line to a container's log.
    fn write_log(&self, id: &str, text: &str) {
        self.lock().logs.entry(id.to_owned()).or_default().write_log(wall(), text);
    }

    /// Records the exit of a container, and returns once it is on disk, however long that takes, so that a reported
    /// exit is never lost. Returns the UID of the container's pod, if the container is still known.
    async fn ended(&self, id: &str, exit: Exit) -> Option<String> {
        let pod_uid = self.change(|inner| {
            let container = inner.state.containers.get_mut(id)?;
            container.phase = Phase::Exited(exit);
            Some(container.config.pod_uid.clone())
        });
        if pod_uid.is_some() {
            let mut backoff = Backoff::new(SAVE_BACKOFF.0, SAVE_BACKOFF.1);
            let mut random = rt::random::stream("hollow-saves");
            while self.durable().await.is_err() {
                sometimes!("end of a hollow container is not on disk yet");
                rt::time::sleep(backoff.next(&mut random)).await;
            }
        }
        pod_uid
    }
}

/// Adds the address of a pod to this machine. Does nothing on a real machine, where this process cannot add addresses
/// and uses those of the loopback interface.
fn add_address(ip: IpAddr) -> io::Result<()> {
    match rt::net::add_address(ip) {
        Err(error) if error.kind() == io::ErrorKind::Unsupported => Ok(()),
        other => other,
    }
}

fn not_found(id: &str) -> RuntimeError {
    RuntimeError::NotFound(format!("container {id}"))
}

fn pull_error(image: &str) -> RuntimeError {
    sometimes!("image cannot be pulled");
    RuntimeError::Image(format!("failed to pull and unpack image \"{image}\": {image}: not found"))
}

/// Returns an image in the form in which a real runtime would show it.
fn hollow_image(image: &str) -> Image {
    let id = state::image_id(image);
    Image { reference: id.clone(), id, tags: vec![image.to_owned()], ..Image::default() }
}
