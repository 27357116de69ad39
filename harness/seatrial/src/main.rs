//! The testbed's command line: `cargo trial`.
//!
//! ```text
//! run -> pool of workers -> sim, checkers -> reports
//! shrink -> pool of workers -> sim, checkers -> a smaller trial        replay, determinism, bench: one trial at a time
//! why -> pool of workers: the same trial, another way from an instant on -> a bar per instant
//! nightly -> canary, pool of workers -> reports of `run`              diff -> two logs, the first line that differs
//! merge -> the shards of `run`, `scripts` or `nightly` -> one report
//! mutants -> `run` of a build with planted bugs                          real -> processes -> checkers -> reports
//! ```

mod bench;
mod both;
mod cli;
mod comparison;
mod determinism;
mod diff;
mod difference;
mod drills;
mod exit;
mod interrupt;
mod invocation;
mod live;
mod machine;
mod merge;
mod nightly;
mod observe;
mod operator;
mod orchestra;
mod output;
mod pool;
mod progress;
mod replay;
mod report;
mod run;
#[cfg(test)]
mod scan;
mod search;
mod shard;
mod shrink;
mod trial;
mod why;

use anstream::println;
use cli::{Cli, Command};
use exit::Exit;
use mutants::cargo;
use std::process::ExitCode;

/// Every mark in the product's source with its place, as found by the build script.
const MARKS: &[(&str, &str)] = include!(concat!(env!("OUT_DIR"), "/marks.rs"));

/// Trials of an orchestrator spend a third of their time in malloc and free, mostly for small pieces of JSON. Version 2
/// of mimalloc is as fast as version 3, and really returns freed memory to the system, which saves a sixth of a trial's
/// memory.
#[global_allocator]
static ALLOCATOR: mimalloc::MiMalloc = mimalloc::MiMalloc;

fn main() -> ExitCode {
    match dispatch(invocation::parse::<Cli>().command) {
        Ok(exit) => exit.into(),
        Err(error) => {
            eprintln!("error: {error:#}");
            Exit::FAILED.into()
        }
    }
}

fn dispatch(command: Command) -> anyhow::Result<Exit> {
    match command {
        Command::Run(arguments) => run::run(&arguments),
        Command::Drill(arguments) => drills::drill(&arguments),
        Command::Scripts(arguments) => search::command(&arguments),
        Command::Replay(arguments) => replay::replay(&arguments),
        Command::Shrink(arguments) => shrink::shrink(&arguments),
        Command::Determinism(arguments) => determinism::determinism(&arguments),
        Command::Bench(arguments) => bench::bench(&arguments),
        Command::Why(arguments) => why::why(&arguments),
        Command::Diff(arguments) => diff::diff(&arguments),
        Command::Nightly(arguments) => nightly::nightly(&arguments),
        Command::Merge(arguments) => merge::merge(&arguments),
        Command::Mutants(arguments) => mutants::mutants(&arguments).map(Exit::from),
        Command::Operator(arguments) => operator::operator(&arguments),
        Command::Real(arguments) => live::real(&arguments),
        Command::Recovery(options) => comparison::compare(&options),
        Command::Marks => {
            for (text, place) in MARKS {
                println!("{text:<48} {place}");
            }
            Ok(Exit::HELD)
        }
        Command::BuildHash => {
            println!("{}", trial::BUILD);
            Ok(Exit::HELD)
        }
        Command::Worker => run::worker().map(|()| Exit::HELD),
        Command::ScriptWorker => search::worker().map(|()| Exit::HELD),
        Command::Branch => why::worker().map(|()| Exit::HELD),
        Command::Measure => bench::worker().map(|()| Exit::HELD),
        Command::Attempt => shrink::worker().map(|()| Exit::HELD),
        Command::Log(arguments) => replay::log(&arguments),
        Command::Tether { command } => Err(real::tether(&command).into()),
    }
}
