//! Verifies the certificates of servers for which webpki's rules alone do not fit.

use super::certificates::hash_of;
use super::provider::provider;
use super::x509::{self, Demoted};
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::client::{WebPkiServerVerifier, verify_server_cert_signed_by_trust_anchor, verify_server_name};
use rustls::crypto::{CryptoProvider, verify_tls12_signature, verify_tls13_signature};
use rustls::pki_types::{
    AlgorithmIdentifier, CertificateDer, InvalidSignature, ServerName, SignatureVerificationAlgorithm, UnixTime,
};
use rustls::server::ParsedCertificate;
use rustls::{CertificateError, DigitallySignedStruct, Error, RootCertStore, SignatureScheme};
use std::sync::Arc;

/// A client's verifier of servers.
#[derive(Debug)]
pub(super) struct Verifier {
    pub(super) trust: Trust,
    pub(super) provider: Arc<CryptoProvider>,
}

/// The servers that a client trusts.
#[derive(Debug)]
pub(super) enum Trust {
    /// Those with a listed certificate, or with one that a listed certificate has signed.
    Listed(Listed),
    /// Those whose chain has the authority with this hash of its public key, which must have signed their certificate.
    Pinned(String),
    /// All, even if their certificate has expired or cannot be parsed.
    All,
}

impl ServerCertVerifier for Verifier {
    fn verify_server_cert(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        match &self.trust {
            Trust::Listed(listed) => listed.verify(end_entity, intermediates, server_name, ocsp_response, now),
            Trust::Pinned(hash) => {
                let authority = intermediates.iter().find(|it| hash_of(it).is_ok_and(|found| found == *hash));
                let mut roots = RootCertStore::empty();
                roots.add(authority.ok_or(CertificateError::UnknownIssuer)?.clone().into_owned())?;
                let signed = WebPkiServerVerifier::builder_with_provider(Arc::new(roots), self.provider.clone());
                let signed = signed.build().map_err(|error| Error::General(error.to_string()))?;
                signed.verify_server_cert(end_entity, &[], server_name, ocsp_response, now)
            }
            Trust::All => Ok(ServerCertVerified::assertion()),
        }
    }

    fn verify_tls12_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match self.trust {
            Trust::Listed(_) | Trust::Pinned(_) => verify_tls12_signature(message, certificate, signature, algorithms),
            Trust::All => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn verify_tls13_signature(
        &self,
        message: &[u8],
        certificate: &CertificateDer<'_>,
        signature: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, Error> {
        let algorithms = &self.provider.signature_verification_algorithms;
        match self.trust {
            Trust::Listed(_) | Trust::Pinned(_) => verify_tls13_signature(message, certificate, signature, algorithms),
            Trust::All => Ok(HandshakeSignatureValid::assertion()),
        }
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        self.provider.signature_verification_algorithms.supported_schemes()
    }
}

/// A list of authorities. Like Go, and unlike webpki, it accepts a server whose certificate is marked as an authority,
/// as those of `openssl req -x509` are.
#[derive(Debug)]
pub(super) struct Listed {
    pub(super) certificates: Vec<CertificateDer<'static>>,
    pub(super) roots: Arc<RootCertStore>,
    pub(super) signed: Arc<WebPkiServerVerifier>,
}

impl Listed {
    fn verify(
        &self,
        end_entity: &CertificateDer<'_>,
        intermediates: &[CertificateDer<'_>],
        server_name: &ServerName<'_>,
        ocsp_response: &[u8],
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        if !self.certificates.iter().any(|listed| listed == end_entity) {
            return match x509::demote(end_entity) {
                Some(demoted) => self.verify_demoted(&demoted, intermediates, server_name, now),
                None => self.signed.verify_server_cert(end_entity, intermediates, server_name, ocsp_response, now),
            };
        }
        let validity = x509::certificate(end_entity).ok_or(CertificateError::BadEncoding)?.fields.validity;
        let now_ns = i128::from(now.as_secs()) * 1_000_000_000;
        if now_ns < i128::from(validity.from.unix_ns) {
            return Err(CertificateError::NotValidYet.into());
        }
        if now_ns > i128::from(validity.until.unix_ns) {
            return Err(CertificateError::Expired.into());
        }
        verify_server_name(&ParsedCertificate::try_from(end_entity)?, server_name)?;
        Ok(ServerCertVerified::assertion())
    }

    /// Lets webpki make all of its checks on the copy, but verify the signature over the original.
    fn verify_demoted(
        &self,
        demoted: &Demoted,
        intermediates: &[CertificateDer<'_>],
        name: &ServerName<'_>,
        now: UnixTime,
    ) -> Result<ServerCertVerified, Error> {
        let algorithms = provider().signature_verification_algorithms.all;
        let algorithms: Vec<_> = algorithms.iter().map(|algorithm| OverOriginal(*algorithm, demoted)).collect();
        let algorithms: Vec<&dyn SignatureVerificationAlgorithm> = algorithms.iter().map(|it| it as _).collect();
        let certificate = CertificateDer::from(demoted.certificate.as_slice());
        let certificate = ParsedCertificate::try_from(&certificate)?;
        verify_server_cert_signed_by_trust_anchor(&certificate, &self.roots, intermediates, now, &algorithms)?;
        verify_server_name(&certificate, name)?;
        Ok(ServerCertVerified::assertion())
    }
}

#[derive(Debug)]
struct OverOriginal<'a>(&'a dyn SignatureVerificationAlgorithm, &'a Demoted);

impl SignatureVerificationAlgorithm for OverOriginal<'_> {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let Self(algorithm, Demoted { contents, original, .. }) = self;
        algorithm.verify_signature(key, if message == contents { original } else { message }, signature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        self.0.public_key_alg_id()
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.0.signature_alg_id()
    }
}
