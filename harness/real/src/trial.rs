//! A trial of an orchestrator of real processes: servers and agents on this machine, with TLS as in production.
//!
//! ```text
//! Order ──▶ run ─┬─ Field: processes, faults      ──▶ happenings ── story ──▶ sights, leaders, marks ─┐
//!                ├─ Sampler: servers' histories   ──▶ observations                                   ├─▶ Record
//!                └─ workloads::cluster: users ──▶ writes                                         ─┘
//! ```
//!
//! The record contains what really happened: objects as the stores have them, revision by revision, and leaders and
//! effects as the processes logged them. Hollow containers exist only in the agents' memory, so their events come from
//! the agents' logs, too. Those of real containers come from each node's containerd: see [`crate::witness`].
//! [`NOT_JUDGED`] lists the guarantees that such a record cannot be checked for.
//!
//! These trials have no power loss, so unsynced data is never lost, and they move no clock. A busy machine delays
//! actions and observations, so checkers widen short bounds by the longest delay of the trial's own samples
//! (`Record::slack_ns`).

use crate::containerd::{self, Containerd};
use crate::field::{Field, Observed};
use crate::images;
use crate::look::{Sampler, Samples, Server};
use crate::network::Network;
use crate::place::Place;
use crate::process::{Error, Program, name};
use crate::runtime::Runtime;
use crate::schedule;
use crate::storm::Storm;
use crate::story::{self, RecordParts};
use api::core::v1::Node;
use client::{Client, ClientConfig, ListOptions};
use faults::aim::{Host, Topology};
use faults::{Hosts, Ns, Schedule, Swarm};
use record::{Cluster, ClusterHistory, Config, EndState, FORMAT, Guarantee, Panic, Record, Strike};
use rt::task::AbortOnDrop;
use serde::{Deserialize, Serialize};
use std::path::PathBuf;
use std::time::Duration;
use workloads::{RecordedHistory, Recorder, cluster};

/// The description of a trial for the program that runs it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Order {
    /// Path of the `seaworthy` binary.
    pub program: PathBuf,
    /// See [`Program::before`].
    pub before: Vec<String>,
    /// Folder for data, logs and the record. It is created, and must be new or empty.
    pub folder: PathBuf,
    pub runtime: Runtime,
    /// Number of the network in which the processes can be partitioned; `None` for loopback.
    #[serde(default)]
    pub network: Option<u32>,
    /// Seed of the workload and the schedule.
    pub seed: u64,
    pub config: Config,
    pub schedule: Schedule,
}

/// Name of the record in the order's folder.
pub const RECORD_FILE: &str = "record.json";

const SERVERS: u32 = 3;

const SECOND: Ns = 1_000_000_000;

/// Quiet time after the faults: longer than convergence may take, with time to observe it.
const CALM_NS: Ns = 110 * SECOND;

/// Least tolerance for delays of observations and actions. On a machine that compiles at the same time, a process may wait
/// for tenths of a second.
pub const SLACK_NS: Ns = SECOND;

/// Largest tolerance, however late changes were seen: with more, checkers would excuse real failures.
const MOST_SLACK_NS: Ns = 10 * SECOND;

/// The guarantees that cannot be checked here, with the reasons.
pub const NOT_JUDGED: [(&[Guarantee], &str); 4] = [
    (
        &[Guarantee::C1, Guarantee::C2, Guarantee::C6, Guarantee::C7, Guarantee::C9, Guarantee::C10, Guarantee::C12],
        "the stores of servers have no clients of their own; `cargo trial real --kills` judges them",
    ),
    (&[Guarantee::C40], "the requests that servers answer are not counted"),
    (&[Guarantee::C66], "a production server makes no audits"),
    (&[Guarantee::C68, Guarantee::C69], "the starts and ends of containers are not observed exactly enough"),
];

/// Returns the configuration of a trial with this many minutes of faults.
pub fn config(minutes: u32, runtime: Runtime) -> Config {
    Config {
        scenario: "real orchestrator".to_owned(),
        members: SERVERS,
        one_more_permille: 0,
        freeze_minority_permille: 0,
        client_hosts: 1,
        faults_ns: Ns::from(minutes) * 60 * SECOND,
        calm_ns: CALM_NS,
        rate: 0,
        keys: 0,
        faults: true,
        cluster: Some(runtime.cluster()),
        backend: <_>::default(),
        rules: None,
        tests: None,
        habits: None,
        themed: false,
    }
}

/// Draws the faults of a trial: of each kind, up to one attack per minute. With a `network`, they include partitions.
pub fn faults(config: &Config, runtime: Runtime, network: bool, seed: u64) -> Schedule {
    let minutes = u32::try_from(config.faults_ns / (60 * SECOND)).unwrap_or(u32::MAX);
    let swarm = Swarm {
        kinds: runtime.kinds(network),
        quiet_permille: 0,
        on_permille: 1000,
        most: minutes.max(FEWEST_ATTACKS),
        ..Swarm::default()
    };
    let Cluster { nodes, zones, .. } = runtime.cluster();
    let hosts = Hosts { members: config.members, client_hosts: 0, nodes, zones };
    let mut schedule = faults::draw(&swarm, seed, hosts, config.faults_ns);
    if runtime == Runtime::Containerd {
        schedule::kill_agents_alone(&mut schedule, nodes, config.faults_ns);
    }
    schedule
}

/// Number of attacks that each kind may have even in the shortest trial.
const FEWEST_ATTACKS: u32 = 2;

/// Time limit for the cluster to become ready. A start takes a second or two and an election two more, and two builds
/// may be running at the same time.
const READY_WITHIN: Duration = Duration::from_secs(120);

/// Interval between checks of the processes and their logs. A fault that waits for a mark may be late by this much.
const LOOK_EVERY: Duration = Duration::from_millis(10);

/// Interval between checks while the cluster starts.
const WAIT_EVERY: Duration = Duration::from_millis(100);

/// A member is busy if it applied something within this time before it was struck.
const BUSY_NS: Ns = SECOND;

/// The number of versions of an app that have images: [`FEWEST_VERSIONS`], and one more per [`WRITES_PER_VERSION`]
/// writes of users. At most a third of the writes concerns the same app and asks for a new version.
const FEWEST_VERSIONS: u32 = 20;
const WRITES_PER_VERSION: u64 = 3;

/// Runs a trial. The record has no verdicts and names no build.
///
/// # Errors
/// Fails on a problem of the machine, or if the cluster does not become ready. In either case no process is left.
pub fn run(order: &Order) -> Result<Record, Error> {
    rt::task::block_on(run_cluster(order))
}

async fn run_cluster(order: &Order) -> Result<Record, Error> {
    order.runtime.check()?;
    let done = trial(order).await;
    let ended = end_containers(order);
    let record = done?;
    ended?;
    Ok(record)
}

/// Ends the containers that real nodes leave running when their agents end. Can be called repeatedly, and does nothing
/// for hollow nodes.
///
/// # Errors
/// Fails if something is still running.
pub fn end_containers(order: &Order) -> Result<(), Error> {
    let nodes = match order.runtime {
        Runtime::Hollow => 0,
        Runtime::Containerd => order.config.cluster.as_ref().map_or(0, |cluster| cluster.nodes),
    };
    let folder = std::path::absolute(&order.folder).map_err(Error::machine("the working folder is gone"))?;
    let agent = |node| (name("n", node), folder.join(name("n", node)));
    containerd::end_all(&order.program, &(0..nodes).map(agent).collect::<Vec<_>>())
}

/// Removes the network of a trial whose process was killed.
pub fn remove_network(order: &Order) {
    let cluster = order.config.cluster.clone().unwrap_or_else(|| order.runtime.cluster());
    drop(order.network.map(|number| Network::left_behind(number, hosts(&order.config, &cluster))));
}

fn hosts(config: &Config, cluster: &Cluster) -> Vec<Host> {
    (0..config.members).map(Host::Member).chain((0..cluster.nodes).map(Host::Node)).collect()
}

/// Returns the highest version of an app that needs an image.
fn versions(config: &Config, cluster: &Cluster) -> u32 {
    let writes = config.faults_ns / SECOND * u64::from(cluster.writes_per_ks) / 1000;
    FEWEST_VERSIONS.saturating_add(u32::try_from(writes / WRITES_PER_VERSION).unwrap_or(u32::MAX))
}

async fn trial(order: &Order) -> Result<Record, Error> {
    let program =
        Program { path: order.program.clone(), before: order.before.iter().map(std::ffi::OsString::from).collect() };
    let cluster = order.config.cluster.clone().unwrap_or_else(|| order.runtime.cluster());
    let network = order.network.map(|number| Network::new(number, hosts(&order.config, &cluster))).transpose()?;
    let place = Place::new(&order.folder, order.config.members, order.runtime, network.as_ref())?;
    if order.runtime == Runtime::Containerd {
        images::make(&place.images(), versions(&order.config, &cluster))?;
    }
    let on = |host| {
        let mut program = program.clone();
        program.before.extend(network.iter().flat_map(|network| network.enter(host)));
        program
    };
    let servers = (0..order.config.members).map(Host::Member);
    let servers = servers.zip(0..).map(|(host, member)| (host, place.server(&on(host), member)));
    let agents = (0..cluster.nodes).map(Host::Node).zip(0..).map(|(host, node)| {
        let ip = network.as_ref().map(|network| network.address(host));
        (host, place.agent(&on(host), node, ip))
    });
    let processes: Vec<_> = servers.chain(agents).collect();
    let begun = rt::time::Instant::now();
    let mut field = Field::new(processes, network);
    let admin = begin(&mut field, &place, order, cluster.nodes).await?;
    eprintln!(
        "{} servers and {} agents are ready after {} s; faults strike for {} s, and {} s are left in peace",
        order.config.members,
        cluster.nodes,
        begun.elapsed().as_secs(),
        order.config.faults_ns / SECOND,
        order.config.calm_ns / SECOND
    );
    // Everything before has the time 0.
    let clock = field.begin();
    if order.runtime == Runtime::Containerd {
        for node in 0..cluster.nodes {
            let own = name("n", node);
            field.watch(node, Containerd::new(&place.data_dir(&own), &own));
        }
    }

    let sampler = Sampler::new(clock);
    let watched: Vec<Server> = (0..order.config.members).map(|member| Server::new(&admin, member)).collect();
    let looking = follow(&sampler, &watched);
    let recorder = Recorder::new(move || clock.now_ns(), |_| {});
    let users = users(order, &cluster, &recorder, admin);

    let topology = Topology { members: order.config.members, client_hosts: 0, nodes: cluster.nodes };
    let mut storm = Storm::new(&order.schedule, topology, order.config.faults_ns, order.network.is_some());
    while clock.now_ns() < order.config.faults_ns + order.config.calm_ns {
        field.advance(&mut storm, |member| sampler.at_work(member, BUSY_NS))?;
        rt::time::sleep(LOOK_EVERY).await;
    }
    drop(users);
    drop(looking);
    let (end, silent) = last_look(&sampler, &watched).await;
    let ended_ns = clock.now_ns();
    let mut heard = field.stop()?;
    if let Some((took_ns, name)) = &heard.slowest_stop {
        eprintln!("the slowest to end when asked to was {name}: {:.1} s", *took_ns as f64 / SECOND as f64);
    }
    let mute =
        |host| Panic { at_ns: ended_ns, host, message: "it answers nothing, though it was left in peace".into() };
    heard.panics.extend(silent.into_iter().map(mute));
    let struck = Struck { strikes: storm.into_strikes(), ended_ns, end };
    Ok(record(order, struck, heard, sampler.take(), recorder.finish()))
}

/// Returns the final state of the servers, and the names of those that do not answer.
async fn last_look(sampler: &Sampler, servers: &[Server]) -> (EndState, Vec<String>) {
    let (mut end, mut silent) = (EndState::default(), Vec::new());
    for server in servers {
        sampler.look_at_queues(server).await;
        end.caches.extend(server.caches().await.unwrap_or_default());
    }
    // After the caches, so that the history includes everything that they contain.
    for server in servers {
        if !sampler.look(server).await {
            silent.push(name("s", server.member));
        }
    }
    (end, silent)
}

/// The faults that struck, the end of the trial, and the final state.
struct Struck {
    strikes: Vec<Strike>,
    ended_ns: Ns,
    end: EndState,
}

/// Builds the record from everything that was observed until the end of the trial.
fn record(order: &Order, struck: Struck, heard: Observed, seen: Samples, asked: RecordedHistory) -> Record {
    let Struck { strikes, ended_ns, mut end } = struck;
    let RecordParts { mut observations, mut sights, marks } = story::tell(heard.happenings);
    observations.extend(seen.observations);
    observations.retain(|observation| observation.at_ns() <= ended_ns);
    observations.sort_by_key(record::Observation::at_ns);
    sights.retain(|sight| sight.at_ns() <= ended_ns);
    end.queues = seen.queues;
    Record {
        format: FORMAT,
        build: String::new(),
        config: order.config.clone(),
        seed: order.seed,
        executor_seed: 0,
        schedule: order.schedule.clone(),
        strikes,
        operations: asked.operations,
        watches: asked.watches,
        observations,
        cluster: ClusterHistory {
            sights,
            writes: asked.writes,
            calls: asked.calls,
            end,
            exchanges: asked.exchanges,
            ..ClusterHistory::default()
        },
        knobs: Vec::new(),
        marks,
        healed_ns: order.config.faults_ns,
        ended_ns,
        slack_ns: seen.longest_delay_ns.clamp(SLACK_NS, MOST_SLACK_NS),
        log_hash: 0,
        checkpoints: Vec::new(),
        panics: heard.panics,
        verdicts: Vec::new(),
        outages: Vec::new(),
        membership: <_>::default(),
    }
}

/// Starts all processes and waits until every node is ready. Returns the administrator's client configuration.
async fn begin(field: &mut Field, place: &Place, order: &Order, nodes: u32) -> Result<ClientConfig, Error> {
    // The first server creates the credentials with which all others join it.
    field.start(Host::Member(0))?;
    let token = place.agent_token();
    until(field, "the first server's tokens", async || token.exists()).await?;
    for member in 1..order.config.members {
        field.start(Host::Member(member))?;
    }
    for node in 0..nodes {
        field.start(Host::Node(node))?;
    }
    let admin = place.admin(&order.program)?;
    let api = Client::new(admin.clone());
    until(field, "ready nodes", async || {
        let ready = api.list::<Node>("", &ListOptions::default()).await;
        ready.is_ok_and(|list| list.items.iter().filter(|node| is_ready(node)).count() == nodes as usize)
    })
    .await?;
    Ok(admin)
}

fn is_ready(node: &Node) -> bool {
    let conditions = node.status.as_ref().and_then(|status| status.conditions.as_deref()).unwrap_or_default();
    conditions.iter().any(|condition| condition.type_ == "Ready" && condition.status == "True")
}

/// Waits until `is` returns true. Fails if a process ends meanwhile.
async fn until(field: &mut Field, what: &str, is: impl AsyncFn() -> bool) -> Result<(), Error> {
    let begun = rt::time::Instant::now();
    while !is().await {
        field.check()?;
        if begun.elapsed() > READY_WITHIN {
            return Err(Error::Nothing { what: what.to_owned(), after: READY_WITHIN });
        }
        rt::time::sleep(WAIT_EVERY).await;
    }
    Ok(())
}

/// Samples all servers until the result is dropped.
fn follow(sampler: &Sampler, servers: &[Server]) -> Vec<AbortOnDrop<()>> {
    let of = |server: &Server| {
        let (sampler, queues) = (sampler.clone(), sampler.clone());
        [
            rt::task::spawn("history", sampler.follow(server.clone())).abort_on_drop(),
            rt::task::spawn("queues", queues.follow_queues(server.clone())).abort_on_drop(),
        ]
    };
    servers.iter().flat_map(of).collect()
}

/// Starts the users of all client hosts. They run until they have cleaned up or the result is dropped.
fn users(order: &Order, cluster: &Cluster, recorder: &Recorder, api: ClientConfig) -> Vec<AbortOnDrop<()>> {
    let setting = cluster::Setting {
        recorder: recorder.clone(),
        api,
        config: order.config.clone(),
        cluster: cluster.clone(),
        nodes: (0..cluster.nodes).map(|node| name("n", node)).collect(),
        domain: "cluster.local".to_owned(),
        seed: order.seed,
        restart_agent: None,
        has_disks: false,
    };
    let hosts = 0..order.config.client_hosts;
    hosts.map(|host| rt::task::spawn("client host", cluster::run_host(setting.clone(), host)).abort_on_drop()).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use faults::Kind;
    use std::collections::BTreeSet;

    #[test]
    fn every_kind_that_strikes_real_processes_does_in_a_few_minutes() {
        for (runtime, network) in [(Runtime::Hollow, false), (Runtime::Hollow, true), (Runtime::Containerd, false)] {
            let config = config(10, runtime);
            let schedule = faults(&config, runtime, network, 1);
            let kinds: BTreeSet<Kind> = schedule.faults.iter().map(|fault| fault.kind).collect();
            assert_eq!(kinds, runtime.kinds(network).into_iter().collect());
            assert_eq!(faults(&config, runtime, network, 1), schedule);
            assert_ne!(faults(&config, runtime, network, 2), schedule);
        }
    }

    #[test]
    fn what_cannot_be_judged_is_named_once() {
        let named: Vec<Guarantee> = NOT_JUDGED.iter().flat_map(|(guarantees, _)| *guarantees).copied().collect();
        assert_eq!(named.iter().collect::<BTreeSet<_>>().len(), named.len());
    }
}
