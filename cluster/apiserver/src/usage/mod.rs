//! The resource usage of nodes and pods that this server has read. `answer::usage` reads and serves it.

pub mod readings;

use readings::History;
use rt::lock;
use rt::task::AbortOnDrop;
use rt::time::Instant;
use rt::watch;
use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard};

/// Readings from agents, which are kept up to date while clients request metrics.
pub struct Usage {
    known: Mutex<Known>,
    /// Set once there are two readings of each node.
    pub is_ready: watch::Sender<bool>,
}

/// The readings, and the task that takes them.
#[derive(Default)]
pub struct Known {
    /// The latest readings, by node.
    pub nodes: BTreeMap<String, History>,
    /// Number of readings since clients began to request metrics.
    pub readings: u32,
    pub asked_at: Option<Instant>,
    /// The task that reads the nodes as long as clients request metrics.
    pub reader: Option<AbortOnDrop<()>>,
}

impl Default for Usage {
    fn default() -> Self {
        Self { known: Mutex::default(), is_ready: watch::Sender::new(false) }
    }
}

impl Usage {
    /// Locks the readings.
    pub fn lock(&self) -> MutexGuard<'_, Known> {
        lock(&self.known)
    }
}
