//! `cargo mutants`: runs mutation testing without first building the testbed of this checkout.

use clap::Parser;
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
    campaign::Exit::of_command(mutants::mutants(&Cli::parse().mutants)).into()
}
