//! Joining a cluster: the request of a new server or agent, and the response.
//!
//! ```text
//! token "sw1.agent.HASH.SECRET"
//!   joiner ── TLS, the authority pinned by HASH ──▶ POST /seaworthy/join/agent, Bearer SECRET ──▶ any server
//!   joiner ◀── the authority's certificate, a certificate of its own, all servers ──────────────
//! ```
//!
//! An agent that has joined authenticates with its certificate when it requests the next one.
//!
//! There are two tokens. The one for agents grants the certificate of a node. The one for servers grants everything
//! that a server has, including the authority's key. Both are made at the first start of the first server and are in
//! its data directory.
//!
//! **Limit:** the agent token allows adding nodes at any address, under any unused name. The server generates the keys
//! and sends them over TLS.

use crate::pki::keyring::Keyring;
use api::Status;
use client::{Client, ClientConfig, JSON, Method, Servers, Token};
use remedy::Remedy;
use roles::Keys;
use rt::net::TcpStream;
use rt::time::{Instant, sleep, timeout};
use rt::tls::{ClientTls, TlsError, public_key_hash};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

/// Prefix of the paths for joining the cluster.
pub(crate) const JOIN: &str = "/seaworthy/join/";

/// Attribute of a user who has presented a join token, an instance's proof, or a node certificate issued on joining. A
/// name alone proves nothing, because signers and identity providers also assign names.
pub(crate) const PROVEN: &str = "seaworthy.dev/proven";

/// Group of the identities under which nodes run their network.
const NODE_NETWORKS: &str = "seaworthy:node-networks";

/// The version of the tokens' format.
const FORMAT_VERSION: &str = "sw1";

/// Delay between attempts to reach a server, which may still be starting.
const RETRY_DELAY: Duration = Duration::from_millis(500);

/// Time limit for the TLS handshake with a server.
const HANDSHAKE_TIMEOUT: Duration = Duration::from_secs(3);

/// Time limit for reaching any server.
const JOIN_TIMEOUT: Duration = Duration::from_secs(120);

/// Interval between warnings while a join is pending. Machines that boot together join faster than this.
const WARN_INTERVAL: Duration = Duration::from_secs(15);

/// The role in which a process joins.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Role {
    /// A member of the control plane.
    Server,
    /// A node.
    Agent,
}

impl Role {
    const ALL: [Role; 2] = [Role::Server, Role::Agent];

    /// Returns the name in tokens and paths.
    pub fn name(self) -> &'static str {
        match self {
            Role::Server => "server",
            Role::Agent => "agent",
        }
    }

    /// Returns the user name of a client that presents the secret of such a token.
    pub(crate) fn user(self) -> String {
        // Not upstream's prefix for bootstrap tokens: one of those could be named "server".
        format!("seaworthy:join:{}", self.name())
    }
}

/// A token to join a cluster. Secret.
#[derive(Clone, PartialEq, Eq)]
pub struct JoinToken {
    pub role: Role,
    /// Hash of the authority's public key.
    pub hash: String,
    /// The secret that the servers verify.
    pub secret: String,
}

/// The secret stays out of logs.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("role", &self.role).field("hash", &self.hash).finish_non_exhaustive()
    }
}

/// An error parsing a token. Its message is meant for the operator, and omits the input.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token is not of the form sw1.ROLE.HASH.SECRET; copy the whole token")]
pub struct TokenError;

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FORMAT_VERSION}.{}.{}.{}", self.role.name(), self.hash, self.secret)
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let is_hex = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match parts[..] {
            [FORMAT_VERSION, role, hash, secret] if hash.len() == 64 && is_hex(hash) && is_hex(secret) => {
                let role = Role::ALL.into_iter().find(|known| known.name() == role).ok_or(TokenError)?;
                Ok(Self { role, hash: hash.to_owned(), secret: secret.to_owned() })
            }
            _ => Err(TokenError),
        }
    }
}

/// Returns the user and group with which a node's network calls the API server: service proxy, network policies,
/// routes, cluster DNS and Ingresses.
pub(crate) fn network_user(node: &str) -> (String, &'static str) {
    (format!("seaworthy:node-network:{node}"), NODE_NETWORKS)
}

/// The secrets of the join tokens.
#[derive(Clone, Serialize, Deserialize)]
pub struct Secrets {
    pub server: String,
    pub agent: String,
}

impl fmt::Debug for Secrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Secrets")
    }
}

impl Secrets {
    /// Returns the secret of a role's token.
    pub fn of(&self, role: Role) -> &str {
        match role {
            Role::Server => &self.server,
            Role::Agent => &self.agent,
        }
    }
}

/// A request to join.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct JoinRequest {
    /// Name of the node or the server.
    pub(crate) name: String,
    /// Address at which a node's agent is reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) ip: Option<IpAddr>,
    /// The secret of an agent's machine. Older agents have none.
    #[serde(default, skip_serializing_if = "String::is_empty")]
    pub(crate) machine: String,
    /// An agent's expired certificate. It identifies a machine whose secret the servers have not learned.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) past: Option<Keys>,
    /// True if the agent runs real containers. Older agents omit it.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub(crate) is_real: bool,
}

/// The response to a request to join.
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct JoinResponse {
    /// The certificates of the trusted authorities.
    pub(crate) authority: String,
    /// The revision of the authorities, which each step of a rotation changes.
    #[serde(default)]
    pub(crate) trust: String,
    /// `host:port` of every API server.
    pub(crate) servers: Vec<String>,
    /// The cluster's `--pod-cidr` and `--service-cidr`. Older servers send neither.
    #[serde(default)]
    pub(crate) pod_cidr: String,
    #[serde(default)]
    pub(crate) service_cidr: String,
    /// Client certificate of an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent: Option<Keys>,
    /// Client certificate for the network of an agent's node. Servers that predate the separate role omit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent_network: Option<Keys>,
    /// Certificate of an agent's own server, if the agent has sent its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent_server: Option<Keys>,
    /// The data that all servers share, for a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) server: Option<ForServer>,
}

/// An agent's report of the certificates on its disk.
#[derive(Serialize, Deserialize)]
pub(crate) struct CheckIn {
    #[serde(flatten)]
    pub(crate) node: JoinRequest,
    /// The revision of the authorities that issued the certificates.
    pub(crate) trust: String,
    /// The names in the certificate of its server.
    pub(crate) names: Vec<String>,
    /// A random ID that the agent generates at startup. Older agents omit it.
    #[serde(default)]
    pub(crate) process: String,
}

/// The response to a [`CheckIn`].
#[derive(Serialize, Deserialize)]
pub(crate) struct Checked {
    pub(crate) renew: bool,
    /// Present if several agents run as this node.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) clones: Option<Clones>,
    /// True if another of these agents runs the node.
    #[serde(default)]
    pub(crate) stand_by: bool,
}

/// Running agents that share a node's identity.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Clones {
    /// The address of the agent that runs the node.
    pub(crate) original: String,
    /// The addresses of the others.
    pub(crate) copies: Vec<String>,
}

impl Clones {
    /// Returns the problem with its remedy.
    pub(crate) fn describe(&self) -> String {
        format!(
            "several running machines have this node's identity: the first at {}, and a copy at {}; {}",
            self.original,
            self.copies.join(" and "),
            Remedy::SeparateClones
        )
    }
}

/// The secrets that all servers share.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ForServer {
    pub(crate) authority_key: String,
    pub(crate) admin: String,
    pub(crate) secrets: Secrets,
    /// Empty if the responding server is of a version that has no such key.
    #[serde(default)]
    pub(crate) token_key: String,
    /// All keys. The other fields are for versions without rotation.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) keyring: Option<Keyring>,
}

/// Checks the name of a node or a server.
pub(crate) fn check_name(name: &str) -> Result<(), Status> {
    let wrong = api::names::dns1123_subdomain(name).into_iter().next();
    wrong.map_or(Ok(()), |wrong| Err(Status::bad_request(format!("the name {name:?} {wrong}"))))
}

/// An error joining a cluster. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is for another role.
    #[error(
        "the token is for the role {}, and joining as {1} needs {1}-token from a server's data directory; {remedy}",
        .has.name(),
        .needs.name(),
        remedy = Remedy::CopyToken
    )]
    Role {
        /// The token's role.
        has: Role,
        /// The role in which the process joins.
        needs: Role,
    },
    /// No server responds.
    #[error("cannot reach a server to join: {0}; check the addresses, and that the token is from this cluster")]
    Unreachable(String),
    /// A server belongs to another cluster, or impersonates this one.
    #[error(
        "the certificate authority of the server at {0} does not match the token; {remedy}", remedy = Remedy::CopyToken
    )]
    Foreign(String),
    /// A server does not have the authority that an instance was given.
    #[error("the server at {0} does not have the authority in --aws-authority; use this cluster's CA certificate")]
    OtherAuthority(String),
    /// A server's certificate is not yet or no longer valid.
    #[error(
        "by this machine's clock, the certificate of the server at {server} is not valid ({error}); {}",
        Remedy::CorrectClock
    )]
    Clock {
        /// The server's address.
        server: String,
        /// The error of the handshake.
        error: String,
    },
    /// An agent that has joined cannot verify a server.
    #[error(
        "cannot verify the server at {server} ({error}); if the authority was rotated meanwhile, {}",
        Remedy::GiveAgentToken
    )]
    Untrusted {
        /// The server's address.
        server: String,
        /// The error of the handshake.
        error: String,
    },
    /// A server uses an authority that the agent knows to be retired.
    #[error(
        "this agent refuses the server at {0}, whose certificate authority was retired; if the cluster was restored \
         from an older snapshot, {remedy}", remedy = Remedy::RejoinAgent
    )]
    Retired(String),
    /// The only responding servers predate a restore that the agent has seen.
    #[error(
        "no server is available in generation {own}, and this agent refuses those of the earlier generation \
         {refused}; if the restored cluster was a test or is gone for good, {}",
        Remedy::RejoinAgent
    )]
    EarlierGeneration {
        /// The latest generation that the agent has seen.
        own: u64,
        /// The generation of the servers.
        refused: u64,
    },
    /// The servers cannot verify an agent's certificate.
    #[error(
        "this agent's certificate is of a retired authority, or not valid by the servers' clock; {}, or {}",
        Remedy::GiveAgentToken,
        Remedy::CorrectClock
    )]
    Expired,
    /// The node was revoked, or belongs to another machine.
    #[error("{0}; to join again, {remedy}", remedy = Remedy::ReplaceNode)]
    ShutOut(String),
    /// The secret in the token is wrong.
    #[error(
        "a server refused the request to join: the token is not valid for this cluster, or was rotated; {}",
        Remedy::CopyToken
    )]
    InvalidToken,
    /// A server has refused the request.
    #[error("a server refused the request to join: {0}")]
    Refused(String),
    /// The response is invalid.
    #[error("invalid response from a server: {0}; check that both run the same version")]
    NotUnderstood(String),
    /// TLS cannot be set up.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

impl JoinError {
    /// Returns whether only another token helps, so that a service manager should not restart the process.
    pub fn is_of_token(&self) -> bool {
        matches!(self, Self::Role { .. } | Self::Foreign(_) | Self::InvalidToken)
    }
}

/// Returns the user name of a node's agent.
pub(crate) fn node_user(node: &str) -> String {
    format!("system:node:{node}")
}

/// Joins as `role` through any of `servers`; `ip` is the address of an agent.
///
/// # Errors
/// Fails if the token is for another role, or if no server accepts the request.
pub(crate) async fn ask(
    servers: &[String],
    token: &JoinToken,
    role: Role,
    name: &str,
    ip: Option<IpAddr>,
) -> Result<JoinResponse, JoinError> {
    let request = JoinRequest { name: name.to_owned(), ip, ..JoinRequest::default() };
    Caller::with_token(&Servers::new(servers.to_vec()), token, role)?.join(role, &request).await
}

/// Logs why a process has not joined yet, and the remedy.
pub(crate) fn warn_of_waiting(role: Role, error: &dyn fmt::Display) {
    let remedy = match role {
        Role::Server => Remedy::GiveJoin,
        Role::Agent => Remedy::GiveServer,
    };
    tracing::warn!("this {} is waiting to join: {error}. If that server is gone, {remedy}", role.name());
}

/// A client of the join endpoints.
pub(crate) struct Caller {
    client: Client,
    servers: Servers,
    tls: ClientTls,
    /// The authority's hash in the token; `None` for an agent that presents its certificate.
    pinned: Option<String>,
    /// True if the token's secret is the proof of an EC2 instance.
    is_instance: bool,
}

impl Caller {
    /// Creates a client that trusts the authority which the token pins.
    ///
    /// # Errors
    /// Fails if the token is for another role.
    pub(crate) fn with_token(servers: &Servers, token: &JoinToken, role: Role) -> Result<Self, JoinError> {
        if token.role != role {
            return Err(JoinError::Role { has: token.role, needs: role });
        }
        Ok(Self::new(servers, ClientTls::pinned(&token.hash)?, Some(token)))
    }

    pub(crate) fn with_certificate(servers: &Servers, tls: &ClientTls) -> Self {
        Self::new(servers, tls.clone(), None)
    }

    fn new(servers: &Servers, tls: ClientTls, token: Option<&JoinToken>) -> Self {
        let is_instance = token.is_some_and(|token| cloud::aws::Proof::parse(&token.secret).is_some());
        let (token, pinned) = token.map(|token| (Token(token.secret.clone()), token.hash.clone())).unzip();
        let config = ClientConfig { tls: tls.clone(), token, ..ClientConfig::new(Vec::new(), "seaworthy-join") };
        Self { client: Client::with_servers(config, servers), servers: servers.clone(), tls, pinned, is_instance }
    }

    /// Retries a join request until a server accepts or rejects it, for at most [`JOIN_TIMEOUT`].
    pub(crate) async fn join(&self, role: Role, request: &JoinRequest) -> Result<JoinResponse, JoinError> {
        let began = Instant::now();
        let mut warned = began;
        let response: JoinResponse = loop {
            match self.post(role.name(), request).await {
                Err(JoinError::Unreachable(error)) if began.elapsed() < JOIN_TIMEOUT => {
                    if warned.elapsed() < WARN_INTERVAL {
                        tracing::info!(error, "waiting to join, which needs a running majority of the servers");
                    } else {
                        warned = Instant::now();
                        warn_of_waiting(role, &error);
                    }
                    sleep(RETRY_DELAY).await;
                }
                decided => break decided?,
            }
        };
        // The response must contain the authority that secured the connection.
        let named = public_key_hash(&response.authority)?;
        if self.pinned.as_ref().is_some_and(|pinned| *pinned != named) {
            return Err(JoinError::NotUnderstood(
                "it names a certificate authority other than the server's".to_owned(),
            ));
        }
        Ok(response)
    }

    /// Sends one request to a path below [`JOIN`].
    pub(crate) async fn post<T: DeserializeOwned>(&self, path: &str, body: &impl Serialize) -> Result<T, JoinError> {
        let body = serde_json::to_vec(body).expect("texts have a form in JSON");
        let answer = self.client.request(Method::POST, &format!("{JOIN}{path}"), JSON, body.into()).await;
        let error = match answer.and_then(client::Response::success) {
            Ok(body) => return serde_json::from_slice(&body).map_err(|it| JoinError::NotUnderstood(it.to_string())),
            Err(error) => error,
        };
        let message = error.to_string();
        Err(match error.code() {
            0 => self.unverified().await.unwrap_or(JoinError::Unreachable(message)),
            401 if self.is_instance => JoinError::Refused(
                "it does not admit instances by their role; start the servers with --cloud aws".to_owned(),
            ),
            401 if self.pinned.is_some() => JoinError::InvalidToken,
            401 if message == Status::unauthorized().message => JoinError::Expired,
            401 => JoinError::ShutOut(message),
            429 | 502..=504 => JoinError::Unreachable(message),
            _ => JoinError::Refused(message),
        })
    }

    /// Returns the error for the first server that responds but cannot prove that it belongs to the cluster.
    async fn unverified(&self) -> Option<JoinError> {
        for server in self.servers.addresses() {
            let handshake = timeout(HANDSHAKE_TIMEOUT, TcpStream::connect_secured(&server, &self.tls)).await;
            let Ok(Err(error)) = handshake else { continue };
            if rt::tls::is_outside_validity(&error) {
                return Some(JoinError::Clock { server, error: error.to_string() });
            }
            if error.kind() == ErrorKind::InvalidData {
                return Some(match self.pinned {
                    Some(_) if self.is_instance => JoinError::OtherAuthority(server),
                    Some(_) => JoinError::Foreign(server),
                    None => JoinError::Untrusted { server, error: error.to_string() },
                });
            }
        }
        None
    }
}

/// Returns whether the server at `address` has the authority with this hash. Sends nothing after the handshake.
pub(crate) async fn has_authority(address: &str, hash: &str) -> bool {
    let Ok(tls) = ClientTls::pinned(hash) else { return false };
    matches!(timeout(HANDSHAKE_TIMEOUT, TcpStream::connect_secured(address, &tls)).await, Ok(Ok(_)))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn tokens_round_trip_and_invalid_ones_are_rejected() {
        let token = JoinToken { role: Role::Agent, hash: "0a".repeat(32), secret: "ff00".to_owned() };
        let text = token.to_string();
        assert_eq!(text, format!("sw1.agent.{}.ff00", "0a".repeat(32)));
        assert_eq!(format!(" {text}\n").parse(), Ok(token.clone()));
        for wrong in [&text[1..], &text[..70], "", &text.replace("agent", "user"), &text.replace("ff00", "")] {
            assert_eq!(wrong.parse::<JoinToken>(), Err(TokenError), "{wrong}");
        }
        assert!(!format!("{token:?}").contains("ff00"));
    }
}
