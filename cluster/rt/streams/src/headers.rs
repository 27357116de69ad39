//! Header blocks of SPDY/3: names and values with their lengths, compressed with one state for the life of a
//! connection.

use crate::Error;
use std::collections::BTreeMap;
use std::sync::LazyLock;
use zlib_rs::{Deflate, DeflateFlush, Inflate, InflateError, InflateFlush, Status};

/// Headers of a stream, by their names in lower case.
pub(crate) type Headers = BTreeMap<String, String>;

/// Maximum size of a decompressed block. Streams of Kubernetes have three short headers each.
const MAX_BLOCK_BYTES: usize = 64 * 1024;

/// Window of the compressor: the smallest that holds the dictionary, because blocks are short.
const WINDOW_BITS: u8 = 11;

/// The compression dictionary that both ends have before the first block (SPDY/3, 2.6.10.1). It begins with
/// length-prefixed strings.
static DICTIONARY: LazyLock<Vec<u8>> = LazyLock::new(|| {
    let mut dictionary = Vec::new();
    for word in WORDS.split('|') {
        put_text(&mut dictionary, word);
    }
    for tail in TAILS {
        dictionary.extend_from_slice(tail.as_bytes());
    }
    dictionary
});

const WORDS: &str = "options|head|post|put|delete|trace|accept|accept-charset|accept-encoding|accept-language|\
    accept-ranges|age|allow|authorization|cache-control|connection|content-base|content-encoding|content-language|\
    content-length|content-location|content-md5|content-range|content-type|date|etag|expect|expires|from|host|\
    if-match|if-modified-since|if-none-match|if-range|if-unmodified-since|last-modified|location|max-forwards|pragma|\
    proxy-authenticate|proxy-authorization|range|referer|retry-after|server|te|trailer|transfer-encoding|upgrade|\
    user-agent|vary|via|warning|www-authenticate|method|get|status|200 OK|version|HTTP/1.1|url|public|set-cookie|\
    keep-alive|origin";

const TAILS: [&str; 5] = [
    "100101201202205206300302303304305306307402405406407408409410411412413414415416417502504505",
    "203 Non-Authoritative Information204 No Content301 Moved Permanently400 Bad Request401 Unauthorized403 Forbidden\
     404 Not Found500 Internal Server Error501 Not Implemented503 Service Unavailable",
    "Jan Feb Mar Apr May Jun Jul Aug Sept Oct Nov Dec 00:00:00 Mon, Tue, Wed, Thu, Fri, Sat, Sun, GMT",
    "chunked,text/html,image/png,image/jpg,image/gif,application/xml,application/xhtml+xml,text/plain,text/javascript,",
    "publicprivatemax-age=gzip,deflate,sdchcharset=utf-8charset=iso-8859-1,utf-,*,enq=0.",
];

fn put_text(out: &mut Vec<u8>, text: &str) {
    let length = u32::try_from(text.len()).unwrap_or(u32::MAX);
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(text.as_bytes());
}

/// Compresses the blocks of one direction, each of which refers to those before.
pub(crate) struct Encoder(Deflate);

impl Encoder {
    pub(crate) fn new() -> Self {
        let mut deflate = Deflate::new(1, true, WINDOW_BITS);
        let known = deflate.set_dictionary(&DICTIONARY);
        assert!(known.is_ok(), "a fresh stream takes a dictionary");
        Self(deflate)
    }

    /// Appends a block.
    pub(crate) fn encode(&mut self, headers: &[(&str, &str)], out: &mut Vec<u8>) -> Result<(), Error> {
        let mut block = u32::try_from(headers.len()).unwrap_or(u32::MAX).to_be_bytes().to_vec();
        for (name, value) in headers {
            put_text(&mut block, name);
            put_text(&mut block, value);
        }
        let mut rest = &block[..];
        let mut chunk = [0; 1024];
        loop {
            let (read, written) = (self.0.total_in(), self.0.total_out());
            let done = self.0.compress(rest, &mut chunk, DeflateFlush::SyncFlush);
            done.map_err(|error| Error::Protocol(format!("headers cannot be compressed: {}", error.as_str())))?;
            rest = &rest[length(self.0.total_in() - read)..];
            let written = length(self.0.total_out() - written);
            out.extend_from_slice(&chunk[..written]);
            if rest.is_empty() && written < chunk.len() {
                return Ok(());
            }
        }
    }
}

/// Decompresses the blocks of one direction.
pub(crate) struct Decoder(Inflate);

impl Decoder {
    pub(crate) fn new() -> Self {
        Self(Inflate::new(true, 15))
    }

    /// Reads a block.
    ///
    /// # Errors
    /// The block is malformed or too large. The connection is unusable afterwards.
    pub(crate) fn decode(&mut self, block: &[u8]) -> Result<Headers, Error> {
        let text = self.decompress(block)?;
        parse(&text).ok_or_else(|| Error::Protocol("headers of a SPDY stream are malformed".to_owned()))
    }

    fn decompress(&mut self, mut rest: &[u8]) -> Result<Vec<u8>, Error> {
        let failed = |error: InflateError| Error::Protocol(format!("headers are not compressed: {}", error.as_str()));
        let mut text = Vec::new();
        let mut chunk = [0; 4096];
        loop {
            let (read, written) = (self.0.total_in(), self.0.total_out());
            let status = match self.0.decompress(rest, &mut chunk, InflateFlush::SyncFlush) {
                Err(InflateError::NeedDict { .. }) => self.0.set_dictionary(&DICTIONARY).map(|_| Status::Ok),
                done => done,
            };
            let status = status.map_err(failed)?;
            rest = &rest[length(self.0.total_in() - read)..];
            let written = length(self.0.total_out() - written);
            text.extend_from_slice(&chunk[..written]);
            if text.len() > MAX_BLOCK_BYTES {
                return Err(Error::Protocol("headers of a SPDY stream are too large".to_owned()));
            }
            if status != Status::Ok || (rest.is_empty() && written < chunk.len()) {
                return Ok(text);
            }
        }
    }
}

fn length(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX)
}

fn parse(mut text: &[u8]) -> Option<Headers> {
    let count = take_number(&mut text)?;
    let mut headers = Headers::new();
    for _ in 0..count {
        let name = take_text(&mut text)?.to_ascii_lowercase();
        headers.insert(name, take_text(&mut text)?.to_owned());
    }
    Some(headers)
}

fn take_number(text: &mut &[u8]) -> Option<u32> {
    let (number, rest) = text.split_first_chunk()?;
    *text = rest;
    Some(u32::from_be_bytes(*number))
}

fn take_text<'a>(text: &mut &'a [u8]) -> Option<&'a str> {
    let length = usize::try_from(take_number(text)?).ok()?;
    let (taken, rest) = text.split_at_checked(length)?;
    *text = rest;
    std::str::from_utf8(taken).ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_dictionary_is_that_of_the_specification() {
        let (mut low, mut high) = (1_u32, 0_u32);
        for byte in DICTIONARY.iter() {
            low = (low + u32::from(*byte)) % 65_521;
            high = (high + low) % 65_521;
        }
        assert_eq!((DICTIONARY.len(), high << 16 | low), (1423, 0xe3c6_a7c2));
    }

    #[test]
    fn blocks_build_on_those_before() {
        let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new());
        let mut lengths = Vec::new();
        for id in 0..3 {
            let headers = [("streamtype", "error"), ("port", "8080"), ("requestid", &id.to_string())];
            let mut block = Vec::new();
            encoder.encode(&headers, &mut block).unwrap();
            lengths.push(block.len());
            let found = decoder.decode(&block).unwrap();
            assert_eq!(found, headers.map(|(name, value)| (name.to_owned(), value.to_owned())).into());
        }
        assert!(lengths[1] < lengths[0], "{lengths:?}");
    }

    #[test]
    fn an_oversized_block_is_rejected() {
        let (mut encoder, mut decoder) = (Encoder::new(), Decoder::new());
        let (mut block, value) = (Vec::new(), "a".repeat(MAX_BLOCK_BYTES));
        encoder.encode(&[("a", &value)], &mut block).unwrap();
        assert!(block.len() < 2_000);
        assert_eq!(decoder.decode(&block).unwrap_err().to_string(), "headers of a SPDY stream are too large");
    }

    #[test]
    fn a_malformed_block_is_rejected() {
        assert!(Decoder::new().decode(b"GET / HTTP/1.1").is_err());
        assert!(Decoder::new().decode(b"").is_err());
    }
}
