//! The settings of a client.

use rt::tls::ClientTls;
use std::fmt;
use std::time::Duration;

/// Timeout of one attempt. Kubernetes' clients allow more, but ours must detect a dead API server before leases expire.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(10);
/// Enough to try each of three API servers, and the first one again.
const MAX_ATTEMPTS: u32 = 4;

/// Addresses and settings for reaching the API servers.
#[derive(Clone, Debug)]
pub struct ClientConfig {
    /// `host:port` of each API server. The first is used until it fails.
    pub endpoints: Vec<String>,
    /// Name of this client in the API server's logs.
    pub user_agent: String,
    /// TLS settings. The default is plain connections.
    pub tls: ClientTls,
    /// Bearer token sent with each request, if any. Secret.
    pub token: Option<Token>,
    /// User to impersonate, as with `kubectl --as`. The client itself needs permission to impersonate.
    pub impersonate: Option<String>,
    /// Timeout of one attempt. It is extended while a large response keeps arriving.
    pub request_timeout: Duration,
    /// Maximum number of attempts per request.
    pub max_attempts: u32,
}

/// A bearer token, which never appears in logs.
#[derive(Clone)]
pub struct Token(pub String);

impl fmt::Debug for Token {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Token")
    }
}

impl ClientConfig {
    /// Creates a configuration with the default limits.
    pub fn new(endpoints: Vec<String>, user_agent: &str) -> Self {
        let user_agent = user_agent.to_owned();
        let (request_timeout, max_attempts) = (REQUEST_TIMEOUT, rt::knob("request attempts", MAX_ATTEMPTS, 2));
        Self {
            endpoints,
            user_agent,
            tls: ClientTls::default(),
            token: None,
            impersonate: None,
            request_timeout,
            max_attempts,
        }
    }
}
