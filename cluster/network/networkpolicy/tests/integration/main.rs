//! Tests of NetworkPolicies against a mock API server and against the real kernel.

mod follow;
mod kernel;
