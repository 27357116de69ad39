//! Certificates for etcd and Kubernetes, which do not create their own.

use crate::process::Error;
use client::ClientConfig;
use hosts::Host;
use rt::time::Timestamp;
use rt::tls::{CertificateRequest, ClientTls, Pair, TlsError, Usage, Validity};

/// Certificates are valid for this long before and after their creation: a year, longer than any trial or clock step.
const VALID_NS: i64 = 365 * 24 * 3600 * 1_000_000_000;

/// A certificate authority.
pub(crate) struct Authority {
    name: &'static str,
    pair: Pair,
}

/// The subject of a certificate, which is valid for both clients and servers.
#[derive(Clone, Copy, Default)]
pub(crate) struct Identity<'a> {
    pub(crate) user: &'a str,
    pub(crate) group: Option<&'a str>,
    pub(crate) addresses: &'a [&'a str],
}

/// The paths of a certificate, its key and its authority on a host.
pub(crate) struct Credentials {
    pub(crate) authority: String,
    pub(crate) certificate: String,
    pub(crate) key: String,
}

impl Authority {
    pub(crate) fn new(name: &'static str) -> Result<Self, Error> {
        Ok(Self { name, pair: rt::tls::authority(name, validity()).map_err(failed)? })
    }

    /// Issues a certificate and writes it to a host.
    pub(crate) fn install(&self, host: &Host, identity: Identity<'_>) -> Result<Credentials, Error> {
        self.install_pair(host, identity.user, &self.issue(identity)?)
    }

    pub(crate) fn install_pair(&self, host: &Host, name: &str, pair: &Pair) -> Result<Credentials, Error> {
        let file = |file: &str, text: &str| write(host, &format!("pki/{}/{name}/{file}", self.name), text);
        Ok(Credentials {
            authority: file("ca.crt", &self.pair.certificate)?,
            certificate: file("tls.crt", &pair.certificate)?,
            key: file("tls.key", &pair.key)?,
        })
    }

    /// Returns the configuration with which the testbed connects to this port on these hosts.
    pub(crate) fn client(&self, hosts: &[Host], port: u16, identity: Identity<'_>) -> Result<ClientConfig, Error> {
        let tls = ClientTls::new(&self.pair.certificate, Some(&self.issue(identity)?)).map_err(failed)?;
        let endpoints = hosts.iter().map(|host| format!("{}:{port}", host.address())).collect();
        Ok(ClientConfig { tls, ..ClientConfig::new(endpoints, "seatrial") })
    }

    pub(crate) fn issue(&self, Identity { user, group, addresses }: Identity<'_>) -> Result<Pair, Error> {
        let request = CertificateRequest {
            common_name: user.to_owned(),
            organization: group.map(str::to_owned),
            names: addresses.iter().copied().map(str::to_owned).collect(),
            usage: Usage::Peer,
        };
        rt::tls::issue(&self.pair, &request, validity()).map_err(failed)
    }
}

/// Writes a file below a host's directory, and returns its path.
pub(crate) fn write(host: &Host, file: &str, text: &str) -> Result<String, Error> {
    let path = host.dir().join(file);
    host.write(&path, text.as_bytes())?;
    Ok(path.display().to_string())
}

fn validity() -> Validity {
    let now_ns = Timestamp::now().unix_ns;
    Validity { from: Timestamp { unix_ns: now_ns - VALID_NS }, until: Timestamp { unix_ns: now_ns + VALID_NS } }
}

fn failed(error: TlsError) -> Error {
    Error::machine("cannot create a certificate")(std::io::Error::other(error))
}
