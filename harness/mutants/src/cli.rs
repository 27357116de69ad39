//! The arguments of `cargo mutants`, and the methods of the default search.

use crate::patch::Patch;
use clap::{Args, ValueEnum};

/// A method of the default search.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
pub enum Method {
    /// Recordings of Kubernetes
    Kubernetes,
    /// Generated scripts, checked once the cluster is idle
    Rest,
    /// Generated scripts in which one call fails or is delayed
    Disturbance,
    /// Trials of the store alone
    Store,
    /// Small trials, each aimed at a few workloads
    Small,
    /// Nodes that lose their servers, their rules and their disks
    BadWeek,
    /// The matrix of faults that never end
    LastingFaults,
    /// The sweep of failing calls to the machine
    FailingCalls,
    /// Nodes, volumes and load balancers of a cloud
    Cloud,
    /// The whole program, run by an administrator
    Operations,
    /// Short trials of an orchestrator
    Squall,
}

impl Method {
    /// All methods. Those with cheap runs come first, because each bug that is found costs a bisection.
    pub const ALL: [Self; 11] = [
        Self::Kubernetes,
        Self::Rest,
        Self::Disturbance,
        Self::Store,
        Self::Small,
        Self::BadWeek,
        Self::LastingFaults,
        Self::FailingCalls,
        Self::Cloud,
        Self::Operations,
        Self::Squall,
    ];

    /// Returns the name of its oracle or scenario.
    pub fn name(self) -> &'static str {
        self.row().0
    }

    /// Returns the method's share of the CPU time. Later methods get any time that it does not use.
    pub(crate) fn share(self) -> f64 {
        self.row().1
    }

    /// Returns the CPU seconds after which a simulation is stopped: at least ten times what most take.
    pub(crate) fn limit_s(self) -> f64 {
        self.row().2
    }

    fn row(self) -> (&'static str, f64, f64) {
        match self {
            Self::Kubernetes => ("kubernetes", 0.04, 5.0),
            Self::Rest => ("rest", 0.03, 5.0),
            Self::Disturbance => ("disturbance", 0.02, 5.0),
            Self::Store => ("store", 0.03, 5.0),
            Self::Small => ("small", 0.62, 12.0),
            Self::BadWeek => ("bad-week", 0.01, 20.0),
            Self::LastingFaults => ("lasting-faults", 0.09, 20.0),
            Self::FailingCalls => ("failing-calls", 0.03, 20.0),
            Self::Cloud => ("cloud", 0.04, 30.0),
            Self::Operations => ("operations", 0.04, 60.0),
            Self::Squall => ("squall", 0.05, 20.0),
        }
    }

    /// Returns whether its cases are scripts, and not trials.
    pub(crate) fn has_scripts(self) -> bool {
        matches!(self, Self::Kubernetes | Self::Rest | Self::Disturbance)
    }

    /// Returns whether its runs include the code of a patch. Scripts run without Raft.
    pub(crate) fn can_reach(self, patch: &Patch) -> bool {
        if self.has_scripts() {
            return !patch.files.iter().any(|it| it.path.starts_with("cluster/store/raft/"));
        }
        self != Self::Store || patch.store_files() > 0
    }
}

/// Default CPU time of the default search, in seconds: for all mutants, for one round, and for mutants selected by
/// name.
const ALL_MUTANTS_SEARCH_S: u64 = 120 * 60;
const ROUND_SEARCH_S: u64 = 30 * 60;
const NAMED_SEARCH_S: u64 = 20 * 60;

#[derive(Debug, Args)]
#[command(after_help = "\
Examples:
  # All of harness/mutants/patches, except rounds
  cargo trial mutants
  # A single mutant
  cargo trial mutants vote-not-persisted
  # A set of fresh bugs
  cargo trial mutants --round 7
  # Keep each result in the repository
  cargo trial mutants --save
  # Continue an interrupted run
  cargo trial mutants --resume
  # Five CPU minutes of small trials, then reduce the failures
  cargo trial mutants --search 300 --methods small --shrink
  # Only check that every patch applies
  cargo trial mutants --check

A mutant is a bug that a patch plants in a copy of the product, and a control is a harmless patch. All bugs share the \
runs of the default search, which knows nothing about them.

The results are kept in target/mutants. The exit code is 0 if at least 90% of the bugs were found, no control was \
flagged and every mutant was built.")]
pub struct Mutants {
    /// Names of patches, without `.patch` [default: all]
    #[arg(value_name = "NAME")]
    pub names: Vec<String>,
    /// Try the patches with the header `Round: N`, with separate results
    #[arg(long, value_name = "N")]
    pub round: Option<u32>,
    /// CPU time of the search in seconds, for all bugs together [default: 7200, 1800 with --round, or 1200 with NAME]
    #[arg(long, value_name = "CPU-SECONDS", value_parser = clap::value_parser!(u64).range(1..=10_000_000))]
    pub search: Option<u64>,
    /// Methods of the default search, in order
    #[arg(long, value_enum, value_delimiter = ',', default_values_t = Method::ALL)]
    pub methods: Vec<Method>,
    /// Number of worker processes [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub jobs: Option<u16>,
    /// Reuse earlier results if neither the sources nor the patch have changed
    #[arg(long)]
    pub resume: bool,
    /// Write each mutant's result to harness/mutants/patches/results.tsv, beside those of the others
    #[arg(long, conflicts_with = "check")]
    pub save: bool,
    /// Shrink the first failing trial of each mutant found, and show how many faults it still needs
    #[arg(long)]
    pub shrink: bool,
    /// Only check that every patch applies, and list the mutants with their numbers, guarantees and sources
    #[arg(long)]
    pub check: bool,
    /// Print JSON instead of the table
    #[arg(long)]
    pub json: bool,
}

impl Mutants {
    /// Returns the CPU time of the search, in seconds.
    pub(crate) fn search_s(&self) -> u64 {
        self.search.unwrap_or(match (self.round, self.names.is_empty()) {
            (Some(_), _) => ROUND_SEARCH_S,
            (None, true) => ALL_MUTANTS_SEARCH_S,
            (None, false) => NAMED_SEARCH_S,
        })
    }
}
