//! Connections to the other members: one in each direction per pair of members, and one more per snapshot or inquiry.

mod frame;
mod inbound;
pub mod inquiry;
mod link;

pub use frame::{Frame, Hello, MAX_FRAME, Pong, Purpose, Report};
pub use inbound::{PeerListener, callers};
pub use link::{Connection, Links, Route, dial};
