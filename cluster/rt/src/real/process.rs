//! The real process environment.

use super::Real;
use crate::backend::Process;
use crate::process::Stream;
use std::io::{self, IsTerminal, Write};

impl Process for Real {
    fn variable(&self, name: &str) -> Option<String> {
        std::env::var(name).ok()
    }

    fn write(&self, stream: Stream, text: &str) -> io::Result<()> {
        let write = |out: &mut dyn Write| out.write_all(text.as_bytes()).and_then(|()| out.flush());
        match stream {
            Stream::Output => write(&mut io::stdout().lock()),
            Stream::Error => write(&mut io::stderr().lock()),
        }
    }

    fn is_terminal(&self, stream: Stream) -> bool {
        match stream {
            Stream::Output => io::stdout().is_terminal(),
            Stream::Error => io::stderr().is_terminal(),
        }
    }

    fn directory(&self) -> io::Result<String> {
        Ok(std::env::current_dir()?.to_string_lossy().into_owned())
    }

    fn read_input(&self, path: &str) -> io::Result<String> {
        std::fs::read_to_string(path)
    }

    fn host_name(&self) -> io::Result<String> {
        Ok(std::fs::read_to_string("/proc/sys/kernel/hostname")?.trim().to_owned())
    }
}
