//! The task that keeps a node's filter up to date, and the handle with which the node agent waits for it.

use crate::compile::{Compiler, version};
use crate::host::HostFilter;
use api::ObjectExt;
use api::core::v1::{Namespace, Node, Pod};
use api::networking::v1::NetworkPolicy;
use client::{Change, Client, Following, Informers, Progress, Subscription};
use rt::net::Filter;
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::{Instant, sleep, sleep_until, timeout};
use std::fmt;
use std::net::IpAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Delay for batching changes if no starting pod waits for them. A rollout changes pods many times a second.
const BATCH_DELAY: Duration = Duration::from_millis(100);
/// Interval at which the kernel's rules are restored even if their removal went unnoticed. Also the delay before a
/// failed update is retried.
const RESTORE_INTERVAL: Duration = Duration::from_secs(5);
/// Timeout for a starting pod's wait for the API server, and then for the kernel. The node agent retries later.
const WAIT_TIMEOUT: Duration = Duration::from_secs(20);
/// Interval between checks with the runtime whether pods that have left the API still run.
const RELEASE_INTERVAL: Duration = Duration::from_secs(5);
/// Maximum number of starting pods that are queued for the task.
const MAX_QUEUED_STARTS: usize = 64;

/// Configuration of a node's policies.
pub struct PolicyConfig {
    /// The node's name.
    pub node: String,
    /// Addresses at which the node serves cluster DNS. Rules about pods with the label `k8s-app: kube-dns` in
    /// `kube-system` apply to them. Empty if nodes serve neither DNS nor Ingresses.
    pub dns: Vec<IpAddr>,
    /// The kernel that applies the rules.
    pub host: Arc<dyn HostFilter>,
    /// Lists the running pods. The API lacks force-deleted pods, and addresses that an earlier process has not
    /// reported.
    pub running: ListRunning,
}

/// A function that lists the running pods from the container runtime.
pub type ListRunning = Arc<dyn Fn() -> BoxFuture<'static, Vec<RunningPod>> + Send + Sync>;

/// A pod whose sandbox is ready, according to the container runtime.
#[derive(Clone, Debug)]
pub struct RunningPod {
    pub namespace: String,
    pub name: String,
    pub uid: String,
    pub addresses: Vec<IpAddr>,
}

/// A handle to the policies of a node. Its task stops when the last clone is dropped; the rules in the kernel stay.
#[derive(Clone)]
pub struct Policies {
    following: Following,
    starts: mpsc::Sender<Start>,
    _task: Arc<AbortOnDrop<()>>,
}

/// A pod that waits for its rules.
struct Start {
    pod: Pod,
    addresses: Vec<IpAddr>,
    done: oneshot::Sender<Result<(), String>>,
}

/// Starts watching the cluster's NetworkPolicies and updating the node's filter.
pub fn start(config: PolicyConfig, client: Client) -> Policies {
    let progress = client.progress("the filter of network policies");
    let mut informers = Informers::new(client.with_network_view());
    informers.trim();
    informers.follow::<NetworkPolicy>();
    let following = informers.start();
    let (starts, waiting) = mpsc::channel(MAX_QUEUED_STARTS);
    let follower = Follower {
        following: following.clone(),
        follows_pods: false,
        has_gateways: !config.dns.is_empty(),
        compiler: Compiler::new(&config.node, &config.dns),
        host: config.host,
        waiting: Vec::new(),
        wanted: Filter::default(),
        applied: None,
    };
    let _task = Arc::new(rt::task::spawn("policy", follower.run(config.running, waiting, progress)).abort_on_drop());
    Policies { following, starts, _task }
}

impl fmt::Debug for Policies {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Policies").finish_non_exhaustive()
    }
}

impl Policies {
    /// Waits until the kernel has the rules for a pod of this node that has its addresses and is about to start.
    /// Returns at once if no policy selects it.
    ///
    /// Every policy that was created before the pod applies. The pod's resource version shows whether the informer has
    /// seen all of them. If not, it requests the watch's progress from the API server, once for all pods that start
    /// together.
    ///
    /// # Errors
    /// Returns a message about what the pod is waiting for. The pod must not start; try again later.
    pub fn protect<'a>(&'a self, pod: &'a Pod, addresses: &'a [IpAddr]) -> BoxFuture<'a, Result<(), String>> {
        Box::pin(async move {
            if pod.spec.as_ref().and_then(|spec| spec.host_network) == Some(true) {
                return Ok(());
            }
            let policies = [(NetworkPolicy::resource().clone(), version(pod))];
            let known = timeout(WAIT_TIMEOUT, self.following.catch_up(&policies)).await;
            known.map_err(|_| "waiting for the API server to say which network policies select the pod".to_owned())?;
            let (done, protected) = oneshot::channel();
            let start = Start { pod: pod.clone(), addresses: addresses.to_vec(), done };
            let protected = async {
                self.starts.send(start).await.ok()?;
                protected.await.ok()
            };
            let late = || "waiting for the rules of the pod's network policies".to_owned();
            timeout(WAIT_TIMEOUT, protected).await.ok().flatten().ok_or_else(late)?
        })
    }
}

struct Follower {
    following: Following,
    /// Pods and namespaces are watched only once there is a policy, since they do not matter before.
    follows_pods: bool,
    has_gateways: bool,
    compiler: Compiler,
    host: Arc<dyn HostFilter>,
    waiting: Vec<Start>,
    wanted: Filter,
    /// The filter in the kernel; `None` if it is that of an earlier process.
    applied: Option<Filter>,
}

impl Follower {
    async fn run(mut self, list_running: ListRunning, mut starts: mpsc::Receiver<Start>, progress: Progress) {
        let mut running = progress.wait(list_running()).await;
        // Until the initial listing is complete, the existing rules stay in effect.
        progress.wait(self.following.synced()).await;
        if self.following.caches().all::<NetworkPolicy>().next().is_none() {
            for resource in [Node::resource(), Namespace::resource(), Pod::resource()] {
                self.following.discard_journal(resource).await;
            }
        }
        let mut subscription = self.following.subscribe();
        let host = self.host.clone();
        let mut removed = host.removed();
        let mut due = Instant::now();
        let mut stopping = None;
        loop {
            if stopping.is_none() {
                let departed = self.compiler.departed();
                stopping = (!departed.is_empty()).then(|| Box::pin(stopped(departed, list_running.clone())));
            }
            tokio::select! {
                biased;
                () = progress.wait(&mut removed) => (due, removed) = (Instant::now(), host.removed()),
                Some(start) = starts.recv() => self.waiting.push(start),
                changes = subscription.next() => self.take(&changes),
                Some(addresses) = async { Some(stopping.as_mut()?.await) } => {
                    self.compiler.release(&addresses);
                    stopping = None;
                }
                () = sleep_until(due) => {}
            }
            // Pods that start together share an update.
            while let Ok(start) = starts.try_recv() {
                self.waiting.push(start);
            }
            // These changes may include policies that a waiting pod has already seen.
            self.take(&pending(&mut subscription).await);
            if self.compiler.has_policies() && !self.follows_pods {
                if self.has_gateways {
                    self.following.follow_kind(Node::resource());
                }
                self.following.follow_kind(Namespace::resource());
                self.following.follow_kind(Pod::resource());
                progress.wait(self.following.synced()).await;
                self.follows_pods = true;
                self.take(&pending(&mut subscription).await);
            }
            self.adopt(std::mem::take(&mut running));
            let now = Instant::now();
            self.track_starts();
            if now < due && self.waiting.is_empty() {
                // Compile time grows with the cluster, so changes are batched for that too.
                if self.compiler.has_changed() {
                    due = due.min(now + BATCH_DELAY);
                }
                continue;
            }
            if let Some(filter) = self.compiler.filter() {
                self.wanted = filter;
            }
            self.release_protected();
            let is_current = self.applied.as_ref() == Some(&self.wanted);
            if now >= due || !self.waiting.is_empty() {
                self.apply(is_current).await;
                due = Instant::now() + RESTORE_INTERVAL;
            } else if !is_current {
                due = due.min(now + BATCH_DELAY);
            }
        }
    }

    fn take(&mut self, changes: &[Change]) {
        for change in changes {
            if change.resource.is::<Node>() {
                self.compiler.set_node(&change.name, change.new::<Node>().as_deref());
            }
            if let Some(policy) = change.new::<NetworkPolicy>() {
                let selects_any = self.compiler.set_policy(&policy);
                if self.follows_pods && !selects_any {
                    tracing::debug!(namespace = %change.namespace, name = %change.name, "this policy selects no pod");
                }
            } else if let Some(policy) = change.old::<NetworkPolicy>() {
                self.compiler.remove_policy(&policy);
            }
            if let Some(namespace) = change.new::<Namespace>() {
                self.compiler.set_namespace(&namespace);
            } else if let Some(namespace) = change.old::<Namespace>() {
                self.compiler.remove_namespace(&namespace);
            }
            if let Some(pod) = change.new::<Pod>() {
                self.compiler.set_pod(&pod);
            } else if let Some(pod) = change.old::<Pod>() {
                self.compiler.remove_pod(&pod);
            }
        }
    }

    /// Keeps the rules of running pods, whether or not the API has their addresses.
    fn adopt(&mut self, running: Vec<RunningPod>) {
        if !self.follows_pods {
            return;
        }
        for RunningPod { namespace, name, uid, addresses } in running {
            if let Some(pod) = self.following.caches().get::<Pod>(&namespace, &name).filter(|pod| pod.uid() == uid) {
                self.compiler.start_pod(pod, &addresses);
            }
            self.compiler.isolate_unknown(&addresses);
        }
    }

    fn track_starts(&mut self) {
        if self.follows_pods {
            let caches = self.following.caches();
            for Start { pod, addresses, .. } in &mut self.waiting {
                // The node agent's copy may be older than the last event that the pod ever gets.
                let cached = caches.get::<Pod>(pod.namespace(), pod.name());
                if let Some(newer) = cached.filter(|it| it.uid() == pod.uid() && version(&***it) > version(pod)) {
                    pod.metadata.labels.clone_from(&newer.metadata.labels);
                }
                self.compiler.start_pod(pod, addresses);
            }
            self.compiler.forget_lost(caches.revision(Pod::resource()), |namespace, name, uid| {
                caches.get::<Pod>(namespace, name).is_some_and(|pod| pod.uid() == uid)
            });
        }
    }

    /// Releases the waiting pods whose rules, if any, are in the kernel.
    fn release_protected(&mut self) {
        let (wanted, applied) = (&self.wanted.0, self.applied.as_ref().map(|filter| &filter.0));
        let is_protected = |address: &IpAddr| match applied {
            Some(applied) => applied.get(address) == wanted.get(address),
            None => false,
        };
        for start in self.waiting.extract_if(.., |start| start.addresses.iter().all(is_protected)) {
            // The caller may have stopped waiting.
            let _ = start.done.send(Ok(()));
        }
    }

    /// Applies the filter to the kernel, or checks that it is still there.
    async fn apply(&mut self, is_current: bool) {
        let result = match is_current {
            true => self.host.restore(&self.wanted).await,
            false => self.host.set(&self.wanted).await,
        };
        let result = result.map_err(|error| format!("cannot set the rules of network policies: {error}"));
        match &result {
            Ok(()) => self.applied = Some(self.wanted.clone()),
            Err(message) => tracing::warn!("{message}"),
        }
        for start in self.waiting.drain(..) {
            let _ = start.done.send(result.clone());
        }
    }
}

/// Waits for one interval, and returns the addresses that no sandbox has any more.
async fn stopped(mut addresses: Vec<IpAddr>, list_running: ListRunning) -> Vec<IpAddr> {
    sleep(RELEASE_INTERVAL).await;
    let running = list_running().await;
    addresses.retain(|address| running.iter().all(|pod| !pod.addresses.contains(address)));
    addresses
}

/// Returns the changes that are already queued.
async fn pending(subscription: &mut Subscription) -> Vec<Change> {
    tokio::select! {
        biased;
        changes = subscription.next() => changes,
        () = std::future::ready(()) => Vec::new(),
    }
}
