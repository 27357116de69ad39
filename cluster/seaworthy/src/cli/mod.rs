//! The command line, from the arguments to the exit code.
//!
//! **Invariant:** it reaches its process only through [`rt::process`], so that a simulated host can run it
//! (`only_rt_touches_the_machine`).

mod args;
mod commands;
mod console;
pub mod help;
mod log_files;
mod restart;
pub mod version;

pub use args::LogFormat;

use crate::data_dir::Purpose;
use apiserver::Build;
use args::{AgentArgs, Cli, Command, ServerArgs, UpArgs};
use clap::{CommandFactory, FromArgMatches};
use commands::{kv, manual, processes, up, user_data};
use console::{FAILED, SUCCESS, USAGE, fail, homes, read};
use restart::Remembered;
use rt::task::BoxFuture;
use std::ffi::OsString;
use std::fmt::Display;
use std::time::Duration;

/// The parts of the program that only its binary has.
#[derive(Clone, Debug)]
pub struct Program {
    /// The commit that the binary was built from.
    pub build: Build,
    /// Path of the binary, which agents run again as their gateway.
    pub path: Option<String>,
    /// Starts logging with a format and a filter. Fails if the filter is invalid.
    pub start_logs: fn(LogFormat, &str) -> Result<(), String>,
}

/// Runs a command line, whose first argument is the program's name, and returns the exit code.
pub fn run(arguments: Vec<OsString>, program: Program) -> BoxFuture<'static, u8> {
    Box::pin(async move {
        let cli = match parse(arguments.clone(), &program.build) {
            Ok(cli) => cli,
            Err(error) => return console::not_parsed(&error),
        };
        let level =
            if matches!(cli.command, Command::Up(_) | Command::Admin(_) | Command::Why(_)) { "warn" } else { "info" };
        let code = match (program.start_logs)(cli.log_format, cli.log.as_deref().unwrap_or(level)) {
            Ok(()) => dispatch(cli.command, arguments, program).await,
            Err(error) => fail(USAGE, &error),
        };
        rt::log::flush().await;
        code
    })
}

/// Like [`run`], for a caller that has set up logging itself. The arguments lack the program's name.
pub fn run_embedded(arguments: Vec<String>) -> BoxFuture<'static, u8> {
    let arguments = ["seaworthy".to_owned()].into_iter().chain(arguments).map(Into::into).collect();
    run(arguments, Program { build: Build::default(), path: None, start_logs: |_, _| Ok(()) })
}

/// Returns the description of all commands and flags. Its version names no commit.
pub fn command() -> clap::Command {
    help::grouped(Cli::command(), &args::GROUPS)
}

fn command_of(build: &Build) -> clap::Command {
    // Clap needs a static string. Leaking is fine, since this runs at most twice per process.
    command().version(&*version::text(build).leak())
}

fn parse(arguments: Vec<OsString>, build: &Build) -> Result<Cli, clap::Error> {
    let mut matches = command_of(build).try_get_matches_from(arguments)?;
    Cli::from_arg_matches_mut(&mut matches).map_err(|error| error.format(&mut command()))
}

async fn dispatch(command: Command, line: Vec<OsString>, program: Program) -> u8 {
    match command {
        Command::Up(_) => start(Purpose::Up, line, program, run_up).await,
        Command::Server(_) => start(Purpose::Server, line, program, run_server).await,
        Command::Agent(arguments) if arguments.check || arguments.uninstall => tend_machine(arguments).await,
        Command::Agent(_) => start(Purpose::Agent, line, program, run_agent).await,
        Command::Admin(command) => commands::run(command).await,
        Command::Why(arguments) => commands::why::run(arguments).await,
        Command::Kubeconfig(arguments) => exit_code(commands::kubeconfig::print(arguments, homes()).await, FAILED),
        Command::UserData(arguments) => exit_code(user_data::print(arguments, read).await, USAGE),
        Command::Reset { data_dir } => exit_code(up::reset(data_dir, homes()).await, FAILED),
        Command::Gateway { file } => {
            exit_code(roles::run_gateway(&file, Box::pin(rt::task::shutdown_signal())).await, FAILED)
        }
        Command::Store(arguments) => {
            let compact_after = Duration::from_secs(arguments.compact_after);
            match args::members::member_config(arguments) {
                Ok(config) => commands::store::run(config, compact_after).await,
                Err(error) => fail(USAGE, &error),
            }
        }
        Command::Kv(arguments) => exit_code(kv::run(arguments).await, FAILED),
        Command::Completion { shell } => exit_code(manual::completion(shell, command_of(&program.build)), FAILED),
        Command::Man { dir } => {
            let written = manual::write_pages(command_of(&program.build), &dir).await;
            exit_code(written.map_err(|error| format!("{dir}: {error}")), FAILED)
        }
    }
}

/// Runs a command line that starts a process, together with the flags that its data directory remembers.
async fn start<A: FromArgMatches, F: Future<Output = u8>>(
    purpose: Purpose,
    mut line: Vec<OsString>,
    program: Program,
    run: impl FnOnce(A, Remembered, Program) -> F,
) -> u8 {
    let flags = |line: &[OsString]| {
        let (_, flags) = Cli::command().try_get_matches_from(line)?.remove_subcommand().unwrap_or_default();
        Ok::<_, clap::Error>(flags)
    };
    let given = flags(&line).expect("this line has been parsed before");
    let (kept, settings) = match restart::recall(purpose, &given).await {
        Ok(recalled) => recalled,
        Err(error) => return fail(error.code(), &error.to_string()),
    };
    line.pop_if(|last| last == "--");
    line.extend(kept.into_iter().map(Into::into));
    match flags(&line).and_then(|flags| A::from_arg_matches(&flags)) {
        Ok(arguments) => run(arguments, settings, program).await,
        Err(error) => console::not_parsed(&error),
    }
}

async fn run_up(arguments: UpArgs, settings: Remembered, program: Program) -> u8 {
    match up::up_config(arguments, homes(), read) {
        Ok(mut config) => {
            config.runtime.program = program.path;
            config.options.build = program.build;
            up::up(config, settings).await
        }
        Err(error) => fail(USAGE, &error),
    }
}

async fn run_server(arguments: ServerArgs, settings: Remembered, program: Program) -> u8 {
    let config = processes::given(arguments.config.as_deref())
        .and_then(|given| Ok((processes::server_config(arguments, &given, read)?, processes::prepared(&given)?)));
    match config {
        Ok((mut config, prepared)) => {
            config.options.build = program.build;
            processes::server(config, prepared, settings).await
        }
        Err(error) => fail(USAGE, &error),
    }
}

/// Runs `agent --check` or `agent --uninstall`.
async fn tend_machine(arguments: AgentArgs) -> u8 {
    let given = match processes::given(arguments.config.as_deref()) {
        Ok(given) => given,
        Err(error) => return fail(if arguments.uninstall { FAILED } else { USAGE }, &error),
    };
    if arguments.check {
        return match processes::check(arguments, &given).await {
            Ok(true) => SUCCESS,
            Ok(false) => FAILED,
            Err(error) => fail(USAGE, &error),
        };
    }
    exit_code(processes::uninstall(arguments, &given).await, FAILED)
}

async fn run_agent(arguments: AgentArgs, settings: Remembered, program: Program) -> u8 {
    match processes::given(arguments.config.as_deref())
        .and_then(|given| processes::agent_config(arguments, &given, read))
    {
        Ok(mut config) => {
            config.runtime.program = program.path;
            processes::agent(config, settings).await
        }
        Err(error) => fail(USAGE, &error),
    }
}

/// Returns the exit code for a result: `code` for an error, which it prints.
fn exit_code(result: Result<(), impl Display>, code: u8) -> u8 {
    result.map_or_else(|error| fail(code, &error.to_string()), |()| SUCCESS)
}
