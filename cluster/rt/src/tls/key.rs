//! Private keys that sign certificates and tokens. The backend generates the keys and the signatures.

use super::TlsError;
use super::provider::provider;
use der::Decode;
use pem::{EncodeConfig, LineEnding, Pem};
use rcgen::{PKCS_ECDSA_P256_SHA256, PKCS_ECDSA_P384_SHA384, PKCS_ED25519, PKCS_RSA_SHA256, SignatureAlgorithm};
use rustls::SignatureScheme;
use rustls::pki_types::PrivateKeyDer;
use rustls::pki_types::pem::PemObject;
use rustls::sign::Signer;
use x509_cert::spki::SubjectPublicKeyInfoRef;

/// Supported key types. Generated keys use the first, but an operator may supply a CA with another.
static ALGORITHMS: [(SignatureScheme, &SignatureAlgorithm); 4] = [
    (SignatureScheme::ECDSA_NISTP256_SHA256, &PKCS_ECDSA_P256_SHA256),
    (SignatureScheme::ECDSA_NISTP384_SHA384, &PKCS_ECDSA_P384_SHA384),
    (SignatureScheme::ED25519, &PKCS_ED25519),
    (SignatureScheme::RSA_PKCS1_SHA256, &PKCS_RSA_SHA256),
];

/// A private key.
pub(super) struct Key {
    signer: Box<dyn Signer>,
    algorithm: &'static SignatureAlgorithm,
    /// The content of the bit string in its SubjectPublicKeyInfo.
    public: Vec<u8>,
}

impl Key {
    /// Creates a P-256 key, and also returns it in PEM.
    pub(super) fn generate() -> Result<(Self, String), TlsError> {
        let der = super::cryptography()?.generate_key()?;
        let pem = encode("PRIVATE KEY", der);
        Ok((Self::from_pem(&pem).map_err(TlsError::Failed)?, pem))
    }

    /// Reads the first key in a text. The error is the reason why it cannot be used.
    pub(super) fn from_pem(pem: &str) -> Result<Self, String> {
        let der = PrivateKeyDer::from_pem_slice(pem.as_bytes()).map_err(|error| error.to_string())?;
        let key = provider().key_provider.load_private_key(der).map_err(|error| error.to_string())?;
        let parts = || {
            let mut usable = ALGORITHMS.iter().filter_map(|(scheme, it)| Some((key.choose_scheme(&[*scheme])?, *it)));
            let (signer, algorithm) = usable.next()?;
            let info = key.public_key()?;
            let public = SubjectPublicKeyInfoRef::from_der(&info).ok()?.subject_public_key.as_bytes()?.to_vec();
            Some(Self { signer, algorithm, public })
        };
        parts().ok_or_else(|| "it is not a P-256, P-384, Ed25519 or RSA key".to_owned())
    }

    pub(super) fn is_p256(&self) -> bool {
        self.algorithm == &PKCS_ECDSA_P256_SHA256
    }
}

impl rcgen::PublicKeyData for Key {
    fn der_bytes(&self) -> &[u8] {
        &self.public
    }

    fn algorithm(&self) -> &'static SignatureAlgorithm {
        self.algorithm
    }
}

impl rcgen::SigningKey for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, rcgen::Error> {
        self.signer.sign(message).map_err(|_| rcgen::Error::RemoteKeyError)
    }
}

pub(super) fn encode(label: &str, der: Vec<u8>) -> String {
    pem::encode_config(&Pem::new(label, der), EncodeConfig::new().set_line_ending(LineEnding::LF))
}
