//! Removal of compacted values from a member's files.
//!
//! ```text
//! cut the log ─▶ apply all entries before the cut ─▶ save a snapshot ─▶ remove the segments before the cut
//! ```
//!
//! A step that cannot be performed drops its reply. No progress is stored: a purge that has failed starts again.
//!
//! **Invariant:** after a purge no log or snapshot file contains a value that was compacted before it, and a crash at
//! any point loses nothing (`a_purge_leaves_no_compacted_value_and_survives_power_loss`).

use super::Local;
use super::flow::unavailable;
use super::input::Input;
use super::member_loop::{MemberLoop, TICK};
use crate::types::ClientError;
use crate::wal::{Wal, WalError};
use raft::Index;
use rt::task::BoxFuture;
use rt::time::{sleep, timeout};
use std::time::Duration;
use tokio::sync::oneshot::{self, Sender};

/// Time to wait for the entries before the cut. A new leader may have discarded them.
const APPLY_TIMEOUT: Duration = Duration::from_secs(5);

/// A step of a purge, with the recipient of its result.
#[derive(Debug)]
pub enum Step {
    Log(LogStep),
    Snapshot(Sender<()>),
}

/// A step that the log task performs.
#[derive(Debug)]
pub enum LogStep {
    Cut(Sender<Index>),
    Release(Sender<()>),
}

impl Local {
    /// Removes all values that this member has compacted from its log and snapshot files. It keeps serving meanwhile.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if the disk is full or busy, or there is no leader. Try again.
    pub fn purge(&self) -> BoxFuture<'_, Result<(), ClientError>> {
        Box::pin(async move {
            let cut = self.step("begin a log segment", |to| Step::Log(LogStep::Cut(to))).await?;
            let applied = async {
                while self.shared.applied() < cut {
                    sleep(TICK).await;
                }
            };
            timeout(APPLY_TIMEOUT, applied).await.map_err(|_| unavailable("the end of the log is not committed"))?;
            self.step("save a snapshot", Step::Snapshot).await?;
            self.step("remove log segments", |to| Step::Log(LogStep::Release(to))).await
        })
    }

    async fn step<T>(&self, what: &str, step: fn(Sender<T>) -> Step) -> Result<T, ClientError> {
        let (to, result) = oneshot::channel();
        drop(self.inbox.send(Input::Purge(step(to))).await);
        result
            .await
            .map_err(|_| unavailable(&format!("cannot {what}: the disk is full or busy, or the member has stopped")))
    }
}

impl MemberLoop {
    pub(super) fn purge(&mut self, step: Step) {
        match step {
            Step::Log(step) => self.log.purge(step),
            Step::Snapshot(to) => {
                let state = self.shared.state();
                self.snapshots.save_now(&state, self.raft.voters_at(state.index()), to);
            }
        }
    }
}

/// Performs steps on the log. An error is fatal.
pub async fn take(steps: Vec<LogStep>, wal: &mut Wal) -> Result<(), WalError> {
    for step in steps {
        match step {
            LogStep::Cut(to) => match wal.cut().await {
                Ok(index) => _ = to.send(index),
                Err(WalError::NoSpace) => {}
                Err(error) => return Err(error),
            },
            LogStep::Release(to) => {
                if wal.release_cut().await? {
                    _ = to.send(());
                }
            }
        }
    }
    Ok(())
}
