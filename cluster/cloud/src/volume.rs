//! Block volumes.

use crate::Tags;
use rt::time::Timestamp;

/// An EBS volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Volume {
    pub id: String,
    pub state: VolumeState,
    pub zone: String,
    pub size_gib: u64,
    pub created: Timestamp,
    pub attachment: Option<Attachment>,
    pub tags: Tags,
}

/// The state of a volume.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum VolumeState {
    Creating,
    Available,
    InUse,
    /// Being deleted, or deleted and still listed.
    Deleting,
    Error,
}

/// A volume's connection to an instance.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Attachment {
    pub instance: String,
    /// The requested name, such as `/dev/xvdaa`. The instance's kernel uses another.
    pub device: String,
    pub state: AttachmentState,
    /// The time of the request to attach, by the cloud's clock.
    pub since: Timestamp,
}

/// The state of an attachment.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum AttachmentState {
    Attaching,
    Attached,
    Detaching,
}

/// The settings of a volume to create. It is always encrypted.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NewVolume {
    /// Idempotency token of at most 64 ASCII characters. Repeating the request returns the same volume. With other
    /// settings, or once that volume has failed or is deleted, the error is [`TokenUsed`](crate::ErrorKind::TokenUsed).
    pub token: String,
    pub zone: String,
    pub size_gib: u64,
    /// For example `gp3`.
    pub volume_type: String,
    pub iops: Option<u32>,
    /// In MiB per second.
    pub throughput: Option<u32>,
    /// `None` selects the account's default key.
    pub kms_key: Option<String>,
    pub tags: Tags,
}

/// The progress of a request to grow a volume.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Modification {
    /// The instance does not see the new size yet.
    Modifying {
        size_gib: u64,
    },
    /// The new size is usable, but the volume cannot be modified again yet.
    Optimizing {
        size_gib: u64,
    },
    Completed {
        size_gib: u64,
    },
    Failed {
        message: String,
    },
}
