//! A handle on a member for code in the same process: requests without a connection, and direct reads of the tree.
//!
//! ```text
//! request ─▶ inbox ─▶ loop ─▶ oneshot ─▶ response        tree: a read-index round, then a clone
//!                      └─▶ MemberState ─▶ latest, following    latest: a clone, at once
//! ```
//!
//! **Invariant:** errors mean the same as for a client: refused and unavailable requests had no effect, unknown ones
//! may have had one (`tests/integration/local.rs`: `stopped_member_reports_unavailable`).
//! **Invariant:** a tree returned by [`Local::tree`] contains every write that any member acknowledged before the call
//! (`tests/integration/member.rs`: `tree_contains_all_acknowledged_writes`).

use super::flow::unavailable;
use super::input::{Input, ReplyTo};
use super::member_loop::REQUEST_TIMEOUT;
use super::shared::MemberState;
use super::{Delays, Health, Member, MemberView};
use crate::format::Format;
use crate::mvcc::Tree;
use crate::roster::Roster;
use crate::state::Pinned;
use crate::types::{ClientError, Event, RangeRequest, Request, Response};
use crate::watch;
use rt::task::BoxFuture;
use rt::time::timeout;
use std::collections::BTreeSet;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use tokio::sync::{mpsc, oneshot};

/// A handle on a member of this process. Clones refer to the same member; a handle may outlive it.
#[derive(Clone)]
pub struct Local {
    pub(super) inbox: mpsc::Sender<Input>,
    pub(super) shared: Arc<MemberState>,
}

/// A subscription to the revisions that a member applies.
#[derive(Clone, Debug)]
pub struct Following {
    local: Local,
    seen: i64,
}

impl Member {
    /// Returns a handle on this member for other code in its process.
    pub fn local(&self) -> Local {
        Local { inbox: self.inbox.clone(), shared: Arc::clone(&self.shared) }
    }
}

impl Local {
    /// Sends a request, as a client would.
    ///
    /// # Errors
    /// See [`ClientError`]. A member that has stopped is unavailable; one that stops before it responds leaves the
    /// outcome unknown.
    pub fn request(&self, request: Request) -> BoxFuture<'_, Result<Response, ClientError>> {
        self.send(request, false)
    }

    /// Sends a request that is accepted above the quota, for the writes that deletions need. The caller must bound
    /// them.
    ///
    /// # Errors
    /// As for [`Self::request`].
    pub fn request_from_reserve(&self, request: Request) -> BoxFuture<'_, Result<Response, ClientError>> {
        self.send(request, true)
    }

    fn send(&self, request: Request, from_reserve: bool) -> BoxFuture<'_, Result<Response, ClientError>> {
        Box::pin(async move {
            let (to, response) = oneshot::channel();
            let input = Input::Request { request, to: ReplyTo::Local(to), from_reserve };
            self.inbox.send(input).await.map_err(|_| stopped())?;
            response.await.unwrap_or_else(|_| {
                mark::sometimes!("local request lost with its member");
                Err(ClientError::Unknown("the member stopped before it answered".to_owned()))
            })
        })
    }

    /// Returns the tree, including every write that was acknowledged before this call.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if that cannot be confirmed.
    pub async fn tree(&self) -> Result<Tree, ClientError> {
        // The read only triggers a read-index round, after which all acknowledged writes are applied.
        let round = RangeRequest { key: vec![0].into(), count_only: true, ..RangeRequest::default() };
        match self.request(Request::Range(round)).await {
            Ok(_) => Ok(self.latest()),
            // A read has no effect, so its outcome cannot be in doubt.
            Err(ClientError::Unknown(why)) => Err(ClientError::Unavailable(why)),
            Err(error) => Err(error),
        }
    }

    /// Returns the whole state, including every write that was acknowledged before this call. If a member has
    /// lost its files and no other leads, this is whatever it has applied, since there may be no other copy.
    ///
    /// # Errors
    /// As for [`Self::tree`].
    pub async fn pinned(&self) -> Result<Pinned, ClientError> {
        let view = self.view();
        if self.shared.lost_files.get().is_some() && [raft::NONE, view.member].contains(&view.leader) {
            // Its log never syncs again, which stretches the deadline of a read beyond that of its callers.
            let _ = timeout(REQUEST_TIMEOUT, self.tree()).await;
        } else {
            self.tree().await?;
        }
        Ok(self.shared.state().pin())
    }

    /// Returns the newest roster that this member knows to be committed, or else the listed members.
    pub fn roster(&self) -> Arc<Roster> {
        self.shared.roster()
    }

    /// Sets additional peer addresses at which to search for silent members, replacing those of the last call.
    pub fn look_for_members(&self, mut addresses: BTreeSet<String>) {
        addresses.remove(&self.shared.config.own().peer);
        *self.shared.hints() = addresses;
    }

    /// Returns the reason why this member is not a voter yet. Until then [`Self::latest`] must not be served.
    pub fn joining(&self) -> Option<String> {
        self.shared.joining()
    }

    /// Returns the reason why this member cannot serve reads and writes now.
    pub fn unready(&self) -> Option<String> {
        let problems = [
            (self.inbox.is_closed(), "the member has stopped"),
            (self.shared.is_clock_frozen.get(), "its clock stands still"),
            (self.shared.is_disk_full.load(Ordering::Relaxed), "the disk is full"),
            (!self.shared.has_leader(), "no leader is known"),
        ];
        let why = problems.into_iter().find_map(|(holds, why)| holds.then_some(why));
        self.shared.loss().or(self.joining()).or(why.map(str::to_owned))
    }

    /// Returns whether other members have shown that the clock of this one stands still.
    pub fn is_clock_frozen(&self) -> rt::Live<bool> {
        self.shared.is_clock_frozen.clone()
    }

    /// Refuses writes for a reason, or accepts them again. A server does so while it has lost the files of its keys.
    pub fn set_lost_keys(&self, problem: Option<String>) {
        self.shared.lost_keys.set(problem);
    }

    /// Returns the limit of [`Tree::bytes`] above which writes are refused.
    pub fn quota_bytes(&self) -> u64 {
        self.shared.quota_bytes()
    }

    /// Returns the health of the cluster as this member sees it. Needs no leader.
    pub fn health(&self) -> Health {
        let mut health = self.shared.health().clone();
        health.members.insert(self.shared.identity().member, self.shared.own_health());
        health
    }

    /// Returns [`Health::silent`], at a fraction of the cost.
    pub fn silent_members(&self) -> Vec<u64> {
        self.shared.health().silent.clone()
    }

    /// Returns [`Health::delays`], at a fraction of the cost.
    pub fn delays(&self) -> Delays {
        self.shared.health().delays
    }

    /// Returns this member's current tree, which may lag behind the leader but never goes back in time.
    pub fn latest(&self) -> Tree {
        self.shared.state().tree().clone()
    }

    /// Returns the member's current status. Cheap, except for the list of leases.
    pub fn view(&self) -> MemberView {
        self.shared.view()
    }

    /// Returns the changes of up to `max` revisions from `from` on, without those that are compacted. Reads the tree
    /// directly.
    pub fn changes(&self, from: i64, max: usize) -> Vec<(i64, Vec<Event>)> {
        watch::changes(&self.latest(), from, max)
    }

    /// Returns the format that all members read. It never decreases.
    pub fn format(&self) -> Format {
        self.shared.state().formats().agreed()
    }

    /// Returns the last revision that this member has applied.
    pub fn revision(&self) -> i64 {
        self.shared.revision()
    }

    /// Returns the work that the member has not finished.
    pub fn backlog(&self) -> super::Backlog {
        *rt::lock(&self.shared.backlog)
    }

    /// Returns whether this member is running and knows a leader. Without a leader it receives no changes.
    pub fn has_leader(&self) -> bool {
        !self.inbox.is_closed() && self.shared.has_leader()
    }

    /// Subscribes to revisions after the one applied now.
    pub fn follow(&self) -> Following {
        self.follow_from(self.revision())
    }

    /// Subscribes to revisions after `seen`.
    pub fn follow_from(&self, seen: i64) -> Following {
        Following { local: self.clone(), seen }
    }
}

impl fmt::Debug for Local {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Local").field("revision", &self.revision()).finish_non_exhaustive()
    }
}

impl Following {
    /// Waits until there is a newer revision than last time, and returns it. Cancel-safe.
    ///
    /// # Errors
    /// [`ClientError::Unavailable`] if the member has stopped.
    pub async fn changed(&mut self) -> Result<i64, ClientError> {
        let Local { inbox, shared } = &self.local;
        loop {
            // Created before the check, so that no notification between the two is missed.
            let notified = shared.notified();
            let revision = shared.revision();
            if revision > self.seen {
                self.seen = revision;
                return Ok(revision);
            }
            tokio::select! {
                biased;
                () = notified => {}
                () = inbox.closed() => return Err(stopped()),
            }
        }
    }
}

fn stopped() -> ClientError {
    unavailable("the member has stopped")
}
