//! Shuts out machines that were revoked or have lost their node's name.

use crate::core::Core;
use crate::identity::machines::{node_of, refusal};
use api::Status;
use rt::time::sleep;
use rt::tls::Subject;
use std::time::Duration;

/// Interval between checks of an open connection: as long as a revoked right may still count.
const RECHECK: Duration = Duration::from_secs(2);

impl Core {
    /// Checks that a certificate still counts, if it is a node's.
    ///
    /// # Errors
    /// 401 if it does not, 503 if this server cannot find out.
    pub(crate) async fn check_machine(&self, subject: Option<&Subject>) -> Result<(), Status> {
        let Some(subject) = subject.filter(|subject| node_of(subject).is_some()) else { return Ok(()) };
        self.catch_up().await?;
        self.confirmed_refusal(subject).await?.map_or(Ok(()), |why| Err(Status::new(401, "Unauthorized", why)))
    }

    /// Completes when a node's certificate no longer counts, and never for other clients.
    pub(crate) async fn shut_out(&self, subject: Option<&Subject>) {
        let Some(subject) = subject.filter(|subject| node_of(subject).is_some()) else {
            return std::future::pending().await;
        };
        loop {
            sleep(RECHECK).await;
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
