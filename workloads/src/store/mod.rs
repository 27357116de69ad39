//! Workload `store`: concurrent clients, watchers and a prober that use a replicated store.
//!
//! ```text
//! run_host --+-- clients: Planner -> perform -> Recorder              until Timeline::clients_until_ns
//!            +-- prober: a put every half second                      until Timeline::clients_until_ns
//!            +-- holders: leases, each through a single member        until Timeline::clients_until_ns
//!            +-- watchers: interrupted on purpose, always resumed     until Timeline::watchers_until_ns
//!            +-- visitors: short watches that start in the past or the future
//!            +-- readers: read all keys from each member separately   from Timeline::reads_from_ns
//! ```
//!
//! The number of a client determines its role: see [`client_count`], [`PROBER`], [`HOLDERS`], [`WATCHERS`],
//! [`VISITORS`], [`READERS`].

use crate::random::stream;
use crate::recorder::{Ns, Recorder};
use crate::selection::EnabledWorkloads;
use mark::sometimes;
use record::{Change, Config, Outcome, Refusal, Request, UserWorkload};
use rt::task::{BoxFuture, JoinHandle};
use std::time::Duration;
use store::client::{Client, ClientConfig};

mod perform;
pub mod plan;
mod watch;

pub use perform::{key_value, member_number, watch_event};

/// The prober's client number.
pub const PROBER: u32 = 1000;
/// First client number of the lease holders, one per member.
pub const HOLDERS: u32 = 1500;

/// First client number of the watchers that always resume.
pub const WATCHERS: u32 = 2000;
/// First client number of the short watches, each of which is a separate client.
pub const VISITORS: u32 = 10_000;
/// First client number of the readers of the final state, one per member.
pub const READERS: u32 = 3000;

/// Operations per second for each client: low enough that a client seldom falls behind after a timeout.
const RATE_PER_CLIENT: u32 = 2;
/// With fewer clients, there would hardly be any conflicts.
const MIN_CLIENTS: u32 = 6;
/// More clients would slow the trial down without adding much coverage.
const MAX_CLIENTS: u32 = 60;

/// Maximum number of operations that a delayed client catches up on at once: two timeouts' worth.
const MAX_MISSED: Ns = 10;

/// Interval between probes. Each probe shows whether a write commits, so outages are measured to within half a second.
const PROBE_INTERVAL_NS: Ns = 500_000_000;

/// TTL of the leases that are kept alive through a single member: shorter than many partitions.
const HELD_TTL_S: i64 = 3;

/// TTL of a lease that is only queried: longer than most faults.
const QUERIED_TTL_S: i64 = 20;

/// Factor by which clients and prober slow down in an idle cluster.
const IDLE_SLOWDOWN: Ns = 8;

/// Timeout of a request: longer than an election, so that most requests survive one.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(2500);

/// Time without any message, even a bookmark, after which a watch is abandoned: three bookmarks were missed.
const WATCH_IDLE_TIMEOUT: Duration = Duration::from_millis(3500);

const SECOND: Ns = 1_000_000_000;

/// Returns the number of clients that perform operations, without the prober and the watchers.
pub fn client_count(config: &Config) -> u32 {
    (config.rate / RATE_PER_CLIENT).clamp(MIN_CLIENTS, MAX_CLIENTS)
}

/// Returns the client host on which client `client` runs.
pub fn host_of(config: &Config, client: u32) -> u32 {
    client % config.client_hosts.max(1)
}

/// The times at which the parts of the workload end.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeline {
    /// Clients start no operation after this.
    pub clients_until_ns: Ns,
    /// Start of the final reads, when most operations of the clients are over.
    pub reads_from_ns: Ns,
    /// End of the watches: long enough after the last operation for all bookmarks to arrive.
    pub watchers_until_ns: Ns,
    /// End of the trial.
    pub ended_ns: Ns,
}

/// Returns the timeline of a trial with this configuration. Clients stop for the last sixth of the fault-free period,
/// but at most six seconds, and the final state is read in that time.
pub fn timeline(config: &Config) -> Timeline {
    let ended_ns = config.faults_ns + config.calm_ns;
    let still_ns = (config.calm_ns / 6).min(6 * SECOND);
    Timeline {
        clients_until_ns: ended_ns - still_ns,
        reads_from_ns: ended_ns - still_ns / 2,
        watchers_until_ns: ended_ns - still_ns / 10,
        ended_ns,
    }
}

/// The setup of the workload.
#[derive(Clone)]
pub struct Setting {
    pub recorder: Recorder,
    /// Client addresses of the members, by index.
    pub endpoints: Vec<String>,
    pub config: Config,
    pub seed: u64,
}

impl Setting {
    /// Returns whether a user workload is enabled in this trial.
    fn has(&self, workload: UserWorkload) -> bool {
        EnabledWorkloads::of(&self.config, self.seed).has(workload)
    }

    /// Returns the average time between two operations of the same kind: longer in an idle cluster.
    fn interval_ns(&self, usual_ns: Ns) -> Ns {
        let is_idle = self.config.kind().has_cluster() && self.has(UserWorkload::IdleCluster);
        if is_idle { IDLE_SLOWDOWN * usual_ns } else { usual_ns }
    }
}

/// Runs the workload of client host `host` to completion. Dropping the future stops everything that it started.
pub fn run_host(setting: Setting, host: u32) -> BoxFuture<'static, ()> {
    Box::pin(async move {
        let until = timeline(&setting.config);
        let mine = |number: &u32| host_of(&setting.config, *number) == host;
        let mut tasks: Vec<JoinHandle<()>> = Vec::new();
        for number in (0..client_count(&setting.config)).filter(mine) {
            tasks.push(rt::task::spawn("client", client(setting.clone(), number, until.clients_until_ns)));
        }
        if mine(&PROBER) {
            tasks.push(rt::task::spawn("prober", prober(setting.clone(), until.clients_until_ns)));
        }
        if setting.has(UserWorkload::SharedLeases) && !setting.config.kind().has_cluster() {
            for member in (0..setting.config.members).filter(mine) {
                tasks.push(rt::task::spawn("holder", holder(setting.clone(), member, until.clients_until_ns)));
            }
        }
        let shared = setting.has(UserWorkload::SharedConnections).then(|| watch::members(&setting));
        for number in (0..watch::WATCHER_COUNT).filter(mine) {
            // Clones of a client share its connections.
            let members = shared.clone().unwrap_or_else(|| watch::members(&setting));
            let watcher = watch::watcher(setting.clone(), members, number, until.watchers_until_ns);
            tasks.push(rt::task::spawn("watcher", watcher));
        }
        if shared.is_some() {
            sometimes!("watchers share their connections");
        }
        if host == 0 {
            tasks.push(rt::task::spawn("reader", final_reads(setting.clone())));
        }
        tasks.push(rt::task::spawn("visitor", watch::visitor(setting.clone(), host, until.watchers_until_ns)));
        let tasks: Vec<_> = tasks.into_iter().map(JoinHandle::abort_on_drop).collect();
        for task in tasks {
            // Join errors are ignored, because the trial records panics.
            let _ = task.await;
        }
    })
}

async fn client(setting: Setting, number: u32, until_ns: Ns) {
    let recorder = &setting.recorder;
    let mut planner = plan::Planner::new(number, &setting.config, stream(setting.seed, "requests", number));
    planner.shares_leases = setting.has(UserWorkload::SharedLeases);
    planner.repeats_writes = setting.has(UserWorkload::RepeatedWrites);
    let mut pace = stream(setting.seed, "pace", number);
    let interval_ns =
        setting.interval_ns(SECOND * Ns::from(client_count(&setting.config)) / Ns::from(setting.config.rate.max(1)));
    let store = connect(rotated(&setting.endpoints, number));
    let mut due_ns = recorder.now_ns() + pace.below(interval_ns);
    while sleep_until(recorder, due_ns, until_ns).await {
        let now_ns = recorder.now_ns();
        let request = planner.next(now_ns);
        let under_way = recorder.invoke(number, request.clone());
        let outcome = perform::perform(&store, &request).await;
        let now_ns = recorder.now_ns();
        planner.learn(now_ns, &request, &outcome);
        recorder.complete(under_way, outcome);
        // A delayed client catches up on the operations that it missed, up to a limit, because otherwise it might never
        // finish.
        let latest_ns = now_ns.saturating_sub(MAX_MISSED * interval_ns);
        due_ns = (due_ns + interval_ns / 2 + pace.below(interval_ns)).max(latest_ns);
    }
}

async fn prober(setting: Setting, until_ns: Ns) {
    let recorder = &setting.recorder;
    let store = connect(setting.endpoints.clone());
    let mut due_ns = recorder.now_ns();
    let mut probes: u64 = 0;
    while sleep_until(recorder, due_ns, until_ns).await {
        probes += 1;
        let change = Change::Put { key: plan::PROBE.to_owned(), value: format!("{PROBER}.{probes}"), lease: 0 };
        let request = Request::Txn { compares: vec![], success: vec![change], failure: vec![] };
        let under_way = recorder.invoke(PROBER, request.clone());
        recorder.complete(under_way, perform::perform(&store, &request).await);
        due_ns = (due_ns + setting.interval_ns(PROBE_INTERVAL_NS)).max(recorder.now_ns());
    }
}

/// Keeps one lease alive and queries another, always through the same member. This exercises a deposed leader, which
/// other clients leave as soon as a write fails there.
async fn holder(setting: Setting, member: u32, until_ns: Ns) {
    let (keeper, inquirer) = (HOLDERS + member, HOLDERS + setting.config.members + member);
    let keeps = use_leases(&setting, (keeper, member), HELD_TTL_S, |lease| Request::LeaseKeepAlive { lease }, until_ns);
    let requests =
        use_leases(&setting, (inquirer, member), QUERIED_TTL_S, |lease| Request::LeaseTimeToLive { lease }, until_ns);
    futures::future::join(keeps, requests).await;
}

/// Sends a request about a lease once a second, and grants a new lease when the current one is gone.
async fn use_leases(
    setting: &Setting,
    (client, member): (u32, u32),
    ttl_s: i64,
    about: fn(i64) -> Request,
    until_ns: Ns,
) {
    let recorder = &setting.recorder;
    let store = connect(vec![setting.endpoints[member as usize].clone()]);
    let (mut lease, mut is_held) = (plan::first_lease(client), false);
    while sleep_until(recorder, recorder.now_ns() + SECOND, until_ns).await {
        lease += i64::from(!is_held);
        let request = if is_held { about(lease) } else { Request::LeaseGrant { lease, ttl_s } };
        let under_way = recorder.invoke(client, request.clone());
        let outcome = perform::perform(&store, &request).await;
        is_held = !matches!(outcome, Outcome::Refused { why: Refusal::LeaseNotFound });
        recorder.complete(under_way, outcome);
    }
}

/// Reads all keys from each member separately, until each has responded once or the trial is over.
async fn final_reads(setting: Setting) {
    let until = timeline(&setting.config);
    let still_ns = until.reads_from_ns.saturating_sub(setting.recorder.now_ns());
    rt::time::sleep(Duration::from_nanos(still_ns)).await;
    let tasks: Vec<_> = (0..setting.config.members)
        .map(|member| rt::task::spawn("reader", final_read(setting.clone(), member, until.ended_ns)).abort_on_drop())
        .collect();
    for task in tasks {
        // Join errors are ignored, because the trial records panics.
        let _ = task.await;
    }
}

async fn final_read(setting: Setting, member: u32, until_ns: Ns) {
    let recorder = &setting.recorder;
    let store = connect(vec![setting.endpoints[member as usize].clone()]);
    let request = Request::Read { range: plan::everything(), revision: 0 };
    while recorder.now_ns() < until_ns {
        let under_way = recorder.invoke(READERS + member, request.clone());
        let outcome = perform::perform(&store, &request).await;
        let answered = matches!(outcome, Outcome::Ok { .. });
        recorder.complete(under_way, outcome);
        if answered {
            return;
        }
        rt::time::sleep(Duration::from_nanos(PROBE_INTERVAL_NS)).await;
    }
}

/// Sleeps until `due_ns`. Returns false, possibly without sleeping, if that is too late.
async fn sleep_until(recorder: &Recorder, due_ns: Ns, until_ns: Ns) -> bool {
    let now_ns = recorder.now_ns();
    if due_ns >= until_ns || now_ns >= until_ns {
        return false;
    }
    if due_ns > now_ns {
        rt::time::sleep(Duration::from_nanos(due_ns - now_ns)).await;
    }
    recorder.now_ns() < until_ns
}

fn connect(endpoints: Vec<String>) -> Client {
    Client::new(
        endpoints,
        ClientConfig { request_timeout: REQUEST_TIMEOUT, watch_idle: WATCH_IDLE_TIMEOUT, ..ClientConfig::default() },
    )
}

/// Rotates the endpoints, so that each client starts with another member.
fn rotated(endpoints: &[String], by: u32) -> Vec<String> {
    let mut rotated = endpoints.to_vec();
    rotated.rotate_left(by as usize % endpoints.len().max(1));
    rotated
}

#[cfg(test)]
mod tests {
    use super::*;

    fn config(rate: u32, calm_ns: Ns) -> Config {
        Config {
            scenario: "store".into(),
            members: 3,
            one_more_permille: 0,
            freeze_minority_permille: 0,
            client_hosts: 2,
            faults_ns: 60 * SECOND,
            calm_ns,
            rate,
            keys: 40,
            faults: true,
            cluster: None,
            rules: None,
            tests: None,
            workloads: None,
            has_focus_areas: false,
            steps: None,
            application: None,
            accepted: Vec::new(),
            ends_at_rest: false,
            small: None,
            shrunk: None,
            backend: <_>::default(),
        }
    }

    #[test]
    fn there_are_enough_clients_for_the_rate_but_not_too_many() {
        let counts = [0, 30, 120, 3000].map(|rate| client_count(&config(rate, 0)));
        assert_eq!(counts, [6, 15, 60, 60]);
    }

    #[test]
    fn clients_stop_before_watchers_and_watchers_before_the_end() {
        let ends = timeline(&config(30, 30 * SECOND));
        assert_eq!(ends.ended_ns - ends.clients_until_ns, 5 * SECOND);
        for calm_ns in [0, 1, SECOND, 600 * SECOND] {
            let ends = timeline(&config(30, calm_ns));
            assert!(ends.clients_until_ns <= ends.reads_from_ns && ends.reads_from_ns <= ends.watchers_until_ns);
            assert!(ends.watchers_until_ns <= ends.ended_ns);
        }
    }

    #[test]
    fn each_name_and_number_has_its_own_stream() {
        let first = |seed, name, number| stream(seed, name, number).next_u64();
        let drawn = [first(1, "a", 0), first(1, "a", 1), first(1, "b", 0), first(2, "a", 0)];
        for (at, number) in drawn.iter().enumerate() {
            assert!(!drawn[at + 1..].contains(number));
        }
        assert_eq!(first(1, "a", 0), drawn[0]);
    }
}
