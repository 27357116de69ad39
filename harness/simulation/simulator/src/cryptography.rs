//! Real cryptography with seeded randomness, for simulations with [`Config::tls`](crate::Config::tls).
//!
//! Keys and handshakes use the running process's random streams, and a signature depends only on its key and message.
//! Every key can be derived from the seed.
//!
//! ring accepts only its own generators, so this module passes the bytes through ring's test generators. The `p256`
//! crate needs no such workaround, but a trial makes thousands of signatures, and the `dev` profile does not optimise
//! it.
#![expect(deprecated, reason = "ring has no other way to supply randomness")]

use ring::agreement::{EphemeralPrivateKey, PublicKey, UnparsedPublicKey, X25519, agree_ephemeral};
use ring::signature::{ECDSA_P256_SHA256_ASN1_SIGNING as P256, EcdsaKeyPair, KeyPair};
use ring::test::rand::{FixedByteRandom, FixedSliceRandom};
use rt::backend::{Cryptography, system_provider};
use rt::random::secret;
use rt::tls::TlsError;
use rustls::crypto::{
    ActiveKeyExchange, CryptoProvider, GetRandomFailed, KeyProvider, SecureRandom, SharedSecret, SupportedKxGroup,
};
use rustls::pki_types::{PrivateKeyDer, SubjectPublicKeyInfoDer, alg_id};
use rustls::sign::{Signer, SigningKey, public_key_to_spki};
use rustls::{Error, NamedGroup, PeerMisbehaved, SignatureAlgorithm, SignatureScheme};
use std::sync::{Arc, LazyLock};

const SCHEME: SignatureScheme = SignatureScheme::ECDSA_NISTP256_SHA256;
/// ring hashes the key and the message into each nonce, so nonces differ without randomness.
const NO_RANDOMNESS: FixedByteRandom = FixedByteRandom { byte: 0 };

#[derive(Debug)]
pub(crate) struct Seeded;

impl Cryptography for Seeded {
    fn provider(&self) -> Arc<CryptoProvider> {
        static PROVIDER: LazyLock<Arc<CryptoProvider>> = LazyLock::new(|| {
            let system = CryptoProvider::clone(&system_provider());
            Arc::new(CryptoProvider {
                kx_groups: vec![&Seeded],
                secure_random: &Seeded,
                key_provider: &Seeded,
                ..system
            })
        });
        PROVIDER.clone()
    }

    fn generate_key(&self) -> Result<Vec<u8>, TlsError> {
        let key = EcdsaKeyPair::generate_pkcs8(&P256, &FixedSliceRandom { bytes: &secret::<32>("private key") });
        Ok(key.map_err(|error| TlsError::Failed(error.to_string()))?.as_ref().to_vec())
    }
}

impl SecureRandom for Seeded {
    fn fill(&self, bytes: &mut [u8]) -> Result<(), GetRandomFailed> {
        rt::random::stream("handshake").fill(bytes);
        Ok(())
    }
}

impl SupportedKxGroup for Seeded {
    fn start(&self) -> Result<Box<dyn ActiveKeyExchange>, Error> {
        let random = FixedSliceRandom { bytes: &secret::<32>("key exchange") };
        let private = EphemeralPrivateKey::generate(&X25519, &random).map_err(|_| GetRandomFailed)?;
        let public = private.compute_public_key().map_err(|_| GetRandomFailed)?;
        Ok(Box::new(KeyExchange { private, public }))
    }

    fn name(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

struct KeyExchange {
    private: EphemeralPrivateKey,
    public: PublicKey,
}

impl ActiveKeyExchange for KeyExchange {
    fn complete(self: Box<Self>, peer: &[u8]) -> Result<SharedSecret, Error> {
        let shared = agree_ephemeral(self.private, &UnparsedPublicKey::new(&X25519, peer), |it| SharedSecret::from(it));
        shared.map_err(|_| PeerMisbehaved::InvalidKeyShare.into())
    }

    fn pub_key(&self) -> &[u8] {
        self.public.as_ref()
    }

    fn group(&self) -> NamedGroup {
        NamedGroup::X25519
    }
}

impl KeyProvider for Seeded {
    fn load_private_key(&self, key: PrivateKeyDer<'static>) -> Result<Arc<dyn SigningKey>, Error> {
        let pair = EcdsaKeyPair::from_pkcs8(&P256, key.secret_der(), &NO_RANDOMNESS);
        let pair = pair.map_err(|_| Error::General("a simulated host signs only with P-256 keys in PKCS#8".into()))?;
        Ok(Arc::new(Key(Arc::new(pair))))
    }
}

#[derive(Clone, Debug)]
struct Key(Arc<EcdsaKeyPair>);

impl SigningKey for Key {
    fn choose_scheme(&self, offered: &[SignatureScheme]) -> Option<Box<dyn Signer>> {
        offered.contains(&SCHEME).then(|| Box::new(self.clone()) as _)
    }

    fn public_key(&self) -> Option<SubjectPublicKeyInfoDer<'_>> {
        Some(public_key_to_spki(&alg_id::ECDSA_P256, self.0.public_key()))
    }

    fn algorithm(&self) -> SignatureAlgorithm {
        SignatureAlgorithm::ECDSA
    }
}

impl Signer for Key {
    fn sign(&self, message: &[u8]) -> Result<Vec<u8>, Error> {
        Ok(self.0.sign(&NO_RANDOMNESS, message).map_err(|_| GetRandomFailed)?.as_ref().to_vec())
    }

    fn scheme(&self) -> SignatureScheme {
        SCHEME
    }
}
