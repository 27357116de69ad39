//! Sends the writes of a plan: in order, except that [independent](Write::independent) ones overlap.
//!
//! A run of independent writes begins with one, and each success lets two more start. So a quota or a webhook that
//! refuses them all costs one request, as with Kubernetes' slow start.
//!
//! **Invariant:** no write starts after a failure, and every write that has started is awaited
//! (`a_failure_stops_new_writes_and_awaits_started_ones`).

use crate::write::Write;
use futures::StreamExt;
use futures::stream::FuturesUnordered;
use mark::sometimes;
use std::mem::discriminant;
use tokio::sync::Semaphore;

/// Maximum number of writes in flight across all plans, in addition to one per plan. It is half of a client's
/// connections, so that slow creates leave some for other controllers and for the renewal of the Lease.
const MAX_EXTRA_WRITES: usize = 32;

/// The limit on overlapping writes that the controllers of a leader share.
pub(crate) struct SlowStart(Semaphore);

impl SlowStart {
    pub(crate) fn new() -> Self {
        Self(Semaphore::new(rt::knob("overlapping writes", MAX_EXTRA_WRITES, 1)))
    }

    /// Calls `send` with the index of each write until one fails. Returns indexes and results in completion order.
    pub(crate) async fn perform<T, E, F: Future<Output = Result<T, E>>>(
        &self,
        writes: &[Write],
        mut send: impl FnMut(usize) -> F,
    ) -> Vec<(usize, Result<T, E>)> {
        let (mut results, mut next, mut has_failed) = (Vec::new(), 0, false);
        for run in writes.chunk_by(may_overlap) {
            let end = next + run.len();
            let (mut in_flight, mut permits) = (FuturesUnordered::new(), Vec::new());
            for window in rt::knob("initial write window", 1, MAX_EXTRA_WRITES).. {
                while !has_failed && next < end && in_flight.len() < window {
                    if !in_flight.is_empty() {
                        let Ok(permit) = self.0.try_acquire() else { break };
                        sometimes!("writes of a plan overlap");
                        permits.push(permit);
                    }
                    let (index, sent) = (next, send(next));
                    in_flight.push(async move { (index, sent.await) });
                    next += 1;
                }
                let Some((index, result)) = in_flight.next().await else { break };
                drop(permits.pop());
                has_failed |= result.is_err();
                results.push((index, result));
                if has_failed && !in_flight.is_empty() {
                    sometimes!("a failed plan awaits its other writes");
                }
            }
        }
        results
    }
}

fn may_overlap(one: &Write, next: &Write) -> bool {
    one.is_independent && next.is_independent && discriminant(&one.verb) == discriminant(&next.verb)
}

#[cfg(test)]
mod tests {
    use super::*;
    use api::core::v1::Pod;
    use futures::FutureExt;
    use std::cell::RefCell;
    use tokio::sync::oneshot;

    /// Returns the number of writes in each round trip. `u` is an update, `c` an independent create, `d` an independent
    /// delete, and `x` an independent create that fails.
    fn round_trips(plan: &str) -> Vec<usize> {
        let write = |letter| match letter {
            'u' => Write::update(&Pod::default()),
            'd' => Write::delete(&Pod::default()).independent(),
            _ => Write::create(&Pod::default()).independent(),
        };
        let writes: Vec<Write> = plan.chars().map(write).collect();
        let (slow_start, requests, mut sizes) = (SlowStart::new(), RefCell::new(Vec::new()), Vec::new());
        let mut performing = Box::pin(slow_start.perform(&writes, |index| {
            let (respond, response) = oneshot::channel();
            requests.borrow_mut().push(respond);
            response.map(move |_| if plan.as_bytes()[index] == b'x' { Err(()) } else { Ok(()) })
        }));
        loop {
            // `FuturesUnordered` may yield even if it could make progress.
            if let Some(results) = (0..100).find_map(|_| performing.as_mut().now_or_never()) {
                assert_eq!(results.len(), sizes.iter().sum::<usize>());
                assert_eq!(slow_start.0.available_permits(), MAX_EXTRA_WRITES);
                return sizes;
            }
            sizes.push(requests.borrow().len());
            requests.take().into_iter().for_each(|respond| respond.send(()).unwrap());
        }
    }

    #[test]
    fn the_window_doubles_up_to_the_limit() {
        assert_eq!(round_trips(&"c".repeat(130)), [1, 2, 4, 8, 16, 32, 33, 33, 1]);
    }

    #[test]
    fn other_writes_and_other_verbs_wait_for_all_before_them() {
        assert_eq!(round_trips("uuddddcccu"), [1, 1, 1, 2, 1, 1, 2, 1]);
    }

    #[test]
    fn a_failure_stops_new_writes_and_awaits_started_ones() {
        assert_eq!(round_trips("xccc"), [1]);
        assert_eq!(round_trips("cccxccccccu"), [1, 2, 4]);
    }
}
