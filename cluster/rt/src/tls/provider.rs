//! The cryptography of TLS: ring, and the forms of ECDSA that Go has and ring lacks.

use crate::backend::Cryptography;
use crate::time::Timestamp;
use der::Decode;
use der::asn1::AnyRef;
use p521::ecdsa::signature::Signer as _;
use p521::ecdsa::signature::hazmat::PrehashVerifier;
use ring::digest::{self, SHA256, SHA384, SHA512};
use rustls::crypto::ring::sign::any_supported_type;
use rustls::crypto::{CryptoProvider, KeyProvider};
use rustls::pki_types::alg_id::{ECDSA_P256, ECDSA_P384, ECDSA_P521, ECDSA_SHA256, ECDSA_SHA384, ECDSA_SHA512};
use rustls::pki_types::{
    AlgorithmIdentifier, InvalidSignature, PrivateKeyDer, SignatureVerificationAlgorithm, SubjectPublicKeyInfoDer,
    UnixTime,
};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::time_provider::TimeProvider;
use rustls::{Error, SignatureAlgorithm, SignatureScheme};
use std::sync::{Arc, LazyLock};
use std::time::Duration;

const P521_SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP521_SHA512;

/// TLS 1.3 uses the first of these. In TLS 1.2 a scheme does not fix the curve.
static WITH_SHA512: &[&dyn SignatureVerificationAlgorithm] = &[
    &Ecdsa(Curve::P521, &SHA512, ECDSA_SHA512),
    &Ecdsa(Curve::P384, &SHA512, ECDSA_SHA512),
    &Ecdsa(Curve::P256, &SHA512, ECDSA_SHA512),
];
static WITH_SHORTER_HASHES: &[&dyn SignatureVerificationAlgorithm] =
    &[&Ecdsa(Curve::P521, &SHA256, ECDSA_SHA256), &Ecdsa(Curve::P521, &SHA384, ECDSA_SHA384)];

/// Returns the provider of this host. It is passed at each use, because a process has no default provider unless it
/// sets one. A host without TLS still verifies signatures.
pub(super) fn provider() -> Arc<CryptoProvider> {
    super::cryptography().map_or_else(|_| system_provider(), Cryptography::provider)
}

/// The wall clock of this host, against which certificates are verified.
#[derive(Debug)]
pub(super) struct HostClock;

impl HostClock {
    pub(super) fn now() -> UnixTime {
        UnixTime::since_unix_epoch(Duration::from_nanos(Timestamp::now().unix_ns.try_into().unwrap_or(0)))
    }
}

impl TimeProvider for HostClock {
    fn current_time(&self) -> Option<UnixTime> {
        Some(Self::now())
    }
}

/// Returns the provider that draws randomness from the operating system.
pub fn system_provider() -> Arc<CryptoProvider> {
    static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
        #[expect(deprecated, reason = "ring has no post-quantum key exchange, as the threat model states")]
        let mut provider = CryptoProvider { key_provider: &Keys, ..rustls::crypto::ring::default_provider() };
        let algorithms = &mut provider.signature_verification_algorithms;
        algorithms.all = [algorithms.all, WITH_SHA512, WITH_SHORTER_HASHES].concat().leak();
        algorithms.mapping = [algorithms.mapping, &[(P521_SCHEME, WITH_SHA512)]].concat().leak();
        Arc::new(provider)
    });
    PROVIDER.clone()
}

/// A curve, a hash, and the identifier of signatures with that hash.
#[derive(Debug)]
struct Ecdsa(Curve, &'static digest::Algorithm, AlgorithmIdentifier);

#[derive(Debug)]
enum Curve {
    P256,
    P384,
    P521,
}

impl SignatureVerificationAlgorithm for Ecdsa {
    fn verify_signature(&self, key: &[u8], message: &[u8], signature: &[u8]) -> Result<(), InvalidSignature> {
        let hash = digest::digest(self.1, message);
        // Leading zeros keep the value of a hash that is much shorter than the curve.
        let mut padded = [0; digest::MAX_OUTPUT_LEN];
        padded[digest::MAX_OUTPUT_LEN - hash.as_ref().len()..].copy_from_slice(hash.as_ref());
        macro_rules! verify {
            ($curve:ident) => {
                $curve::ecdsa::VerifyingKey::from_sec1_bytes(key)
                    .and_then(|key| key.verify_prehash(&padded, &$curve::ecdsa::Signature::from_der(signature)?))
            };
        }
        let verified = match self.0 {
            Curve::P256 => verify!(p256),
            Curve::P384 => verify!(p384),
            Curve::P521 => verify!(p521),
        };
        verified.map_err(|_| InvalidSignature)
    }

    fn public_key_alg_id(&self) -> AlgorithmIdentifier {
        match self.0 {
            Curve::P256 => ECDSA_P256,
            Curve::P384 => ECDSA_P384,
            Curve::P521 => ECDSA_P521,
        }
    }

    fn signature_alg_id(&self) -> AlgorithmIdentifier {
        self.2
    }
}

#[derive(Debug)]
struct Keys;

impl KeyProvider for Keys {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        any_supported_type(&key).or_else(|error| Ok(Arc::new(P521Key::parse(&key).ok_or(error)?) as _))
    }
}

#[derive(Clone, Debug)]
struct P521Key(p521::ecdsa::SigningKey);

impl P521Key {
    /// Parses a key in the format of SEC 1, or of PKCS#8, which wraps it.
    fn parse(key: &PrivateKeyDer<'_>) -> Option<Self> {
        let sec1 = match Vec::<AnyRef<'_>>::from_der(key.secret_der()).ok()?[..] {
            [_, algorithm, inner, ..] if algorithm.value() == ECDSA_P521.as_ref() => inner.value(),
            _ => key.secret_der(),
        };
        let scalar = Vec::<AnyRef<'_>>::from_der(sec1).ok()?.get(1)?.value();
        // Shorter ones belong to other curves. Old versions of OpenSSL omit a leading zero.
        if scalar.len() < 65 {
            return None;
        }
        p521::ecdsa::SigningKey::from_slice(scalar).ok().map(Self)
    }
}

impl SigningKey for P521Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&P521_SCHEME).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&ECDSA_P521, self.0.verifying_key().to_sec1_point(false)))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for P521Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        let signature: p521::ecdsa::DerSignature =
            self.0.try_sign(message).map_err(|error| Error::General(error.to_string()))?;
        Ok(signature.as_bytes().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        P521_SCHEME
    }
}
