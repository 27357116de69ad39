//! The snapshot file format: a plaintext header, and a payload that is encrypted in chunks.
//!
//! ```text
//! seaworthy snapshot 1\n
//! the header, in JSON\n
//! chunk ...              length: u32 | ciphertext | CRC-32C of the header and all ciphertexts so far: u32
//! a chunk with an empty plaintext
//! ```
//!
//! Numbers are little-endian. The key is derived from the secret of the server token, with the first two lines as the
//! salt, which authenticates them. A chunk is encrypted with its index as a u64, so none can be dropped, repeated or
//! reordered. The checksums detect accidental damage without the token.
//!
//! **Invariant:** any truncation or changed byte is detected, with or without the token (`any_damage_is_detected`).

use crate::pki::join::{JoinToken, Role};
use bytes::{Bytes, BytesMut};
use crc32c::{crc32c, crc32c_append};
use rt::cipher::{Key, OVERHEAD_BYTES, sha256};
use serde::{Deserialize, Serialize};

const MAGIC: &str = "seaworthy snapshot ";
const VERSION: u32 = 1;
const KEY_PURPOSE: &str = "seaworthy snapshot key";

/// Maximum plaintext size of a chunk. It bounds the memory of both sides, and takes about a millisecond to encrypt.
pub(super) const CHUNK_BYTES: usize = 1 << 20;
/// Maximum size of the first two lines, which normally have a few hundred bytes.
const MAX_HEAD_BYTES: usize = 1 << 16;
/// Size of a length and of a checksum.
const WORD_BYTES: usize = 4;

/// The part of a snapshot that can be read without the token.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Header {
    /// ID of the cluster, in hexadecimal.
    pub cluster_id: String,
    /// Name of the server that took the snapshot.
    pub server: String,
    /// Time at which the snapshot was started.
    pub unix_seconds: i64,
    /// Latest revision of the store in it.
    pub revision: i64,
    /// Number of keys in the store.
    pub keys: u64,
    /// Size of the store's keys and values, with their history.
    pub store_bytes: u64,
    /// Version of the store's encoding.
    pub store_format: u8,
    /// Hash of the cluster's CA, as in its join tokens.
    pub authority: String,
    /// Identifies the server token that decrypts the snapshot.
    pub token_fingerprint: String,
    /// Random string that gives each snapshot its own key.
    pub salt: String,
}

impl Header {
    /// Returns the time at which the snapshot began.
    pub fn time(&self) -> api::Timestamp {
        api::Timestamp::from_second(self.unix_seconds).unwrap_or_default()
    }

    /// Explains why none of `tokens` has this snapshot's fingerprint.
    fn mismatch(&self, tokens: &[JoinToken]) -> FormatError {
        if tokens.iter().all(|token| token.role == Role::Agent) {
            FormatError::AgentToken
        } else if tokens.iter().any(|token| token.hash == self.authority) {
            FormatError::OtherToken(self.time())
        } else {
            FormatError::Foreign { cluster_id: self.cluster_id.clone(), time: self.time() }
        }
    }
}

/// An error reading a snapshot. Its message continues a sentence that begins with the snapshot's name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FormatError {
    /// The first line is not that of a snapshot.
    #[error("is not a Seaworthy snapshot; choose a file written by `seaworthy snapshot save` or --snapshot-dir")]
    NotSnapshot,
    /// The file or its payload has an unknown format.
    #[error("has a format that this version cannot read; use the version of Seaworthy that wrote it, or a later one")]
    Unsupported,
    /// The last chunk is missing.
    #[error("is cut off after {0} bytes; copy it again, or use another snapshot")]
    CutOff(u64),
    /// A checksum or an authentication tag is wrong.
    #[error("is damaged after byte {0}; copy it again, or use another snapshot")]
    Damaged(u64),
    /// The token has the wrong role.
    #[error("cannot be opened with the token for agents; give the server token")]
    AgentToken,
    /// The token belongs to the same cluster, but has a different secret.
    #[error(
        "was encrypted with another server token of this cluster; give the token that was valid at {0}, or the file \
         former-server-tokens of a server"
    )]
    OtherToken(api::Timestamp),
    /// The token has a different CA and a different secret.
    #[error(
        "belongs to another cluster or CA than the token; give the server token that cluster {cluster_id} had at \
         {time}"
    )]
    Foreign { cluster_id: String, time: api::Timestamp },
}

/// Returns a short hash of a token's secret. The rest of a token changes with the CA.
pub(super) fn fingerprint(token: &JoinToken) -> String {
    hex::encode(&sha256(token.secret.as_bytes())[..8])
}

/// Returns the bytes of a snapshot. `payload` may be split anywhere, and is read only as far as needed.
pub(super) fn encode(
    header: &Header,
    token: &JoinToken,
    payload: impl Iterator<Item = Bytes>,
) -> impl Iterator<Item = Bytes> {
    let head = format!("{MAGIC}{VERSION}\n{}\n", serde_json::to_string(header).expect("a header is plain data"));
    let (key, mut checksum) = (key(token, head.as_bytes()), crc32c(head.as_bytes()));
    let chunks = plaintexts(payload).chain([Bytes::new()]).zip(0_u64..).map(move |(piece, index)| {
        let sealed = key.seal(&index.to_le_bytes(), &piece);
        let length = u32::try_from(sealed.len()).expect("a piece is small");
        checksum = crc32c_append(checksum, &sealed);
        Bytes::from([&length.to_le_bytes()[..], &sealed, &checksum.to_le_bytes()].concat())
    });
    std::iter::once(Bytes::from(head)).chain(chunks)
}

/// Regroups bytes into chunks of [`CHUNK_BYTES`]. The last one may be shorter, but is not empty.
fn plaintexts(payload: impl Iterator<Item = Bytes>) -> impl Iterator<Item = Bytes> {
    let (mut payload, mut buffer) = (payload.fuse(), BytesMut::new());
    std::iter::from_fn(move || {
        while buffer.len() < CHUNK_BYTES
            && let Some(more) = payload.next()
        {
            buffer.extend_from_slice(&more);
        }
        (!buffer.is_empty()).then(|| buffer.split_to(buffer.len().min(CHUNK_BYTES)).freeze())
    })
}

fn key(token: &JoinToken, head: &[u8]) -> Key {
    Key::derive(token.secret.as_bytes(), head, KEY_PURPOSE)
}

/// A streaming decoder of a snapshot.
#[derive(Default)]
pub(super) struct Decoder<'a> {
    tokens: &'a [JoinToken],
    input: BytesMut,
    /// Position of `input` in the snapshot.
    offset: u64,
    header: Option<Header>,
    key: Option<Key>,
    checksum: u32,
    /// Index of the next chunk.
    index: u64,
    has_ended: bool,
}

impl<'a> Decoder<'a> {
    /// Creates a decoder that uses the matching token. Without any, it only compares checksums, and returns no payload.
    pub(super) fn new(tokens: &'a [JoinToken]) -> Self {
        Self { tokens, ..Self::default() }
    }

    /// Consumes more input, and returns the authenticated payload chunks that it completes.
    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<Vec<Vec<u8>>, FormatError> {
        self.input.extend_from_slice(bytes);
        if self.header.is_none() {
            let Some((header, length)) = parse_head(&self.input)? else { return Ok(Vec::new()) };
            let head = self.consume(length);
            let token = self.tokens.iter().find(|token| fingerprint(token) == header.token_fingerprint);
            self.header = Some(header);
            self.key = token.map(|token| key(token, &head));
            self.checksum = crc32c(&head);
        }
        let mut plaintexts = Vec::new();
        while let Some(length) = self.next_length()? {
            plaintexts.extend(self.read_chunk(length)?);
        }
        Ok(plaintexts)
    }

    /// Returns the header, after checking that the snapshot is complete.
    pub(super) fn finish(self) -> Result<Header, FormatError> {
        self.header.filter(|_| self.has_ended).ok_or(FormatError::CutOff(self.offset + self.input.len() as u64))
    }

    /// Returns the length of the next ciphertext, once its whole chunk has arrived.
    fn next_length(&self) -> Result<Option<usize>, FormatError> {
        if self.has_ended && !self.input.is_empty() {
            return Err(FormatError::Damaged(self.offset));
        }
        match self.input.first_chunk().map(|word| u32::from_le_bytes(*word) as usize) {
            Some(length) if !(OVERHEAD_BYTES..=OVERHEAD_BYTES + CHUNK_BYTES).contains(&length) => {
                Err(FormatError::Damaged(self.offset))
            }
            length => Ok(length.filter(|length| self.input.len() >= length + 2 * WORD_BYTES)),
        }
    }

    fn read_chunk(&mut self, length: usize) -> Result<Option<Vec<u8>>, FormatError> {
        let index = self.index;
        // The first checksum also covers the header.
        let damaged = FormatError::Damaged(if index == 0 { 0 } else { self.offset });
        let chunk = self.consume(length + 2 * WORD_BYTES);
        let (sealed, checksum) = chunk[WORD_BYTES..].split_at(length);
        self.checksum = crc32c_append(self.checksum, sealed);
        if checksum != self.checksum.to_le_bytes() {
            return Err(damaged);
        }
        // Checked only now, so that a damaged header is not blamed on the token.
        if let Some(header) = &self.header
            && self.key.is_none()
            && !self.tokens.is_empty()
        {
            return Err(header.mismatch(self.tokens));
        }
        self.index += 1;
        self.has_ended = length == OVERHEAD_BYTES;
        self.key.as_ref().map(|key| key.open(&index.to_le_bytes(), sealed).ok_or(damaged)).transpose()
    }

    fn consume(&mut self, length: usize) -> BytesMut {
        self.offset += length as u64;
        self.input.split_to(length)
    }
}

/// Parses the first two lines, and returns their length too. Returns `None` if they are incomplete.
fn parse_head(bytes: &[u8]) -> Result<Option<(Header, usize)>, FormatError> {
    if bytes.iter().zip(MAGIC.as_bytes()).any(|(found, expected)| found != expected) {
        return Err(FormatError::NotSnapshot);
    }
    let mut lines = bytes.split_inclusive(|byte| *byte == b'\n').filter(|line| line.ends_with(b"\n"));
    let (Some(first), Some(second)) = (lines.next(), lines.next()) else {
        return if bytes.len() > MAX_HEAD_BYTES { Err(FormatError::Damaged(0)) } else { Ok(None) };
    };
    match serde_json::from_slice(&first[MAGIC.len()..]) {
        Ok(VERSION) => {}
        Ok(_) => return Err(FormatError::Unsupported),
        Err(_) => return Err(FormatError::Damaged(0)),
    }
    let header = serde_json::from_slice(second).map_err(|_| FormatError::Damaged(0))?;
    Ok(Some((header, first.len() + second.len())))
}

#[cfg(test)]
mod tests {
    use super::*;

    fn token() -> JoinToken {
        JoinToken { role: Role::Server, hash: "ca".to_owned(), secret: "5ec2e7".to_owned() }
    }

    fn encoded(payload: &[u8]) -> Vec<Bytes> {
        let header = Header { authority: token().hash, token_fingerprint: fingerprint(&token()), ..Header::default() };
        encode(&header, &token(), payload.chunks(70_000).map(Bytes::copy_from_slice)).collect()
    }

    fn decode(bytes: &[u8], token: Option<&JoinToken>) -> Result<Vec<u8>, FormatError> {
        let (mut decoder, mut payload) = (Decoder::new(token.map_or(&[], std::slice::from_ref)), Vec::new());
        for part in bytes.chunks(17) {
            payload.extend(decoder.push(part)?.concat());
        }
        decoder.finish().map(|_| payload)
    }

    #[test]
    fn payloads_of_any_size_round_trip() {
        for size in [0, 1, CHUNK_BYTES, CHUNK_BYTES + 1] {
            let payload: Vec<u8> = (0..251).cycle().take(size).collect();
            assert!(decode(&encoded(&payload).concat(), Some(&token())) == Ok(payload), "{size}");
        }
    }

    #[test]
    fn any_damage_is_detected() {
        let whole = encoded(b"payload").concat();
        for token in [None, Some(&token())] {
            for at in 0..whole.len() {
                assert_eq!(decode(&whole[..at], token), Err(FormatError::CutOff(at as u64)));
                for bit in 0..8 {
                    let mut changed = whole.clone();
                    changed[at] ^= 1 << bit;
                    let error = decode(&changed, token).unwrap_err().to_string();
                    assert!(!error.contains("token"), "byte {at}: {error}");
                }
            }
            assert_eq!(decode(&[&whole[..], b"\n"].concat(), token), Err(FormatError::Damaged(whole.len() as u64)));
        }
    }

    #[test]
    fn the_token_detects_changes_that_have_valid_checksums() {
        let parts = encoded(&vec![7; CHUNK_BYTES + 1]);
        let head = std::str::from_utf8(&parts[0]).unwrap();
        let is_accepted = |head: &str, order: &[usize]| {
            let (mut bytes, mut checksum) = (head.as_bytes().to_vec(), crc32c(head.as_bytes()));
            for chunk in order.iter().map(|at| &parts[*at][..parts[*at].len() - WORD_BYTES]) {
                checksum = crc32c_append(checksum, &chunk[WORD_BYTES..]);
                bytes.extend([chunk, &checksum.to_le_bytes()].concat());
            }
            decode(&bytes, None).unwrap();
            decode(&bytes, Some(&token())).is_ok()
        };
        assert!(is_accepted(head, &[1, 2, 3]));
        assert!(!is_accepted(head, &[2, 1, 3]));
        assert!(!is_accepted(head, &[1, 3]));
        assert!(!is_accepted(&head.replace(r#""revision":0"#, r#""revision":9"#), &[1, 2, 3]));
    }

    #[test]
    fn a_token_still_opens_a_snapshot_after_the_authority_was_rotated() {
        let rotated = JoinToken { hash: "cb".to_owned(), ..token() };
        assert_eq!(decode(&encoded(b"payload").concat(), Some(&rotated)).unwrap(), b"payload");
    }
}
