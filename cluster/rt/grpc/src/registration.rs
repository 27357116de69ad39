//! A gRPC server for a service with a single method, whose response is empty or an error.
//!
//! Many device plug-ins send the path of the socket as their `:authority`, which the crate `h2` rejects. With one
//! method, the headers of a request do not matter, so this server skips them. Source: RFC 9113.

use crate::wire;
use bytes::BytesMut;
use prost::Message;
use rt::net::Duplex;
use rt::task::BoxFuture;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Lifetime of a connection. A client that needs another call connects again.
const LIFETIME: Duration = Duration::from_secs(60);
/// Maximum number of bytes that a client may send: HTTP/2's initial window. A registration has a few hundred bytes.
const MAX_BYTES: u16 = 65_535;
/// Length of the HTTP/2 client connection preface.
const PREFACE_BYTES: usize = 24;
/// Longest value of a header whose length fits into one byte.
const MAX_VALUE_BYTES: usize = 126;

/// Types of frames.
const DATA: u8 = 0;
const HEADERS: u8 = 1;
const SETTINGS: u8 = 4;
const PING: u8 = 6;
/// Flags of frames.
const ACK: u8 = 1;
const END_STREAM: u8 = 1;
const END_HEADERS: u8 = 4;
const PADDED: u8 = 8;

/// Serves the calls of one connection. `register` gets the request of each.
pub fn serve<M: Message + Default>(
    stream: Box<dyn Duplex>,
    register: impl Fn(M) -> Result<(), String> + Send + 'static,
) -> BoxFuture<'static, ()> {
    let handle = move |mut body: BytesMut| {
        let message = wire::take_message(&mut body, MAX_BYTES.into()).map_err(|error| error.to_string())?;
        register(wire::decode(message.ok_or("the request is incomplete")?).map_err(|error| error.to_string())?)
    };
    Box::pin(async move {
        if let Ok(Err(error)) = rt::time::timeout(LIFETIME, exchange(stream, handle)).await {
            tracing::debug!(%error, "the connection of a device plug-in ended");
        }
    })
}

async fn exchange(stream: Box<dyn Duplex>, handle: impl Fn(BytesMut) -> Result<(), String>) -> io::Result<()> {
    let (reader, mut writer) = tokio::io::split(stream);
    let mut reader = reader.take(MAX_BYTES.into());
    reader.read_exact(&mut [0; PREFACE_BYTES]).await?;
    writer.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    let mut bodies: BTreeMap<u32, BytesMut> = BTreeMap::new();
    loop {
        let length_and_kind = reader.read_u32().await?;
        let (length, kind) = (length_and_kind >> 8, length_and_kind.to_be_bytes()[3]);
        let (flags, id, mut payload) = (reader.read_u8().await?, reader.read_u32().await?, Vec::new());
        (&mut reader).take(length.into()).read_to_end(&mut payload).await?;
        let reply = match kind {
            SETTINGS if flags & ACK == 0 => frame(SETTINGS, ACK, 0, &[]),
            PING if flags & ACK == 0 => frame(PING, ACK, 0, &payload),
            DATA => {
                bodies.entry(id).or_default().extend(unpadded(flags, &payload));
                if flags & END_STREAM == 0 {
                    continue;
                }
                let body = bodies.remove(&id).unwrap_or_default();
                response(id, &handle(body))
            }
            _ => continue,
        };
        writer.write_all(&reply).await?;
    }
}

fn unpadded(flags: u8, payload: &[u8]) -> &[u8] {
    match payload.split_first() {
        Some((padding, rest)) if flags & PADDED != 0 => &rest[..rest.len().saturating_sub((*padding).into())],
        Some(_) | None => payload,
    }
}

fn response(id: u32, outcome: &Result<(), String>) -> Vec<u8> {
    let head = [header(":status", "200"), header("content-type", wire::CONTENT_TYPE)].concat();
    let (message, trailers) = match outcome {
        Ok(()) => (frame(DATA, 0, id, &wire::encode(&())), header(wire::STATUS, "0")),
        Err(why) => (Vec::new(), [header(wire::STATUS, "2"), header(wire::MESSAGE, why)].concat()),
    };
    [frame(HEADERS, END_HEADERS, id, &head), message, frame(HEADERS, END_HEADERS | END_STREAM, id, &trailers)].concat()
}

/// Encodes a header without compression. Truncates the value, and drops characters that would have to be escaped.
fn header(name: &str, value: &str) -> Vec<u8> {
    let text = |text: &str| {
        let plain: Vec<u8> =
            text.bytes().filter(|it| matches!(it, b' '..=b'~') && *it != b'%').take(MAX_VALUE_BYTES).collect();
        [vec![u8::try_from(plain.len()).unwrap_or_default()], plain].concat()
    };
    [vec![0], text(name), text(value)].concat()
}

fn frame(kind: u8, flags: u8, id: u32, payload: &[u8]) -> Vec<u8> {
    let length = u32::try_from(payload.len()).unwrap_or_default().to_be_bytes();
    [&length[1..], &[kind, flags], &id.to_be_bytes(), payload].concat()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{CallError, call};

    #[test]
    fn client_receives_the_registration_result() {
        rt::task::block_on(async {
            let (near, far) = tokio::io::duplex(1000);
            let register = |name: String| if name == "gpu" { Ok(()) } else { Err(format!("{name} is invalid")) };
            let _server = rt::task::spawn("server", serve(Box::new(far), register)).abort_on_drop();
            let (sender, connection) = h2::client::handshake(Box::new(near) as Box<dyn Duplex>).await.unwrap();
            let _client = rt::task::spawn("client", connection).abort_on_drop();
            for (name, expected) in [("cpu", Err(CallError::unknown("cpu is invalid"))), ("gpu", Ok(()))] {
                let head = call::head("localhost", "v1beta1.Registration/Register", "test");
                let responses = call::start(sender.clone(), head, wire::encode(&name.to_owned()), 0).unwrap();
                assert_eq!(responses.single().await.map(drop), expected);
            }
        });
    }
}
