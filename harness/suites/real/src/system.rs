//! The systems under test.

use faults::Kind;
use std::path::PathBuf;

/// An orchestrator, with the paths of its programs on the testbed.
#[derive(Clone, Debug, serde::Serialize, serde::Deserialize)]
pub enum System {
    Seaworthy {
        program: PathBuf,
        /// The etcd that holds the state instead of the embedded store.
        etcd: Option<PathBuf>,
    },
    /// Upstream Kubernetes, from the directory of its programs.
    Kubernetes { programs: PathBuf },
}

impl System {
    /// Returns the reason why a kind of fault does not apply to this system.
    pub(crate) fn lacks(&self, kind: Kind) -> Option<&'static str> {
        match self {
            System::Seaworthy { etcd: None, .. } => None,
            System::Seaworthy { etcd: Some(_), .. } | System::Kubernetes { .. } => {
                (kind == Kind::DiskWipe).then_some("a member of etcd must be replaced by hand")
            }
        }
    }

    /// Returns whether the store logs the marks that some faults wait for.
    pub(crate) fn has_marks(&self) -> bool {
        matches!(self, System::Seaworthy { etcd: None, .. })
    }
}
