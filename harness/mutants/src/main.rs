//! The board of mutants without the testbed of this checkout: `cargo mutants`.

use clap::Parser;
use mutants::Outcome;
use mutants::cli::Mutants;
use std::process::ExitCode;

/// Plant known bugs in a copy, and check that trials find them
#[derive(Debug, Parser)]
#[command(name = "cargo mutants", bin_name = "cargo mutants", version)]
struct Cli {
    #[command(flatten)]
    mutants: Mutants,
}

fn main() -> ExitCode {
    match mutants::mutants(&Cli::parse().mutants) {
        Ok(outcome) => ExitCode::from(outcome.code()),
        Err(error) => {
            eprintln!("error: {error:#}");
            ExitCode::from(Outcome::Failed.code())
        }
    }
}
