//! The processors of hosts, which take time for [counted work](rt::cpu::count).
//!
//! A step of a task runs in an instant, and then occupies a thread of its [`Pool`] for the time that its work costs. A
//! task that wakes waits for its own last step, and for the steps that its pool has queued by then. Busy threads share
//! the cores. Work takes no time on a host that has no [`World::set_cpu`].
//!
//! **Invariant:** work delays the tasks of its own pool only (`work_delays_only_its_own_pool`).
//!
//! **Invariant:** a change of speed also applies to work that is queued (`queued_work_goes_at_the_new_speed`).

use crate::timers::Timer;
use crate::world::HARNESS;
use crate::{HostId, Ns, World};
use rt::cpu::{Pool, Work};
use rt::lock;
use std::cell::Cell;
use std::sync::Mutex;
use std::task::{Context, Poll, ready};

/// Cores of each host, as many as the default server on AWS has.
pub(crate) const CORES: usize = 2;
/// Backlog below which a task does not wait, which spares calm trials a timer for each step.
const MIN_WAIT_NS: Ns = 1_000_000;
/// Longest time for which a waiting task does not notice a change of speed. It is far below the bounds of guarantees.
const MAX_SLEEP_NS: Ns = 500_000_000;

/// Costs in a release build; `docs/testbed/trials.md` has the method. A write to a socket includes TLS.
const STEP_NS: Ns = 2_000;
const SEND_NS: Ns = 15_000;
const SENT_BYTE_NS: Ns = 1;

fn cost_ns(work: Work) -> Ns {
    match work {
        Work::Handshake => 400_000,
        Work::Request => 30_000,
        Work::Object => 300,
        Work::EncodedByte => 1,
        Work::CompressedByte => 2,
        Work::DecodedByte => 10,
        Work::WrittenByte => 100,
    }
}

thread_local! {
    /// The cost of the current step so far, at full speed.
    static COST_NS: Cell<Ns> = const { Cell::new(0) };
    /// The pool of the task that runs.
    static POOL: Cell<Pool> = const { Cell::new(Pool::Main) };
}

pub(crate) fn count(work: Work, amount: usize) {
    COST_NS.set(COST_NS.get() + cost_ns(work) * amount as Ns);
}

/// Counts a write to a socket.
pub(crate) fn count_sent(bytes: u64) {
    COST_NS.set(COST_NS.get() + SEND_NS + SENT_BYTE_NS * bytes);
}

/// The processor of a host.
#[derive(Default)]
pub(crate) struct Cpu(Mutex<State>);

#[derive(Default)]
struct State {
    /// Factor of all costs; 0 if work takes no time.
    slowdown: Ns,
    /// The true time at which each thread becomes idle, by pool. With two cores, every pool has two threads.
    idle_at: [[Ns; CORES]; Pool::ALL.len()],
    changes: Vec<SpeedChange>,
}

/// A change of the slowdown.
#[derive(Clone, Copy)]
struct SpeedChange {
    at: Ns,
    from: Ns,
    to: Ns,
}

impl SpeedChange {
    /// Moves the end of some work, so that what was left of it goes at the new speed.
    fn apply(self, end: &mut Ns) {
        if *end > self.at {
            let left = u128::from(*end - self.at) * u128::from(self.to) / u128::from(self.from.max(1));
            *end = self.at.saturating_add(left.try_into().unwrap_or(Ns::MAX));
        }
    }
}

impl Cpu {
    /// Returns the cost of the current step so far.
    pub(crate) fn busy_ns(&self) -> Ns {
        COST_NS.get() * lock(&self.0).slowdown.max(1)
    }

    /// Drops the queued work of a process that has ended.
    pub(crate) fn clear(&self) {
        lock(&self.0).idle_at = <_>::default();
    }
}

/// A task's use of its host's processor.
pub(crate) struct Usage {
    pool: Pool,
    /// The true time at which its last step ends.
    done_at: Ns,
    /// The true time at which its last wait ends.
    turn_at: Ns,
    wait: Option<Timer>,
    /// Number of changes of speed that its times include.
    changes: usize,
}

impl Usage {
    /// Creates the usage of a task that the running one spawns.
    pub(crate) fn new() -> Self {
        Self { pool: Pool::entered().unwrap_or(POOL.get()), done_at: 0, turn_at: 0, wait: None, changes: 0 }
    }

    pub(crate) fn is_waiting(&self) -> bool {
        self.wait.is_some()
    }

    /// Waits for a thread, and runs a step on it.
    pub(crate) fn step<T>(
        &mut self,
        cpu: &Cpu,
        world: &World,
        cx: &mut Context<'_>,
        step: impl FnOnce(&mut Context<'_>) -> T,
    ) -> Poll<T> {
        let (slowdown, idle_at) = {
            let state = lock(&cpu.0);
            for change in &state.changes[self.changes..] {
                change.apply(&mut self.done_at);
                change.apply(&mut self.turn_at);
            }
            self.changes = state.changes.len();
            (state.slowdown, state.idle_at)
        };
        if slowdown == 0 {
            return Poll::Ready(step(cx));
        }
        let now = world.now_ns();
        let threads = idle_at[self.pool as usize].into_iter();
        let (free_at, thread) = threads.zip(0..).min().expect("a pool has threads");
        let starts_at = free_at.max(self.done_at).max(now);
        if self.wait.is_none() && starts_at > now + MIN_WAIT_NS {
            self.turn_at = starts_at;
        }
        while self.turn_at > now {
            let wakes_at = self.turn_at.min(now + MAX_SLEEP_NS);
            ready!(self.wait.get_or_insert_with(|| world.timer(HARNESS, wakes_at)).poll(cx));
            self.wait = None;
        }
        self.wait = None;
        POOL.set(self.pool);
        COST_NS.set(STEP_NS);
        let output = step(cx);
        POOL.set(Pool::Main);
        let busy = idle_at.as_flattened().iter().filter(|at| **at > now).count() + usize::from(free_at <= now);
        let took_ns = COST_NS.get() * slowdown * busy.max(CORES) as Ns / CORES as Ns;
        self.done_at = starts_at + took_ns;
        lock(&cpu.0).idle_at[self.pool as usize][thread] = free_at.max(now) + took_ns;
        Poll::Ready(output)
    }
}

impl World {
    /// Makes work on `host` take `slowdown` times as long as on a real machine. Only simulator A supports it.
    pub fn set_cpu(&self, host: HostId, slowdown: u32) {
        assert!(self.turmoil().is_none(), "work takes no time under turmoil");
        let host = self.host(host);
        let mut state = lock(&host.cpu.0);
        let change = SpeedChange { at: self.now_ns(), from: state.slowdown, to: slowdown.into() };
        state.idle_at.as_flattened_mut().iter_mut().for_each(|end| change.apply(end));
        state.slowdown = change.to;
        state.changes.push(change);
    }
}
