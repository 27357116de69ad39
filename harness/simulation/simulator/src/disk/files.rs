//! Gives [`fs`](rt::fs) and Unix sockets access to the file tree that is stored on this disk.

use super::session::{Cost, Session};
use super::{SimDisk, State};
use crate::Ns;
use crate::fs::Files;
use std::io;

impl SimDisk {
    /// Calls `inspect` once the disk serves a read, and returns its result.
    pub(crate) async fn read_files<T>(&self, inspect: impl FnOnce(&Files) -> io::Result<T>) -> io::Result<T> {
        self.serves_files().await;
        let mut state = self.state();
        let permille = state.faults.read_error_permille;
        state.fail(permille)?;
        inspect(&state.files)
    }

    /// Calls `inspect` immediately, ignoring disk faults.
    pub(crate) fn inspect_files<T>(&self, inspect: impl FnOnce(&Files) -> T) -> T {
        inspect(&self.state().files)
    }

    /// Calls `change` once the disk serves a write and has room for `bytes`.
    pub(crate) async fn change_files<T>(
        &self,
        bytes: u64,
        change: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> io::Result<T> {
        self.serves_files().await;
        let mut state = self.state();
        if bytes > 0 {
            state.make_room(bytes)?;
        }
        let permille = state.faults.write_error_permille;
        state.fail(permille)?;
        state.change_files(change)
    }

    /// Calls `change` immediately, ignoring disk faults. If it succeeds, commits the journal as a sync does.
    pub(crate) fn commit_files(&self, change: impl FnOnce(&mut Files) -> io::Result<()>) -> io::Result<()> {
        self.state().change_files(|files| change(files).map(|()| files.commit(now())))
    }

    /// Like [`Self::change_files`], for a change at `path`. Faults of the disk spare `/run`, which is in memory.
    pub(crate) async fn change_path<T>(
        &self,
        path: &str,
        bytes: u64,
        change: impl FnOnce(&mut Files) -> io::Result<T>,
    ) -> io::Result<T> {
        if is_in_memory(path) { self.state().change_files(change) } else { self.change_files(bytes, change).await }
    }

    /// Like [`Self::read_files`], for a read at `path`.
    pub(crate) async fn inspect_path<T>(
        &self,
        path: &str,
        inspect: impl FnOnce(&Files) -> io::Result<T>,
    ) -> io::Result<T> {
        if is_in_memory(path) { self.inspect_files(inspect) } else { self.read_files(inspect).await }
    }

    /// Calls `act` with the running process's number. Does not wait for the disk, because socket names are in memory.
    pub(crate) fn sockets<T>(&self, act: impl FnOnce(&mut Files, u64) -> io::Result<T>) -> io::Result<T> {
        let mut state = self.state();
        let process = state.process;
        state.change_files(|files| act(files, process))
    }

    /// Returns the capacity of the disk and its free space, in bytes.
    pub(crate) fn room(&self) -> (u64, u64) {
        let state = self.state();
        let total = state.config.capacity_bytes;
        (total, if state.faults.full { 0 } else { total.saturating_sub(state.used_bytes) })
    }

    async fn serves_files(&self) {
        let process = self.state().process;
        Session::new(self.clone(), process).take_time(Cost::Cached).await;
    }
}

impl State {
    fn change_files<T>(&mut self, change: impl FnOnce(&mut Files) -> T) -> T {
        let before = self.files.bytes();
        self.files.begin_change(now());
        let changed = change(&mut self.files);
        self.used_bytes = self.used_bytes + self.files.bytes() - before;
        changed
    }
}

fn is_in_memory(path: &str) -> bool {
    path.split('/').nth(1) == Some("run")
}

/// Returns the true time, or 0 outside of a simulation.
pub(super) fn now() -> Ns {
    crate::context::with(|node| node.world.now_ns()).unwrap_or(0)
}
