//! A single run: a cluster with one server, users who follow their script, and the operator behind its gate.

use crate::Subject;
use crate::compare::State;
use crate::gate::{Gate, Passed};
use crate::strikes::{Aims, Strike};
use crate::users::{Step, kinds_with};
use crate::wire;
use api::resource::Kinds;
use roles::{ControlConfig, Server, ServerConfig};
use serde::{Deserialize, Serialize};
use simulator::{Backend, Config, HostId, World};
use std::collections::BTreeMap;
use std::net::{IpAddr, Ipv4Addr};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::server::{MemberAddress, MemberConfig};
use tokio::sync::Notify;

/// Time after the users' last step by which the last strike is over.
const STRUCK: Duration = Duration::from_secs(30);
/// Time that an operator then has to come to rest.
const SETTLING: Duration = Duration::from_secs(60);
/// Time without a write after which an operator counts as at rest.
const REST: Duration = Duration::from_secs(20);
/// Time that a killed process stays down, as a container does before its restart.
const RESTART: Duration = Duration::from_secs(1);
/// Age at which history is compacted, so that watches that were away for long get an error.
const HISTORY: Duration = Duration::from_secs(60);

/// The result of a run.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct Ran {
    /// The cluster's final state.
    pub state: State,
    /// Numbers of writes and watch events that passed the gate.
    pub passed: Aims,
    /// The strikes that hit, in order.
    pub hit: Vec<Strike>,
    /// True if the operator has stopped writing by the end.
    pub rests: bool,
    /// Messages of the panics in the run.
    pub panics: Vec<String>,
    /// The gate's log, a line per thing that happened, each beginning with its time in milliseconds.
    pub log: Vec<String>,
}

/// Runs the simulation to its end, on a thread of its own.
///
/// # Errors
/// The simulation itself panicked.
pub fn run(subject: Subject, steps: Arc<[Step]>, strikes: &[Strike], seed: u64) -> Result<Ran, String> {
    let config = Config { seed, executor_seed: seed, backend: Backend::Turmoil, ..Config::default() };
    let strikes = strikes.to_vec();
    simulator::run(config, move |world| play(world, subject, steps, strikes)).map_err(|panicked| panicked.message)
}

struct Hosts {
    server: HostId,
    operator: HostId,
    users: HostId,
}

async fn play(world: World, subject: Subject, steps: Arc<[Step]>, strikes: Vec<Strike>) -> Ran {
    let host = |name: &str, last: u8| world.add_host(name, IpAddr::V4(Ipv4Addr::new(10, 0, 0, last)));
    let hosts = Hosts { server: host("s1", 1), operator: host("operator", 2), users: host("users", 3) };
    let gate = Gate::new(world.clone(), hosts.operator, &strikes);
    world.start(hosts.server, || Box::pin(serve()));
    let serves = Arc::new(Notify::new());
    world.spawn("supervisor", supervise(world.clone(), hosts.operator, subject, gate.clone(), serves.clone()));
    let found: Arc<Mutex<State>> = Arc::default();
    let users = {
        let (gate, found) = (gate.clone(), found.clone());
        move || -> crate::Work { Box::pin(use_it(gate.clone(), steps.clone(), serves.clone(), found.clone())) }
    };
    world.start(hosts.users, users);
    world.wait_exit(hosts.users).await;
    let ended_ns = world.now_ns();
    let passed = std::mem::take(&mut *gate.passed());
    let Passed { writes, changes, hit, last_write_ns, .. } = passed;
    let rest_ns = u64::try_from(REST.as_nanos()).unwrap_or(u64::MAX);
    let panicked = |panicked: &simulator::Panicked| format!("{} ({})", panicked.message, panicked.location);
    let state = std::mem::take(&mut *rt::lock(&found));
    Ran {
        state,
        passed: Aims { writes, changes },
        hit,
        rests: last_write_ns + rest_ns <= ended_ns,
        panics: world.panics().iter().map(panicked).collect(),
        log: gate.log(),
    }
}

/// Runs the server's process.
async fn serve() {
    let address = MemberAddress { name: "s1".to_owned(), peer: "s1:2380".to_owned(), client: "s1:2379".to_owned() };
    let store = MemberConfig::new(1, BTreeMap::from([(1, address)]), "/data");
    let mut control = ControlConfig::new("s1", "0.0.0.0:6443", vec![wire::SERVER.to_owned()]);
    control.api.history = Some(HISTORY);
    control.sole = true;
    let server = Server::start(ServerConfig { store, control: Some(control) }).await;
    let server = server.expect("a server starts on a disk that is new");
    server.stopped().await;
}

/// Starts the operator when the cluster is ready, and again each time that it ends.
async fn supervise(world: World, host: HostId, subject: Subject, gate: Gate, serves: Arc<Notify>) {
    serves.notified().await;
    let process = {
        let gate = gate.clone();
        move || -> crate::Work {
            let gate = gate.clone();
            Box::pin(async move {
                gate.note("the operator starts");
                (subject.run)(gate.client()).await;
                gate.note("the operator exited");
            })
        }
    };
    world.start(host, process);
    loop {
        world.wait_exit(host).await;
        world.sleep(RESTART).await;
        world.restart(host);
    }
}

/// Runs the users' process: performs each step at its time, and lists all objects at the end.
async fn use_it(gate: Gate, steps: Arc<[Step]>, serves: Arc<Notify>, found: Arc<Mutex<State>>) {
    while wire::ask("GET", "/readyz", "application/json", None).await.0 != 200 {
        rt::time::sleep(Duration::from_millis(100)).await;
    }
    gate.note("the cluster is ready");
    serves.notify_one();
    let begun = rt::time::Instant::now();
    for step in &*steps {
        rt::time::sleep_until(begun + step.at).await;
        let answered = step.perform().await;
        gate.note(&format!("users: {}: {answered}", step.what));
    }
    let last = steps.last().map_or(Duration::ZERO, |step| step.at);
    rt::time::sleep_until(begun + last + STRUCK + SETTLING).await;
    *rt::lock(&found) = final_state().await;
}

/// Reads the objects of all namespaced kinds and all custom kinds.
async fn final_state() -> State {
    let kinds = kinds_with(list("/apis/apiextensions.k8s.io/v1/customresourcedefinitions").await);
    let mut objects = Vec::new();
    for resource in kinds.stored() {
        if resource.namespaced || Kinds::built_in().find(&resource.group, &resource.kind).is_none() {
            let items = list(&resource.path("", "")).await;
            objects.extend(items.into_iter().map(|item| (&*resource.kind, item)));
        }
    }
    State::of(objects)
}

async fn list(path: &str) -> Vec<serde_json::Value> {
    let (_, mut list) = wire::ask("GET", path, "application/json", None).await;
    list["items"].as_array_mut().map(std::mem::take).unwrap_or_default()
}
