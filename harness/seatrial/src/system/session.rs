//! A test in a running trial: an application as in any scenario, whose containers and clients are the test's code.

use super::Test;
use super::checker::{Period, Verdict};
use super::client::{Client, Entry, History, MAX_OPERATIONS};
use super::containers::{OnNode, Processes};
use record::{ApplicationHistory, Broken, ClientOperation, Effected, Measure, Ns, Unproven, UnprovenCause};
use rt::lock;
use rt::task::BoxFuture;
use simulated::{Application, ClientHosts, Disruption, SECOND};
use simulator::{Panicked, World};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use trials::trial::seconds;

/// A workload that is active in this time before the end must succeed in it.
const RECENT_NS: Ns = 15 * SECOND;

/// Maximum number of operations that a failure shows.
const MAX_BLAMED: usize = 8;

/// Prepares the application of a trial, with the current test's code if it runs any.
pub(crate) fn prepare(
    world: World,
    application: &record::Application,
    api: client::ClientConfig,
) -> Arc<dyn Application> {
    let manifests = drill::scenario::prepare(world.clone(), application, api);
    if !application.runs_code {
        return manifests;
    }
    let test = super::current().expect("this trial runs the code of a test, so only that test's program can repeat it");
    let processes = Arc::new(Processes::new(world, test));
    Arc::new(Session { manifests, processes, history: OnceLock::new(), has_faults: AtomicBool::new(false) })
}

/// Returns the name of a workload in verdicts, and in a scenario's `accept`.
pub(crate) fn subject(workload: &str) -> String {
    format!("workload {workload}")
}

struct Session {
    manifests: Arc<dyn Application>,
    processes: Arc<Processes>,
    /// Set once all pods are ready.
    history: OnceLock<Arc<History>>,
    has_faults: AtomicBool,
}

impl Application for Session {
    fn equip(&self, node: u32, config: &mut roles::AgentConfig) {
        self.manifests.equip(node, config);
        config.processes = Some(Arc::new(OnNode { processes: Arc::clone(&self.processes), node: node as usize }));
    }

    fn stored(&self, changes: &[(&str, Option<&str>)]) {
        self.manifests.stored(changes);
    }

    fn container_stopped(&self, pod_uid: &str, container: &str) {
        self.manifests.container_stopped(pod_uid, container);
    }

    fn disrupted(&self, disruption: &Disruption) {
        self.has_faults.store(disruption.has_faults, Ordering::Relaxed);
        self.manifests.disrupted(disruption);
    }

    fn taints(&self) -> Vec<String> {
        self.manifests.taints()
    }

    fn install(self: Arc<Self>, hosts: ClientHosts) -> BoxFuture<'static, bool> {
        self.processes.hosts.get_or_init(|| hosts.clone());
        Arc::clone(&self.manifests).install(hosts)
    }

    fn play(self: Arc<Self>, fault_phase: Duration) -> BoxFuture<'static, ()> {
        let Processes { world, test, .. } = &*self.processes;
        let history = self.history.get_or_init(|| {
            let origin_ns = world.now_ns() - world.now_ns() % SECOND;
            let hosts = self.processes.hosts().clone();
            Arc::new(History { world: world.clone(), hosts, origin_ns, entries: Mutex::default() })
        });
        let clients = test.workloads.iter().flat_map(|(name, workload)| std::iter::repeat_n(name, workload.count()));
        for (number, workload) in clients.cloned().enumerate() {
            let client = Client { workload: workload.clone(), number, history: Arc::clone(history) };
            let test = Arc::clone(test);
            let run = async move {
                test.workloads[&workload].run_boxed(client).await;
                // The tasks that it has spawned end with this process.
                std::future::pending().await
            };
            self.processes.start_client(number, Box::pin(run));
        }
        Arc::clone(&self.manifests).play(fault_phase)
    }

    fn is_at_rest(&self) -> bool {
        self.manifests.is_at_rest()
    }

    fn finish(&self) -> ApplicationHistory {
        let mut result = self.manifests.finish();
        let last_failure = self.processes.last_failure().map(|it| format!("; {it}")).unwrap_or_default();
        match self.history.get() {
            Some(history) => {
                let entries = std::mem::take(&mut *lock(&history.entries));
                let has_faults = self.has_faults.load(Ordering::Relaxed);
                let calm_ns = history.hosts.phases.get().healed_ns.saturating_sub(history.origin_ns);
                let period = Period { calm_ns, end_ns: history.now_ns() };
                judge(&self.processes.test, &entries, period, has_faults, &mut result);
            }
            None => result.broken.iter_mut().for_each(|it| it.text += &last_failure),
        }
        result
            .unproven
            .iter_mut()
            .filter(|it| !result.undecided.contains(&it.obstacle))
            .for_each(|it| it.obstacle += &last_failure);
        if let Some((process, panicked)) = self.processes.first_panic() {
            let at_ns = panicked.at_ns.saturating_sub(self.history.get().map_or(0, |it| it.origin_ns));
            result.broken.push(Broken { expectation: "panic".to_owned(), at_ns, text: blame(&process, &panicked) });
        }
        result
    }
}

fn blame(process: &str, Panicked { message, location, .. }: &Panicked) -> String {
    let advice = if message.contains("Tokio 1.x runtime") {
        "; tokio's runtime is not simulated, so take tasks, timers and sockets from the crate `container`"
    } else if location.contains("library/std/src/sys") && location.contains("thread") {
        "; threads are not simulated, so use container::spawn"
    } else {
        ""
    };
    format!("your code panicked in {process}: {message} ({location}){advice}")
}

/// Adds the operations, and the results of the workloads and the checks. Pure.
fn judge(test: &Test, entries: &[Entry], period: Period, has_faults: bool, result: &mut ApplicationHistory) {
    let end_ns = period.end_ns;
    result.operations = entries.iter().map(|it| it.recorded(end_ns)).collect();
    result.judged += (test.workloads.len() + test.checks.len()) as u64;
    if let Some(last) = result.operations.get(MAX_OPERATIONS - 1) {
        let text = format!("the workloads have reached the limit of {MAX_OPERATIONS} operations; let them sleep more");
        result.broken.push(Broken { expectation: "operations".to_owned(), at_ns: last.invoked_ns, text });
    }
    let cause = if has_faults { UnprovenCause::LastingFault } else { UnprovenCause::Unexplained };
    test.workloads.keys().for_each(|name| judge_workload(name, end_ns, cause, result));
    for (name, checker) in test.checks.iter().filter(|_| !entries.is_empty()) {
        let subject = format!("check {name:?}");
        match checker.judge(entries, period) {
            Ok(Verdict::Held) => {}
            Ok(Verdict::Undecided(reason)) => {
                let obstacle = format!("{subject} is undecided: {reason}");
                result.undecided.push(obstacle.clone());
                result.unproven.push(Unproven { subject, obstacle, cause: UnprovenCause::Application });
            }
            Ok(Verdict::Violated { reason, mut operations }) => {
                operations.truncate(MAX_BLAMED);
                operations.iter().for_each(|it| result.operations[*it].is_blamed = true);
                let blamed = operations.iter().map(|it| &result.operations[*it]);
                let at_ns = blamed.clone().map(|it| it.completed_ns).max().unwrap_or(end_ns);
                let shown = Vec::from_iter(blamed.map(describe)).join("; ");
                let text = format!("{subject}: {reason}{}{shown}", if shown.is_empty() { "" } else { ": " });
                result.broken.push(Broken { expectation: subject, at_ns, text });
            }
            Err(why) => {
                let text = format!("{subject} has no verdict, because {why}");
                result.broken.push(Broken { expectation: format!("a verdict of {subject}"), at_ns: end_ns, text });
            }
        }
    }
    if let Some(entry) = entries.iter().find(|entry| test.checks.values().all(|it| it.input_type() != entry.input_type))
    {
        let text = format!("no check takes the operations of the types {}; add one for them", entry.types);
        result.broken.push(Broken { expectation: "a check of each operation".to_owned(), at_ns: end_ns, text });
    }
}

/// Measures the longest time without a success, and expects the workload to work at the end.
fn judge_workload(name: &str, end_ns: Ns, cause: UnprovenCause, result: &mut ApplicationHistory) {
    let subject = subject(name);
    let own = result.operations.iter().filter(|it| it.workload == name);
    let Some(last) = own.clone().max_by_key(|it| it.completed_ns) else {
        let text = format!("{subject} has recorded no operation; pass its calls to `client.record`");
        return result.broken.push(Broken { expectation: subject, at_ns: end_ns, text });
    };
    let successes = own.filter(|it| it.effect == Effected::Yes).map(|it| it.completed_ns);
    let mut times = Vec::from_iter(successes.chain([0]));
    times.sort_unstable();
    let is_open = last.completed_ns + RECENT_NS > end_ns && times.iter().all(|at_ns| at_ns + RECENT_NS <= end_ns);
    if is_open {
        let obstacle = format!("{subject} has had no success for {:.0} s: {}", seconds(RECENT_NS), describe(last));
        result.unproven.push(Unproven { subject: subject.clone(), obstacle, cause });
    }
    times.push(last.completed_ns);
    let ns = times.windows(2).map(|pair| pair[1] - pair[0]).max().unwrap_or(0);
    result.measures.push(Measure { name: format!("{subject}: longest gap"), ns, is_open });
}

fn describe(ClientOperation { client, invoked_ns, completed_ns, text, .. }: &ClientOperation) -> String {
    format!("{text} (client {client}, {:.3} to {:.3} s)", seconds(*invoked_ns), seconds(*completed_ns))
}
