//! `merge`: makes one report from the shards of a campaign.

use crate::commands::{nightly, real, scripts};
use campaign::{Exit, Flags, Results, Shards, usage};
use std::path::PathBuf;
use trials::report::{Trials, move_earlier_records};
use trials::trial::BUILD;

const EXAMPLES: &str = "\
Examples:
  cargo trial run --scenario store --seeds 100 --shard 0/2 --out shards/0
  cargo trial run --scenario store --seeds 100 --shard 1/2 --out shards/1
  cargo trial merge shards/0 shards/1 --out report

The exit code is that of the whole campaign, or 2 if a shard is missing, repeated, or from another build or campaign.";

/// Arguments of `merge`.
#[derive(Debug, clap::Args)]
#[command(after_help = EXAMPLES)]
pub struct Arguments {
    /// The --out directory of each shard
    #[arg(value_name = "DIR", required = true)]
    shards: Vec<PathBuf>,
    /// Directory for the report, and for copies of the files of failures
    #[arg(long, value_name = "DIR", default_value = "target/merged")]
    out: PathBuf,
    /// Number of worker processes, for a drill's search for remedies [default: one per core]
    #[arg(long, value_name = "J", value_parser = clap::value_parser!(u16).range(1..=1024))]
    jobs: Option<u16>,
    /// Print JSON instead of text
    #[arg(long)]
    json: bool,
    /// Print all details
    #[arg(long, short, conflicts_with = "json")]
    verbose: bool,
}

/// Merges the shards, and prints and writes the report.
///
/// # Errors
/// Fails if the shards belong to different campaigns, or if files cannot be copied or written.
pub fn merge(Arguments { shards, out, jobs, json, verbose }: &Arguments) -> anyhow::Result<Exit> {
    let flags = Flags { out: out.clone(), jobs: *jobs, json: *json, verbose: *verbose, ..Flags::default() };
    let shards = Shards::read(shards, flags, BUILD)?;
    match shards.suite() {
        Trials::SUITE => move_earlier_records(out).and_then(|()| shards.merge::<Trials>()),
        nightly::Night::SUITE => nightly::remove_earlier(out).and_then(|()| shards.merge::<nightly::Night>()),
        scripts::Report::SUITE => shards.merge::<scripts::Report>(),
        real::RealTrials::SUITE => shards.merge::<real::RealTrials>(),
        drill::suite::Results::SUITE => shards.merge::<drill::suite::Results>(),
        operator_checks::Results::SUITE => shards.merge::<operator_checks::Results>(),
        suite => Err(usage(format!("the shards name the unknown suite {suite:?}; copy or run them again"))),
    }
}
