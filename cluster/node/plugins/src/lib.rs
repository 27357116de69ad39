//! The plug-ins of a node, which are programs behind Unix sockets below the agent's root directory.
//!
//! ```text
//! plugins_registry/*.sock ─registry─▶ csi ─▶ kubelet::csi::Drivers ◀─ agent
//! device-plugins/kubelet.sock ─registration─▶ devices ─▶ kubelet::devices::DevicePlugins ◀─ agent
//! ```
//!
//! The messages have only the fields that the agent uses. Their numbers are those of the CSI specification and of the
//! Kubernetes project's `k8s.io/kubelet`.

mod csi;
mod devices;
mod registry;

pub use devices::serve_devices;
pub use registry::watch_drivers;

/// Mode of the directories for sockets, as in Kubernetes.
const FOLDER_MODE: u32 = 0o750;
