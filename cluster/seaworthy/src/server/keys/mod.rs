//! The keys that all servers share, and their rotation: join tokens, the administrator's token, the authority, the
//! service account key, and the key for encryption at rest.
//!
//! ```text
//! seaworthy rotate ─▶ endpoints ─▶ manifest in the store: fingerprints, phases, acknowledgements
//!                                     │ ▲
//!        other servers ── keys ─▶ follower ─▶ disk ─▶ ClusterSecrets ─▶ TLS, signers, authenticator, storage
//! ```
//!
//! **Invariant:** keys travel only over mutually authenticated TLS, or to the holder of the server token. The store
//! never contains one (`tokens_and_the_encryption_key_rotate_on_all_servers` in tests/integration/rotation.rs).

mod authenticator;
mod endpoints;
mod follower;
mod impact;
mod manifest;
mod shared;

pub use crate::pki::keyring::KeyKind;
pub(crate) use authenticator::KeyAuthenticator;
pub use endpoints::KeyState;
pub(crate) use follower::Follower;
pub use impact::Impact;
pub use manifest::Phase;
pub use shared::ClusterSecrets;
