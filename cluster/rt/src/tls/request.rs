//! Requests for certificates by holders of a key (PKCS#10, RFC 2986), and certificates for them.
//!
//! ```text
//! PEM ─▶ SigningRequest ── the caller decides ─▶ issue(authority, terms) ─▶ certificate in PEM
//! ```
//!
//! A certificate has subject, public key and names exactly as they were asked for; everything else comes from the issuer.
//!
//! **Limits:** keys are RSA from 2048 bits, P-256, P-384 and Ed25519, signatures those that TLS accepts.

use super::{Pair, Subject, TlsError, Validity};
use std::net::IpAddr;

/// A request for a certificate, signed by the key that it is about.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SigningRequest {
    pub subject: Subject,
    /// Names besides the subject.
    pub names: Vec<AlternativeName>,
    /// The subject in DER, as it was sent.
    raw_subject: Vec<u8>,
    /// The SubjectPublicKeyInfo structure.
    public_key: Vec<u8>,
}

/// A further name in a certificate or in a request for one.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum AlternativeName {
    Dns(String),
    Ip(IpAddr),
    Email(String),
    Uri(String),
}

/// What an issuer grants to the holder of a certificate.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct IssueTerms {
    pub validity: Validity,
    /// The uses of the key: bit 0 is the highest one, as in RFC 5280, section 4.2.1.3.
    pub key_usage: u16,
    /// Object identifiers of the extended uses, as the bytes of their DER value.
    pub purposes: Vec<&'static [u8]>,
}

impl SigningRequest {
    /// Reads a request from PEM, and verifies its signature.
    ///
    /// # Errors
    /// `Malformed` if it is no request, or was not signed by the key in it.
    pub fn from_pem(pem: &[u8]) -> Result<Self, TlsError> {
        backend::read(pem)
    }

    /// Issues the certificate, and returns it in PEM.
    ///
    /// # Errors
    /// `Malformed` if `authority` is not one with a P-256 key.
    pub fn issue(&self, authority: &Pair, terms: &IssueTerms) -> Result<String, TlsError> {
        backend::issue(self, authority, terms)
    }
}

mod backend {
    use super::{AlternativeName, IssueTerms, Pair, SigningRequest, TlsError};
    use crate::random::secret;
    use crate::tls::der::{
        self, ALTERNATIVE_NAMES, BIT_STRING, DNS_NAME, EMAIL_ADDRESS, EXTENSIONS, INTEGER, IP_ADDRESS, OBJECT,
        OCTET_STRING, Reader, SEQUENCE, SET, URI, VERSION, time, value,
    };
    use base64::Engine;
    use base64::engine::general_purpose::STANDARD;
    use rcgen::{KeyPair, PKCS_ECDSA_P256_SHA256, SigningKey};
    use rustls::pki_types::pem::PemObject;
    use rustls::pki_types::{CertificateDer, CertificateSigningRequestDer};
    use std::net::IpAddr;

    /// Tag of a request's attributes.
    const ATTRIBUTES: u8 = 0xa0;
    /// Tag of the key's id in the extension that names the issuer.
    const KEY_ID: u8 = 0x80;
    const BOOLEAN_TRUE: [u8; 3] = [0x01, 0x01, 0xff];
    /// Object identifier 1.2.840.113549.1.9.14: the attribute with the extensions that are asked for.
    const EXTENSION_REQUEST: &[u8] = &[0x2a, 0x86, 0x48, 0x86, 0xf7, 0x0d, 0x01, 0x09, 0x0e];
    /// ECDSA with SHA-256, 1.2.840.10045.4.3.2, as a whole AlgorithmIdentifier.
    const ECDSA_SHA256: [u8; 12] = [0x30, 0x0a, 0x06, 0x08, 0x2a, 0x86, 0x48, 0xce, 0x3d, 0x04, 0x03, 0x02];
    /// Object identifiers 2.5.29.15, 2.5.29.37, 2.5.29.19 and 2.5.29.35.
    const KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x0f];
    const EXTENDED_KEY_USAGE: &[u8] = &[0x55, 0x1d, 0x25];
    const BASIC_CONSTRAINTS: &[u8] = &[0x55, 0x1d, 0x13];
    const AUTHORITY_KEY_ID: &[u8] = &[0x55, 0x1d, 0x23];

    pub(super) fn read(pem: &[u8]) -> Result<SigningRequest, TlsError> {
        let malformed = |why: &str| TlsError::Malformed(why.to_owned());
        let der = CertificateSigningRequestDer::from_pem_slice(pem)
            .map_err(|_| malformed("PEM block type must be CERTIFICATE REQUEST"))?;
        let (request, signed) = parse(&der).ok_or_else(|| malformed("malformed certificate request"))?;
        if signed.is_genuine() { Ok(request) } else { Err(malformed("the signature of the request is not valid")) }
    }

    /// The parts of a request that prove that its sender has the key.
    struct Signed<'a> {
        message: &'a [u8],
        signature: &'a [u8],
        /// Algorithm of the signature, without tag and length.
        algorithm: &'a [u8],
        key: &'a [u8],
        /// Algorithm of the key, without tag and length.
        key_algorithm: &'a [u8],
    }

    impl Signed<'_> {
        fn is_genuine(&self) -> bool {
            let known = rustls::crypto::ring::default_provider().signature_verification_algorithms.all;
            known.iter().any(|known| {
                known.signature_alg_id().as_ref() == self.algorithm
                    && known.public_key_alg_id().as_ref() == self.key_algorithm
                    && known.verify_signature(self.key, self.message, self.signature).is_ok()
            })
        }
    }

    fn parse(der: &[u8]) -> Option<(SigningRequest, Signed<'_>)> {
        let mut outer = Reader(der);
        let mut all = outer.expect(SEQUENCE)?;
        let message = all.whole()?;
        let algorithm = all.expect(SEQUENCE)?.0;
        let signature = bits(all.expect(BIT_STRING)?)?;
        if !outer.0.is_empty() || !all.0.is_empty() {
            return None;
        }
        let mut info = Reader(message).expect(SEQUENCE)?;
        info.expect(INTEGER)?;
        let raw_subject = info.whole()?;
        let public_key = info.whole()?;
        let mut key_info = Reader(public_key).expect(SEQUENCE)?;
        let key_algorithm = key_info.expect(SEQUENCE)?.0;
        let key = bits(key_info.expect(BIT_STRING)?)?;
        let mut names = Vec::new();
        if !info.0.is_empty() {
            let mut attributes = info.expect(ATTRIBUTES)?;
            while !attributes.0.is_empty() {
                let mut attribute = attributes.expect(SEQUENCE)?;
                if attribute.expect(OBJECT)?.0 == EXTENSION_REQUEST {
                    names.extend(der::alternative_names(attribute.expect(SET)?.expect(SEQUENCE)?)?);
                }
            }
        }
        let request = SigningRequest {
            subject: der::subject(raw_subject)?,
            names,
            raw_subject: raw_subject.to_vec(),
            public_key: public_key.to_vec(),
        };
        Some((request, Signed { message, signature, algorithm, key, key_algorithm }))
    }

    /// Returns the bytes of a bit string that consists of whole ones.
    fn bits(content: Reader<'_>) -> Option<&[u8]> {
        content.0.split_first().filter(|(unused, _)| **unused == 0).map(|(_, bytes)| bytes)
    }

    pub(super) fn issue(request: &SigningRequest, authority: &Pair, terms: &IssueTerms) -> Result<String, TlsError> {
        let unusable = |why: &str| TlsError::Malformed(format!("the cluster's authority cannot be used: {why}"));
        let key = KeyPair::from_pem(&authority.key).map_err(|error| unusable(&error.to_string()))?;
        if key.algorithm() != &PKCS_ECDSA_P256_SHA256 {
            return Err(unusable("its key is not a P-256 key"));
        }
        let issuer = CertificateDer::from_pem_slice(authority.certificate.as_bytes())
            .map_err(|error| unusable(&error.to_string()))?;
        let issuer = der::certificate(&issuer).ok_or_else(|| unusable("its certificate is invalid"))?;
        // Positive, whatever the first bit would be.
        let mut serial = secret::<16>("certificate serial");
        serial[0] = serial[0] & 0x7f | 0x40;
        let contents = value(
            SEQUENCE,
            &[
                // Version 3.
                &value(VERSION, &[&value(INTEGER, &[&[2]])]),
                &value(INTEGER, &[&serial]),
                &ECDSA_SHA256,
                issuer.subject,
                &value(SEQUENCE, &[&time(terms.validity.from), &time(terms.validity.until)]),
                &request.raw_subject,
                &request.public_key,
                &value(EXTENSIONS, &[&value(SEQUENCE, &[&extensions(request, issuer.key_id, terms)])]),
            ],
        );
        let signature = key.sign(&contents).map_err(|error| TlsError::Failed(error.to_string()))?;
        let certificate = value(SEQUENCE, &[&contents, &ECDSA_SHA256, &value(BIT_STRING, &[&[0], &signature])]);
        Ok(pem("CERTIFICATE", &certificate))
    }

    fn extensions(request: &SigningRequest, issuer: Option<&[u8]>, terms: &IssueTerms) -> Vec<u8> {
        let mut all = Vec::new();
        if terms.key_usage != 0 {
            let unused = terms.key_usage.trailing_zeros();
            let bytes = terms.key_usage.to_be_bytes();
            let bytes = if unused >= 8 { &bytes[..1] } else { &bytes[..] };
            let usage = value(BIT_STRING, &[&[(unused % 8) as u8], bytes]);
            all.extend(extension(KEY_USAGE, true, &usage));
        }
        if !terms.purposes.is_empty() {
            let purposes: Vec<u8> = terms.purposes.iter().flat_map(|purpose| value(OBJECT, &[purpose])).collect();
            all.extend(extension(EXTENDED_KEY_USAGE, false, &value(SEQUENCE, &[&purposes])));
        }
        // An empty list of constraints: no authority.
        all.extend(extension(BASIC_CONSTRAINTS, true, &value(SEQUENCE, &[])));
        if let Some(issuer) = issuer {
            all.extend(extension(AUTHORITY_KEY_ID, false, &value(SEQUENCE, &[&value(KEY_ID, &[issuer])])));
        }
        if !request.names.is_empty() {
            let names: Vec<u8> = request.names.iter().flat_map(name).collect();
            // Whoever has no other name is known by these alone (RFC 5280, section 4.2.1.6).
            let alone = request.raw_subject.len() == 2;
            all.extend(extension(ALTERNATIVE_NAMES, alone, &value(SEQUENCE, &[&names])));
        }
        all
    }

    fn extension(kind: &[u8], critical: bool, content: &[u8]) -> Vec<u8> {
        let critical: &[u8] = if critical { &BOOLEAN_TRUE } else { &[] };
        value(SEQUENCE, &[&value(OBJECT, &[kind]), critical, &value(OCTET_STRING, &[content])])
    }

    fn name(name: &AlternativeName) -> Vec<u8> {
        match name {
            AlternativeName::Dns(name) => value(DNS_NAME, &[name.as_bytes()]),
            AlternativeName::Email(address) => value(EMAIL_ADDRESS, &[address.as_bytes()]),
            AlternativeName::Uri(uri) => value(URI, &[uri.as_bytes()]),
            AlternativeName::Ip(IpAddr::V4(ip)) => value(IP_ADDRESS, &[&ip.octets()]),
            AlternativeName::Ip(IpAddr::V6(ip)) => value(IP_ADDRESS, &[&ip.octets()]),
        }
    }

    /// Encodes DER as PEM, with upstream's length of lines.
    pub(super) fn pem(label: &str, der: &[u8]) -> String {
        let mut text = format!("-----BEGIN {label}-----\n");
        for line in der.chunks(48) {
            STANDARD.encode_string(line, &mut text);
            text.push('\n');
        }
        text + &format!("-----END {label}-----\n")
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::time::Timestamp;
    use crate::tls::{authority, read};
    use rcgen::{CertificateParams, DnType, KeyPair, PKCS_ECDSA_P384_SHA384, PKCS_ED25519};
    use rustls::pki_types::CertificateSigningRequestDer;
    use rustls::pki_types::pem::PemObject;

    const CLIENT: &[u8] = &[0x2b, 0x06, 0x01, 0x05, 0x05, 0x07, 0x03, 0x02];

    fn at(seconds: i64) -> Timestamp {
        Timestamp { unix_ns: seconds * 1_000_000_000 }
    }

    fn request(names: &[&str], key: &KeyPair) -> String {
        let names: Vec<String> = names.iter().map(|name| (*name).to_owned()).collect();
        let mut params = CertificateParams::new(names).expect("valid names");
        params.distinguished_name.remove(DnType::CommonName);
        params.distinguished_name.push(DnType::OrganizationName, "dev");
        params.distinguished_name.push(DnType::CommonName, "ann");
        params.serialize_request(key).and_then(|request| request.pem()).expect("a request")
    }

    #[test]
    fn a_certificate_has_the_names_that_were_asked_for_and_the_terms_of_the_issuer() {
        let issuer = authority("ca", Validity { from: at(0), until: at(4_000_000_000) }).unwrap();
        for algorithm in [&rcgen::PKCS_ECDSA_P256_SHA256, &PKCS_ECDSA_P384_SHA384, &PKCS_ED25519] {
            let key = KeyPair::generate_for(algorithm).unwrap();
            let request = SigningRequest::from_pem(request(&["a.b", "10.0.0.1", "::1"], &key).as_bytes()).unwrap();
            assert_eq!(
                (&*request.subject.common_name, &*request.subject.organizations),
                ("ann", &["dev".to_owned()][..])
            );
            for validity in [
                Validity { from: at(1_000_000_000), until: at(2_000_000_000) },
                Validity { from: at(951_782_400), until: at(3_000_000_000) },
            ] {
                let terms = IssueTerms { validity, key_usage: 0x8000, purposes: vec![CLIENT] };
                let certificate = read(&request.issue(&issuer, &terms).unwrap()).unwrap();
                assert_eq!(certificate.validity, validity);
                assert_eq!(certificate.names, ["a.b", "10.0.0.1", "::1"]);
                assert_eq!(certificate.subject.organizations, ["dev"]);
            }
        }
    }

    #[test]
    fn a_request_that_was_changed_is_refused() {
        let pem = request(&["a.b"], &KeyPair::generate().unwrap());
        let why = |pem: &str| SigningRequest::from_pem(pem.as_bytes()).unwrap_err().to_string();
        let mut der = CertificateSigningRequestDer::from_pem_slice(pem.as_bytes()).unwrap().to_vec();
        let name = der.windows(3).position(|bytes| bytes == b"a.b").unwrap();
        der[name] = b'b';
        let changed = backend::pem("CERTIFICATE REQUEST", &der);
        assert_eq!(why(&changed), "the signature of the request is not valid");
        assert_eq!(why(&pem.replace("REQUEST", "X")), "PEM block type must be CERTIFICATE REQUEST");
        assert_eq!(
            why("-----BEGIN CERTIFICATE REQUEST-----\nMAA=\n-----END CERTIFICATE REQUEST-----\n"),
            "malformed certificate request"
        );
    }
}
