//! The command line.

use crate::commands::{
    bench, determinism, diff, drill, kinds, log, merge, nightly, operator, real, recovery, replay, scripts, shrink, why,
};
use clap::{CommandFactory, Parser, Subcommand};
use mutants::cli::Mutants;
use seaworthy::cli::{help, version};
use std::ffi::OsString;
use trials::run;

/// Test Seaworthy in a deterministic simulator that injects network, disk, clock and process faults
#[derive(Debug, Parser)]
#[command(name = "cargo trial", bin_name = "cargo trial", version, propagate_version = true, after_help = EXIT_CODES)]
pub struct Cli {
    #[command(subcommand)]
    pub command: Command,
}

/// The commands, grouped by purpose for the help text.
const GROUPS: [(&str, &[&str]); 4] = [
    ("Test Seaworthy", &["run", "faults", "scripts", "real", "recovery", "nightly", "merge"]),
    ("Test your application or operator", &["drill", "operator"]),
    ("Investigate a failure", &["replay", "shrink", "why", "diff"]),
    ("Develop the testbed", &["mutants", "determinism", "bench", "marks", "build-hash"]),
];

/// Returns the command-line parser.
pub fn parser() -> clap::Command {
    let version = version::text(&version::build(commit::describe!()));
    help::grouped(Cli::command(), &GROUPS).version(&*version.leak())
}

const EXIT_CODES: &str = "\
Exit codes:
   0  all guarantees held
   1  the command itself failed, for example because a build failed
   2  invalid usage or input, such as a record from another build
  10  a safety guarantee was violated: something happened that must never happen
  11  a liveness guarantee was violated: something did not happen in time; or
      your application or operator failed
  12  product code panicked, or a worker died
  13  two runs of the same seed differed
  14  a written fault never fired, an outage was left unjudged, or (from 100
      seeds on) a guarantee was never tested
 130  interrupted before any trial failed

To get started:
  cargo trial run --scenario self-healing";

#[derive(Debug, Subcommand)]
pub enum Command {
    /// Test whether your application survives lost nodes and zones, drains and rollouts
    Drill(drill::Arguments),
    Run(run::Run),
    /// Run short sequences of API requests, and compare the results with Kubernetes and with fault-free runs
    Scripts(scripts::Scripts),
    /// Repeat a trial, compare it with its record, and write its full log
    Replay(replay::Replay),
    /// Reduce a failing trial to the smallest that still fails
    Shrink(shrink::Shrink),
    /// Run each seed in the quick and the optimised build, and compare the logs byte by byte
    Determinism(determinism::Determinism),
    /// Measure simulated seconds per CPU second, and profile the CPU time
    Bench(bench::Bench),
    /// Find the moment from which a failing trial was bound to fail
    Why(why::Why),
    /// Show the first event at which two runs differ
    Diff(diff::Diff),
    /// Run trials for a given time, as the nightly CI job does
    Nightly(nightly::Nightly),
    /// Make one report from the shards of a run on several machines
    Merge(merge::Arguments),
    /// Plant known bugs in a copy of the product, and check that the trials find them
    Mutants(Mutants),
    /// Inject faults into real processes under load, here or on other machines, and check their history
    Real(real::Real),
    /// Give Seaworthy and Kubernetes the same faults, and compare how they recover
    Recovery(recovery::Options),
    /// Test whether your operator survives crashes, failed writes and late watches
    Operator(operator::Operator),
    /// List the kinds of faults, each with an example for a scenario file
    Faults(kinds::Arguments),
    /// List the coverage marks: rare branches in the product's source that trials count
    #[command(after_help = "Examples:\n  cargo trial marks")]
    Marks,
    /// Print the hash of the sources that this program was built from
    #[command(after_help = "Examples:\n  cargo trial build-hash")]
    BuildHash,
    /// Write the log of one trial, for `determinism`
    #[command(hide = true)]
    Log(log::Log),
    /// Run another program that ends when this one's parent does, for `real`
    #[command(hide = true)]
    Tether {
        #[arg(trailing_var_arg = true, allow_hyphen_values = true, required = true)]
        command: Vec<OsString>,
    },
}

#[cfg(test)]
mod tests {
    use super::*;
    use trials::setting::Policy;

    fn run(words: &[&str]) -> run::Run {
        match Cli::try_parse_from([&["cargo trial", "run"], words].concat()).expect("good arguments").command {
            Command::Run(run) => run,
            other => panic!("not a run: {other:?}"),
        }
    }

    #[test]
    fn seeds_start_at_the_given_one() {
        assert_eq!(run(&[]).seeds(), 1..5);
        assert_eq!(run(&["--seed", "17"]).seeds(), 17..18);
        assert_eq!(run(&["--seeds", "3"]).seeds(), 1..4);
        assert_eq!(run(&["--seed", "17", "--seeds", "3"]).seeds(), 17..20);
    }

    #[test]
    fn a_removed_policy_means_the_default_one() {
        assert_eq!(run(&["--policy", "guided"]).setting.policy, Policy::default());
    }

    #[test]
    fn every_command_has_examples_and_the_parser_is_consistent() {
        let cli = Cli::command();
        cli.clone().debug_assert();
        for command in cli.get_subcommands().filter(|command| !command.is_hide_set()) {
            let help = command.get_after_help().map(ToString::to_string).unwrap_or_default();
            assert!(help.contains("cargo trial"), "{} has no examples", command.get_name());
        }
    }

    #[test]
    fn the_help_is_complete_and_fits() {
        assert_eq!(help::flaws(&mut parser()), [""; 0]);
    }

    #[test]
    fn the_help_lists_commands_under_their_headings() {
        let help = parser().render_help().to_string();
        for part in [
            "\n\nTest your application or operator:\n  drill        Test whether your application",
            "\n\nOptions:\n  -h, --help",
            "\n\nExit codes:\n",
        ] {
            assert!(help.contains(part), "{help}");
        }
    }

    #[test]
    fn only_a_run_that_chooses_no_trials_is_a_quick_one() {
        let scenario = |line: &str| {
            let matches = Cli::command().get_matches_from(["cargo trial"].into_iter().chain(line.split(' ')));
            matches.subcommand().unwrap().1.get_one::<String>("scenario").unwrap().clone()
        };
        for line in ["run", "run --jobs 1 --json"] {
            assert_eq!(scenario(line), "squall", "{line}");
        }
        for line in
            ["run --seed 7", "run --seeds 4", "run --nodes 5", "run --pods 9", "run --rate 2", "replay --seed 7"]
        {
            assert_eq!(scenario(line), "deployments", "{line}");
        }
        assert_eq!(scenario("run --seed 7 --scenario store"), "store");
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
