//! Renews the certificates that a server has issued to itself, while it runs.
//!
//! ```text
//! Authority::server, client, peer ─▶ Issued ─ a third of the lifetime is left, or a rotation ─▶ reissue all
//! ```
//!
//! Agents request new certificates from a server: see [`crate::agent::keys`].

use crate::pki::identity::{Authority, Roots};
use rt::time::{Timestamp, sleep};
use rt::tls::TlsError;
use std::collections::BTreeSet;
use std::fmt;
use std::time::Duration;

/// Interval between checks of the clock. If the clock is changed, servers accept no new connections until the renewal.
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// A callback that reissues a certificate from the given authorities.
type Renew = Box<dyn Fn(&Roots, Timestamp) -> Result<(), TlsError> + Send + Sync>;

/// The few certificates that a process issues to itself at startup.
pub(crate) struct Issued {
    /// Time of the last renewal.
    pub(crate) at: Timestamp,
    /// The nodes whose certificates are among them.
    pub(crate) nodes: BTreeSet<String>,
    renewals: Vec<Renew>,
}

impl Issued {
    pub(crate) fn new(now: Timestamp) -> Self {
        Self { at: now, nodes: BTreeSet::new(), renewals: Vec::new() }
    }

    pub(crate) fn register(&mut self, renew: Renew) {
        self.renewals.push(renew);
    }

    pub(crate) fn renew(&mut self, roots: &Roots, now: Timestamp) -> Result<(), TlsError> {
        self.renewals.iter().try_for_each(|renew| renew(roots, now))?;
        self.at = now;
        Ok(())
    }
}

impl fmt::Debug for Issued {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Issued")
    }
}

/// Renews the certificates that `authority` has issued in this process, whenever they are due.
pub(crate) async fn run(authority: Authority) {
    loop {
        sleep(CHECK_INTERVAL).await;
        match authority.renew_if_due(Timestamp::now()) {
            Ok(false) => {}
            Ok(true) => tracing::info!("renewed this server's certificates"),
            Err(error) => tracing::warn!(%error, "cannot renew this server's certificates"),
        }
    }
}
