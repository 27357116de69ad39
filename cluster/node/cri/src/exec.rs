//! Runs the commands of probes and hooks, and distinguishes a slow command from a stalled runtime.
//!
//! The runtime's own response cannot do that: when it resumes after a stall, it reports a timeout for every command
//! that was in progress. So other calls check meanwhile that it works.

use crate::client::CriState;
use crate::errors::Subject;
use crate::proto::{Empty, ExecSyncRequest, ExecSyncResponse};
use crate::runtime::whole_seconds;
use kubelet::runtime::{ExecOutput, RuntimeError};
use prost::Message;
use rt::time::{Instant, sleep};
use std::pin::pin;
use std::time::Duration;

/// Time for starting and killing a command. containerd does not respond at all while the command's children live.
const OVERHEAD: Duration = Duration::from_secs(5);
/// Timeout of a call that passes through the container's shim, which can stall by itself.
const SHIM_TIMEOUT: Duration = Duration::from_secs(2);

impl CriState {
    pub(crate) async fn exec(&self, id: &str, command: &[String], limit: Duration) -> Result<ExecOutput, RuntimeError> {
        let request =
            ExecSyncRequest { container_id: id.to_owned(), cmd: command.to_vec(), timeout: whole_seconds(limit) };
        let began = Instant::now();
        let mut call = pin!(self.call("ExecSync", &request, limit + OVERHEAD, Subject::Id(id)));
        let (response, has_stalled) = tokio::select! {
            biased;
            () = self.stall(limit / 4) => (call.await, true),
            response = &mut call => (response, false),
        };
        match response {
            Ok(ExecSyncResponse { stdout, stderr, exit_code }) => Ok(ExecOutput {
                code: exit_code,
                output: String::from_utf8_lossy(&[stdout, stderr].concat()).into_owned(),
            }),
            Err(error) if began.elapsed() < limit => Err(error),
            Err(_) if !has_stalled && self.responds("ContainerStats", &request.container_id, SHIM_TIMEOUT).await => {
                Err(RuntimeError::TimedOut)
            }
            Err(_) => Err(RuntimeError::Unanswered("the container runtime did not answer in time".to_owned())),
        }
    }

    /// Waits until the runtime stalls. A stall of twice the interval is always noticed.
    async fn stall(&self, interval: Duration) {
        sleep(interval).await;
        while self.responds("Version", &Empty::default(), interval).await {
            sleep(interval).await;
        }
    }

    async fn responds(&self, method: &str, request: &impl Message, limit: Duration) -> bool {
        let response = self.call::<_, Empty>(method, request, limit, Subject::Other).await;
        response.err().is_none_or(|error| error.is_definite())
    }
}
