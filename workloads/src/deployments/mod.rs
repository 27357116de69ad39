//! Workload `deployments`: users who keep changing Deployments, and clients that keep calling their Services.
//!
//! ```text
//! run_host --+-- users: Planner -> ApiWrite -> API -> Recorder           until the faults end; then they clean up
//!            +-- operator of the network: labels, types of Services, NetworkPolicies    the same
//!            +-- habits of this trial: people who drain nodes, use names again, fill namespaces, ...    the same
//!            |   or a script instead of all these
//!            +-- callers: names and cluster IPs -> HTTP -> Recorder   until shortly before the end
//!            +-- visitors: addresses of pods -> HTTP -> Recorder      the same
//! ```
//!
//! An app is a Deployment with its Service and maybe a disruption budget. Each app belongs to one user, so the user's
//! last requests define its desired state. Operators handle all pods and nodes.
//!
//! Users leave every third app alone, because slow reactions, such as eviction from a lost node, show only on objects
//! that nobody changes meanwhile.

mod access;
mod ask;
mod budgets;
mod call;
mod crowd;
mod extensions;
mod fleet;
mod guests;
mod keeper;
mod maintenance;
mod meddling;
mod namesakes;
mod network;
mod owners;
mod patience;
mod plan;
mod reservation;
mod robots;
mod rush;
mod script;
mod services;
mod shape;
mod steady_deployment;
mod tenancy;
mod user;
mod visit;

pub use access::{ADMINISTRATOR, TENANTS};
pub use ask::MISSING_IMAGE;
pub use fleet::{DISK_DRIVER, QUEUE_LENGTH};
pub use keeper::RestartAgent;
pub use plan::{app_name, namespace_of};

use crate::habits::Habits;
use crate::recorder::{Ns, Recorder};
use client::{Client, ClientConfig};
use record::{Cluster, Config, EffectiveWrite, Habit};
use rt::task::{BoxFuture, JoinHandle};
use std::sync::Arc;
use std::time::Duration;

/// Users on each client host. With two, one that waits for a response does not hold up the other.
pub const USERS_PER_HOST: u32 = 2;

/// How many times slower everybody is in an idle cluster.
const IDLE_TIMES: u64 = 8;

/// Time before the trial's end at which callers stop.
const QUIET_NS: Ns = 3_000_000_000;

/// Time limit of a user's request: a little longer than an election takes.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(5);

/// The setup of the workload.
#[derive(Clone)]
pub struct Setting {
    pub recorder: Recorder,
    /// Client configuration for the API servers.
    pub api: ClientConfig,
    pub config: Config,
    pub cluster: Cluster,
    /// Names of the nodes, in order.
    pub nodes: Vec<String>,
    /// Domain of the cluster's DNS names.
    pub domain: String,
    pub seed: u64,
    /// The users' actions, if they are prescribed. Otherwise users choose them.
    pub script: Option<Arc<[EffectiveWrite]>>,
    /// Restarts agents of nodes. Without it, no user removes a node.
    pub restart_agent: Option<Arc<RestartAgent>>,
    /// True if the cluster has the driver [`DISK_DRIVER`].
    pub has_disks: bool,
}

impl Setting {
    /// Returns whether the clients of this trial have a habit.
    fn has(&self, habit: Habit) -> bool {
        Habits::of(&self.config, self.seed).has(habit)
    }

    /// Returns the number of users on all hosts.
    pub fn users(&self) -> u32 {
        (self.config.client_hosts * USERS_PER_HOST).max(1)
    }

    /// Returns the time until an operator's next action: longer in an idle cluster.
    fn pause_ms(&self, ms: u64) -> u64 {
        if self.has(Habit::IdleCluster) { IDLE_TIMES * ms } else { ms }
    }

    fn client(&self, host: u32) -> Client {
        let mut config = ClientConfig { request_timeout: REQUEST_TIMEOUT, ..self.api.clone() };
        let endpoints = config.endpoints.len().max(1);
        config.endpoints.rotate_left(host as usize % endpoints);
        // A person who gets no response looks first, and does not blindly send the same request again.
        Client::new(config).with_limits(REQUEST_TIMEOUT, 2)
    }
}

/// Starts the users of a client host, and on the first host also the operators.
fn choosers(setting: &Setting, host: u32) -> Vec<JoinHandle<()>> {
    if setting.has(Habit::Cloud) {
        // The usual users and operators expect a fixed set of nodes.
        return if host == 0 { people_with_habits(setting) } else { Vec::new() };
    }
    let here = (0..setting.users()).filter(|user| user % setting.config.client_hosts.max(1) == host);
    let mut tasks: Vec<_> =
        here.map(|user| rt::task::spawn("user", user::user(setting.clone(), user, setting.client(host)))).collect();
    if host == 0 {
        tasks.push(rt::task::spawn("operator", network::operator(setting.clone(), setting.client(host))));
        tasks.extend(people_with_habits(setting));
    }
    if setting.has(Habit::ChangingRights) {
        if host == 0 {
            tasks.push(rt::task::spawn("administrator", guests::administrator(setting.clone(), setting.client(host))));
        }
        tasks.push(rt::task::spawn("guests", guests::guests(setting.clone(), host)));
        tasks.push(rt::task::spawn("robot", robots::robot(setting.clone(), host, setting.client(host))));
    }
    if setting.has(Habit::Quotas) {
        if host == 0 {
            tasks.push(rt::task::spawn("administrator", rush::administrator(setting.clone(), setting.client(host))));
        }
        tasks.push(rt::task::spawn("rush", rush::rush(setting.clone(), host, setting.client(host))));
    }
    tasks
}

/// Somebody who has a habit.
type Person = fn(Setting, Client) -> BoxFuture<'static, ()>;

/// Starts those who do what is a habit of this trial.
fn people_with_habits(setting: &Setting) -> Vec<JoinHandle<()>> {
    let mut tasks = Vec::new();
    let people: [(Habit, &'static str, Person); 16] = [
        (Habit::Maintenance, "operator", |setting, api| Box::pin(maintenance::node_operator(setting, api))),
        (Habit::Maintenance, "operator", |setting, api| Box::pin(maintenance::pod_operator(setting, api))),
        (Habit::Meddling, "meddler", |setting, api| Box::pin(meddling::meddle(setting, api))),
        (Habit::Patience, "patient", |setting, api| Box::pin(patience::large_pods(setting, api))),
        (Habit::ReusedNames, "namesakes", |setting, api| Box::pin(namesakes::namesakes(setting, api))),
        (Habit::ChangingNodes, "keeper", |setting, api| Box::pin(keeper::keeper(setting, api))),
        (Habit::ChangingNodes, "keeper", |setting, api| Box::pin(keeper::unlabel_under_pod(setting, api))),
        (Habit::ReservedNode, "reservation", |setting, api| Box::pin(reservation::reserve(setting, api))),
        (Habit::EditedBudgets, "budgets", |setting, api| Box::pin(budgets::editor(setting, api))),
        (Habit::Evictions, "evictor", |setting, api| Box::pin(budgets::evictor(setting, api))),
        (Habit::OwnedObjects, "owners", |setting, api| Box::pin(owners::operator(setting, api))),
        (Habit::CrowdedNodes, "crowd", |setting, api| Box::pin(crowd::crowd(setting, api))),
        (Habit::ChangingServices, "services", |setting, api| Box::pin(services::change(setting, api))),
        (Habit::ChangingServices, "services", |setting, api| Box::pin(services::compete_for_port(setting, api))),
        (Habit::ChangingServices, "services", |setting, api| Box::pin(services::migrate(setting, api))),
        (Habit::SteadyDeployment, "steady", |setting, api| Box::pin(steady_deployment::create(setting, api))),
    ];
    for (_, name, person) in people.into_iter().filter(|(habit, ..)| setting.has(*habit)) {
        tasks.push(rt::task::spawn(name, person(setting.clone(), setting.client(0))));
    }
    if setting.has(Habit::FullNamespaces) {
        for number in 0..tenancy::TENANTS {
            tasks.push(rt::task::spawn("tenant", tenancy::tenant(setting.clone(), setting.client(0), number)));
        }
    }
    tasks.extend(fleet::owners(setting));
    tasks.extend(extensions::start(setting));
    tasks
}

/// Runs the workload of client host `host` to its end. Dropping the future stops everything that it started.
pub fn run_host(setting: Setting, host: u32) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        access::grant(&setting).await;
        let mut tasks: Vec<JoinHandle<()>> = Vec::new();
        match setting.script.clone() {
            Some(script) if host == 0 => {
                let (setting, api) = (setting.clone(), setting.client(host));
                tasks
                    .push(rt::task::spawn("script", async move { script::perform_all(&setting, &api, &script).await }));
            }
            Some(_) => {}
            None => tasks.extend(choosers(&setting, host)),
        }
        if setting.cluster.calls_per_s > 0 {
            tasks.push(rt::task::spawn("callers", call::callers(setting.clone(), host, setting.client(host))));
            tasks.push(rt::task::spawn("visitor", visit::visitor(setting.clone(), host, setting.client(host))));
        }
        let tasks: Vec<_> = tasks.into_iter().map(JoinHandle::abort_on_drop).collect();
        for task in tasks {
            // The trial records panics.
            let _ = task.await;
        }
    })
}
