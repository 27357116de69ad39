//! Identity and permissions of the senders of requests.

pub mod auth;
pub mod authorizer;
pub mod bearer;
pub mod bootstrap_token;
pub mod credentials;
pub mod freshness;
pub mod impersonation;
pub mod oidc;
pub mod openid;
pub mod references;
pub mod review;
pub mod secret_token;
pub mod token;
pub mod token_request;
