//! Keeps the host ports of pods forwarded. A firewall that restarts removes their rules with all others.

use super::UpkeepLoop;
use crate::runtime::{HostPort, Sandbox};
use crate::translate::host_ports;
use std::time::Duration;

/// Interval between checks. Each runs a program, so it is longer than that of Services.
const CHECK_INTERVAL: Duration = Duration::from_secs(3);

impl UpkeepLoop {
    /// Checks the host ports forever.
    pub(super) async fn keep_host_ports(self, failures: telemetry::Failures) {
        let attempts = failures.attempts("restore the host ports of pods");
        loop {
            failures.jobs().pause("check host ports", CHECK_INTERVAL).await;
            let forwarded = self.forwarded();
            attempts.record(&if forwarded.is_empty() {
                Ok(())
            } else {
                self.runtime.restore_host_ports(&forwarded).await
            });
        }
    }

    fn forwarded(&self) -> Vec<(Sandbox, Vec<HostPort>)> {
        let inner = self.shared.lock();
        let forwarded = inner.pods.values().filter_map(|entry| {
            let ports = Some(host_ports(&entry.pod)).filter(|ports| !ports.is_empty())?;
            let sandbox = entry.listing.sandboxes.iter().find(|it| it.ready && !it.ips.is_empty())?;
            Some((sandbox.clone(), ports))
        });
        forwarded.collect()
    }
}
