//! The first bytes of a connection: a header of HAProxy's PROXY protocol, version 1 or 2, or the preface of HTTP/2.

use bytes::BytesMut;
use rt::net::TcpStream;
use std::io;
use std::net::IpAddr;
use tokio::io::AsyncReadExt;

const HTTP2: &[u8] = b"PRI * HTTP/2.0\r\n";
const VERSION_1: &[u8] = b"PROXY ";
const VERSION_2: &[u8] = b"\r\n\r\n\0\r\nQUIT\n";
/// Maximum length of a version 1 header, according to its specification.
const MAX_LINE: usize = 107;

/// The client of a proxy, and the port to which it connected.
type Source = (IpAddr, u16);

/// A connection with the bytes that were read ahead.
pub(super) struct Preface {
    stream: TcpStream,
    read: BytesMut,
}

impl Preface {
    pub(super) fn new(stream: TcpStream) -> Self {
        Self { stream, read: BytesMut::new() }
    }

    /// Consumes a PROXY header. Returns `None` if there is none, or one without a client, as in health checks.
    pub(super) async fn proxy_header(&mut self) -> io::Result<Option<Source>> {
        let source = if self.starts_with(VERSION_1).await? {
            let mut length = VERSION_1.len();
            while length < MAX_LINE && self.read[length - 1] != b'\n' {
                length += 1;
                self.fill(length).await?;
            }
            version_1(&self.read.split_to(length))
        } else if self.starts_with(VERSION_2).await? {
            self.fill(16).await?;
            let head = self.read.split_to(16);
            let length = u16::from_be_bytes([head[14], head[15]]).into();
            self.fill(length).await?;
            version_2(head[12], head[13], &self.read.split_to(length))
        } else {
            return Ok(None);
        };
        source.ok_or_else(|| io::Error::new(io::ErrorKind::InvalidData, "malformed PROXY header"))
    }

    pub(super) async fn is_http2(&mut self) -> io::Result<bool> {
        self.starts_with(HTTP2).await
    }

    pub(super) fn into_stream(self) -> TcpStream {
        self.stream.unread(self.read.freeze())
    }

    async fn starts_with(&mut self, prefix: &[u8]) -> io::Result<bool> {
        while self.read.len() < prefix.len() && prefix.starts_with(&self.read) {
            self.fill(self.read.len() + 1).await?;
        }
        Ok(self.read.starts_with(prefix))
    }

    async fn fill(&mut self, length: usize) -> io::Result<()> {
        while self.read.len() < length {
            if self.stream.read_buf(&mut self.read).await? == 0 {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(())
    }
}

/// Returns `None` if the line is malformed.
fn version_1(line: &[u8]) -> Option<Option<Source>> {
    match str::from_utf8(line).ok()?.strip_suffix("\r\n")?.split(' ').collect::<Vec<_>>()[..] {
        [_, "TCP4" | "TCP6", client, _, _, port] => Some(Some((client.parse().ok()?, port.parse().ok()?))),
        [_, "UNKNOWN", ..] => Some(None),
        _ => None,
    }
}

/// Returns `None` if the header is malformed. `block` has two addresses, two ports, and extensions, which are skipped.
fn version_2(command: u8, transport: u8, block: &[u8]) -> Option<Option<Source>> {
    const LOCAL: u8 = 0x20;
    const PROXY: u8 = 0x21;
    const TCP4: u8 = 0x11;
    const TCP6: u8 = 0x21;
    let (client, port) = match (command, transport) {
        (PROXY, TCP4) => (IpAddr::from(*block.first_chunk::<4>()?), block.get(10..)?),
        (PROXY, TCP6) => (IpAddr::from(*block.first_chunk::<16>()?), block.get(34..)?),
        (LOCAL | PROXY, _) => return Some(None),
        _ => return None,
    };
    Some(Some((client, u16::from_be_bytes(*port.first_chunk()?))))
}
