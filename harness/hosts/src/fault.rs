//! The faults that can be active on a host for a period of time.

use crate::Capability;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;

/// A fault that lasts as long as its [`Lease`]. Network faults name other hosts, include their pods, and do not affect
/// the testbed or SSH.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case", tag = "kind", content = "fault")]
pub enum Fault {
    /// Drops all packets from these hosts. Packets to them still arrive.
    Cut { from: Vec<String> },
    /// Drops packets from these hosts with a probability, in thousandths.
    Loss { from: Vec<String>, permille: u32 },
    /// Delays packets to these hosts by `delay`, and by up to `jitter` more.
    Delay { to: Vec<String>, delay: Duration, jitter: Duration },
    /// Sends SIGKILL. A [`Victim::Process`] starts again when the lease ends.
    Kill(Victim),
    /// Sends SIGTERM to a process. It restarts once it has exited and the lease has ended.
    Stop(String),
    /// Sends SIGSTOP, and SIGCONT when the lease ends.
    Pause(Victim),
    /// Closes the pipe of a process's output, from its next line on.
    ClosedLog(String),
    /// Fills that pipe and stops reading it, from the next line on.
    StalledLog(String),
    /// Leaves no space on [`crate::Host::disk`].
    FullDisk,
    /// Delays each sync of the processes that use [`crate::Host::disk`]. Needs `strace`.
    SlowSyncs { delay: Duration },
    /// Lets all processes run for only a share of the time, in thousandths.
    Starve { permille: u32 },
    /// Steps the wall clock, and with `every`, back and forth at that interval. Time daemons are paused meanwhile.
    Clock { offset_ns: i64, every: Option<Duration> },
}

/// The processes that a fault targets.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Victim {
    /// The process that [`crate::Host::start`] has started under this name.
    Process(String),
    /// All processes, also future ones, that have this path as an argument. It must be below [`crate::Host::dir`].
    WithArgument(PathBuf),
}

/// The identity of a fault on its host.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Lease(pub(crate) u64);

impl Fault {
    /// Returns the capability that a host needs for this fault, if any.
    pub fn needs(&self) -> Option<Capability> {
        match self {
            Self::Cut { .. } | Self::Loss { .. } => Some(Capability::Network),
            Self::Delay { .. } => Some(Capability::Delay),
            Self::FullDisk => Some(Capability::FullDisk),
            Self::Clock { .. } => Some(Capability::Clock),
            Self::Kill(_) | Self::Stop(_) | Self::Pause(_) | Self::ClosedLog(_) | Self::StalledLog(_) => None,
            Self::SlowSyncs { .. } | Self::Starve { .. } => None,
        }
    }
}
