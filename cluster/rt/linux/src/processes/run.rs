//! Finds programs, and runs them to completion.

use super::{Exit, Output, Program, inheritance};
use crate::blocking;
use rustix::process::{Pid, Signal, kill_process};
use std::fs::{self, OpenOptions};
use std::io::{self, ErrorKind, Write};
use std::os::unix::fs::{OpenOptionsExt, PermissionsExt};
use std::os::unix::process::ExitStatusExt;
use std::process::{Command, ExitStatus, Stdio};
use std::time::Duration;

/// Directories of system programs, which some users' `PATH` omits.
const SYSTEM_DIRS: &str = "/usr/local/sbin:/usr/sbin:/sbin:/usr/local/bin:/usr/bin:/bin";
/// Permission bits of a log, which may contain sensitive data.
const LOG_MODE: u32 = 0o600;

/// Finds a program's path.
pub(crate) fn find(name: &str) -> io::Result<String> {
    let path = std::env::var("PATH").unwrap_or_default();
    let is_program = |path: &String| {
        fs::metadata(path).is_ok_and(|found| found.is_file() && found.permissions().mode() & 0o111 != 0)
    };
    let found = if name.contains('/') {
        Some(name.to_owned()).filter(is_program)
    } else {
        let folders = path.split(':').chain(SYSTEM_DIRS.split(':')).filter(|folder| folder.starts_with('/'));
        folders.map(|folder| format!("{folder}/{name}")).find(is_program)
    };
    found.ok_or_else(|| io::Error::new(ErrorKind::NotFound, format!("the program {name:?} is not installed")))
}

/// Builds the command for `program`, without its streams.
pub(super) fn command(program: &Program) -> io::Result<Command> {
    let path = find(&program.name)?;
    let mut command = if program.detached {
        // The standard library has no safe way to start a session. `setsid` does it, and then execs the program.
        let mut command = Command::new(find("setsid")?);
        command.arg(path);
        command
    } else {
        Command::new(path)
    };
    inheritance::restrict(&mut command)?;
    command.args(&program.arguments).envs(&program.environment);
    if !program.folder.is_empty() {
        command.current_dir(&program.folder);
    }
    Ok(command)
}

/// Opens the streams for a program's output and errors: its log, or nothing.
pub(super) fn log(program: &Program) -> io::Result<(Stdio, Stdio)> {
    if program.log.is_empty() {
        return Ok((Stdio::null(), Stdio::null()));
    }
    let log = OpenOptions::new().create(true).append(true).mode(LOG_MODE).open(&program.log)?;
    Ok((log.try_clone()?.into(), log.into()))
}

pub(super) fn exit(status: ExitStatus) -> Exit {
    match (status.code(), status.signal()) {
        (Some(code), _) => Exit::Code(code),
        (None, signal) => Exit::Signal(signal.unwrap_or(0)),
    }
}

/// Runs a program to completion, for at most `limit`.
pub(crate) async fn run(program: &Program, input: &[u8], limit: Duration) -> io::Result<Output> {
    let (program, input) = (program.clone(), input.to_vec());
    let name = program.name.clone();
    let started = blocking("start", move || {
        let mut command = command(&program)?;
        command.stdin(Stdio::piped()).stdout(Stdio::piped()).stderr(Stdio::piped()).spawn()
    });
    let mut child = started.await?;
    let pid = Pid::from_child(&child);
    // Write the input while reading the output: a program may write before it has read everything.
    if let Some(mut stdin) = child.stdin.take() {
        // A program may close its input early. Its exit status shows whether that is an error.
        drop(rt::task::spawn("input", blocking("input", move || stdin.write_all(&input))));
    }
    let ended = rt::task::spawn("output", blocking("output", move || child.wait_with_output()));
    match rt::time::timeout(limit, ended).await {
        Ok(Ok(output)) => {
            let output = output?;
            Ok(Output { exit: exit(output.status), output: output.stdout, errors: output.stderr })
        }
        Ok(Err(error)) => Err(io::Error::other(format!("{name}: {error}"))),
        Err(_) => {
            // The process has not been reaped yet, so its PID still belongs to it.
            let _ = kill_process(pid, Signal::KILL);
            Err(io::Error::new(ErrorKind::TimedOut, format!("{name} was killed after {limit:?}")))
        }
    }
}
