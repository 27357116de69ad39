//! Shares the server's processor between flows, by the time that their requests really take.
//!
//! A request works in steps, from one await point to the next. A step does not start by itself on a busy server:
//!
//! ```text
//! step ──▶ waits in its flow ──▶ a dispatcher wakes a millisecond of steps ──▶ yields to all other tasks ─┐
//!              │ for too long: 429          ▲  least served level, least served flow, oldest request      │
//!              ▼                            └─────────────────────────────────────────────────────────────┘
//! ```
//!
//! So the backlog stays here, and the runtime's own queue stays short for heartbeats and exempt requests. The idea is
//! that of CockroachDB's grant chains. A request holds no turn between its steps, however slowly its client reads. A
//! flow completes its requests in order and sheds the newest, so little work is wasted under any load.
//!
//! **Invariant:** flows get equal time, whatever their steps cost (`flows_get_equal_time_whatever_their_steps_cost`).

mod queues;

use super::fairness::{Flow, Level, refused};
use api::Status;
use bytes::Bytes;
use queues::{Key, QUANTUM_NS, Queues};
use rt::cpu::{self, Work};
use rt::lock;
use rt::task::{compute, yield_now};
use rt::time::sleep;
use std::collections::BTreeMap;
use std::future::poll_fn;
use std::pin::Pin;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering::Relaxed};
use std::sync::{Arc, Mutex, MutexGuard};
use std::task::{Context, Poll, Waker, ready};
use std::time::Duration;

/// Cost of polling a connection and writing to it, which happens outside of a step. Each byte adds a nanosecond.
const OVERHEAD_NS: u64 = 10_000;
/// Wait for a step after which a request is shed. Our clients allow 3 s for a connection or a Lease.
const MAX_WAIT: Duration = Duration::from_secs(2);
/// Bytes of responses that a flow's clients may leave unread, before its reads are refused. Small chunks do not count.
const MAX_UNREAD_BYTES: usize = 128 << 20;
const MIN_UNREAD_BYTES: usize = 16 << 10;
/// Stored bytes that one step may read. Parsing them takes a few milliseconds.
const STEP_BYTES: usize = 1 << 20;

/// The steps that wait on a server.
#[derive(Debug, Default)]
pub struct Shares {
    queues: Mutex<Queues>,
    /// Work since a dispatcher last left the queues empty. Steps wait once it has reached [`QUANTUM_NS`].
    worked_ns: AtomicU64,
    /// Steps that run without having waited. A long [computation](compute) gets a thread of its own, so the
    /// threads of the runtime do not limit their number.
    unqueued: AtomicUsize,
    tickets: AtomicU64,
    unread_bytes: Mutex<BTreeMap<Key, usize>>,
}

/// The steps of a request that may fail with 429.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Shed {
    Never,
    /// For a request whose later steps have effects.
    FirstStep,
    AnyStep,
}

/// A request's access to the processor.
#[derive(Debug)]
pub struct Share {
    shares: Arc<Shares>,
    key: Key,
    /// Its place in the flow; `None` until its first step.
    ticket: Option<u64>,
    is_waiting: bool,
}

impl Shares {
    /// Returns the share of a request. The lists and watches of a flow are `bulk`, and do not delay its other requests.
    pub fn of(self: &Arc<Self>, level: Option<Level>, flow: &Flow, bulk: bool) -> Share {
        Share { shares: Arc::clone(self), key: (level, flow.hash() ^ u64::from(bulk)), ticket: None, is_waiting: false }
    }

    fn add_dispatcher(self: &Arc<Self>, mut queues: MutexGuard<'_, Queues>) {
        if queues.dispatchers < cpu::cores() {
            queues.dispatchers += 1;
            drop(queues);
            rt::task::spawn("api-dispatcher", Arc::clone(self).dispatch());
        }
    }

    /// Wakes steps until none waits.
    async fn dispatch(self: Arc<Self>) {
        loop {
            yield_now().await;
            let mut queues = lock(&self.queues);
            let woken = queues.next_quantum();
            if !queues.has_ready() {
                self.worked_ns.store(0, Relaxed);
            }
            if woken.is_empty() {
                queues.dispatchers -= 1;
                return;
            }
            drop(queues);
            woken.into_iter().for_each(Waker::wake);
        }
    }
}

impl Share {
    /// Runs each step of `work` in its turn.
    ///
    /// # Errors
    /// 429 if a step that may be shed has waited too long, or if the flow does not read its responses.
    pub async fn run<T>(
        &mut self,
        mut shed: Shed,
        mut work: Pin<&mut (dyn Future<Output = T> + Send)>,
    ) -> Result<T, Status> {
        let mut limit = None;
        poll_fn(|cx| {
            if shed == Shed::AnyStep && lock(&self.shares.unread_bytes).get(&self.key) >= Some(&MAX_UNREAD_BYTES) {
                return Poll::Ready(Err(refused()));
            }
            if let Poll::Ready(polled) = self.poll_step(cx, |cx| (work.as_mut().poll(cx), 0)) {
                limit = None;
                shed = if shed == Shed::AnyStep { shed } else { Shed::Never };
                return polled.map(Ok);
            }
            if shed == Shed::Never {
                return Poll::Pending;
            }
            ready!(Pin::new(limit.get_or_insert_with(|| sleep(MAX_WAIT))).poll(cx));
            mark::sometimes!("request refused: its flow has used its share of the processor");
            Poll::Ready(Err(refused()))
        })
        .await
    }

    /// Calls `step` when it is this request's turn. `step` also returns the bytes that it has produced for the client.
    pub fn poll_step<T>(&mut self, cx: &mut Context<'_>, step: impl FnOnce(&mut Context<'_>) -> (T, usize)) -> Poll<T> {
        let shares = &self.shares;
        let ticket = *self.ticket.get_or_insert_with(|| shares.tickets.fetch_add(1, Relaxed));
        let was_queued = self.is_waiting;
        let mut is_long = false;
        if was_queued || shares.worked_ns.load(Relaxed) >= QUANTUM_NS || shares.unqueued.load(Relaxed) >= cpu::cores() {
            let mut queues = lock(&shares.queues);
            self.is_waiting = !(was_queued && queues.start(self.key, ticket));
            is_long = queues.is_long(self.key);
            if self.is_waiting {
                queues.push(self.key, ticket, cx.waker().clone());
                shares.add_dispatcher(queues);
                return Poll::Pending;
            }
        } else {
            shares.unqueued.fetch_add(1, Relaxed);
        }
        let mut running = Running { shares, queue: was_queued.then_some(self.key), cost_ns: OVERHEAD_NS };
        let ((output, bytes), took) = cpu::measure(|| if is_long { compute(|| step(cx)) } else { step(cx) });
        running.cost_ns += took.as_nanos() as u64 + bytes as u64;
        drop(running);
        Poll::Ready(output)
    }

    /// Returns a chunk of the response that counts against its flow until it is sent.
    pub fn until_read(&self, chunk: Bytes) -> Bytes {
        if chunk.len() < MIN_UNREAD_BYTES {
            return chunk;
        }
        *lock(&self.shares.unread_bytes).entry(self.key).or_default() += chunk.len();
        Bytes::from_owner(Unread { chunk, shares: Arc::clone(&self.shares), key: self.key })
    }

    /// Puts the next step behind the flow's other requests, for a watch that has caught up.
    pub fn requeue(&mut self) {
        assert!(!self.is_waiting, "a waiting step keeps its place");
        self.ticket = None;
    }
}

impl Drop for Share {
    fn drop(&mut self) {
        if let Some(ticket) = self.ticket.filter(|_| self.is_waiting) {
            let waker = lock(&self.shares.queues).waiting.remove(&(self.key, ticket));
            drop(waker);
        }
    }
}

struct Unread {
    chunk: Bytes,
    shares: Arc<Shares>,
    key: Key,
}

impl AsRef<[u8]> for Unread {
    fn as_ref(&self) -> &[u8] {
        &self.chunk
    }
}

impl Drop for Unread {
    fn drop(&mut self) {
        let mut unread = lock(&self.shares.unread_bytes);
        let left = unread.remove(&self.key).expect("the chunk was counted") - self.chunk.len();
        unread.extend((left > 0).then_some((self.key, left)));
    }
}

/// A step, which is charged when it ends or panics.
struct Running<'a> {
    shares: &'a Arc<Shares>,
    /// `None` if it has not waited.
    queue: Option<Key>,
    cost_ns: u64,
}

impl Drop for Running<'_> {
    fn drop(&mut self) {
        self.shares.worked_ns.fetch_add(self.cost_ns, Relaxed);
        let Some(key) = self.queue else {
            self.shares.unqueued.fetch_sub(1, Relaxed);
            return;
        };
        let mut queues = lock(&self.shares.queues);
        queues.settle(key, self.cost_ns);
        if queues.has_ready() {
            self.shares.add_dispatcher(queues);
        }
    }
}

/// Divides a pass over many objects into steps.
#[derive(Debug, Default)]
pub struct Steps {
    bytes: usize,
}

impl Steps {
    /// Counts an object of this stored size, and returns whether the step must end.
    pub fn is_full_after(&mut self, bytes: usize) -> bool {
        cpu::count(Work::Object, 1);
        self.bytes += bytes;
        let is_full = self.bytes >= rt::knob("bytes of a step", STEP_BYTES, 8 << 10);
        if is_full {
            self.bytes = 0;
        }
        is_full
    }

    /// Counts an object of this stored size, and yields if the step must end.
    pub async fn pass(&mut self, bytes: usize) {
        if self.is_full_after(bytes) {
            yield_now().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOW: Option<Level> = Some(Level::WorkloadLow);

    #[test]
    fn a_flow_that_leaves_its_responses_unread_gets_no_more() {
        simulator::block_on(async {
            let shares = Arc::new(Shares::default());
            let share = |user| shares.of(LOW, &Flow::new("", user), true);
            let is_served = async |user| share(user).run(Shed::AnyStep, std::pin::pin!(async {})).await.is_ok();
            let unread = share("slow").until_read(vec![0; MAX_UNREAD_BYTES].into());
            assert_eq!([is_served("slow").await, is_served("other").await], [false, true]);
            drop(unread);
            assert!(is_served("slow").await);
        });
    }

    #[test]
    fn a_request_is_shed_only_before_it_has_had_effects() {
        simulator::block_on(async {
            let run = async |shed| {
                let shares = Arc::new(Shares::default());
                // No further dispatcher starts, so a step waits forever.
                lock(&shares.queues).dispatchers = cpu::cores();
                let work = std::pin::pin!(async {
                    shares.worked_ns.store(QUANTUM_NS, Relaxed);
                    yield_now().await;
                });
                rt::time::timeout(MAX_WAIT * 2, shares.of(LOW, &Flow::default(), false).run(shed, work)).await
            };
            let refusal = run(Shed::AnyStep).await.unwrap().unwrap_err();
            assert_eq!((refusal.code, refusal.details.retry_after_seconds), (429, Some(1)));
            assert!(run(Shed::FirstStep).await.is_err());
        });
    }

    #[test]
    fn a_step_that_is_never_taken_delays_no_other() {
        simulator::block_on(async {
            let shares = Arc::new(Shares::default());
            shares.worked_ns.store(QUANTUM_NS, Relaxed);
            let mut unread: Vec<_> = (0..100).map(|_| shares.of(LOW, &Flow::default(), true)).collect();
            for share in &mut unread {
                assert!(share.poll_step(&mut Context::from_waker(Waker::noop()), |_| ((), 0)).is_pending());
            }
            let mut last = shares.of(LOW, &Flow::default(), true);
            assert!(last.run(Shed::AnyStep, std::pin::pin!(async {})).await.is_ok());
        });
    }
}
