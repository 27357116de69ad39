//! Listings of the runtime's sandboxes and containers, numbered in the order in which they were requested.
//!
//! A failed request says nothing about what runs: callers wait for the next listing.

use super::effects::Tools;
use crate::runtime::{Listing, RuntimeError};
use rt::time::sleep;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

/// Retry delay after a failed listing: a runtime takes seconds to start.
const LIST_RETRY_DELAY: Duration = Duration::from_secs(1);

/// A listing of the runtime, with the number of its request.
#[derive(Clone, Debug, Default)]
pub(crate) struct Listed {
    /// Sequence number; rises with each request.
    pub(crate) asked: u64,
    pub(crate) listing: Listing,
}

/// Counter that numbers the requests for listings.
#[derive(Debug, Default)]
pub(super) struct ListingCounter(AtomicU64);

impl ListingCounter {
    pub(super) fn next(&self) -> u64 {
        self.0.fetch_add(1, Ordering::Relaxed) + 1
    }
}

impl Tools {
    /// Lists one pod, or all.
    pub(super) async fn list(&self, pod_uid: Option<&str>) -> Result<Listed, RuntimeError> {
        let asked = self.questions.next();
        self.runtime.list(pod_uid).await.map(|listing| Listed { asked, listing })
    }

    /// Lists one pod, or all. Retries until the runtime responds.
    pub(super) async fn listed(&self, pod_uid: Option<&str>) -> Listed {
        let _unfinished = self.client.progress("a listing of the container runtime");
        loop {
            match self.list(pod_uid).await {
                Ok(listed) => return listed,
                Err(error) => {
                    mark::sometimes!("container runtime cannot be listed");
                    tracing::warn!(%error, "cannot list the containers of the runtime");
                    sleep(LIST_RETRY_DELAY).await;
                }
            }
        }
    }
}

/// Splits a listing of everything by the pods' UIDs.
pub(super) fn by_pod(all: Listed) -> BTreeMap<String, Listed> {
    let Listed { asked, listing } = all;
    let mut pods: BTreeMap<String, Listed> = BTreeMap::new();
    let new = || Listed { asked, ..Listed::default() };
    for sandbox in listing.sandboxes {
        pods.entry(sandbox.pod.uid.clone()).or_insert_with(new).listing.sandboxes.push(sandbox);
    }
    for container in listing.containers {
        pods.entry(container.pod_uid.clone()).or_insert_with(new).listing.containers.push(container);
    }
    pods
}
