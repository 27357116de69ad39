//! The choice of a control plane, and its processes.

use crate::{API_PORT, Cluster, Component};
use api::ObjectExt;
use api::core::v1::Namespace;
use api::scheduling::v1::PriorityClass;
use apiserver::{AllowAll, ApiServer, Authenticator, Authorizer, ClusterAuthorizer, Core, MemoryStore, Store};
use client::audit::Overlooked;
use client::{Controller, DriverConfig, JSON, LeaseConfig, Method};
use roles::{CONTROLLERS, SCHEDULER};
use rt::lock;
use rt::task::BoxFuture;
use scheduler::SchedulerConfig;
use serde_json::json;
use simulator::World;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::SetOnce;

/// Interval at which leaders renew their Leases. They have no rivals, and the usual 2 s would be most of the cost of an
/// idle cluster. With more than 10 s and no other node's heartbeats, the node lifecycle controller mistakes the silence
/// for a stalled watch, and notices a lost node late.
const RENEW_INTERVAL: Duration = Duration::from_secs(10);

/// Interval between bookmarks: just short enough that clients keep a silent watch open.
const BOOKMARK_INTERVAL: Duration = Duration::from_secs(25);

/// The settings of a cluster. By default it has all controllers, allows every request, and keeps its whole history.
pub struct Builder {
    /// Changes the configuration of the API server at each of its starts.
    pub api: fn(&mut apiserver::Config),
    pub controllers: Arc<Controllers>,
    /// Identifies clients, and turns on RBAC and node authorization.
    pub authenticator: Option<Arc<dyn Authenticator>>,
    pub hooks: Arc<dyn Hooks>,
    /// True to leave out the default roles, managed fields and normal Events, which are most of a short run's cost.
    pub is_minimal: bool,
}

/// A function that creates the controllers of a new leader.
pub type Controllers = dyn Fn() -> Vec<Box<dyn Controller>> + Send + Sync;

/// The points at which a suite can intercept the API server's traffic. Each start of the server calls them.
pub trait Hooks: Send + Sync + 'static {
    /// Returns the store as the API server sees it.
    fn store(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        store
    }

    /// Returns the port of the API server's own listener. Clients always connect to [`crate::API_SERVER`].
    fn port(&self) -> u16 {
        API_PORT
    }

    /// Runs in the API server's process, which exits when this returns.
    fn serve(&self, _core: Arc<Core>) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// Hooks that intercept nothing.
#[derive(Clone, Copy, Debug)]
pub struct NoHooks;

impl Hooks for NoHooks {}

impl Default for Builder {
    fn default() -> Self {
        Self {
            api: |_| {},
            controllers: Arc::new(|| controllers::all(&controllers::Config::default())),
            authenticator: None,
            hooks: Arc::new(NoHooks),
            is_minimal: false,
        }
    }
}

impl Builder {
    /// Adds the hosts of the control plane to `world`, and starts their processes.
    pub fn start(self, world: &World) -> Arc<Cluster> {
        let hosts = [("apiserver", 1), ("controllers", 2), ("scheduler", 3)]
            .map(|(name, last)| world.add_host(name, IpAddr::from([10, 0, 0, last])));
        let cluster = Arc::new(Cluster {
            store: Arc::new(if self.is_minimal { MemoryStore::without_managed_fields() } else { MemoryStore::new() }),
            control_plane: hosts,
            world: world.clone(),
            builder: self,
            nodes: Mutex::default(),
            bootstrapped: SetOnce::new(),
            controllers: Mutex::default(),
            scheduler: Mutex::default(),
        });
        let [api_server, controllers, scheduler] = [(); 3].map(|()| Arc::clone(&cluster));
        world.start(hosts[0], move || Box::pin(Arc::clone(&api_server).run_api_server()));
        world.start(hosts[1], move || Box::pin(Arc::clone(&controllers).run_controllers()));
        world.start(hosts[2], move || Box::pin(Arc::clone(&scheduler).run_scheduler()));
        cluster
    }
}

impl Cluster {
    /// Returns the work that the controllers and the scheduler have overlooked.
    pub fn audit(&self) -> Vec<Overlooked> {
        let controllers = self.world.look_as(self.host(Component::Controllers), || lock(&self.controllers).audit());
        let scheduler = self.world.look_as(self.host(Component::Scheduler), || lock(&self.scheduler).audit());
        [controllers, scheduler].into_iter().flat_map(|found| found.flatten().unwrap_or_default()).collect()
    }

    async fn run_api_server(self: Arc<Self>) {
        let Builder { api, authenticator, hooks, is_minimal, .. } = &self.builder;
        let mut config = apiserver::Config {
            history: None,
            bookmark_interval: BOOKMARK_INTERVAL,
            bootstrap: !is_minimal,
            ..apiserver::Config::new(&format!("0.0.0.0:{}", hooks.port()))
        };
        api(&mut config);
        let authorizer: Arc<dyn Authorizer> = match authenticator {
            Some(_) => Arc::new(ClusterAuthorizer::new(self.store.clone())),
            None => Arc::new(AllowAll),
        };
        let authenticator = authenticator.clone().unwrap_or_else(|| Arc::new(AllowAll));
        let server = ApiServer::start(config, hooks.store(self.store.clone()), authenticator, authorizer).await;
        let server = server.expect("nothing else listens on the API server's host");
        let announce = async {
            if !is_minimal {
                server.bootstrapped().await;
            } else if !self.bootstrapped.initialized() {
                self.create_essential_objects().await;
            }
            // After a restart it is set already.
            let _ = self.bootstrapped.set(());
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = hooks.serve(server.core().clone()) => {}
            () = announce => {}
        }
    }

    /// Creates the built-in objects that components and pods need.
    async fn create_essential_objects(&self) {
        let namespaces = ["default", "kube-node-lease", "kube-public", "kube-system"]
            .map(|name| (Namespace::resource(), json!({"metadata": {"name": name}})));
        let classes = [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)]
            .map(|(name, value)| (PriorityClass::resource(), json!({"metadata": {"name": name}, "value": value})));
        let client = self.client("kube-apiserver");
        for (resource, object) in namespaces.into_iter().chain(classes) {
            let response = client.request(Method::POST, &resource.path("", ""), JSON, object.to_string().into()).await;
            response.and_then(|it| it.success()).expect("a new API server accepts the built-in objects");
        }
    }

    async fn run_controllers(self: Arc<Self>) {
        self.ready().await;
        let all = self.builder.controllers.clone();
        let config = DriverConfig { auditors: all.clone(), ..DriverConfig::new(lease(CONTROLLERS), CONTROLLERS) };
        *lock(&self.controllers) = config.view.clone();
        client::run_controllers(config, self.client(CONTROLLERS), all()).await;
    }

    async fn run_scheduler(self: Arc<Self>) {
        self.ready().await;
        let config = SchedulerConfig { lease: lease(SCHEDULER), ..SchedulerConfig::new(SCHEDULER, SCHEDULER) };
        *lock(&self.scheduler) = config.handle.clone();
        scheduler::run(config, self.client(SCHEDULER)).await;
    }
}

/// Returns a Lease that a new process takes at once.
fn lease(component: &str) -> LeaseConfig {
    let [retry_period, renew_deadline, duration] = [1, 18, 24].map(|renewals| renewals * RENEW_INTERVAL);
    let timing = client::leader::LeaseTiming { duration, renew_deadline, retry_period };
    LeaseConfig { sole: true, timing, ..LeaseConfig::new("kube-system", component, component) }
}
