//! Simulated processes, which do nothing until they are terminated.

use super::{Agent, errno};
use linux::processes::{Exit, Output, Process, Processes, Program, Signal};
use rt::task::BoxFuture;
use std::io::{self, ErrorKind};
use std::time::Duration;

impl Processes for Agent {
    fn start<'a>(&'a self, program: &'a Program) -> BoxFuture<'a, io::Result<Process>> {
        Box::pin(async move {
            self.installed(program)?;
            Ok(self.state().begin(self.number))
        })
    }

    fn run<'a>(&'a self, program: &'a Program, _: &'a [u8], _: Duration) -> BoxFuture<'a, io::Result<Output>> {
        Box::pin(async move { self.installed(program) })
    }

    fn is_running(&self, process: Process) -> BoxFuture<'_, bool> {
        Box::pin(async move { self.runs(process) })
    }

    fn signal(&self, process: Process, signal: Signal) -> BoxFuture<'_, io::Result<()>> {
        Box::pin(async move {
            if !self.runs(process) {
                return errno(super::ENOENT);
            }
            match signal {
                Signal::Hangup => {}
                Signal::Terminate => self.state().end(process, Exit::Signal(15)),
                Signal::Kill => self.state().end(process, Exit::Signal(9)),
            }
            Ok(())
        })
    }

    fn exit(&self, process: Process) -> BoxFuture<'_, io::Result<Option<Exit>>> {
        Box::pin(async move {
            match self.state().processes.get(&process.pid) {
                Some(found) if found.process == process && found.agent == self.number => Ok(found.exit),
                _ => errno(super::ENOENT),
            }
        })
    }
}

impl Agent {
    fn installed(&self, program: &Program) -> io::Result<Output> {
        let found = self.state().config.programs.get(&program.name).cloned();
        found.ok_or_else(|| {
            io::Error::new(ErrorKind::NotFound, format!("the program {:?} is not installed", program.name))
        })
    }

    fn runs(&self, process: Process) -> bool {
        let state = self.state();
        state.processes.get(&process.pid).is_some_and(|found| found.process == process && found.exit.is_none())
    }
}
