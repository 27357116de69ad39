//! The protocol between a client and a member.
//!
//! Both sides begin a connection with a preamble ([`PREAMBLE`]: magic and version), and neither waits for the other's
//! before it sends more. Frames follow: the length of the rest as `u32` little-endian, and a [`ToMember`] or
//! [`ToClient`] in postcard. The client numbers its requests; responses come in any order. A watch is a request with
//! many responses. The last of them is [`WatchResponse::Canceled`], unless the client cancels the watch.
//!
//! ```text
//! client ─ PREAMBLE · {1, Request(Put)} · {2, Watch} · {3, Request(Range)} ───────────────▶ member
//! client ◀── PREAMBLE · {3, Response(Range)} · {1, Response(Put)} · {2, Watch(Events)} · … ─ member
//! ```
//!
//! **Invariant:** a frame longer than its limit is refused as soon as its header is read
//! (`an_overlong_frame_is_refused_at_its_header`).

use crate::encoding;
use crate::types::{ClientError, MAX_REQUEST_BYTES, Request, Response, WatchRequest, WatchResponse};
use bytes::{Buf, Bytes, BytesMut};
use serde::{Serialize, de::DeserializeOwned};
use std::io;
use tokio::io::{AsyncRead, AsyncReadExt};

/// Version of the wire format. Each side refuses every other version.
const WIRE_VERSION: u8 = 1;
/// First bytes of a connection between client and member, in both directions.
pub const PREAMBLE: [u8; 5] = [b'S', b'W', b'K', b'V', WIRE_VERSION];
/// Size limit of a frame to a member, in bytes: a request, and room for its envelope.
pub const MAX_REQUEST_FRAME: usize = MAX_REQUEST_BYTES + 64 * 1024;
/// Size limit of a frame to a client, in bytes. A read of all keys is one frame, and so are all events of one revision.
/// 64 MiB is more than a list of ten thousand Kubernetes objects, and a client must be ready to hold that much. Larger
/// reads have to be split into pages.
pub const MAX_RESPONSE_FRAME: usize = 64 * 1024 * 1024;
/// Bytes of the length field before each frame.
pub const FRAME_HEADER: usize = 4;

/// A frame from a client to a member.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct ToMember {
    /// Number of the request, chosen by the client and unique within the connection. For [`ToMemberBody::CancelWatch`]:
    /// that of the watch.
    pub id: u64,
    pub body: ToMemberBody,
}

/// Content of a client's frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub enum ToMemberBody {
    /// A request with one response.
    Request(Request),
    /// A watch request: responses follow until either side cancels.
    Watch(WatchRequest),
    /// Cancels the watch with this frame's id. Messages already sent may still arrive.
    CancelWatch,
}

/// A frame from a member to a client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub struct ToClient {
    /// The id of the request or watch that this frame belongs to.
    pub id: u64,
    pub body: ToClientBody,
}

/// Content of a member's frame.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, serde::Deserialize)]
pub enum ToClientBody {
    /// The response to a request that succeeded.
    Response(Response),
    /// The request failed, or its outcome is unknown. For a watch: it did not start, or has ended.
    Error(ClientError),
    /// The next message of a watch.
    Watch(WatchResponse),
}

/// Appends `message` as a frame to `out`.
///
/// # Errors
/// `message` is longer than `max`; nothing was appended.
pub fn put_frame<T: Serialize>(out: &mut Vec<u8>, message: &T, max: usize) -> Result<(), FrameTooLong> {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_HEADER]);
    encoding::append(out, message);
    let length = out.len() - start - FRAME_HEADER;
    if length > max {
        out.truncate(start);
        return Err(FrameTooLong { length, max });
    }
    let length = u32::try_from(length).expect("bounds of frames are below 4 GiB");
    out[start..start + FRAME_HEADER].copy_from_slice(&length.to_le_bytes());
    Ok(())
}

/// Error for a message that exceeds the size limit of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a message of {length} bytes exceeds the limit of {max} bytes")]
pub struct FrameTooLong {
    /// Length of the message, in bytes.
    pub length: usize,
    /// Size limit, in bytes.
    pub max: usize,
}

/// Removes the next frame from `input` and returns its content; `None` while the frame is incomplete.
///
/// # Errors
/// The other side announces a frame longer than `max`. It is broken or speaks another protocol; close the connection.
pub fn take_frame(input: &mut BytesMut, max: usize) -> Result<Option<Bytes>, FrameTooLong> {
    let Some(header) = input.first_chunk::<FRAME_HEADER>() else { return Ok(None) };
    let length = u32::from_le_bytes(*header) as usize;
    if length > max {
        return Err(FrameTooLong { length, max });
    }
    if input.len() < FRAME_HEADER + length {
        return Ok(None);
    }
    input.advance(FRAME_HEADER);
    Ok(Some(input.split_to(length).freeze()))
}

/// Decodes the content of a frame.
///
/// # Errors
/// `InvalidData` if the content does not match this version of the protocol; close the connection.
pub fn decode<T: DeserializeOwned>(content: &[u8]) -> io::Result<T> {
    encoding::decode(content).map_err(|cause| invalid(format!("cannot decode a frame: {cause}")))
}

/// Checks the other side's preamble.
///
/// # Errors
/// `InvalidData` if the other side speaks another protocol or another version of this one.
pub fn check_preamble(found: &[u8; PREAMBLE.len()], expected: &[u8; PREAMBLE.len()]) -> io::Result<()> {
    let (magic, version) = (&found[..4], found[4]);
    if magic != &expected[..4] {
        return Err(invalid("the peer does not speak this protocol".to_owned()));
    }
    if version != expected[4] {
        return Err(invalid(format!(
            "the peer speaks version {version}, but this version only supports {}",
            expected[4]
        )));
    }
    Ok(())
}

fn invalid(why: String) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, why)
}

/// Reads frames from a stream, several per read if they arrive together.
#[derive(Debug)]
pub struct FrameReader<R> {
    stream: R,
    input: BytesMut,
    max: usize,
}

/// Bytes requested per read: several small frames at once, and few reads for a large one.
const READ_BYTES: usize = 16 * 1024;

impl<R: AsyncRead + Unpin> FrameReader<R> {
    /// Creates a reader of frames of at most `max` bytes.
    pub fn new(stream: R, max: usize) -> Self {
        Self { stream, input: BytesMut::new(), max }
    }

    /// Reads and checks the other side's preamble. Must be called before the first frame is read.
    ///
    /// # Errors
    /// The stream broke, ended, or begins with another preamble.
    pub async fn preamble(&mut self, expected: &[u8; PREAMBLE.len()]) -> io::Result<()> {
        while self.input.len() < PREAMBLE.len() {
            if self.fill().await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        let found = *self.input.first_chunk().expect("it was just filled");
        check_preamble(&found, expected)?;
        self.input.advance(PREAMBLE.len());
        Ok(())
    }

    /// Returns the content of the next frame; `None` if the stream ended between frames. Cancel-safe.
    ///
    /// # Errors
    /// The stream broke, ended within a frame, or announced a frame that is too long.
    pub async fn next(&mut self) -> io::Result<Option<Bytes>> {
        loop {
            if let Some(frame) = self.buffered()? {
                return Ok(Some(frame));
            }
            if self.fill().await? == 0 {
                return if self.input.is_empty() { Ok(None) } else { Err(io::ErrorKind::UnexpectedEof.into()) };
            }
        }
    }

    /// Returns the content of the next frame if it is already buffered.
    ///
    /// # Errors
    /// The stream announced a frame that is too long.
    pub fn buffered(&mut self) -> io::Result<Option<Bytes>> {
        take_frame(&mut self.input, self.max).map_err(|error| invalid(error.to_string()))
    }

    async fn fill(&mut self) -> io::Result<usize> {
        self.input.reserve(READ_BYTES);
        self.stream.read_buf(&mut self.input).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::types::{PutRequest, RefusedKind};

    fn messages() -> Vec<ToMember> {
        let put = Request::Put(PutRequest { key: "a".into(), value: "b".into(), ..PutRequest::default() });
        vec![
            ToMember { id: 1, body: ToMemberBody::Request(put) },
            ToMember { id: 2, body: ToMemberBody::Watch(WatchRequest { key: "a".into(), ..WatchRequest::default() }) },
            ToMember { id: 2, body: ToMemberBody::CancelWatch },
        ]
    }

    #[test]
    fn frames_split_anywhere_are_reassembled_in_order() {
        let mut wire = Vec::new();
        for message in messages() {
            put_frame(&mut wire, &message, MAX_REQUEST_FRAME).unwrap();
        }
        for cut in 0..=wire.len() {
            let (mut input, mut found) = (BytesMut::new(), Vec::new());
            for part in [&wire[..cut], &wire[cut..]] {
                input.extend_from_slice(part);
                while let Some(content) = take_frame(&mut input, MAX_REQUEST_FRAME).unwrap() {
                    found.push(decode::<ToMember>(&content).unwrap());
                }
            }
            assert_eq!(found, messages(), "cut at {cut}");
        }
    }

    #[test]
    fn an_overlong_frame_is_refused_at_its_header() {
        let mut input = BytesMut::from(&9_u32.to_le_bytes()[..]);
        assert_eq!(take_frame(&mut input, 8), Err(FrameTooLong { length: 9, max: 8 }));
    }

    #[test]
    fn oversized_message_leaves_the_buffer_unchanged() {
        let mut out = b"before".to_vec();
        assert!(put_frame(&mut out, &messages()[0], 3).is_err());
        assert_eq!(&out[..], b"before");
    }

    #[test]
    fn foreign_preamble_and_wrong_version_give_different_errors() {
        let error = |found: &[u8; 5]| check_preamble(found, &PREAMBLE).unwrap_err().to_string();
        assert!(check_preamble(&PREAMBLE, &PREAMBLE).is_ok());
        assert_eq!(error(b"HTTP/"), "the peer does not speak this protocol");
        assert_eq!(error(b"SWKV\x02"), "the peer speaks version 2, but this version only supports 1");
    }

    #[test]
    fn error_kind_survives_encoding() {
        let body = ToClientBody::Error(ClientError::Refused(RefusedKind::Compacted(7)));
        let mut wire = Vec::new();
        put_frame(&mut wire, &ToClient { id: 3, body: body.clone() }, MAX_RESPONSE_FRAME).unwrap();
        let content = take_frame(&mut BytesMut::from(&wire[..]), MAX_RESPONSE_FRAME).unwrap().unwrap();
        assert_eq!(decode::<ToClient>(&content).unwrap(), ToClient { id: 3, body });
    }
}
