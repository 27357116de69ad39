//! The testbed's command line: `cargo trial`.
//!
//! The commands `run`, `scripts`, `real`, `drill`, `operator` and `nightly` are suites for the runner of the crate
//! [`campaign`], and `merge` combines their shards. The commands that investigate one trial use only its workers.
//!
//! Each module uses only those that follow it in this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `cli` | the list of commands |
//! | `merge`, `nightly`, `determinism`, `log`, `scripts` | in `commands`: campaigns and scripts |
//! | `why`, `diff`, `shrink`, `replay` | in `commands`: investigating one trial |
//! | `recovery`, `real` | in `commands`: real processes |
//! | `bench`, `run`, `operator`, `drill`, `kinds`, `marks`, `build_hash` | in `commands`: the others |
//! | `report`, `difference` | reports of trials, and comparisons of their logs |
//! | `trial`, `canary`, `setting` | one simulated trial |
//! | `machine`, `invocation` | this process |
//! | `scan` | a part of the build script |
//!
//! **Invariant:** there are no import cycles (`the_testbeds_modules_import_one_way`).

mod canary;
mod cli;
mod commands;
mod difference;
mod invocation;
mod machine;
mod report;
#[cfg(test)]
mod scan;
mod setting;
mod trial;

use campaign::Exit;
use cli::{Cli, Command};
use std::process::ExitCode;

/// Trials of an orchestrator spend a third of their time in malloc and free, mostly for small pieces of JSON. Version 2
/// of mimalloc is as fast as version 3, and really returns freed memory to the system, which saves a sixth of a trial's
/// memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    serve_jobs();
    Exit::of_command(dispatch(invocation::parse::<Cli>(cli::parser()).command)).into()
}

/// Runs a job and exits, if this process is a worker.
fn serve_jobs() {
    campaign::serve::<commands::run::Job>();
    campaign::serve::<commands::scripts::Job>();
    campaign::serve::<commands::real::Job>();
    campaign::serve::<commands::bench::Job>();
    campaign::serve::<drill::suite::Job>();
    campaign::serve::<trial::Rerun>();
    operator_process::serve_jobs();
}

fn dispatch(command: Command) -> anyhow::Result<Exit> {
    match command {
        Command::Run(arguments) => commands::run::run(&arguments),
        Command::Drill(arguments) => commands::drill::drill(&arguments),
        Command::Scripts(arguments) => commands::scripts::command(&arguments),
        Command::Replay(arguments) => commands::replay::replay(&arguments),
        Command::Shrink(arguments) => commands::shrink::shrink(&arguments),
        Command::Determinism(arguments) => commands::determinism::determinism(&arguments),
        Command::Bench(arguments) => commands::bench::bench(&arguments),
        Command::Why(arguments) => commands::why::why(&arguments),
        Command::Diff(arguments) => commands::diff::diff(&arguments),
        Command::Nightly(arguments) => commands::nightly::nightly(&arguments),
        Command::Merge(arguments) => commands::merge::merge(&arguments),
        Command::Mutants(arguments) => mutants::mutants(&arguments),
        Command::Operator(arguments) => commands::operator::operator(&arguments),
        Command::Real(arguments) => commands::real::real(&arguments),
        Command::Recovery(options) => commands::recovery::compare(&options),
        Command::Faults(arguments) => Ok(commands::kinds::list(&arguments)),
        Command::Marks => Ok(commands::marks::marks()),
        Command::BuildHash => Ok(commands::build_hash::build_hash()),
        Command::Log(arguments) => commands::log::log(&arguments),
        Command::Tether { command } => Err(real::tether(&command).into()),
    }
}
