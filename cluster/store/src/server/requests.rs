//! Handling of client requests: routing them, and serving reads and keep-alives once that is safe.
//!
//! A keep-alive takes the four steps of [`crate::lease`]:
//! ```text
//! renew ─▶ (checkpoint recorded? clear it through the log) ─▶ read-index round ─▶ same lease still there? ─▶ response
//! ```
//! A keep-alive that fails after the renewal is reported as unknown, because the lease may live longer. It is refused
//! only if the lease turns out to be gone.

use super::flow::{self, Route, RoutingState};
use super::input::{ReplyTo, body};
use super::member_loop::MemberLoop;
use super::peer::Frame;
use crate::command::{Action, Command};
use crate::lease::{RenewError, Renewal};
use crate::protocol::ToClient;
use crate::state::{Outcome, Pinned};
use crate::txn;
use crate::types::{
    ClientError, LeaseGrantRequest, LeaseKeepAliveResponse, LeaseTimeToLiveRequest, LeaseTimeToLiveResponse,
    RefusedKind, Request, Response, StatusResponse,
};
use raft::{NodeId, ReadIndexError, Role, Term};
use rt::time::Instant;

/// Maximum number of keys in the store for which the loop itself serves reads of more than one key. In a larger store,
/// a separate task serves them from a pinned state. At about 50 ns per key, this takes well below a millisecond.
const MAX_INLINE_KEYS: u64 = 4_096;

/// Request number for a member's own commands, for which no client waits. No client request has this number.
pub(super) const INTERNAL_REQUEST_ID: u64 = 0;

/// A request that waits for its own entry to be applied.
pub enum Proposal {
    /// A write by a client.
    Request(ReplyTo),
    /// Clearing a checkpoint, which must be done before the keep-alive is acknowledged.
    Cleared(KeepAlive),
}

/// A request that waits until leadership is confirmed.
pub enum Read {
    /// A read by a client.
    Request(Request, ReplyTo),
    /// The final response to a keep-alive.
    KeepAlive(KeepAlive),
    /// The response that a lease does not exist.
    NoLease(i64, ReplyTo),
    /// A query for the remaining time of a lease, with the term in which it was received.
    TimeToLive(LeaseTimeToLiveRequest, Term, ReplyTo),
}

/// A keep-alive whose lease has been renewed.
pub struct KeepAlive {
    /// Id of the lease.
    pub id: i64,
    pub renewal: Renewal,
    /// The term in which the lease was renewed.
    pub term: Term,
    /// The recipient of the response.
    pub to: ReplyTo,
}

impl MemberLoop {
    /// Handles a request from a client of this member.
    pub(super) fn request(&mut self, request: Request, to: ReplyTo, from_reserve: bool, now: Instant) {
        if let Some(error) = self.shared.joining_error() {
            return self.respond(to, Err(error));
        }
        let way = txn::check(&request).map_err(ClientError::Refused);
        let way = way.and_then(|()| flow::route(&request, self.routing_state(from_reserve)));
        match way {
            Ok(Route::Local) => self.serve_read(request, to),
            Ok(Route::Read) => self.reads.push(Self::deadline(now), Read::Request(request, to)),
            Ok(Route::Propose) => match self.action(request) {
                Ok(action) => self.propose(action, Proposal::Request(to), now),
                Err(error) => self.respond(to, Err(error)),
            },
            Ok(Route::Lessor) => self.handle_lease_request(request, to, now),
            Ok(Route::AskLeader(leader)) => {
                let id = self.forwarded.admit(Self::deadline(now), to);
                if !self.links.send(leader, Frame::Ask { id, request })
                    && let Some(to) = self.forwarded.take(id)
                {
                    self.respond(to, Err(flow::unavailable("there is no connection to the leader")));
                }
            }
            Err(error) => self.respond(to, Err(error)),
        }
    }

    /// Handles a request that another member forwarded because it considers this one the leader.
    pub(super) fn on_forwarded_request(&mut self, member: NodeId, id: u64, request: Request, now: Instant) {
        let to = ReplyTo::Member { member, id };
        match flow::route(&request, self.routing_state(false)) {
            Ok(Route::Lessor) => self.handle_lease_request(request, to, now),
            // Forwarding it again could loop while members disagree about the leader.
            Ok(Route::Local | Route::Read | Route::Propose | Route::AskLeader(_)) => {
                self.respond(to, Err(flow::unavailable("the member is not the leader")))
            }
            Err(error) => self.respond(to, Err(error)),
        }
    }

    fn routing_state(&self, from_reserve: bool) -> RoutingState {
        let over_quota = || !from_reserve && self.shared.quota_bytes() <= self.shared.state().tree().bytes();
        RoutingState {
            id: self.id,
            leader: self.raft.leader(),
            is_left_out: self.is_left_out(),
            out_of_space: !self.log.has_space() || over_quota(),
            closing: self.is_closing(),
            proposals_have_room: self.pending.has_room(),
            reads_have_room: self.reads.has_room() && self.forwarded.has_room(),
        }
    }

    /// Converts a request that has to go through the log to its action.
    fn action(&mut self, request: Request) -> Result<Action, ClientError> {
        if let Some(problem) = self.shared.loss() {
            // Other machines log this error, and its remedy does not apply to them.
            let name = &self.config.own().name;
            return Err(ClientError::Unavailable(format!("the server {name} takes no writes: {problem}")));
        }
        if let Request::Compact(compact) = &request {
            mark::compacts(compact.revision);
        }
        match request {
            Request::Put(put) => Ok(Action::Put(put)),
            Request::DeleteRange(delete) => Ok(Action::DeleteRange(delete)),
            Request::Txn(txn) => Ok(Action::Txn(txn)),
            Request::Compact(compact) => Ok(Action::Compact(compact)),
            Request::LeaseGrant(grant) => {
                // A random positive id. If it is taken, the grant is refused, and the client retries.
                let id = if grant.id == 0 { 1 + (self.random.next_u64() >> 2).cast_signed() } else { grant.id };
                Ok(Action::LeaseGrant(LeaseGrantRequest { id, ..grant }))
            }
            Request::LeaseRevoke(revoke) => Ok(Action::LeaseRevoke(revoke)),
            Request::Range(_) | Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) | Request::Status(_) => {
                Err(flow::unavailable("a read cannot be proposed to the log"))
            }
        }
    }

    /// Begins a read-index round for the reads that wait for one. Without a leader, a later round serves them.
    pub(super) fn begin_read_round(&mut self, now: Instant) {
        if let Some(context) = self.reads.begin_round(now)
            && let Err(error @ ReadIndexError::TooManyReads) = self.raft.read_index(context)
        {
            for read in self.reads.take_unconfirmed() {
                self.fail_read(read, &error.to_string());
            }
        }
    }

    /// Serves a confirmed read. The state has applied everything that the read must see.
    pub(super) fn serve(&mut self, read: Read, now: Instant) {
        match read {
            Read::Request(request, to) => self.serve_read(request, to),
            Read::KeepAlive(keep_alive) => self.finish_keep_alive(keep_alive),
            Read::NoLease(id, to) => {
                let exists = self.shared.state().leases().get(id).is_some();
                let error = if exists { flow::unavailable("the leader is not yet managing the lease") } else { gone() };
                self.respond(to, Err(error));
            }
            Read::TimeToLive(request, term, to) => {
                let outcome = self.time_to_live(request, term, now);
                self.respond(to, outcome);
            }
        }
    }

    /// Fails a read whose round failed or timed out.
    pub(super) fn fail_read(&mut self, read: Read, why: &str) {
        match read {
            Read::Request(_, to) | Read::NoLease(_, to) | Read::TimeToLive(_, _, to) => {
                self.respond(to, Err(flow::unavailable(why)));
            }
            Read::KeepAlive(keep_alive) => self.respond(keep_alive.to, Err(ClientError::Unknown(why.to_owned()))),
        }
    }

    /// Serves a read from the current state.
    fn serve_read(&mut self, request: Request, to: ReplyTo) {
        let state = self.shared.state();
        if state.tree().len() > rt::knob("inline read limit", MAX_INLINE_KEYS, 0) && reads_many(&request) {
            let pinned = state.pin();
            drop(state);
            return self.serve_in_task(request, to, pinned);
        }
        let outcome = read(&request, &state, self.raft.leader());
        drop(state);
        self.respond(to, outcome);
    }

    /// Serves a large read in a separate task, so that it does not block the loop.
    fn serve_in_task(&mut self, request: Request, to: ReplyTo, pinned: Pinned) {
        let (member, term, leader) = (self.id, self.raft.term(), self.raft.leader());
        let response = async move {
            let mut outcome = rt::task::unblock("large read", move || read(&request, &pinned, leader)).await;
            if let Ok(response) = &mut outcome {
                response.stamp(member, term);
            }
            outcome
        };
        match to {
            ReplyTo::Client { id, place } => drop(rt::task::spawn("large-read", async move {
                let body = body(response.await);
                place.send(ToClient { id, body });
            })),
            ReplyTo::Local(waiter) => drop(rt::task::spawn("large-read", async move {
                // The caller may have given up.
                drop(waiter.send(response.await));
            })),
            // Members forward only requests that depend on the leader's clock.
            ReplyTo::Member { .. } => {}
        }
    }

    /// Handles a request that only the leader can serve, because it tracks lease deadlines.
    fn handle_lease_request(&mut self, request: Request, to: ReplyTo, now: Instant) {
        match request {
            Request::LeaseKeepAlive(keep) => self.keep_alive(keep.id, to, now),
            Request::LeaseTimeToLive(ask) => {
                self.reads.push(Self::deadline(now), Read::TimeToLive(ask, self.raft.term(), to));
            }
            Request::Range(_)
            | Request::Put(_)
            | Request::DeleteRange(_)
            | Request::Txn(_)
            | Request::Compact(_)
            | Request::LeaseGrant(_)
            | Request::LeaseRevoke(_)
            | Request::Status(_) => {
                self.respond(to, Err(flow::unavailable("only lease requests can be forwarded to the leader")))
            }
        }
    }

    /// Runs steps 1 and 2 of a keep-alive.
    fn keep_alive(&mut self, id: i64, to: ReplyTo, now: Instant) {
        let renewed = self.lessor.renew(id, self.shared.state().leases(), now);
        match renewed {
            Ok(renewal) => {
                let keep_alive = KeepAlive { id, renewal, term: self.raft.term(), to };
                match renewal.clear {
                    Some(checkpoint) => {
                        mark::sometimes!("lease checkpoint cleared by a keep-alive");
                        let action = Action::LeaseCheckpoint(vec![checkpoint]);
                        self.propose(action, Proposal::Cleared(keep_alive), now);
                    }
                    None => self.reads.push(Self::deadline(now), Read::KeepAlive(keep_alive)),
                }
            }
            Err(RenewError::NotFound) => self.reads.push(Self::deadline(now), Read::NoLease(id, to)),
            Err(RenewError::NotLeader) => self.respond(to, Err(flow::unavailable("the leader is not ready yet"))),
            Err(RenewError::Expiring) => {
                mark::sometimes!("keep-alive came too late");
                self.respond(to, Err(flow::unavailable("the lease is expiring")));
            }
        }
    }

    /// Continues a keep-alive with step 3, after step 2 has been applied.
    pub(super) fn checkpoint_cleared(&mut self, keep_alive: KeepAlive, outcome: &Outcome, now: Instant) {
        match outcome {
            Outcome::Noted => self.reads.push(Self::deadline(now), Read::KeepAlive(keep_alive)),
            Outcome::Stale | Outcome::Refused(_) | Outcome::Response(_) => {
                self.respond(keep_alive.to, Err(ClientError::Unknown("leadership changed".to_owned())));
            }
        }
    }

    /// Runs step 4 of a keep-alive.
    fn finish_keep_alive(&mut self, keep_alive: KeepAlive) {
        let KeepAlive { id, renewal, term, to } = keep_alive;
        let granted = self.shared.state().leases().get(id).map(|lease| lease.granted);
        let outcome = if granted != Some(renewal.granted) {
            Err(gone())
        } else if self.lessor.term() != Some(term) {
            // The lease was renewed in an earlier term. The leader of a later term may count from an earlier time.
            Err(ClientError::Unknown("leadership changed".to_owned()))
        } else {
            let header = self.shared.header();
            Ok(Response::LeaseKeepAlive(LeaseKeepAliveResponse { header, id, ttl_s: renewal.ttl_s }))
        };
        self.respond(to, outcome);
    }

    fn time_to_live(&self, request: LeaseTimeToLiveRequest, term: Term, now: Instant) -> Result<Response, ClientError> {
        let state = self.shared.state();
        let lease = state.leases().get(request.id).ok_or_else(gone)?;
        if self.lessor.term() != Some(term) {
            return Err(flow::unavailable("leadership changed"));
        }
        // If no time is left, the expiry is in progress.
        let left = self.lessor.remaining(request.id, now).unwrap_or_default();
        Ok(Response::LeaseTimeToLive(LeaseTimeToLiveResponse {
            header: self.shared.header(),
            id: request.id,
            ttl_s: left.as_secs().cast_signed(),
            granted_ttl_s: lease.ttl_s,
            keys: if request.keys { lease.keys.iter().cloned().collect() } else { Vec::new() },
        }))
    }

    /// Proposes due expiries and checkpoints of leases, if this member leads and tracks their deadlines.
    pub(super) fn propose_due(&mut self, now: Instant) {
        let Some(term) = self.lessor.term() else { return };
        if self.raft.role() != Role::Leader
            || self.raft.term() != term
            || self.shared.lost_files.get().is_some()
            || self.lessor.next_due().is_none_or(|at| at > now)
        {
            return;
        }
        for action in self.lessor.due(now) {
            let command = Command { origin: self.id, request: INTERNAL_REQUEST_ID, term, action };
            if self.raft.propose(self.encoded(&command)).is_err() {
                self.lessor.not_proposed(&command.action, now);
            }
        }
    }
}

/// Returns whether a read may access many keys.
fn reads_many(request: &Request) -> bool {
    match request {
        Request::Range(range) => !range.range_end.is_empty(),
        Request::Txn(_) => true,
        Request::Put(_)
        | Request::DeleteRange(_)
        | Request::Compact(_)
        | Request::LeaseGrant(_)
        | Request::LeaseRevoke(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_)
        | Request::Status(_) => false,
    }
}

/// Serves a request without writes from `state`.
fn read(request: &Request, state: &Pinned, leader: NodeId) -> Result<Response, ClientError> {
    match request {
        Request::Range(range) => Ok(Response::Range(state.tree().range(range)?)),
        Request::Txn(txn) => {
            // A transaction without writes changes nothing; the copies make sure of that.
            let (mut tree, mut leases) = (state.tree().clone(), state.leases().clone());
            Ok(Response::Txn(txn::txn(&mut tree, &mut leases, txn.clone())?))
        }
        Request::Status(_) => {
            let mut status = StatusResponse {
                leader,
                applied: state.index(),
                compacted_revision: state.tree().compacted(),
                bytes: state.tree().bytes(),
                ..StatusResponse::default()
            };
            status.header.revision = state.revision();
            Ok(Response::Status(status))
        }
        Request::Put(_)
        | Request::DeleteRange(_)
        | Request::Compact(_)
        | Request::LeaseGrant(_)
        | Request::LeaseRevoke(_)
        | Request::LeaseKeepAlive(_)
        | Request::LeaseTimeToLive(_) => Err(flow::unavailable("a write cannot be served as a read")),
    }
}

fn gone() -> ClientError {
    RefusedKind::LeaseNotFound.into()
}
