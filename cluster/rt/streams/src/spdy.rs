//! Frames of SPDY/3.1, as Kubernetes speaks it.
//!
//! This end ignores SPDY's flow-control windows: spdystream, which kubectl and the runtimes use, neither respects nor
//! updates them. The only backpressure is that of the connection, so one slow stream blocks the others.

use crate::Error;
use crate::headers::{Decoder, Encoder, Headers};
use crate::input::Input;
use bytes::Bytes;
use std::io;
use tokio::io::{AsyncRead, AsyncWrite, AsyncWriteExt};

const VERSION: u16 = 3;
const SYN_STREAM: u16 = 1;
const SYN_REPLY: u16 = 2;
const RST_STREAM: u16 = 3;
const SETTINGS: u16 = 4;
const PING: u16 = 6;
const GOAWAY: u16 = 7;
const HEADERS: u16 = 8;
const WINDOW_UPDATE: u16 = 9;

const FIN: u8 = 1;

/// Maximum size of a control frame. Those of Kubernetes have a few hundred bytes.
const MAX_CONTROL_BYTES: usize = 16 * 1024;

/// Status code with the reason for resetting a stream.
#[derive(Clone, Copy, Debug)]
#[repr(u32)]
pub(crate) enum Reset {
    Protocol = 1,
    Refused = 3,
    Cancelled = 5,
}

/// A received frame, or a chunk of one.
#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Frame {
    /// The other end opens a stream. If `fin`, it writes nothing to it.
    Open { id: u32, fin: bool, headers: Headers },
    /// The other end accepts a stream that this end has opened.
    Accepted { id: u32, fin: bool },
    /// Data. A frame may arrive in several chunks, of which only the last has `fin`.
    Data { id: u32, bytes: Bytes, fin: bool },
    /// A stream has ended in both directions.
    Reset { id: u32 },
    /// A ping, to be sent back unless this end began it.
    Ping(u32),
    /// The other end opens no more streams.
    GoAway,
}

/// The part of a data frame that is still to be read.
struct Rest {
    id: u32,
    fin: bool,
    length: usize,
}

/// Reads the frames of a connection.
pub(crate) struct Reader<R> {
    input: Input<R>,
    headers: Decoder,
    data: Option<Rest>,
}

impl<R: AsyncRead + Unpin> Reader<R> {
    pub(crate) fn new(input: Input<R>) -> Self {
        Self { input, headers: Decoder::new(), data: None }
    }

    /// Returns the next frame, or `None` at the end of the connection. Cancel safe.
    pub(crate) async fn next(&mut self) -> Result<Option<Frame>, Error> {
        loop {
            if let Some(rest) = &mut self.data {
                self.input.need(1).await?;
                let bytes = self.input.take(rest.length).freeze();
                rest.length -= bytes.len();
                let (id, ended) = (rest.id, rest.length == 0);
                let fin = rest.fin && ended;
                if ended {
                    self.data = None;
                }
                return Ok(Some(Frame::Data { id, bytes, fin }));
            }
            if !self.input.fill(8).await? {
                return Ok(None);
            }
            let head = self.input.peek();
            let (kind, flags) = (number(head, 0)?, head[4]);
            let length = usize::from(head[5]) << 16 | usize::from(head[6]) << 8 | usize::from(head[7]);
            if kind >> 31 == 0 {
                if kind == 0 {
                    return Err(Error::Protocol("a SPDY stream has the invalid ID 0".to_owned()));
                }
                self.input.take(8);
                let fin = flags & FIN != 0;
                if length == 0 {
                    return Ok(Some(Frame::Data { id: kind, bytes: Bytes::new(), fin }));
                }
                self.data = Some(Rest { id: kind, fin, length });
                continue;
            }
            let version = kind >> 16 & 0x7fff;
            if version != u32::from(VERSION) || length > MAX_CONTROL_BYTES {
                return Err(Error::Protocol(format!("invalid SPDY/3.1 frame: version {version}, {length} bytes")));
            }
            self.input.need(8 + length).await?;
            let body = self.input.take(8 + length).split_off(8);
            if let Some(frame) = self.control((kind & 0xffff) as u16, flags & FIN != 0, &body)? {
                return Ok(Some(frame));
            }
        }
    }

    /// Parses a control frame. Returns `None` if it needs no reaction.
    fn control(&mut self, kind: u16, fin: bool, body: &[u8]) -> Result<Option<Frame>, Error> {
        let first = || number(body, 0).map(|number| number & 0x7fff_ffff);
        let after = |at: usize| body.get(at..).ok_or_else(short);
        Ok(Some(match kind {
            // The number is followed by an associated stream, a priority and a slot, none of which matter here.
            SYN_STREAM => Frame::Open { id: first()?, fin, headers: self.headers.decode(after(10)?)? },
            SYN_REPLY => {
                self.headers.decode(after(4)?)?;
                Frame::Accepted { id: first()?, fin }
            }
            RST_STREAM => Frame::Reset { id: first()? },
            PING => Frame::Ping(number(body, 0)?),
            GOAWAY => Frame::GoAway,
            HEADERS => {
                // No known peer sends these, but decompressing later headers depends on them.
                self.headers.decode(after(4)?)?;
                if !fin {
                    return Ok(None);
                }
                Frame::Data { id: first()?, bytes: Bytes::new(), fin }
            }
            SETTINGS | WINDOW_UPDATE => return Ok(None),
            unknown => return Err(Error::Protocol(format!("a SPDY frame has the unknown type {unknown}"))),
        }))
    }
}

fn number(bytes: &[u8], at: usize) -> Result<u32, Error> {
    let four = bytes.get(at..).and_then(|rest| rest.first_chunk()).ok_or_else(short)?;
    Ok(u32::from_be_bytes(*four))
}

fn short() -> Error {
    Error::Protocol("a SPDY frame is too short".to_owned())
}

/// Writes frames, each at once. A write that is cancelled half-way makes the connection unusable.
pub(crate) struct Writer<W> {
    io: W,
    headers: Encoder,
    buffer: Vec<u8>,
}

impl<W: AsyncWrite + Unpin> Writer<W> {
    pub(crate) fn new(io: W) -> Self {
        Self { io, headers: Encoder::new(), buffer: Vec::new() }
    }

    /// Opens a stream.
    pub(crate) async fn open(&mut self, id: u32, headers: &[(&str, &str)]) -> Result<(), Error> {
        self.begin(SYN_STREAM, &[id, 0]);
        self.buffer.extend_from_slice(&[0, 0]);
        self.headers.encode(headers, &mut self.buffer)?;
        Ok(self.end().await?)
    }

    /// Accepts a stream. spdystream discards data that is written to a stream before that.
    pub(crate) async fn accept(&mut self, id: u32) -> Result<(), Error> {
        self.begin(SYN_REPLY, &[id]);
        self.headers.encode(&[], &mut self.buffer)?;
        Ok(self.end().await?)
    }

    /// Writes to a stream. If `fin`, this is the last write.
    pub(crate) async fn data(&mut self, id: u32, bytes: &[u8], fin: bool) -> io::Result<()> {
        self.buffer.clear();
        self.buffer.extend_from_slice(&id.to_be_bytes());
        self.buffer.extend_from_slice(&[if fin { FIN } else { 0 }, 0, 0, 0]);
        self.buffer.extend_from_slice(bytes);
        self.end().await
    }

    /// Ends a stream in both directions.
    pub(crate) async fn reset(&mut self, id: u32, why: Reset) -> io::Result<()> {
        self.begin(RST_STREAM, &[id, why as u32]);
        self.end().await
    }

    /// Sends a ping, or the reply to one.
    pub(crate) async fn ping(&mut self, id: u32) -> io::Result<()> {
        self.begin(PING, &[id]);
        self.end().await
    }

    /// Tells the other end that this one is done.
    pub(crate) async fn go_away(&mut self, last: u32) -> io::Result<()> {
        self.begin(GOAWAY, &[last, 0]);
        self.end().await
    }

    /// Closes the connection in this direction.
    pub(crate) async fn shutdown(&mut self) -> io::Result<()> {
        self.io.shutdown().await
    }

    fn begin(&mut self, kind: u16, numbers: &[u32]) {
        self.buffer.clear();
        self.buffer.extend_from_slice(&(0x8000 | VERSION).to_be_bytes());
        self.buffer.extend_from_slice(&kind.to_be_bytes());
        self.buffer.extend_from_slice(&[0; 4]);
        for number in numbers {
            self.buffer.extend_from_slice(&number.to_be_bytes());
        }
    }

    /// Fills in the frame's length, and sends the frame.
    async fn end(&mut self) -> io::Result<()> {
        let length = self.buffer.len() - 8;
        assert!(length < 1 << 24, "a frame's length has 24 bits");
        self.buffer[5..8].copy_from_slice(&(length as u32).to_be_bytes()[1..]);
        self.io.write_all(&self.buffer).await?;
        self.io.flush().await
    }
}
