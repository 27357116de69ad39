//! The key that signs tokens in a simulation without TLS. Its signatures depend only on the message, so anybody could
//! forge them.

use rt::backend::Signer;
use rt::random::Random;
use rt::tls::{PublicKey, TlsError};

pub(crate) struct HashSigner;

impl Signer for HashSigner {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, TlsError> {
        Ok(derive::<64>(message).to_vec())
    }

    fn verifies(&self, message: &[u8], signature: &[u8]) -> bool {
        signature == derive::<64>(message)
    }

    fn public(&self) -> Option<PublicKey> {
        Some(PublicKey { x: derive(b"x"), y: derive(b"y"), id: derive(b"id") })
    }
}

/// Derives bytes from `message`: a random stream seeded with its FNV-1a hash.
fn derive<const N: usize>(message: &[u8]) -> [u8; N] {
    let hash = rt::hash::fnv64([&[0], message].concat());
    let mut bytes = [0; N];
    Random::from_seed(hash).fill(&mut bytes);
    bytes
}
