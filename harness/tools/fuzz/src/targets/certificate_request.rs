//! Certificate signing requests: a certificate has the subject that an approver read in its request.
//!
//! An input is a subject and attributes in DER. It is signed after the mutation, because no mutated request would get
//! past its signature.

use super::Outcome;
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use rt::time::Timestamp;
use rt::tls::{self, IssueTerms, Pair, SigningRequest, TokenKey, Validity};
use std::sync::LazyLock;

const INTEGER: u8 = 0x02;
const BIT_STRING: u8 = 0x03;
const OCTET_STRING: u8 = 0x04;
const IDENTIFIER: u8 = 0x06;
const UTF8_STRING: u8 = 0x0c;
const SEQUENCE: u8 = 0x30;
const SET: u8 = 0x31;
const ATTRIBUTES: u8 = 0xa0;

/// Object identifiers, in their encoding.
const COMMON_NAME: &[u8] = b"\x55\x04\x03";
const ORGANIZATION: &[u8] = b"\x55\x04\x0a";
const ALTERNATIVE_NAMES: &[u8] = b"\x55\x1d\x11";
const EXTENSION_REQUEST: &[u8] = b"\x2a\x86\x48\x86\xf7\x0d\x01\x09\x0e";
const EC_PUBLIC_KEY: &[u8] = b"\x2a\x86\x48\xce\x3d\x02\x01";
const P256: &[u8] = b"\x2a\x86\x48\xce\x3d\x03\x01\x07";
const ECDSA_SHA256: &[u8] = b"\x2a\x86\x48\xce\x3d\x04\x03\x02";

const VALIDITY: Validity = Validity { from: Timestamp { unix_ns: 0 }, until: Timestamp { unix_ns: 1 << 62 } };

/// The keys are random, but no outcome depends on them.
static KEY: LazyLock<TokenKey> =
    LazyLock::new(|| TokenKey::generate().and_then(|pem| TokenKey::from_pem(&pem)).expect("a key can be generated"));
static AUTHORITY: LazyLock<Pair> = LazyLock::new(|| tls::authority("ca", VALIDITY).expect("a key can be generated"));

/// Returns a subject without attributes, and with a name of each kind.
pub fn samples() -> Vec<Vec<u8>> {
    let part =
        |id, text: &str| der(SET, &[&der(SEQUENCE, &[&der(IDENTIFIER, &[id]), &der(UTF8_STRING, &[text.as_bytes()])])]);
    let subject = der(SEQUENCE, &[&part(ORGANIZATION, "system:nodes"), &part(COMMON_NAME, "system:node:n1")]);
    let names = der(SEQUENCE, &[b"\x82\x06a.test\x81\x0aann@a.test\x87\x04\x0a\0\0\x01\x86\x0aspiffe://a"]);
    let extension = der(SEQUENCE, &[&der(IDENTIFIER, &[ALTERNATIVE_NAMES]), &der(OCTET_STRING, &[&names])]);
    let extensions = der(SET, &[&der(SEQUENCE, &[&extension])]);
    let attribute = der(SEQUENCE, &[&der(IDENTIFIER, &[EXTENSION_REQUEST]), &extensions]);
    [der(ATTRIBUTES, &[]), der(ATTRIBUTES, &[&attribute])].map(|it| [subject.clone(), it].concat()).into()
}

/// Checks that a request is refused with a wrong signature, and issues its certificate with the right one.
pub fn check(input: &[u8]) -> Outcome {
    let subject_bytes = 2 + usize::from(*input.get(1).ok_or("no subject")?);
    let (subject, attributes) = input.split_at_checked(subject_bytes).ok_or("no subject")?;
    let contents = der(SEQUENCE, &[&der(INTEGER, &[&[0]]), subject, &public_key(), attributes]);
    assert!(read(&contents, b"other contents").is_err());

    let request = read(&contents, &contents)?;
    let issued = request.issue(&AUTHORITY, &IssueTerms { validity: VALIDITY, key_usage: 0, purposes: Vec::new() })?;
    let certified = tls::read(&issued).expect("an issued certificate is valid").subject;
    assert_eq!(certified.common_name, request.subject.common_name);
    assert_eq!(certified.organizations, request.subject.organizations);
    Ok(String::new())
}

fn public_key() -> Vec<u8> {
    let key = KEY.public().expect("the key has a public part");
    let algorithm = der(SEQUENCE, &[&der(IDENTIFIER, &[EC_PUBLIC_KEY]), &der(IDENTIFIER, &[P256])]);
    der(SEQUENCE, &[&algorithm, &der(BIT_STRING, &[b"\0\x04", &key.x, &key.y])])
}

/// Reads the request that has these contents and the signature of `signed`.
fn read(contents: &[u8], signed: &[u8]) -> Result<SigningRequest, tls::TlsError> {
    let signature = KEY.sign(signed).expect("the key signs");
    let (r, s) = signature.split_at(signature.len() / 2);
    let signature = der(BIT_STRING, &[&[0], &der(SEQUENCE, &[&integer(r), &integer(s)])]);
    let request = der(SEQUENCE, &[contents, &der(SEQUENCE, &[&der(IDENTIFIER, &[ECDSA_SHA256])]), &signature]);
    let label = "CERTIFICATE REQUEST-----";
    SigningRequest::from_pem(format!("-----BEGIN {label}\n{}\n-----END {label}\n", STANDARD.encode(request)).as_bytes())
}

fn integer(unsigned: &[u8]) -> Vec<u8> {
    let digits = significant(unsigned);
    let sign: &[u8] = if digits.first().is_some_and(|first| *first < 0x80) { &[] } else { &[0] };
    der(INTEGER, &[sign, digits])
}

fn der(tag: u8, parts: &[&[u8]]) -> Vec<u8> {
    let contents = parts.concat();
    let length = contents.len().to_be_bytes();
    let length = match significant(&length) {
        [] => vec![0],
        [short] if *short < 0x80 => vec![*short],
        long => [&[0x80 | long.len() as u8][..], long].concat(),
    };
    [vec![tag], length, contents].concat()
}

fn significant(number: &[u8]) -> &[u8] {
    &number[number.iter().take_while(|byte| **byte == 0).count()..]
}
