//! A leader's session: observing and stopping the leader's work during a term.
//!
//! ```text
//! run ──▶ elected ──▶ lead(term) ──publish──▶ session ◀── view(), following()
//!  ▲                      │ completed, stopped, or no longer the leader: lead is dropped, and then the session
//!  └─────── pause ◀───────┘
//! ```

use super::{Elector, LeaseConfig, Term};
use crate::audit::Overlooked;
use crate::client::Client;
use crate::informer::Following;
use rt::cpu::Pool;
use rt::lock;
use rt::task::BoxFuture;
use std::sync::Mutex;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::Notify;

/// Handle for running, observing and stopping work that a process does only while it leads. `V` is a snapshot of the
/// work; its default stands for a process that does not lead.
#[derive(Default)]
pub struct LeaderHandle<V> {
    session: Mutex<Option<Session<V>>>,
    stopped: AtomicBool,
    stop: Notify,
}

/// State that exists while this process leads.
struct Session<V> {
    following: Following,
    view: Box<dyn Fn(&Following) -> V + Send>,
    audit: Box<Audit>,
}

type Audit = dyn Fn(&Following) -> Vec<Overlooked> + Send;

impl<V: Default> LeaderHandle<V> {
    /// Returns a snapshot of the work.
    pub fn view(&self) -> V {
        lock(&self.session).as_ref().map(|session| (session.view)(&session.following)).unwrap_or_default()
    }
}

impl<V> LeaderHandle<V> {
    /// Returns the informers of the work while this process leads.
    pub fn following(&self) -> Option<Following> {
        lock(&self.session).as_ref().map(|session| session.following.clone())
    }

    /// Returns the work that the leader has overlooked, or `None` if this process does not lead.
    pub fn audit(&self) -> Option<Vec<Overlooked>> {
        lock(&self.session).as_ref().map(|session| (session.audit)(&session.following))
    }

    /// Stops the work. [`Self::run`] then releases the Lease and returns.
    pub fn stop(&self) {
        self.stopped.store(true, Ordering::SeqCst);
        self.stop.notify_waiters();
    }

    /// Makes the current term observable until it ends: its informers, the snapshots that `view` takes, and audits.
    pub fn publish(
        &self,
        following: Following,
        view: impl Fn(&Following) -> V + Send + 'static,
        audit: impl Fn(&Following) -> Vec<Overlooked> + Send + 'static,
    ) {
        *lock(&self.session) = Some(Session { following, view: Box::new(view), audit: Box::new(audit) });
    }

    /// Calls `lead` whenever this process becomes the leader, and polls the future that it returns until it completes
    /// or leadership is lost. Returns only after [`Self::stop`].
    ///
    /// If leadership is lost, the future is dropped immediately, before the leader's deadline. It must therefore abort
    /// all tasks that it spawned when it is dropped. If it completes by itself, the Lease is released, and another
    /// process may lead. It shares a task with the renewals, so it must leave long steps to tasks that it spawns. Those
    /// run in [`Pool::Background`].
    pub async fn run<F, Fut>(&self, client: Client, lease: LeaseConfig, mut lead: F)
    where
        F: FnMut(Term) -> Fut + Send,
        Fut: Future<Output = ()> + Send,
    {
        let mut elector = Elector::new(client, lease);
        while let Some(held) = self.unless_stopped(elector.acquire()).await {
            let lead = |term| -> BoxFuture<'_, ()> {
                let leading = lead(term);
                Box::pin(async move {
                    let _close = Close(self);
                    self.unless_stopped(Pool::Background.scope(leading)).await;
                })
            };
            elector.hold(held, Box::new(lead)).await;
            self.unless_stopped(elector.pause()).await;
        }
    }

    /// Polls `work` until it completes, or returns `None` when the work is stopped.
    async fn unless_stopped<T>(&self, work: impl Future<Output = T>) -> Option<T> {
        let mut stop = std::pin::pin!(self.stop.notified());
        stop.as_mut().enable();
        if self.stopped.load(Ordering::SeqCst) {
            return None;
        }
        tokio::select! {
            biased;
            () = stop => None,
            output = work => Some(output),
        }
    }
}

/// Guard that ends the session when it is dropped.
struct Close<'a, V>(&'a LeaderHandle<V>);

impl<V> Drop for Close<'_, V> {
    fn drop(&mut self) {
        // Taken out first, so that the informers are not dropped while the lock is held.
        let session = lock(&self.0.session).take();
        drop(session);
    }
}
