//! Identities in a cluster: its own certificate authority, the certificates of its components, and the secrets by which
//! people, servers and agents authenticate.
//!
//! ```text
//! authority.pem ─ made at the first start, and anew before it expires
//!      ├─ the API server's certificate, for its names
//!      └─ client certificates of the components: system:kube-scheduler, system:node:NAME of system:nodes, ...
//! token, join.json ─ the administrator's token, and the secrets of the join tokens; made at the first start
//! token-key.pem ─ signs the tokens of service accounts; made at the first start
//! ```
//!
//! Only these files are on disk, the same on every server. Certificates that the authority issues are made at each
//! start and renewed while the process runs ([`crate::renewal`]). They stay in memory, so no certificate gets old, and
//! no key is left on disk.
//!
//! **Limit:** with several servers, the authority is not renewed automatically, because all servers would have to agree
//! on the new one. In its last year each start warns.
//!
//! A data directory from before `token-key.pem` existed gets one at its next start: a copy of the authority's key, the
//! only secret that all servers of such a cluster share without asking each other. A signature of a token cannot pass
//! for that of a certificate, because the signed data of a certificate begins with a byte that no token begins with.

use crate::files;
use crate::join::{ClusterSecrets, ForServer, Keys, Secrets, network_user, node_user};
use crate::renewal::Issued;
use apiserver::CERTIFICATES_BACKDATED as BEFORE;
use rt::disk::Dir;
use rt::task::BoxFuture;
use rt::time::Timestamp;
use rt::tls::{self, CertificateRequest, ClientTls, Pair, ServerTls, TlsError, TokenKey, Usage, Validity};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::server::PeerTls;

/// Common name of the authority.
const AUTHORITY: &str = "seaworthy-ca";
const AUTHORITY_FILE: &str = "authority.pem";
/// File with the administrator's token.
pub(crate) const TOKEN_FILE: &str = "token";
const SECRETS_FILE: &str = "join.json";
const TOKEN_KEY_FILE: &str = "token-key.pem";
/// Organization in the certificates of the store's members.
const MEMBERS: &str = "seaworthy:members";
/// Lifetimes of certificates, as in Kubernetes.
const AUTHORITY_LIFE: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
const CERTIFICATE_LIFE: Duration = Duration::from_secs(365 * 24 * 3600);
/// Line at which the key begins in the authority's file.
const KEY_BEGINS: &str = "-----BEGIN PRIVATE KEY-----";

/// The reaction to an authority that expires before the certificates that it would issue.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expiring {
    /// Make a new one. This is for a single server, which also renews everything that depends on it.
    Renew,
    /// Log a warning, because other servers have the same one.
    Warn,
}

/// The reason why an identity cannot be read or made, as a sentence for the operator.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file cannot be read or written.
    #[error("{file}: {error}")]
    Io { file: String, error: io::Error },
    /// The directory has no authority.
    #[error("there is no certificate authority in {0}; set --data-dir to the data directory of `up` or of a server")]
    Absent(String),
    /// The content of a file is invalid.
    #[error("{file} is damaged: {error}; restore it, or remove it to have a new one created")]
    Damaged { file: String, error: String },
    /// A cryptographic operation failed.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The cluster's certificate authority.
#[derive(Clone, Debug)]
pub struct Authority {
    pair: Pair,
    issued: Arc<Issued>,
}

impl Authority {
    /// Reads the authority from its file in `dir`, or makes a new one if there is none.
    ///
    /// # Errors
    /// Fails if the file cannot be used.
    pub(crate) async fn open(dir: &Dir, expiring: Expiring, now: Timestamp) -> Result<Self, IdentityError> {
        let file = format!("{}/{AUTHORITY_FILE}", dir.path());
        let io = |error| IdentityError::Io { file: file.clone(), error };
        if let Some(text) = files::read(dir, AUTHORITY_FILE).await.map_err(io)? {
            let damaged = |error: String| IdentityError::Damaged { file: file.clone(), error };
            let pair = parse(&text).ok_or_else(|| damaged("the certificate or the key is missing".to_owned()))?;
            let says = tls::read(&pair.certificate).map_err(|error| damaged(error.to_string()))?;
            if says.validity.until >= validity(now, CERTIFICATE_LIFE).until {
                return Ok(Self::of(pair));
            }
            match expiring {
                Expiring::Renew => {
                    tracing::warn!(%file, "the cluster's CA expires soon and is replaced: distribute new kubeconfigs");
                }
                Expiring::Warn => {
                    tracing::warn!(%file, "the cluster's CA expires within a year: stop all servers, remove this file on \
                                           the first one, start it, and join all others again");
                    return Ok(Self::of(pair));
                }
            }
        }
        let authority = Self::create(now)?;
        let text = format!("{}{}", authority.certificate(), authority.key());
        files::replace(dir, AUTHORITY_FILE, &text).await.map_err(io)?;
        Ok(authority)
    }

    /// Makes a new authority, which is on no disk yet.
    pub(crate) fn create(now: Timestamp) -> Result<Self, TlsError> {
        Ok(Self::of(tls::authority(AUTHORITY, validity(now, AUTHORITY_LIFE))?))
    }

    /// Reads the authority from the data directory at `path`, which may be in use. Creates nothing.
    ///
    /// # Errors
    /// Fails if there is none.
    pub fn existing(path: &str) -> BoxFuture<'_, Result<Self, IdentityError>> {
        Box::pin(async move {
            let file = format!("{path}/{AUTHORITY_FILE}");
            let io = |error| IdentityError::Io { file: file.clone(), error };
            let absent = || IdentityError::Absent(path.to_owned());
            let (parent, name) = files::split(path);
            // Opening a directory would create it.
            if !Dir::open(parent).await.map_err(io)?.exists(name).await.map_err(io)? {
                return Err(absent());
            }
            let dir = Dir::open(path).await.map_err(io)?;
            let text = files::read(&dir, AUTHORITY_FILE).await.map_err(io)?.ok_or_else(absent)?;
            let error = || IdentityError::Damaged {
                file: file.clone(),
                error: "the certificate or the key is missing".to_owned(),
            };
            Ok(Self::of(parse(&text).ok_or_else(error)?))
        })
    }

    /// Returns the certificate in PEM, which is not secret.
    pub fn certificate(&self) -> &str {
        &self.pair.certificate
    }

    /// Returns the certificate and the key, with which the controllers sign.
    pub(crate) fn pair(&self) -> &Pair {
        &self.pair
    }

    /// Returns the key in PEM, the cluster's greatest secret.
    pub(crate) fn key(&self) -> &str {
        &self.pair.key
    }

    fn of(pair: Pair) -> Self {
        Self { pair, issued: Arc::default() }
    }

    /// Issues the certificates of this process again: see [`crate::renewal`].
    ///
    /// # Errors
    /// Fails if a certificate cannot be issued.
    pub(crate) fn renew(&self, now: Timestamp) -> Result<(), TlsError> {
        self.issued.renew(&self.pair, now)
    }

    /// Creates TLS settings with `make`, and registers them for renewal.
    fn issued<T: Clone + Send + Sync + 'static>(
        &self,
        now: Timestamp,
        make: impl Fn(&Pair, Timestamp) -> Result<T, TlsError> + Send + Sync + 'static,
        renew: fn(&T, &T),
    ) -> Result<T, TlsError> {
        let made = make(&self.pair, now)?;
        let shown = made.clone();
        self.issued.note(Box::new(move |authority, now| make(authority, now).map(|newer| renew(&shown, &newer))));
        Ok(made)
    }

    /// Issues the certificate of a server that is reached by `names`, which are host names and addresses. The server
    /// accepts clients with certificates of this authority.
    ///
    /// # Errors
    /// Fails if a name is neither a host name nor an address.
    pub fn server(&self, names: &[String], now: Timestamp) -> Result<ServerTls, TlsError> {
        let wanted = CertificateRequest {
            common_name: "kube-apiserver".to_owned(),
            organization: None,
            names: names.to_vec(),
            usage: Usage::Server,
        };
        let make = move |authority: &Pair, now| {
            let pair = tls::issue(authority, &wanted, validity(now, CERTIFICATE_LIFE))?;
            ServerTls::with_http2(&chain(pair, authority), &authority.certificate)
        };
        self.issued(now, make, ServerTls::renew)
    }

    /// Issues the certificate of a member of the store, for connections in both directions. The others reach it by
    /// `names`.
    ///
    /// # Errors
    /// Fails if a name is neither a host name nor an address.
    pub(crate) fn peer(&self, name: &str, names: &[String], now: Timestamp) -> Result<PeerTls, TlsError> {
        let wanted = CertificateRequest {
            common_name: name.to_owned(),
            organization: Some(MEMBERS.to_owned()),
            names: names.to_vec(),
            usage: Usage::Peer,
        };
        let make = move |authority: &Pair, now| {
            let pair = tls::issue(authority, &wanted, validity(now, CERTIFICATE_LIFE))?;
            let client = ClientTls::new(&authority.certificate, Some(&pair))?;
            let server = ServerTls::new(&chain(pair, authority), &authority.certificate)?;
            Ok(PeerTls { server, client, organization: MEMBERS.to_owned() })
        };
        self.issued(now, make, |shown, newer| {
            shown.server.renew(&newer.server);
            shown.client.renew(&newer.client);
        })
    }

    /// Issues the client certificate of a node's agent.
    pub(crate) fn node_pair(&self, node: &str, now: Timestamp) -> Result<Pair, TlsError> {
        self.client_pair(&node_user(node), Some("system:nodes"), now)
    }

    /// Issues the client certificate of a node's network.
    pub(crate) fn network_pair(&self, node: &str, now: Timestamp) -> Result<Pair, TlsError> {
        let (user, group) = network_user(node);
        self.client_pair(&user, Some(group), now)
    }

    /// Issues the certificate of the agent's own server, which is reached at `ip`.
    pub(crate) fn node_server_pair(&self, node: &str, ip: IpAddr, now: Timestamp) -> Result<Pair, TlsError> {
        node_server_pair(&self.pair, node, ip, now)
    }

    /// Does the same for an agent in this process, and registers the certificate for renewal.
    pub(crate) fn node_server(&self, node: &str, ip: IpAddr, now: Timestamp) -> Result<ServerTls, TlsError> {
        let node = node.to_owned();
        let make = move |authority: &Pair, now| {
            ServerTls::new(&node_server_pair(authority, &node, ip, now)?, &authority.certificate)
        };
        self.issued(now, make, ServerTls::renew)
    }

    /// Issues the client certificate of the network of a node in this process, and registers it for renewal.
    pub(crate) fn network_keys(&self, node: &str, now: Timestamp) -> Result<NetworkKeys, TlsError> {
        let keys = NetworkKeys::new(&self.pair.certificate, self.network_pair(node, now)?.into());
        let (shown, (user, group)) = (keys.clone(), network_user(node));
        self.issued.note(Box::new(move |authority, now| {
            shown.set(&authority.certificate, client_pair(authority, &user, Some(group), now)?.into());
            Ok(())
        }));
        Ok(keys)
    }

    /// Issues a client certificate for `user` in `group`.
    ///
    /// # Errors
    /// Fails if the certificate cannot be issued.
    pub fn client_pair(&self, user: &str, group: Option<&str>, now: Timestamp) -> Result<Pair, TlsError> {
        client_pair(&self.pair, user, group, now)
    }

    /// Issues a client certificate for `user` in `group`, as TLS settings for connections to servers of this authority.
    ///
    /// # Errors
    /// Fails if the certificate cannot be issued.
    pub fn client(&self, user: &str, group: Option<&str>, now: Timestamp) -> Result<ClientTls, TlsError> {
        let (user, group) = (user.to_owned(), group.map(str::to_owned));
        let make = move |authority: &Pair, now| {
            let pair = client_pair(authority, &user, group.as_deref(), now)?;
            ClientTls::new(&authority.certificate, Some(&pair))
        };
        self.issued(now, make, ClientTls::renew)
    }
}

/// The present client certificate of a node's network, for the processes that run beside its agent. Clones are renewed
/// together.
#[derive(Clone)]
pub(crate) struct NetworkKeys(Arc<Mutex<(String, Keys)>>);

impl NetworkKeys {
    pub(crate) fn new(authority: &str, keys: Keys) -> Self {
        Self(Arc::new(Mutex::new((authority.to_owned(), keys))))
    }

    /// Returns the authority's certificate, and the node's with its key.
    pub(crate) fn get(&self) -> (String, Keys) {
        rt::lock(&self.0).clone()
    }

    pub(crate) fn set(&self, authority: &str, keys: Keys) {
        *rt::lock(&self.0) = (authority.to_owned(), keys);
    }
}

/// Appends the authority's certificate to the server's, for clients that know only the authority's hash.
fn chain(pair: Pair, authority: &Pair) -> Pair {
    Pair { certificate: format!("{}{}", pair.certificate, authority.certificate), ..pair }
}

fn node_server_pair(authority: &Pair, node: &str, ip: IpAddr, now: Timestamp) -> Result<Pair, TlsError> {
    let wanted = CertificateRequest {
        common_name: node_user(node),
        organization: Some("system:nodes".to_owned()),
        names: vec![ip.to_string(), node.to_owned()],
        usage: Usage::Server,
    };
    tls::issue(authority, &wanted, validity(now, CERTIFICATE_LIFE))
}

fn client_pair(authority: &Pair, user: &str, group: Option<&str>, now: Timestamp) -> Result<Pair, TlsError> {
    let wanted = CertificateRequest {
        common_name: user.to_owned(),
        organization: group.map(str::to_owned),
        names: Vec::new(),
        usage: Usage::Client,
    };
    tls::issue(authority, &wanted, validity(now, CERTIFICATE_LIFE))
}

impl ClusterSecrets {
    /// Reads from `dir` the data that all servers share, and creates what is missing.
    ///
    /// # Errors
    /// Fails if a file cannot be used.
    pub(crate) async fn open(dir: &Dir, expiring: Expiring, now: Timestamp) -> Result<Self, IdentityError> {
        let is_new = !Self::is_in(dir).await?;
        if is_new {
            // Made before the authority, whose absence marks a first start.
            token_key(dir, TokenKey::generate).await?;
        }
        let authority = Authority::open(dir, expiring, now).await?;
        let token_key = token_key(dir, || Ok(authority.key().to_owned())).await?;
        let admin = token(dir).await?;
        let io = |error| IdentityError::Io { file: format!("{}/{SECRETS_FILE}", dir.path()), error };
        let secrets = match files::read(dir, SECRETS_FILE).await.map_err(io)? {
            Some(text) => serde_json::from_str(&text).map_err(|error| IdentityError::Damaged {
                file: format!("{}/{SECRETS_FILE}", dir.path()),
                error: error.to_string(),
            })?,
            None => {
                let secrets = Secrets { server: secret(), agent: secret() };
                let text = serde_json::to_string(&secrets).expect("texts have a form in JSON");
                files::replace(dir, SECRETS_FILE, &text).await.map_err(io)?;
                secrets
            }
        };
        Ok(Self { authority, admin, secrets, token_key })
    }

    /// Returns whether `dir` has the data that all servers share.
    ///
    /// # Errors
    /// Returns errors of the disk.
    pub(crate) async fn is_in(dir: &Dir) -> Result<bool, IdentityError> {
        let io = |error| IdentityError::Io { file: dir.path().to_owned(), error };
        // The authority is written last.
        dir.exists(AUTHORITY_FILE).await.map_err(io)
    }

    /// Writes to `dir` the data that another server has sent.
    ///
    /// # Errors
    /// Returns errors of the disk.
    pub(crate) async fn keep(dir: &Dir, authority: &str, given: &ForServer) -> Result<(), IdentityError> {
        let io = |error| IdentityError::Io { file: dir.path().to_owned(), error };
        let secrets = serde_json::to_string(&given.secrets).expect("texts have a form in JSON");
        files::replace(dir, TOKEN_FILE, &given.admin).await.map_err(io)?;
        files::replace(dir, SECRETS_FILE, &secrets).await.map_err(io)?;
        if !given.token_key.is_empty() {
            files::replace(dir, TOKEN_KEY_FILE, &given.token_key).await.map_err(io)?;
        }
        files::replace(dir, AUTHORITY_FILE, &format!("{authority}{}", given.authority_key)).await.map_err(io)
    }
}

/// Returns 256 bits of the system's randomness, in hexadecimal.
pub(crate) fn secret() -> String {
    hex::encode(rt::random::secret::<32>("secret"))
}

/// Returns whether a certificate has to be renewed.
///
/// # Errors
/// Fails if the text is not a certificate.
pub(crate) fn is_old(certificate: &str, now: Timestamp) -> Result<bool, TlsError> {
    let from = tls::read(certificate)?.validity.from;
    Ok(is_due(Timestamp { unix_ns: from.unix_ns.saturating_add(nanoseconds(BEFORE)) }, now))
}

/// Returns whether a certificate that was issued at `issued` has to be renewed: a third of its life is left, or it is
/// not valid yet because the clock was wrong.
pub(crate) fn is_due(issued: Timestamp, now: Timestamp) -> bool {
    let age_ns = now.unix_ns.saturating_sub(issued.unix_ns);
    age_ns > nanoseconds(CERTIFICATE_LIFE * 2 / 3) || age_ns < -nanoseconds(BEFORE)
}

/// Reads the administrator's token, or creates it at the first start.
///
/// # Errors
/// Fails if the file cannot be used.
async fn token(dir: &Dir) -> Result<String, IdentityError> {
    let io = |error| IdentityError::Io { file: format!("{}/{TOKEN_FILE}", dir.path()), error };
    if let Some(token) = files::read(dir, TOKEN_FILE).await.map_err(io)?
        && !token.trim().is_empty()
    {
        return Ok(token.trim().to_owned());
    }
    let token = secret();
    files::replace(dir, TOKEN_FILE, &format!("{token}\n")).await.map_err(io)?;
    Ok(token)
}

/// Reads the key that signs tokens, in PEM, or creates it with `make` if there is none.
///
/// # Errors
/// Fails if the file cannot be used.
async fn token_key(dir: &Dir, make: impl FnOnce() -> Result<String, TlsError>) -> Result<String, IdentityError> {
    let file = format!("{}/{TOKEN_KEY_FILE}", dir.path());
    let io = |error| IdentityError::Io { file: file.clone(), error };
    if let Some(key) = files::read(dir, TOKEN_KEY_FILE).await.map_err(io)? {
        let damaged = |error: TlsError| IdentityError::Damaged { file: file.clone(), error: error.to_string() };
        return TokenKey::from_pem(&key).map(|_| key).map_err(damaged);
    }
    let key = make()?;
    files::replace(dir, TOKEN_KEY_FILE, &key).await.map_err(io)?;
    Ok(key)
}

fn parse(text: &str) -> Option<Pair> {
    let key_at = text.find(KEY_BEGINS)?;
    let (certificate, key) = text.split_at(key_at);
    Some(Pair { certificate: certificate.to_owned(), key: key.to_owned() })
}

/// Returns a validity from shortly before `now` until `life` after it, in whole seconds.
fn validity(now: Timestamp, life: Duration) -> Validity {
    const SECOND_NS: i64 = 1_000_000_000;
    let now = now.unix_ns / SECOND_NS * SECOND_NS;
    let at = |unix_ns: i64| Timestamp { unix_ns };
    Validity { from: at(now.saturating_sub(nanoseconds(BEFORE))), until: at(now.saturating_add(nanoseconds(life))) }
}

fn nanoseconds(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn certificates_are_due_when_a_third_of_their_life_is_left_and_when_the_clock_was_wrong() {
        let day = |days: i64| Timestamp { unix_ns: days * 24 * 3600 * 1_000_000_000 };
        let due = |now: i64| is_due(day(1000), day(now));
        assert_eq!([1000, 1243, 1244, 2000, 999].map(due), [false, false, true, true, true]);
    }
}
