//! Joining a cluster: the request of a new server or agent, and the response.
//!
//! ```text
//! token "sw1.agent.HASH.SECRET"
//!   joiner ── TLS, the authority pinned by HASH ──▶ POST /seaworthy/join/agent, Bearer SECRET ──▶ any server
//!   joiner ◀── the authority's certificate, a certificate of its own, all servers ──────────────
//! ```
//!
//! An agent that has joined authenticates with its certificate when it asks for the next one.
//!
//! There are two tokens. The one for agents grants the certificate of a node. The one for servers grants everything
//! that a server has, including the authority's key. Both are made at the first start of the first server and are in
//! its data directory.
//!
//! **Limit:** anybody who has the token for agents can become any node at any address. The server makes the keys and
//! sends them over TLS.

use crate::control_settings::SERVER_NAMES;
pub use crate::keys::ClusterSecrets;
use crate::keys::Keyring;
use api::Status;
use apiserver::User;
use client::{Client, ClientConfig, JSON, Method, Token};
use rt::net::TcpStream;
use rt::time::{Instant, Timestamp, sleep, timeout};
use rt::tls::{ClientTls, Pair, TlsError, public_key_hash};
use serde::{Deserialize, Serialize};
use std::fmt;
use std::io::ErrorKind;
use std::net::IpAddr;
use std::str::FromStr;
use std::time::Duration;

/// Prefix of the paths for joining the cluster.
pub(crate) const JOIN: &str = "/seaworthy/join/";

/// Group of the identities under which nodes run their network.
const NODE_NETWORKS: &str = "seaworthy:node-networks";

/// The version of the tokens' format.
const FORM: &str = "sw1";

/// Delay between attempts to reach a server, which may still be starting.
const RETRY: Duration = Duration::from_millis(500);

/// Time limit for the TLS handshake with a server.
const HANDSHAKE: Duration = Duration::from_secs(3);

/// Time limit for reaching any server.
const TIMEOUT: Duration = Duration::from_secs(120);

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
    /// The secret by which the servers recognize it.
    pub secret: String,
}

/// The secret stays out of logs.
impl fmt::Debug for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("JoinToken").field("role", &self.role).field("hash", &self.hash).finish_non_exhaustive()
    }
}

/// Error for a text that is not a token, as a sentence for the operator that leaves out the text itself.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the token is not of the form sw1.ROLE.HASH.SECRET; copy the whole token")]
pub struct TokenError;

impl fmt::Display for JoinToken {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{FORM}.{}.{}.{}", self.role.name(), self.hash, self.secret)
    }
}

impl FromStr for JoinToken {
    type Err = TokenError;

    fn from_str(text: &str) -> Result<Self, TokenError> {
        let parts: Vec<&str> = text.trim().split('.').collect();
        let is_hex = |text: &str| !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_hexdigit());
        match parts[..] {
            [FORM, role, hash, secret] if hash.len() == 64 && is_hex(hash) && is_hex(secret) => {
                let role = Role::ALL.into_iter().find(|known| known.name() == role).ok_or(TokenError)?;
                Ok(Self { role, hash: hash.to_owned(), secret: secret.to_owned() })
            }
            _ => Err(TokenError),
        }
    }
}

/// Returns the user name and the group under which a node's network asks the API server: service proxy, network policies,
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
#[derive(Debug, Serialize, Deserialize)]
struct JoinRequest {
    /// Name of the node or the server.
    name: String,
    /// Address at which a node's agent is reached.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    ip: Option<IpAddr>,
}

/// The response to a request to join.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct JoinResponse {
    /// The authority's certificate.
    pub(crate) authority: String,
    /// `host:port` of every API server.
    pub(crate) servers: Vec<String>,
    /// Client certificate of an agent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent: Option<Keys>,
    /// Client certificate for the network of an agent's node. Servers from before roles send none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent_network: Option<Keys>,
    /// Certificate of an agent's own server, if the agent has sent its address.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) agent_server: Option<Keys>,
    /// The data that all servers share, for a server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub(crate) server: Option<ForServer>,
}

/// A certificate and its key.
#[derive(Clone, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Keys {
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl From<Pair> for Keys {
    fn from(Pair { certificate, key }: Pair) -> Self {
        Self { certificate, key }
    }
}

impl From<&Keys> for Pair {
    fn from(keys: &Keys) -> Self {
        Self { certificate: keys.certificate.clone(), key: keys.key.clone() }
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

/// Answers a request to join. The end of `path` names the role; `user` was authenticated by a token or a certificate.
///
/// # Errors
/// Returns 403 if the user may not join in this role, 404 if there is no such role, and 400 if the body or the name is
/// invalid.
pub(crate) fn welcome(
    shared: &ClusterSecrets,
    servers: &[String],
    user: &User,
    path: &str,
    body: &[u8],
    now: Timestamp,
) -> Result<JoinResponse, Status> {
    let named = path.strip_prefix(JOIN).unwrap_or_default();
    let Some(role) = Role::ALL.into_iter().find(|role| role.name() == named) else {
        return Err(Status::new(404, "NotFound", "the role must be `server` or `agent`"));
    };
    let hello: JoinRequest = serde_json::from_slice(body).map_err(|error| Status::bad_request(error.to_string()))?;
    let is_admin = user.groups.iter().any(|group| group == "system:masters");
    let is_itself = role == Role::Agent && user.name == node_user(&hello.name);
    if user.name != role.user() && !is_admin && !is_itself {
        return Err(Status::new(403, "Forbidden", format!("{} may not join as {named} {}", user.name, hello.name)));
    }
    if let Some(wrong) = api::names::dns1123_subdomain(&hello.name).into_iter().next() {
        return Err(Status::bad_request(format!("the name {:?} {wrong}", hello.name)));
    }
    let (mut agent, mut agent_network, mut agent_server, mut server) = (None, None, None, None);
    match role {
        Role::Agent => {
            if SERVER_NAMES.contains(&hello.name.as_str()) {
                return Err(Status::bad_request(format!(
                    "{:?} is reserved for the API server; choose another name",
                    hello.name
                )));
            }
            let keys = |issued: Result<Pair, TlsError>| issued.map(Keys::from).map_err(Status::internal);
            agent = Some(keys(shared.authority.node_pair(&hello.name, now))?);
            agent_network = Some(keys(shared.authority.network_pair(&hello.name, now))?);
            if let Some(ip) = hello.ip {
                agent_server = Some(keys(shared.authority.node_server_pair(&hello.name, ip, now))?);
            }
        }
        Role::Server => server = Some(ForServer::of(&shared.keyring())),
    }
    tracing::info!(name = hello.name, role = named, "welcome");
    Ok(JoinResponse {
        authority: shared.authority.certificate(),
        servers: servers.to_vec(),
        agent,
        agent_network,
        agent_server,
        server,
    })
}

/// The reason why a process cannot join, as a sentence for the operator.
#[derive(Debug, thiserror::Error)]
pub enum JoinError {
    /// The token is for another role.
    #[error(
        "the token is for the role {}; to join as {1}, copy {1}-token from a server's data directory",
        .has.name(),
        .needs.name()
    )]
    Role {
        /// The token's role.
        has: Role,
        /// The role in which the process joins.
        needs: Role,
    },
    /// No server answers.
    #[error("cannot reach a server to join: {0}; check the addresses, and that the token is from this cluster")]
    Unreachable(String),
    /// A server is of another cluster, or pretends to be of this one.
    #[error(
        "the certificate authority of the server at {0} does not match the token; copy the token from this cluster again"
    )]
    Foreign(String),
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
    if token.role != role {
        return Err(JoinError::Role { has: token.role, needs: role });
    }
    let (tls, secret) = (ClientTls::pinned(&token.hash)?, Some(Token(token.secret.clone())));
    ask_known(servers, tls, secret, &token.hash, role, &JoinRequest { name: name.to_owned(), ip }).await
}

/// Requests the next certificates of an agent with its current ones.
///
/// # Errors
/// Fails if no server accepts the request.
pub(crate) async fn renew_certificates(
    servers: &[String],
    has: &JoinResponse,
    node: &str,
    ip: IpAddr,
) -> Result<JoinResponse, JoinError> {
    let tls = ClientTls::new(&has.authority, has.agent.as_ref().map(Pair::from).as_ref())?;
    let hello = JoinRequest { name: node.to_owned(), ip: Some(ip) };
    ask_known(servers, tls, None, &public_key_hash(&has.authority)?, Role::Agent, &hello).await
}

/// Sends a request to join until a server answers. `authority` is the hash of the authority's key.
async fn ask_known(
    servers: &[String],
    tls: ClientTls,
    token: Option<Token>,
    authority: &str,
    role: Role,
    hello: &JoinRequest,
) -> Result<JoinResponse, JoinError> {
    let mut config = ClientConfig::new(servers.to_vec(), "seaworthy-join");
    config.tls = tls.clone();
    config.token = token;
    let client = Client::new(config);
    let body = serde_json::to_vec(hello).expect("a name has a form in JSON");
    let path = format!("{JOIN}{}", role.name());
    let began = Instant::now();
    loop {
        match client.request(Method::POST, &path, JSON, body.clone().into()).await {
            Ok(answer) if answer.code == 200 => return understood(&answer.body, authority),
            Ok(answer) if answer.code == 401 => {
                return Err(JoinError::Refused(
                    "the token is not valid for this cluster, or the certificate has expired".to_owned(),
                ));
            }
            Ok(answer) => {
                let text = String::from_utf8_lossy(&answer.body).into_owned();
                let message = serde_json::from_str(&text).ok().and_then(|status: Said| status.message);
                return Err(JoinError::Refused(message.unwrap_or(text)));
            }
            Err(error) => {
                if let Some(server) = foreign(servers, &tls).await {
                    return Err(JoinError::Foreign(server));
                }
                if began.elapsed() > TIMEOUT {
                    return Err(JoinError::Unreachable(error.to_string()));
                }
                tracing::info!(%error, "cannot reach a server yet; retrying");
            }
        }
        sleep(RETRY).await;
    }
}

/// Returns the first server that answers but cannot prove that it belongs to the cluster.
async fn foreign(servers: &[String], tls: &ClientTls) -> Option<String> {
    for server in servers {
        if let Ok(Err(error)) = timeout(HANDSHAKE, TcpStream::connect_secured(server, tls)).await
            && error.kind() == ErrorKind::InvalidData
        {
            return Some(server.clone());
        }
    }
    None
}

/// The part of a Status with the reason.
#[derive(Deserialize)]
struct Said {
    message: Option<String>,
}

fn understood(body: &[u8], authority: &str) -> Result<JoinResponse, JoinError> {
    let welcome: JoinResponse =
        serde_json::from_slice(body).map_err(|error| JoinError::NotUnderstood(error.to_string()))?;
    // The response has to name the authority that has secured the connection.
    if public_key_hash(&welcome.authority)? != authority {
        return Err(JoinError::NotUnderstood("it names a certificate authority other than the server's".to_owned()));
    }
    Ok(welcome)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_token_reads_as_it_is_written_and_nothing_else_does() {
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
