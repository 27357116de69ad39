//! Lists the runtime's sandboxes and containers, and identifies their pods by labels.
//!
//! CRI's listings lack the start and the exit of containers. These are queried once per container, because they never
//! change.

use crate::client::{CALL_TIMEOUT, CriState};
use crate::errors::Subject;
use crate::exit;
use crate::labels;
use crate::oom;
use crate::proto::{self, Pairs};
use api::Timestamp;
use kubelet::runtime::{Container, ContainerState, Exit, Listing, RuntimeError, Sandbox};
use std::collections::BTreeSet;
use std::net::IpAddr;
use std::sync::Arc;

/// The known details of a container that never change.
#[derive(Clone, Debug)]
pub(crate) struct Details {
    pod_uid: String,
    image: String,
    pub(crate) log_path: String,
    started_at: Option<Timestamp>,
    exit: Option<Exit>,
}

impl CriState {
    /// Lists the sandboxes and containers of one pod, or of all pods.
    pub(crate) async fn list(self: &Arc<Self>, pod_uid: Option<&str>) -> Result<Listing, RuntimeError> {
        let selector: Pairs = pod_uid.into_iter().map(|uid| (labels::POD_UID.to_owned(), uid.to_owned())).collect();
        let sandboxes = async {
            let filter = proto::PodSandboxFilter { label_selector: selector.clone() };
            let request = proto::ListPodSandboxRequest { filter: Some(filter) };
            self.call::<_, proto::ListPodSandboxResponse>("ListPodSandbox", &request, CALL_TIMEOUT, Subject::Other)
                .await
        };
        let containers = async {
            let filter =
                proto::ContainerFilter { label_selector: selector.clone(), ..proto::ContainerFilter::default() };
            let request = proto::ListContainersRequest { filter: Some(filter) };
            self.call::<_, proto::ListContainersResponse>("ListContainers", &request, CALL_TIMEOUT, Subject::Other)
                .await
        };
        let (sandboxes, containers) = tokio::try_join!(sandboxes, containers)?;
        let mut listing = Listing::default();
        let is_own = |annotations: &Pairs| labels::is_own(annotations, self.node.as_deref());
        for it in sandboxes.items.into_iter().filter(|it| is_own(&it.annotations)) {
            listing.sandboxes.extend(self.sandbox(it).await?);
        }
        for it in containers.containers.into_iter().filter(|it| is_own(&it.annotations)) {
            listing.containers.extend(self.container(it).await?);
        }
        listing.sandboxes.sort_by(|a, b| a.id.cmp(&b.id));
        listing.containers.sort_by(|a, b| a.id.cmp(&b.id));
        self.forget_others(pod_uid, &listing);
        Ok(listing)
    }

    /// Returns a sandbox, or `None` if it is gone or no kubelet created it.
    async fn sandbox(&self, it: proto::PodSandbox) -> Result<Option<Sandbox>, RuntimeError> {
        let Some(pod) = labels::pod_of(&it.labels) else { return Ok(None) };
        let ready = it.state() == proto::PodSandboxState::Ready;
        let known = self.known().addresses.get(&it.id).cloned();
        let ips = match known {
            Some(ips) => ips,
            None => {
                let status = self.call("PodSandboxStatus", &it.id, CALL_TIMEOUT, Subject::Id(&it.id)).await;
                let status: proto::PodSandboxStatusResponse = match status {
                    Err(RuntimeError::NotFound(_)) => return Ok(None),
                    status => status?,
                };
                let ips = addresses(status);
                self.known().addresses.insert(it.id.clone(), ips.clone());
                ips
            }
        };
        let attempt = it.metadata.unwrap_or_default().attempt;
        Ok(Some(Sandbox { id: it.id, pod, attempt, ips, ready }))
    }

    /// Returns a container, or `None` if it is gone or no kubelet created it.
    async fn container(self: &Arc<Self>, it: proto::Container) -> Result<Option<Container>, RuntimeError> {
        let (Some(pod), Some(name)) = (labels::pod_of(&it.labels), it.labels.get(labels::CONTAINER_NAME)) else {
            return Ok(None);
        };
        let state = seen(it.state());
        if it.state() == proto::ContainerState::Unknown {
            self.stop_lost(&it.id);
        }
        let known = self.known().containers.get(&it.id).cloned();
        let told = known.as_ref().and_then(|details| details.state(state));
        let (details, state) = match (known, told) {
            (Some(details), Some(state)) => (details, state),
            _ => match self.inspect(&it.id, &pod.uid).await? {
                Some(learned) => learned,
                None => return Ok(None),
            },
        };
        Ok(Some(Container {
            sandbox_id: it.pod_sandbox_id,
            pod_uid: pod.uid,
            name: name.clone(),
            attempt: it.metadata.unwrap_or_default().attempt,
            image_id: details.image,
            state,
            id: it.id,
        }))
    }

    /// Queries a container's details and state. Returns `None` if the container is gone.
    pub(crate) async fn inspect(
        &self,
        id: &str,
        pod_uid: &str,
    ) -> Result<Option<(Details, ContainerState)>, RuntimeError> {
        let Some(mut status) = self.container_status(id).await? else { return Ok(None) };
        let exited = status.state() == proto::ContainerState::Exited;
        if exited && oom::is_unexplained(&status) && !self.known().stopped.contains(id) {
            let Some(explained) = self.explain_kill(status, pod_uid).await? else { return Ok(None) };
            status = explained;
        }
        let exit = if exited { Some(exit::read(&status).await) } else { None };
        let details = Details {
            pod_uid: pod_uid.to_owned(),
            image: status.image_ref.clone(),
            log_path: status.log_path.clone(),
            started_at: (status.started_at != 0).then(|| exit::timestamp(status.started_at)),
            exit,
        };
        let state = details.state(seen(status.state())).unwrap_or(ContainerState::Created);
        self.known().containers.insert(id.to_owned(), details.clone());
        Ok(Some((details, state)))
    }

    /// Stops a container that the runtime lost track of when it restarted. Its program may still run, so it gets its
    /// pod's grace period and is listed as running until then.
    fn stop_lost(self: &Arc<Self>, id: &str) {
        if !self.known().lost.insert(id.to_owned()) {
            return;
        }
        let (shared, id) = (self.clone(), id.to_owned());
        drop(rt::task::spawn("cri-lost", async move {
            let ended = async {
                let Some(status) = shared.container_status(&id).await? else { return Ok(()) };
                shared.stop_container(&id, labels::grace(&status.annotations)).await
            };
            if let Err(error) = ended.await {
                tracing::warn!(%error, id, "cannot kill a container yet that its runtime lost track of");
            }
            shared.known().lost.remove(&id);
        }));
    }

    pub(crate) async fn container_status(&self, id: &str) -> Result<Option<proto::ContainerStatus>, RuntimeError> {
        match self.call("ContainerStatus", &id.to_owned(), CALL_TIMEOUT, Subject::Id(id)).await {
            Err(RuntimeError::NotFound(_)) => Ok(None),
            response => {
                response.map(|response: proto::ContainerStatusResponse| Some(response.status.unwrap_or_default()))
            }
        }
    }

    /// Forgets containers and sandboxes that are gone.
    fn forget_others(&self, pod_uid: Option<&str>, listing: &Listing) {
        let ids: BTreeSet<&String> = listing.containers.iter().map(|it| &it.id).collect();
        let mut known = self.known();
        known.containers.retain(|id, it| pod_uid.is_some_and(|uid| it.pod_uid != uid) || ids.contains(id));
        if pod_uid.is_none() {
            let ids: BTreeSet<&String> = listing.sandboxes.iter().map(|it| &it.id).collect();
            known.addresses.retain(|id, _| ids.contains(id));
            let ids: BTreeSet<&String> = listing.containers.iter().map(|it| &it.id).collect();
            known.stopped.retain(|id| ids.contains(id));
            let pods: BTreeSet<&String> = listing.sandboxes.iter().map(|it| &it.pod.uid).collect();
            known.oom_kills.retain(|pod, _| pods.contains(pod));
        }
    }
}

impl Details {
    /// Returns the container's state for a state in a listing, or `None` if the details for it are not known yet.
    fn state(&self, state: proto::ContainerState) -> Option<ContainerState> {
        match state {
            proto::ContainerState::Created => Some(ContainerState::Created),
            proto::ContainerState::Running => self.started_at.map(|started_at| ContainerState::Running { started_at }),
            proto::ContainerState::Exited | proto::ContainerState::Unknown => {
                self.exit.clone().map(ContainerState::Exited)
            }
        }
    }
}

/// Returns the state that the agent sees. A container that the runtime lost track of may still run.
const fn seen(state: proto::ContainerState) -> proto::ContainerState {
    match state {
        proto::ContainerState::Unknown => proto::ContainerState::Running,
        state => state,
    }
}

/// Returns the addresses of a sandbox, the primary one first.
fn addresses(status: proto::PodSandboxStatusResponse) -> Vec<IpAddr> {
    let network = status.status.and_then(|status| status.network).unwrap_or_default();
    let others = network.additional_ips.into_iter().map(|it| it.ip);
    std::iter::once(network.ip).chain(others).filter_map(|ip| ip.parse().ok()).collect()
}
