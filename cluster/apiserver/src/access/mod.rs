//! Authentication, impersonation and access reviews. They apply the rules of `identity` to a sufficiently recent tree.

pub mod bearer;
pub mod impersonation;
mod nodes;
pub mod review;
pub mod server_names;
