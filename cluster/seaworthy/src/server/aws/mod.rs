//! The parts that `--cloud aws` adds to a server.
//!
//! ```text
//! agent ── TLS, pinned authority; Bearer PROOF ─▶ server ─▶ STS: who signed it? ─▶ EC2: is that our instance?
//! server ── the public keys of service account tokens ─▶ discovery bucket ◀── STS, for the roles of pods
//! ```

mod discovery;
pub(crate) mod instances;
mod publisher;
pub(crate) mod records;

pub use publisher::BucketSettings;

use crate::server::admin::{self, Area, Areas, Report};
use api::Status;
use apiserver::{BoxFuture, ExtensionRequest, ExtensionResponse};
use cloud::aws::{Aws, Config};
use instances::InstanceAuthenticator;
use roles::{Access, ControlConfig, StoreHandle};
use rt::task::AbortOnDrop;
use std::sync::Arc;

/// The settings of a server on AWS.
#[derive(Clone, Debug)]
pub struct ServerSettings {
    pub client: Config,
    /// Names of the IAM roles whose instances may join as nodes.
    pub node_roles: Vec<String>,
    /// The public bucket that serves the issuer's URL. Pods get IAM roles only if there is one.
    pub discovery_bucket: Option<String>,
    /// The cluster's private bucket.
    pub bucket: Option<BucketSettings>,
}

impl ServerSettings {
    /// Returns settings with which no instance joins and no bucket is used.
    pub fn new(client: Config) -> Self {
        Self { client, node_roles: Vec::new(), discovery_bucket: None, bucket: None }
    }

    /// Adds AWS to a control plane's configuration, and starts publishing the discovery documents if enabled.
    pub(crate) fn equip(
        &self,
        aws: &Aws,
        control: &mut ControlConfig,
        store: StoreHandle,
        areas: &mut Areas,
    ) -> Option<AbortOnDrop<()>> {
        let (Access::Shown { authenticator, .. } | Access::Vouched(authenticator)) = &mut control.access;
        *authenticator = Arc::new(InstanceAuthenticator::new(authenticator.clone(), aws, &self.node_roles));
        let cloud = control.cloud.insert(cloudcontrol::Config::new(Arc::new(aws.clone())));
        areas.add("cloud", cloud.problems.clone());

        let bucket = aws.bucket(self.discovery_bucket.as_ref()?);
        control.api.pod_roles_region = Some(aws.machine().region.clone());
        let api = control.api.clone();
        Some(rt::task::supervise("aws-discovery", move || discovery::run(bucket.clone(), api.clone(), store.clone())))
    }
}

impl Area for cloudcontrol::Problems {
    fn answer<'a>(&'a self, _: &'a str, _: ExtensionRequest<'a>) -> BoxFuture<'a, Result<ExtensionResponse, Status>> {
        Box::pin(async { Err(admin::not_found()) })
    }

    fn report(&self, report: &mut Report) {
        report.problems.extend(self.all());
    }
}
