//! An application in a scenario file. It runs on the cluster of a trial, and is measured and judged as in a drill.
//!
//! ```text
//! input::read_scenario ─▶ Input, in the record ─▶ Session ─ install, steps ─▶ API servers
//!                      store, containers, faults ─▶ view ─▶ Observer, conditions ─▶ verdict ─▶ ApplicationHistory
//!                                   clients ─▶ the simulated network ─▶ requests ──┘
//! ```

mod admission;
mod assumptions;
mod clients;
mod dead_ends;
mod recovery;
mod requests;
mod steps;
mod tally;
mod verdict;
mod view;

use crate::application::Manifest;
use crate::causes;
use crate::cluster::components::{Images, capacity};
use crate::cluster::{Admin, TICK, release, volumes, webhooks};
use crate::course::Defect;
use crate::input::{Input, Operation};
use crate::observer::Observer;
use crate::trials::RunError;
use crate::workload::Model;
use crate::workload::containers::Version;
use api::core::v1::{Node, PersistentVolumeClaim};
use api::storage::v1::{StorageClass, VolumeAttachment};
use api::{ObjectExt, is_node_ready};
use client::{Client, ClientConfig, Informers};
use record::{ApplicationHistory, Broken, Ns, STUCK_NS, TakenStep, TimedChange, Unproven};
use rt::lock;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep};
use serde_json::json;
use simulator::World;
use std::collections::{BTreeMap, BTreeSet};
use std::net::IpAddr;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use view::View;

pub use recovery::expect_only_recovery;

/// Maximum time for nodes to become ready. The users of a base let some join late.
const MAX_BOOT: Duration = Duration::from_secs(120);
/// Maximum time that steps may take after the fault phase, besides the pauses of drains.
const MAX_OVERTIME: Duration = Duration::from_secs(3_600);
/// Time between two attempts after the last step: less than a trial lasts once it has come to rest.
const ATTEMPT_INTERVAL: Duration = Duration::from_secs(10);
/// The time before the end in which the application counts as at rest.
const REST_MS: u64 = record::CONVERGE_NS / 1_000_000;

/// Prepares the application of a trial.
pub fn prepare(world: World, application: &record::Application, api: ClientConfig) -> Arc<dyn simulated::Application> {
    let input: Input = serde_json::from_str(&application.input).expect("the trial's `input` is as it was written");
    let model = Arc::new(Model::of_scenario(input.application, input.settings));
    let observer = Arc::new(Mutex::new(Observer::new(model.clone(), world.clone())));
    let state = State {
        applied: release::render(&model, Version::First).into_iter().map(|it| (it.path(), it)).collect(),
        ..State::default()
    };
    Arc::new(Session {
        view: Mutex::new(View::new(input.conditions)),
        admin: Admin { model, client: Client::new(api), observer },
        operations: input.operations,
        details: input.details,
        changes: application.changes.clone(),
        state: Mutex::new(state),
        hosts: OnceLock::new(),
        callers: Mutex::default(),
        world,
    })
}

struct Session {
    world: World,
    admin: Admin,
    operations: BTreeMap<u32, Operation>,
    details: BTreeMap<u32, String>,
    changes: Vec<TimedChange>,
    view: Mutex<View>,
    state: Mutex<State>,
    hosts: OnceLock<simulated::ClientHosts>,
    callers: Mutex<Vec<clients::Caller>>,
}

#[derive(Default)]
struct State {
    is_up: bool,
    /// The last applied form of each object, by path.
    applied: BTreeMap<String, Manifest>,
    /// The steps that have ended, with or without success, each with its planned time.
    done: BTreeSet<(u32, Ns)>,
    /// Each with its time in milliseconds.
    defects: Vec<(u64, Defect)>,
    broken: Vec<Broken>,
    has_faults: bool,
    has_lost_nodes: bool,
    /// The Services and Ingresses that no client may call, by name.
    unreachable: BTreeMap<String, Unproven>,
    /// For each workload whose next pod the API servers would refuse, the reason, by path.
    refused: BTreeMap<String, String>,
    /// The address of cluster DNS.
    dns: Option<IpAddr>,
    taken: Vec<TakenStep>,
    /// The end of the last step.
    healed_ms: u64,
    /// For each node that has been cut off from everything, the last time that it was.
    isolated_ns: BTreeMap<usize, Ns>,
    /// For each node that is not ready, the time since which that is so.
    unready_ns: BTreeMap<usize, Ns>,
    /// The nodes that have lost their power, and have not had rules since.
    booting: BTreeSet<usize>,
    /// For each Service, the last time at which the agent of an endpoint did not run.
    agent_stopped_ns: BTreeMap<usize, Ns>,
}

impl Session {
    async fn set_up(&self) -> Result<(), RunError> {
        let Admin { model, client, observer } = &self.admin;
        webhooks::start(&self.world, observer.clone());
        let began = Instant::now();
        for node in &model.application.nodes {
            while !lock(&self.view).caches.get::<Node>("", &node.name).is_some_and(|it| is_node_ready(it)) {
                if began.elapsed() > MAX_BOOT {
                    return Err(RunError::Simulation(format!("node {} never becomes ready", node.name)));
                }
                sleep(TICK).await;
            }
            self.admin.observer().note_progress();
            // An agent may not give its node every label.
            let mut patch = json!({"metadata": {"labels": node.labels}});
            if !node.taints.is_empty() {
                patch["spec"] = json!({"taints": node.taints});
            }
            self.admin.patch(&Node::resource().path("", &node.name), &patch).await?;
            self.admin.advertise(node).await?;
        }
        if model.application.all().any(|it| matches!(it.kind(), "StorageClass" | "PersistentVolume")) {
            let mut informers = Informers::new(client.clone());
            informers.follow::<StorageClass>();
            informers.follow::<PersistentVolumeClaim>();
            informers.follow::<VolumeAttachment>();
            drop(self.world.spawn("volumes", volumes::serve(model.clone(), client.clone(), informers.start())));
        }
        self.admin.install(Version::First, None).await
    }

    /// Keeps trying what no client or pod does by itself after the last step.
    async fn keep_trying(self: Arc<Self>) {
        loop {
            futures::future::join3(self.try_pods(), self.try_added_routes(), sleep(ATTEMPT_INTERVAL)).await;
        }
    }

    fn now_ms(&self) -> u64 {
        self.admin.observer().now_ms()
    }
}

impl simulated::Application for Session {
    fn equip(&self, node: u32, config: &mut roles::AgentConfig) {
        let Admin { model, observer, .. } = &self.admin;
        let node = &model.application.nodes[node as usize];
        lock(&self.state).dns = Some(config.runtime.services.dns().into());
        config.hollow_capacity = capacity(node);
        config.serves_ingresses = model.application.all().any(|it| it.kind() == "Ingress");
        config.runtime.upkeep.max_pods = config.hollow_capacity.pods;
        config.programs =
            Arc::new(Images { model: model.clone(), observer: observer.clone(), others: config.programs.clone() });
        volumes::register(config.drivers.get_or_insert_default(), &node.name);
    }

    fn stored(&self, changes: &[(&str, Option<&str>)]) {
        let changes = lock(&self.view).apply(changes, &mut self.admin.observer());
        for node in changes.iter().filter_map(client::Change::new::<Node>) {
            let Some(index) = self.admin.model.application.nodes.iter().position(|it| it.name == node.name()) else {
                continue;
            };
            let unready_ns = &mut lock(&self.state).unready_ns;
            let since_ns = unready_ns.remove(&index).unwrap_or(self.world.now_ns());
            unready_ns.extend((!is_node_ready(&node)).then_some((index, since_ns)));
        }
        crate::cluster::show(&self.world, &self.admin.observer, &changes);
    }

    fn container_stopped(&self, pod_uid: &str, container: &str) {
        self.admin.observer().change_containers(pod_uid, |it| it.container_stopped(pod_uid, Some(container)));
    }

    fn disrupted(&self, disruption: &simulated::Disruption) {
        let nodes = &self.admin.model.application.nodes;
        let down: BTreeSet<String> =
            disruption.off.union(&disruption.isolated).map(|it| nodes[*it as usize].name.clone()).collect();
        let mut observer = self.admin.observer();
        let mut state = lock(&self.state);
        state.has_faults = disruption.has_faults;
        state.isolated_ns.values_mut().for_each(|until_ns| *until_ns = self.world.now_ns().min(*until_ns));
        state.isolated_ns.extend(disruption.isolated.iter().map(|node| (*node as usize, Ns::MAX)));
        state.booting.extend(disruption.off.iter().map(|node| *node as usize));
        state.has_lost_nodes |= !down.is_empty();
        disruption.off.iter().for_each(|node| observer.containers_died(&nodes[*node as usize].name));
        observer.traffic.hung.clone_from(&disruption.hung);
        observer.set_down(down);
    }

    fn taints(&self) -> Vec<String> {
        let of_nodes = self.admin.model.application.nodes.iter().map(|node| json!(node.taints));
        let patches = self
            .operations
            .values()
            .filter_map(|it| if let Operation::Patch { patch, .. } = it { Some(patch) } else { None });
        let lists = Vec::from_iter(of_nodes.chain(patches.map(|patch| patch["spec"]["taints"].clone())));
        let keys = lists.iter().filter_map(|it| it.as_array()).flatten().filter_map(|taint| taint["key"].as_str());
        let keys: BTreeSet<&str> = keys.filter(|key| !key.starts_with("node.kubernetes.io/")).collect();
        keys.into_iter().map(str::to_owned).collect()
    }

    fn install(self: Arc<Self>, hosts: simulated::ClientHosts) -> BoxFuture<'static, bool> {
        self.hosts.get_or_init(|| hosts);
        Box::pin(async move {
            if let Err(error) = self.set_up().await {
                let broken = Broken {
                    expectation: "installation".to_owned(),
                    at_ns: self.world.now_ns(),
                    text: error.to_string(),
                };
                lock(&self.state).broken.push(broken);
                return false;
            }
            let is_up = self.admin.observer().incomplete().is_empty();
            if is_up {
                self.admin.await_availability().await;
                self.admit_callers().await;
            }
            is_up
        })
    }

    fn play(self: Arc<Self>, fault_phase: Duration) -> BoxFuture<'static, ()> {
        {
            let mut view = lock(&self.view);
            let mut observer = self.admin.observer();
            observer.begin();
            observer.patience = Duration::from_nanos(STUCK_NS);
            view.begin(&observer);
            let mut state = lock(&self.state);
            state.is_up = true;
            state.defects.extend(causes::broken_services(&observer).into_iter().map(|defect| (0, defect)));
        }
        for index in 0..lock(&self.callers).len() {
            drop(self.world.spawn("client", Arc::clone(&self).keep_calling(index)));
        }
        for change in self.changes.clone() {
            drop(self.world.spawn("step", Arc::clone(&self).take_step(change)));
        }
        Box::pin(async move {
            let began = Instant::now();
            while began.elapsed() < fault_phase {
                sleep(TICK).await;
                self.admin.observer().note_progress();
            }
            let pauses_ns: Ns = self.changes.iter().filter_map(|it| it.for_ns).sum();
            let pauses = Duration::from_nanos(pauses_ns) * self.admin.model.application.nodes.len() as u32;
            while lock(&self.state).done.len() < self.changes.len()
                && began.elapsed() < fault_phase + pauses + MAX_OVERTIME
            {
                sleep(TICK).await;
            }
            self.admin.observer().write_off_nodes();
            if !self.changes.is_empty() {
                drop(self.world.spawn("aftermath", Arc::clone(&self).keep_trying()));
            }
            let healed_ms = self.now_ms();
            lock(&self.state).healed_ms = healed_ms;
        })
    }

    fn is_at_rest(&self) -> bool {
        let (view, observer) = (lock(&self.view), self.admin.observer());
        let now_ms = observer.now_ms();
        let is_sound = || {
            observer.is_settled()
                && view.are_eventual_conditions_true()
                && verdict::unsteady(&self.admin.model, &observer.courses, now_ms).next().is_none()
                && lock(&self.callers).iter().all(|it| it.tally.failing_since(now_ms.saturating_sub(REST_MS)).is_none())
                && lock(&self.state).unreachable.is_empty()
                && dead_ends::find(&observer, &lock(&self.state), &view.caches).is_empty()
        };
        observer.is_stalled() || is_sound()
    }

    fn finish(&self) -> ApplicationHistory {
        verdict::history(self)
    }
}
