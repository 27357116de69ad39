//! The small world in which scripts run.

mod control;

pub use control::{API_SERVER, ControlPlane, Seams, Undisturbed};
