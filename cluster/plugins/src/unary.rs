//! A gRPC server for a service with a single method, whose answer is empty or an error.
//!
//! Many device plug-ins send the path of the socket as their `:authority`, which the crate `h2` refuses. With one method,
//! the headers of a request do not matter, so this server skips them. Source: RFC 9113.

use rt::net::UnixStream;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};

/// Lifetime of a connection. A client that needs another call connects again.
const LIFETIME: Duration = Duration::from_secs(60);
/// Limit of all that a client sends, which is HTTP/2's initial window. A registration has a few hundred bytes.
const MAX_BYTES: u64 = 65_535;
/// Length of the text with which a client begins.
const PREFACE_BYTES: usize = 24;
/// Length of gRPC's header of a message.
const MESSAGE_HEAD_BYTES: usize = 5;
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

/// Answers the calls of one connection. `answer` gets the message of each.
pub(crate) async fn serve(stream: UnixStream, answer: impl Fn(&[u8]) -> Result<(), String> + Send) {
    if let Ok(Err(error)) = rt::time::timeout(LIFETIME, exchange(stream, answer)).await {
        tracing::debug!(%error, "the connection of a device plug-in ended");
    }
}

async fn exchange(stream: UnixStream, answer: impl Fn(&[u8]) -> Result<(), String> + Send) -> io::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut reader = reader.take(MAX_BYTES);
    reader.read_exact(&mut [0; PREFACE_BYTES]).await?;
    writer.write_all(&frame(SETTINGS, 0, 0, &[])).await?;
    let mut bodies: BTreeMap<u32, Vec<u8>> = BTreeMap::new();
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
                response(id, &answer(body.get(MESSAGE_HEAD_BYTES..).unwrap_or_default()))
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
    let head = [header(":status", "200"), header("content-type", "application/grpc")].concat();
    let (message, trailers) = match outcome {
        Ok(()) => (frame(DATA, 0, id, &[0; MESSAGE_HEAD_BYTES]), header("grpc-status", "0")),
        Err(why) => (Vec::new(), [header("grpc-status", "2"), header("grpc-message", why)].concat()),
    };
    [frame(HEADERS, END_HEADERS, id, &head), message, frame(HEADERS, END_HEADERS | END_STREAM, id, &trailers)].concat()
}

/// Encodes a header without compression. The value is cut, and loses the characters that would have to be escaped.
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
