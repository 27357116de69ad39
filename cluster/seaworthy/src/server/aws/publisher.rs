//! Keeps the marker and the current credentials in the cluster's bucket, for new machines and for the administrator.

use super::records::{AUTHORITY, BucketError, KUBECONFIG, MARKER, Marker, TOKEN};
use crate::pki::join::Role;
use crate::pki::keyring::Keyring;
use crate::pki::kubeconfig::{self, KubeconfigCredentials};
use crate::server::admin::{self, Area, Areas, Report};
use crate::server::keys::ClusterSecrets;
use api::Status;
use apiserver::{ExtensionRequest, ExtensionResponse};
use cloud::aws::{Aws, Bucket};
use roles::StoreHandle;
use rt::Live;
use rt::task::{AbortOnDrop, BoxFuture};
use rt::time::{sleep, timeout};
use std::time::Duration;

/// Interval between checks for a quorum or for new keys.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// Interval between comparisons with the bucket, which repair a failed write and one that arrived late.
const REFRESH_INTERVAL: Duration = Duration::from_secs(60);

/// The settings of a cluster's private bucket.
#[derive(Clone, Debug)]
pub struct BucketSettings {
    pub name: String,
    /// `host:port` in the published kubeconfig.
    pub api_address: String,
}

impl BucketSettings {
    /// Starts a server's publisher, and adds its failures to the server's status.
    pub(crate) fn publish(
        &self,
        aws: &Aws,
        store: StoreHandle,
        shared: ClusterSecrets,
        areas: &mut Areas,
    ) -> AbortOnDrop<()> {
        let (bucket, api_address) = (aws.bucket(&self.name), self.api_address.clone());
        let publisher = Publisher { bucket, api_address, store, shared, failure: Live::new(None) };
        areas.add("bucket", publisher.clone());
        rt::task::supervise("bucket-publisher", move || publisher.clone().run())
    }
}

/// A server's task that writes to the bucket. Its clones share the last failure.
#[derive(Clone)]
struct Publisher {
    bucket: Bucket,
    api_address: String,
    store: StoreHandle,
    shared: ClusterSecrets,
    failure: Live<Option<String>>,
}

impl Publisher {
    async fn run(self) {
        loop {
            // Without a quorum, the cluster may not be founded yet, and this server's keys may be outdated.
            while self.store.tree().await.is_err() {
                sleep(CHECK_INTERVAL).await;
            }
            let keyring = self.shared.keyring();
            let failure = self.publish(&keyring).await.err().map(|error| format!("cannot update the bucket: {error}"));
            failure.iter().for_each(|failure| tracing::warn!("{failure}"));
            self.failure.set(failure);
            let rotated = async {
                while self.shared.keyring() == keyring {
                    sleep(CHECK_INTERVAL).await;
                }
            };
            let _ = timeout(REFRESH_INTERVAL, rotated).await;
        }
    }

    async fn publish(&self, keyring: &Keyring) -> Result<(), BucketError> {
        let (authority, admin) =
            (keyring.roots().bundle, KubeconfigCredentials::Token(keyring.admin_token().to_owned()));
        // Write the marker first, so that no client uses a cluster that could still be founded again.
        let objects = [
            (MARKER, Marker::Founded.encode()),
            (TOKEN, keyring.token(Role::Server)?.to_string().into()),
            (KUBECONFIG, kubeconfig::text(&self.api_address, &authority, &admin).into()),
            (AUTHORITY, authority.into()),
        ];
        for (key, content) in objects {
            if self.bucket.get(key).await?.as_ref() != Some(&content) {
                self.bucket.put(key, content).await?;
            }
        }
        Ok(())
    }
}

impl Area for Publisher {
    fn answer<'a>(&'a self, _: &'a str, _: ExtensionRequest<'a>) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        Box::pin(async { Err(admin::not_found()) })
    }

    fn report(&self, report: &mut Report) {
        report.problems.extend(self.failure.get());
    }
}
