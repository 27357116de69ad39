//! Facts about the machine that a Node's status reports.

mod real;

pub use real::Real;

use crate::BoxFuture;
use std::io;

/// A source of information about the machine.
pub trait Machine: Send + Sync {
    /// Reads the facts that stay the same until the next boot.
    ///
    /// # Errors
    /// Fails if `/proc` cannot be read.
    fn facts(&self) -> BoxFuture<'_, io::Result<Facts>>;

    /// Reads the machine's current load.
    ///
    /// # Errors
    /// Fails if `/proc` cannot be read.
    fn load(&self) -> BoxFuture<'_, io::Result<Load>>;
}

/// Facts that stay the same until the next boot. Strings are empty if the machine does not provide them.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Facts {
    /// Number of online CPUs.
    pub cores: u32,
    /// Bytes of memory.
    pub memory_bytes: u64,
    /// Bytes of swap space.
    pub swap_bytes: u64,
    /// Size of a page of memory.
    pub page_bytes: u64,
    /// Maximum number of processes and threads.
    pub pids_max: u64,
    /// The kernel's release, such as `6.1.0-13-amd64`.
    pub kernel: String,
    /// The distribution, such as `Debian GNU/Linux 12 (bookworm)`.
    pub os_image: String,
    /// The architecture as image registries call it, such as `amd64`.
    pub architecture: String,
    pub hostname: String,
    /// Identifier that stays the same as long as the system is installed.
    pub machine_id: String,
    /// Identifier from the hardware, which only root may read.
    pub system_uuid: String,
    /// Identifier that changes with each boot.
    pub boot_id: String,
}

/// Current load of the machine.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Load {
    /// Bytes of memory that programs can get without swapping.
    pub available_bytes: u64,
    /// Processes and threads.
    pub pids: u64,
}
