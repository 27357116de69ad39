//! Length-prefixed messages, and the names of gRPC's headers.

use crate::CallError;
use bytes::{Buf, BufMut, Bytes, BytesMut};
use h2::RecvStream;
use prost::Message;

pub(crate) const CONTENT_TYPE: &str = "application/grpc";
pub(crate) const STATUS: &str = "grpc-status";
pub(crate) const MESSAGE: &str = "grpc-message";

/// Length of the prefix of each message: a flag for compression, and the message's length.
const PREFIX_BYTES: usize = 5;

/// Encodes a message with its prefix.
pub(crate) fn encode(message: &impl Message) -> Bytes {
    let length = message.encoded_len();
    let mut bytes = BytesMut::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(u32::try_from(length).expect("a request has a few megabytes at most"));
    message.encode(&mut bytes).expect("a buffer that grows has room");
    bytes.freeze()
}

/// Decodes a message whose prefix has been removed.
pub(crate) fn decode<M: Message + Default>(message: Bytes) -> Result<M, CallError> {
    M::decode(message).map_err(|error| CallError::unknown(error.to_string()))
}

/// The messages in the body of a request or a response.
pub(crate) struct Messages {
    pub(crate) body: RecvStream,
    buffer: BytesMut,
    max_bytes: usize,
}

impl Messages {
    pub(crate) fn new(body: RecvStream, max_bytes: usize) -> Self {
        Self { body, buffer: BytesMut::new(), max_bytes }
    }

    /// Returns the next message, or `None` at the end of the body. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Bytes>, CallError> {
        loop {
            if let Some(message) = take_message(&mut self.buffer, self.max_bytes)? {
                return Ok(Some(message));
            }
            let Some(data) = self.body.data().await.transpose()? else { return Ok(None) };
            self.body.flow_control().release_capacity(data.len())?;
            self.buffer.extend_from_slice(&data);
        }
    }
}

/// Removes and returns the first message, if it is complete.
pub(crate) fn take_message(bytes: &mut BytesMut, max_bytes: usize) -> Result<Option<Bytes>, CallError> {
    let Some(mut prefix) = bytes.get(..PREFIX_BYTES) else { return Ok(None) };
    let (compressed, length) = (prefix.get_u8() != 0, prefix.get_u32() as usize);
    if compressed || length > max_bytes {
        return Err(CallError::unknown(format!("the message is compressed or too long: {length} bytes")));
    }
    if bytes.len() < PREFIX_BYTES + length {
        return Ok(None);
    }
    bytes.advance(PREFIX_BYTES);
    Ok(Some(bytes.split_to(length).freeze()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_are_split_at_their_boundaries() {
        let (first, second) = (encode(&"one".to_owned()), encode(&"two".to_owned()));
        let all = [first, second].concat();
        let mut bytes = BytesMut::from(&all[..all.len() - 1]);
        let next = |bytes: &mut BytesMut| take_message(bytes, 100).unwrap().map(|it| String::decode(it).unwrap());
        assert_eq!(next(&mut bytes).as_deref(), Some("one"));
        assert_eq!(next(&mut bytes), None);
        bytes.extend_from_slice(&all[all.len() - 1..]);
        assert_eq!(next(&mut bytes).as_deref(), Some("two"));
        assert_eq!(next(&mut bytes), None);
    }

    #[test]
    fn oversized_message_is_rejected_by_its_prefix() {
        let mut bytes = BytesMut::from(&[0, 0xff, 0, 0, 0][..]);
        assert!(take_message(&mut bytes, 100).is_err());
    }
}
