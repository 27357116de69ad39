//! WebSocket frames (RFC 6455), at either end: client frames are masked, server frames are not.

use crate::Error;
use crate::input::{CHUNK_BYTES, Input};
use base64::Engine;
use base64::engine::general_purpose::STANDARD;
use bytes::{Bytes, BytesMut};
use std::future::Future;
use std::io;
use std::pin::pin;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream};
use tokio::sync::Mutex;

const CONTINUATION: u8 = 0;
const TEXT: u8 = 1;
const BINARY: u8 = 2;
const CLOSE: u8 = 8;
const PING: u8 = 9;
const PONG: u8 = 10;

/// Maximum size of a control frame, by the specification.
const MAX_CONTROL_BYTES: usize = 125;

/// Status code that closes a connection whose work is done.
const NORMAL_CLOSURE: [u8; 2] = 1000_u16.to_be_bytes();

/// Returns the `Sec-WebSocket-Accept` for a client's key.
pub(crate) fn accept(key: &str) -> String {
    let both = format!("{key}258EAFA5-E914-47DA-95CA-C5AB0DC85B11");
    STANDARD.encode(sha1_smol::Sha1::from(both).digest().bytes())
}

/// A received frame, or a chunk of one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Incoming {
    /// A chunk of a message, regardless of how the message was split into frames.
    Chunk { first: bool, bytes: Bytes, last: bool },
    /// A ping, to be answered with a pong.
    Ping(Bytes),
    /// The other end closes the connection.
    Close,
}

/// The part of a data frame that is still to be read.
struct Rest {
    length: u64,
    mask: [u8; 4],
    /// The next chunk is the first of a message.
    first: bool,
    /// The frame is the last of a message.
    last: bool,
}

/// Reads the frames of a connection.
pub(crate) struct Reader<R> {
    input: Input<R>,
    frame: Option<Rest>,
    /// Set between the first and the last frame of a message.
    within: bool,
    from: End,
}

/// An end of a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum End {
    Client,
    Server,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    /// Returns a reader of what a client sends.
    pub(crate) fn new(input: Input<R>) -> Self {
        Self::of(End::Client, input)
    }

    /// Returns a reader of what this end sends.
    pub(crate) fn of(from: End, input: Input<R>) -> Self {
        Self { input, frame: None, within: false, from }
    }

    /// Returns the next frame or chunk, or `None` at the end of the connection. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Incoming>, Error> {
        loop {
            if let Some(rest) = &mut self.frame {
                if rest.length > 0 {
                    self.input.need(1).await?;
                }
                let bytes = self.input.take(usize::try_from(rest.length).unwrap_or(usize::MAX));
                let bytes = unmask(bytes, &mut rest.mask);
                rest.length -= bytes.len() as u64;
                let ended = rest.length == 0;
                let chunk = Incoming::Chunk { first: rest.first, bytes, last: rest.last && ended };
                rest.first = false;
                if ended {
                    self.frame = None;
                }
                return Ok(Some(chunk));
            }
            if !self.input.fill(2).await? {
                return Ok(None);
            }
            let head = [self.input.peek()[0], self.input.peek()[1]];
            let (last, kind, short) = (head[0] & 0x80 != 0, head[0] & 0x0f, usize::from(head[1] & 0x7f));
            let masked = head[1] & 0x80 != 0;
            if head[0] & 0x70 != 0 || masked != (self.from == End::Client) {
                let from = if self.from == End::Client { "client" } else { "server" };
                return Err(Error::Protocol(format!("invalid WebSocket frame from a {from}")));
            }
            let extended = match short {
                126 => 2,
                127 => 8,
                _ => 0,
            };
            let whole = 2 + extended + if masked { 4 } else { 0 };
            self.input.need(whole).await?;
            if kind >= CLOSE {
                if !last || short > MAX_CONTROL_BYTES {
                    return Err(Error::Protocol("a WebSocket control frame is too long".to_owned()));
                }
                self.input.need(whole + short).await?;
                let mut mask = self.mask(whole, masked);
                let body = unmask(self.input.take(short), &mut mask);
                match kind {
                    CLOSE => return Ok(Some(Incoming::Close)),
                    PING => return Ok(Some(Incoming::Ping(body))),
                    PONG => continue,
                    _ => return Err(Error::Protocol(format!("a WebSocket frame has the unknown type {kind}"))),
                }
            }
            let first = kind != CONTINUATION;
            if kind > BINARY || first == self.within {
                return Err(Error::Protocol("WebSocket messages are interleaved".to_owned()));
            }
            let length = match extended {
                0 => short as u64,
                _ => self.input.peek()[2..2 + extended].iter().fold(0, |sum, byte| sum << 8 | u64::from(*byte)),
            };
            self.within = !last;
            let mask = self.mask(whole, masked);
            self.frame = Some(Rest { length, mask, first, last });
        }
    }

    /// Takes the header of a frame, and returns the mask at its end. One of zeros changes nothing.
    fn mask(&mut self, whole: usize, masked: bool) -> [u8; 4] {
        let head = self.input.take(whole);
        head.last_chunk().copied().filter(|_| masked).unwrap_or_default()
    }
}

/// Removes the mask, and rotates it to fit the next chunk.
fn unmask(mut bytes: BytesMut, mask: &mut [u8; 4]) -> Bytes {
    for (byte, key) in bytes.iter_mut().zip(mask.iter().cycle()) {
        *byte ^= key;
    }
    mask.rotate_left(bytes.len() % 4);
    bytes.freeze()
}

/// Writes frames, each at once. A write that is cancelled half-way makes the connection unusable.
pub(crate) struct Writer<W> {
    io: W,
    buffer: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    pub(crate) fn new(io: W) -> Self {
        Self { io, buffer: Vec::new() }
    }

    /// Sends a binary message, given in two parts.
    pub(crate) async fn binary(&mut self, head: &[u8], bytes: &[u8]) -> io::Result<()> {
        self.send(BINARY, head, bytes).await
    }

    /// Sends a text message, given in two parts.
    pub(crate) async fn text(&mut self, head: &[u8], text: &str) -> io::Result<()> {
        self.send(TEXT, head, text.as_bytes()).await
    }

    /// Replies to a ping.
    pub(crate) async fn pong(&mut self, bytes: &[u8]) -> io::Result<()> {
        self.send(PONG, &[], bytes).await
    }

    /// Tells the client that this end is done.
    pub(crate) async fn close(&mut self) -> io::Result<()> {
        self.send(CLOSE, &[], &NORMAL_CLOSURE).await
    }

    /// Closes the connection in this direction.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        self.io.shutdown().await
    }

    async fn send(&mut self, kind: u8, head: &[u8], bytes: &[u8]) -> io::Result<()> {
        let length = head.len() + bytes.len();
        self.buffer.clear();
        self.buffer.push(0x80 | kind);
        match (u8::try_from(length), u16::try_from(length)) {
            (Ok(length @ ..=125), _) => self.buffer.push(length),
            (_, Ok(length)) => {
                self.buffer.push(126);
                self.buffer.extend_from_slice(&length.to_be_bytes());
            }
            _ => {
                self.buffer.push(127);
                self.buffer.extend_from_slice(&(length as u64).to_be_bytes());
            }
        }
        self.buffer.extend_from_slice(head);
        self.buffer.extend_from_slice(bytes);
        self.io.write_all(&self.buffer).await?;
        self.io.flush().await
    }
}

/// Carries the bytes of another protocol in binary messages. When either end is done, the other one has until `linger`
/// completes.
pub(crate) async fn tunnel<T: AsyncRead + AsyncWrite>(
    io: T,
    inner: DuplexStream,
    linger: impl Future<Output = ()>,
) -> Result<(), Error> {
    let (reader, writer) = tokio::io::split(io);
    let (mut from_inner, mut to_inner) = tokio::io::split(inner);
    let (mut reader, writer) = (Reader::new(Input::new(reader)), Mutex::new(Writer::new(writer)));
    let mut inwards = pin!(async {
        let done = carry_inwards(&mut reader, &writer, &mut to_inner).await;
        // A pipe within this process does not fail.
        let _ = to_inner.shutdown().await;
        done
    });
    let mut outwards = pin!(async {
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            let count = from_inner.read(&mut buffer).await?;
            let mut writer = writer.lock().await;
            if count == 0 {
                return Ok::<_, Error>(writer.close().await?);
            }
            writer.binary(&[], &buffer[..count]).await?;
        }
    });
    tokio::select! {
        biased;
        done = outwards.as_mut() => {
            tokio::select! { biased; _ = inwards => {}, () = linger => {} }
            done
        }
        done = inwards.as_mut() => {
            tokio::select! { biased; _ = outwards => {}, () = linger => {} }
            done
        }
    }
}

async fn carry_inwards<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    reader: &mut Reader<R>,
    writer: &Mutex<Writer<W>>,
    inner: &mut (impl AsyncWrite + Unpin),
) -> Result<(), Error> {
    while let Some(incoming) = reader.next().await? {
        match incoming {
            Incoming::Chunk { bytes, .. } => inner.write_all(&bytes).await?,
            Incoming::Ping(bytes) => writer.lock().await.pong(&bytes).await?,
            Incoming::Close => break,
        }
    }
    Ok(())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;

    /// Builds a frame as a client sends it.
    pub(crate) fn frame(last: bool, kind: u8, bytes: &[u8]) -> Vec<u8> {
        let mask = [0x37, 0xfa, 0x21, 0x3d];
        let mut out = vec![kind | if last { 0x80 } else { 0 }];
        match bytes.len() {
            short @ ..=125 => out.push(0x80 | short as u8),
            long => {
                out.push(0x80 | 127);
                out.extend_from_slice(&(long as u64).to_be_bytes());
            }
        }
        out.extend_from_slice(&mask);
        out.extend(bytes.iter().zip(mask.iter().cycle()).map(|(byte, key)| byte ^ key));
        out
    }

    async fn read(bytes: &[u8]) -> Result<Vec<Incoming>, String> {
        let mut reader = Reader::new(Input::new(bytes));
        let mut all = Vec::new();
        while let Some(incoming) = reader.next().await.map_err(|error| error.to_string())? {
            all.push(incoming);
        }
        Ok(all)
    }

    fn chunk(first: bool, bytes: &'static str, last: bool) -> Incoming {
        Incoming::Chunk { first, bytes: Bytes::from_static(bytes.as_bytes()), last }
    }

    #[test]
    fn the_accept_key_matches_the_specification() {
        assert_eq!(accept("dGhlIHNhbXBsZSBub25jZQ=="), "s3pPLMBiTxaQ9kYGzzhZRbK+xOo=");
    }

    #[test]
    fn frames_of_the_specification_are_read() {
        crate::tests::run(async {
            // RFC 6455, 5.7: a single frame of text, masked.
            let hello = [0x81, 0x85, 0x37, 0xfa, 0x21, 0x3d, 0x7f, 0x9f, 0x4d, 0x51, 0x58];
            assert_eq!(read(&hello).await, Ok(vec![chunk(true, "Hello", true)]));
            let fragments = [frame(false, TEXT, b"Hel"), frame(true, PING, b"?"), frame(true, CONTINUATION, b"lo")];
            let ping = Incoming::Ping(Bytes::from_static(b"?"));
            let expected = vec![chunk(true, "Hel", false), ping, chunk(false, "lo", true)];
            assert_eq!(read(&fragments.concat()).await, Ok(expected));
        });
    }

    #[test]
    fn a_message_of_any_length_arrives_in_chunks() {
        crate::tests::run(async {
            let long: Vec<u8> = (0..200_001_u32).map(|number| number as u8).collect();
            let pieces = read(&frame(true, BINARY, &long)).await.unwrap();
            let mut whole = Vec::new();
            for (at, chunk) in pieces.iter().enumerate() {
                let Incoming::Chunk { first, bytes, last } = chunk else { panic!("{chunk:?}") };
                assert_eq!((*first, *last), (at == 0, at == pieces.len() - 1));
                assert!(bytes.len() <= 2 * CHUNK_BYTES);
                whole.extend_from_slice(bytes);
            }
            assert!(whole == long);
        });
    }

    #[test]
    fn invalid_client_frames_are_rejected() {
        crate::tests::run(async {
            let no_frame = Err("invalid WebSocket frame from a client".to_owned());
            assert_eq!(read(b"\x81\x05Hello").await, no_frame, "not masked");
            assert_eq!(read(b"GET / HTTP/1.1\r\n").await, no_frame);
            let mixed = Err("WebSocket messages are interleaved".to_owned());
            assert_eq!(read(&frame(true, CONTINUATION, b"lo")).await, mixed);
            assert_eq!(read(&[frame(false, TEXT, b"a"), frame(true, TEXT, b"b")].concat()).await, mixed);
            let long = Err("a WebSocket control frame is too long".to_owned());
            assert_eq!(read(&frame(true, PING, &[0; 126])).await, long);
            assert_eq!(read(&frame(true, TEXT, b"cut")[..7]).await, Err("unexpected end of file".to_owned()));
        });
    }
}
