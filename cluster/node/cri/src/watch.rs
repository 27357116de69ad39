//! Detects containers and sandboxes that have stopped, by comparing listings.
//!
//! If the runtime sends events, a listing follows soon after each exit event, and listings are rare otherwise. Events
//! are only hints, because one may arrive before the listings show the change, and none arrive while the connection is
//! broken.

use crate::client::{CALL_TIMEOUT, CriState};
use crate::errors::Subject;
use crate::metrics::{RELIST_DURATION, RELIST_INTERVAL};
use crate::proto::{
    ContainerEventResponse, ContainerEventType, ContainerState, ContainerStates, Empty, Envelope,
    ListContainersRequest, ListPodSandboxRequest, PodSandboxState, SandboxStates, SubscribeRequest, TaskExit,
};
use grpc::{CallError, Responses};
use kubelet::runtime::RuntimeError;
use prost::Message;
use rt::time::{Instant, sleep};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::Notify;

/// Interval between listings, as in upstream.
const RELIST_PERIOD: Duration = Duration::from_secs(1);
/// Interval between listings if the runtime sends events.
const EVENTED_RELIST_PERIOD: Duration = Duration::from_secs(10);
/// Delay between an exit event and the first listing. The delay then doubles with each listing.
const EVENT_RELIST_DELAY: Duration = Duration::from_millis(20);
/// Time after which a runtime that refused to send events is asked again.
const RESUBSCRIBE_INTERVAL: Duration = Duration::from_secs(300);

/// The UIDs of pods in which a container or sandbox has stopped since the last call of [`Changes::wait`].
#[derive(Default)]
pub(crate) struct Changes {
    pods: Mutex<BTreeSet<String>>,
    /// True if the runtime's health has changed since then.
    health_changed: AtomicBool,
    told: Notify,
}

impl Changes {
    fn add(&self, pods: BTreeSet<String>) {
        if !pods.is_empty() {
            rt::lock(&self.pods).extend(pods);
            self.told.notify_waiters();
        }
    }

    /// Wakes the next wait, so that the agent checks the runtime's health.
    pub(crate) fn trouble_changed(&self) {
        self.health_changed.store(true, Ordering::Relaxed);
        self.told.notify_waiters();
    }

    /// Waits for changes, and returns and clears them.
    pub(crate) async fn wait(&self) -> Vec<String> {
        loop {
            let mut told = std::pin::pin!(self.told.notified());
            // From here on, no notification is missed.
            told.as_mut().enable();
            let pods = std::mem::take(&mut *rt::lock(&self.pods));
            if self.health_changed.swap(false, Ordering::Relaxed) || !pods.is_empty() {
                return pods.into_iter().collect();
            }
            told.await;
        }
    }
}

/// Compares listings forever.
pub(crate) async fn run(shared: Arc<CriState>) {
    let mut before = States::new();
    let attempts = telemetry::Attempts::new("watch the containers of the runtime");
    let mut ends = ExitEvents::default();
    let mut pause = EVENT_RELIST_DELAY;
    loop {
        if ends.subscribe(&shared).await {
            pause = EVENT_RELIST_DELAY;
        }
        let _interval = shared.metrics.time(RELIST_INTERVAL, []);
        let listing = shared.metrics.time(RELIST_DURATION, []);
        let listed = states(&shared).await;
        attempts.record(&listed);
        if let Ok(now) = listed {
            shared.changes.add(ended(&before, &now));
            before = now;
        }
        drop(listing);
        let longest = if ends.responses.is_some() { EVENTED_RELIST_PERIOD } else { RELIST_PERIOD };
        tokio::select! {
            biased;
            () = ends.next() => pause = EVENT_RELIST_DELAY,
            () = sleep(pause) => pause = (pause * 2).min(longest),
        }
    }
}

/// A subscription to the runtime's exit events.
#[derive(Default)]
struct ExitEvents {
    responses: Option<Responses>,
    refused: Option<Instant>,
    /// True if the events come from containerd's own service, which all of its versions have.
    of_containerd: bool,
}

impl ExitEvents {
    /// Subscribes to exit events, unless a subscription exists or the runtime refused one recently. Returns whether it
    /// subscribed.
    async fn subscribe(&mut self, shared: &CriState) -> bool {
        if self.responses.is_some() || self.refused.is_some_and(|refused| refused.elapsed() < RESUBSCRIBE_INTERVAL) {
            return false;
        }
        self.of_containerd = shared.is_containerd();
        let responses = if self.of_containerd {
            let filters = vec![r#"namespace==k8s.io,topic=="/tasks/exit""#.to_owned()];
            shared.client.stream("containerd.services.events.v1.Events/Subscribe", &SubscribeRequest { filters }).await
        } else {
            shared.client.stream("runtime.v1.RuntimeService/GetContainerEvents", &Empty::default()).await
        };
        self.responses = responses.ok();
        self.responses.is_some()
    }

    /// Waits until a container exits or the connection breaks. Cancel safe.
    async fn next(&mut self) {
        let Some(responses) = &mut self.responses else { return std::future::pending().await };
        let told = if self.of_containerd { next_exit(responses).await } else { next_stop(responses).await };
        if let Err(error) = told {
            tracing::debug!(%error, "cannot watch the events of the container runtime");
            self.responses = None;
            self.refused = matches!(error, CallError::Status { .. }).then(Instant::now);
        }
    }
}

async fn next_exit(responses: &mut Responses) -> Result<(), CallError> {
    loop {
        let envelope: Envelope = responses.next().await?.ok_or_else(stream_closed)?;
        let event = envelope.event.and_then(|event| TaskExit::decode(event.value.as_slice()).ok());
        if event.is_some_and(|event| event.id == event.container_id) {
            return Ok(());
        }
    }
}

async fn next_stop(responses: &mut Responses) -> Result<(), CallError> {
    loop {
        // CRI-O ends the stream at once and without an error, unless its events are turned on.
        let refusal =
            || CallError::Status { code: grpc::code::UNIMPLEMENTED, message: "it sends no events".to_owned() };
        let event: ContainerEventResponse = responses.next().await?.ok_or_else(refusal)?;
        if event.container_event_type() == ContainerEventType::Stopped {
            return Ok(());
        }
    }
}

fn stream_closed() -> CallError {
    CallError::Unanswered("it closed the event stream".to_owned())
}

/// Sandboxes and containers by id: the pod's UID, and whether it is alive.
type States = BTreeMap<String, (String, bool)>;

async fn states(shared: &CriState) -> Result<States, RuntimeError> {
    let (sandboxes, containers) = (ListPodSandboxRequest::default(), ListContainersRequest::default());
    let sandboxes: SandboxStates = shared.call("ListPodSandbox", &sandboxes, CALL_TIMEOUT, Subject::Other).await?;
    let containers: ContainerStates = shared.call("ListContainers", &containers, CALL_TIMEOUT, Subject::Other).await?;
    let mut states = States::new();
    for it in sandboxes.items {
        let alive = it.state() == PodSandboxState::Ready;
        states.insert(it.id, (it.metadata.unwrap_or_default().uid, alive));
    }
    for it in containers.containers {
        let alive = matches!(it.state(), ContainerState::Created | ContainerState::Running);
        // A container whose sandbox is newer than the listing of sandboxes appears next time.
        if let Some((uid, _)) = states.get(&it.pod_sandbox_id) {
            let uid = uid.clone();
            states.insert(it.id, (uid, alive));
        }
    }
    Ok(states)
}

/// Returns the pods with a stopped container or sandbox: one that was alive before or is new, and is now dead or gone.
fn ended(before: &States, now: &States) -> BTreeSet<String> {
    let was_alive = |id: &String| before.get(id).is_none_or(|(_, alive)| *alive);
    let died = now.iter().filter(|(id, (_, alive))| !alive && was_alive(id));
    let vanished = before.iter().filter(|(id, (_, alive))| *alive && !now.contains_key(*id));
    died.chain(vanished).map(|(_, (uid, _))| uid.clone()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Parses states: `a+ b-` is a living container `a` and a dead container `b`, each in a pod of the same name.
    fn states(text: &str) -> States {
        let state = |it: &str| (it[..1].to_owned(), (it[..1].to_owned(), it.ends_with('+')));
        text.split_whitespace().map(state).collect()
    }

    #[test]
    fn a_health_change_wakes_one_wait() {
        use futures::FutureExt;
        let changes = Changes::default();
        changes.trouble_changed();
        assert_eq!(changes.wait().now_or_never(), Some(Vec::new()));
        assert_eq!(changes.wait().now_or_never(), None);
    }

    #[test]
    fn each_exit_is_reported_once() {
        let told = |before: &str, now: &str| ended(&states(before), &states(now)).into_iter().collect::<String>();
        assert_eq!(told("a+ b+", "a+ b-"), "b");
        assert_eq!(told("a+ b-", "a+ b-"), "");
        // It started and exited between two listings.
        assert_eq!(told("", "a+ b-"), "b");
        assert_eq!(told("a+ b-", ""), "a");
    }
}
