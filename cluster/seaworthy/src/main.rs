//! The `seaworthy` binary: arguments, logs, signals, exit codes. Everything else is in the libraries.

use anyhow::Context;
use clap::{CommandFactory, Parser};
use seaworthy::{Server, ServerConfig};
use std::io::Write;
use std::process::ExitCode;
use std::time::Duration;
use store::server::{MemberConfig, StopReason};

mod allocator;
mod args;
mod audit_args;
mod aws_args;
mod commands;
mod config_file;
mod containers;
mod etcd_args;
mod issuer_args;
mod kv;
mod logs;
mod members;
mod node_args;
mod node_labels;
mod oidc_args;
mod option_args;
mod roles;
mod server_addresses;
mod snapshot_args;
mod up_command;
mod user_data;
mod version;

/// Exit code if the arguments are wrong and nothing was done.
const USAGE: u8 = 2;
/// Exit code if the arguments are right and the command failed.
const FAILED: u8 = 1;
/// Exit code if a server was removed or its data directory is refused, which a restart does not fix.
const REFUSED: u8 = 3;

fn main() -> ExitCode {
    allocator::configure();
    let cli = args::Cli::parse();
    let level = if matches!(cli.command, args::Command::Up(_) | args::Command::Admin(_)) { "warn" } else { "info" };
    if let Err(error) = logs::start(cli.log_format, cli.log.as_deref().unwrap_or(level)) {
        return fail(USAGE, &error);
    }
    rt::raise_open_files();
    match cli.command {
        args::Command::Up(arguments) => match up_command::up_config(arguments, homes(), read) {
            Ok(mut config) => {
                config.runtime.program = program();
                rt::task::block_on(up_command::up(config))
            }
            Err(error) => fail(USAGE, &error),
        },
        args::Command::Kubeconfig(arguments) => match rt::task::block_on(up_command::kubeconfig(arguments, homes())) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(FAILED, &error),
        },
        args::Command::UserData(arguments) => match rt::task::block_on(user_data::print(arguments, read)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(USAGE, &error),
        },
        args::Command::Reset { data_dir } => match rt::task::block_on(up_command::reset(data_dir, homes())) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(FAILED, &error),
        },
        args::Command::Server(arguments) => {
            let config = given(arguments.config.as_deref())
                .and_then(|given| Ok((roles::server_config(arguments, &given, read)?, roles::prepared(&given)?)));
            match config {
                Ok((config, prepared)) => rt::task::block_on(roles::server(config, prepared)),
                Err(error) => fail(USAGE, &error),
            }
        }
        args::Command::Agent(arguments) if arguments.check => {
            let checked = given(arguments.config.as_deref())
                .and_then(|given| rt::task::block_on(roles::check(arguments, &given)));
            match checked {
                Ok(true) => ExitCode::SUCCESS,
                Ok(false) => ExitCode::from(FAILED),
                Err(error) => fail(USAGE, &error),
            }
        }
        args::Command::Agent(arguments) if arguments.uninstall => {
            let uninstalled = given(arguments.config.as_deref())
                .and_then(|given| rt::task::block_on(roles::uninstall(arguments, &given)));
            match uninstalled {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail(FAILED, &error),
            }
        }
        args::Command::Agent(arguments) => {
            let config =
                given(arguments.config.as_deref()).and_then(|given| roles::agent_config(arguments, &given, read));
            match config {
                Ok(mut config) => {
                    config.runtime.program = program();
                    rt::task::block_on(roles::agent(config))
                }
                Err(error) => fail(USAGE, &error),
            }
        }
        args::Command::Admin(command) => rt::task::block_on(commands::run(command)),
        args::Command::Gateway { file } => {
            match rt::task::block_on(seaworthy::run_gateway(&file, Box::pin(rt::task::shutdown_signal()))) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail(FAILED, &error.to_string()),
            }
        }
        args::Command::Store(arguments) => {
            let compact_after = Duration::from_secs(arguments.compact_after);
            match members::member_config(arguments) {
                Ok(config) => rt::task::block_on(store(config, compact_after)),
                Err(error) => fail(USAGE, &error),
            }
        }
        args::Command::Completion { shell } => {
            // Generates the script into memory first, because `generate` panics if standard output is closed.
            let mut script = Vec::new();
            clap_complete::generate(shell, &mut args::Cli::command(), "seaworthy", &mut script);
            match say(String::from_utf8_lossy(&script).trim_end()) {
                Ok(()) => ExitCode::SUCCESS,
                Err(error) => fail(FAILED, &error.to_string()),
            }
        }
        args::Command::Man { dir } => match clap_mangen::generate_to(args::Cli::command(), &dir) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(FAILED, &format!("{}: {error}", dir.display())),
        },
        args::Command::Kv(arguments) => match rt::task::block_on(kv::run(arguments)) {
            Ok(()) => ExitCode::SUCCESS,
            Err(error) => fail(FAILED, &error.to_string()),
        },
    }
}

/// Returns the path of this program, which agents start a second time.
fn program() -> Option<String> {
    Some(std::env::current_exe().ok()?.to_string_lossy().into_owned())
}

/// Returns the environment variables that say where a user's data is kept.
fn homes() -> [Option<String>; 2] {
    ["XDG_DATA_HOME", "HOME"].map(|name| std::env::var(name).ok())
}

/// Returns the value of `KUBECONFIG`, unless it is empty.
fn kubeconfig_variable() -> Option<String> {
    std::env::var("KUBECONFIG").ok().filter(|value| !value.is_empty())
}

/// Reads the inputs besides the command line: the configuration file and environment variables.
fn given(config: Option<&str>) -> Result<roles::Given, String> {
    let source = match config {
        Some(path) => config_file::Source { path: path.to_owned(), text: read(path)? },
        None => config_file::Source::default(),
    };
    let variable = |name| std::env::var(name).ok();
    let (token, secrets) = (variable(roles::TOKEN_VARIABLE), variable(roles::SECRETS_VARIABLE));
    Ok(roles::Given { source, token, secrets, homes: homes() })
}

/// Reads the text of a file.
fn read(path: &str) -> Result<String, String> {
    std::fs::read_to_string(path).map_err(|error| format!("{path}: {error}"))
}

/// Runs a member until it is told to stop or fails.
async fn store(config: MemberConfig, compact_after: Duration) -> ExitCode {
    let endpoints = config.members.values().map(|member| member.client.clone()).collect();
    let server = match Server::start(ServerConfig { store: config, control: None }).await {
        Ok(server) => server,
        Err(error) => return fail(FAILED, &error.to_string()),
    };
    let compactor = (compact_after > Duration::ZERO).then(|| {
        let client = store::Client::new(endpoints, store::ClientConfig::default());
        rt::task::spawn("compactor", kv::compact_old(client, compact_after)).abort_on_drop()
    });
    let stopped = tokio::select! {
        biased;
        reason = server.stopped() => reason,
        () = rt::task::shutdown_signal() => {
            tracing::info!("shutting down");
            server.shutdown().await
        }
    };
    drop(compactor);
    ended(stopped)
}

/// Returns the exit code of a process whose role has stopped.
fn ended(stopped: StopReason) -> ExitCode {
    match stopped {
        StopReason::Shutdown => ExitCode::SUCCESS,
        reason => fail(FAILED, &reason.to_string()),
    }
}

/// Prints an error, which is one sentence for the operator, and returns the exit code.
fn fail(code: u8, error: &str) -> ExitCode {
    eprintln!("seaworthy: {error}");
    ExitCode::from(code)
}

/// Prints a line on standard output and flushes it, because another program may read a watch.
fn say(line: &str) -> anyhow::Result<()> {
    let mut out = std::io::stdout().lock();
    writeln!(out, "{line}").and_then(|()| out.flush()).context("cannot write to standard output")
}
