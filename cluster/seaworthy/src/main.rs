//! The `seaworthy` binary. It adds the allocator, logging and build information to [`cli::run`].

use seaworthy::Build;
use seaworthy::cli::{self, Program};
use std::process::ExitCode;

mod allocator;
mod logs;
#[cfg(target_env = "gnu")]
mod resolver;

fn main() -> ExitCode {
    allocator::configure();
    #[cfg(target_env = "gnu")]
    resolver::configure();
    rt::raise_open_files();
    let path = std::env::current_exe().ok().map(|path| path.to_string_lossy().into_owned());
    let program = Program { build: build(), path, start_logs: logs::start };
    ExitCode::from(rt::task::block_on(cli::run(std::env::args_os().collect(), program)))
}

/// Returns the commit and its date. The library does not know them, because trials must not depend on them.
fn build() -> Build {
    let (commit, date) = commit::describe!().and_then(|build| build.split_once(' ')).unwrap_or_default();
    Build { commit: commit.to_owned(), date: date.to_owned() }
}
