//! The inputs of a member's loop, and the recipients of its answers.

use super::StopReason;
use super::peer::inquiry::{Inquiry, Replies, Reply};
use super::peer::{Frame, Links, Report};
use super::snapshot_transfer::Received;
use crate::protocol::{ToClient, ToClientBody};
use crate::types::{ClientError, Request, Response};
use raft::{NodeId, SnapshotMeta};
use tokio::sync::{mpsc, oneshot};

/// Limit of inputs that wait for the loop. If it is reached, connections are not read until there is room.
pub const INBOX: usize = 1_024;

/// An input of the loop. Ticks come from the loop's own timer.
pub enum Input {
    /// A Raft message from another member.
    Message(raft::Message),
    /// A request that another member forwarded because it takes this one for the leader.
    Asked {
        from: NodeId,
        /// The other member's number for the request.
        id: u64,
        request: Request,
    },
    /// The answer to a request that this member forwarded.
    Answered {
        /// This member's number for the request.
        id: u64,
        outcome: Result<Response, ClientError>,
    },
    /// A request of a client.
    Request {
        request: Request,
        /// The recipient of the answer.
        to: ReplyTo,
        /// The request may use the reserve above the quota.
        from_reserve: bool,
    },
    /// A report of another member.
    Report(NodeId, Box<Report>),
    /// An inquiry, and the recipient of the reply.
    Inquiry(Inquiry, oneshot::Sender<Reply>),
    /// The replies to this member's survey.
    Surveyed(Replies),
    /// Everything handed to the log up to the Ready with this number is durable.
    Persisted(u64),
    /// The log has space for every request (`true`), or only for those that free space (`false`).
    LogSpace(bool),
    /// The connection to this member broke.
    Unreachable(NodeId),
    /// A snapshot of this member's own state is durable.
    Saved(SnapshotMeta),
    /// A snapshot of this member's own state could not be written for lack of space.
    NotSaved,
    /// A step of a purge.
    Purge(super::purge::Step),
    /// A leader's snapshot was received completely and is durable.
    Received(Box<Received>),
    /// An attempt to send a snapshot has ended.
    Shipped {
        to: NodeId,
        /// The recipient has accepted it.
        delivered: bool,
    },
    /// A failure after which this member cannot continue.
    Failed(StopReason),
    /// A request to stop gracefully.
    Shutdown,
}

/// The recipient of an answer.
pub enum ReplyTo {
    /// A client of this member.
    Client {
        /// The client's number for the request.
        id: u64,
        /// The slot reserved for the answer.
        place: mpsc::OwnedPermit<ToClient>,
    },
    /// Another member, which forwarded the request.
    Member {
        member: NodeId,
        /// The other member's number for the request.
        id: u64,
    },
    /// A caller in this process.
    Local(oneshot::Sender<Result<Response, ClientError>>),
}

impl ReplyTo {
    /// Sends the answer. It is lost if the recipient has given up or is not connected.
    pub fn send(self, outcome: Result<Response, ClientError>, links: &Links) {
        match self {
            ReplyTo::Client { id, place } => drop(place.send(ToClient { id, body: body(outcome) })),
            ReplyTo::Local(waiter) => drop(waiter.send(outcome)),
            ReplyTo::Member { member, id } => drop(links.send(member, Frame::Answer { id, outcome })),
        }
    }
}

/// Converts an outcome to the body of a frame.
pub fn body(outcome: Result<Response, ClientError>) -> ToClientBody {
    match outcome {
        Ok(response) => ToClientBody::Response(response),
        Err(error) => ToClientBody::Error(error),
    }
}
