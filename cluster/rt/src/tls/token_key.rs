//! The key with which a cluster signs tokens: ECDSA on P-256 with SHA-256, called ES256 in JSON Web Tokens (RFC 7518,
//! section 3.4).

use super::key::Key;
use super::{TlsError, cryptography};
use crate::backend::{self, Signer};
use rcgen::{PublicKeyData, SigningKey};
use ring::digest::{SHA256, digest};
use ring::signature::{ECDSA_P256_SHA256_FIXED, UnparsedPublicKey};
use std::fmt;
use std::sync::Arc;

/// Key that signs and verifies tokens. On a real machine the default key can do neither.
#[derive(Clone)]
pub struct TokenKey(Option<Arc<dyn Signer>>);

impl Default for TokenKey {
    fn default() -> Self {
        Self(backend::current().default_signer())
    }
}

/// Public part of a [`TokenKey`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct PublicKey {
    /// The x coordinate of its point on the curve.
    pub x: [u8; 32],
    /// The y coordinate.
    pub y: [u8; 32],
    /// SHA-256 of the key in its X.509 form, which Kubernetes uses as the key's id.
    pub id: [u8; 32],
}

impl TokenKey {
    /// Creates a new key and returns it in PEM, as PKCS#8. Secret.
    ///
    /// # Errors
    /// If the cryptography library fails.
    pub fn generate() -> Result<String, TlsError> {
        Key::generate().map(|(_, pem)| pem)
    }

    /// Reads a key from PEM.
    ///
    /// # Errors
    /// `Malformed` if the text has no P-256 key.
    pub fn from_pem(pem: &str) -> Result<Self, TlsError> {
        cryptography()?;
        let malformed = |error: String| TlsError::Malformed(format!("cannot read the key that signs tokens: {error}"));
        let key = Key::from_pem(pem).map_err(malformed)?;
        if !key.is_p256() {
            return Err(malformed("it is not a P-256 key".to_owned()));
        }
        Ok(Self(Some(Arc::new(key))))
    }

    /// Returns the signature of `message`, which has 64 bytes.
    ///
    /// # Errors
    /// If there is no key, or the cryptography library fails.
    pub fn sign(&self, message: &[u8]) -> Result<Vec<u8>, TlsError> {
        self.0
            .as_ref()
            .ok_or_else(|| TlsError::Malformed("there is no key that signs tokens".to_owned()))?
            .sign(message)
    }

    /// Returns whether this key made `signature` for `message`.
    pub fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        self.0.as_ref().is_some_and(|signer| signer.verifies(message, signature))
    }

    /// Returns the public part, or `None` if there is no key.
    pub fn public(&self) -> Option<PublicKey> {
        self.0.as_ref()?.public()
    }
}

/// Omits the key, so that it never appears in logs.
impl fmt::Debug for TokenKey {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("TokenKey")
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, TlsError> {
        let der = SigningKey::sign(self, message).map_err(|error| TlsError::Failed(error.to_string()))?;
        let signature = p256::ecdsa::Signature::from_der(&der).map_err(|error| TlsError::Failed(error.to_string()))?;
        Ok(signature.to_bytes().to_vec())
    }

    fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        UnparsedPublicKey::new(&ECDSA_P256_SHA256_FIXED, self.der_bytes()).verify(message, signature).is_ok()
    }

    fn public(&self) -> Option<PublicKey> {
        // The first byte marks the point as uncompressed.
        let point = self.der_bytes();
        let (x, y) = (point.get(1..33)?.try_into().ok()?, point.get(33..65)?.try_into().ok()?);
        let id = digest(&SHA256, &self.subject_public_key_info()).as_ref().try_into().ok()?;
        Some(PublicKey { x, y, id })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn signature_verifies_only_with_the_same_key_and_message() {
        let pem = TokenKey::generate().unwrap();
        let (key, other) = (TokenKey::from_pem(&pem).unwrap(), TokenKey::from_pem(&TokenKey::generate().unwrap()));
        let signature = key.sign(b"message").unwrap();
        assert_eq!(signature.len(), 64);
        assert!(TokenKey::from_pem(&pem).unwrap().verifies(b"message", &signature));
        assert!(!key.verifies(b"massage", &signature) && !key.verifies(b"message", &signature[1..]));
        assert!(!other.unwrap().verifies(b"message", &signature));
        assert!(key.public().is_some() && key.public() == TokenKey::from_pem(&pem).unwrap().public());
        assert!(!format!("{key:?}").contains(&pem));
    }

    #[test]
    fn key_id_matches_upstream() {
        // `openssl pkey -pubout -outform der | sha256sum` prints the same id.
        let pem = TokenKey::generate().unwrap();
        let pair = rcgen::KeyPair::from_pem(&pem).unwrap();
        let spki = rcgen::PublicKeyData::subject_public_key_info(&pair);
        let hash = ring::digest::digest(&ring::digest::SHA256, &spki);
        assert_eq!(TokenKey::from_pem(&pem).unwrap().public().unwrap().id, hash.as_ref());
        assert!(TokenKey::from_pem("x").is_err() && TokenKey::default().sign(b"").is_err());
        assert!(!TokenKey::default().verifies(b"", b""));
    }
}
