//! The node's health as the agent knows it, and the loop's actions on pods that keep the node healthy.

use super::Message;
use super::core::{Core, names};
use super::entry::Entry;
use super::listing::{self, Listed};
use super::view::Inner;
use crate::pod::{Eviction, Record, Verdict};
use crate::refusal::Refusal;
use crate::runtime::{Listing, PodId};
use crate::upkeep::evict;
use crate::upkeep::measure::Measured;
use crate::upkeep::threshold::Condition;
use api::core::v1::{ContainerImage, Pod};
use api::pod::is_terminal_phase;
use std::collections::BTreeSet;
use std::sync::Arc;

/// State of the node's health.
#[derive(Clone, Debug, Default)]
pub(super) struct Health {
    /// Pressure conditions of the Node that are true.
    pub(super) pressure: BTreeSet<Condition>,
    /// True while the machine is shutting down.
    pub(super) is_shutting_down: bool,
    /// The reason why pods cannot reach those of other nodes, if any.
    pub(super) network: Option<String>,
    /// The part of the agent that has stopped making progress, if any.
    pub(super) stalled: Option<String>,
    /// The lasting failure that the Node shows, if any.
    pub(super) failure: Option<telemetry::Failure>,
    /// A note about the network for the message of the Ready condition.
    pub(super) remark: Option<String>,
    /// Images that the Node's status shows.
    pub(super) images: Option<Vec<ContainerImage>>,
    /// The last measured usage of the node and its pods.
    pub(super) measured: Option<Arc<Measured>>,
}

impl Health {
    /// Checks that the node's health allows a new pod.
    ///
    /// # Errors
    /// The reason why the pod is refused.
    pub(super) fn admit(&self, pod: &Pod) -> Result<(), Refusal> {
        if self.is_shutting_down {
            let message = "Pod was rejected as the node is shutting down.".to_owned();
            return Err(Refusal { reason: "NodeShutdown".to_owned(), message });
        }
        evict::admit(pod, &self.pressure)
    }
}

/// A request of the node's upkeep to the loop.
#[derive(Debug)]
pub(crate) enum UpkeepRequest {
    /// Evict a pod.
    Evict {
        uid: String,
        /// Value of `status.reason`.
        reason: &'static str,
        /// Value of `status.message`.
        message: String,
        eviction: Eviction,
    },
    /// Remove the remains of finished pods, because the node is short of disk space.
    Reclaim,
    /// List everything in the runtime, to find containers of unknown pods.
    FindStrays,
    /// Remove the sandboxes and containers of unknown pods in this full listing.
    RemoveStrays(Listed),
}

impl Core {
    /// Handles a request.
    pub(super) fn handle_upkeep(&mut self, order: UpkeepRequest) {
        match order {
            UpkeepRequest::Evict { uid, reason, message, eviction } => {
                self.tools.records.change(&uid, |record| {
                    if record.verdict.is_none() {
                        record.verdict = Some(Verdict::Over { succeeded: false, reason: reason.to_owned(), message });
                        record.eviction = Some(eviction);
                    }
                });
                self.save();
                self.dirty.insert(uid);
            }
            UpkeepRequest::Reclaim => {
                let mut inner = self.shared.lock();
                for (uid, entry) in inner.pods.iter_mut().filter(|(_, entry)| is_over(entry)) {
                    entry.facts.reclaim = true;
                    self.dirty.insert(uid.clone());
                }
            }
            UpkeepRequest::FindStrays => {
                let (tools, sender) = (self.tools.clone(), self.sender.clone());
                self.spawn("kubelet-strays", async move {
                    // After an error, the next search finds them.
                    if let Ok(everything) = tools.list(None).await {
                        drop(sender.send(Message::Upkeep(UpkeepRequest::RemoveStrays(everything))).await);
                    }
                });
            }
            UpkeepRequest::RemoveStrays(everything) => {
                let mut listings = listing::by_pod(everything);
                listings.retain(|uid, _| !self.shared.lock().pods.contains_key(uid));
                for (uid, listed) in listings {
                    let sandbox = listed.listing.sandboxes.first().map(|sandbox| sandbox.pod.clone());
                    let PodId { namespace, name, .. } = sandbox.unwrap_or_default();
                    let stub = Pod { metadata: names(&uid, &namespace, &name), ..Pod::default() };
                    let record = Record::new(&stub, &Listing::default(), self.now().wall);
                    self.adopt_orphan(record, listed);
                }
            }
        }
    }
}

/// Returns whether nothing of a pod runs or will run again.
fn is_over(entry: &Entry) -> bool {
    entry.ended && is_terminal_phase(entry.status.phase.as_deref())
}

/// The state of a pod that upkeep needs.
#[derive(Clone, Debug)]
pub(super) struct UpkeepPod {
    pub(super) pod: Arc<Pod>,
    /// Running containers: name, id and number of earlier starts.
    pub(super) running: Vec<(String, String, u32)>,
    /// All existing containers, in the same form.
    pub(super) containers: Vec<(String, String, u32)>,
    /// Ids of its sandboxes.
    pub(super) sandboxes: Vec<String>,
    /// True if the pod is running and its termination has not been requested.
    pub(super) is_active: bool,
    /// True if nothing of the pod runs or will run again.
    pub(super) is_over: bool,
}

impl Inner {
    /// Returns all pods, in order of UID.
    pub(super) fn kept(&self) -> Vec<UpkeepPod> {
        let kept = self.pods.values().map(|entry| {
            let all = || entry.listing.containers.iter();
            let name = |it: &crate::runtime::Container| (it.name.clone(), it.id.clone(), it.attempt);
            UpkeepPod {
                pod: entry.pod.clone(),
                running: all().filter(|it| crate::pod::is_running(it)).map(name).collect(),
                containers: all().map(name).collect(),
                sandboxes: entry.listing.sandboxes.iter().map(|it| it.id.clone()).collect(),
                is_active: !entry.ended && entry.facts.ending.is_none(),
                is_over: entry.ended,
            }
        });
        kept.collect()
    }
}
