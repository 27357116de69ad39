//! Credentials for image pulls, and the right of pods to use images that others have pulled.
//!
//! ```text
//! imagePullSecrets ─▶ keyring ─┐
//! CredentialProvider ──────────┼─▶ tried in this order ─▶ runtime
//! Plugin (a program) ──────────┘            └─▶ access: records whose credentials worked
//! ```

mod access;
mod config;
mod keyring;
mod name;
mod plugin;

pub(crate) use access::{Login, PullRecords};
pub use config::load_plugins;
pub use keyring::DockerConfig;
pub(crate) use keyring::Keyring;
pub(crate) use name::{PullPolicy, Reference, duration};
pub use plugin::Plugin;

use crate::runtime::{BoxFuture, Credentials};
use std::fmt::Debug;
use std::time::Duration;

/// Timeout of a credential provider, as in Kubernetes.
pub(crate) const PROVIDER_TIMEOUT: Duration = Duration::from_secs(60);

/// A source of the node's own credentials, which all of its pods may use.
pub trait CredentialProvider: Debug + Send + Sync {
    /// Returns the credentials for a repository such as `docker.io/library/nginx`, if any. Called before each pull.
    ///
    /// # Errors
    /// The message becomes an event of the pod, so it must hold no secret. The pull continues without this provider.
    fn credentials<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<Credentials>, String>>;
}

/// Returns the name under which runtimes list an image, such as `docker.io/library/nginx:latest` for `nginx`.
pub fn canonical_name(image: &str) -> Option<String> {
    Reference::parse(image).ok().map(|name| name.canonical())
}
