//! A channel that keeps only its latest value, with the interface of `tokio::sync::watch`.
//!
//! Tokio's channel wakes its receivers in a random order, seeded by the number of threads that have used it, so only
//! the first simulation in a process would be reproducible. This channel wakes them in the order in which they began to
//! wait.

use std::sync::atomic::{AtomicBool, AtomicU64, Ordering::SeqCst};
use std::sync::{Arc, PoisonError, RwLock, RwLockReadGuard};
use tokio::sync::Notify;

/// Creates a channel whose receiver has seen the first value.
pub fn channel<T>(value: T) -> (Sender<T>, Receiver<T>) {
    let sender = Sender::new(value);
    let receiver = sender.subscribe();
    (sender, receiver)
}

/// The sending half. Dropping it closes the channel.
#[derive(Debug, Default)]
pub struct Sender<T>(Arc<Shared<T>>);

/// A receiving half, which tracks the last version that it has seen.
#[derive(Clone, Debug)]
pub struct Receiver<T> {
    shared: Arc<Shared<T>>,
    seen: u64,
}

/// The value of a channel. Sending blocks while this is held.
#[derive(Debug)]
pub struct Ref<'a, T>(RwLockReadGuard<'a, T>);

impl<T> std::ops::Deref for Ref<'_, T> {
    type Target = T;

    fn deref(&self) -> &T {
        &self.0
    }
}

/// Error returned when the sender has been dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Closed;

#[derive(Debug, Default)]
struct Shared<T> {
    value: RwLock<T>,
    /// Incremented only while `value` is locked for writing.
    version: AtomicU64,
    is_closed: AtomicBool,
    changed: Notify,
}

impl<T> Sender<T> {
    /// Creates a channel without receivers.
    pub fn new(value: T) -> Self {
        Self(Arc::new(Shared {
            value: value.into(),
            version: 0.into(),
            is_closed: false.into(),
            changed: Notify::new(),
        }))
    }

    /// Returns a receiver that has seen the current value.
    pub fn subscribe(&self) -> Receiver<T> {
        Receiver { shared: self.0.clone(), seen: self.0.version.load(SeqCst) }
    }

    /// Returns the value.
    pub fn borrow(&self) -> Ref<'_, T> {
        self.0.read()
    }

    /// Sends a value, and returns the previous one.
    pub fn send_replace(&self, mut value: T) -> T {
        self.send_modify(|old| std::mem::swap(old, &mut value));
        value
    }

    /// Changes the value in place, and wakes the receivers.
    pub fn send_modify(&self, modify: impl FnOnce(&mut T)) {
        self.send_if_modified(|value| {
            modify(value);
            true
        });
    }

    /// Changes the value in place, and wakes the receivers if `modify` returns true.
    pub fn send_if_modified(&self, modify: impl FnOnce(&mut T) -> bool) {
        let mut value = self.0.value.write().unwrap_or_else(PoisonError::into_inner);
        if modify(&mut value) {
            self.0.version.fetch_add(1, SeqCst);
            drop(value);
            self.0.changed.notify_waiters();
        }
    }
}

impl<T> Drop for Sender<T> {
    fn drop(&mut self) {
        self.0.is_closed.store(true, SeqCst);
        self.0.changed.notify_waiters();
    }
}

impl<T> Receiver<T> {
    /// Returns the value, and marks it as seen.
    pub fn borrow_and_update(&mut self) -> Ref<'_, T> {
        let value = self.shared.read();
        self.seen = self.shared.version.load(SeqCst);
        value
    }

    /// Waits for a value that it has not seen, and marks it as seen. Cancel safe.
    ///
    /// # Errors
    /// The sender is gone, and its last value has been seen.
    pub async fn changed(&mut self) -> Result<(), Closed> {
        self.seen = self.shared.newer(self.seen).await?;
        Ok(())
    }

    /// Waits until the value, seen or not, meets a condition. Cancel safe.
    ///
    /// # Errors
    /// The sender is gone, and its last value does not meet it.
    pub async fn wait_for(&mut self, mut holds: impl FnMut(&T) -> bool) -> Result<Ref<'_, T>, Closed> {
        loop {
            {
                let value = self.shared.read();
                self.seen = self.shared.version.load(SeqCst);
                if holds(&value) {
                    return Ok(value);
                }
            }
            self.shared.newer(self.seen).await?;
        }
    }
}

impl<T> Shared<T> {
    fn read(&self) -> Ref<'_, T> {
        Ref(self.value.read().unwrap_or_else(PoisonError::into_inner))
    }

    async fn newer(&self, seen: u64) -> Result<u64, Closed> {
        loop {
            // In this order, neither a change nor the last value before the close is missed.
            let changed = self.changed.notified();
            let is_closed = self.is_closed.load(SeqCst);
            match self.version.load(SeqCst) {
                version if version != seen => return Ok(version),
                _ if is_closed => return Err(Closed),
                _ => changed.await,
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::pin::pin;
    use std::task::{Context, Poll, Waker};

    fn poll<F: Future>(future: F) -> Poll<F::Output> {
        pin!(future).poll(&mut Context::from_waker(Waker::noop()))
    }

    #[test]
    fn a_receiver_sees_each_change_once_and_the_last_before_the_close() {
        let (sender, mut receiver) = channel(0);
        sender.send_if_modified(|_| false);
        assert_eq!(poll(receiver.changed()), Poll::Pending);
        {
            let mut waiting = pin!(receiver.wait_for(|value| *value == 1));
            assert!(poll(&mut waiting).is_pending());
            sender.send_replace(1);
            assert_eq!(poll(waiting).map_ok(|value| *value), Poll::Ready(Ok(1)));
        }
        assert_eq!(poll(receiver.changed()), Poll::Pending);
        sender.send_replace(2);
        drop(sender);
        assert_eq!(poll(receiver.changed()), Poll::Ready(Ok(())));
        assert_eq!(poll(receiver.changed()), Poll::Ready(Err(Closed)));
        assert_eq!(*receiver.borrow_and_update(), 2);
    }
}
