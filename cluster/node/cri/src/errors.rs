//! Maps failures of CRI calls to the agent's errors.

use grpc::{CallError, code};
use kubelet::runtime::RuntimeError;

/// Containerd's error message until its CRI service has loaded its state.
const STARTING: &str = "server is not initialized yet";

/// The subject of a call, which decides the meaning of some errors.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Subject<'a> {
    /// An existing object with this id, which may be gone.
    Id(&'a str),
    /// An image, which may be unavailable.
    Image,
    /// A new object, or the runtime as a whole.
    Other,
}

impl Subject<'_> {
    /// Converts a failure to the error that the agent handles.
    pub(crate) fn error(self, error: CallError) -> RuntimeError {
        let (code, message) = match error {
            CallError::Unanswered(message) => return RuntimeError::Unanswered(message),
            CallError::Status { code, message } => (code, message),
        };
        let says = |text: &str| message.contains(text);
        match (code, self) {
            (code::CANCELLED | code::DEADLINE_EXCEEDED | code::UNAVAILABLE, _) => RuntimeError::Unanswered(message),
            _ if says(STARTING) => RuntimeError::Unanswered("the container runtime is starting".to_owned()),
            _ if says("no space left on device") => RuntimeError::Disk(message),
            (_, Subject::Image) => RuntimeError::Image(message),
            (code::NOT_FOUND, Subject::Id(id)) => RuntimeError::NotFound(id.to_owned()),
            (code::FAILED_PRECONDITION, _) => RuntimeError::State(message),
            _ if says("failed to setup network for sandbox") => RuntimeError::Network(message),
            _ => RuntimeError::Refused(message),
        }
    }
}

/// Treats "not found" as success.
pub(crate) fn ignore_not_found(result: Result<(), RuntimeError>) -> Result<(), RuntimeError> {
    match result {
        Err(RuntimeError::NotFound(_)) => Ok(()),
        other => other,
    }
}
