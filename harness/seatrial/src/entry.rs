//! The entry points: of `seatrial`, of a user's test as a program, and of a test in `cargo test`.

use crate::cli::{self, Cli, Command};
use crate::system::Test;
use crate::{commands, linked};
use campaign::{Exit, usage};
use reports::Summary;
use std::process::ExitCode;
use trials::setting::{Setting, TEST_SCENARIO};
use trials::{invocation, trial};

/// Runs the command line of `seatrial`.
pub fn main() -> ExitCode {
    simulated::link(linked::ALL);
    serve_jobs();
    Exit::of_command(dispatch(invocation::parse::<Cli>(cli::parser()).command)).into()
}

impl Test {
    /// Runs the command line of this test: `run`, `replay`, `shrink`, `why`, `diff`, `nightly`, `merge` and `faults`.
    ///
    /// Each trial starts this program again, so `main` must build the same test each time.
    pub fn main(self) -> ExitCode {
        simulated::link(linked::ALL);
        let current = self.make_current();
        serve_jobs();
        let command = invocation::parse::<Cli>(cli::parser_of_test()).command;
        Exit::of_command(current.validate().map_err(usage).and_then(|()| dispatch(command))).into()
    }

    /// Runs the trial of each seed in this process, one after another. Call it from a `#[test]`.
    ///
    /// # Panics
    /// Panics if the test is invalid, there is no seed, or a trial fails or leaves something unproven.
    #[track_caller]
    pub fn assert_holds(self, seeds: impl IntoIterator<Item = u64>) {
        simulated::link(linked::ALL);
        let current = self.make_current();
        let setting = Setting { scenario: TEST_SCENARIO.to_owned(), ..Setting::default() };
        let config = match current.validate().and_then(|()| trial::config(&setting)) {
            Ok(config) => config,
            Err(error) => panic!("{error}"),
        };
        let mut seeds = seeds.into_iter().peekable();
        assert!(seeds.peek().is_some(), "the range of seeds is empty");
        for seed in seeds {
            let record = trial::judged(simulated::trial(config.clone(), seed)).record;
            let summary = Summary::of(&record, 0);
            let repeat = |seed| format!("assert_holds([{seed}])");
            if let Some(line) = reports::failure_line(&record, &repeat(seed)) {
                panic!("{line}");
            }
            let has_held = summary.held == 1 && Exit::of(&summary) == Exit::HELD;
            let verdict = summary.verdict(&summary.headline(), &repeat);
            assert!(has_held, "seed {seed}: {}", anstream::adapter::strip_str(&verdict));
        }
    }
}

/// Runs a job and exits, if this process is a worker.
fn serve_jobs() {
    record::set_commit(commit::describe!());
    campaign::serve::<trials::run::Job>();
    campaign::serve::<commands::scripts::Job>();
    campaign::serve::<commands::real::Job>();
    campaign::serve::<commands::recovery::Round>();
    campaign::serve::<commands::bench::Job>();
    campaign::serve::<commands::survey::Job>();
    campaign::serve::<drill::suite::Job>();
    campaign::serve::<trial::Rerun>();
    campaign::serve::<commands::nightly::BaselineTrial>();
    operator_process::serve_jobs();
}

fn dispatch(command: Command) -> anyhow::Result<Exit> {
    match command {
        Command::Run(arguments) => trials::run::run(&arguments),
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
        Command::Survey(arguments) => commands::survey::survey(&arguments),
        Command::BuildHash => Ok(commands::build_hash::build_hash()),
        Command::Log(arguments) => commands::log::log(&arguments),
        Command::Tether { command } => Err(real::tether(&command).into()),
    }
}
