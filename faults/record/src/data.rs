//! Observations of the data in the volumes that nodes keep on their own disks.

use faults::Ns;
use serde::{Deserialize, Serialize};

/// An observation of the directory of a local volume. Its data is a list of numbers that only grow, so the last one
/// stands for all, and 0 for none.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DataEvent {
    pub at_ns: Ns,
    pub node: u32,
    /// Name of the PersistentVolume.
    pub volume: String,
    pub change: DataChange,
}

/// The kind of a [`DataEvent`].
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DataChange {
    /// A container started, and read the volume.
    Read { pod_uid: String, found: u64 },
    /// A container added a number, and its sync succeeded.
    Synced { number: u64 },
    /// The harness read the disk, because its data had changed or the trial ended. A change is seen within
    /// [`DATA_PROBE_NS`].
    Probed { found: u64 },
    /// A fault took the disk with the directory from the node.
    Missing,
    /// The node has that disk again.
    Returned,
}

/// Interval at which the harness reads the data of local volumes.
pub const DATA_PROBE_NS: Ns = 1_000_000_000;
