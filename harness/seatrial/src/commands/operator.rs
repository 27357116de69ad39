//! `operator`: builds an operator's crate for the simulator, and runs its program, which does the rest.

use crate::exit::Exit;
use crate::machine;
use anyhow::Context;
use clap::Args;
use clap::builder::{PossibleValuesParser, TypedValueParser};
use mutants::cargo;
use record::{OperatorOrders, StrikeKind};
use std::path::{Path, PathBuf};

/// Manifest of the example.
const EXAMPLE: &str = "workloads/replicated/Cargo.toml";

#[derive(Debug, Args)]
#[command(
    long_about = "Test an operator built with kube-rs against a simulated cluster.\n\nBuilds the operator's crate for the \
                  simulator. Its program must use the library in harness/suites/operator, whose documentation has an example. \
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

/// Returns a parser for the name of a kind of strike.
fn strike_kind() -> impl TypedValueParser<Value = StrikeKind> {
    PossibleValuesParser::new(StrikeKind::ALL.map(StrikeKind::name))
        .map(|name| StrikeKind::ALL.into_iter().find(|kind| kind.name() == name).unwrap_or_default())
}

/// Builds and runs the program, and returns its exit code.
///
/// # Errors
/// Fails outside of a checkout, or if cargo cannot be run.
pub fn operator(arguments: &Operator) -> anyhow::Result<Exit> {
    let root = cargo::root()?;
    let example = root.join(EXAMPLE);
    let manifest = arguments.manifest_path.as_deref().unwrap_or(&example);
    let orders = serde_json::to_string(&orders(arguments)).context("cannot serialize the orders")?;
    eprintln!("building {}", manifest.display());
    let mut command = cargo::run_operator(&root, manifest, arguments.bin.as_deref());
    let status = command.arg("--").arg(orders).status().context("cannot run cargo")?;
    Ok(Exit::of_program(status))
}

fn orders(arguments: &Operator) -> OperatorOrders {
    let Operator { manifest_path, bin, seeds, seed, strikes, jobs, out, plan, json } = arguments;
    OperatorOrders {
        seed: *seed,
        seeds: *seeds,
        strikes: strikes.clone(),
        jobs: machine::jobs(*jobs),
        out: out.clone(),
        plan: plan.clone(),
        json: *json,
        called: called(manifest_path.as_deref(), bin.as_deref()),
    }
}

/// Returns the command line that runs the same program again.
fn called(manifest_path: Option<&Path>, bin: Option<&str>) -> String {
    let mut called = "cargo trial operator".to_owned();
    if let Some(path) = manifest_path {
        called += &format!(" --manifest-path {}", path.display());
    }
    if let Some(bin) = bin {
        called += &format!(" --bin {bin}");
    }
    called
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_repeats_a_trial_names_the_same_program() {
        assert_eq!(called(None, None), "cargo trial operator");
        let path = Path::new("../mine/Cargo.toml");
        assert_eq!(called(Some(path), Some("b")), "cargo trial operator --manifest-path ../mine/Cargo.toml --bin b");
    }
}
