//! The flags of `real`.

use clap::builder::{PossibleValuesParser, TypedValueParser};
use clap::{Args, ValueEnum};
use faults::Kind;
use real::Runtime;
use std::path::PathBuf;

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
removes its processes by itself, even if this program is killed. See docs/testbed/real-trials.md.")]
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
    /// Directory with etcd and the programs of Kubernetes [default: where `harness/upstream/compare/kubernetes.sh install` puts them]
    #[arg(long, value_name = "DIR", requires = "system")]
    pub programs: Option<PathBuf>,
    /// Keep Seaworthy's state in this etcd program, with a member on each server; implies --outside
    #[arg(long, value_name = "FILE", requires = "minutes")]
    pub etcd: Option<PathBuf>,
    /// Judge Seaworthy as Kubernetes is judged: only by clients, watches and containers, without its store and logs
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
