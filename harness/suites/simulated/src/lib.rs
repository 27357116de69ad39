//! The simulation of a trial: hosts that run the product, the faults injected into them, and the record of events.
//!
//! ```text
//! Trial { config, seeds, schedule } -> run -> simulator --+-- s1..sN: members of the store      (product code)
//!                                                      +-- c1..cM: workloads::store           -> Recorder
//!                                                      +-- injector: faults at their time     -> World
//!                                                      +-- sampler: views of running members
//!                                                      +-- supervisors: restart what exits
//!                                                      +-- administrator: disks, members, restores
//!                                                                    all of it -> Observer -> Outcome { record, log }
//! ```
//!
//! Everything runs on one new thread, in simulated time, from seeds: the same [`Trial`] gives the same [`Record`] and
//! the same log, byte for byte.
//!
//! The configuration selects the simulator that runs the hosts. Only the schedule depends on it.
//!
//! A module uses only those that follow it:
//!
//! | module | content |
//! |---|---|
//! | `small` | the generator of small trials |
//! | `operations`, `stage` | the simulations: of the whole program, and of all other scenarios |
//! | `settings`, `external`, `linked`, `suite` | the configuration of servers, and the parts that few scenarios run |
//! | `listener`, `observer`, `sampler`, `archive`, `log`, `rest`, `routes`, `encryption` | observations |
//! | `application`, `injector`, `component`, `crowd`, `view`, `writes` | faults, and the application under them |
//! | `credentials`, `disks`, `files`, `local_volumes`, `logind`, `kernels`, `metrics` | the surroundings of hosts |
//! | `addresses`, `effects`, `trial` | shared values |
//!
//! **Invariant:** equal trials give equal logs (`the_same_trial_gives_the_same_log` in tests/integration/trial.rs, and
//! `the_same_trial_gives_the_same_log_under_turmoil` in tests/integration/turmoil.rs).

mod addresses;
mod application;
mod archive;
mod component;
mod credentials;
mod crowd;
mod disks;
mod effects;
mod encryption;
mod external;
mod files;
mod injector;
mod kernels;
mod linked;
mod listener;
mod local_volumes;
mod log;
mod logind;
mod metrics;
mod observer;
mod operations;
mod rest;
mod routes;
mod sampler;
mod settings;
pub mod small;
mod stage;
mod suite;
mod trial;
mod view;
mod writes;

use faults::matrix::{self, MatrixCase};
use faults::{Kind, Ns, Schedule, Swarm, calls};
use record::{Backend, Case, Cluster, Config, FaultRules, Record, Repetition, Size, TrialKind};
use settings::LOADED_CASE;
use stage::{administrator, cloud};
use std::collections::BTreeSet;
use workloads::focus_areas::FocusArea;

pub use application::{Application, ClientHosts, Disruption};
pub use linked::{Linked, link, linked, needs_linked};
pub use simulator::{DiskLies, EPOCH_NS, TaskCost};
pub use stage::hosts;
pub use suite::Suite;
pub use trial::{Cost, Outcome, Reordering, SECOND, Trial, empty_record};

/// The parts of this crate with which other suites build a record for the same checkers.
pub mod parts {
    pub use crate::credentials::{Credentials, SIDECARS, control_plane, node_agent};
    pub use crate::disks::{Disks, NodeSide};
    pub use crate::files::{Files, PODS};
    pub use crate::listener::Listener;
    pub use crate::observer::{Observed, Observer};
    pub use crate::stage::audits::recorded;
    pub use crate::suite::AUTHORITY;
    pub use crate::trial::panic_record;
}

/// Runs a trial to its end on a new thread.
///
/// If the harness itself panics, or the simulation is deadlocked, the record contains nothing but that panic.
pub fn run(trial: Trial) -> Outcome {
    let config = simulator::Config {
        seed: trial.machine_seed.unwrap_or(trial.seed),
        executor_seed: trial.executor_seed,
        profile: trial.profile,
        lists_calls: trial.lists_calls,
        tls: trial.config.kind() == TrialKind::Operations,
        backend: match trial.config.backend {
            Backend::Madsim => simulator::Backend::Madsim,
            Backend::Turmoil => simulator::Backend::Turmoil,
        },
        disk: simulator::DiskConfig { lies: trial.disk_lies, ..simulator::DiskConfig::default() },
        ..simulator::Config::default()
    };
    let failed = empty_record(&trial);
    let run = match trial.config.steps.clone() {
        Some(steps) => simulator::run(config, move |world| operations::run(world, trial, steps)),
        None => run_on_stage(config, trial),
    };
    run.unwrap_or_else(|panicked| {
        let panics = vec![trial::panic_record(&panicked)];
        let ended_ns = panicked.at_ns;
        Outcome { record: Record { panics, ended_ns, ..failed }, log: None, cost: Cost::default() }
    })
}

fn run_on_stage(config: simulator::Config, trial: Trial) -> Result<Outcome, simulator::Panicked> {
    let foreign = administrator::foreign_directories(&trial)?;
    simulator::run(config, move |world| stage::run(world, trial, foreign)).map(
        |(Outcome { record, log, mut cost }, archives)| {
            let begun_ns = trial::thread_cpu_ns();
            // Cloning compacts the record, whose allocations are scattered between blocks that the simulation has
            // freed.
            let mut record = record.clone();
            archives.back_to(&mut record);
            cost.cpu_ns += trial::thread_cpu_ns() - begun_ns;
            Outcome { record, log, cost }
        },
    )
}

/// Returns the trial of `config` and `seed`, ready to run or to be edited. The topology, the schedule and the
/// executor's seed follow from `seed`.
pub fn trial(config: Config, seed: u64) -> Trial {
    if let Some(case) = &config.shrunk {
        let repetition = Some(Repetition { scenario: config.scenario.clone(), seed, fails: case.fails.clone() });
        return Trial { repetition, ..of_case(&case.varied(seed)) };
    }
    let one_more = rt::random::Random::from_seed(seed ^ TOPOLOGY).chance(config.one_more_permille);
    let config = Config { members: config.members + u32::from(one_more), one_more_permille: 0, ..config };
    let steps = config.steps.clone().map(|steps| if steps.is_empty() { operations::draw(seed) } else { steps });
    let mut config = Config { steps, ..config };
    if config.kind() == TrialKind::Matrix && MatrixCase::of(seed).row.kind.is_load() {
        config.cluster.iter_mut().for_each(|cluster| cluster.size = LOADED_CASE);
    }
    if config.kind() == TrialKind::Matrix && !MatrixCase::of(seed).row.secondary_faults.is_empty() {
        config.workloads = Some([record::UserWorkload::Site].into());
    }
    if config.kind() == TrialKind::Matrix && matrix::second_fault(seed).is_some() {
        config.members = matrix::PAIR_SERVERS;
    }
    if config.failover(seed).is_some() {
        config.cluster.iter_mut().for_each(|cluster| cluster.fast_failover = true);
    }
    for change in config.application.iter_mut().flat_map(|it| &mut it.changes) {
        change.at_ns += delay_ns(seed, change.step, std::mem::take(&mut change.range_ns));
    }
    let (config, schedule) = match &config.small {
        Some(small) if small.case.is_empty() => small::draw(config, seed),
        // The caller has the faults of a trial that was drawn before.
        Some(_) => (config, Schedule::default()),
        None => {
            let schedule = schedule(&config, seed);
            (config, schedule)
        }
    };
    Trial {
        config,
        seed,
        executor_seed: seed,
        machine_seed: None,
        schedule,
        repetition: None,
        keep_log: false,
        profile: false,
        lists_calls: false,
        disk_lies: DiskLies::NONE,
        reordering: None,
    }
}

/// Returns the number of cases, if the seeds of a scenario go through a list of them.
pub fn period(config: &Config) -> Option<u64> {
    match config.kind() {
        _ if config.shrunk.is_some() => None,
        _ if config.small.is_some() => Some(small::period(config)),
        // Every second pass has a second fault.
        TrialKind::Matrix => Some(2 * matrix::cases().count() as u64),
        TrialKind::Sweep => Some(calls::trials()),
        _ => None,
    }
}

/// Returns the trial that a case describes.
pub fn of_case(case: &Case) -> Trial {
    Trial {
        executor_seed: case.executor_seed,
        machine_seed: case.machine_seed,
        schedule: case.schedule(),
        ..trial(case.config.clone(), case.seed)
    }
}

/// Returns the faults of a trial: the randomly generated ones and the scenario's fixed ones, except those that the
/// backend does not support.
fn schedule(config: &Config, seed: u64) -> Schedule {
    if !config.faults || config.kind() == TrialKind::Operations {
        return Schedule::default();
    }
    if config.kind() == TrialKind::Matrix {
        let mut schedule = MatrixCase::of(seed).schedule(hosts(config));
        schedule.faults.extend(matrix::second_fault(seed));
        schedule.faults.sort_by_key(|fault| fault.when.earliest());
        return schedule;
    }
    if config.kind() == TrialKind::Sweep {
        return calls::schedule(seed);
    }
    let mut faults = match &config.rules {
        None => with_long_fault(usual_faults(config, seed), config, seed).faults,
        Some(FaultRules { swarm, injections, ranges }) => {
            let mut written = injections.clone();
            for &(step, range_ns) in ranges {
                let of_step = written.iter_mut().filter(|fault| record::step_of(fault) == Some(step));
                of_step.for_each(|fault| fault.postpone(delay_ns(seed, step, range_ns)));
            }
            [faults::draw(swarm, seed, hosts(config), config.faults_ns).faults, written].concat()
        }
    };
    let Config { freeze_minority_permille, faults_ns, calm_ns, .. } = *config;
    let calm_ns = calm_ns + Schedule { faults: faults.clone() }.healed_ns(faults_ns) - faults_ns;
    let frozen = faults::freeze(freeze_minority_permille, seed, hosts(config), faults_ns, calm_ns);
    let sick = || matrix::sick_server(freeze_minority_permille, seed, hosts(config), faults_ns);
    faults.extend(frozen.or_else(|| sick().filter(|_| config.rules.is_none())));
    // Each kind has its own random stream, so the remaining faults are the same with every backend.
    faults.retain(|fault| !config.backend.lacks().contains(&fault.kind));
    faults.retain(|fault| !external::is_used(config) || external::allows(fault.kind));
    faults.sort_by_key(|fault| (fault.when.earliest(), fault.id));
    Schedule { faults }
}

/// Draws the time of a step within its range, in whole milliseconds.
fn delay_ns(seed: u64, step: u32, range_ns: Ns) -> Ns {
    const MS: Ns = 1_000_000;
    rt::random::Random::from_seed(rt::hash::fnv64(format!("step {step} of seed {seed}"))).below(range_ns / MS + 1) * MS
}

/// Generates the faults of a scenario that has no rules of its own.
fn usual_faults(config: &Config, seed: u64) -> Schedule {
    let (hosts, faults_ns) = (hosts(config), config.faults_ns);
    let usual = if is_short(config) { swarm(config).narrowed(seed) } else { swarm(config) };
    let swarm = FocusArea::of(config, seed).map_or(usual.clone(), |it| usual.favouring(it.faults()));
    faults::draw(&swarm, seed, hosts, faults_ns)
}

/// Adds the seed's failover, or else sometimes makes a fault last minutes. Conformance tests would time out.
fn with_long_fault(mut schedule: Schedule, config: &Config, seed: u64) -> Schedule {
    match config.failover(seed) {
        Some(failover) => schedule.faults.push(failover.fault),
        None if config.kind() != TrialKind::Conformance => faults::prolong(&mut schedule, LONG_FAULT_PERMILLE, seed),
        None => {}
    }
    schedule
}

/// Share of the trials without a failover in which one fault lasts minutes, in thousandths. They take twice as long.
const LONG_FAULT_PERMILLE: u32 = 300;

/// Returns the default swarm, from which faults are generated unless a scenario has its own.
pub fn swarm(config: &Config) -> Swarm {
    if !config.kind().has_cluster() {
        return Swarm::default();
    }
    if config.kind() == TrialKind::Cloud {
        return cloud::swarm();
    }
    let kinds = Kind::all().filter(|kind| config.kind() != TrialKind::Conformance || suite::allows(*kind)).collect();
    let (on_permille, quiet_on_permille) = (CLUSTER_ON_PERMILLE, CLUSTER_QUIET_ON_PERMILLE);
    let mut swarm = Swarm { kinds, on_permille, quiet_on_permille, ..Swarm::default() };
    if is_short(config) {
        // A loss within so short a phase moves no pod. `Config::failover` has one that does.
        swarm.own_permille.remove(&Kind::NodeLost);
    }
    swarm
}

/// Returns whether a trial of an orchestrator is too short for the cluster to recover between faults of all kinds.
fn is_short(config: &Config) -> bool {
    config.kind().has_cluster() && config.kind() != TrialKind::Cloud && config.faults_ns <= 120 * SECOND
}

/// Probability that a trial of an orchestrator enables a kind of faults, in thousandths. There are more than twice as
/// many kinds as for a store, and some rollouts must be able to finish undisturbed.
const CLUSTER_ON_PERMILLE: u32 = 300;
/// Probability that a quiet trial of an orchestrator enables a kind of faults, in thousandths: two or three kinds.
const CLUSTER_QUIET_ON_PERMILLE: u32 = 50;

/// Names and descriptions of all scenarios.
pub const SCENARIOS: [(&str, &str); 16] = [
    ("store", "a store of 3 (now and then 4) members under all kinds of faults, 30 operations per second"),
    ("store-5", "the same with 5 members, so that two may be lost"),
    ("busy", "a store of 3 members under all kinds of faults, 300 operations per second"),
    ("calm", "a store of 3 members to which nothing happens"),
    (
        "deployments",
        "an orchestrator of 3 + 10 hosts with 100 pods: Deployments and Services under all kinds of faults",
    ),
    ("harbour", "the same, to which nothing happens"),
    ("squall", "a small one of 3 + 4 hosts, in a few minutes; each seed concentrates on one part of the product"),
    (small::SCENARIO, "the least cluster for a few workloads; each seed aims one or two faults at what they use"),
    ("self-healing", "a small one that suffers one fault of each family, and then loses a node"),
    ("bad-week", "a small one whose nodes serve a web site without servers, fill a disk and shut down"),
    (matrix::SCENARIO, "a small one with a fault that never ends; each seed is one kind of fault on one role"),
    (calls::SCENARIO, "a small one in which a call to the machine fails; each seed is one operation of one caller"),
    ("cloud", "a small one whose nodes, volumes and load balancers come from a cloud that has faults of its own"),
    ("operations", "the whole program with TLS, run by an administrator who makes mistakes"),
    ("conformance", "a small one to which nothing happens: all of Kubernetes' conformance tests that it can run"),
    ("conformance-storm", "the same under faults that spare containers: some of the tests, others for each seed"),
];

/// Returns the configuration of a scenario, or `None` if there is none with this name.
pub fn scenario(name: &str) -> Option<Config> {
    let store = Config {
        scenario: name.to_owned(),
        members: 3,
        one_more_permille: 150,
        freeze_minority_permille: 0,
        client_hosts: 2,
        faults_ns: 60 * SECOND,
        calm_ns: 30 * SECOND,
        rate: 30,
        keys: 40,
        faults: true,
        cluster: None,
        backend: <_>::default(),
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
    };
    match name {
        "store" => Some(Config { freeze_minority_permille: FREEZE_PERMILLE, ..store }),
        "store-5" => Some(Config { members: 5, one_more_permille: 0, ..store }),
        "busy" => Some(Config { rate: 300, keys: 200, ..store }),
        "calm" => Some(Config { faults: false, ..store }),
        "deployments" => Some(deployments(store)),
        "squall" => Some(squall(store)),
        _ if name == small::SCENARIO || small::workload_of(name).is_some() => Some(small::scenario(store)),
        "self-healing" => Some(of_file(name, include_str!("self-healing.toml"), store)),
        "bad-week" => Some(of_file(name, include_str!("bad-week.toml"), store)),
        matrix::SCENARIO | calls::SCENARIO => Some(lasting_faults(store)),
        "cloud" => Some(cloud::scenario(store)),
        "conformance" => Some(Config { faults: false, calm_ns: SUITE_NS, ..suite(store, 0) }),
        "conformance-storm" => Some(suite(store, TESTS_UNDER_FAULTS)),
        "operations" => Some(operations::scenario(store)),
        "harbour" => Some(Config { faults: false, ..deployments(store) }),
        _ => None,
    }
}

/// Returns an orchestrator trial that takes only seconds of CPU time, so that it can run after every source change.
fn squall(store: Config) -> Config {
    let cluster = Cluster {
        nodes: 4,
        zones: 2,
        apps: 4,
        pods: 16,
        writes_per_ks: 500,
        calls_per_s: 6,
        extensions_permille: 150,
        fast_failover: false,
        size: Size::USUAL,
    };
    Config {
        one_more_permille: 0,
        freeze_minority_permille: FREEZE_PERMILLE,
        client_hosts: 1,
        faults_ns: 70 * SECOND,
        calm_ns: 110 * SECOND,
        has_focus_areas: true,
        rate: 4,
        keys: 20,
        cluster: Some(cluster),
        ..store
    }
}

/// Returns a trial that is a file, which users can copy and edit.
fn of_file(name: &str, text: &str, store: Config) -> Config {
    let base = Config { scenario: "squall".to_owned(), ..squall(store) };
    let swarm = swarm(&base);
    record::parse_scenario(name.as_ref(), text, &[(base, swarm)], None).expect("a built-in scenario is valid")
}

/// Returns the trial of a matrix case, or of a failing call. Only the probes use the cluster, and with the
/// fast preset the bounds for the lost node expire within two minutes.
fn lasting_faults(store: Config) -> Config {
    let squall = squall(store);
    let idle = |it| Cluster { apps: 0, pods: 0, writes_per_ks: 0, calls_per_s: 0, fast_failover: true, ..it };
    Config {
        freeze_minority_permille: 0,
        faults_ns: 65 * SECOND,
        calm_ns: 50 * SECOND,
        rate: 1,
        has_focus_areas: false,
        workloads: Some(BTreeSet::new()),
        cluster: squall.cluster.clone().map(idle),
        ..squall
    }
}

/// Returns a trial that runs conformance tests: this many, or all if it is 0.
fn suite(store: Config, tests: u32) -> Config {
    let cluster = Cluster {
        nodes: 3,
        zones: 1,
        apps: 0,
        pods: 0,
        writes_per_ks: 0,
        calls_per_s: 0,
        extensions_permille: 0,
        fast_failover: false,
        size: Size::USUAL,
    };
    Config {
        one_more_permille: 0,
        client_hosts: 1,
        faults_ns: 60 * SECOND,
        calm_ns: 180 * SECOND,
        rate: 1,
        keys: 20,
        cluster: Some(cluster),
        tests: Some(tests),
        ..store
    }
}

/// Time in which all conformance tests finish without faults. Those that must run alone take most of it.
const SUITE_NS: Ns = 900 * SECOND;

/// Number of conformance tests in a trial with faults: enough to disturb each other, few enough for all to finish.
const TESTS_UNDER_FAULTS: u32 = 16;

/// Returns the standard orchestrator trial: ten simulated minutes, eight of them with faults. That is long enough for a
/// node to be considered lost, and for its pods to be evicted and started elsewhere while it is away.
fn deployments(store: Config) -> Config {
    let cluster = Cluster {
        nodes: 10,
        zones: 3,
        apps: 12,
        pods: 100,
        writes_per_ks: 1_000,
        calls_per_s: 10,
        extensions_permille: 300,
        fast_failover: false,
        size: Size::USUAL,
    };
    Config {
        one_more_permille: 0,
        faults_ns: 480 * SECOND,
        calm_ns: 120 * SECOND,
        rate: 4,
        keys: 20,
        cluster: Some(cluster),
        ..store
    }
}

/// Share of small-scenario trials in which a minority is never healed, in thousandths. It is high enough that the runs
/// for a source change include some, and low enough that most trials still check the recovery of all members.
const FREEZE_PERMILLE: u32 = 150;

/// Separates the choice of the topology from the other random choices that follow from a trial's seed.
const TOPOLOGY: u64 = 0x746f_706f_6c6f_6779;

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_scenario_that_is_listed_exists_and_no_other() {
        for (name, text) in SCENARIOS {
            assert_eq!(scenario(name).map(|config| config.scenario), Some(name.to_owned()));
            assert!(!text.is_empty());
        }
        assert_eq!(scenario("storm"), None);
    }
}
