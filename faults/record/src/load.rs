//! The size of a cluster against its machines, and the results of floods.

use crate::Config;
use faults::Ns;
use serde::{Deserialize, Serialize};

/// The settings that make a cluster large for its servers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Size {
    /// Number of idle objects, which are created at the start. Floods read them.
    pub objects: u32,
    pub object_kind: ObjectKind,
    /// Size of the data of each.
    pub object_bytes: u32,
    /// The store's quota, unless it is the default.
    pub quota_megabytes: Option<u32>,
    /// The memory of each server, if it has a limit. A client then tries to store as much.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub memory_megabytes: Option<u32>,
    /// Factor by which all work on servers takes longer. A small load then stands for a large one.
    pub cpu_slowdown: u32,
}

impl Size {
    pub const USUAL: Self = Self {
        objects: 0,
        object_kind: ObjectKind::ConfigMaps,
        object_bytes: 1_000,
        quota_megabytes: None,
        memory_megabytes: None,
        cpu_slowdown: 1,
    };

    pub(crate) fn is_usual(&self) -> bool {
        *self == Self::USUAL
    }
}

impl Config {
    /// Returns the size of the orchestrator, or the usual one for a store alone.
    pub fn size(&self) -> Size {
        self.cluster.as_ref().map_or(Size::USUAL, |cluster| cluster.size)
    }
}

impl Default for Size {
    fn default() -> Self {
        Self::USUAL
    }
}

/// The kind of the idle objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum ObjectKind {
    ConfigMaps,
    Secrets,
    /// PersistentVolumes, each bound to a claim. They have no data.
    Volumes,
}

/// The responses to the flood of one server.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Flood {
    /// Id of its fault.
    pub fault: u32,
    pub member: u32,
    pub served: u64,
    /// Requests that got 429.
    pub shed: u64,
    pub failed: u64,
    /// Times at which another user of the same priority level, with a single client, got the same request served.
    pub bystander_ns: Vec<Ns>,
}
