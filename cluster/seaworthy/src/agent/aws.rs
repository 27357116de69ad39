//! An agent on EC2: its name, proof of identity, Node metadata and ECR credentials.

use crate::agent::AgentProcessError;
use crate::agent::process::AgentProcessConfig;
use crate::pki::join::{JoinToken, Role};
use api::core::v1::NodeAddress;
use bytes::Bytes;
use client::Backoff;
use cloud::aws::{Aws, Bucket, Config, Machine, RegistryLogin, parse_s3_url};
use kubelet::images::CredentialProvider;
use kubelet::runtime::Credentials;
use roles::AgentConfig;
use rt::task::BoxFuture;
use rt::time::{Instant, sleep};
use std::sync::Arc;
use std::time::Duration;

/// Timeout for the CA certificate to appear in a bucket. A new cluster's nodes boot before its servers publish it.
const AUTHORITY_TIMEOUT: Duration = Duration::from_secs(300);

/// Maximum size of the CA file, which holds one or two certificates.
const MAX_AUTHORITY_BYTES: usize = 1 << 20;

/// The settings of an agent on AWS.
#[derive(Clone, Debug)]
pub struct NodeSettings {
    pub client: Config,
    /// Absolute path or `s3://` URL of the cluster's CA certificate. With it, the agent joins without a token.
    pub authority: Option<String>,
}

/// Connects to AWS if it is configured, and sets the node's name and address from its instance.
pub(crate) async fn connect(config: &mut AgentProcessConfig) -> Result<Option<Aws>, AgentProcessError> {
    let Some(settings) = &config.aws else { return Ok(None) };
    if config.registration.provider_id.is_some() {
        return Err(AgentProcessError::Config("--cloud aws sets the provider ID; remove --provider-id".to_owned()));
    }
    let aws = Aws::connect(settings.client.clone()).await?;
    let Machine { id, address, .. } = aws.machine();
    if (!config.node.is_empty() && config.node != *id) || config.ip.is_some_and(|ip| ip != *address) {
        return Err(AgentProcessError::Config(format!(
            "with --cloud aws, this node is named {id} and has the address {address}; remove --node and --ip"
        )));
    }
    (config.node, config.ip) = (id.clone(), Some(*address));
    Ok(Some(aws))
}

/// Configures an agent with instance metadata, ECR credentials, volumes and spot interruption notices.
pub(crate) fn equip(aws: Aws, agent: &mut AgentConfig) {
    let (machine, registration) = (aws.machine(), &mut agent.registration);
    let labels = [
        ("topology.kubernetes.io/region", &machine.region),
        ("topology.kubernetes.io/zone", &machine.zone),
        ("node.kubernetes.io/instance-type", &machine.instance_type),
    ];
    registration.labels.extend(labels.map(|(key, value)| (key.to_owned(), value.clone())));
    registration.provider_id = Some(machine.provider_id());
    let public = machine.public_address.map(|ip| ip.to_string());
    for (kind, address) in [("ExternalIP", public), ("InternalDNS", machine.host_name.clone())] {
        if registration.addresses.iter().all(|given| given.type_ != kind) {
            registration.addresses.extend(address.map(|address| NodeAddress { type_: kind.to_owned(), address }));
        }
    }
    agent.credential_providers.push(Arc::new(Ecr(aws.clone())));
    agent.cloud = Some(cloudcontrol::node::Config::new(Arc::new(aws.clone()), machine.instance_type.clone()));
}

#[derive(Debug)]
struct Ecr(Aws);

impl CredentialProvider for Ecr {
    fn credentials<'a>(&'a self, repository: &'a str) -> BoxFuture<'a, Result<Vec<Credentials>, String>> {
        Box::pin(async move {
            let host = repository.split('/').next().unwrap_or_default();
            let login = self.0.registry_login(host).await.map_err(|error| error.to_string())?;
            let convert =
                |RegistryLogin { username, password }| Credentials { username, password, ..Default::default() };
            Ok(login.map(convert).into_iter().collect())
        })
    }
}

/// Returns a token that pins the CA. Its secret is a new proof of this instance's identity.
pub(crate) async fn join_token(aws: &Aws, authority: &str) -> Result<JoinToken, AgentProcessError> {
    let invalid = |error: &dyn std::error::Error| {
        AgentProcessError::Config(format!(
            "--aws-authority {authority}: {error}; it must be the cluster's CA certificate"
        ))
    };
    let pem = match parse_s3_url(authority) {
        Some((bucket, key)) => download(&aws.bucket(bucket), key).await?,
        None => rt::fs::read(authority, MAX_AUTHORITY_BYTES).await.map_err(|error| invalid(&error))?.into(),
    };
    let hash = rt::tls::public_key_hash(&String::from_utf8_lossy(&pem)).map_err(|error| invalid(&error))?;
    Ok(JoinToken { role: Role::Agent, hash, secret: aws.prove().await? })
}

/// Waits for an object. Every error is retried, because S3 denies a missing object to roles that may not list.
async fn download(bucket: &Bucket, key: &str) -> Result<Bytes, cloud::Error> {
    let missing = || cloud::Error::new("s3:GetObject", "NoSuchKey", format!("no server has published {key}"), None);
    let (began, mut backoff) = (Instant::now(), Backoff::new(Duration::from_secs(1), Duration::from_secs(15)));
    loop {
        match bucket.get(key).await.and_then(|object| object.ok_or_else(missing)) {
            Err(error) if began.elapsed() < AUTHORITY_TIMEOUT => {
                tracing::info!(%error, "waiting for the servers to publish the cluster's authority");
                sleep(backoff.next(&mut rt::random::stream("aws-authority"))).await;
            }
            result => return result,
        }
    }
}
