//! TLS, and creating and reading the certificates that it needs.
//!
//! ```text
//! authority() ─▶ Pair of a CA ─issue()─▶ Pair of a server or client ─▶ ServerTls, ClientTls ─▶ net::TcpStream
//! ```
//!
//! A stream of [`net`](crate::net) is plain or secured, and reading and writing it works the same. A server asks for a
//! client's certificate and goes on without one. [`peer_subject`](crate::net::TcpStream::peer_subject) returns the
//! subject of a verified one.
//!
//! A server with several names shows the certificate of the name that the client asks for ([`ServerTls::by_name`]).
//!
//! Who keeps a key of their own sends a [`SigningRequest`] (PKCS#10), for which the authority issues a certificate.
//!
//! Certificates can be renewed while a process runs: renewing a [`ServerTls`] or [`ClientTls`] changes all its clones.
//! New connections use the new certificate.
//!
//! All of this exists only with the feature `tls`, which the production build of the `seaworthy` binary enables.
//! Without it, as in the simulator, every call fails with [`TlsError::Unsupported`], rustls is not compiled, and
//! streams are plain. In the simulator, the identity of a peer is that of its simulated process.
//!
//! **Limits:** certificates are X.509 version 3; the keys that are made here are P-256 keys. Certificates cannot be revoked before they expire.
//!
//! **Invariant:** a stream is returned only after its handshake, and its peer's subject is verified
//! (`a_client_with_a_certificate_of_another_authority_is_nobody` in tests/tls.rs).

use crate::time::Timestamp;
use std::collections::BTreeMap;
use std::fmt;
use std::io;
#[cfg(feature = "tls")]
use std::sync::Arc;
use tokio::io::{AsyncRead, AsyncWrite};

#[cfg(feature = "tls")]
mod by_name;
#[cfg(feature = "tls")]
mod certificates;
#[cfg(feature = "tls")]
mod der;
mod foreign_key;
#[cfg(feature = "tls")]
mod listed;
#[cfg(feature = "tls")]
mod no_verification;
#[cfg(feature = "tls")]
mod optional_client_cert;
#[cfg(feature = "tls")]
mod pinned;
mod request;
#[cfg(feature = "tls")]
mod session;
mod token_key;
#[cfg(not(feature = "tls"))]
mod without;

#[cfg(feature = "tls")]
use certificates as backend;
#[cfg(not(feature = "tls"))]
use without as backend;

pub use foreign_key::ForeignKey;
pub use request::{AlternativeName, IssueTerms, SigningRequest};
#[cfg(feature = "tls")]
pub(crate) use session::Stream;
pub use token_key::{PublicKey, TokenKey};

/// Files in which Linux distributions keep the authorities that a machine trusts.
pub const SYSTEM_AUTHORITIES: [&str; 4] = [
    "/etc/ssl/certs/ca-certificates.crt",
    "/etc/pki/tls/certs/ca-bundle.crt",
    "/etc/ssl/ca-bundle.pem",
    "/etc/ssl/cert.pem",
];

/// Error of creating or reading a certificate, or of configuring TLS.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    #[error("this build does not support TLS")]
    Unsupported,
    /// The input is not a certificate or key, or certificate and key do not match.
    #[error("{0}")]
    Malformed(String),
    /// The cryptography library failed.
    #[error("cannot create a certificate: {0}")]
    Failed(String),
}

/// A certificate and its private key, both in PEM.
#[derive(Clone, PartialEq, Eq)]
pub struct Pair {
    /// The certificate, optionally followed by the rest of its chain.
    pub certificate: String,
    /// The private key in PKCS#8 format. Secret.
    pub key: String,
}

/// Omits the key, so that it never appears in logs.
impl fmt::Debug for Pair {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Pair").field("certificate", &self.certificate).finish_non_exhaustive()
    }
}

/// The subject of a certificate.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Subject {
    /// CN: the user name in Kubernetes.
    pub common_name: String,
    /// All O values: the user's groups.
    pub organizations: Vec<String>,
    /// Time from which the certificate is valid.
    pub valid_from: Option<Timestamp>,
}

/// Purpose of a certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Usage {
    /// Proves a server's names.
    Server,
    /// Proves a client's identity.
    Client,
    /// Both, for processes that connect to each other.
    Peer,
}

/// Contents of a certificate to be issued.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct CertificateRequest {
    /// CN.
    pub common_name: String,
    /// O.
    pub organization: Option<String>,
    /// Host names and IP addresses.
    pub names: Vec<String>,
    pub usage: Usage,
}

/// Period in which a certificate is valid, in whole seconds.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Validity {
    /// First moment.
    pub from: Timestamp,
    /// Last moment.
    pub until: Timestamp,
}

/// The fields of a certificate. They are not verified: anybody can create a certificate with any content.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    pub subject: Subject,
    /// Host names and IP addresses, in the order of the certificate.
    pub names: Vec<String>,
    pub validity: Validity,
}

/// Creates a self-signed certificate authority.
///
/// # Errors
/// [`TlsError`]; nothing was created.
pub fn authority(common_name: &str, validity: Validity) -> Result<Pair, TlsError> {
    backend::authority(common_name, validity)
}

/// Creates a certificate signed by `authority`.
///
/// # Errors
/// `Malformed` if `authority` is not a valid authority, or a name is neither a host name nor an IP address.
pub fn issue(authority: &Pair, wanted: &CertificateRequest, validity: Validity) -> Result<Pair, TlsError> {
    backend::issue(authority, wanted, validity)
}

/// Reads the first certificate in a PEM text.
///
/// # Errors
/// `Malformed` if there is none.
pub fn read(pem: &str) -> Result<Certificate, TlsError> {
    backend::read(pem)
}

/// Returns the SHA-256 hash of an authority's public key in lower-case hexadecimal. Join tokens contain it, and
/// `openssl x509 -pubkey | openssl pkey -pubin -outform der | sha256sum` prints it.
///
/// # Errors
/// `Malformed` if the text has no certificate.
pub fn public_key_hash(pem: &str) -> Result<String, TlsError> {
    backend::public_key_hash(pem)
}

/// A server's certificate with its key, parsed. Cloning is cheap.
#[derive(Clone)]
pub struct ServerCertificate(#[cfg(feature = "tls")] pub(crate) Arc<rustls::sign::CertifiedKey>);

impl ServerCertificate {
    /// Parses a certificate and its key.
    ///
    /// # Errors
    /// `Malformed` if either is invalid, or they do not belong together.
    pub fn new(pair: &Pair) -> Result<Self, TlsError> {
        backend::server_certificate(pair)
    }

    /// Returns whether the certificate names `host`, a host name or `*.` and the rest of one. Its validity and its
    /// issuer do not matter.
    pub fn names(&self, host: &str) -> bool {
        backend::names(self, host)
    }
}

impl fmt::Debug for ServerCertificate {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("ServerCertificate")
    }
}

/// TLS settings of a server. The default is plain connections.
#[derive(Clone, Default)]
pub struct ServerTls(#[cfg(feature = "tls")] pub(crate) Option<Arc<session::Renewed<session::Front>>>);

/// TLS settings of a client. The default is plain connections.
#[derive(Clone, Default)]
pub struct ClientTls(#[cfg(feature = "tls")] pub(crate) Option<Arc<session::Renewed<tokio_rustls::TlsConnector>>>);

impl ServerTls {
    /// Returns the settings of a server that shows `pair` and identifies clients whose certificates `clients` signed,
    /// an authority's certificate in PEM. Other clients are served too, without an identity. The server speaks
    /// HTTP/1.1.
    ///
    /// # Errors
    /// `Malformed` if the certificate or key is invalid.
    pub fn new(pair: &Pair, clients: &str) -> Result<Self, TlsError> {
        backend::server(pair, clients, false)
    }

    /// Returns the same settings for a server that also speaks HTTP/2: each client chooses.
    ///
    /// # Errors
    /// `Malformed` if the certificate or key is invalid.
    pub fn with_http2(pair: &Pair, clients: &str) -> Result<Self, TlsError> {
        backend::server(pair, clients, true)
    }

    /// Returns the settings of a server for the public, which has several names. It shows the certificate of the name
    /// that the client asks for (SNI): that of the whole name, or else that of `*.` and the name without its first
    /// label, or else `otherwise`. It asks clients for no certificate, and speaks HTTP/2 and HTTP/1.1.
    ///
    /// # Errors
    /// `Unsupported` if this build has no TLS.
    pub fn by_name(
        certificates: BTreeMap<String, ServerCertificate>,
        otherwise: ServerCertificate,
    ) -> Result<Self, TlsError> {
        backend::server_by_name(certificates, otherwise)
    }

    /// Replaces these settings and those of all clones with newer ones, for new connections.
    pub fn renew(&self, by: &Self) {
        #[cfg(feature = "tls")]
        if let (Some(now), Some(by)) = (&self.0, &by.0) {
            now.renew(by);
        }
        #[cfg(not(feature = "tls"))]
        let _ = by;
    }

    /// Returns whether connections are plain.
    pub fn is_plain(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.0.is_none();
        #[cfg(not(feature = "tls"))]
        true
    }
}

impl ClientTls {
    /// Returns the settings of a client that trusts servers whose certificates `authority` signed, an authority's
    /// certificate in PEM. The client shows `pair`, if it has one.
    ///
    /// # Errors
    /// `Malformed` if the certificate or key is invalid.
    pub fn new(authority: &str, pair: Option<&Pair>) -> Result<Self, TlsError> {
        backend::client(authority, pair)
    }

    /// Returns the settings of a client of servers that do not belong to the cluster, also with TLS 1.2. `authorities` is a
    /// list of certificates in PEM, of which those that cannot be used are skipped, as other programs do.
    ///
    /// # Errors
    /// `Malformed` if there is no authority in the text, `Unsupported` if this build has no TLS.
    pub fn for_others(authorities: &str) -> Result<Self, TlsError> {
        backend::outside(Some(authorities), None)
    }

    /// Does the same as [`Self::for_others`] for a client that shows `pair`. Without `authorities`, it trusts any server.
    ///
    /// # Errors
    /// Those of [`Self::for_others`], and `Malformed` if the certificate or key is invalid.
    pub fn for_others_as(pair: &Pair, authorities: Option<&str>) -> Result<Self, TlsError> {
        backend::outside(authorities, Some(pair))
    }

    /// Returns the settings of a client that only knows the [`public_key_hash`] of its authority and has no
    /// certificate, for the first contact with a cluster. Servers must show the authority's certificate after their
    /// own.
    ///
    /// # Errors
    /// `Unsupported` if this build has no TLS.
    pub fn pinned(hash: &str) -> Result<Self, TlsError> {
        backend::pinned(hash)
    }

    /// Returns the settings of a client that trusts any server, also with TLS 1.2. They are for probes, which send no
    /// secrets and only learn that the server is up.
    ///
    /// # Errors
    /// `Unsupported` if this build has no TLS.
    pub fn without_verification() -> Result<Self, TlsError> {
        backend::outside(None, None)
    }

    /// Secures a connection that is carried by another one, to the server at `address`. Returns it unchanged if connections
    /// are plain.
    ///
    /// # Errors
    /// `InvalidData` if the server cannot prove its identity or refuses this client; `TimedOut` if the handshake takes
    /// longer than 10 s.
    pub async fn secure<T>(&self, address: &str, stream: T) -> io::Result<Box<dyn Duplex>>
    where
        T: AsyncRead + AsyncWrite + Send + Unpin + 'static,
    {
        #[cfg(feature = "tls")]
        return session::secure(self, address, stream).await;
        #[cfg(not(feature = "tls"))]
        {
            let _ = address;
            Ok(Box::new(stream))
        }
    }

    /// Replaces these settings and those of all clones with newer ones, for new connections.
    pub fn renew(&self, by: &Self) {
        #[cfg(feature = "tls")]
        if let (Some(now), Some(by)) = (&self.0, &by.0) {
            now.renew(by);
        }
        #[cfg(not(feature = "tls"))]
        let _ = by;
    }

    /// Returns whether connections are plain.
    pub fn is_plain(&self) -> bool {
        #[cfg(feature = "tls")]
        return self.0.is_none();
        #[cfg(not(feature = "tls"))]
        true
    }
}

/// A connection that carries bytes both ways, in order.
pub trait Duplex: AsyncRead + AsyncWrite + Send + Unpin {}

impl<T: AsyncRead + AsyncWrite + Send + Unpin> Duplex for T {}

impl fmt::Debug for ServerTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_plain() { "ServerTls(plain)" } else { "ServerTls" })
    }
}

impl fmt::Debug for ClientTls {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if self.is_plain() { "ClientTls(plain)" } else { "ClientTls" })
    }
}

impl From<TlsError> for io::Error {
    fn from(error: TlsError) -> Self {
        let kind = match error {
            TlsError::Unsupported => io::ErrorKind::Unsupported,
            TlsError::Malformed(_) => io::ErrorKind::InvalidInput,
            TlsError::Failed(_) => io::ErrorKind::Other,
        };
        io::Error::new(kind, error)
    }
}
