//! Leader election with a Lease, which kube-rs leaves to its users.

use k8s_openapi::api::coordination::v1::Lease;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::MicroTime;
use k8s_openapi::jiff::Timestamp;
use kube::Client;
use kube::api::{Api, PostParams};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

const NAME: &str = "sites";
const DURATION_SECONDS: u8 = 6;
/// A leader that cannot renew the lease for this long stops, before another can take it.
const RENEW_DEADLINE: Duration = Duration::from_secs(4);
const RETRY_PERIOD: Duration = Duration::from_millis(500);

struct Candidate<'a> {
    leases: Api<Lease>,
    identity: &'a str,
    /// The last version of the lease, and when it was first seen.
    seen: (Option<String>, Instant),
}

/// Waits for the lease and runs `work` while it holds it. Fails when it has lost the lease.
pub async fn lead(client: Client, identity: &str, work: impl Future<Output = ()>) -> anyhow::Result<()> {
    let leases = Api::namespaced(client, "operator");
    let mut candidate = Candidate { leases, identity, seen: (None, Instant::now()) };
    candidate.acquire().await;
    let renew = async {
        while timeout(RENEW_DEADLINE, candidate.acquire()).await.is_ok() {
            sleep(RETRY_PERIOD).await;
        }
    };
    tokio::select! {
        () = work => Ok(()),
        () = renew => anyhow::bail!("lost the lease"),
    }
}

impl Candidate<'_> {
    async fn acquire(&mut self) {
        while !self.try_acquire().await.inspect_err(|error| eprintln!("{error}")).unwrap_or(false) {
            sleep(RETRY_PERIOD).await;
        }
    }

    /// Acquires or renews the lease, unless another candidate holds it. The write fails on a conflict.
    async fn try_acquire(&mut self) -> kube::Result<bool> {
        let found = self.leases.get_opt(NAME).await?;
        let exists = found.is_some();
        let mut lease = found.unwrap_or_default();
        if lease.metadata.resource_version != self.seen.0 {
            self.seen = (lease.metadata.resource_version.clone(), Instant::now());
        }
        lease.metadata.name = Some(NAME.to_owned());
        let spec = lease.spec.get_or_insert_default();
        if spec.holder_identity.as_deref().is_some_and(|holder| holder != self.identity) {
            if self.seen.1.elapsed() < Duration::from_secs(DURATION_SECONDS.into()) {
                return Ok(false);
            }
            *spec.lease_transitions.get_or_insert(0) += 1;
        }
        spec.holder_identity = Some(self.identity.to_owned());
        spec.lease_duration_seconds = Some(DURATION_SECONDS.into());
        spec.renew_time = Some(MicroTime(Timestamp::now()));
        if exists {
            self.leases.replace(NAME, &PostParams::default(), &lease).await?;
        } else {
            self.leases.create(&PostParams::default(), &lease).await?;
        }
        Ok(true)
    }
}
