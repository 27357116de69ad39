//! The `seaworthy` binary. It adds the allocator, logging and build information to [`cli::run`].

use seaworthy::cli::{self, Program};
use std::process::ExitCode;

mod logs;
mod memory;
#[cfg(target_env = "gnu")]
mod resolver;

fn main() -> ExitCode {
    memory::configure();
    #[cfg(target_env = "gnu")]
    resolver::configure();
    rt::raise_open_files();
    let _flush = FlushLog;
    let path = std::env::current_exe().ok().map(|path| path.to_string_lossy().into_owned());
    // The library does not know the commit, because trials must not depend on it.
    let build = cli::version::build(commit::describe!());
    let program = Program { build, path, start_logs: logs::start };
    ExitCode::from(rt::task::block_on(cli::run(std::env::args_os().collect(), program)))
}

/// Guard that writes the last lines of the log, also when `main` panics.
struct FlushLog;

impl Drop for FlushLog {
    fn drop(&mut self) {
        rt::task::block_on(rt::log::flush());
    }
}
