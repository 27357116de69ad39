//! The instance metadata service, version 2: this machine's identity, credentials and spot notice.

use super::call::Retries;
use super::parse_time;
use super::transport::{Endpoint, Request};
use crate::Error;
use aws_credential_types::Credentials;
use http::{Method, StatusCode};
use rt::lock;
use rt::time::{Instant, Timestamp};
use rt::tls::ClientTls;
use serde::Deserialize;
use serde::de::DeserializeOwned;
use std::net::IpAddr;
use std::sync::Mutex;
use std::time::Duration;

const ACTION: &str = "reading instance metadata";
const ROLES: &str = "/latest/meta-data/iam/security-credentials/";

/// Timeout of a request. The service runs on the same host.
const TIMEOUT: Duration = Duration::from_secs(2);

/// EC2 offers new credentials at least five minutes before the old ones expire. Refreshing more often than that avoids
/// relying on the wall clock.
const RENEW_INTERVAL: Duration = Duration::from_secs(120);

/// The instance that this program runs on.
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
pub struct Machine {
    #[serde(rename = "instanceId")]
    pub id: String,
    #[serde(rename = "accountId")]
    pub account: String,
    pub region: String,
    #[serde(rename = "availabilityZone")]
    pub zone: String,
    #[serde(rename = "instanceType")]
    pub instance_type: String,
    /// The primary private address.
    #[serde(rename = "privateIp")]
    pub address: IpAddr,
    #[serde(skip)]
    pub public_address: Option<IpAddr>,
    /// The private DNS name.
    #[serde(skip)]
    pub host_name: Option<String>,
}

impl Machine {
    /// Returns the `spec.providerID` of its Node.
    pub fn provider_id(&self) -> String {
        crate::machine::provider_id(&self.zone, &self.id)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "PascalCase")]
struct RoleCredentials {
    access_key_id: String,
    secret_access_key: String,
    token: String,
}

#[derive(Deserialize)]
struct InstanceAction {
    time: String,
}

pub(super) struct Metadata {
    endpoint: Endpoint,
    tls: ClientTls,
    /// The session token, until a request with it fails.
    token: Mutex<Option<String>>,
    /// The credentials and the time to renew them. The lock is held meanwhile, so that callers share one renewal.
    credentials: tokio::sync::Mutex<Option<(Credentials, Instant)>>,
}

impl Metadata {
    pub(super) fn new(endpoint: Endpoint, tls: ClientTls) -> Self {
        Self { endpoint, tls, token: Mutex::default(), credentials: tokio::sync::Mutex::default() }
    }

    pub(super) async fn machine(&self) -> Result<Machine, Error> {
        let machine = self.json("/latest/dynamic/instance-identity/document").await?;
        let machine: Machine = machine.ok_or_else(|| failure("there is no instance identity document"))?;
        let public_address = self.get("/latest/meta-data/public-ipv4").await?.and_then(|text| text.parse().ok());
        // A VPC with several domain names lists the others after the first.
        let names = self.get("/latest/meta-data/local-hostname").await?.unwrap_or_default();
        Ok(Machine { public_address, host_name: names.split_whitespace().next().map(str::to_owned), ..machine })
    }

    pub(super) async fn spot_notice(&self) -> Result<Option<Timestamp>, Error> {
        let notice: Option<InstanceAction> = self.json("/latest/meta-data/spot/instance-action").await?;
        notice.map(|notice| parse_time(&notice.time).ok_or_else(|| failure("the spot notice has no time"))).transpose()
    }

    /// Returns the role's credentials. While the service is down it returns the last ones, which last for hours.
    pub(super) async fn credentials(&self) -> Result<Credentials, Error> {
        let mut cached = self.credentials.lock().await;
        let credentials = match cached.clone() {
            Some((credentials, renew_at)) if Instant::now() < renew_at => return Ok(credentials),
            Some((last, _)) => self.read_credentials().await.unwrap_or_else(|error| {
                tracing::warn!(%error, "cannot renew the AWS credentials; using the last ones");
                last
            }),
            None => self.read_credentials().await?,
        };
        *cached = Some((credentials.clone(), Instant::now() + RENEW_INTERVAL));
        Ok(credentials)
    }

    /// Makes the next call renew the credentials.
    pub(super) async fn expire_credentials(&self) {
        if let Some((_, renew_at)) = &mut *self.credentials.lock().await {
            *renew_at = Instant::now();
        }
    }

    async fn read_credentials(&self) -> Result<Credentials, Error> {
        let no_role = || failure("the instance has no IAM role");
        let roles = self.get(ROLES).await?.unwrap_or_default();
        let path = format!("{ROLES}{}", roles.lines().next().ok_or_else(no_role)?);
        let role: RoleCredentials = self.json(&path).await?.ok_or_else(no_role)?;
        Ok(Credentials::new(role.access_key_id, role.secret_access_key, Some(role.token), None, "IMDSv2"))
    }

    async fn json<T: DeserializeOwned>(&self, path: &str) -> Result<Option<T>, Error> {
        // The parser's message may quote a secret.
        let parse = |text: String| serde_json::from_str(&text).map_err(|_| failure(format!("{path} is malformed")));
        self.get(path).await?.map(parse).transpose()
    }

    async fn get(&self, path: &str) -> Result<Option<String>, Error> {
        let mut retries = Retries::default();
        loop {
            let cause = match self.get_once(path).await {
                Ok(text) => return Ok(text),
                Err(cause) => cause,
            };
            *lock(&self.token) = None;
            if !retries.wait().await {
                return Err(failure(cause));
            }
        }
    }

    async fn get_once(&self, path: &str) -> Result<Option<String>, String> {
        let request = Request::new(self.endpoint.clone(), Method::GET, path);
        self.send(request.header("x-aws-ec2-metadata-token", self.session_token().await?)).await
    }

    async fn session_token(&self) -> Result<String, String> {
        if let Some(token) = lock(&self.token).clone() {
            return Ok(token);
        }
        let request = Request::new(self.endpoint.clone(), Method::PUT, "/latest/api/token");
        let token = self.send(request.header("x-aws-ec2-metadata-token-ttl-seconds", "21600")).await?;
        let token = token.ok_or_else(|| format!("{} issues no session tokens", self.endpoint))?;
        Ok(lock(&self.token).insert(token).clone())
    }

    async fn send(&self, request: Request) -> Result<Option<String>, String> {
        let response = request.send(&self.tls, TIMEOUT).await?;
        match response.status() {
            StatusCode::OK => Ok(Some(String::from_utf8_lossy(response.body()).trim().to_owned())),
            StatusCode::NOT_FOUND => Ok(None),
            status => Err(format!("{}{}: {status}", self.endpoint, request.target)),
        }
    }
}

fn failure(cause: impl Into<String>) -> Error {
    Error::new(ACTION, "NoMetadata", cause, None)
}
