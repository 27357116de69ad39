//! The testbed's command line: `cargo trial`.
//!
//! ```text
//! run -> pool of workers -> storms, checkers -> reports
//! shrink -> pool of workers -> storms, checkers -> a smaller trial        replay, determinism, bench: one trial at a time
//! why -> pool of workers: the same trial, another way from an instant on -> a bar per instant
//! nightly -> canary, pool of workers -> reports of `run`              diff -> two logs, the first line that differs
//! merge -> the shards of `run`, `scripts` or `nightly` -> one report
//! mutants -> `run` of a build with planted bugs                          real -> processes -> checkers -> reports
//! ```
//!
//! Each module uses only those that follow it in this table.
//!
//! | modules | purpose |
//! |---|---|
//! | `cli` | the list of commands |
//! | `merge`, `nightly`, `determinism`, `log`, `scripts` | in `commands`: campaigns and scripts |
//! | `why`, `diff`, `shrink`, `replay` | in `commands`: investigating one trial |
//! | `recovery`, `real` | in `commands`: real processes |
//! | `bench`, `run`, `drill`, `operator`, `marks`, `build_hash` | in `commands`: the others |
//! | `shard`, `report`, `output`, `progress`, `difference` | results, as files and on the terminal |
//! | `pool`, `trial`, `setting` | worker processes, and the trial that each runs |
//! | `interrupt`, `exit`, `invocation`, `machine` | this process |
//! | `scan` | a part of the build script |
//!
//! **Invariant:** there are no import cycles (`the_testbeds_modules_import_one_way`).

mod cli;
mod commands;
mod difference;
mod exit;
mod interrupt;
mod invocation;
mod machine;
mod output;
mod pool;
mod progress;
mod report;
#[cfg(test)]
mod scan;
mod setting;
mod shard;
mod trial;

use cli::{Cli, Command};
use exit::Exit;
use std::process::ExitCode;

/// Trials of an orchestrator spend a third of their time in malloc and free, mostly for small pieces of JSON. Version 2
/// of mimalloc is as fast as version 3, and really returns freed memory to the system, which saves a sixth of a trial's
/// memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match dispatch(invocation::parse::<Cli>(cli::parser()).command) {
        Ok(exit) => exit.into(),
        Err(error) => {
            eprintln!("error: {error:#}");
            Exit::FAILED.into()
        }
    }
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
        Command::Mutants(arguments) => mutants::mutants(&arguments).map(Exit::from),
        Command::Operator(arguments) => commands::operator::operator(&arguments),
        Command::Real(arguments) => commands::real::real(&arguments),
        Command::Recovery(options) => commands::recovery::compare(&options),
        Command::Marks => Ok(commands::marks::marks()),
        Command::BuildHash => Ok(commands::build_hash::build_hash()),
        Command::Worker => commands::run::worker().map(|()| Exit::HELD),
        Command::ScriptWorker => commands::scripts::worker().map(|()| Exit::HELD),
        Command::Branch => commands::why::worker().map(|()| Exit::HELD),
        Command::Measure => commands::bench::worker().map(|()| Exit::HELD),
        Command::Attempt => commands::shrink::worker().map(|()| Exit::HELD),
        Command::Log(arguments) => commands::log::log(&arguments),
        Command::Tether { command } => Err(real::tether(&command).into()),
    }
}
