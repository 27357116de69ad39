//! A real trial of a store: the workload and the checkers of simulated trials, with members that are killed and
//! restarted under load.
//!
//! ```text
//! seaworthy x 3 <- kill -9, start again, as the schedule says
//!      ^-- workloads::store, observe -> Record -> checkers -> reports
//! ```

use super::observe::Observer;
use super::{Job, Judged, Real};
use anyhow::{Context, bail};
use campaign::Exit;
use faults::{Fault, FaultAction, Kind, Ns, Schedule, Target, Trigger};
use real::{Cluster, Program, SLOT_NS};
use record::{ClusterHistory, Config, Injection, Record};
use reports::Summary;
use std::path::Path;
use std::time::Duration;
use store::client::{Client, ClientConfig};
use store::types::RangeRequest;
use trials::machine;
use trials::run;
use trials::trial::{self, BUILD, Clock, seconds};
use workloads::Recorder;
use workloads::store::Setting;

/// Timeout for a cluster of processes to accept connections and elect a leader, on a machine that may be compiling.
const READY_TIMEOUT: Duration = Duration::from_secs(30);

/// Time without kills at the end. It exceeds the time limit for committing a write, so that this limit is tested.
const CALM_NS: Ns = 30_000_000_000;

/// Interval between checks whether a member has exited.
const POLL_INTERVAL_NS: Ns = 50_000_000;

/// Timeout for a member to hand over leadership, sync and exit. A member that takes longer counts as hung.
const STOP_TIMEOUT: Duration = Duration::from_secs(10);

/// Timeout for observers to catch up when the trial is over.
const CATCH_UP_TIMEOUT: Duration = Duration::from_secs(20);

/// A member counts as busy if it was active within this time before a fault.
const BUSY_NS: Ns = 1_000_000_000;

/// Runs and checks a trial. Keeps its directory, with the record, if it fails.
///
/// # Errors
/// Fails if the machine does not work, if a member exits before there is anything to check, or after a signal.
pub fn run(job: &Job) -> anyhow::Result<Judged> {
    let Job { arguments, directory, repeat } = job;
    let path = arguments.program.clone().context("the program was not built")?;
    let program = Program { path, before: vec![machine::this_program()?.into(), "tether".into(), "--".into()] };
    let (record, stopped) = job.until_signal(trial(arguments, program, directory))?;
    let mut summary = Summary::of(&record, machine::cpu_ns());
    summary.of_real_processes(&[Kind::Kill]);
    let mut exit = Exit::of(&summary);
    let mut notes = Vec::from_iter(reports::failure_line(&record, repeat));
    if !stopped {
        notes.push("a member did not shut down cleanly; see the logs".to_owned());
        exit = if exit == Exit::HELD { Exit::CRASH } else { exit };
    }
    if exit == Exit::HELD {
        job.remove_directory()?;
    } else {
        run::write(directory, &record.seed.to_string(), &record, None)?;
        eprintln!("the record and the members' data and logs are in {}", directory.display());
    }
    Ok(Judged { summary, exit, notes })
}

/// Runs the trial. Returns the checked record, and whether every member stopped properly when it was asked to.
async fn trial(arguments: &Real, program: Program, directory: &Path) -> anyhow::Result<(Record, bool)> {
    let config = config(arguments)?;
    let schedule = real::schedule(arguments.seed, arguments.kills, config.members, config.faults_ns);
    let mut cluster = Cluster::new(&program, directory, config.members)?;
    (0..config.members).try_for_each(|member| cluster.start(member))?;
    cluster.wait_ready(READY_TIMEOUT)?;
    wait_for_leader(&cluster).await?;
    eprintln!(
        "{} of {} members in {:.0} s, {} operations/s",
        reports::counted(arguments.kills.into(), "kill"),
        config.members,
        seconds(config.faults_ns),
        config.rate
    );

    let clock = Clock::begin();
    let observer = Observer::new(&cluster.endpoints(), clock);
    (0..config.members).for_each(|member| observer.process(member, true));
    let recorder = Recorder::new(move || clock.now_ns(), observer.listener());
    let setting = Setting {
        recorder: recorder.clone(),
        endpoints: cluster.endpoints(),
        config: config.clone(),
        seed: arguments.seed,
    };
    let hosts: Vec<_> = (0..config.client_hosts)
        .map(|host| rt::task::spawn("client host", workloads::store::run_host(setting.clone(), host)).abort_on_drop())
        .collect();
    let injections = inject_kills(&mut cluster, &observer, clock, &schedule).await?;
    until(&mut cluster, clock, workloads::store::timeline(&config).ended_ns).await?;
    for host in hosts {
        host.await.context("a client host panicked")?;
    }
    catch_up(&observer, recorder.newest_revision()).await?;
    let (observations, compactions) = observer.finish().await;
    let ended_ns = clock.now_ns();
    let stopped = stop(&mut cluster, config.members);
    let workloads::RecordedHistory { operations, watches, .. } = recorder.finish();
    let mut record = Record {
        build: BUILD.to_owned(),
        schedule,
        injections,
        operations,
        watches,
        observations,
        cluster: ClusterHistory { cluster_events: compactions, ..ClusterHistory::default() },
        healed_ns: config.faults_ns,
        ended_ns,
        ..Record::new(config, arguments.seed)
    };
    checkers::assess(&mut record);
    Ok((record, stopped))
}

fn config(arguments: &Real) -> anyhow::Result<Config> {
    let store = simulated::scenario(trial::STORE).context("the built-in scenario of the store is missing")?;
    let faults_ns = arguments.seconds.map_or(Ns::from(arguments.kills) * SLOT_NS, |seconds| seconds * 1_000_000_000);
    Ok(Config {
        scenario: "real".to_owned(),
        one_more_permille: 0,
        freeze_minority_permille: 0,
        faults_ns,
        calm_ns: CALM_NS,
        rate: arguments.rate,
        faults: true,
        ..store
    })
}

/// Waits until a consistent read succeeds: then there is a leader that has committed an entry in its term.
async fn wait_for_leader(cluster: &Cluster) -> anyhow::Result<()> {
    let client =
        Client::new(cluster.endpoints(), ClientConfig { request_timeout: READY_TIMEOUT, ..ClientConfig::default() });
    let anything = RangeRequest { key: b"k"[..].into(), ..RangeRequest::default() };
    client.range(anything).await.map_err(|error| anyhow::anyhow!("the cluster did not elect a leader: {error}"))?;
    Ok(())
}

/// Kills and restarts members according to the schedule.
async fn inject_kills(
    cluster: &mut Cluster,
    observer: &Observer,
    clock: Clock,
    schedule: &Schedule,
) -> anyhow::Result<Vec<Injection>> {
    let mut injections = Vec::new();
    for fault in &schedule.faults {
        let (member, at_ns) = kill_of(fault)?;
        until(cluster, clock, at_ns).await?;
        let busy = observer.is_active(member, BUSY_NS);
        cluster.kill(member);
        observer.process(member, false);
        let from_ns = clock.now_ns();
        until(cluster, clock, at_ns + fault.for_ns).await?;
        cluster.start(member)?;
        observer.process(member, true);
        injections.push(Injection {
            fault: fault.id,
            kind: Kind::Kill,
            from_ns,
            until_ns: clock.now_ns(),
            members: vec![member],
            clients: Vec::new(),
            nodes: Vec::new(),
            busy,
            disabled: vec![member],
            severed: Vec::new(),
        });
    }
    Ok(injections)
}

/// Returns the member to kill, and the time.
fn kill_of(fault: &Fault) -> anyhow::Result<(u32, Ns)> {
    match (&fault.what, &fault.when) {
        (FaultAction::Kill { target: Target::Member(member) }, Trigger::At(at_ns)) => Ok((*member, *at_ns)),
        _ => bail!("fault {} does not kill a member at a fixed time", fault.id),
    }
}

/// Waits until `at_ns`, and fails if a member exits meanwhile.
async fn until(cluster: &mut Cluster, clock: Clock, at_ns: Ns) -> anyhow::Result<()> {
    loop {
        cluster.check()?;
        let left_ns = at_ns.saturating_sub(clock.now_ns());
        if left_ns == 0 {
            return Ok(());
        }
        rt::time::sleep(Duration::from_nanos(left_ns.min(POLL_INTERVAL_NS))).await;
    }
}

/// Waits until all revisions known to clients were observed on every member, so that the record has the whole history.
async fn catch_up(observer: &Observer, revision: i64) -> anyhow::Result<()> {
    let caught_up = async {
        while observer.common_revision() < revision {
            rt::time::sleep(Duration::from_nanos(POLL_INTERVAL_NS)).await;
        }
    };
    let waited = rt::time::timeout(CATCH_UP_TIMEOUT, caught_up).await;
    let shown = observer.common_revision();
    waited.ok().with_context(|| format!("a client saw revision {revision}, but a member has only caught up to {shown}"))
}

/// Asks every member to stop, and returns whether all of them did so successfully.
fn stop(cluster: &mut Cluster, members: u32) -> bool {
    let mut all = true;
    for member in 0..members {
        match cluster.stop(member, STOP_TIMEOUT) {
            Some(status) if status.success() => {}
            Some(status) => {
                eprintln!(
                    "member {member} did not shut down cleanly ({status}); see its log: {}",
                    cluster.log(member).display()
                );
                all = false;
            }
            None => {
                eprintln!("member {member} did not shut down in time; see its log: {}", cluster.log(member).display());
                all = false;
            }
        }
    }
    all
}
