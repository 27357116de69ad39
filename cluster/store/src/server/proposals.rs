//! Gets a proposal into the log, also across elections.
//!
//! ```text
//! propose ─▶ unsent ─ a leader can be reached ─▶ sent in a term ─ its entry is applied ─▶ response
//!               ▲                                      │
//!               └─ an entry of a later term comes first ┘
//! ```
//!
//! **Invariant:** a proposal is sent again only if it is certainly in no log that can commit, so it is applied at most
//! once (`writes_wait_for_the_next_leader_and_are_applied_once`).

use super::flow;
use super::member_loop::{MemberLoop, REQUEST_TIMEOUT};
use super::peer::{Connection, Frame};
use super::requests::Proposal;
use crate::command::{Action, Command};
use crate::types::ClientError;
use bytes::Bytes;
use raft::{Message, ProposeError, Term};
use rt::time::Instant;
use std::time::Duration;

/// A proposal in progress.
pub(super) struct Proposed {
    pub(super) proposal: Proposal,
    data: Bytes,
    fate: Fate,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Fate {
    /// It is in no log.
    Unsent,
    /// Its entry, if there is one, has this term and has not been applied.
    Sent(Term),
    /// It was sent in this term, but a snapshot may include it, or an old release may append it in a later term.
    Unknown(Term),
}

impl MemberLoop {
    /// Proposes `action`. `proposal` completes when the entry is applied, or times out at its deadline.
    pub(super) fn propose(&mut self, action: Action, proposal: Proposal, now: Instant) {
        let deadline = now + rt::knob("proposal timeout", REQUEST_TIMEOUT, Duration::from_secs(1));
        let id = self.pending.next_id();
        let data = self.encoded(&Command { origin: self.id, request: id, term: self.raft.term(), action });
        self.pending.admit(deadline, Proposed { proposal, data, fate: Fate::Unsent });
        self.send_proposal(id);
    }

    fn send_proposal(&mut self, id: u64) {
        let Some(proposed) = self.pending.get_mut(id) else { return };
        match self.raft.propose(proposed.data.clone()) {
            Ok(()) => proposed.fate = Fate::Sent(self.raft.term()),
            Err(ProposeError::NoLeader | ProposeError::Transferring) => mark::sometimes!("a write waits for a leader"),
            Err(error @ ProposeError::TooMuchUncommitted) => self.abandon(id, &error.to_string()),
        }
    }

    /// Sends the proposals that wait for a leader, or fails them if other members would do better.
    pub(super) fn resend_proposals(&mut self) {
        let unsent = self.pending.iter_mut().filter(|(_, it)| it.fate == Fate::Unsent).map(|(id, _)| id);
        for id in Vec::from_iter(unsent) {
            if self.is_left_out() { self.abandon(id, flow::LEFT_OUT) } else { self.send_proposal(id) }
        }
    }

    /// Sends the message that forwards a proposal to the leader.
    pub(super) fn forward_proposal(&mut self, message: Message, data: &Bytes) {
        let (to, term) = (message.to, message.term);
        let is_current = self.links.connection(to) == Connection::Current;
        let fate = match self.links.send(to, Frame::Raft(message)) {
            true if is_current => return,
            true => Fate::Unknown(term),
            false => Fate::Unsent,
        };
        let own = Command::decode(data).ok().filter(|command| command.origin == self.id && term != 0);
        if let Some(proposed) = own.and_then(|command| self.pending.get_mut(command.request)) {
            proposed.fate = fate;
        }
    }

    /// Settles the proposals of earlier terms, after an entry of `term` has been applied.
    pub(super) fn on_term_applied(&mut self, term: Term) {
        let mut unknown = Vec::new();
        for (id, proposed) in self.pending.iter_mut() {
            match proposed.fate {
                Fate::Sent(sent) if sent < term => {
                    mark::sometimes!("a write that was lost with its leader is proposed again");
                    proposed.fate = Fate::Unsent;
                }
                Fate::Unknown(sent) if sent < term => unknown.push(id),
                Fate::Unsent | Fate::Sent(_) | Fate::Unknown(_) => {}
            }
        }
        unknown.into_iter().for_each(|id| self.abandon(id, "the leader changed before it was committed"));
        self.resend_proposals();
    }

    /// Records that a snapshot has replaced entries that this member never saw.
    pub(super) fn on_entries_skipped(&mut self) {
        for (_, proposed) in self.pending.iter_mut() {
            if let Fate::Sent(term) = proposed.fate {
                proposed.fate = Fate::Unknown(term);
            }
        }
    }

    /// Fails the proposals whose deadline has passed by `stretch`.
    pub(super) fn expire_proposals(&mut self, now: Instant, stretch: Duration) {
        for proposed in self.pending.expire(now, stretch) {
            let is_unsent = proposed.fate == Fate::Unsent;
            self.fail(
                proposed,
                if is_unsent { "no leader was elected in time" } else { "it was not committed in time" },
            );
        }
    }

    fn abandon(&mut self, id: u64, why: &str) {
        if let Some(proposed) = self.pending.take(id) {
            self.fail(proposed, why);
        }
    }

    fn fail(&mut self, Proposed { proposal, fate, .. }: Proposed, why: &str) {
        match proposal {
            Proposal::Request(to) if fate == Fate::Unsent => self.respond(to, Err(flow::unavailable(why))),
            Proposal::Request(to) => self.respond(to, Err(ClientError::Unknown(why.to_owned()))),
            // The lease has already been renewed; only the response is missing.
            Proposal::Cleared(keep_alive) => self.respond(keep_alive.to, Err(ClientError::Unknown(why.to_owned()))),
        }
    }
}
