//! Control groups: limits on the resources of pods, and measurements of their usage, in either version.
//!
//! Groups are named by a path below the root, such as `/kubepods/burstable/pod1`, which is the same in every hierarchy.
//! If systemd manages the tree, it leaves groups alone that are below a slice made for another program; others may
//! vanish.

mod files;
mod layout;
mod real;
mod statistics;

pub use files::weight_of_shares;
pub use layout::{Layout, Version};
pub use real::Real;
pub use statistics::{DiskIo, Interface, Statistics, Throttling, Traffic};

use crate::BoxFuture;
use std::collections::BTreeMap;
use std::io;

/// The machine's control groups.
pub trait Cgroups: Send + Sync {
    /// Finds out which version of cgroups the machine has, and where it is mounted.
    ///
    /// # Errors
    /// `Unsupported` if a controller that pods need is missing; the message names it.
    fn layout(&self) -> BoxFuture<'_, io::Result<Layout>>;

    /// Creates a group and its ancestors. Succeeds if it already exists.
    ///
    /// # Errors
    /// `PermissionDenied`, and those of [`layout`](Self::layout).
    fn create<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// Removes a group and its descendants. Succeeds if it is already gone.
    ///
    /// # Errors
    /// `ResourceBusy` while processes are in it. Groups below it may have been removed by then.
    fn remove<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<()>>;

    /// Sets the limits that are given.
    ///
    /// # Errors
    /// `NotFound` if there is no such group; `InvalidInput` for a value that the kernel rejects, which can be due to
    /// the limit of a group above or below. If the group uses more memory than the new limit and cannot give it back,
    /// version 1 returns `ResourceBusy`, while version 2 kills its processes.
    fn limit<'a>(&'a self, path: &'a str, limits: Limits) -> BoxFuture<'a, io::Result<()>>;

    /// Reads the usage of a group and its descendants.
    ///
    /// # Errors
    /// `NotFound` if there is no such group.
    fn usage<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Usage>>;

    /// Reads the detailed counters of the groups directly below a group, by their paths.
    ///
    /// # Errors
    /// `NotFound` if there is no such group; `Unsupported` if the kernel keeps no such counters, like a simulated one.
    fn statistics_below<'a>(&'a self, _path: &'a str) -> BoxFuture<'a, io::Result<BTreeMap<String, Statistics>>> {
        Box::pin(async { Err(io::ErrorKind::Unsupported.into()) })
    }

    /// Lists the processes in a group and its descendants, in order.
    ///
    /// # Errors
    /// `NotFound` if there is no such group.
    fn processes<'a>(&'a self, path: &'a str) -> BoxFuture<'a, io::Result<Vec<u32>>>;
}

/// Limits to set. `None` leaves a limit as it is.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Limits {
    /// CPU weight under contention: 2 to 262144, 1024 for each requested CPU.
    pub cpu_shares: Option<u64>,
    /// CPU time in each period.
    pub cpu_quota: Option<Quota>,
    /// Bytes of memory.
    pub memory_bytes: Option<Bound>,
    /// Processes and threads.
    pub pids: Option<Bound>,
}

/// CPU time that a group may use in each period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Quota {
    /// Quota in microseconds. One period's length corresponds to one CPU.
    pub time_us: Bound,
    /// Length of a period in microseconds: 1000 to 1000000.
    pub period_us: u64,
}

/// A limit, or none.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Bound {
    /// No limit.
    Unlimited,
    /// At most this.
    Max(u64),
}

/// Resources that the processes of a group use and have used.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// CPU time in nanoseconds, since the group was created.
    pub cpu_ns: u64,
    /// Bytes of memory, caches included.
    pub memory_bytes: u64,
    /// Bytes that the kernel cannot simply reclaim: all but the inactive pages of files.
    pub working_set_bytes: u64,
    /// Bytes of anonymous memory, which belongs to no file.
    pub rss_bytes: u64,
    /// Processes and threads.
    pub pids: u64,
    /// Number of OOM kills since the group was created; version 1 does not count descendants.
    pub oom_kills: u64,
}
