//! The programs of the simulated hosts.

use super::containers::{Version, parse_image};
use super::volumes;
use crate::application::Machine;
use crate::observer::Observer;
use crate::workload::Model;
use api::core::v1::Namespace;
use api::scheduling::v1::PriorityClass;
use api::{ObjectExt, Quantity};
use apiserver::{AllowAll, ApiServer, MemoryStore};
use client::{Client, ClientConfig, DriverConfig, LeaseConfig};
use hollow::{ContainerSpec, Hollow, HollowConfig, HollowFaults, Program, Programs};
use kubelet::{Agent, AgentConfig, Capacity};
use rt::lock;
use scheduler::SchedulerConfig;
use serde_json::{Value, json};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::sync::{Arc, Mutex};
use std::time::Duration;

pub(super) const API_SERVER: SocketAddr = SocketAddr::new(IpAddr::V4(Ipv4Addr::new(10, 0, 0, 1)), 6443);
/// Just short enough that clients do not give up a silent watch.
const BOOKMARKS: Duration = Duration::from_secs(25);
/// Prefixes of names. The observer selects the pods of Services itself, since it knows which of them really serve.
const UNUSED_CONTROLLERS: [&str; 12] = [
    "bootstrap",
    "certificate",
    "clusterrole",
    "cronjob",
    "endpoint",
    "horizontal",
    "ingress",
    "job",
    "namespace",
    "root-ca",
    "service-lb",
    "serviceaccount-token",
];
const DATA_DIR: &str = "/data";

pub(super) fn client(component: &str) -> Client {
    Client::new(ClientConfig::new(vec![API_SERVER.to_string()], component)).without_normal_events()
}

/// Runs the API server and the controllers. The store outlives them.
pub(super) async fn control_plane(store: Arc<MemoryStore>, model: Arc<Model>) {
    let config = apiserver::Config {
        // The default roles would be most of the cost of a small run.
        bootstrap: false,
        bookmark_interval: BOOKMARKS,
        ..apiserver::Config::new(&API_SERVER.to_string())
    };
    let api = ApiServer::start(config, store, Arc::new(AllowAll), Arc::new(AllowAll)).await;
    let _api = api.expect("the port of a new host is free");
    // The Lease needs its namespace.
    rt::time::sleep(super::TICK * 2).await;
    let config = controllers::Config {
        // Room for 8,192 nodes with a thousand pods each.
        cluster_cidr: "10.128.0.0/9".to_owned(),
        node_cidr_mask_size: 22,
        ..controllers::Config::default()
    };
    let mut controllers = controllers::all(&config);
    controllers.retain(|it| matters(it.name(), &model));
    let name = "kube-controller-manager";
    client::run_controllers(DriverConfig::new(lease(name), name), client(name), controllers).await;
}

/// Returns whether a controller can affect the application's pods. The others cost many writes, or watch every kind.
fn matters(controller: &str, model: &Model) -> bool {
    let mut volumes = model.workloads.iter().flat_map(|it| it.pod.volumes.iter().flatten());
    match controller {
        "resourcequota-controller" => model.application.objects.iter().any(|it| it.kind() == "ResourceQuota"),
        "garbage-collector-controller" => volumes.any(|it| it.ephemeral.is_some()),
        _ => !UNUSED_CONTROLLERS.iter().any(|prefix| controller.starts_with(prefix)),
    }
}

/// Returns the built-in objects that components and pods need, each with the path at which it is created.
pub(super) fn built_in_objects() -> impl Iterator<Item = (String, Value)> {
    let namespaces = ["default", "kube-node-lease", "kube-public", "kube-system"]
        .map(|name| (Namespace::resource().path("", ""), json!({"metadata": {"name": name}})));
    let classes =
        [("system-cluster-critical", 2_000_000_000), ("system-node-critical", 2_000_001_000)].map(|(name, value)| {
            (PriorityClass::resource().path("", ""), json!({"metadata": {"name": name}, "value": value}))
        });
    namespaces.into_iter().chain(classes)
}

pub(super) async fn scheduler() {
    let name = "kube-scheduler";
    scheduler::run(SchedulerConfig { lease: lease(name), ..SchedulerConfig::new(name, name) }, client(name)).await;
}

/// Returns the Lease of a component without rivals. Renewals at the usual rate would be most writes of a run.
fn lease(name: &str) -> LeaseConfig {
    let [retry_period, renew_deadline, duration] = [60, 300, 450].map(Duration::from_secs);
    let timing = client::leader::LeaseTiming { duration, renew_deadline, retry_period };
    LeaseConfig { sole: true, timing, ..LeaseConfig::new("kube-system", name, name) }
}

pub(super) async fn agent(node: Machine, ip: IpAddr, observer: Arc<Mutex<Observer>>) {
    let mut config = AgentConfig::new(&node.name, ip, DATA_DIR);
    let amount = |name: &str| node.allocatable.get(name).and_then(|text| Quantity::parse(text).ok());
    let default = config.capacity;
    config.capacity = Capacity {
        cpu_milli: amount("cpu").map_or(default.cpu_milli, |it| it.milli_value()),
        memory_bytes: amount("memory").map_or(default.memory_bytes, |it| it.value()),
        storage_bytes: amount("ephemeral-storage").map_or(default.storage_bytes, |it| it.value()),
        pods: amount("pods").map_or(default.pods, |it| it.value()),
    };
    config.drivers = Some(volumes::drivers(&node.name));
    (config.registration.labels, config.registration.taints) = (node.labels, node.taints);
    let hollow = HollowConfig::new(&node.name, ip, DATA_DIR);
    let runtime = Hollow::open(hollow, Arc::new(Images(observer)), HollowFaults::new()).await;
    let runtime = Arc::new(runtime.expect("disks have no faults in drills"));
    let _agent = Agent::start(None, config, client("kubelet"), runtime).await.expect("disks have no faults in drills");
    std::future::pending().await
}

/// The behaviour of containers. It tells the observer when a pod can really serve, which the API does not show.
struct Images(Arc<Mutex<Observer>>);

impl Programs for Images {
    fn program(&self, container: &ContainerSpec) -> Program {
        let Some((workload, version)) = parse_image(&container.image).filter(|_| !container.is_initial) else {
            return Program::job(Duration::ZERO, 0);
        };
        let timing = lock(&self.0).model.workloads[workload].timing;
        let [starts_after, drain] =
            [timing.start_seconds, timing.shutdown_seconds].map(|it| Duration::from_secs(it.into()));
        let never_ready = version == Version::Broken;
        let (observer, uid) = (self.0.clone(), container.pod_uid.clone());
        let start = lock(&observer).container_started(&uid);
        if !never_ready {
            // The task dies with its node.
            drop(rt::task::spawn("container-start", async move {
                rt::time::sleep(starts_after).await;
                lock(&observer).container_serves(&uid, start);
            }));
        }
        Program { serves: false, starts_after, drain, never_ready, ..Program::server("") }
    }

    fn exists(&self, _: &str) -> bool {
        true
    }
}
