//! The versions of containerd's configuration format, and where each keeps the settings that the agent writes.

/// The plugin that has all of CRI's settings in version 2, and only those of its streaming server later.
pub(super) const CRI: &str = "io.containerd.grpc.v1.cri";
pub(super) const IMAGES: &str = "io.containerd.cri.v1.images";
pub(super) const RUNTIME: &str = "io.containerd.cri.v1.runtime";
pub(super) const GRPC: &str = "io.containerd.server.v1.grpc";
pub(super) const TTRPC: &str = "io.containerd.server.v1.ttrpc";

/// A version of the format. containerd also reads all versions before its own.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Format {
    V2 = 2,
    /// Splits CRI's settings between the plugins [`IMAGES`] and [`RUNTIME`].
    V3 = 3,
    /// Moves the sockets to plugins such as [`GRPC`].
    V4 = 4,
}

impl Format {
    pub(super) const ALL: [Format; 3] = [Format::V2, Format::V3, Format::V4];

    pub(super) fn number(self) -> i64 {
        self as i64
    }

    /// Returns the first supported version of containerd that reads this format.
    pub(super) fn since(self) -> [u32; 2] {
        match self {
            Format::V2 => [1, 6],
            Format::V3 => [2, 0],
            Format::V4 => [2, 3],
        }
    }

    /// Returns the plugin with the settings of runtime handlers and CNI.
    pub(super) fn runtime(self) -> &'static str {
        if self == Format::V2 { CRI } else { RUNTIME }
    }
}
