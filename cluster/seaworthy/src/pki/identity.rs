//! The cluster's certificate authority, and the certificates that it issues to components.
//!
//! Certificates are issued at each start and renewed while the process runs ([`crate::pki::renewal`]). They stay in
//! memory, so none expires and no private key of theirs is left on disk. [`crate::server::keys`] stores and rotates the
//! authority itself.

use crate::pki::join::{network_user, node_user};
use crate::pki::keyring::{KeyKind, Keyring};
use crate::pki::renewal::Issued;
use apiserver::CERTIFICATES_BACKDATED as BEFORE;
use remedy::Remedy;
use roles::{NetworkKeys, files};
use rt::Live;
use rt::disk::Dir;
use rt::task::BoxFuture;
use rt::time::Timestamp;
use rt::tls::{self, CertificateRequest, ClientTls, Pair, ServerTls, Subject, TlsError, Usage, Validity};
use std::io;
use std::net::IpAddr;
use std::sync::{Arc, Mutex};
use std::time::Duration;
use store::server::PeerTls;

/// Organization in the certificates of the store's members.
const MEMBERS: &str = "seaworthy:members";
/// Lifetimes of certificates, as in Kubernetes.
const AUTHORITY_LIFETIME: Duration = Duration::from_secs(10 * 365 * 24 * 3600);
const CERTIFICATE_LIFETIME: Duration = Duration::from_secs(365 * 24 * 3600);
/// Line at which the key begins in the authority's file.
const KEY_HEADER: &str = "-----BEGIN PRIVATE KEY-----";

/// An error reading or creating an identity. Its message is meant for the operator.
#[derive(Debug, thiserror::Error)]
pub enum IdentityError {
    /// A file cannot be read or written.
    #[error("{file}: {error}")]
    Io { file: String, error: io::Error },
    /// The directory has no authority.
    #[error("there is no certificate authority in {0}; set --data-dir to the data directory of `up` or of a server")]
    Absent(String),
    /// The only file with a key is invalid.
    #[error("{0} is damaged; copy this one file from another server or a backup")]
    Damaged(String),
    /// A file is invalid, but its keys are also stored elsewhere.
    #[error("{0} is damaged, but the cluster has its keys; {remedy}", remedy = Remedy::MoveFileAway)]
    DamagedCopy(String),
    /// A file has a key that the other servers do not.
    #[error(
        "{file} does not hold the cluster's {kind}; {}. `seaworthy rotate {kind}` replaces the key on all servers",
        Remedy::MoveFileAway
    )]
    Edited { file: String, kind: KeyKind },
    /// The key file is missing, outdated, or from another cluster.
    #[error(
        "{0} does not hold the key that encrypts this cluster's Secrets, and no other server has supplied it; set \
         --encryption-key-file to the right file, start another server first, or {remedy}",
        remedy = Remedy::RestoreSnapshot
    )]
    NoEncryptionKey(String),
    /// The only server has lost its keyring, and a copy of one of its keys.
    #[error(
        "{0} has been part of a cluster, but lacks some of its keys, and no other server is known. Put {0}/keys.json \
         back. If it is lost, {remedy}", remedy = Remedy::RestoreSnapshot
    )]
    Lost(String),
    /// The key file does not contain encryption keys.
    #[error(
        "{0} is damaged or is not a file of encryption keys; move it away, or choose another with \
         --encryption-key-file"
    )]
    NotKeyFile(String),
    /// A cryptographic operation failed.
    #[error(transparent)]
    Tls(#[from] TlsError),
}

/// The cluster's certificate authority. Clones share state, so a rotation affects all of them.
#[derive(Clone, Debug)]
pub struct Authority {
    roots: Live<Arc<Roots>>,
    issued: Arc<Mutex<Issued>>,
}

/// The authorities of a cluster by role. They differ only during a rotation.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Roots {
    /// Signs the certificates of clients, nodes and members of the store.
    pub(crate) issuer: Pair,
    /// Signs the certificates of API servers. Remains the old authority until it is retired, so that clients that trust
    /// only the old one can still connect and fetch the new one.
    pub(crate) serving: Pair,
    /// The certificates of all trusted authorities, beginning with the serving one.
    pub(crate) bundle: String,
}

impl Authority {
    pub(crate) fn new(roots: Roots, now: Timestamp) -> Self {
        Self { roots: Live::new(Arc::new(roots)), issued: Arc::new(Mutex::new(Issued::new(now))) }
    }

    /// Reads the authority from the data directory at `path`, which may be in use. Creates nothing.
    ///
    /// # Errors
    /// Fails if there is none.
    pub fn existing(path: &str) -> BoxFuture<'_, Result<Self, IdentityError>> {
        Box::pin(async move {
            let io = |error| IdentityError::Io { file: path.to_owned(), error };
            // Opening a directory would create it.
            if files::peek(&format!("{path}/VERSION")).await.map_err(io)?.is_none() {
                return Err(IdentityError::Absent(path.to_owned()));
            }
            let dir = Dir::open(path).await.map_err(io)?;
            Ok(Self::new(Keyring::read_identities(&dir).await?.roots(), Timestamp::now()))
        })
    }

    /// Returns the certificate to trust in PEM, followed by that of the new authority during a rotation. Not secret.
    pub fn certificate(&self) -> String {
        self.roots.get().bundle.clone()
    }

    /// Returns the authority that signs new certificates.
    pub(crate) fn issuer(&self) -> Pair {
        self.roots.get().issuer.clone()
    }

    /// Returns a short string that changes with each step of a rotation, and is the same on all servers.
    pub(crate) fn revision(&self) -> String {
        let roots = self.roots.get();
        format!("{:016x}", rt::hash::fnv64(format!("{}{}", roots.bundle, roots.issuer.certificate)))
    }

    /// Returns the expiry time of this process's certificates.
    pub(crate) fn certificates_end(&self) -> Timestamp {
        validity(rt::lock(&self.issued).at, CERTIFICATE_LIFETIME).until
    }

    /// Returns whether the agent of a node runs in this process, and so follows rotations at once.
    pub(crate) fn is_local_node(&self, node: &str) -> bool {
        rt::lock(&self.issued).nodes.contains(node)
    }

    /// Reissues this process's certificates if they are due. Returns whether they were.
    pub(crate) fn renew_if_due(&self, now: Timestamp) -> Result<bool, TlsError> {
        let mut issued = rt::lock(&self.issued);
        if is_due(issued.at, now) { issued.renew(&self.roots.get(), now).map(|()| true) } else { Ok(false) }
    }

    /// Switches to `roots`, and reissues this process's certificates.
    pub(crate) fn rotate(&self, roots: Roots, now: Timestamp) -> Result<(), TlsError> {
        let mut issued = rt::lock(&self.issued);
        if roots != *self.roots.get() {
            issued.renew(&roots, now)?;
            self.roots.set(Arc::new(roots));
        }
        Ok(())
    }

    /// Creates TLS settings with `make`, and registers them for renewal.
    fn issued<T: Clone + Send + Sync + 'static>(
        &self,
        now: Timestamp,
        make: impl Fn(&Roots, Timestamp) -> Result<T, TlsError> + Send + Sync + 'static,
        renew: fn(&T, &T),
    ) -> Result<T, TlsError> {
        // Lock first, so that no rotation can happen between issuing and registering.
        let mut issued = rt::lock(&self.issued);
        let made = make(&self.roots.get(), now)?;
        let shown = made.clone();
        issued.register(Box::new(move |roots, now| make(roots, now).map(|newer| renew(&shown, &newer))));
        Ok(made)
    }

    /// Issues the client certificate with which an API server connects to agents.
    pub(crate) fn agents_client(&self, user: &'static str, now: Timestamp) -> Result<ClientTls, TlsError> {
        let make = move |roots: &Roots, now| {
            ClientTls::new(&roots.bundle, Some(&client_pair(&roots.serving, user, None, now)?))
        };
        self.issued(now, make, ClientTls::renew)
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
        let make = move |roots: &Roots, now| {
            let pair = tls::issue(&roots.serving, &wanted, validity(now, CERTIFICATE_LIFETIME))?;
            ServerTls::with_http2(&chain(pair, &roots.serving), &roots.bundle)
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
        let make = move |roots: &Roots, now| {
            let pair = tls::issue(&roots.issuer, &wanted, validity(now, CERTIFICATE_LIFETIME))?;
            let client = ClientTls::new(&roots.bundle, Some(&pair))?;
            let server = ServerTls::new(&chain(pair, &roots.issuer), &roots.bundle)?;
            Ok(PeerTls { server, client, organization: MEMBERS.to_owned() })
        };
        self.issued(now, make, |shown, newer| {
            shown.server.renew(&newer.server);
            shown.client.renew(&newer.client);
        })
    }

    /// Issues the client certificate of a node's agent, with the tag of its machine unless that is empty.
    pub(crate) fn node_pair(&self, node: &str, tag: &str, now: Timestamp) -> Result<Pair, TlsError> {
        self.tagged_pair((node_user(node), "system:nodes"), tag, now)
    }

    /// Issues the client certificate of a node's network, like [`Self::node_pair`].
    pub(crate) fn network_pair(&self, node: &str, tag: &str, now: Timestamp) -> Result<Pair, TlsError> {
        self.tagged_pair(network_user(node), tag, now)
    }

    fn tagged_pair(&self, (common_name, group): (String, &str), tag: &str, now: Timestamp) -> Result<Pair, TlsError> {
        let names = if tag.is_empty() { Vec::new() } else { vec![tag.to_owned()] };
        let wanted =
            CertificateRequest { common_name, organization: Some(group.to_owned()), names, usage: Usage::Client };
        tls::issue(&self.issuer(), &wanted, validity(now, CERTIFICATE_LIFETIME))
    }

    /// Issues the certificate of the agent's own server, which is reached by `names`.
    pub(crate) fn node_server_pair(&self, node: &str, names: Vec<String>, now: Timestamp) -> Result<Pair, TlsError> {
        node_server_pair(&self.issuer(), node, names, now)
    }

    /// Issues the serving certificate of an agent in this process, and registers it for renewal.
    pub(crate) fn node_server(&self, node: &str, ip: IpAddr, now: Timestamp) -> Result<ServerTls, TlsError> {
        let node = node.to_owned();
        rt::lock(&self.issued).nodes.insert(node.clone());
        let make = move |roots: &Roots, now| {
            ServerTls::new(
                &node_server_pair(&roots.issuer, &node, vec![ip.to_string(), node.clone()], now)?,
                &roots.bundle,
            )
        };
        self.issued(now, make, ServerTls::renew)
    }

    /// Issues the client certificate of the network of a node in this process, and registers it for renewal.
    pub(crate) fn network_keys(&self, node: &str, now: Timestamp) -> Result<NetworkKeys, TlsError> {
        let (user, group) = network_user(node);
        let make = move |roots: &Roots, now| {
            Ok(NetworkKeys::new(&roots.bundle, client_pair(&roots.issuer, &user, Some(group), now)?.into()))
        };
        self.issued(now, make, |shown, newer| {
            let (authority, keys) = newer.get();
            shown.set(&authority, keys);
        })
    }

    /// Issues a client certificate for `user` in `group`.
    ///
    /// # Errors
    /// Fails if the certificate cannot be issued.
    pub fn client_pair(&self, user: &str, group: Option<&str>, now: Timestamp) -> Result<Pair, TlsError> {
        client_pair(&self.issuer(), user, group, now)
    }

    /// Issues a client certificate for `user` in `group`, as TLS settings for connections to servers of this authority.
    ///
    /// # Errors
    /// Fails if the certificate cannot be issued.
    pub fn client(&self, user: &str, group: Option<&str>, now: Timestamp) -> Result<ClientTls, TlsError> {
        let (user, group) = (user.to_owned(), group.map(str::to_owned));
        let make = move |roots: &Roots, now| {
            let pair = client_pair(&roots.issuer, &user, group.as_deref(), now)?;
            ClientTls::new(&roots.bundle, Some(&pair))
        };
        self.issued(now, make, ClientTls::renew)
    }
}

/// Appends the authority's certificate to the server's, for clients that know only the authority's hash.
fn chain(pair: Pair, authority: &Pair) -> Pair {
    Pair { certificate: format!("{}{}", pair.certificate, authority.certificate), ..pair }
}

fn node_server_pair(authority: &Pair, node: &str, names: Vec<String>, now: Timestamp) -> Result<Pair, TlsError> {
    let wanted = CertificateRequest {
        common_name: node_user(node),
        organization: Some("system:nodes".to_owned()),
        names,
        usage: Usage::Server,
    };
    tls::issue(authority, &wanted, validity(now, CERTIFICATE_LIFETIME))
}

fn client_pair(authority: &Pair, user: &str, group: Option<&str>, now: Timestamp) -> Result<Pair, TlsError> {
    let wanted = CertificateRequest {
        common_name: user.to_owned(),
        organization: group.map(str::to_owned),
        names: Vec::new(),
        usage: Usage::Client,
    };
    tls::issue(authority, &wanted, validity(now, CERTIFICATE_LIFETIME))
}

/// Creates an authority, and returns its certificate and key in PEM.
pub(crate) fn new_authority(now: Timestamp) -> Result<String, TlsError> {
    // A unique name identifies the issuer of a certificate during a rotation.
    let name = format!("seaworthy-ca-{}", hex::encode(rt::random::secret::<4>("authority")));
    let Pair { certificate, key } = tls::authority(&name, validity(now, AUTHORITY_LIFETIME))?;
    Ok(certificate + &key)
}

/// Returns 256 random bits from the operating system, in hexadecimal.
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

/// Returns whether a server issued a certificate directly, rather than for a CertificateSigningRequest. The signers
/// grant at most a year, while in every release a server's own certificates last for a year plus [`BEFORE`].
pub(crate) fn is_issued_by_server(subject: &Subject) -> bool {
    let validity = subject.valid_from.zip(subject.valid_until);
    validity.is_some_and(|(from, until)| until.unix_ns.saturating_sub(from.unix_ns) > nanoseconds(CERTIFICATE_LIFETIME))
}

/// Returns whether a certificate that was issued at `issued` has to be renewed: a third of its lifetime is left, or it
/// is not valid yet because the clock was wrong.
pub(crate) fn is_due(issued: Timestamp, now: Timestamp) -> bool {
    let age_ns = now.unix_ns.saturating_sub(issued.unix_ns);
    age_ns > nanoseconds(CERTIFICATE_LIFETIME * 2 / 3) || age_ns < -nanoseconds(BEFORE)
}

/// Splits the PEM of an authority into certificate and key.
pub(crate) fn split(pem: &str) -> Pair {
    let (certificate, key) = pem.split_at(pem.find(KEY_HEADER).unwrap_or(pem.len()));
    Pair { certificate: certificate.to_owned(), key: key.to_owned() }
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
