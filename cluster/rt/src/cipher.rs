//! Authenticated encryption with AES-256-GCM, key derivation with HKDF, and SHA-256.
//!
//! Nonces come from [`random::secret`], so this works in a simulator too. They depend on no counter or clock, which a
//! restart or a restored disk could set back. Random nonces limit a key to 2^32 messages; derive further keys with new
//! salts.

use crate::random;
use ring::aead::{AES_256_GCM, Aad, LessSafeKey, MAX_TAG_LEN, NONCE_LEN, Nonce};
use ring::digest::{Context, SHA256};
use ring::hkdf::{HKDF_SHA256, Salt};
use std::fmt;

/// Number of bytes that [`Key::seal`] adds to a message.
pub const OVERHEAD_BYTES: usize = NONCE_LEN + MAX_TAG_LEN;

/// An encryption key. `Debug` shows only its algorithm.
#[derive(Clone, Debug)]
pub struct Key(LessSafeKey);

impl Key {
    /// Derives a key with HKDF-SHA-256 (RFC 5869). `secret` must be random: this is too fast to protect a password.
    pub fn derive(secret: &[u8], salt: &[u8], purpose: &str) -> Self {
        let (extracted, info) = (Salt::new(HKDF_SHA256, salt).extract(secret), [purpose.as_bytes()]);
        Self(LessSafeKey::new(extracted.expand(&info, &AES_256_GCM).expect("HKDF yields 32 bytes").into()))
    }

    /// Encrypts a message, and returns a random nonce, the ciphertext and the tag. `context` is authenticated but not
    /// included.
    pub fn seal(&self, context: &[u8], plain: &[u8]) -> Vec<u8> {
        self.seal_with(random::secret("nonce"), context, plain)
    }

    /// Decrypts the result of [`Self::seal`]. Returns `None` if it was changed, or has another key or context.
    pub fn open(&self, context: &[u8], sealed: &[u8]) -> Option<Vec<u8>> {
        let (nonce, rest) = sealed.split_first_chunk()?;
        let mut plain = rest.to_vec();
        let length =
            self.0.open_in_place(Nonce::assume_unique_for_key(*nonce), Aad::from(context), &mut plain).ok()?.len();
        plain.truncate(length);
        Some(plain)
    }

    fn seal_with(&self, nonce: [u8; NONCE_LEN], context: &[u8], plain: &[u8]) -> Vec<u8> {
        let mut sealed = [&nonce[..], plain, &[0; MAX_TAG_LEN]].concat();
        let (message, end) = sealed[NONCE_LEN..].split_at_mut(plain.len());
        let tag = self.0.seal_in_place_separate_tag(Nonce::assume_unique_for_key(nonce), Aad::from(context), message);
        end.copy_from_slice(tag.expect("a message is shorter than 64 GiB").as_ref());
        sealed
    }
}

/// Returns the SHA-256 hash.
pub fn sha256(bytes: &[u8]) -> [u8; 32] {
    let mut hash = Sha256::default();
    hash.update(bytes);
    hash.finish()
}

/// A SHA-256 hash of data that arrives in parts.
#[derive(Clone)]
pub struct Sha256(Context);

impl Sha256 {
    /// Adds the next part.
    pub fn update(&mut self, bytes: &[u8]) {
        self.0.update(bytes);
    }

    /// Returns the hash of all parts.
    pub fn finish(self) -> [u8; 32] {
        self.0.finish().as_ref().try_into().expect("SHA-256 yields 32 bytes")
    }
}

impl Default for Sha256 {
    fn default() -> Self {
        Self(Context::new(&SHA256))
    }
}

impl fmt::Debug for Sha256 {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Sha256").finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use ring::aead::UnboundKey;

    fn bytes(text: &str) -> Vec<u8> {
        hex::decode(text).unwrap()
    }

    fn key(text: &str) -> Key {
        Key(LessSafeKey::new(UnboundKey::new(&AES_256_GCM, &bytes(text)).unwrap()))
    }

    #[test]
    fn encrypts_test_case_16_of_the_gcm_specification() {
        let key = key(&"feffe9928665731c6d6a8f9467308308".repeat(2));
        let context = bytes("feedfacedeadbeeffeedfacedeadbeefabaddad2");
        let plain = bytes(
            "d9313225f88406e5a55909c5aff5269a86a7a9531534f7da2e4c303d8a318a72\
             1c3c0c95956809532fcf0e2449a6b525b16aedf5aa0de657ba637b39",
        );
        let sealed = bytes(
            "cafebabefacedbaddecaf888\
             522dc1f099567d07f47f37a32a84427d643a8cdcbfe5c0c97598a2bd2555d1aa\
             8cb08e48590dbb3da7b08b1056828838c5f61e6393ba7a0abcc9f662\
             76fc6ece0f4e1768cddf8853bb2d551b",
        );
        assert_eq!(key.seal_with(*sealed.first_chunk().unwrap(), &context, &plain), sealed);
        assert_eq!(key.open(&context, &sealed), Some(plain));
    }

    #[test]
    fn derives_test_case_3_of_rfc_5869() {
        let expected = key("8da4e775a563c18f715f802a063c5a31b8a11f5c5ee1879ec3454e5f3c738d2d");
        assert_eq!(Key::derive(&[0x0b; 22], b"", "").open(b"", &expected.seal(b"", b"a")).unwrap(), b"a");
    }

    #[test]
    fn hashes_the_example_of_fips_180() {
        assert_eq!(hex::encode(sha256(b"abc")), "ba7816bf8f01cfea414140de5dae2223b00361a396177a9cb410ff61f20015ad");
    }

    #[test]
    fn opens_only_the_same_bytes_with_the_same_key_and_context() {
        let key = Key::derive(b"secret", b"salt", "test");
        let sealed = key.seal(b"here", b"plain");
        assert_eq!(sealed.len(), 5 + OVERHEAD_BYTES);
        assert_ne!(sealed, key.seal(b"here", b"plain"));
        assert_eq!(key.open(b"there", &sealed), None);
        for other in [Key::derive(b"secret", b"", "test"), Key::derive(b"secret", b"salt", "")] {
            assert_eq!(other.open(b"here", &sealed), None);
        }
        for at in 0..sealed.len() {
            let mut changed = sealed.clone();
            changed[at] ^= 1;
            assert_eq!((key.open(b"here", &changed), key.open(b"here", &sealed[..at])), (None, None));
        }
    }
}
