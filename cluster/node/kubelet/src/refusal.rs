//! The refusal of a pod, by admission or because the node is under pressure.

/// The reason why a pod is refused.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Refusal {
    /// Value of `status.reason`, such as `OutOfcpu`, `NodePorts`, `NodeAffinity`, `TaintToleration` or
    /// `SysctlForbidden`.
    pub reason: String,
    /// Human-readable message.
    pub message: String,
}
