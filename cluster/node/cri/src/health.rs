//! Checks in the background whether the runtime and its network are ready.

use crate::client::CriState;
use crate::errors::Subject;
use crate::proto::{Empty, StatusResponse};
use kubelet::runtime::{DOWN_THRESHOLD, RuntimeError};
use rt::time::{Instant, sleep};
use std::sync::Arc;
use std::time::Duration;

/// Interval between checks, as in upstream.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout of a status call. A runtime that takes longer is hanging.
const STATUS_TIMEOUT: Duration = Duration::from_secs(10);

/// The reason why the runtime is not ready.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Trouble {
    /// True if only its network is not ready.
    pub(crate) is_of_network: bool,
    pub(crate) message: String,
}

impl Trouble {
    pub(crate) fn of_runtime(message: String) -> Self {
        Self { is_of_network: false, message }
    }
}

/// Keeps the runtime's part of the node's Ready condition up to date.
pub(crate) async fn run(shared: Arc<CriState>) {
    let mut answered = Instant::now();
    let mut told = None;
    loop {
        sleep(CHECK_INTERVAL).await;
        match refresh(&shared).await {
            Ok(()) => answered = Instant::now(),
            Err(error) if answered.elapsed() >= DOWN_THRESHOLD => {
                shared.known().trouble = Some(Trouble::of_runtime(format!("container runtime is down: {error}")));
            }
            Err(error) => tracing::debug!(%error, "cannot read the container runtime's status"),
        }
        let trouble = shared.known().trouble.clone();
        if trouble != told {
            shared.changes.trouble_changed();
            let is_expected = |trouble: &Trouble| trouble.is_of_network && shared.known().awaits_pod_cidr;
            if let Some(trouble) = trouble.as_ref().filter(|it| !is_expected(it)) {
                tracing::warn!("{}", trouble.message);
            }
        }
        told = trouble;
    }
}

/// Queries the runtime's status.
pub(crate) async fn refresh(shared: &CriState) -> Result<(), RuntimeError> {
    let response: StatusResponse = shared.call("Status", &Empty::default(), STATUS_TIMEOUT, Subject::Other).await?;
    shared.update_features(&response);
    shared.known().trouble = trouble(&response);
    Ok(())
}

/// Returns the problem that a status reports, with upstream's wording.
fn trouble(response: &StatusResponse) -> Option<Trouble> {
    let conditions = response.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
    let unmet = |name: &str, complaint: &str| {
        let Some(it) = conditions.iter().find(|it| it.r#type == name) else {
            return Some(format!("{complaint}: the runtime does not report {name}"));
        };
        let said = format!("{complaint}: {name}=false reason:{} message:{}", it.reason, it.message);
        (!it.status).then_some(said)
    };
    if let Some(message) = unmet("RuntimeReady", "container runtime not ready") {
        return Some(Trouble::of_runtime(message));
    }
    unmet("NetworkReady", "container runtime network not ready").map(|message| Trouble { is_of_network: true, message })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::proto::{RuntimeCondition, RuntimeStatus};

    #[test]
    fn problems_are_reported_with_upstreams_messages() {
        let condition = |name: &str, status| RuntimeCondition {
            r#type: name.to_owned(),
            status,
            reason: "NetworkPluginNotReady".to_owned(),
            message: "cni plugin not initialized".to_owned(),
        };
        let told = |network| {
            let conditions = vec![condition("RuntimeReady", true), condition("NetworkReady", network)];
            trouble(&StatusResponse { status: Some(RuntimeStatus { conditions }), ..StatusResponse::default() })
        };
        assert_eq!(told(true), None);
        assert_eq!(
            told(false).unwrap().message,
            "container runtime network not ready: NetworkReady=false reason:NetworkPluginNotReady message:cni plugin \
             not initialized"
        );
        assert!(told(false).unwrap().is_of_network);
        assert!(!trouble(&StatusResponse::default()).unwrap().is_of_network);
    }
}
