//! Settings that can be replaced while a process runs, such as certificates and keys.

use crate::lock;
use std::sync::{Arc, Mutex};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// A value that all clones share. Readers take a copy, so a large value belongs in an `Arc`.
#[derive(Clone, Debug, Default)]
pub struct Live<T>(Arc<(Mutex<T>, Notify)>);

impl<T: Clone> Live<T> {
    /// Creates the first handle of a value.
    pub fn new(value: T) -> Self {
        Self(Arc::new((Mutex::new(value), Notify::new())))
    }

    /// Returns the current value.
    pub fn get(&self) -> T {
        lock(&self.0.0).clone()
    }

    /// Replaces the value for all clones.
    pub fn set(&self, value: T) {
        *lock(&self.0.0) = value;
        self.0.1.notify_waiters();
    }

    /// Returns whether `other` is a clone of this.
    pub fn is_same(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }

    /// Completes at the first [`set`](Self::set) after this call. Call it before reading the value, to miss no change.
    pub fn changed(&self) -> Notified<'_> {
        self.0.1.notified()
    }
}
