//! Runs and checks one trial, from its settings and seed to its record.

use crate::setting::{self, Policy, Setting, TEST_SCENARIO};
use crate::{built_in, canary, machine};
pub use campaign::trial::CRASH;
pub use campaign::trial::STORE;
use faults::{Ns, Swarm};
use record::{
    Backend, Base, Case, Config, FaultRules, ReadApplication, Record, ScenarioError, TrialKind, UserWorkload,
};
use reports::Failure;
use serde::{Deserialize, Serialize};
use simulated::small;
use std::collections::BTreeSet;
use std::path::Path;
use std::time::{Duration, Instant};

/// Hash of the sources that this program was built from.
pub const BUILD: &str = env!("SEATRIAL_BUILD_HASH");

/// Every mark in the product's source with its location, as found by the build script.
pub const MARKS: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/marks.rs"));

/// Returns the texts of the marks that servers and nodes emit.
pub fn marks_of_product() -> BTreeSet<&'static str> {
    MARKS.iter().filter(|(_, place)| place.starts_with("cluster/")).map(|(text, _)| *text).collect()
}

/// A trial that was run and checked.
#[derive(Debug)]
pub struct JudgedTrial {
    /// The record, with its verdicts.
    pub record: Record,
    /// The whole event log, if it was kept.
    pub log: Option<String>,
    /// The cost of the simulation.
    pub cost: simulated::Cost,
    /// CPU time of the checkers.
    pub checkers_ns: u64,
}

/// Returns the configuration for these settings. The error is one sentence.
pub fn config(setting: &Setting) -> Result<Config, String> {
    let mut config = scenario(&setting.scenario)?;
    if config.shrunk.is_some() {
        let is_plain = setting.rate.or(setting.nodes).or(setting.pods).is_none()
            && setting.policy == Policy::Swarm
            && [Backend::default(), config.backend].contains(&backend(setting.backend, &config)?);
        let refusal = "a shrunk trial has all of its settings; edit its file, and omit --rate, --nodes, --pods, \
                       --policy and --backend";
        return if is_plain { Ok(config) } else { Err(refusal.to_owned()) };
    }
    let has_size = setting.rate.or(setting.nodes).or(setting.pods).is_some();
    if config.small.is_some() && (has_size || setting.policy != Policy::Swarm) {
        return Err(format!(
            "each seed of {:?} draws its own cluster and faults; omit --rate, --nodes, --pods and --policy",
            config.scenario
        ));
    }
    if config.kind() == TrialKind::Operations && (setting.rate.is_some() || setting.policy != Policy::Swarm) {
        return Err(format!(
            "the scenario {:?} draws its own work and faults; omit --rate and --policy",
            config.scenario
        ));
    }
    let is_too_small = setting.nodes.zip(config.cluster.as_ref()).is_some_and(|(nodes, own)| nodes < own.nodes);
    if config.kind().has_fixed_faults() && (setting.pods.is_some() || setting.policy != Policy::Swarm || is_too_small) {
        return Err(format!(
            "the scenario {:?} has fixed faults and pods; omit --policy and --pods, and use --nodes only to add nodes",
            config.scenario
        ));
    }
    if config.kind() == TrialKind::Application && setting.nodes.or(setting.pods).is_some() {
        return Err("the manifests and `topology` of this scenario set its size; omit --nodes and --pods".to_owned());
    }
    match setting.policy {
        Policy::Swarm => {}
        Policy::Uniform => config.rules = uniform_rules(&config),
    }
    config.backend = backend(setting.backend, &config)?;
    config.rate = setting.rate.unwrap_or(config.rate);
    match &mut config.cluster {
        Some(cluster) => {
            cluster.nodes = setting.nodes.unwrap_or(cluster.nodes);
            if let Some(pods) = setting.pods {
                // Keeps the scenario's number of pods per Deployment, and scales the number of Deployments.
                let per_app = (cluster.pods / cluster.apps.max(1)).max(1);
                (cluster.pods, cluster.apps) = (pods, pods.div_ceil(per_app));
            }
        }
        None if setting.nodes.or(setting.pods).is_some() => {
            return Err(format!("the scenario {:?} has no nodes or pods; omit --nodes and --pods", config.scenario));
        }
        None => {}
    }
    Ok(config)
}

/// Returns the simulator for such trials. The error is one sentence.
fn backend(asked: setting::Backend, config: &Config) -> Result<Backend, String> {
    match asked {
        setting::Backend::Madsim => Ok(Backend::Madsim),
        setting::Backend::Turmoil if config.kind() == TrialKind::Store => Ok(Backend::Turmoil),
        setting::Backend::Turmoil => {
            let stores = simulated::SCENARIOS.iter().map(|(name, _)| *name);
            let stores =
                stores.filter(|name| simulated::scenario(name).is_some_and(|config| config.kind() == TrialKind::Store));
            Err(format!(
                "--backend turmoil supports only the store, not {:?}; use one of the scenarios {}, or a file based on \
                 one",
                config.scenario,
                stores.collect::<Vec<_>>().join(", ")
            ))
        }
        setting::Backend::Both => Err(format!("--backend both is for `{} run`", crate::invocation::command())),
    }
}

/// Returns the scenario of this name, or reads it from a user's file of this name. The error is one sentence.
fn scenario(name: &str) -> Result<Config, String> {
    if let Some(config) = of_file(name) {
        let config = config.map_err(|error| error.to_string())?;
        let marks: Vec<&str> = MARKS.iter().map(|(text, _)| *text).collect();
        record::check_marks(&config, &marks)
            .map_err(|error| format!("{error}, and `{} marks` lists all", crate::invocation::command()))?;
        return Ok(config);
    }
    if setting::test_scenario().is_some() {
        return Err(format!(
            "no scenario of this test matches {name:?}; omit --scenario, or pass a path that ends in .toml"
        ));
    }
    if name == canary::NAME {
        return Ok(canary::config());
    }
    simulated::scenario(name).ok_or_else(|| {
        let names: Vec<&str> = simulated::SCENARIOS.iter().map(|(name, _)| *name).chain([canary::NAME]).collect();
        format!(
            "no scenario matches {name:?}; scenarios are: {}, and {}NAME for {}; to use a file, pass a path that \
             ends in .toml",
            names.join(", "),
            built_in::OUTAGES,
            Vec::from_iter(built_in::names(built_in::OUTAGES)).join(", ")
        )
    })
}

/// Reads a scenario that is a user's file or a built-in one. Returns `None` for other names.
fn of_file(name: &str) -> Option<Result<Config, ScenarioError>> {
    let Some(file) = name.strip_prefix(small::PREFIX).filter(|_| small::workload_of(name).is_none()) else {
        return read_file(name, false);
    };
    let refusal = || {
        let workload = record::nearest(file, UserWorkload::ALL.iter().map(|it| it.row().name)).unwrap_or_default();
        let (prefix, all) = (small::PREFIX, small::SCENARIO);
        ScenarioError::Application(format!(
            "{name} needs a .toml file with `manifests`, or a workload, as in {prefix}{workload}; to test all of \
             Seaworthy, use {all}"
        ))
    };
    let config = read_file(file, true).transpose().map(|config| config.and_then(small::of_application));
    Some(config.and_then(|config| config.ok_or_else(refusal)))
}

fn read_file(name: &str, brings_faults: bool) -> Option<Result<Config, ScenarioError>> {
    let of_test = setting::test_scenario();
    let has_default = of_test.is_some();
    let read = simulated::linked().map(|it| ReadApplication { read: it.read_application, has_default, brings_faults });
    if is_file(name) {
        return Some(record::read_scenario(Path::new(name), &bases(), read));
    }
    let text = match &of_test {
        Some(text) => (name == TEST_SCENARIO).then_some(text.as_str()),
        None => built_in::file(&format!("{name}.toml")),
    };
    Some(record::parse_scenario(Path::new(name), text?, &bases(), read))
}

/// Returns whether trials with these settings need [`simulated::link`].
pub fn needs_linked(setting: &Setting) -> bool {
    of_file(&setting.scenario) == Some(Err(ScenarioError::HasManifests))
        || config(setting).is_ok_and(|config| simulated::needs_linked(&config))
}

/// Returns the fault rules of a configuration: the kinds that random faults are chosen from, and the fixed faults of
/// every trial. Both are empty if faults are disabled.
pub fn rules(config: &Config) -> FaultRules {
    let swarm = simulated::swarm(config);
    if !config.faults {
        return FaultRules { swarm: Swarm { kinds: vec![], ..swarm }, injections: vec![], ranges: vec![] };
    }
    config.rules.clone().unwrap_or(FaultRules { swarm, injections: vec![], ranges: vec![] })
}

/// Returns rules that inject every kind of fault once in each trial, or `None` if faults are disabled.
///
/// That gives up to twice as many faults as a swarm, in which a third to a half of the kinds occur up to four times. So
/// the policies differ more in the variety of faults than in their number. Short trials are the exception, because
/// their swarms are narrowed to about half.
fn uniform_rules(config: &Config) -> Option<FaultRules> {
    let FaultRules { swarm, injections, ranges } = rules(config);
    let own_permille = swarm.kinds.iter().map(|kind| (*kind, 1000)).collect();
    config.faults.then_some(FaultRules { swarm: Swarm { most: 1, own_permille, ..swarm }, injections, ranges })
}

/// Returns whether a scenario's name is that of a file.
pub fn is_file(scenario: &str) -> bool {
    Path::new(scenario).extension().is_some_and(|extension| extension.eq_ignore_ascii_case("toml"))
}

/// Returns the scenarios that a user's scenario can extend. Those with fixed faults are files, which users copy
/// instead.
fn bases() -> Vec<Base> {
    let all = simulated::SCENARIOS.iter().filter_map(|(name, _)| simulated::scenario(name));
    all.filter(|config| {
        config.rules.is_none() && config.kind() != TrialKind::Operations && simulated::period(config).is_none()
    })
    .map(|config| (config.clone(), simulated::swarm(&config)))
    .collect()
}

/// Runs the trial on a thread of its own, and checks it on this thread.
pub fn judged(trial: simulated::Trial) -> JudgedTrial {
    let simulated::Outcome { mut record, log, cost } = simulated::run(canary::with_disks(trial));
    BUILD.clone_into(&mut record.build);
    machine::release_memory();
    let begun_ns = machine::cpu_ns();
    checkers::assess(&mut record);
    let checkers_ns = machine::cpu_ns() - begun_ns;
    JudgedTrial { record, log, cost, checkers_ns }
}

/// The beginning of the last line of a log's file, which is no event.
const SIGNATURE: &str = "# build ";

/// Returns the content of a log's file, whose last line names this build.
pub fn signed(log: &str) -> String {
    format!("{log}{SIGNATURE}{}\n", build_name())
}

/// Returns the events of a log's file.
pub fn unsigned(file: &[u8]) -> &[u8] {
    let last = file.trim_ascii_end().iter().rposition(|byte| *byte == b'\n').map_or(0, |at| at + 1);
    if file[last..].starts_with(SIGNATURE.as_bytes()) { &file[..last] } else { file }
}

/// Names this build by its hash and its commit.
pub fn build_name() -> String {
    record::build_name(BUILD, record::commit().as_deref())
}

/// Returns the wall-clock time after which a trial counts as hung. A trial of a store takes at most a second, and the
/// standard trial of an orchestrator half a minute. The rest is for loaded machines.
pub fn timeout(config: &Config) -> Duration {
    let pods = config.cluster.as_ref().map_or(0, |cluster| cluster.pods);
    // The manifests of an application decide its pods, and its nodes have room for them.
    let nodes = config.application.as_ref().map_or(0, |it| it.nodes.len() as u32);
    let for_size = Duration::from_secs(300) + Duration::from_secs(10) * pods + Duration::from_secs(100) * nodes;
    // A trial of days is mostly idle, and then runs many times as fast as real time.
    for_size.max(Duration::from_nanos(config.faults_ns + config.calm_ns) / 4)
}

/// A job that runs a variation of a failing trial, and returns whether it has the same failure.
#[derive(Debug, Serialize, Deserialize)]
pub struct Rerun {
    pub case: Case,
    #[serde(rename = "swerve")]
    pub reordering: Option<simulated::Reordering>,
}

impl campaign::Job for Rerun {
    type Output = bool;

    fn run(&self) -> anyhow::Result<bool> {
        let trial = simulated::Trial { reordering: self.reordering, ..simulated::of_case(&self.case) };
        Ok(failed(&judged(trial).record).contains(&self.case.fails))
    }

    fn timeout(&self) -> Duration {
        timeout(&self.case.config)
    }
}

/// Returns the most severe failure of a checked trial, by the name that [`failed`] uses. On a tie, returns the first.
pub fn most_severe(record: &Record) -> Option<String> {
    let first = Failure::first_of(record)?;
    // [`Failure`] calls a panic `panic`, while `failed` calls it `CRASH`.
    Some(if failed(record).contains(&first.what) { first.what } else { CRASH.to_owned() })
}

/// Returns the names of the failures in a checked trial: guarantees, and [`CRASH`].
pub fn failed(record: &Record) -> BTreeSet<String> {
    let violated = record.verdicts.iter().filter(|verdict| !verdict.violations.is_empty());
    let panicked = (!record.panics.is_empty()).then(|| CRASH.to_owned());
    violated.map(|verdict| verdict.guarantee.to_string()).chain(panicked).collect()
}

/// Returns the time at which a failure first occurred in a checked trial. `what` is a name returned by [`failed`].
pub fn failed_ns(record: &Record, what: &str) -> Option<Ns> {
    let violated = record.verdicts.iter().filter(|verdict| verdict.guarantee.to_string() == what);
    let violations = violated.flat_map(|verdict| &verdict.violations).map(|violation| violation.at_ns);
    let panics = record.panics.iter().filter(|_| what == CRASH).map(|panic| panic.at_ns);
    violations.chain(panics).min()
}

/// Returns the command that repeats a trial.
pub fn repeat(config: &Config, seed: u64) -> String {
    format!("{} replay --seed {seed}{}", crate::invocation::command(), setting_arguments(config))
}

/// Returns the arguments by which a trial differs from the default one. Empty, or with a leading space.
pub fn setting_arguments(config: &Config) -> String {
    let mut command = String::new();
    if config.scenario != setting::default_scenario() {
        command += &format!(" --scenario {}", reports::quoted(&config.scenario));
    }
    if config.backend != Backend::default() {
        command += &format!(" --backend {}", config.backend.name());
    }
    // If the scenario's file is gone, it is unknown which other settings were given.
    let Some(own) = scenario(&config.scenario).ok().filter(|it| it.small.is_none()) else { return command };
    if own.rate != config.rate {
        command += &format!(" --rate {}", config.rate);
    }
    if own.rules != config.rules && config.rules == uniform_rules(&own) {
        command += &format!(" --policy {}", Policy::Uniform.name());
    }
    if let (Some(own), Some(is)) = (own.cluster, &config.cluster) {
        if own.nodes != is.nodes {
            command += &format!(" --nodes {}", is.nodes);
        }
        if own.pods != is.pods {
            command += &format!(" --pods {}", is.pods);
        }
    }
    command
}

/// Checks that `count` seeds from `first` on form a range.
///
/// # Errors
/// Returns a usage error if its end overflows.
pub fn check_seeds(first: u64, count: u64) -> anyhow::Result<()> {
    match first.checked_add(count) {
        Some(_) => Ok(()),
        None => Err(campaign::usage(format!("--seed is too large; the last seed must be below {}", u64::MAX))),
    }
}

/// Converts nanoseconds to seconds, for display.
pub fn seconds(ns: Ns) -> f64 {
    ns as f64 / 1e9
}

/// Real time since the start of a trial that is not simulated.
#[derive(Clone, Copy, Debug)]
pub struct Clock(Instant);

impl Clock {
    /// Starts the clock.
    pub fn begin() -> Self {
        Self(Instant::now())
    }

    /// Returns the time since the start.
    pub fn now_ns(self) -> Ns {
        // 64 bits of nanoseconds cover 500 years.
        u64::try_from(self.0.elapsed().as_nanos()).unwrap_or(Ns::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use campaign::cargo;
    use faults::Kind;

    #[test]
    fn the_scenarios_that_are_shipped_can_be_tried_and_differ_from_their_base() {
        let root = cargo::root().expect("a checkout");
        let directory = root.join("workloads/scenarios");
        let files = std::fs::read_dir(&directory).expect("a folder").map(|entry| entry.expect("an entry").path());
        let mut count = 0;
        let aliases = std::fs::read_to_string(directory.join("aliases.txt")).expect("the aliases");
        let aliases = aliases.lines().filter_map(|line| line.split_once(':')).flat_map(|it| it.1.split_whitespace());
        let aliases = aliases.map(|name| directory.join(format!("{name}.toml")));
        for path in files.filter(|it| it.extension().is_some_and(|extension| extension == "toml")).chain(aliases) {
            let name = path.display().to_string();
            let config = config(&Setting { scenario: name.clone(), ..Setting::default() });
            let config = config.unwrap_or_else(|why| panic!("{why}"));
            assert!(
                bases().iter().all(|(base, _)| Config { scenario: name.clone(), ..base.clone() } != config),
                "{name}"
            );
            let schedule = simulated::trial(config, 1).schedule;
            assert!(!schedule.faults.is_empty(), "{name}: no faults");
            count += 1;
        }
        assert!(count >= 2, "there are {count}");
    }

    #[test]
    fn a_uniform_trial_has_each_kind_equally_often_and_repeats_as_uniform() {
        let uniform =
            |scenario: &str| Setting { scenario: scenario.into(), policy: Policy::Uniform, ..Setting::default() };
        for (name, kinds) in [("store", Kind::of_store().count()), ("deployments", Kind::all().count())] {
            let uniform = config(&uniform(name)).expect("there is one");
            assert!(repeat(&uniform, 3).ends_with(" --policy uniform"), "{}", repeat(&uniform, 3));
            let swarm = config(&Setting { scenario: name.into(), ..Setting::default() }).expect("there is one");
            assert!(!repeat(&swarm, 3).contains("--policy"));
            let (mut uniform_rules, mut swarming) = (0, 0);
            for seed in 0..40 {
                let trial = simulated::trial(uniform.clone(), seed);
                // A minority that is never healed is generated separately, whatever the policy.
                let drawn = trial.schedule.faults.into_iter().filter(|fault| !fault.outlasts());
                let faults: Vec<_> = drawn.collect();
                let on: BTreeSet<_> = faults.iter().map(|fault| fault.kind).collect();
                assert_eq!(on.len(), kinds, "seed {seed} of {name}");
                uniform_rules += faults.len();
                swarming += simulated::trial(swarm.clone(), seed).schedule.faults.len();
            }
            let share = uniform_rules * 100 / swarming;
            assert!((70..200).contains(&share), "{name}: {share} % of a swarm's faults");
        }
        let root = cargo::root().expect("a checkout");
        let file = root.join("workloads/scenarios/blackout.toml").display().to_string();
        let file = config(&uniform(&file)).expect("there is one");
        assert!(repeat(&file, 3).ends_with(".toml --policy uniform"));
        assert_eq!(config(&uniform("calm")).expect("there is one").rules, None, "it has no faults");
    }

    #[test]
    fn the_repeat_command_names_the_scenario_file_and_extra_flags() {
        let root = cargo::root().expect("a checkout");
        let scenario = root.join("workloads/scenarios/blackout.toml").display().to_string();
        let setting = Setting { scenario: scenario.clone(), rate: Some(77), ..Setting::default() };
        let config = config(&setting).expect("there is one");
        assert_eq!(repeat(&config, 3), format!("cargo trial replay --seed 3 --scenario {scenario} --rate 77"));
    }

    #[test]
    fn a_trial_under_turmoil_is_repeated_there() {
        let setting = Setting { scenario: STORE.into(), backend: setting::Backend::Turmoil, ..Setting::default() };
        let config = config(&setting).expect("a store alone");
        assert_eq!(repeat(&config, 3), "cargo trial replay --seed 3 --scenario store --backend turmoil");
        assert!(setting.arguments().contains(&"--backend=turmoil".to_owned()));
    }
}
