//! Leases: the replicated table ([`LeaseTable`]), and the leader's decisions about expiry ([`Lessor`]).
//!
//! ```text
//!            grant, revoke, expire, checkpoint (through the log)
//! client ───────────────────▶ LeaseTable (every member, no clock) ──changes──▶ Lessor (the leader, its clock)
//!                                  ▲                                             │ due: expire, checkpoint
//!                                  └───────────── through the log ◀──────────────┘
//! ```
//!
//! The table contains the existing leases, the time to live of each, the keys attached to it, and the remaining time
//! that a leader last recorded. Only the leader's lessor knows absolute deadlines; they are lost when it stops leading.
//!
//! A keep-alive takes these steps, in this order, so that no lease expires within its time to live after an
//! acknowledged keep-alive (C9):
//! 1. [`Lessor::renew`]: from now on, this leader lets the lease live for its whole time to live.
//! 2. If that returns a checkpoint to clear, the command that clears it is applied. So no later leader can use the old
//!    one.
//! 3. A read-index round that began after step 1 completes. It proves that no other leader existed at the renewal.
//! 4. The table still contains the lease, with the same grant. Then the member responds.

mod lessor;
mod table;

pub use lessor::{CHECKPOINT_INTERVAL, Lessor, MAX_DUE, PROMOTION_EXTENSION, RETRY_AFTER, RenewError, Renewal};
pub(crate) use table::check_grant;
pub use table::{Lease, LeaseTable};

/// An entry's effect on a lease. Every member reports these to its lessor, in order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LeaseChange {
    Granted {
        id: i64,
    },
    /// The lease was revoked or has expired.
    Gone {
        id: i64,
    },
    /// The lease's checkpoint was set or cleared.
    Checkpointed {
        id: i64,
    },
}
