//! The command line.

use crate::shard::Shard;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, Parser, Subcommand, ValueEnum};
use faults::Kind;
pub use mutants::cli::{Backend, Mutants, Policy, jobs};
use real::Runtime;
use record::StrikeKind;
use std::ffi::OsString;
use std::path::PathBuf;

/// Test Seaworthy in a deterministic simulator that injects network, disk, clock and process faults
#[derive(Debug, Parser)]
#[command(name = "cargo trial", bin_name = "cargo trial", version, propagate_version = true, after_help = EXIT_CODES)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

const EXIT_CODES: &str = "\
Exit codes:
   0  all guarantees held
   1  the command itself failed, for example because a build failed
   2  invalid usage, or a record that is damaged or from another build
  10  a safety guarantee was violated
  11  a liveness guarantee was violated
  12  product code panicked, or a worker died
  13  two runs of the same seed differed
  14  a guarantee was never tested (checked from 100 seeds on)
 130  interrupted before any trial failed

To get started:
  cargo trial run --scenario self-healing";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Test whether your application survives lost nodes and zones, drains and rollouts
    Drill(crate::drills::Arguments),
    /// Run a trial for each seed and check the guarantees
    Run(Run),
    /// Play short generated scripts, and compare the results with Kubernetes and with undisturbed runs
    Scripts(crate::search::Scripts),
    /// Repeat a trial, compare it with its record, and write its full log
    Replay(Replay),
    /// Reduce a failing trial to the smallest that still fails
    Shrink(Shrink),
    /// Run each seed in the quick and the optimised build, and compare the logs byte by byte
    Determinism(Determinism),
    /// Measure simulated seconds per CPU second, and profile the CPU time
    Bench(Bench),
    /// Find the moment from which a failing trial was bound to fail
    Why(Why),
    /// Show the first event at which two runs differ
    Diff(Diff),
    /// Run trials for a given time, as the nightly CI job does
    Nightly(Nightly),
    /// Make one report from the shards of a campaign
    Merge(crate::merge::Arguments),
    /// Plant known bugs in a copy of the product, and check that the trials find them
    Mutants(Mutants),
    /// Inject faults into real processes under load, here or on other machines, and check their history
    Real(Real),
    /// Give Seaworthy and Kubernetes the same faults, and compare how they recover
    Recovery(crate::comparison::Options),
    /// Test an operator built with kube-rs against a simulated cluster
    Operator(Operator),
    /// List the rare situations marked in the product's source
    #[command(after_help = "Examples:\n  cargo trial marks")]
    Marks,
    /// Print the hash of the sources that this program was built from
    #[command(after_help = "Examples:\n  cargo trial build-hash")]
    BuildHash,
    /// Run the trials that arrive on standard input, for `run`
    #[command(hide = true)]
    Worker,
    /// Run the trials that arrive on standard input, for `shrink`
    #[command(hide = true)]
    Attempt,
    /// Play the script that arrives on standard input, for `scripts`
    #[command(hide = true)]
    ScriptWorker,
    /// Run the trials that arrive on standard input, for `why`
    #[command(hide = true)]
    Branch,
    /// Run the trials that arrive on standard input, for `bench`
    #[command(hide = true)]
    Measure,
    /// Write the log of one trial, for `determinism`
    #[command(hide = true)]
    Log(Log),
    /// Run another program that ends when this one's parent does, for `real`
    #[command(hide = true)]
    Tether {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<OsString>,
    },
}

/// The settings of a trial, without its seed.
#[derive(Clone, Debug, Default, Args)]
pub struct Setting {
    /// Scenario to run: the name of a built-in one, or a TOML file as described in docs/scenarios.md
    #[arg(long, value_name = "NAME|FILE.toml", default_value = crate::trial::DEFAULT_SCENARIO)]
    pub scenario: String,
    /// Simulator to use
    #[arg(long, value_enum, default_value_t = Backend::Madsim)]
    pub backend: Backend,
    /// Operations per simulated second, across all clients [default: set by the scenario]
    #[arg(long, value_name = "R", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub rate: Option<u32>,
    /// Number of nodes that run pods, in scenarios with an orchestrator [default: set by the scenario]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=5_000))]
    pub nodes: Option<u32>,
    /// Maximum number of pods that all Deployments together request [default: set by the scenario]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub pods: Option<u32>,
    /// How to choose faults
    #[arg(long, value_enum, default_value_t)]
    pub policy: Policy,
}

impl Setting {
    /// Returns the arguments for these settings.
    pub fn arguments(&self) -> Vec<String> {
        let mut arguments = vec![format!("--scenario={}", self.scenario)];
        if let Some(backend) = self.backend.to_possible_value() {
            arguments.push(format!("--backend={}", backend.get_name()));
        }
        let mut number = |name: &str, value: Option<u32>| {
            arguments.extend(value.map(|value| format!("--{name}={value}")));
        };
        number("rate", self.rate);
        number("nodes", self.nodes);
        number("pods", self.pods);
        arguments.push(format!("--policy={}", self.policy.name()));
        arguments
    }
}

/// Number of trials without `--seeds` and `--seed`: a minute's work on two cores.
pub const DEFAULT_SEEDS: u64 = 4;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial run                            four standard trials of a whole orchestrator, seeds 1 to 4
  cargo trial run --scenario self-healing    one fault of each family, and the loss of a node
  cargo trial run --scenario store --seeds 50   the store alone, which takes seconds
  cargo trial run --seeds 200 --jobs 8       seeds 1 to 200, eight at a time
  cargo trial run --seed 17                  only seed 17
  cargo trial run --seed 1000 --seeds 50     seeds 1000 to 1049
  cargo trial run --scenario workloads/scenarios/blackout.toml
  cargo trial run --scenario store --backend both --seeds 50   compare two simulators
  cargo trial run --json > trials.json
  cargo trial run --out nightly              write the report to nightly/index.html

Press Ctrl-C to stop early and get the verdict and report for the trials completed so far. Press it again to quit immediately.")]
pub struct Run {
    /// Number of seeds [default: 4, or 1 with --seed]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub seeds: Option<u64>,
    /// First seed; without --seeds, the only one [default: 1]
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    /// Run only share I of N of the seeds, counted from 0; `merge` combines the results
    #[arg(long, value_name = "I/N")]
    pub shard: Option<Shard>,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    #[command(flatten)]
    pub setting: Setting,
    /// Directory for the report (index.html, summary.md, junit.xml, report.json) and the records and logs of failed
    /// trials
    #[arg(long, value_name = "DIR", default_value = "target/trials")]
    pub out: PathBuf,
    /// Print JSON instead of the verdict
    #[arg(long)]
    pub json: bool,
    /// Also print the tables of all guarantees and faults, and a line for every failed trial
    #[arg(long, short, conflicts_with = "json")]
    pub verbose: bool,
    /// Stop starting trials after the first failure
    #[arg(long)]
    pub until_failure: bool,
    /// File for a short result, for `mutants`
    #[arg(long, hide = true)]
    pub brief: Option<PathBuf>,
    /// CPU seconds of the workers after which no further trial is started, for `mutants`
    #[arg(long, hide = true)]
    pub budget: Option<u64>,
}

/// Parses members and nodes, such as `3+10`.
fn hosts(text: &str) -> Result<(u32, u32), String> {
    let number = |text: &str, most: u32| text.parse().ok().filter(|number| (1..=most).contains(number));
    let parts = text.split_once('+').and_then(|(members, nodes)| Some((number(members, 9)?, number(nodes, 5_000)?)));
    parts.ok_or_else(|| "expected MEMBERS+NODES, such as 3+10, with 1 to 9 members and 1 to 5000 nodes".to_owned())
}

impl Run {
    /// Returns the requested seeds.
    pub fn seeds(&self) -> std::ops::Range<u64> {
        let first = self.seed.unwrap_or(1);
        let count = self.seeds.unwrap_or(if self.seed.is_some() { 1 } else { DEFAULT_SEEDS });
        first..first.saturating_add(count)
    }
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial replay --seed 17
  cargo trial replay --seed 17 --log 17.log
  cargo trial replay --seed 17 --html 17.html
  cargo trial replay target/trials/17.json
  cargo trial replay target/trials/17.toml   the trial as reduced by `shrink`")]
pub struct Replay {
    /// Record written by `run` (built from the same sources), or a `.toml` file written by `shrink`
    #[arg(value_name = "RECORD", required_unless_present = "seed", conflicts_with_all = ["seed", "scenario", "rate", "policy", "backend"])]
    pub record: Option<PathBuf>,
    /// Seed of the trial, instead of a record
    #[arg(long, value_name = "S")]
    pub seed: Option<u64>,
    #[command(flatten)]
    pub setting: Setting,
    /// File for the full log [default: target/trials/SEED.log]
    #[arg(long, value_name = "FILE")]
    pub log: Option<PathBuf>,
    /// File for an HTML page with the trial's timeline [default: none]
    #[arg(long, value_name = "FILE")]
    pub html: Option<PathBuf>,
    /// Also print the result of each guarantee, with its violations
    #[arg(long, short)]
    pub verbose: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial shrink target/trials/17.json
  cargo trial shrink target/trials/17.json --guarantee C20 --tries 300
  cargo trial shrink target/trials/17.toml   continue from an earlier result

The output file always holds the smallest failing trial found so far, so you can stop at any time.")]
pub struct Shrink {
    /// Failing trial: a record written by `run`, or a `.toml` file written by an earlier `shrink`
    #[arg(value_name = "RECORD")]
    pub record: PathBuf,
    /// Failure to preserve: a guarantee such as C20, or `crash` [default: the most severe]
    #[arg(long, value_name = "C", ignore_case = true)]
    pub guarantee: Option<String>,
    /// Maximum number of smaller trials to run
    #[arg(long, value_name = "N", default_value_t = 500, value_parser = clap::value_parser!(u32).range(1..=1_000_000))]
    pub tries: u32,
    /// Number of task schedules to try before a smaller trial counts as passing
    #[arg(long, value_name = "N", default_value_t = 4, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub orders: u64,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    /// File for the result [default: RECORD with the extension .toml]
    #[arg(long, value_name = "FILE")]
    pub out: Option<PathBuf>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial determinism --seeds 30
  cargo trial determinism --scenario scripts   generated scripts instead of a scenario
  cargo trial determinism --seed 17 --seeds 1")]
pub struct Determinism {
    /// Number of seeds
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub seeds: u64,
    /// First seed
    #[arg(long, value_name = "S", default_value_t = 1)]
    pub seed: u64,
    /// Compare two processes of this program, which saves compiling another build
    #[arg(long, alias = "optimised-only")]
    pub same_build: bool,
    #[command(flatten)]
    pub setting: Setting,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial bench --seeds 1                the standard trial, without its final period free of faults
  cargo trial bench --scenario store         the store alone
  cargo trial bench --scenario store --rate 30 --seeds 9
  cargo trial bench --hosts 3+10,5+50,5+200 --seeds 1   a table of several cluster sizes
  cargo trial bench --seconds 300 --json")]
pub struct Bench {
    /// Length of each trial, in simulated seconds [default: set by the scenario]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(10..=100_000))]
    pub seconds: Option<u64>,
    /// Store operations per simulated second; measures each rate in the list [default: 30,300, or set by the scenario
    /// if it has an orchestrator]
    #[arg(long, value_name = "R,...", value_delimiter = ',')]
    pub rate: Vec<u32>,
    /// Cluster sizes to measure, as members+nodes; clusters with more than ten nodes run five pods per node [default:
    /// set by the scenario]
    #[arg(long, value_name = "M+N,...", value_delimiter = ',', value_parser = hosts)]
    pub hosts: Vec<(u32, u32)>,
    /// Number of seeds to take the median of; each runs three times, which takes seconds for a store and two minutes
    /// for the standard trial
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u64).range(1..=1000))]
    pub seeds: u64,
    /// Scenario to run: the name of a built-in one, or a TOML file as described in docs/scenarios.md
    #[arg(long, value_name = "NAME|FILE.toml", default_value = crate::trial::DEFAULT_SCENARIO)]
    pub scenario: String,
    /// Print JSON instead of the table
    #[arg(long)]
    pub json: bool,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial why target/trials/17.json
  cargo trial why target/trials/17.toml --points 20 --ways 16
  cargo trial why target/trials/17.json --guarantee C20

Repeats the failing trial up to a series of instants, and runs ready tasks in a different order from there on, with the same
faults. The more of these runs fail, the more the outcome was already decided at that instant.")]
pub struct Why {
    /// Failing trial: a record written by `run`, or a `.toml` file written by `shrink`
    #[arg(value_name = "RECORD")]
    pub record: PathBuf,
    /// Failure to explain: a guarantee such as C20, or `crash` [default: the most severe]
    #[arg(long, value_name = "C", ignore_case = true)]
    pub guarantee: Option<String>,
    /// Number of instants to start with; half as many are added where the failure rate rises most
    #[arg(long, value_name = "N", default_value_t = 12, value_parser = clap::value_parser!(u32).range(2..=1000))]
    pub points: u32,
    /// Number of different task schedules to try from each instant
    #[arg(long, value_name = "N", default_value_t = 8, value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub ways: u32,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial diff 17.log 17-on-the-other-machine.log
  cargo trial diff target/trials/17.json target/trials/17.toml   a failing trial and its reduced version
  cargo trial diff 17 17.log                                     a new run of seed 17 and the log of an earlier one

The exit code is 0 if the runs are identical, and 13 if they differ.")]
pub struct Diff {
    /// First run: a log, a record, a trial as a `.toml` file, or a seed
    #[arg(value_name = "A")]
    pub left: String,
    /// Second run, in any of the same forms
    #[arg(value_name = "B")]
    pub right: String,
    /// Number of lines to show before the first difference, and from each run after it
    #[arg(long, value_name = "N", default_value_t = 5, value_parser = clap::value_parser!(u16).range(0..=1000))]
    pub context: u16,
    #[command(flatten)]
    pub setting: Setting,
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial nightly --minutes 60
  cargo trial nightly --minutes 60 --seed 20260131           repeat the trials of an earlier night
  cargo trial nightly --seed 20260131 --shard 0/4 --retry yesterday/failing.toml
  cargo trial nightly --minutes 240 --baseline last-green/seatrial --out night
  cargo trial nightly --minutes 10 --scenario store,workloads/scenarios/blackout.toml

Begins with a canary: a trial on disks that lose synced data, which must fail. If it passes, the testbed is broken: nothing else
runs, and the exit code is 1. After the canary come the seeds listed in harness/seatrial/regressions.toml, then new ones.

The results are in DIR/index.html and DIR/summary.md. Failures set the exit code, as for `run`; leads and changes do not.
docs/nightly.md describes them.")]
pub struct Nightly {
    /// Wall-clock time in minutes, after which no new trials start; shrinking may add a tenth, or at least 3 minutes
    #[arg(long, value_name = "M", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub minutes: u64,
    /// Number to derive new seeds from, such as the date [default: random, and printed]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(0..NIGHTS))]
    pub seed: Option<u64>,
    /// Run only share I of N of the seeds, counted from 0; `merge` combines the results
    #[arg(long, value_name = "I/N", requires = "seed")]
    pub shard: Option<Shard>,
    /// Also run the seeds in this file: the failing.toml of an earlier night
    #[arg(long, value_name = "FILE")]
    pub retry: Option<PathBuf>,
    /// The seatrial of an earlier build, such as that of the last green night; a lead that it does not raise is a failure
    #[arg(long, value_name = "PROGRAM")]
    pub baseline: Option<PathBuf>,
    /// Replay the recordings of this file, which `cargo compare` wrote, instead of the built-in ones; differences are leads
    #[arg(long, value_name = "FILE")]
    pub recordings: Option<PathBuf>,
    /// Scenarios to run, with equal shares of the CPU time; `scripts` stands for recorded and generated scripts
    #[arg(long, value_name = "NAME|FILE.toml,...", value_delimiter = ',', default_values_t = ["store", "squall", "deployments", "operations", crate::search::NAME].map(String::from))]
    pub scenario: Vec<String>,
    /// Percentage of the time to reserve for a sample of the mutants; `mutants` runs the whole board
    #[arg(long, value_name = "PERCENT", default_value_t = 0, value_parser = clap::value_parser!(u8).range(0..=90))]
    pub mutants: u8,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    /// Directory for reports, and for records and logs of failed trials
    #[arg(long, value_name = "DIR", default_value = "target/nightly")]
    pub out: PathBuf,
    /// Also print the tables of all guarantees and faults
    #[arg(long, short)]
    pub verbose: bool,
}

/// Limit for the number of a night. It keeps all seeds small enough for readers of JSON to represent them exactly.
pub const NIGHTS: u64 = 1 << 32;

#[derive(Debug, Args)]
#[command(
    long_about = "Test an operator built with kube-rs against a simulated cluster.\n\nBuilds the operator's crate for the \
                  simulator. Its program must use the library in harness/operator, whose documentation has an example. \
                  Each trial injects a few faults: it crashes the operator before or after a write, or delays or drops \
                  events of its watches. At the end, the cluster must be in the same state as after a run without \
                  faults. Failing trials are reduced to the fewest faults that still cause the failure.",
    after_help = "\
Examples:
  cargo trial operator                                the example, workloads/replicated
  cargo trial operator --bin planted-crash            the example with a planted bug
  cargo trial operator --manifest-path ../mine/Cargo.toml --seeds 200
  cargo trial operator --strikes crash --seeds 50     only crashes
  cargo trial operator --bin planted-crash --plan target/operator/22.toml
                                                      repeat one trial and print its log

The exit code is 0 if all trials held, 11 if some failed, and 2 if the users' script is invalid. The first build takes minutes,
because kube is large."
)]
pub struct Operator {
    /// Path to the Cargo.toml of the operator's crate [default: the example's]
    #[arg(long, value_name = "FILE")]
    pub manifest_path: Option<PathBuf>,
    /// Binary of the crate to run [default: the crate's default binary]
    #[arg(long, value_name = "NAME")]
    pub bin: Option<String>,
    /// Number of seeds
    #[arg(long, value_name = "N", default_value_t = 30, value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub seeds: u64,
    /// First seed
    #[arg(long, value_name = "S", default_value_t = 1)]
    pub seed: u64,
    /// Kinds of fault to inject
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', default_values_t = StrikeKind::ALL, value_parser = strike_kind())]
    pub strikes: Vec<StrikeKind>,
    /// Number of concurrent trials [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    /// Directory for the reduced plans of failed trials
    #[arg(long, value_name = "DIR", default_value = "target/operator")]
    pub out: PathBuf,
    /// Run only the trial described in this file, and print its log
    #[arg(long, value_name = "FILE", conflicts_with_all = ["seeds", "seed", "strikes"])]
    pub plan: Option<PathBuf>,
    /// Print JSON instead of the table
    #[arg(long)]
    pub json: bool,
}

/// Returns a parser for the name of a container runtime.
fn runtime() -> impl TypedValueParser<Value = Runtime> {
    PossibleValuesParser::new(Runtime::ALL.map(Runtime::name))
        .map(|name| Runtime::ALL.into_iter().find(|runtime| runtime.name() == name).unwrap_or_default())
}

/// Returns a parser for the name of a kind of fault that can strike real hosts.
fn real_kind() -> impl TypedValueParser<Value = Kind> {
    PossibleValuesParser::new(real::kinds().into_iter().map(Kind::name))
        .try_map(|name| real::kinds().into_iter().find(|kind| kind.name() == name).ok_or("no such kind"))
}

/// The orchestrators that `real` can test.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum System {
    #[default]
    Seaworthy,
    Kubernetes,
}

/// Returns a parser for the name of a kind of strike.
fn strike_kind() -> impl TypedValueParser<Value = StrikeKind> {
    PossibleValuesParser::new(StrikeKind::ALL.map(StrikeKind::name))
        .map(|name| StrikeKind::ALL.into_iter().find(|kind| kind.name() == name).unwrap_or_default())
}

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  cargo trial real                           a store, 50 kills, about two minutes
  cargo trial real --kills 5                 what CI does
  cargo trial real --kills 200 --rate 500 --seconds 600
  cargo trial real --minutes 10              an orchestrator: three servers, five nodes and users
  cargo trial real --minutes 5 --runtime containerd
                                             the same with three nodes and real containers, as root
  cargo trial real --minutes 10 --hosts hosts.toml --dry-run
                                             check machines over SSH, and print the faults that would strike them

With --minutes, a cluster runs under faults and then for two minutes without. Faults that the hosts do not support are listed as
left out: partitions, loss, delay and full disks need root, and clock steps and reboots need --hosts. Each host heals its faults and
removes its processes by itself, even if this program is killed. See docs/real-trials.md.")]
#[command(group = clap::ArgGroup::new("uses_hosts").args(["minutes", "clean"]))]
#[command(group = clap::ArgGroup::new("store").args(["kills", "rate", "seconds"]).multiple(true)
    .conflicts_with_all(["system", "hosts", "faults", "mutants", "dry_run", "clean", "keep"]))]
pub struct Real {
    /// Test a whole orchestrator instead of a store, and inject faults for this many minutes
    #[arg(long, value_name = "M", conflicts_with_all = ["kills", "rate", "seconds"], value_parser = clap::value_parser!(u32).range(1..=1_000))]
    pub minutes: Option<u32>,
    /// Container runtime of the nodes: `hollow` for programs in memory, `containerd` for real containers
    #[arg(long, value_name = "RUNTIME", default_value = Runtime::Hollow.name(), default_value_if("system", "kubernetes", Runtime::Containerd.name()), requires_if(Runtime::Containerd.name(), "minutes"), value_parser = runtime())]
    pub runtime: Runtime,
    /// Orchestrator to test
    #[arg(long, value_enum, default_value_t, requires = "minutes")]
    pub system: System,
    /// Directory with etcd and the programs of Kubernetes [default: where `harness/compare/kubernetes.sh install` puts them]
    #[arg(long, value_name = "DIR", requires = "system")]
    pub programs: Option<PathBuf>,
    /// Keep Seaworthy's state in this etcd program, with a member on each server; implies --outside
    #[arg(long, value_name = "FILE", requires = "minutes")]
    pub etcd: Option<PathBuf>,
    /// Judge Seaworthy as Kubernetes is judged: only by clients, watches and containers
    #[arg(long, requires = "minutes")]
    pub outside: bool,
    /// Judge the record of an earlier trial again, list its violations, and run no trial
    #[arg(long, value_name = "FILE", exclusive = true)]
    pub judge: Option<PathBuf>,
    /// TOML file with disposable machines to use over SSH [default: hosts on this machine]
    #[arg(long, value_name = "FILE", requires = "uses_hosts")]
    pub hosts: Option<PathBuf>,
    /// Kinds of fault to inject [default: all]
    #[arg(long, value_name = "KIND,...", value_delimiter = ',', requires = "minutes", value_parser = real_kind())]
    pub faults: Vec<Kind>,
    /// Bugs to plant in `seaworthy`, or to switch on in a --program that has them
    #[arg(long, value_name = "NAME,...", value_delimiter = ',', requires = "minutes")]
    pub mutants: Vec<String>,
    /// Check the hosts and print the plan, without changing anything
    #[arg(long, requires = "minutes", conflicts_with_all = ["json", "clean"])]
    pub dry_run: bool,
    /// Remove what an earlier run has left on the machines of --hosts, and run no trial
    #[arg(long, requires = "hosts")]
    pub clean: bool,
    /// Keep the record, report and logs even if the trial holds
    #[arg(long, requires = "minutes")]
    pub keep: bool,
    /// Number of times to kill and restart a random member
    #[arg(long, value_name = "N", default_value_t = 50, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub kills: u32,
    /// Operations per second, across all clients
    #[arg(long, value_name = "R", default_value_t = 100, value_parser = clap::value_parser!(u32).range(1..=100_000))]
    pub rate: u32,
    /// Time over which to spread the kills, in seconds [default: two per kill]
    #[arg(long, value_name = "S", value_parser = clap::value_parser!(u64).range(1..=1_000_000))]
    pub seconds: Option<u64>,
    /// Seed for the kills and operations; the same seed repeats these, but not their timing on a real machine
    #[arg(long, value_name = "S", default_value_t = 1)]
    pub seed: u64,
    /// Directory for the data, logs and record of a failed trial
    #[arg(long, value_name = "DIR", default_value = "target/trials")]
    pub out: PathBuf,
    /// Path of a `seaworthy` binary [default: built by cargo]
    #[arg(long, value_name = "FILE")]
    pub program: Option<PathBuf>,
    /// Print JSON instead of the verdict
    #[arg(long)]
    pub json: bool,
    /// Also print the tables of all guarantees and faults
    #[arg(long, short, conflicts_with = "json")]
    pub verbose: bool,
}

#[derive(Debug, Args)]
pub struct Log {
    #[arg(long)]
    pub seed: u64,
    #[command(flatten)]
    pub setting: Setting,
    #[arg(long)]
    pub out: PathBuf,
}

#[cfg(test)]
mod tests {
    use super::*;
    use clap::CommandFactory;

    fn run(words: &[&str]) -> Run {
        match Cli::try_parse_from([&["cargo trial", "run"], words].concat()).expect("good arguments").command {
            Command::Run(run) => run,
            other => panic!("not a run: {other:?}"),
        }
    }

    #[test]
    fn seeds_begin_where_they_are_told() {
        assert_eq!(run(&[]).seeds(), 1..5);
        assert_eq!(run(&["--seed", "17"]).seeds(), 17..18);
        assert_eq!(run(&["--seeds", "3"]).seeds(), 1..4);
        assert_eq!(run(&["--seed", "17", "--seeds", "3"]).seeds(), 17..20);
    }

    #[test]
    fn a_policy_that_is_gone_means_the_default_one() {
        assert_eq!(run(&["--policy", "guided"]).setting.policy, Policy::default());
    }

    #[test]
    fn every_command_shows_examples_and_the_whole_is_consistent() {
        let cli = Cli::command();
        cli.clone().debug_assert();
        for command in cli.get_subcommands().filter(|command| !command.is_hide_set()) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("cargo trial"), "{} has no examples", command.get_name());
        }
    }

    #[test]
    fn wrong_usage_is_refused_with_code_2() {
        let wrong: [&[&str]; 17] = [
            &["run", "--shard", "4/4"],
            &["run", "--shard", "0/0"],
            &["scripts", "--shard", "1"],
            &["nightly", "--shard", "0/2"],
            &["run", "--wrong"],
            &["run", "--seeds", "0"],
            &["bench", "--hosts", "3"],
            &["bench", "--hosts", "3+10,0+5"],
            &["run", "--jobs", "many"],
            &["replay"],
            &["replay", "r.json", "--seed", "1"],
            &["real", "--minutes", "2", "--kills", "5"],
            &["real", "--runtime", "containerd"],
            &["fly"],
            &["run", "--policy", "lucky"],
            &["replay", "r.toml", "--policy", "guided"],
            &["mutants", "--compare", "--policy", "guided"],
        ];
        for words in wrong {
            let error = Cli::try_parse_from([&["cargo trial"], words].concat()).expect_err("wrong");
            assert_eq!(error.exit_code(), 2, "{words:?}");
        }
    }
}
