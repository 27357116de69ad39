//! A minimal gRPC client for observing a container runtime. The product's own client is under test, so the trial does
//! not use it.
//!
//! Source: the gRPC project's document "gRPC over HTTP2".

use bytes::{Buf, Bytes, BytesMut};
use h2::RecvStream;
use h2::client::{self, ResponseFuture, SendRequest};
use http::Request;
use prost::Message;
use rt::net::UnixStream;
use rt::task::AbortOnDrop;
use std::io;

/// Length of the prefix of each message: a flag for compression, which is never used, and the message's length.
const HEAD_BYTES: usize = 5;

/// An open connection.
pub(crate) struct Connection {
    sender: SendRequest<Bytes>,
    _driver: AbortOnDrop<()>,
}

impl Connection {
    /// Connects to the socket at this path.
    ///
    /// # Errors
    /// Fails if nothing listens on the socket.
    pub(crate) async fn open(socket: &str) -> io::Result<Self> {
        let stream = UnixStream::connect(socket).await?;
        let (sender, connection) = client::handshake(stream).await.map_err(io::Error::other)?;
        // If the connection fails, the calls fail too.
        let driver = rt::task::spawn("witness-connection", async move { drop(connection.await) });
        Ok(Self { sender, _driver: driver.abort_on_drop() })
    }

    /// Calls a method and waits for its first response. Returns `None` if the server refuses the call.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    pub(crate) async fn call<Q: Message, A: Message + Default>(
        &self,
        method: &str,
        request: &Q,
    ) -> io::Result<Option<A>> {
        self.stream(method, request).await?.next().await
    }

    /// Calls a method that streams responses.
    ///
    /// # Errors
    /// Fails if the connection breaks.
    pub(crate) async fn stream<Q: Message>(&self, method: &str, request: &Q) -> io::Result<Responses> {
        let mut sender = self.sender.clone().ready().await.map_err(io::Error::other)?;
        let head = Request::post(format!("http://localhost/{method}"))
            .header(http::header::CONTENT_TYPE, "application/grpc")
            .header(http::header::TE, "trailers")
            .body(())
            .map_err(io::Error::other)?;
        let (response, mut body) = sender.send_request(head, false).map_err(io::Error::other)?;
        let message = request.encode_to_vec();
        let length = u32::try_from(message.len()).map_err(io::Error::other)?;
        let framed = [&[0], &length.to_be_bytes()[..], &message].concat();
        body.send_data(framed.into(), true).map_err(io::Error::other)?;
        Ok(Responses::Pending(response))
    }
}

/// The responses of a call.
pub(crate) enum Responses {
    /// The server has not started to respond: it does so with its first message.
    Pending(ResponseFuture),
    Here {
        body: RecvStream,
        bytes: BytesMut,
    },
}

impl Responses {
    /// Returns the next response, or `None` after the last one. Cancel safe.
    ///
    /// # Errors
    /// Fails if the connection breaks or the response is malformed.
    pub(crate) async fn next<A: Message + Default>(&mut self) -> io::Result<Option<A>> {
        loop {
            match self {
                Responses::Pending(response) => {
                    let body = response.await.map_err(io::Error::other)?.into_body();
                    *self = Responses::Here { body, bytes: BytesMut::new() };
                }
                Responses::Here { body, bytes } => {
                    if let Some(message) = take_message(bytes) {
                        return A::decode(message).map(Some).map_err(io::Error::other);
                    }
                    let Some(data) = body.data().await else { return Ok(None) };
                    let data = data.map_err(io::Error::other)?;
                    body.flow_control().release_capacity(data.len()).map_err(io::Error::other)?;
                    bytes.extend_from_slice(&data);
                }
            }
        }
    }
}

/// Removes the first message from `bytes` and returns it, if it is complete.
fn take_message(bytes: &mut BytesMut) -> Option<Bytes> {
    let length = bytes.get(1..HEAD_BYTES)?.get_u32() as usize;
    if bytes.len() < HEAD_BYTES + length {
        return None;
    }
    bytes.advance(HEAD_BYTES);
    Some(bytes.split_to(length).freeze())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_message_is_taken_once_it_is_complete() {
        let mut bytes = BytesMut::from(&[0, 0, 0, 0, 2, 7][..]);
        assert_eq!(take_message(&mut bytes), None);
        bytes.extend_from_slice(&[8, 0]);
        assert_eq!(take_message(&mut bytes).as_deref(), Some(&[7, 8][..]));
        assert_eq!((take_message(&mut bytes), &bytes[..]), (None, &[0][..]));
    }
}
