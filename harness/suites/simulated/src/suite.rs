//! Conformance tests as the workload of a trial.

use faults::{Kind, Ns};
use std::net::{IpAddr, Ipv4Addr};
use workloads::Recorder;

/// The tests of a trial.
#[derive(Clone)]
pub struct Suite {
    pub recorder: Recorder,
    /// The administrator's access to the cluster.
    pub api: client::ClientConfig,
    /// Number of tests to choose from `seed`, or 0 for all.
    pub count: u32,
    pub seed: u64,
    /// Duration of the faults, if there are any.
    pub fault_phase_ns: Option<Ns>,
    pub(crate) nodes: u32,
}

/// Stands for the certificate of the cluster's authority, which no simulated connection needs.
pub const AUTHORITY: &str = "simulated connections need no certificate";

/// Returns a server's address among the endpoints of the Service `kubernetes`.
pub(crate) fn advertised(ip: IpAddr) -> Option<Ipv4Addr> {
    match ip {
        IpAddr::V4(ip) => Some(ip),
        IpAddr::V6(_) => None,
    }
}

/// Returns whether faults of this kind may be injected while tests run: those that only delay what tests expect. A
/// killed pod that never restarts has failed permanently, and tests may expect it to succeed. Tests also do not retry
/// after an internal error, and expect their writes to persist.
pub(crate) fn allows(kind: Kind) -> bool {
    use Kind::{NodeDisk, NodeLost, NodePowerLoss, NodeVolumes, ZoneLost};
    let ends_containers = matches!(kind, NodePowerLoss | NodeLost | NodeVolumes | ZoneLost | NodeDisk);
    !ends_containers && !matches!(kind, Kind::ApiWrites | Kind::Restore) && kind.row().scope != faults::Scope::Container
}
