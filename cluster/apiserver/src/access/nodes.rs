//! Rejects machines that were revoked or whose node name was taken over.

use crate::core::Core;
use crate::identity::machines::{node_of, refusal};
use api::Status;
use rt::time::sleep;
use rt::tls::Subject;
use std::time::Duration;

/// Interval between checks of an open connection: the maximum time that a revoked permission stays valid.
const RECHECK_INTERVAL: Duration = Duration::from_secs(2);

impl Core {
    /// Checks that a node's certificate is still valid. Ignores other certificates.
    ///
    /// # Errors
    /// 401 if it is not, 503 if this server cannot determine it.
    pub(crate) async fn check_machine(&self, subject: Option<&Subject>) -> Result<(), Status> {
        let Some(subject) = subject.filter(|subject| node_of(subject).is_some()) else { return Ok(()) };
        self.catch_up().await?;
        self.confirmed_refusal(subject).await?.map_or(Ok(()), |why| Err(Status::new(401, "Unauthorized", why)))
    }

    /// Completes when a node's certificate is no longer valid. Never completes for other clients.
    pub(crate) async fn until_revoked(&self, subject: Option<&Subject>) {
        let Some(subject) = subject.filter(|subject| node_of(subject).is_some()) else {
            return std::future::pending().await;
        };
        loop {
            sleep(RECHECK_INTERVAL).await;
            if let Ok(Some(why)) = self.confirmed_refusal(subject).await {
                tracing::debug!(why, "closing a node's connection");
                return;
            }
        }
    }

    async fn confirmed_refusal(&self, subject: &Subject) -> Result<Option<String>, Status> {
        if refusal(&self.store.latest(), subject).is_none() {
            return Ok(None);
        }
        // The machine may just have taken the name through another server.
        Ok(refusal(&self.freshness.confirm(&*self.store).await?, subject))
    }
}
