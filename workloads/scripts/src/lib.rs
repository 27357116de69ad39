//! Short scripts of user actions, which run on any cluster and are checked by comparing runs.
//!
//! ```text
//! Script ─▶ Player ──requests──▶ cluster ──changes──▶ Feed ─▶ Summary ─┬─▶ differences
//!             └──────▶ Nodes ───────┘            Recording of Kubernetes ─┘
//! ```
//!
//! Scripts edit any field of any kind, so this crate works on JSON instead of typed objects.

mod exceptions;
mod generate;
pub mod kinds;
mod kubectl;
mod player;
pub mod record;
mod recording;
mod script;
mod shrink;
mod stand_in;
mod summary;
mod view;

pub use exceptions::Model;
pub use generate::{Target, generate};
pub use kubectl::kubectl;
pub use player::{Feed, ID, Nodes, Player, QUIET};
pub use recording::{Packed, Recording};
pub use script::{Action, Script, Step, Verb, stories};
pub use shrink::shrink;
pub use stand_in::StandIn;
pub use summary::{Difference, Summary, subject};

/// The reason why a script could not be read or run.
#[derive(Clone, Debug, PartialEq, thiserror::Error)]
pub enum Error {
    /// A script, a recording or the cluster is invalid.
    #[error("{0}")]
    Invalid(String),
    /// A request got no response.
    #[error(transparent)]
    Request(#[from] client::Error),
    /// The cluster did not settle. The text names the object that changed last.
    #[error("the cluster does not come to rest: {0} keeps changing")]
    Restless(String),
}

/// Returns the string, or an empty one for any other value.
fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}
