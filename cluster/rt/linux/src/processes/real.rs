//! The kernel's processes, through `/proc` and process descriptors.

use super::run::{command, exit, log, run};
use super::stat::started;
use super::{Exit, Output, Process, Processes, Program, Signal};
use crate::{BoxFuture, blocking};
use rustix::process::{Pid, PidfdFlags, pidfd_open, pidfd_send_signal};
use std::collections::BTreeMap;
use std::fs;
use std::io::{self, ErrorKind};
use std::process::{Child, Stdio};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

/// Maximum number of children to track. Beyond that, those that have exited are dropped.
const MAX_CHILDREN: usize = 100;

/// The kernel's processes.
#[derive(Clone, Default)]
pub struct Real(Arc<Mutex<BTreeMap<u32, Started>>>);

/// A child of this process.
struct Started {
    process: Process,
    child: Child,
}

impl Real {
    fn children(&self) -> MutexGuard<'_, BTreeMap<u32, Started>> {
        rt::lock(&self.0)
    }
}

impl Processes for Real {
    fn start<'a>(&'a self, program: &'a Program) -> BoxFuture<'a, io::Result<Process>> {
        let (this, program) = (self.clone(), program.clone());
        blocking("start", move || {
            let (output, errors) = log(&program)?;
            let child = command(&program)?.stdin(Stdio::null()).stdout(output).stderr(errors).spawn()?;
            let pid = child.id();
            let process = Process { pid, started: start_of(pid).unwrap_or(0) };
            let mut children = this.children();
            if children.len() >= MAX_CHILDREN {
                children.retain(|_, started| matches!(started.child.try_wait(), Ok(None)));
            }
            children.insert(pid, Started { process, child });
            Ok(process)
        })
    }

    fn run<'a>(&'a self, program: &'a Program, input: &'a [u8], limit: Duration) -> BoxFuture<'a, io::Result<Output>> {
        Box::pin(run(program, input, limit))
    }

    fn is_running(&self, process: Process) -> BoxFuture<'_, bool> {
        Box::pin(async move { is_alive(process) })
    }

    fn signal(&self, process: Process, signal: Signal) -> BoxFuture<'_, io::Result<()>> {
        blocking("signal", move || {
            let gone = || io::Error::new(ErrorKind::NotFound, format!("process {} is not running", process.pid));
            let pid = i32::try_from(process.pid).ok().and_then(Pid::from_raw).ok_or_else(gone)?;
            // The descriptor stays with this process even if its PID is reused, so check its identity after opening
            // it.
            let held = pidfd_open(pid, PidfdFlags::empty()).map_err(|_| gone())?;
            if !is_alive(process) {
                return Err(gone());
            }
            let signal = match signal {
                Signal::Hangup => rustix::process::Signal::HUP,
                Signal::Terminate => rustix::process::Signal::TERM,
                Signal::Kill => rustix::process::Signal::KILL,
            };
            Ok(pidfd_send_signal(held, signal)?)
        })
    }

    fn exit(&self, process: Process) -> BoxFuture<'_, io::Result<Option<Exit>>> {
        let this = self.clone();
        blocking("exit", move || match this.children().get_mut(&process.pid) {
            Some(found) if found.process == process => Ok(found.child.try_wait()?.map(exit)),
            _ => Err(io::Error::new(
                ErrorKind::NotFound,
                format!("process {} was not started by this agent", process.pid),
            )),
        })
    }
}

fn start_of(pid: u32) -> Option<u64> {
    started(&String::from_utf8_lossy(&fs::read(format!("/proc/{pid}/stat")).ok()?))
}

fn is_alive(process: Process) -> bool {
    start_of(process.pid) == Some(process.started)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn program(name: &str, arguments: &[&str]) -> Program {
        let arguments = arguments.iter().map(|&it| it.to_owned()).collect();
        Program { name: name.to_owned(), arguments, ..Program::default() }
    }

    fn session_of(pid: u32) -> Option<u32> {
        let stat = fs::read_to_string(format!("/proc/{pid}/stat")).ok()?;
        stat.rsplit_once(") ")?.1.split(' ').nth(3)?.parse().ok()
    }

    #[test]
    #[ignore = "needs setsid"]
    fn a_process_is_tracked_until_it_exits_despite_pid_reuse() {
        needs::programs(&["setsid"]);
        rt::task::block_on(async {
            let processes = Real::default();
            let process = processes.start(&Program { detached: true, ..program("sleep", &["1000"]) }).await.unwrap();
            assert!(processes.is_running(process).await);
            assert_eq!(processes.exit(process).await.unwrap(), None);
            let successor = Process { started: process.started + 1, ..process };
            assert!(!processes.is_running(successor).await);
            assert_eq!(processes.signal(successor, Signal::Kill).await.unwrap_err().kind(), ErrorKind::NotFound);
            // The child leads a session, whose ID is its PID, only once `setsid` has run. Until then its session may
            // be one from outside a container, whose ID is 0.
            while session_of(process.pid) != Some(process.pid) {
                rt::task::yield_now().await;
            }
            processes.signal(process, Signal::Terminate).await.unwrap();
            while processes.is_running(process).await {
                rt::task::yield_now().await;
            }
            while processes.exit(process).await.unwrap().is_none() {
                rt::task::yield_now().await;
            }
            assert_eq!(processes.exit(process).await.unwrap(), Some(Exit::Signal(15)));
            assert_eq!(Real::default().exit(process).await.unwrap_err().kind(), ErrorKind::NotFound);
        });
    }

    #[test]
    fn programs_accept_large_input_and_time_out() {
        rt::task::block_on(async {
            let processes = Real::default();
            let input = vec![b'x'; 1 << 20];
            let copied = processes.run(&program("cat", &[]), &input, Duration::from_secs(60)).await.unwrap();
            assert_eq!((copied.exit, copied.output.len()), (Exit::Code(0), 1 << 20));
            let failed =
                processes.run(&program("sh", &["-c", "echo no >&2; exit 3"]), b"", Duration::from_secs(60)).await;
            assert_eq!(failed.unwrap().success("sh").unwrap_err().to_string(), "sh: Code(3): no");
            let endless = processes.run(&program("sleep", &["1000"]), b"", Duration::from_millis(10)).await;
            assert_eq!(endless.unwrap_err().kind(), ErrorKind::TimedOut);
            let missing = processes.start(&program("no-such-program", &[])).await.unwrap_err();
            assert_eq!((missing.kind(), missing.to_string().contains("no-such-program")), (ErrorKind::NotFound, true));
        });
    }
}
