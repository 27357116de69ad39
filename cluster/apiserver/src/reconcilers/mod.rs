//! Controllers that run in every API server, for the objects that extend the API.

pub mod definitions;
pub mod policy_status;
