//! Identity and permissions of the senders of requests.

pub mod auth;
pub mod authorizer;
pub mod before_roles;
pub mod bootstrap_token;
pub mod credentials;
pub mod freshness;
pub mod machines;
pub mod oidc;
pub mod references;
pub mod secret_token;
pub mod token;
