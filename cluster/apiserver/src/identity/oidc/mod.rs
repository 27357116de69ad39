//! Tokens of an external identity provider (OpenID Connect).
//!
//! ```text
//! provider ◀── discovery, keys ── task in the background ─▶ KeySet ─▶ signature of this provider?
//!                                    ▲── a key is unknown ──────────────┘  └─▶ claims ─▶ user, groups
//! ```
//!
//! Upstream's authenticator `oidc` with its flags. Requests never wait for the provider, except once for a new key.
//!
//! While the provider is unreachable, the keys that it last published stay valid.
//!
//! **Limits:** one provider; no distributed claims, no CEL expressions.

mod claims;
mod fetch;
mod keys;
mod provider;

pub use claims::OidcConfig;
pub use fetch::HttpsProxy;
pub use keys::KeySet;
pub use provider::Provider;
