//! The resource usage of a node, which its upkeep measures and its server reports.

use crate::runtime::FilesystemUsage;
use rt::fs::Space;

/// CPU and memory usage.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Usage {
    /// Time of the measurement, in nanoseconds since 1970.
    pub at_unix_ns: u64,
    /// CPU time used since its start.
    pub cpu_ns: u64,
    /// Working set: memory that the kernel cannot easily reclaim.
    pub working_set_bytes: u64,
    /// Memory in total.
    pub usage_bytes: u64,
    /// Resident anonymous memory, excluding the page cache.
    pub rss_bytes: u64,
}

impl Usage {
    pub(crate) fn add(&mut self, other: &Usage) {
        self.at_unix_ns = self.at_unix_ns.max(other.at_unix_ns);
        self.cpu_ns += other.cpu_ns;
        self.working_set_bytes += other.working_set_bytes;
        self.usage_bytes += other.usage_bytes;
        self.rss_bytes += other.rss_bytes;
    }
}

/// The usage of a whole node.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct NodeUsage {
    /// CPU and memory of everything on the node.
    pub usage: Usage,
    /// Memory that is still available.
    pub available_bytes: Option<u64>,
    /// The file system that holds volumes and logs.
    pub node_fs: Option<Space>,
    /// Disk usage of images and writable layers.
    pub images: FilesystemUsage,
    /// The file system that holds images and writable layers.
    pub image_fs: Option<Space>,
}
