//! `scripts`: runs scripts in the simulator under several oracles, and shrinks those that fail.
//!
//! ```text
//! seeds ─▶ cases ─▶ runner ─▶ worker: one case ─▶ a process for each of its simulations
//!                      └─▶ failures by cause ─▶ the first of each is shrunk ─▶ script, kubectl commands, reports
//! ```

mod baseline;
mod case;
mod night;
mod report;
mod search;

pub use baseline::Baseline;
pub use case::{Job, log};
pub use night::NightScripts;
pub use report::Report;

use anstream::{print, println};
use campaign::{Exit, Flags, Runner, Suite, usage};
use case::{Case, Oracle};
use search::Search;
use std::path::PathBuf;
use trials::trial::BUILD;

/// The scenario name that selects scripts in `nightly` and `determinism`.
pub const NAME: &str = "scripts";
/// Maximum number of seeds: more than a nightly run can try.
const MAX_COUNT: u64 = 10_000_000;

const EXAMPLES: &str = "\
Examples:
  # Seeds 1 to 20, checked in all ways
  cargo trial scripts
  # Seeds 1000 to 1049
  cargo trial scripts --seed 1000 --count 50
  cargo trial scripts --seconds 600 --oracle rest,disturbance
  # Replay all recordings of Kubernetes
  cargo trial scripts --oracle kubernetes
  # Repeat and shrink one failure
  cargo trial scripts --case rest/17
  cargo trial scripts --seed 17 --print yaml > mine.yaml
  cargo trial scripts --file mine.yaml
  cargo trial scripts --oracle baseline --baseline old/seatrial --seconds 300

A script is a few steps of a user on a small cluster, and an oracle is a way to check it; see \
docs/testbed/scripts.md. The exit code is 10 if a script fails, and 12 after a panic.";

/// Arguments of `scripts`.
#[derive(Clone, Debug, Default, clap::Args)]
#[command(after_help = EXAMPLES)]
#[command(mut_arg("out", |it| it.default_value("target/scripts")))]
pub struct Scripts {
    /// First seed, which also numbers the recordings and the scripts of a file [default: 1]
    #[arg(long, value_name = "S")]
    seed: Option<u64>,
    /// Number of seeds [default: 20, or 1 with --seed, or all scripts of a file, or as many as fit into --seconds]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=MAX_COUNT))]
    count: Option<u64>,
    /// Wall-clock time after which no further script starts
    #[arg(long, value_name = "T", value_parser = clap::value_parser!(u64).range(1..))]
    seconds: Option<u64>,
    /// Ways to check a script [default: all; `baseline` only with --baseline]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    oracle: Vec<Oracle>,
    /// Maximum number of disturbances (single calls that fail or are delayed) to try for each script
    #[arg(long, value_name = "N", default_value_t = scripted::disturb::DEFAULT_LIMIT)]
    disturbances: usize,
    /// Run the scripts of this file instead of generated ones
    #[arg(long, value_name = "FILE")]
    file: Option<PathBuf>,
    /// Replay the recordings of this file, which `cargo compare` wrote, instead of the built-in ones
    #[arg(long, value_name = "FILE", conflicts_with = "file")]
    recordings: Option<PathBuf>,
    /// The seatrial of an earlier build, to compare with
    #[arg(long, value_name = "PROGRAM")]
    baseline: Option<PathBuf>,
    /// Run only this case, as named by a failure
    #[arg(long, conflicts_with_all = ["seed", "count", "oracle", "shard", "retry"])]
    case: Option<Case>,
    /// Print the scripts instead of running them
    #[arg(long, value_name = "FORM", conflicts_with_all = ["json", "seconds", "shard", "retry"])]
    print: Option<Form>,
    /// Report failures without shrinking them
    #[arg(long)]
    no_shrink: bool,
    #[command(flatten)]
    flags: Flags,
    /// File for a short result, for `mutants`
    #[arg(long, hide = true)]
    brief: Option<PathBuf>,
}

#[derive(Clone, Copy, Debug, clap::ValueEnum)]
enum Form {
    /// A file for --file
    Yaml,
    /// Manifests and kubectl commands, for bash
    Kubectl,
    /// The events and objects of the first script's run without restarts or disturbances
    Log,
    /// The result and the course of each of its steps, as JSON
    Trace,
}

/// Runs the command.
///
/// # Errors
/// Fails if the machine cannot start workers or write files.
pub fn command(arguments: &Scripts) -> anyhow::Result<Exit> {
    arguments.flags.check_out()?;
    let baseline = arguments.baseline.as_deref().map(Baseline::open).transpose().map_err(usage)?;
    let search = Search::new(arguments.clone(), baseline.as_ref()).map_err(usage)?;
    let Some(form) = arguments.print else { return judge(arguments, search) };
    let oracle = search.cases().take(Oracle::ALL.len()).map(|it| it.oracle).max();
    for case in search.cases().filter(|it| Some(it.oracle) == oracle) {
        let script = search.script(&case)?;
        match form {
            Form::Yaml => print!("{script}"),
            Form::Kubectl => print!("{}", scripts::kubectl(&script)),
            Form::Log => {
                print!("{}", log(&script, case.seed)?);
                break;
            }
            Form::Trace => {
                println!("{}", serde_json::to_string(&scripted::changes::trace(&script, case.seed))?);
                break;
            }
        }
    }
    Ok(Exit::HELD)
}

fn judge(arguments: &Scripts, mut search: Search) -> anyhow::Result<Exit> {
    let start = if arguments.brief.is_some() { Runner::without_report } else { Runner::start };
    let mut runner = start(&arguments.flags, BUILD, NAME)?;
    let totals = runner.run(&mut search)?;
    let settings = search.settings()?;
    let report = search.into_report(totals, &runner.campaign);
    let Some(path) = &arguments.brief else { return runner.finish(settings, &report) };
    campaign::write_file(path, &serde_json::to_string(&report.brief())?)?;
    Ok(report.exit())
}
