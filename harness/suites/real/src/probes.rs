//! Probes that measure a cluster's recovery from outside, through the Kubernetes API and a NodePort.
//!
//! Requests start at a fixed rate, without retries and without waiting for earlier responses. So a server that hangs
//! does not hide the recovery of the others, and no result depends on a client's backoff.

use crate::clock::Clock;
use crate::process::{Error, name};
use crate::supervisor::Supervisor;
use api::ObjectExt;
use api::coordination::v1::Lease;
use api::core::v1::{ConfigMap, Pod};
use client::{Client, ClientConfig, DeleteOptions, JSON, ListOptions, Method};
use faults::Ns;
use recovery::{App, ProbeLog, ReadyPod, Request, Write};
use rt::lock;
use rt::task::spawn;
use rt::time::{Instant, sleep, sleep_until, timeout};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

const NAMESPACE: &str = "default";
const NODE_PORT: u16 = 30080;
/// Interval of writes and of requests to the Service. The Lease and the pods are read half as often.
const INTERVAL: Duration = Duration::from_millis(100);
/// Timeout of a request to the Service. It expires before TCP retransmits a lost SYN.
const SERVICE_TIMEOUT: Duration = Duration::from_millis(900);
/// The pods' toleration of a lost node. The default of 300 s would add five minutes to each round, on either system.
const TOLERATION_SECONDS: u32 = 5;
/// Number of consecutive successes after which the Service is assumed to have no unreachable backend.
const WARM_UP_REQUESTS: usize = 20;

/// The probes of one cluster. Clones share their results.
#[derive(Clone)]
pub(crate) struct Probes {
    /// A client for each API server.
    servers: Arc<[Client]>,
    service: String,
    /// Timeout of a request to the API. It also bounds the requests in progress.
    timeout: Duration,
    state: Arc<Mutex<State>>,
}

#[derive(Default)]
struct State {
    log: ProbeLog,
    /// The newest versions seen. A server that was paused responds late, with older ones.
    lease_version: i64,
    pods_version: i64,
    /// The pod to delete, until a server has confirmed it.
    deleting: Option<String>,
}

impl Probes {
    /// Creates the apps and their Service, and waits until it responds at the address of the first node.
    pub(crate) async fn deploy(
        admin: &ClientConfig,
        supervisor: &mut Supervisor,
        timeout: Duration,
    ) -> Result<Self, Error> {
        let node = supervisor.nodes()[App::Steady.node() as usize].address();
        let client = |endpoint: &String| {
            Client::new(ClientConfig { endpoints: vec![endpoint.clone()], ..admin.clone() }).with_limits(timeout, 1)
        };
        let servers = admin.endpoints.iter().map(client).collect();
        let probes = Self { servers, service: format!("{node}:{NODE_PORT}"), timeout, state: Arc::default() };
        let api = probes.server(0);
        let deployments = App::ALL.map(|app| ("apis/apps/v1", "deployments", deployment(app)));
        for (group, resource, object) in deployments.into_iter().chain([("api/v1", "services", service())]) {
            let exists =
                async || probes.create(0, group, resource, &object).await.filter(|code| matches!(code, 201 | 409));
            supervisor.until(&format!("the probes' {resource}"), exists).await?;
        }
        supervisor
            .until("the probes' pods on their nodes", async || {
                let pods = api.list::<Pod>(NAMESPACE, &ListOptions::default()).await.ok()?.items;
                for pod in &pods {
                    // Deletes a pod on the wrong node: its own node may still have been tainted when it was scheduled.
                    if *pod.spec.as_ref()?.node_name.as_ref()? != name("n", ready(pod)?.app.node()) {
                        api.delete::<Pod>(NAMESPACE, pod.name(), &DeleteOptions::default()).await.ok()?;
                        return None;
                    }
                }
                (pods.len() == App::ALL.len()).then_some(())
            })
            .await?;
        supervisor
            .until(&format!("responses from the NodePort {}", probes.service), async || {
                for _ in 0..WARM_UP_REQUESTS {
                    sleep(INTERVAL).await;
                    probes.call().await?;
                }
                Some(())
            })
            .await?;
        Ok(probes)
    }

    /// Probes until it is dropped, and deletes the pod of [`App::Deleted`] at each of the given times.
    pub(crate) async fn run(self, clock: Clock, deletions: Vec<Ns>) {
        let (mut deletions, mut next) = (deletions.into_iter().peekable(), Instant::now());
        for tick in 0..=u32::MAX {
            {
                let mut state = lock(&self.state);
                state.log.ended_ns = clock.now_ns();
                if deletions.next_if(|at_ns| *at_ns <= clock.now_ns()).is_some() {
                    let pod =
                        state.log.pods.last().and_then(|(_, pods)| pods.iter().find(|pod| pod.app == App::Deleted));
                    state.deleting = pod.map(|pod| pod.name.clone());
                }
            }
            spawn("write", self.clone().write(clock, tick));
            spawn("request", self.clone().request(clock));
            if tick % 2 == 0 {
                spawn("read lease", self.clone().read_lease(clock, tick));
                spawn("delete pod", self.clone().delete_pod(tick));
            } else {
                spawn("read pods", self.clone().read_pods(clock, tick));
            }
            next = (next + INTERVAL).max(Instant::now());
            sleep_until(next).await;
        }
    }

    /// Waits for the requests in progress, and looks for every write on every server.
    pub(crate) async fn finish(self, supervisor: &mut Supervisor) -> Result<ProbeLog, Error> {
        sleep(self.timeout).await;
        let mut log = std::mem::take(&mut lock(&self.state).log);
        for (server, index) in self.servers.iter().zip(0..) {
            let list = async || server.list::<ConfigMap>(NAMESPACE, &ListOptions::default()).await.ok();
            let listing = supervisor.until(&format!("the final listing of {}", name("s", index)), list).await?;
            let names: BTreeSet<&str> = listing.items.iter().map(ObjectExt::name).collect();
            log.writes.iter_mut().for_each(|write| write.kept &= names.contains(write.name.as_str()));
        }
        Ok(log)
    }

    fn server(&self, tick: u32) -> &Client {
        &self.servers[tick as usize % self.servers.len()]
    }

    /// Returns the status code of the response, if there is one.
    async fn create(&self, tick: u32, group: &str, resource: &str, object: &Value) -> Option<u16> {
        let path = format!("/{group}/namespaces/{NAMESPACE}/{resource}");
        let send = || self.server(tick).request(Method::POST, &path, JSON, object.to_string().into());
        let sending = async {
            loop {
                let began = Instant::now();
                match send().await {
                    // The client gives up on a handshake after 3 s, which is no failure of a paused server.
                    Err(client::Error::Unreachable(_)) if began.elapsed() > SERVICE_TIMEOUT => {}
                    response => return response.ok(),
                }
            }
        };
        Some(timeout(self.timeout, sending).await.ok()??.code)
    }

    async fn write(self, clock: Clock, tick: u32) {
        let (name, sent_ns) = (format!("write-{tick}"), clock.now_ns());
        let object = json!({"apiVersion": "v1", "kind": "ConfigMap", "metadata": {"name": name}});
        let code = self.create(tick, "api/v1", "configmaps", &object).await;
        let request = Request { sent_ns, succeeded_ns: (code == Some(201)).then(|| clock.now_ns()) };
        lock(&self.state).log.writes.push(Write {
            name,
            server: tick % self.servers.len() as u32,
            request,
            kept: true,
        });
    }

    async fn request(self, clock: Clock) {
        let sent_ns = clock.now_ns();
        let succeeded_ns = self.call().await.map(|()| clock.now_ns());
        lock(&self.state).log.requests.push(Request { sent_ns, succeeded_ns });
    }

    /// Sends a request to the Service, on a new connection.
    async fn call(&self) -> Option<()> {
        let call = async {
            let stream = rt::net::TcpStream::connect(&self.service).await.ok()?;
            let request = http::Request::get("/").header(http::header::HOST, &self.service).body(()).ok()?;
            rt::http::send(Box::new(stream), request).await.ok()?.status().is_success().then_some(())
        };
        timeout(SERVICE_TIMEOUT, call).await.ok()?
    }

    async fn read_lease(self, clock: Clock, tick: u32) -> Option<()> {
        let lease = self.server(tick).get::<Lease>("kube-system", "kube-controller-manager").await.ok()?;
        let version = lease.resource_version().parse().ok()?;
        let spec = lease.spec?;
        let holder = spec.holder_identity.filter(|holder| !holder.is_empty())?;
        let term = format!("{holder} {}", spec.lease_transitions.unwrap_or_default());
        let state = &mut *lock(&self.state);
        push_change(&mut state.log.leaders, &mut state.lease_version, version, (clock.now_ns(), term));
        Some(())
    }

    async fn read_pods(self, clock: Clock, tick: u32) {
        let Ok(list) = self.server(tick).list::<Pod>(NAMESPACE, &ListOptions::default()).await else { return };
        let pods = list.items.iter().filter_map(ready).collect();
        let state = &mut *lock(&self.state);
        push_change(&mut state.log.pods, &mut state.pods_version, list.resource_version, (clock.now_ns(), pods));
    }

    async fn delete_pod(self, tick: u32) {
        let Some(pod) = lock(&self.state).deleting.clone() else { return };
        let deleted = self.server(tick).delete::<Pod>(NAMESPACE, &pod, &DeleteOptions::default()).await;
        if deleted.err().is_none_or(|error| error.is_not_found()) {
            lock(&self.state).deleting.take_if(|deleting| *deleting == pod);
        }
    }
}

/// Appends a value that differs from the last, unless a newer version has been seen.
fn push_change<T: PartialEq>(changes: &mut Vec<(Ns, T)>, newest: &mut i64, version: i64, seen: (Ns, T)) {
    if version > *newest && changes.last().is_none_or(|last| last.1 != seen.1) {
        changes.push(seen);
    }
    *newest = version.max(*newest);
}

fn ready(pod: &Pod) -> Option<ReadyPod> {
    let app = App::ALL.into_iter().find(|app| pod.name().starts_with(app.name()))?;
    let conditions = pod.status.as_ref()?.conditions.as_ref()?;
    let is_ready = conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True");
    (is_ready && !pod.is_terminating()).then(|| ReadyPod { app, name: pod.name().to_owned() })
}

fn deployment(app: App) -> Value {
    let labels = json!({"app": app.name(), "backend": (app != App::Deleted).to_string()});
    let node = json!({"key": "metadata.name", "operator": "In", "values": [name("n", app.node())]});
    let preferred = json!([{"weight": 100, "preference": {"matchFields": [node]}}]);
    let pod = json!({
        "containers": [{"name": "web", "image": "hollow/web:1"}],
        "affinity": {"nodeAffinity": {"preferredDuringSchedulingIgnoredDuringExecution": preferred}},
        "tolerations": [{
            "key": "node.kubernetes.io/unreachable",
            "operator": "Exists",
            "effect": "NoExecute",
            "tolerationSeconds": TOLERATION_SECONDS,
        }],
    });
    json!({
        "apiVersion": "apps/v1",
        "kind": "Deployment",
        "metadata": {"name": app.name()},
        "spec": {"selector": {"matchLabels": labels}, "template": {"metadata": {"labels": labels}, "spec": pod}},
    })
}

fn service() -> Value {
    json!({
        "apiVersion": "v1",
        "kind": "Service",
        "metadata": {"name": "probed"},
        "spec": {"type": "NodePort", "selector": {"backend": "true"}, "ports": [{"port": 8080, "nodePort": NODE_PORT}]},
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_late_response_is_no_change() {
        let (mut changes, mut newest) = (Vec::new(), 0);
        for (at_ns, version, value) in [(0, 1, 'a'), (1, 3, 'b'), (2, 2, 'a'), (3, 4, 'b')] {
            push_change(&mut changes, &mut newest, version, (at_ns, value));
        }
        assert_eq!(changes, [(0, 'a'), (1, 'b')]);
    }
}
