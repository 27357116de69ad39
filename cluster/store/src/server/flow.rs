//! Routing of client requests within a member, decided before they have any effect.

use crate::types::{ClientError, RangeRequest, RefusedKind, Request, RequestOp, TxnRequest};
use raft::{NONE, NodeId};

/// The reason why a request does not wait for a leader.
pub const LEFT_OUT: &str = "no leader is known";

/// The path of a request through the member.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Route {
    /// Served from this member's current state, which may be stale.
    Local,
    /// Served from this member's state once it has applied the index that a read-index round has confirmed.
    Read,
    /// Proposed as an entry of the log.
    Propose,
    /// Served by this member, because it leads and therefore tracks lease deadlines.
    Lessor,
    /// Forwarded to the leader, which tracks lease deadlines.
    AskLeader(NodeId),
}

/// The member's state, as far as routing depends on it.
#[derive(Clone, Copy, Debug)]
pub struct RoutingState {
    /// Raft id of this member.
    pub id: NodeId,
    /// The leader as far as this member knows, or [`NONE`].
    pub leader: NodeId,
    /// It reaches no leader, and other members would do better. Otherwise reads and writes wait for the next one.
    pub is_left_out: bool,
    /// The quota or the disk is full.
    pub out_of_space: bool,
    /// The member is shutting down.
    pub closing: bool,
    /// Another proposal can be accepted.
    pub proposals_have_room: bool,
    /// Another read can be accepted.
    pub reads_have_room: bool,
}

/// Chooses the route of a request.
///
/// # Errors
/// The error for the client; the request certainly has no effect.
pub fn route(request: &Request, state: RoutingState) -> Result<Route, ClientError> {
    let way = classify(request);
    if way == RequestClass::Local {
        return Ok(Route::Local);
    }
    if state.closing {
        return Err(unavailable("this member is shutting down"));
    }
    if state.is_left_out || (state.leader == NONE && way == RequestClass::Lessor) {
        return Err(unavailable(LEFT_OUT));
    }
    match way {
        RequestClass::Local => Ok(Route::Local),
        RequestClass::Read if !state.reads_have_room => Err(unavailable("too many concurrent reads")),
        RequestClass::Read => Ok(Route::Read),
        RequestClass::Write { grows } if grows && state.out_of_space => Err(RefusedKind::NoSpace.into()),
        RequestClass::Write { .. } if !state.proposals_have_room => Err(unavailable("too many concurrent writes")),
        RequestClass::Write { .. } => Ok(Route::Propose),
        RequestClass::Lessor if !state.reads_have_room => Err(unavailable("too many concurrent requests")),
        RequestClass::Lessor if state.leader == state.id => Ok(Route::Lessor),
        RequestClass::Lessor => Ok(Route::AskLeader(state.leader)),
    }
}

/// The class of a request, which does not depend on the member that receives it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum RequestClass {
    Local,
    Read,
    Write {
        /// The request may need space. Requests that only free space are always accepted.
        grows: bool,
    },
    Lessor,
}

fn classify(request: &Request) -> RequestClass {
    match request {
        Request::Range(range) => classify_range(range),
        Request::Txn(txn) => classify_txn(txn),
        Request::Put(_) | Request::LeaseGrant(_) => RequestClass::Write { grows: true },
        Request::DeleteRange(_) | Request::Compact(_) | Request::LeaseRevoke(_) => RequestClass::Write { grows: false },
        Request::LeaseKeepAlive(_) | Request::LeaseTimeToLive(_) => RequestClass::Lessor,
        Request::Status(_) => RequestClass::Local,
    }
}

fn classify_range(range: &RangeRequest) -> RequestClass {
    if range.serializable { RequestClass::Local } else { RequestClass::Read }
}

/// Classifies a transaction. One without writes is a read.
fn classify_txn(txn: &TxnRequest) -> RequestClass {
    let ops = || txn.success.iter().chain(&txn.failure);
    if ops().any(|op| matches!(op, RequestOp::Put(_))) {
        RequestClass::Write { grows: true }
    } else if ops().any(|op| matches!(op, RequestOp::DeleteRange(_))) {
        RequestClass::Write { grows: false }
    } else {
        RequestClass::Read
    }
}

/// Returns an error for a request that certainly had no effect and may succeed later or at another member.
pub fn unavailable(why: &str) -> ClientError {
    ClientError::Unavailable(why.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{
        CompactRequest, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, StatusRequest,
    };
    use expect_test::{Expect, expect};

    /// Shows the route of one request of each kind. `state` lists the problems of the member, one word each.
    fn check(state: &str, expected: Expect) {
        let has = |word: &str| state.split(' ').any(|w| w == word);
        let state = RoutingState {
            id: 1,
            leader: if has("leaderless") { NONE } else { 1 + u64::from(has("follower")) },
            is_left_out: has("leaderless") && !has("electing"),
            out_of_space: has("full"),
            closing: has("closing"),
            proposals_have_room: !has("writes"),
            reads_have_room: !has("reads"),
        };
        let txn = |ops: &[RequestOp]| Request::Txn(TxnRequest { success: ops.to_vec(), ..TxnRequest::default() });
        let (put, delete) =
            (RequestOp::Put(PutRequest::default()), RequestOp::DeleteRange(DeleteRangeRequest::default()));
        let requests = [
            ("status", Request::Status(StatusRequest {})),
            ("local range", Request::Range(RangeRequest { serializable: true, ..RangeRequest::default() })),
            ("range", Request::Range(RangeRequest::default())),
            ("reading txn", txn(&[RequestOp::Range(RangeRequest::default())])),
            ("put", Request::Put(PutRequest::default())),
            ("putting txn", txn(&[delete.clone(), put])),
            ("grant", Request::LeaseGrant(LeaseGrantRequest::default())),
            ("deleting txn", txn(&[delete])),
            ("compact", Request::Compact(CompactRequest::default())),
            ("keep-alive", Request::LeaseKeepAlive(LeaseKeepAliveRequest::default())),
        ];
        let lines = requests.map(|(name, request)| match route(&request, state) {
            Ok(route) => format!("{name}: {route:?}\n"),
            Err(error) => format!("{name}: {error}\n"),
        });
        expected.assert_eq(&lines.concat());
    }

    #[test]
    fn each_request_kind_is_routed() {
        check(
            "",
            expect![[r#"
            status: Local
            local range: Local
            range: Read
            reading txn: Read
            put: Propose
            putting txn: Propose
            grant: Propose
            deleting txn: Propose
            compact: Propose
            keep-alive: Lessor
        "#]],
        );
        check(
            "follower full",
            expect![[r#"
            status: Local
            local range: Local
            range: Read
            reading txn: Read
            put: refused: the store is out of space
            putting txn: refused: the store is out of space
            grant: refused: the store is out of space
            deleting txn: Propose
            compact: Propose
            keep-alive: AskLeader(2)
        "#]],
        );
        check(
            "follower writes",
            expect![[r#"
            status: Local
            local range: Local
            range: Read
            reading txn: Read
            put: unavailable: too many concurrent writes
            putting txn: unavailable: too many concurrent writes
            grant: unavailable: too many concurrent writes
            deleting txn: unavailable: too many concurrent writes
            compact: unavailable: too many concurrent writes
            keep-alive: AskLeader(2)
        "#]],
        );
        check(
            "reads",
            expect![[r#"
            status: Local
            local range: Local
            range: unavailable: too many concurrent reads
            reading txn: unavailable: too many concurrent reads
            put: Propose
            putting txn: Propose
            grant: Propose
            deleting txn: Propose
            compact: Propose
            keep-alive: unavailable: too many concurrent requests
        "#]],
        );
    }

    #[test]
    fn without_a_leader_only_local_reads_are_served() {
        check(
            "leaderless",
            expect![[r#"
            status: Local
            local range: Local
            range: unavailable: no leader is known
            reading txn: unavailable: no leader is known
            put: unavailable: no leader is known
            putting txn: unavailable: no leader is known
            grant: unavailable: no leader is known
            deleting txn: unavailable: no leader is known
            compact: unavailable: no leader is known
            keep-alive: unavailable: no leader is known
        "#]],
        );
        check(
            "closing",
            expect![[r#"
            status: Local
            local range: Local
            range: unavailable: this member is shutting down
            reading txn: unavailable: this member is shutting down
            put: unavailable: this member is shutting down
            putting txn: unavailable: this member is shutting down
            grant: unavailable: this member is shutting down
            deleting txn: unavailable: this member is shutting down
            compact: unavailable: this member is shutting down
            keep-alive: unavailable: this member is shutting down
        "#]],
        );
    }
}
