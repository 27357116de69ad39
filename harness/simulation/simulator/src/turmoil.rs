//! Simulator B: hosts run on real tokio with paused time, and turmoil provides their time and network.
//!
//! ```text
//! harness (madsim: main, its tasks) --Order--> Machine --every simulated millisecond--> turmoil::Sim::step
//!    ^                                                                |- s1: kernel, and the tasks of its process
//!    `-- sees what was done up to now                                 `- c1: ...
//! ```
//!
//! Simulator B is a cross-check, so its executor, timers, streams and order of events are different from those of
//! simulator A. Disks, host clocks and random streams are the same code. The harness stays on madsim, which also
//! intercepts libc's calls for the time and for random numbers and returns values derived from the seed.
//!
//! - A step covers one millisecond and runs when the harness's clock reaches its end, so the harness only sees events
//!   that have already happened. A message takes at least one step. A host therefore only receives messages sent in
//!   earlier steps, whichever host runs first.
//! - Each `Order` (a command from the harness) is executed before the next step. A killed process does nothing in the
//!   meantime.
//! - Cutting a link is the same as holding it: messages wait, and arrive once the link is restored. turmoil's own
//!   partition would lose them, and since its TCP never retransmits, streams would hang forever without an error.
//! - Delay and jitter apply to both directions, in whole milliseconds, and there is always some jitter.
//! - The kernel of a killed process's host stays up, closes its connections and refuses new ones. A host without power
//!   is a crashed host behind a partition; messages to it wait until its kernel boots.
//!
//! **Invariant:** the same seeds give the same run in any process (`the_same_seeds_give_the_same_run_under_turmoil` and
//! `another_process_gives_the_same_run_under_turmoil` in tests/integration/turmoil.rs).

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::future::{Future, pending, poll_fn};
use std::net::IpAddr;
use std::pin::{Pin, pin};
use std::rc::Rc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use ::turmoil::{Builder, Sim};
use tokio::runtime::Handle;
use tokio::sync::Notify;

use crate::context::NodeContext;
use crate::net::LinkConfig;
use rt::backend::Timer;
use tokio::task::JoinHandle;

use super::agenda::Ns;
use super::process::Executor;
use super::world::{HostId, World};
use rt::lock;

/// Length of a step: the resolution of tokio's timers.
const STEP: Duration = Duration::from_millis(1);
const STEP_NS: Ns = 1_000_000;
/// Added to the jitter of each link: with less than a step of jitter, all messages would take equally long.
const EXTRA_JITTER: Duration = Duration::from_millis(4);
/// Maximum number of segments in flight on a stream and of connections waiting to be accepted. turmoil panics if there
/// are more, and all connection attempts made while a link is held arrive at once.
const CAPACITY: usize = 4_096;
/// Limit after which turmoil ends a simulation. Practically infinite, because the harness decides when a trial ends.
const FOREVER: Duration = Duration::from_secs(1 << 32);

/// A command that changes turmoil's state. It is executed before the next step.
pub(super) enum Order {
    AddHost(HostId, IpAddr),
    /// Restarts the host's kernel, which closes all connections of the previous process, and begins a new process.
    Begin(HostId, Begin),
    /// Restarts the host's kernel without a process.
    Boot(HostId),
    PowerOff(HostId),
    Cut(HostId, HostId, bool),
    Hold(HostId, HostId, bool),
    Link(HostId, HostId, LinkConfig),
}

/// Function that begins a process; called in its host's runtime.
type Begin = Box<dyn FnOnce() + Send>;

impl Order {
    /// Returns the command that starts the process `node` on `host` with `main`.
    pub(super) fn begin(
        host: HostId,
        node: Arc<NodeContext>,
        main: impl Future<Output = ()> + Send + 'static,
    ) -> Order {
        Order::Begin(
            host,
            Box::new(move || {
                if let Executor::Turmoil(process) = &node.executor {
                    process.runtime.get_or_init(Handle::current);
                }
                node.spawn("process", main);
            }),
        )
    }
}

/// The turmoil state that is shared with the [`World`]. turmoil's own simulation is held by [`Machine`].
#[derive(Default)]
pub(super) struct Turmoil {
    orders: Mutex<Vec<Order>>,
    steps: AtomicU64,
    /// True during a step, while hosts run.
    stepping: AtomicBool,
    /// Notified when the rate of a host's clock has changed.
    rate: Notify,
}

impl Turmoil {
    pub(super) fn order(&self, order: Order) {
        lock(&self.orders).push(order);
    }

    /// Returns the true time of the running host, or `None` outside of a step.
    pub(super) fn step_now_ns(&self) -> Option<Ns> {
        self.stepping.load(Ordering::Relaxed).then(|| self.hosts_now_ns())
    }

    /// Returns the true time of the running host, or outside of a step the time up to which all hosts have run.
    pub(super) fn hosts_now_ns(&self) -> Ns {
        let stepping = self.stepping.load(Ordering::Relaxed);
        let running = if stepping { ::turmoil::sim_elapsed() } else { None };
        running.map_or_else(|| self.steps.load(Ordering::Relaxed) * STEP_NS, |elapsed| elapsed.as_nanos() as Ns)
    }

    /// Removes and returns the commands that were not executed, for the caller to drop.
    pub(super) fn close(&self) -> Vec<Order> {
        std::mem::take(&mut lock(&self.orders))
    }

    pub(super) fn rate_changed(&self) {
        self.rate.notify_waiters();
    }
}

/// Handle to a process under turmoil, which its tasks share.
#[derive(Default)]
pub(crate) struct Process {
    /// Runtime of its host, set once the process has begun.
    runtime: OnceLock<Handle>,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    /// Tasks by number, in order of spawning.
    tasks: BTreeMap<u64, Arc<dyn Content>>,
    spawned: u64,
    dead: bool,
    paused: bool,
    /// Wakers of tasks that were polled while the process was paused.
    parked: Vec<Waker>,
}

impl Process {
    /// Spawns `task` in this process. Returns `None` if the process has not begun yet.
    pub(super) fn spawn<F>(&self, task: F) -> Option<JoinHandle<F::Output>>
    where
        F: Future<Output: Send> + Send + 'static,
    {
        Some(self.runtime.get()?.spawn(Owned::new(&self.state, task)))
    }

    /// Returns whether a task may run now. If the process is paused, the task is woken when it resumes.
    pub(super) fn runs(&self, cx: &Context<'_>) -> bool {
        let mut state = lock(&self.state);
        if state.paused {
            state.parked.push(cx.waker().clone());
        }
        !state.paused && !state.dead
    }

    pub(super) fn pause(&self) {
        lock(&self.state).paused = true;
    }

    pub(super) fn resume(&self) {
        let parked = {
            let mut state = lock(&self.state);
            state.paused = false;
            std::mem::take(&mut state.parked)
        };
        parked.into_iter().for_each(Waker::wake);
    }

    /// Stops all tasks of the process. They are dropped before the next step.
    pub(super) fn kill(&self) {
        lock(&self.state).dead = true;
    }
}

/// A task as spawned on tokio. tokio drops a runtime's tasks in an order that depends on their IDs, which keep
/// increasing across all simulations in a program. To make the order deterministic, the first task to be dropped also
/// drops the other tasks of its process, in spawn order.
struct Owned<F> {
    process: Arc<Mutex<State>>,
    number: u64,
    content: Arc<Mutex<Option<Pin<Box<F>>>>>,
}

/// The future inside of a task, with its type erased.
trait Content: Send + Sync {
    fn drop_future(&self);
}

impl<F: Send> Content for Mutex<Option<Pin<Box<F>>>> {
    fn drop_future(&self) {
        let content = lock(self).take();
        drop(content);
    }
}

impl<F: Send + 'static> Owned<F> {
    fn new(process: &Arc<Mutex<State>>, task: F) -> Self {
        let content = Arc::new(Mutex::new(Some(Box::pin(task))));
        let mut state = lock(process);
        state.spawned += 1;
        let number = state.spawned;
        state.tasks.insert(number, content.clone());
        Owned { process: process.clone(), number, content }
    }
}

impl<F: Future> Future for Owned<F> {
    type Output = F::Output;

    fn poll(self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<F::Output> {
        lock(&self.content).as_mut().map_or(Poll::Pending, |task| task.as_mut().poll(cx))
    }
}

impl<F> Drop for Owned<F> {
    fn drop(&mut self) {
        let going = {
            let mut state = lock(&self.process);
            if state.dead {
                std::mem::take(&mut state.tasks)
            } else {
                state.tasks.remove(&self.number).map(|content| (self.number, content)).into_iter().collect()
            }
        };
        going.values().for_each(|content| content.drop_future());
    }
}

/// Sleeps in true time, for a task of a host.
pub(crate) async fn sleep(duration: Duration) {
    tokio::time::sleep(duration).await;
}

/// Returns a timer that ends when `host`'s clock shows `deadline`, counted from its last boot.
pub(crate) fn timer(world: &World, host: HostId, deadline: Ns) -> Timer {
    let world = world.clone();
    let deadline = world.timers(|timers| timers.across_boots(host.0, deadline));
    Box::pin(async move {
        let Some(turmoil) = world.turmoil() else { return };
        loop {
            let changed = turmoil.rate.notified();
            let now = turmoil.hosts_now_ns();
            match world.timers(|timers| timers.left(host.0, deadline, now)) {
                Some(0) => return,
                Some(left) => {
                    tokio::select! {
                        biased;
                        () = tokio::time::sleep(Duration::from_nanos(left)) => {}
                        () = changed => {}
                    }
                }
                // The clock is frozen.
                None => changed.await,
            }
        }
    })
}

/// turmoil's simulation, which is bound to one thread.
pub(super) struct Machine {
    world: World,
    sim: Sim<'static>,
    hosts: BTreeMap<HostId, Host>,
    by_address: BTreeMap<IpAddr, HostId>,
    cut: BTreeSet<(HostId, HostId)>,
    held: BTreeSet<(HostId, HostId)>,
    links: BTreeMap<(HostId, HostId), LinkConfig>,
}

struct Host {
    address: IpAddr,
    /// Process to begin when the host's kernel starts.
    begin: Rc<RefCell<Option<Begin>>>,
}

impl Machine {
    /// Creates the machine for `world`, or returns `None` if the simulation does not use turmoil.
    pub(super) fn of(world: &World) -> Option<Machine> {
        world.turmoil()?;
        let (shortest, longest) = latency_range([world.default_link(); 2]);
        let sim = Builder::new()
            .tick_duration(STEP)
            .simulation_duration(FOREVER)
            .min_message_latency(shortest)
            .max_message_latency(longest)
            .tcp_capacity(CAPACITY)
            .enable_random_order()
            .rng_seed(world.executor_seed())
            .build();
        Some(Machine {
            world: world.clone(),
            sim,
            hosts: BTreeMap::new(),
            by_address: BTreeMap::new(),
            cut: BTreeSet::new(),
            held: BTreeSet::new(),
            links: BTreeMap::new(),
        })
    }

    /// Runs the hosts until `main` completes.
    pub(super) async fn drive_beside<T>(self, main: impl Future<Output = T>) -> T {
        let (mut main, mut hosts) = (pin!(main), pin!(self.drive()));
        poll_fn(|cx| {
            let ended = main.as_mut().poll(cx);
            if ended.is_pending() {
                let _never = hosts.as_mut().poll(cx);
            }
            ended
        })
        .await
    }

    async fn drive(mut self) {
        let world = self.world.clone();
        let Some(turmoil) = world.turmoil() else { return };
        loop {
            let steps = turmoil.steps.load(Ordering::Relaxed) + 1;
            world.sleep_until_ns(steps * STEP_NS).await;
            for order in std::mem::take(&mut *lock(&turmoil.orders)) {
                self.execute(order);
            }
            self.deliver_open_directions();
            turmoil.stepping.store(true, Ordering::Relaxed);
            let taken = self.sim.step();
            turmoil.stepping.store(false, Ordering::Relaxed);
            turmoil.steps.store(steps, Ordering::Relaxed);
            taken.expect("no host's software ends");
        }
    }

    fn execute(&mut self, order: Order) {
        match order {
            Order::AddHost(host, address) => self.add_host(host, address),
            Order::Begin(host, begin) => {
                *self.hosts[&host].begin.borrow_mut() = Some(begin);
                self.sim.bounce(self.hosts[&host].address);
            }
            Order::Boot(host) => self.sim.bounce(self.hosts[&host].address),
            Order::PowerOff(host) => self.power_off(host),
            Order::Cut(from, to, cut) => {
                set_membership(&mut self.cut, (from, to), cut);
                self.set_link(from, to);
            }
            Order::Hold(from, to, held) => {
                set_membership(&mut self.held, (from, to), held);
                self.set_link(from, to);
            }
            Order::Link(from, to, config) => {
                self.links.insert((from, to), config);
                self.set_latency_range(from, to);
            }
        }
    }

    fn add_host(&mut self, host: HostId, address: IpAddr) {
        let begin: Rc<RefCell<Option<Begin>>> = Rc::default();
        let next = begin.clone();
        self.sim.host(address, move || {
            let begin = next.borrow_mut().take();
            async move {
                if let Some(begin) = begin {
                    begin();
                }
                // A host stays up when its process exits.
                pending().await
            }
        });
        self.hosts.insert(host, Host { address, begin });
        self.by_address.insert(address, host);
    }

    /// Crashes a host. Partitions it from all others first, so that nothing its dying kernel sends is delivered.
    fn power_off(&mut self, host: HostId) {
        let address = self.hosts[&host].address;
        let others: Vec<HostId> = self.hosts.keys().copied().filter(|other| *other != host).collect();
        for other in &others {
            self.sim.partition(address, self.hosts[other].address);
        }
        self.sim.crash(address);
        others.iter().for_each(|other| self.set_link(host, *other));
    }

    fn is_blocked(&self, from: HostId, to: HostId) -> bool {
        self.cut.contains(&(from, to)) || self.held.contains(&(from, to))
    }

    /// Holds or releases the link between two hosts, according to the cut and held links.
    fn set_link(&self, one: HostId, other: HostId) {
        let (a, b) = (self.hosts[&one].address, self.hosts[&other].address);
        if self.is_blocked(one, other) || self.is_blocked(other, one) {
            self.sim.hold(a, b);
        } else {
            self.sim.release(a, b);
        }
    }

    /// Delivers messages in the open direction of links that are held in one direction only, because turmoil always
    /// holds both.
    fn deliver_open_directions(&self) {
        let dammed = || self.cut.iter().chain(&self.held);
        if dammed().all(|(from, to)| self.is_blocked(*to, *from)) {
            return;
        }
        self.sim.links(|links| {
            for sent in links.flatten() {
                let (from, to) = sent.pair();
                let (from, to) = (self.by_address[&from.ip()], self.by_address[&to.ip()]);
                if self.is_blocked(to, from) && !self.is_blocked(from, to) {
                    sent.deliver();
                }
            }
        });
    }

    fn set_latency_range(&self, one: HostId, other: HostId) {
        let config = |link| self.links.get(&link).copied().unwrap_or_else(|| self.world.default_link());
        let (shortest, longest) = latency_range([config((one, other)), config((other, one))]);
        let (a, b) = (self.hosts[&one].address, self.hosts[&other].address);
        self.sim.set_link_latency(a, b, shortest);
        self.sim.set_link_max_message_latency(a, b, longest);
    }
}

/// Adds `link` to `links` or removes it.
fn set_membership(links: &mut BTreeSet<(HostId, HostId)>, link: (HostId, HostId), is: bool) {
    if is {
        links.insert(link);
    } else {
        links.remove(&link);
    }
}

/// Returns the shortest and longest time that a message between two hosts takes, given both directions of their link.
fn latency_range(directions: [LinkConfig; 2]) -> (Duration, Duration) {
    let [one, other] = directions;
    let whole = |duration: Duration| Duration::from_millis(duration.as_nanos().div_ceil(u128::from(STEP_NS)) as u64);
    let shortest = whole(one.delay.max(other.delay)).max(STEP);
    (shortest, shortest + whole(one.jitter.max(other.jitter)) + EXTRA_JITTER)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn latency_is_at_least_one_step_and_follows_the_slower_direction() {
        let ms = Duration::from_millis;
        let link = |delay, jitter| LinkConfig { delay, jitter, ..LinkConfig::default() };
        let nothing = link(Duration::ZERO, Duration::ZERO);
        assert_eq!(latency_range([nothing; 2]), (ms(1), ms(5)));
        assert_eq!(latency_range([link(Duration::from_micros(1_200), ms(3)), nothing]), (ms(2), ms(9)));
    }
}
