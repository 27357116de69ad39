//! The inputs of a member's loop, and the recipients of its responses.

use super::StopReason;
use super::peer::inquiry::{Inquiry, Replies, Reply};
use super::peer::{Frame, Links, Pong, Report};
use super::snapshot_transfer::Received;
use crate::protocol::{ToClient, ToClientBody};
use crate::types::{ClientError, Request, Response};
use raft::{NodeId, SnapshotMeta};
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};

/// Maximum number of queued inputs of the loop. While the queue is full, connections are not read.
pub const INBOX_CAPACITY: usize = 1_024;

/// An input of the loop. Ticks come from the loop's own timer.
pub enum Input {
    /// A Raft message from another member.
    Message(raft::Message),
    /// A request that another member forwarded because it considers this one the leader.
    Forwarded {
        from: NodeId,
        /// The other member's number for the request.
        id: u64,
        request: Request,
    },
    /// The response to a request that this member forwarded.
    ForwardedResponse {
        /// This member's number for the request.
        id: u64,
        outcome: Result<Response, ClientError>,
    },
    /// A request of a client.
    Request {
        request: Request,
        /// The recipient of the response.
        to: ReplyTo,
        /// The request may use the reserve above the quota.
        from_reserve: bool,
    },
    /// A report of another member.
    Report(NodeId, Box<Report>),
    /// A ping of another member, with the time on its clock.
    Ping(NodeId, Duration),
    Pong(NodeId, Box<Pong>),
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
    /// An attempt to send a snapshot has finished.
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

/// The recipient of a response.
pub enum ReplyTo {
    /// A client of this member.
    Client {
        /// The client's number for the request.
        id: u64,
        /// The slot reserved for the response.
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
    /// Sends the response. It is dropped if the recipient is gone or not connected.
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
