//! The handle through which a harness observes and controls a simulation.

use std::any::Any;
use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use madsim::runtime::Handle;
use madsim::time::TimeHandle;

use crate::context::{InContext, NodeContext};
use crate::disk::{DiskConfig, DiskFaults};
use crate::net::{LinkConfig, Network, NetworkStats};
use crate::process::TaskHandle;
use rt::task::JoinHandle;

use super::agenda::Ns;
use super::host::{ExitReason, Host};
use super::panics::Panicked;
use super::process::Executor;
use super::profile::{Profile, TaskCost};
use super::sandbox::Volumes;
use super::timers::{ClockState, Timer, Timers};
use super::turmoil::{self, Order, Turmoil};
use super::{Backend, Config};
use rt::backend::Poison;
use rt::lock;

/// The harness's own host. It is added first, and faults never affect it.
pub(crate) const HARNESS: HostId = HostId(0);
/// Address of the harness's host, from the block reserved for documentation so that it does not collide with the hosts
/// of a test.
const HARNESS_ADDRESS: IpAddr = IpAddr::V4(Ipv4Addr::new(192, 0, 2, 1));
/// Number of spawned tasks between two reads of madsim's metrics. madsim keeps a few hundred bytes for each spawned
/// task until its metrics are read.
const TASKS_PER_METRICS_FLUSH: u64 = 4096;

/// ID of a simulated host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct HostId(pub(crate) u32);

/// Id of a connection on which data is withheld.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Withheld {
    pub(crate) connection: u32,
    pub(crate) generation: u32,
}

/// Handle to the simulation, for the harness and the simulated code. All times are true time, whatever the clocks show.
/// Cheap to clone.
///
/// Methods that take a [`HostId`] panic if it is from another simulation.
#[derive(Clone)]
pub struct World(Arc<Inner>);

struct Inner {
    /// True for the world of a [`TestHost`](crate::TestHost).
    is_test_host: bool,
    config: Config,
    madsim: Handle,
    time: TimeHandle,
    timers: Arc<Mutex<Timers>>,
    network: Arc<Mutex<Network>>,
    turmoil: Option<Turmoil>,
    hosts: Mutex<Vec<Host>>,
    volumes: Mutex<Volumes>,
    profile: Option<Mutex<Profile>>,
    panics: Mutex<Vec<Panicked>>,
    /// The poison of objects, by their namespace and the beginning of their names.
    poisons: Mutex<Vec<(String, String, Poison)>>,
    failure: Mutex<Failure>,
    spawned: Mutex<u64>,
}

/// The first panic of the harness's own tasks, and the waker of `main`, which then fails.
#[derive(Default)]
struct Failure {
    panicked: Option<Panicked>,
    main: Option<Waker>,
}

/// Counters of a simulation so far.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Stats {
    pub network: NetworkStats,
    /// Number of tasks spawned, in processes and in the harness.
    pub tasks: u64,
}

impl World {
    /// Creates a simulation that has only the harness's host. Must be called inside madsim's runtime.
    pub(super) fn new(config: Config, is_test_host: bool) -> World {
        let (madsim, time) = (Handle::current(), TimeHandle::current());
        let world = World(Arc::new(Inner {
            timers: Arc::new(Mutex::new(Timers::new(time.clone()))),
            network: Arc::new(Mutex::new(Network::new(time.clone(), &config))),
            turmoil: (config.backend == Backend::Turmoil).then(Turmoil::default),
            hosts: Mutex::default(),
            volumes: Mutex::default(),
            profile: config.profile.then(Mutex::default),
            panics: Mutex::default(),
            poisons: Mutex::default(),
            failure: Mutex::default(),
            spawned: Mutex::default(),
            is_test_host,
            config,
            madsim,
            time,
        }));
        world.add_host("harness", if is_test_host { Ipv4Addr::LOCALHOST.into() } else { HARNESS_ADDRESS });
        let node = world.begin(HARNESS);
        let timers = world.0.timers.clone();
        node.spawn(
            "timers",
            poll_fn(move |cx| {
                lock(&timers).drive(cx.waker());
                Poll::<()>::Pending
            }),
        );
        let network = world.0.network.clone();
        node.spawn(
            "network",
            poll_fn(move |cx| {
                lock(&network).drive(cx.waker());
                Poll::<()>::Pending
            }),
        );
        world
    }

    /// Adds a host with power, a true clock, an empty disk and no process. `name` resolves to `address`.
    ///
    /// Panics if the name or address is taken.
    pub fn add_host(&self, name: &str, address: IpAddr) -> HostId {
        let host = self.new_host(name);
        let id = self.network(|network| network.add_host(name, address));
        self.timers(Timers::add_clock);
        lock(&self.0.hosts).push(host);
        let id = HostId(id);
        if id != HARNESS {
            self.order(Order::AddHost(id, address));
        }
        id
    }

    /// Spawns `future` as a task of the harness, on its own host with a true clock.
    pub fn spawn<F>(&self, name: &'static str, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        self.spawn_on(HARNESS, name, future)
    }

    /// Spawns `future` as a task of the process on `host`; it dies with that process. If no process runs there, the
    /// task never runs and its handle reports it as cancelled.
    pub fn spawn_on<F>(&self, host: HostId, name: &'static str, future: F) -> JoinHandle<F::Output>
    where
        F: Future + Send + 'static,
        F::Output: Send + 'static,
    {
        let node = self.host(host).running.clone();
        JoinHandle::spawned_by(Box::pin(future), |future| match node {
            Some(node) => node.spawn_erased(name, None, future),
            None => Box::new(TaskHandle::Gone),
        })
    }

    /// Returns the number of live tasks of the process on `host`, by name.
    pub fn tasks(&self, host: HostId) -> BTreeMap<&'static str, usize> {
        let Some(node) = self.host(host).running.clone() else { return BTreeMap::new() };
        rt::lock(&node.task_tokens).iter().map(|(name, token)| (*name, Arc::strong_count(token) - 1)).collect()
    }

    /// Awaits `future`, whose connections come from `source` as those of a pod do, and not from their host's address.
    pub async fn connecting_from<F: Future>(source: Option<IpAddr>, future: F) -> F::Output {
        let mut future = std::pin::pin!(future);
        std::future::poll_fn(|context| {
            let outer = crate::net::SOURCE.replace(source);
            let polled = future.as_mut().poll(context);
            crate::net::SOURCE.set(outer);
            polled
        })
        .await
    }

    /// Cuts the link from `from` to `to`: nothing sent on it arrives, including packets already in flight.
    pub fn cut(&self, from: HostId, to: HostId) {
        self.network(|network| network.set_cut(from.0, to.0, true));
        self.order(Order::Cut(from, to, true));
    }

    /// Undoes [`World::cut`]. Streams notice at their next retransmission.
    pub fn heal(&self, from: HostId, to: HostId) {
        self.network(|network| network.set_cut(from.0, to.0, false));
        self.order(Order::Cut(from, to, false));
    }

    /// Holds the link from `from` to `to`: packets in flight on it and new ones wait until [`World::release`].
    pub fn hold(&self, from: HostId, to: HostId) {
        self.network(|network| network.hold(from.0, to.0));
        self.order(Order::Hold(from, to, true));
    }

    /// Releases a held link: all waiting packets are sent on at once.
    pub fn release(&self, from: HostId, to: HostId) {
        self.network(|network| network.release(from.0, to.0));
        self.order(Order::Hold(from, to, false));
    }

    /// Sets the delay, jitter, rate and loss of the link for packets that enter it from now on.
    pub fn set_link(&self, from: HostId, to: HostId, config: LinkConfig) {
        assert!(self.0.turmoil.is_none() || config.loss_permille == 0, "turmoil's streams do not survive loss");
        self.network(|network| network.set_link(from.0, to.0, config));
        self.order(Order::Link(from, to, config));
    }

    /// Returns the present configuration of the link.
    pub fn link(&self, from: HostId, to: HostId) -> LinkConfig {
        self.network(|network| network.link_config(from.0, to.0))
    }

    /// Sets the speed of both clocks of `host`, in thousandths of true time; 0 freezes them and every timer. The clocks
    /// continue from their present readings.
    pub fn set_rate(&self, host: HostId, permille: u32) {
        self.change_clock(host, |timers, now| timers.set_rate(host.0, permille, now));
    }

    /// Moves both clocks of `host` forward by `ns`, as when a machine resumes from suspension and its clocks counted
    /// that time. Sleeps that end within that time complete.
    pub fn jump(&self, host: HostId, ns: Ns) {
        self.change_clock(host, |timers, now| timers.jump(host.0, ns, now));
    }

    /// Changes a clock at the present time of the hosts, and notifies running sleeps.
    fn change_clock(&self, host: HostId, change: impl FnOnce(&mut Timers, Ns)) {
        assert_ne!(host, HARNESS, "the harness's clock is true");
        let now = self.hosts_now_ns();
        self.timers(|timers| change(timers, now));
        if let Some(turmoil) = &self.0.turmoil {
            turmoil.rate_changed();
        }
    }

    /// Sets the offset of the wall clock of `host` from its correct value, negative if it is behind. Replaces the
    /// previous offset. The monotonic clock and timers are not affected.
    pub fn set_wall_offset(&self, host: HostId, ns: i64) {
        assert_ne!(host, HARNESS, "the harness's clock is true");
        self.timers(|timers| timers.set_wall_offset(host.0, ns));
    }

    /// Returns the readings and settings of the clocks of `host`.
    pub fn clock(&self, host: HostId) -> ClockState {
        let now = self.hosts_now_ns();
        self.timers(|timers| timers.state(host.0, now))
    }

    /// Sets the faults of the disk and the volumes of `host` from now on.
    pub fn set_disk(&self, host: HostId, faults: DiskFaults) {
        let disk = self.host(host).disk.clone();
        disk.set_faults(faults);
        self.volumes_of(host).iter().for_each(|volume| volume.set_faults(faults));
    }

    /// Sets the capacity of the disk of `host`.
    pub fn set_disk_capacity(&self, host: HostId, bytes: u64) {
        self.host(host).disk.set_capacity(bytes);
    }

    /// Sets the memory that the processes of `host` are told of.
    pub fn set_memory(&self, host: HostId, bytes: Option<u64>) {
        self.host(host).memory_bytes = bytes;
    }

    /// Replaces the disk of `host`, whose power must be off, by an empty one.
    ///
    /// Panics if `host` has power.
    pub fn replace_disk(&self, host: HostId) {
        self.volumes().retain(|(owner, _), _| *owner != Some(host));
        let host = self.host(host);
        assert!(!host.is_powered(), "a disk is replaced while the power is off");
        host.disk.replace();
    }

    /// Resets every connection between the two hosts, as a firewall that lost its state does. Both ends learn of it at
    /// once.
    pub fn reset(&self, one: HostId, other: HostId) {
        assert!(self.0.turmoil.is_none(), "turmoil resets no connections");
        self.network(|network| network.reset_between(one.0, other.0));
    }

    /// Sets a fuse on each open connection that was accepted on `host` at `port`. The connection is reset, as by a
    /// broken middlebox, once its acceptor has sent `bytes` more. These bytes arrive unless their link loses or holds
    /// them; later ones do not. If a connection already has a fuse, the one with fewer bytes left stays.
    pub fn fuse(&self, host: HostId, port: u16, bytes: u64) {
        assert!(self.0.turmoil.is_none(), "turmoil resets no connections");
        self.network(|network| network.fuse(host.0, port, bytes));
    }

    /// Removes the fuses of all connections that were accepted on `host`.
    pub fn defuse(&self, host: HostId) {
        self.network(|network| network.defuse(host.0));
    }

    /// Returns the number of connections accepted on `host` that a fuse has reset so far.
    pub fn fuses_blown(&self, host: HostId) -> u64 {
        self.network(|network| network.fuses_blown(host.0))
    }

    /// Withholds the data that the acceptor sends on one connection, as a stuck proxy would. Data that was sent earlier
    /// still arrives.
    ///
    /// Candidates are the open connections accepted on `host` at `port` on which the acceptor last wrote at least a
    /// second after the client did, which indicates a push and not a response. Connections whose data is already
    /// withheld are excluded. `nth` indexes the candidates, most recent push first, and wraps around.
    ///
    /// Connections from the host `spared` are no candidates. Returns `None` if there is none.
    pub fn withhold(&self, host: HostId, port: u16, nth: u32, spared: Option<HostId>) -> Option<Withheld> {
        self.network(|network| network.withhold(host.0, port, nth, spared.map(|host| host.0)))
    }

    /// Delivers all of the connection's withheld data at once, followed by any withheld reset, and stops withholding.
    /// Does nothing if the connection is gone. The data is lost if the acceptor's end was reset or lost power in the
    /// meantime.
    pub fn deliver(&self, withheld: Withheld) {
        self.network(|network| network.deliver(withheld));
    }

    /// Returns how many times data was withheld so far on connections accepted on `host`.
    pub fn withheld(&self, host: HostId) -> u64 {
        self.network(|network| network.withheld(host.0))
    }

    /// Returns the content of a file of `host`, if there is one. This takes no time, and no fault affects it.
    pub fn file(&self, host: HostId, path: &str) -> Option<Vec<u8>> {
        let disk = self.host(host).disk.clone();
        disk.inspect_files(|files| files.content(path).ok().map(<[u8]>::to_vec))
    }

    /// Returns the names in a directory of `host`, or none if it does not exist. Takes no time and ignores faults.
    pub fn file_names(&self, host: HostId, path: &str) -> Vec<String> {
        let disk = self.host(host).disk.clone();
        let entries = disk.inspect_files(|files| files.entries(path)).unwrap_or_default();
        entries.into_iter().map(|entry| entry.name).collect()
    }

    /// Appends to a file of `host` and syncs it, as a container does. Takes no time. Returns false without a change if
    /// the file's directory is missing, or the disk is stalled, full or fails.
    pub fn append_and_sync(&self, host: HostId, path: &str, bytes: &[u8]) -> bool {
        let disk = self.host(host).disk.clone();
        let DiskFaults { stalled, full, write_error_permille, sync_error_permille, .. } = disk.faults();
        let works = !stalled && !full && write_error_permille == 0 && sync_error_permille == 0;
        works && disk.commit_files(|files| files.append(path, bytes, 0o644)).is_ok()
    }

    /// Exchanges the contents of two directories of `host`, as when another disk is mounted. Creates missing ones.
    ///
    /// Panics if a path leads through a file.
    pub fn exchange_files(&self, host: HostId, one: &str, other: &str) {
        let disk = self.host(host).disk.clone();
        disk.commit_files(|files| files.exchange(one, other)).expect("both paths are directories");
    }

    /// Returns the true time since the simulation began, in nanoseconds. Under turmoil, a process gets a time within
    /// the current step, which ends at the harness's current time.
    pub fn now_ns(&self) -> Ns {
        let in_step = self.0.turmoil.as_ref().and_then(Turmoil::step_now_ns);
        in_step.unwrap_or_else(|| self.0.time.elapsed().as_nanos() as Ns)
    }

    /// Returns the true time up to which all hosts have run.
    pub(super) fn hosts_now_ns(&self) -> Ns {
        self.0.turmoil.as_ref().map_or_else(|| self.now_ns(), Turmoil::hosts_now_ns)
    }

    /// Completes when `ns` of true time have passed since its first poll, whatever the clocks show.
    pub async fn sleep_ns(&self, ns: Ns) {
        self.sleep_until_ns(self.now_ns().saturating_add(ns)).await;
    }

    /// Completes at the true time `at`.
    pub async fn sleep_until_ns(&self, at: Ns) {
        if self.0.turmoil.as_ref().and_then(Turmoil::step_now_ns).is_some() {
            return turmoil::sleep(Duration::from_nanos(at.saturating_sub(self.now_ns()))).await;
        }
        let mut timer = self.timer(HARNESS, at);
        poll_fn(|cx| timer.poll(cx)).await;
    }

    /// Completes when `duration` of true time has passed, as [`World::sleep_ns`] does.
    pub async fn sleep(&self, duration: Duration) {
        self.sleep_ns(duration.as_nanos() as Ns).await;
    }

    /// Returns the redirects of a host's kernel. Copies nothing, so it can be called for every sample.
    pub fn redirects(&self, host: HostId) -> rt::net::Redirects {
        self.network(|network| network.redirects(host.0))
    }

    /// Removes the redirects and the filter of a host's kernel, as `nft flush ruleset` does.
    pub fn flush_rules(&self, host: HostId) {
        self.network(|network| {
            network.set_redirects(host.0, <_>::default());
            network.set_filter(host.0, <_>::default());
        });
    }

    /// Returns the actual addresses and filter of a host's kernel, regardless of what its processes have cached.
    pub fn kernel_settings(&self, host: HostId) -> super::KernelSettings {
        self.network(|network| network.settings(host.0))
    }

    /// Returns a hash of all network events so far and of their order.
    pub fn net_digest(&self) -> u64 {
        self.network(|network| network.digest())
    }

    /// Returns the counters of the simulation so far.
    pub fn stats(&self) -> Stats {
        Stats { network: self.network(|network| network.stats()), tasks: *lock(&self.0.spawned) }
    }

    /// Returns the cost of tasks so far, by name. Empty without [`Config::profile`].
    pub fn profile(&self) -> BTreeMap<&'static str, TaskCost> {
        self.0.profile.as_ref().map_or_else(BTreeMap::new, |profile| lock(profile).costs())
    }

    /// Returns all panics of simulated processes so far.
    pub fn panics(&self) -> Vec<Panicked> {
        lock(&self.0.panics).clone()
    }

    /// Sets the fault of all [contained](rt::contain) work, on every host, on the objects of a namespace whose names
    /// begin with `prefix`.
    pub fn set_poison(&self, namespace: &str, prefix: &str, poison: Option<Poison>) {
        let mut poisons = lock(&self.0.poisons);
        poisons.retain(|it| (&*it.0, &*it.1) != (namespace, prefix));
        poisons.extend(poison.map(|poison| (namespace.to_owned(), prefix.to_owned(), poison)));
    }

    /// Returns the seed of all named streams.
    pub fn seed(&self) -> u64 {
        self.0.config.seed
    }

    /// Returns the host whose task runs on this thread, which may be the harness's own, or `None` outside of
    /// simulations. Lets a subscriber of logs or marks tell which host reported.
    pub fn current_host() -> Option<HostId> {
        crate::context::with(|node| node.host)
    }

    /// Calls `inspect` in the context of the process on `host`, with its clocks, and returns the result. Returns `None`
    /// if no process runs there. Use it to read the state of a process.
    pub fn look_as<R>(&self, host: HostId, inspect: impl FnOnce() -> R) -> Option<R> {
        let node = self.host(host).running.clone()?;
        Some(crate::context::under(node, inspect))
    }

    // Internal functions for the rest of the crate.

    pub(super) fn turmoil(&self) -> Option<&Turmoil> {
        self.0.turmoil.as_ref()
    }

    /// Queues a change for turmoil's next step. Does nothing in simulator A.
    pub(super) fn order(&self, order: Order) {
        if let Some(turmoil) = &self.0.turmoil {
            turmoil.order(order);
        }
    }

    /// Creates the executor for the next process on `host`.
    pub(super) fn new_executor(&self, host: HostId, name: &str) -> Executor {
        if self.0.turmoil.is_some() && host != HARNESS {
            Executor::Turmoil(turmoil::Process::default())
        } else {
            Executor::Madsim(self.0.madsim.create_node().name(name).build())
        }
    }

    /// Returns the configuration of links that have none of their own.
    pub(super) fn default_link(&self) -> LinkConfig {
        self.0.config.link
    }

    /// Returns the seed that turmoil uses to choose orderings and delays.
    pub(super) fn executor_seed(&self) -> u64 {
        self.0.config.executor_seed
    }

    pub(super) fn madsim(&self) -> &Handle {
        &self.0.madsim
    }

    pub(super) fn has_tls(&self) -> bool {
        self.0.config.tls
    }

    pub(super) fn lists_calls(&self) -> bool {
        self.0.config.lists_calls
    }

    pub(super) fn is_test_host(&self) -> bool {
        self.0.is_test_host
    }

    pub(super) fn disk_config(&self) -> DiskConfig {
        self.0.config.disk.clone()
    }

    pub(super) fn host(&self, host: HostId) -> HostEntry<'_> {
        HostEntry { hosts: lock(&self.0.hosts), index: host.0 as usize }
    }

    pub(super) fn volumes(&self) -> MutexGuard<'_, Volumes> {
        lock(&self.0.volumes)
    }

    pub(super) fn timers<R>(&self, act: impl FnOnce(&mut Timers) -> R) -> R {
        act(&mut lock(&self.0.timers))
    }

    pub(crate) fn network<R>(&self, act: impl FnOnce(&mut Network) -> R) -> R {
        act(&mut lock(&self.0.network))
    }

    /// Returns the network itself, for components that keep a reference to it.
    pub(crate) fn shared_network(&self) -> Arc<Mutex<Network>> {
        self.0.network.clone()
    }

    /// Returns the address with which `host` was added.
    pub(crate) fn address(&self, host: HostId) -> IpAddr {
        self.network(|network| network.address(host.0))
    }

    /// Returns the true time from which `host` computes its clocks.
    fn clock_now_ns(&self, host: HostId) -> Ns {
        if host == HARNESS { self.now_ns() } else { self.hosts_now_ns() }
    }

    pub(crate) fn monotonic_ns(&self, host: HostId) -> Ns {
        let now = self.clock_now_ns(host);
        self.timers(|timers| timers.monotonic(host.0, now))
    }

    pub(crate) fn wall_ns(&self, host: HostId) -> i64 {
        let now = self.clock_now_ns(host);
        self.timers(|timers| timers.wall(host.0, now))
    }

    pub(crate) fn timer(&self, host: HostId, deadline: Ns) -> Timer {
        Timer::new(&self.0.timers, host.0, deadline)
    }

    /// Counts a new task called `name`. Returns its entry in the profile, if there is one.
    pub(super) fn meter(&self, name: &'static str) -> Option<u32> {
        let mut spawned = lock(&self.0.spawned);
        *spawned += 1;
        if spawned.is_multiple_of(TASKS_PER_METRICS_FLUSH) {
            self.0.madsim.metrics().num_tasks();
        }
        self.0.profile.as_ref().map(|profile| lock(profile).entry(name))
    }

    pub(super) fn measured(&self, meter: u32, since: u64) {
        if let Some(profile) = &self.0.profile {
            lock(profile).add(meter, since);
        }
    }

    pub(super) fn poison_of(&self, namespace: &str, name: &str) -> Option<Poison> {
        lock(&self.0.poisons).iter().find(|it| it.0 == namespace && name.starts_with(&it.1)).map(|it| it.2)
    }

    /// Records a panic that its task has survived.
    pub(super) fn record_panic(&self, node: &NodeContext, task: &str, payload: &(dyn Any + Send)) {
        let panicked = Panicked::caught(payload, self.now_ns(), &node.name, task);
        let mut panics = lock(&self.0.panics);
        // Its work is tried again and again.
        if panics.iter().all(|earlier| earlier.location != panicked.location) {
            panics.push(panicked);
        }
    }

    /// Records a panic of a task of `node` and ends its process, or the simulation if it is a task of the harness.
    pub(super) fn panicked(&self, node: &NodeContext, task: &str, payload: &(dyn Any + Send)) {
        let panicked = Panicked::caught(payload, self.now_ns(), &node.name, task);
        if node.host == HARNESS {
            let mut failure = lock(&self.0.failure);
            failure.panicked.get_or_insert(panicked);
            if let Some(main) = failure.main.take() {
                main.wake();
            }
            return;
        }
        if !node.is_container() {
            lock(&self.0.panics).push(panicked.clone());
        }
        let reason = ExitReason::Panicked(panicked);
        self.end_children(node.host, Some(node.process), &reason);
        self.end(node.host, Some(node.process), reason);
    }

    /// Returns the first panic of the harness's own tasks, if any.
    pub(super) fn poll_failure(&self, cx: &Context<'_>) -> Option<Panicked> {
        let mut failure = lock(&self.0.failure);
        failure.main = Some(cx.waker().clone());
        failure.panicked.take()
    }

    /// Wraps `future` so that it runs in the harness's context when the caller polls it.
    pub(super) fn in_harness<F: Future>(&self, future: F) -> InContext<std::pin::Pin<Box<F>>> {
        let node = self.host(HARNESS).running.clone();
        InContext::new(node.expect("the harness's process never ends before the world"), Box::pin(future))
    }

    /// Returns the true time at the end of the simulation.
    pub(super) fn last_ns(&self) -> Ns {
        self.now_ns()
    }

    /// Kills all processes and releases all references, so that memory is freed once the executor has dropped the
    /// tasks.
    pub(super) fn close(&self) {
        let ended: Vec<_> = lock(&self.0.hosts).iter_mut().map(Host::close).collect();
        for node in ended.iter().flat_map(|(nodes, _)| nodes) {
            if let Executor::Madsim(node) = &node.executor {
                self.0.madsim.resume(node.id());
                self.0.madsim.kill(node.id());
            }
        }
        let mut wakers = self.network(|network| network.clear());
        wakers.extend(self.timers(|timers| timers.clear()));
        wakers.extend(lock(&self.0.failure).main.take());
        let orders = self.0.turmoil.as_ref().map(Turmoil::close);
        drop((ended, wakers, orders));
    }
}

/// A host in the locked table of hosts.
pub(super) struct HostEntry<'a> {
    hosts: MutexGuard<'a, Vec<Host>>,
    index: usize,
}

impl std::ops::Deref for HostEntry<'_> {
    type Target = Host;

    fn deref(&self) -> &Host {
        &self.hosts[self.index]
    }
}

impl std::ops::DerefMut for HostEntry<'_> {
    fn deref_mut(&mut self) -> &mut Host {
        &mut self.hosts[self.index]
    }
}

impl std::fmt::Debug for World {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("World").field("now_ns", &self.now_ns()).finish_non_exhaustive()
    }
}
