//! Observations of the containers that read ConfigMaps and Secrets, and the names shared by the workload, the harness
//! and the checkers.

use crate::MapData;
use faults::Ns;
use serde::{Deserialize, Serialize};

/// Namespace of these containers' pods, and of the objects that they read.
pub const READERS_NAMESPACE: &str = "fleet";

/// Name of these containers.
pub const READER: &str = "reader";

/// Prefix of the environment variables that such a container gets from [`Source::Settings`].
pub const SETTINGS_PREFIX: &str = "SETTINGS_";

/// An object that a [`READER`] container mounts. The volume has the name of the object.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Source {
    /// A ConfigMap that is edited.
    Settings,
    /// An immutable ConfigMap that is deleted and created again.
    Release,
    /// A Secret that is edited.
    Password,
}

impl Source {
    pub const ALL: [Source; 3] = [Source::Settings, Source::Release, Source::Password];

    /// Returns the name of the object and of its volume.
    pub const fn name(self) -> &'static str {
        match self {
            Source::Settings => "settings",
            Source::Release => "release",
            Source::Password => "password",
        }
    }

    /// Returns the object's resource name, as used in API paths.
    pub const fn resource(self) -> &'static str {
        match self {
            Source::Settings | Source::Release => "configmaps",
            Source::Password => "secrets",
        }
    }
}

/// A sample of a source as a running reader sees it, recorded at the container's start and after each change.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Reading {
    pub at_ns: Ns,
    pub pod_uid: String,
    pub source: Source,
    /// True for the container's environment, false for the files of the volume.
    pub is_environment: bool,
    /// Bytes that are not printable ASCII are escaped.
    pub data: MapData,
}
