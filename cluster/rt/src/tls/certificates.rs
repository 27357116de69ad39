//! Certificates, created with rcgen, and rustls configurations that use them.

use super::by_name::ByName;
use super::key::{Key, encode};
use super::optional_client_cert::OptionalClientCert;
use super::provider::{HostClock, provider};
use super::session::ServerSettings;
use super::verifier::{Listed, Trust, Verifier};
use super::{
    Certificate, CertificateRequest, ClientTls, Pair, ServerCertificate, ServerTls, TlsError, Usage, Validity, x509,
};
use crate::Live;
use crate::time::Timestamp;
use rcgen::{
    BasicConstraints, CertificateParams, DistinguishedName, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer,
    KeyUsagePurpose,
};
use rustls::client::{WantsClientCert, WebPkiServerVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::server::{ParsedCertificate, WebPkiClientVerifier};
use rustls::sign::CertifiedKey;
use rustls::version::{TLS12, TLS13};
use rustls::{ClientConfig, ConfigBuilder, RootCertStore, ServerConfig};
use std::collections::BTreeMap;
use std::ops::Add;
use std::sync::Arc;
use std::time::Duration;

/// ALPN protocol that all clients and servers offer. Without ALPN, a client would be free to use HTTP/2.
pub(super) const PROTOCOL: &[u8] = b"http/1.1";
/// Protocol that some servers offer in addition.
pub(super) const HTTP2: &[u8] = b"h2";

pub(super) fn authority(common_name: &str, validity: Validity) -> Result<Pair, TlsError> {
    let (key, pem) = Key::generate()?;
    let mut params = params(common_name, None, &[], validity)?;
    // It may sign server and client certificates, but no intermediate CA.
    params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
    params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign, KeyUsagePurpose::DigitalSignature];
    let certificate = params.self_signed(&key).map_err(failed)?;
    Ok(Pair { certificate: certificate.pem(), key: pem })
}

pub(super) fn issue(authority: &Pair, wanted: &CertificateRequest, validity: Validity) -> Result<Pair, TlsError> {
    let signer = Key::from_pem(&authority.key).map_err(|error| malformed("the authority's key", &error))?;
    let subject = read(&authority.certificate)?.subject;
    let mut issuer = CertificateParams::default();
    issuer.distinguished_name = name(&subject.common_name, None);
    issuer.key_usages = vec![KeyUsagePurpose::KeyCertSign];
    let issuer = Issuer::new(issuer, signer);
    let (key, pem) = Key::generate()?;
    let mut params = params(&wanted.common_name, wanted.organization.as_deref(), &wanted.names, validity)?;
    params.use_authority_key_identifier_extension = true;
    params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
    params.extended_key_usages = match wanted.usage {
        Usage::Server => vec![ExtendedKeyUsagePurpose::ServerAuth],
        Usage::Client => vec![ExtendedKeyUsagePurpose::ClientAuth],
        Usage::Peer => vec![ExtendedKeyUsagePurpose::ServerAuth, ExtendedKeyUsagePurpose::ClientAuth],
    };
    let certificate = params.signed_by(&key, &issuer).map_err(failed)?;
    Ok(Pair { certificate: certificate.pem(), key: pem })
}

pub(super) fn request(wanted: &CertificateRequest) -> Result<Pair, TlsError> {
    let (key, pem) = Key::generate()?;
    let mut params = CertificateParams::new(&*wanted.names).map_err(|error| malformed("a request's names", &error))?;
    params.distinguished_name = name(&wanted.common_name, wanted.organization.as_deref());
    let request = params.serialize_request(&key).map_err(failed)?;
    Ok(Pair { certificate: encode("CERTIFICATE REQUEST", request.der().to_vec()), key: pem })
}

pub(super) fn verify_past_client(pair: &Pair, authorities: &str) -> Result<Certificate, TlsError> {
    let refused = |error: rustls::Error| malformed("a client's certificate", &error);
    let (chain, key) = chain_and_key(pair)?;
    CertifiedKey::from_der(chain, key, &provider()).and_then(|both| both.keys_match()).map_err(refused)?;
    let fields = read(&pair.certificate)?;
    let issued = UnixTime::since_unix_epoch(to_rcgen_time(Duration::ZERO, fields.validity.from));
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(authorities)?), provider()).build();
    verifier.map_err(failed)?.verify_client_cert(&first(&pair.certificate)?, &[], issued).map_err(refused)?;
    Ok(fields)
}

fn params(
    common_name: &str,
    organization: Option<&str>,
    names: &[String],
    validity: Validity,
) -> Result<CertificateParams, TlsError> {
    let mut params = CertificateParams::new(names).map_err(|error| malformed("a certificate's names", &error))?;
    params.distinguished_name = name(common_name, organization);
    params.not_before = to_rcgen_time(rcgen::date_time_ymd(1970, 1, 1), validity.from);
    params.not_after = to_rcgen_time(rcgen::date_time_ymd(1970, 1, 1), validity.until);
    Ok(params)
}

fn name(common_name: &str, organization: Option<&str>) -> DistinguishedName {
    let mut name = DistinguishedName::new();
    if let Some(organization) = organization {
        name.push(DnType::OrganizationName, organization);
    }
    name.push(DnType::CommonName, common_name);
    name
}

/// Converts `at` to the time type that rcgen uses. `epoch` is 1970 in that type, which avoids naming the type here.
fn to_rcgen_time<T: Add<Duration, Output = T>>(epoch: T, at: Timestamp) -> T {
    epoch + Duration::from_secs(u64::try_from(at.unix_ns / 1_000_000_000).unwrap_or(0))
}

pub(super) fn read(pem: &str) -> Result<Certificate, TlsError> {
    let first = first(pem)?;
    x509::certificate(&first).map(|parsed| parsed.fields).ok_or_else(|| unparsable("a certificate"))
}

pub(super) fn names_issuer(pem: &str, authority: &str) -> bool {
    let (Ok(certificate), Ok(authority)) = (first(pem), first(authority)) else { return false };
    let parsed = x509::certificate(&certificate).zip(x509::certificate(&authority));
    parsed.is_some_and(|(certificate, authority)| certificate.issuer == authority.subject)
}

pub(super) fn public_key_hash(pem: &str) -> Result<String, TlsError> {
    hash_of(&first(pem)?)
}

/// Returns the SHA-256 hash of a certificate's public key in hexadecimal.
pub(super) fn hash_of(certificate: &CertificateDer<'_>) -> Result<String, TlsError> {
    let parsed = x509::certificate(certificate).ok_or_else(|| unparsable("a certificate"))?;
    Ok(hex::encode(ring::digest::digest(&ring::digest::SHA256, &parsed.public_key)))
}

pub(super) fn server(pair: &Pair, clients: &str, http2: bool) -> Result<ServerTls, TlsError> {
    let provider = provider();
    let verifier = WebPkiClientVerifier::builder_with_provider(Arc::new(roots(clients)?), provider.clone())
        .allow_unauthenticated()
        .build()
        .map_err(|error| malformed("the authority of clients", &error))?;
    let (chain, key) = chain_and_key(pair)?;
    let mut config = ServerConfig::builder_with_details(provider, Arc::new(HostClock))
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(failed)?
        .with_client_cert_verifier(Arc::new(OptionalClientCert(verifier.clone())))
        .with_single_cert(chain, key)
        .map_err(|error| malformed("a server's certificate", &error))?;
    config.alpn_protocols = if http2 { vec![HTTP2.to_vec(), PROTOCOL.to_vec()] } else { vec![PROTOCOL.to_vec()] };
    Ok(ServerTls(Some(Live::new(ServerSettings { acceptor: Arc::new(config).into(), clients: verifier }))))
}

pub(super) fn server_certificate(pair: &Pair) -> Result<ServerCertificate, TlsError> {
    let (chain, key) = chain_and_key(pair)?;
    let key = provider().key_provider.load_private_key(key).map_err(|error| malformed("a private key", &error))?;
    // rustls' own comparison rejects version 1 certificates and unknown critical extensions.
    let certified = chain.first().and_then(|first| x509::public_key(first));
    let certified = certified.ok_or_else(|| unparsable("a server's certificate"))?;
    if key.public_key().is_some_and(|public| *public != *certified) {
        return Err(malformed("a server's certificate", &"it does not match the private key"));
    }
    Ok(ServerCertificate(Arc::new(CertifiedKey::new(chain, key))))
}

pub(super) fn names(certificate: &ServerCertificate, host: &str) -> bool {
    // Substitute a label that only a wildcard in the certificate can match.
    let host = host.strip_prefix("*.").map_or_else(|| host.to_owned(), |rest| format!("any-label-at-all.{rest}"));
    let Ok(host) = ServerName::try_from(host) else { return false };
    let parsed = certificate.0.end_entity_cert().and_then(ParsedCertificate::try_from);
    parsed.is_ok_and(|parsed| rustls::client::verify_server_name(&parsed, &host).is_ok())
}

pub(super) fn server_by_name(
    certificates: BTreeMap<String, ServerCertificate>,
    otherwise: ServerCertificate,
) -> Result<ServerTls, TlsError> {
    let clients = WebPkiClientVerifier::no_client_auth();
    let mut config = ServerConfig::builder_with_details(provider(), Arc::new(HostClock))
        .with_protocol_versions(&[&TLS13, &TLS12])
        .map_err(failed)?
        .with_client_cert_verifier(clients.clone())
        .with_cert_resolver(Arc::new(ByName { certificates, otherwise }));
    config.alpn_protocols = vec![HTTP2.to_vec(), PROTOCOL.to_vec()];
    Ok(ServerTls(Some(Live::new(ServerSettings { acceptor: Arc::new(config).into(), clients }))))
}

pub(super) fn client(authority: &str, pair: Option<&Pair>) -> Result<ClientTls, TlsError> {
    let config = ClientConfig::builder_with_details(provider(), Arc::new(HostClock))
        .with_protocol_versions(&[&TLS13])
        .map_err(failed)?
        .with_root_certificates(roots(authority)?);
    with_client_cert(config, pair)
}

pub(super) fn pinned(hash: &str) -> Result<ClientTls, TlsError> {
    trusting(Trust::Pinned(hash.to_owned()), &[&TLS13], None)
}

/// Returns the settings for servers outside the cluster. Without `authorities`, any server is trusted.
pub(super) fn outside(authorities: Option<&str>, pair: Option<&Pair>) -> Result<ClientTls, TlsError> {
    trusting(authorities.map(listed).transpose()?.map_or(Trust::All, Trust::Listed), &[&TLS13, &TLS12], pair)
}

fn trusting(
    trust: Trust,
    versions: &[&'static rustls::SupportedProtocolVersion],
    pair: Option<&Pair>,
) -> Result<ClientTls, TlsError> {
    let verifier = Arc::new(Verifier { trust, provider: provider() });
    let config = ClientConfig::builder_with_details(provider(), Arc::new(HostClock)).with_protocol_versions(versions);
    with_client_cert(config.map_err(failed)?.dangerous().with_custom_certificate_verifier(verifier), pair)
}

fn listed(authorities: &str) -> Result<Listed, TlsError> {
    let (certificates, mut roots) = (chain(authorities)?, RootCertStore::empty());
    roots.add_parsable_certificates(certificates.iter().cloned());
    let roots = Arc::new(roots);
    let signed = WebPkiServerVerifier::builder_with_provider(roots.clone(), provider()).build();
    Ok(Listed { certificates, roots, signed: signed.map_err(|_| unparsable("the list of authorities"))? })
}

/// Completes the settings of a client with its certificate, if it has one.
fn with_client_cert(
    config: ConfigBuilder<ClientConfig, WantsClientCert>,
    pair: Option<&Pair>,
) -> Result<ClientTls, TlsError> {
    let mut config = match pair {
        Some(pair) => {
            let (chain, key) = chain_and_key(pair)?;
            config.with_client_auth_cert(chain, key).map_err(|error| malformed("a client's certificate", &error))?
        }
        None => config.with_no_client_auth(),
    };
    config.alpn_protocols = vec![PROTOCOL.to_vec()];
    Ok(ClientTls(Some(Live::new(Arc::new(config).into()))))
}

fn first(pem: &str) -> Result<CertificateDer<'static>, TlsError> {
    CertificateDer::from_pem_slice(pem.as_bytes()).map_err(|error| malformed("a certificate", &error))
}

fn roots(pem: &str) -> Result<RootCertStore, TlsError> {
    let mut roots = RootCertStore::empty();
    for certificate in chain(pem)? {
        roots.add(certificate).map_err(|error| malformed("an authority's certificate", &error))?;
    }
    Ok(roots)
}

fn chain(pem: &str) -> Result<Vec<CertificateDer<'static>>, TlsError> {
    let chain: Result<Vec<_>, _> = CertificateDer::pem_slice_iter(pem.as_bytes()).collect();
    match chain {
        Ok(chain) if chain.is_empty() => Err(unparsable("a PEM file without a certificate")),
        Ok(chain) => Ok(chain),
        Err(error) => Err(malformed("a certificate", &error)),
    }
}

fn chain_and_key(pair: &Pair) -> Result<(Vec<CertificateDer<'static>>, PrivateKeyDer<'static>), TlsError> {
    let key = PrivateKeyDer::from_pem_slice(pair.key.as_bytes()).map_err(|error| malformed("a private key", &error))?;
    Ok((chain(&pair.certificate)?, key))
}

fn malformed(what: &str, error: &dyn std::fmt::Display) -> TlsError {
    TlsError::Malformed(format!("{what} cannot be used: {error}"))
}

fn unparsable(what: &str) -> TlsError {
    TlsError::Malformed(format!("{what} is invalid"))
}

fn failed(error: impl std::fmt::Display) -> TlsError {
    TlsError::Failed(error.to_string())
}
