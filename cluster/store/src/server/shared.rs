//! State shared by a member's tasks: the state machine, the member's status in Raft, and notifications of new
//! revisions.
//!
//! Only the loop writes. It applies entries under the lock, one batch at a time. Readers hold the lock for a single
//! pull, or clone the data that they need.

use super::{Backlog, Health, MemberConfig, MemberHealth, MemberView};
use crate::roster::Roster;
use crate::state::StateMachine;
use crate::types::{ClientError, Header};
use crate::wal::Identity;
use raft::{Index, NONE, NodeId, Role, Term};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, AtomicI64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use tokio::sync::Notify;
use tokio::sync::futures::Notified;

/// State shared by a member's tasks.
pub struct MemberState {
    pub config: Arc<MemberConfig>,
    /// The problem and its remedy, while the member has lost files that it cannot write again.
    pub lost_files: rt::Live<Option<String>>,
    /// The same for the files of its server without which the store is of no use.
    pub lost_keys: rt::Live<Option<String>>,
    /// True if the log has no space left.
    pub is_disk_full: AtomicBool,
    /// True if the disk has no room for another segment of the log.
    pub is_low_on_space: AtomicBool,
    /// True from the time at which another member shows that this one's timers do not fire, until the next tick.
    pub is_clock_frozen: rt::Live<bool>,
    pub backlog: Mutex<Backlog>,
    identity: OnceLock<Identity>,
    roster: Mutex<Arc<Roster>>,
    joining: Mutex<Option<String>>,
    health: Mutex<Health>,
    hints: Mutex<BTreeSet<String>>,
    state: RwLock<StateMachine>,
    raft_status: Mutex<RaftStatus>,
    had_leader: AtomicBool,
    first_leader: Notify,
    revision: AtomicI64,
    /// Wakes waiting tasks in the order in which they began to wait. (tokio's `watch` uses a random order of its own,
    /// which a seed does not reproduce.)
    notified: Notify,
}

/// A subscription to the revisions of a member.
pub struct Revisions<'a> {
    shared: &'a MemberState,
    seen: i64,
}

/// Status of a member in Raft.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RaftStatus {
    pub term: Term,
    /// The member's role in that term.
    pub role: Role,
    /// The leader that the member knows, or [`NONE`].
    pub leader: NodeId,
    /// The last index that the member knows to be committed.
    pub commit: Index,
}

impl MemberState {
    /// Creates the shared state of a member that has not read its directory yet.
    pub fn new(config: Arc<MemberConfig>) -> Self {
        let state = StateMachine::new();
        Self {
            lost_files: rt::Live::default(),
            lost_keys: rt::Live::default(),
            is_disk_full: AtomicBool::default(),
            is_low_on_space: AtomicBool::default(),
            is_clock_frozen: rt::Live::default(),
            backlog: Mutex::default(),
            identity: OnceLock::new(),
            roster: Mutex::new(Arc::new(Roster::listed(0, &config.members))),
            joining: Mutex::new(Some("it has not asked the other members yet".to_owned())),
            health: Mutex::default(),
            hints: Mutex::default(),
            revision: AtomicI64::new(state.revision()),
            state: RwLock::new(state),
            raft_status: Mutex::new(RaftStatus { term: 0, role: Role::Follower, leader: NONE, commit: 0 }),
            had_leader: AtomicBool::new(false),
            first_leader: Notify::new(),
            notified: Notify::new(),
            config,
        }
    }

    /// Sets the member's identity, and the state that was restored from its directory.
    pub fn restore(&self, identity: Identity, state: StateMachine) {
        let revision = state.revision();
        self.raft_status().commit = state.index();
        *self.state_mut() = state;
        self.identity.set(identity).expect("a process has one identity");
        self.announce(revision);
    }

    /// Returns the member's identity, which is zero until it has one.
    pub fn identity(&self) -> Identity {
        self.identity.get().copied().unwrap_or_default()
    }

    /// Returns the newest roster that is known to be committed, or else one of version 0.
    pub fn roster(&self) -> Arc<Roster> {
        Arc::clone(&rt::lock(&self.roster))
    }

    /// Publishes a newer roster.
    pub fn set_roster(&self, roster: Arc<Roster>) {
        *rt::lock(&self.roster) = roster;
    }

    /// Returns the reason why the member is not a voter yet.
    pub fn joining(&self) -> Option<String> {
        rt::lock(&self.joining).clone()
    }

    /// Publishes the reason why the member is not a voter, or `None` once it is.
    pub fn set_joining(&self, why: Option<String>) {
        *rt::lock(&self.joining) = why;
    }

    /// Returns the error for clients of a member that is not a voter yet.
    pub fn joining_error(&self) -> Option<ClientError> {
        self.joining().map(|why| ClientError::Unavailable(format!("this member is still joining: {why}")))
    }

    /// Locks the health data for operators, which does not include [`Self::own_health`].
    pub fn health(&self) -> MutexGuard<'_, Health> {
        rt::lock(&self.health)
    }

    /// Locks the peer addresses that surveys try besides those of the roster and the configuration.
    pub fn hints(&self) -> MutexGuard<'_, BTreeSet<String>> {
        rt::lock(&self.hints)
    }

    /// Returns why nothing may be acknowledged, if files are lost.
    pub fn loss(&self) -> Option<String> {
        self.lost_files.get().or(self.lost_keys.get())
    }

    /// Returns the lowest quota of all members, since each of them stores what any accepts.
    pub fn quota_bytes(&self) -> u64 {
        self.health().members.values().map(|member| member.quota_bytes).fold(self.config.quota_bytes, u64::min)
    }

    /// Returns this member's progress and space.
    pub fn own_health(&self) -> MemberHealth {
        let disk_full = self.is_disk_full.load(Ordering::Relaxed) || self.is_low_on_space.load(Ordering::Relaxed);
        let state = self.state();
        MemberHealth {
            applied: state.index(),
            bytes: state.tree().bytes(),
            quota_bytes: self.config.quota_bytes,
            disk_full,
        }
    }

    /// Locks the state for reading. Do not hold the lock across an `await`.
    pub fn state(&self) -> RwLockReadGuard<'_, StateMachine> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    /// Locks the state for writing. Only the loop may do this.
    pub fn state_mut(&self) -> RwLockWriteGuard<'_, StateMachine> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }

    fn raft_status(&self) -> MutexGuard<'_, RaftStatus> {
        rt::lock(&self.raft_status)
    }

    /// Updates the member's status in Raft. Only the loop may do this.
    pub fn set_raft_status(&self, raft_status: RaftStatus) {
        *self.raft_status() = raft_status;
        if raft_status.leader != NONE && !self.had_leader.swap(true, Ordering::AcqRel) {
            self.first_leader.notify_waiters();
        }
    }

    /// Waits until this process has known a leader. Before that, its directory may be another cluster's.
    pub async fn confirmed(&self) {
        let first_leader = self.first_leader.notified();
        if !self.had_leader.load(Ordering::Acquire) {
            first_leader.await;
        }
    }

    /// Wakes the tasks that wait for a new revision, if `revision` is one. Only the loop may do this.
    pub fn announce(&self, revision: i64) {
        if self.revision.swap(revision, Ordering::AcqRel) != revision {
            self.notified.notify_waiters();
        }
    }

    /// Subscribes to new revisions.
    pub fn revisions(&self) -> Revisions<'_> {
        Revisions { shared: self, seen: self.revision() }
    }

    /// Returns a future that completes when a revision is announced after this call.
    pub fn notified(&self) -> Notified<'_> {
        self.notified.notified()
    }

    /// Returns the last revision applied.
    pub fn revision(&self) -> i64 {
        self.revision.load(Ordering::Acquire)
    }

    /// Returns the last Raft index applied.
    pub fn applied(&self) -> Index {
        self.state().index()
    }

    /// Returns whether this member knows a leader.
    pub fn has_leader(&self) -> bool {
        self.raft_status().leader != NONE
    }

    /// Returns the current header for responses.
    pub fn header(&self) -> Header {
        Header { member: self.identity().member, revision: self.revision(), term: self.raft_status().term }
    }

    /// Returns the member's current status. All fields about the state are from the same moment.
    pub fn view(&self) -> MemberView {
        let raft_status = *self.raft_status();
        let state = self.state();
        MemberView {
            member: self.identity().member,
            cluster: self.roster().cluster,
            founding_id: self.identity().cluster,
            term: raft_status.term,
            role: raft_status.role,
            leader: raft_status.leader,
            commit: raft_status.commit,
            applied: state.index(),
            format: state.formats().agreed(),
            revision: state.revision(),
            compacted_revision: state.tree().compacted(),
            state_hash: state.hash(),
            keys: state.tree().len(),
            bytes: state.tree().bytes(),
            leases: state.leases().iter().map(|(id, lease)| (id, lease.ttl_s)).collect(),
        }
    }
}

impl Revisions<'_> {
    /// Waits until the revision differs from the one seen last. Cancel-safe.
    pub async fn changed(&mut self) {
        loop {
            // Created before the check, so that no notification between the two is missed.
            let notified = self.shared.notified.notified();
            let revision = self.shared.revision();
            if revision != self.seen {
                self.seen = revision;
                return;
            }
            notified.await;
        }
    }
}
