//! A control plane on a store in memory. Each component has a host of its own, so that it can be restarted alone.

use crate::nodes::API_PORT;
use apiserver::{ApiServer, Authenticator, ClusterAuthorizer, Core, MemoryStore, Store};
use client::audit::Overlooked;
use client::{Client, ClientConfig, DriverConfig, DriverHandle, LeaseConfig};
use rt::lock;
use rt::task::BoxFuture;
use scheduler::{SchedulerConfig, SchedulerHandle};
use simulator::{HostId, World};
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use tokio::sync::SetOnce;

/// Address of the API server.
pub const API_SERVER: &str = "10.0.0.1:6443";

/// Interval at which leaders renew their Leases. Nobody competes, and the usual 2 s would be most of the cost of a rest.
/// With more than 10 s, the node lifecycle controller takes the silence for a stalled watch, and notices lost nodes late.
const RENEW_EVERY: Duration = Duration::from_secs(10);

/// Interval between bookmarks: just short enough that clients do not give up a silent watch.
const BOOKMARK_EVERY: Duration = Duration::from_secs(25);

/// An API server, the controllers and the scheduler.
pub struct ControlPlane {
    /// The store, which outlives all processes and keeps its whole history.
    pub store: Arc<MemoryStore>,
    /// The hosts of the API server, the controllers and the scheduler, at 10.0.0.1 to 10.0.0.3.
    pub hosts: [HostId; 3],
    authenticator: Arc<dyn Authenticator>,
    seams: Arc<dyn Seams>,
    bootstrapped: SetOnce<()>,
    controllers: Mutex<Arc<DriverHandle>>,
    scheduler: Mutex<Arc<SchedulerHandle>>,
}

/// The places at which a run can intercept the API server's traffic. Each start of the server calls them.
pub trait Seams: Send + Sync + 'static {
    /// Returns the store as the API server sees it.
    fn store(&self, store: Arc<dyn Store>) -> Arc<dyn Store> {
        store
    }

    /// Returns the port of the API server's own listener. Clients always connect to [`API_SERVER`].
    fn port(&self) -> u16 {
        API_PORT
    }

    /// Runs in the API server's process, which ends when this does.
    fn serve(&self, _core: Arc<Core>) -> BoxFuture<'static, ()> {
        Box::pin(std::future::pending())
    }
}

/// Seams that intercept nothing.
#[derive(Clone, Copy, Debug)]
pub struct Undisturbed;

impl Seams for Undisturbed {}

impl ControlPlane {
    /// Adds the hosts to `world` and starts their processes.
    pub fn start(world: &World, authenticator: Arc<dyn Authenticator>, seams: Arc<dyn Seams>) -> Arc<Self> {
        let hosts = [("apiserver", 1), ("controllers", 2), ("scheduler", 3)]
            .map(|(name, last)| world.add_host(name, IpAddr::from([10, 0, 0, last])));
        let plane = Arc::new(Self {
            store: Arc::default(),
            hosts,
            authenticator,
            seams,
            bootstrapped: SetOnce::new(),
            controllers: Mutex::default(),
            scheduler: Mutex::default(),
        });
        let [api_server, controllers, scheduler] = [(); 3].map(|()| Arc::clone(&plane));
        world.start(hosts[0], move || Box::pin(Arc::clone(&api_server).run_api_server()));
        world.start(hosts[1], move || Box::pin(Arc::clone(&controllers).run_controllers()));
        world.start(hosts[2], move || Box::pin(Arc::clone(&scheduler).run_scheduler()));
        plane
    }

    /// Waits until the API server has created the objects that every cluster has.
    pub async fn ready(&self) {
        self.bootstrapped.wait().await;
    }

    /// Returns the work that the controllers and the scheduler have overlooked.
    pub(super) fn audit(&self, world: &World) -> Vec<Overlooked> {
        let controllers = world.look_as(self.hosts[1], || lock(&self.controllers).audit());
        let scheduler = world.look_as(self.hosts[2], || lock(&self.scheduler).audit());
        [controllers, scheduler].into_iter().flat_map(|found| found.flatten().unwrap_or_default()).collect()
    }

    async fn run_api_server(self: Arc<Self>) {
        let config = apiserver::Config {
            history: None,
            bookmark_interval: BOOKMARK_EVERY,
            ..apiserver::Config::new(&format!("0.0.0.0:{}", self.seams.port()))
        };
        let authorizer = Arc::new(ClusterAuthorizer::new(self.store.clone()));
        let store = self.seams.store(self.store.clone());
        let server = ApiServer::start(config, store, self.authenticator.clone(), authorizer).await;
        let server = server.expect("nothing else listens on the API server's host");
        let announce = async {
            server.bootstrapped().await;
            // After a restart it is set already.
            let _ = self.bootstrapped.set(());
            std::future::pending().await
        };
        tokio::select! {
            biased;
            () = self.seams.serve(server.core().clone()) => {}
            () = announce => {}
        }
    }

    async fn run_controllers(self: Arc<Self>) {
        const NAME: &str = "kube-controller-manager";
        self.ready().await;
        let settings = controllers::Config::default();
        settings.root_ca.set(crate::suite::AUTHORITY.to_owned());
        let all = Arc::new(move || controllers::all(&settings));
        let config = DriverConfig { auditors: all.clone(), ..DriverConfig::new(lease(NAME), NAME) };
        *lock(&self.controllers) = config.view.clone();
        client::run_controllers(config, client_of(NAME), all()).await;
    }

    async fn run_scheduler(self: Arc<Self>) {
        const NAME: &str = "kube-scheduler";
        self.ready().await;
        let config = SchedulerConfig { lease: lease(NAME), ..SchedulerConfig::new(NAME, NAME) };
        *lock(&self.scheduler) = config.handle.clone();
        scheduler::run(config, client_of(NAME)).await;
    }
}

/// Returns a client that identifies itself by this name.
pub(super) fn client_of(component: &str) -> Client {
    Client::new(ClientConfig::new(vec![API_SERVER.to_owned()], component))
}

/// Returns a Lease that a new process takes at once.
fn lease(component: &str) -> LeaseConfig {
    let [retry_period, renew_deadline, duration] = [1, 18, 24].map(|renewals| renewals * RENEW_EVERY);
    let timing = client::leader::LeaseTiming { duration, renew_deadline, retry_period };
    LeaseConfig { sole: true, timing, ..LeaseConfig::new("kube-system", component, component) }
}
