//! Public keys of external issuers of JSON Web Tokens (RFC 7518).

use p521::ecdsa::signature::Verifier;
use ring::signature::{
    self, ECDSA_P256_SHA256_FIXED, ECDSA_P384_SHA384_FIXED, EcdsaVerificationAlgorithm, RsaParameters,
    RsaPublicKeyComponents, UnparsedPublicKey,
};

/// The public key of an issuer of tokens, with its numbers in big-endian bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ForeignKey {
    /// RSA with this modulus and exponent.
    Rsa { n: Vec<u8>, e: Vec<u8> },
    /// A point on the curve P-256.
    P256 { x: Vec<u8>, y: Vec<u8> },
    /// A point on the curve P-384.
    P384 { x: Vec<u8>, y: Vec<u8> },
    /// A point on the curve P-521.
    P521 { x: Vec<u8>, y: Vec<u8> },
}

impl ForeignKey {
    /// Algorithms for which signatures can be verified, by their names in tokens.
    pub const ALGORITHMS: [&'static str; 9] =
        ["RS256", "RS384", "RS512", "PS256", "PS384", "PS512", "ES256", "ES384", "ES512"];

    /// Returns whether this key made `signature` for `message` with this algorithm.
    pub fn verifies(&self, algorithm: &str, message: &[u8], signature: &[u8]) -> bool {
        match (self, algorithm) {
            (ForeignKey::Rsa { n, e }, _) => rsa(algorithm).is_some_and(|parameters| {
                // Java writes a leading zero as the sign, which ring rejects.
                let [n, e] = [n, e].map(|number| &number[number.iter().take_while(|byte| **byte == 0).count()..]);
                RsaPublicKeyComponents { n, e }.verify(parameters, message, signature).is_ok()
            }),
            (ForeignKey::P256 { x, y }, "ES256") => on_curve(&ECDSA_P256_SHA256_FIXED, [x, y], message, signature),
            (ForeignKey::P384 { x, y }, "ES384") => on_curve(&ECDSA_P384_SHA384_FIXED, [x, y], message, signature),
            (ForeignKey::P521 { x, y }, "ES512") => {
                p521::ecdsa::VerifyingKey::from_sec1_bytes(&[&[4][..], x, y].concat())
                    .and_then(|key| key.verify(message, &p521::ecdsa::Signature::from_slice(signature)?))
                    .is_ok()
            }
            (ForeignKey::P256 { .. } | ForeignKey::P384 { .. } | ForeignKey::P521 { .. }, _) => false,
        }
    }
}

fn rsa(algorithm: &str) -> Option<&'static RsaParameters> {
    Some(match algorithm {
        "RS256" => &signature::RSA_PKCS1_2048_8192_SHA256,
        "RS384" => &signature::RSA_PKCS1_2048_8192_SHA384,
        "RS512" => &signature::RSA_PKCS1_2048_8192_SHA512,
        "PS256" => &signature::RSA_PSS_2048_8192_SHA256,
        "PS384" => &signature::RSA_PSS_2048_8192_SHA384,
        "PS512" => &signature::RSA_PSS_2048_8192_SHA512,
        _ => return None,
    })
}

fn on_curve(
    algorithm: &'static EcdsaVerificationAlgorithm,
    [x, y]: [&[u8]; 2],
    message: &[u8],
    signature: &[u8],
) -> bool {
    // The first byte marks a point that is not compressed.
    let point = [&[4], x, y].concat();
    UnparsedPublicKey::new(algorithm, point).verify(message, signature).is_ok()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::tls::TokenKey;

    #[test]
    fn signature_is_valid_only_for_its_key_message_and_algorithm() {
        let key = TokenKey::from_pem(&TokenKey::generate().unwrap()).unwrap();
        let public = key.public().unwrap();
        let known = ForeignKey::P256 { x: public.x.to_vec(), y: public.y.to_vec() };
        let signature = key.sign(b"message").unwrap();
        assert!(known.verifies("ES256", b"message", &signature));
        assert!(!known.verifies("ES384", b"message", &signature) && !known.verifies("none", b"message", &signature));
        assert!(!known.verifies("ES256", b"massage", &signature) && !known.verifies("ES256", b"message", b""));
        let swapped = ForeignKey::P256 { x: public.y.to_vec(), y: public.x.to_vec() };
        assert!(!swapped.verifies("ES256", b"message", &signature));
        let short = ForeignKey::Rsa { n: vec![0xff; 64], e: vec![1, 0, 1] };
        assert!(!short.verifies("RS256", b"message", &[1; 64]));
    }

    #[test]
    fn verifies_an_rsa_signature_by_openssl() {
        // `openssl rsa -noout -modulus`, and `openssl dgst -sha256 -sign` of the message.
        let n = "c7db698ad4cad393d1e3b56e9d94375b958ec48b1ab61feb9ee043f82b89223dcdd333e1393cdd7bc3ea3d6e9d16f0b0a5ba \
        fc72d3ae72d3ed07dfdb1a11e481412382d6736cff2aed19156232b61ede52b481ca97e0803df8dfd218ac2612e4faaab49a \
        a267945a2fa8b2a87870fa868de200170b545e2ec96236a29eddfbf9b97ce79b98f5a1d567f8468facf1d2b89115b2db6a03 \
        2159c33af77672abc0cd36b55396580a9439780d7541305d048dbd66eb69455a93b4d4e0f6b21ab864ad8eba4a062307ad73 \
        7de9df2d1e5d3ed7202d44e8b62e1cd80f89dfefb8e8ee9e4fa87ab1a13e6bc78b4ca0f7b7e72c4ddbc34ce535b1f7170365 \
        24b2ab296b85";
        let signature = "a63a9895fed55fc0cd768895b278b4c51b61c55a5d7ae903cff85ca13a9bd8e9f16453852519ac51bffaf46e\
             1d845c851722 \
             f118fe33f9e13986fba23088a826062f40315bfa302261e169e921ee46856cfc6091bb6bae95771976b625eee2bca96fbea2 \
             995642c64577a56ba81e6d09f292e8bc7f778dfd4299da4e8452c73baffc1af071d6be2092a9791ce5c99acea4f2b87d291a \
             31af6e8ce94c72e1f9987026f8ddf863d2e054bb4fa847d1245714942ee1695916be3941b3b7ec51c92f0a1395292e415a7a \
             f192dd1fcc39d32893dabcf756e4bb1c881fe7469c2e59c5495d6a99e159fd169dd3137e349b06a83bc07f8bb9874f497523 \
             162128d43d50";
        let bytes = |digits: &str| hex::decode(digits.replace(' ', "")).unwrap();
        let padded = ForeignKey::Rsa { n: bytes(&format!("00{n}")), e: vec![0, 1, 0, 1] };
        assert!(padded.verifies("RS256", b"message", &bytes(signature)));
        let key = ForeignKey::Rsa { n: bytes(n), e: vec![1, 0, 1] };
        assert!(key.verifies("RS256", b"message", &bytes(signature)));
        assert!(
            !key.verifies("PS256", b"message", &bytes(signature)) && !key.verifies("RS256", b"m", &bytes(signature))
        );
    }

    #[test]
    fn verifies_a_p521_signature_by_openssl() {
        let point = "00e8fd853983486cd388bc144cca0485516361beed6dcf3009e3c7e9120f0f7bc68d89ba188dbcc6ad19b4d8\
            46e91de8ce0b87d077a523b5cf409e2052c8d66d2c5101632c5c9e9d764738dd538db5aa4045c9942aa369fb\
            bbd9c78ecb02128937f59c61f50778d6111898059ba2a0dd976945de561a0d8542d47e464a3257c2cebe3ca5";
        let signature = "011aeab165ff84c6b944bbc29d6a70570a3f16b1276ede7041c9a8a5bd1ca312c0ca100a70b1cc2c2ab26b1e\
            c1dd712f900619c0a7c55d4af337d22f2d0935d6d91d01d671b6d6867117a97050f144bcd19a0c5b2ab2df50\
            62cac1e97f99f17def3033272d6f740a0d666fa036d3c8d67a1d42c310a3cd1f07979d92903f9bd0e42e08b0";
        let [point, signature] = [point, signature].map(|digits| hex::decode(digits).unwrap());
        let key = ForeignKey::P521 { x: point[..66].to_vec(), y: point[66..].to_vec() };
        assert!(key.verifies("ES512", b"message", &signature) && !key.verifies("ES512", b"m", &signature));
    }
}
