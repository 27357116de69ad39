//! Any number of futures, run within a single one.

use std::future::{Future, poll_fn};
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{Context, Poll, Wake, Waker};
use tokio::sync::mpsc;

/// A future to run.
pub(crate) type Task<'a> = Pin<Box<dyn Future<Output = ()> + Send + 'a>>;

/// The waker of a task. It records that the task is ready, and wakes the future that runs all tasks.
#[derive(Debug)]
struct Signal {
    woken: AtomicBool,
    whole: Mutex<Waker>,
}

impl Wake for Signal {
    fn wake(self: Arc<Self>) {
        self.woken.store(true, Ordering::Release);
        let whole = self.whole.lock().unwrap_or_else(PoisonError::into_inner).clone();
        whole.wake();
    }
}

/// Runs the tasks that arrive, until none is left and none can arrive. Polls each only when it was woken.
pub(crate) async fn run(mut arriving: mpsc::Receiver<Task<'_>>) {
    let mut tasks: Vec<(Task<'_>, Arc<Signal>)> = Vec::new();
    let mut closed = false;
    poll_fn(|cx: &mut Context<'_>| {
        while let Poll::Ready(arrived) = arriving.poll_recv(cx) {
            let Some(task) = arrived else {
                closed = true;
                break;
            };
            let signal = Signal { woken: AtomicBool::new(true), whole: Mutex::new(cx.waker().clone()) };
            tasks.push((task, Arc::new(signal)));
        }
        tasks.retain_mut(|(task, signal)| {
            signal.whole.lock().unwrap_or_else(PoisonError::into_inner).clone_from(cx.waker());
            if !signal.woken.swap(false, Ordering::AcqRel) {
                return true;
            }
            let waker = Waker::from(Arc::clone(signal));
            task.as_mut().poll(&mut Context::from_waker(&waker)).is_pending()
        });
        if closed && tasks.is_empty() { Poll::Ready(()) } else { Poll::Pending }
    })
    .await
}
