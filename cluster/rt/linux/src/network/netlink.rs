//! Requests to the kernel over netlink(7), and the format of their messages.
//!
//! ```text
//! message: length u32, type u16, flags u16, sequence u32, port u32, then the payload
//! payload: a header of the subsystem, then attributes: length u16, type u16, value, padding to 4 bytes
//! ```

use nix::sys::socket::{AddressFamily, SockFlag, SockProtocol, SockType, socket};
use std::fs::File;
use std::io::{self, ErrorKind, Read, Write};

const REQUEST: u16 = 1;
const ACKNOWLEDGE: u16 = 4;
/// Requests all objects instead of one.
pub(super) const DUMP: u16 = 0x300;

const ERROR: u16 = 2;
const DONE: u16 = 3;

const HEADER: usize = 16;
/// Marks an attribute that consists of attributes.
const NESTED: u16 = 0x8000;
/// Bits of an attribute's type that are flags.
const FLAGS: u16 = 0xc000;

/// Size of the receive buffer: the kernel sends at most this much at once.
const BUFFER_BYTES: usize = 1 << 16;

/// A connection to one subsystem of the kernel.
pub(super) struct Netlink {
    socket: File,
    buffer: Vec<u8>,
    sequence: u32,
}

impl Netlink {
    pub(super) fn open(protocol: SockProtocol) -> io::Result<Netlink> {
        let socket = socket(AddressFamily::Netlink, SockType::Raw, SockFlag::SOCK_CLOEXEC, protocol)?;
        Ok(Netlink { socket: socket.into(), buffer: vec![0; BUFFER_BYTES], sequence: 0 })
    }

    /// Sends a request and calls `each` with the payload of every response message.
    ///
    /// # Errors
    /// Returns the kernel's error, such as `NotFound`.
    pub(super) fn request(
        &mut self,
        kind: u16,
        flags: u16,
        payload: &[u8],
        mut each: impl FnMut(&[u8]),
    ) -> io::Result<()> {
        self.sequence += 1;
        let length = u32::try_from(HEADER + payload.len()).map_err(|_| ErrorKind::InvalidInput)?;
        let mut message = Vec::with_capacity(HEADER + payload.len());
        message.extend(length.to_ne_bytes());
        message.extend(kind.to_ne_bytes());
        message.extend((flags | REQUEST | ACKNOWLEDGE).to_ne_bytes());
        message.extend(self.sequence.to_ne_bytes());
        message.extend(0_u32.to_ne_bytes());
        message.extend(payload);
        // Without an address, a message goes to the kernel.
        self.socket.write_all(&message)?;
        loop {
            let length = self.socket.read(&mut self.buffer)?;
            let mut rest = &self.buffer[..length];
            while let Some((kind, sequence, payload, next)) = split(rest) {
                rest = next;
                if sequence != self.sequence {
                    continue;
                }
                match kind {
                    DONE => return Ok(()),
                    ERROR => {
                        let code = payload.first_chunk().map_or(0, |code| i32::from_ne_bytes(*code));
                        return if code == 0 { Ok(()) } else { Err(io::Error::from_raw_os_error(-code)) };
                    }
                    _ => each(payload),
                }
            }
        }
    }
}

/// Splits the first message off, as its type, sequence number and payload, and returns it with the rest.
fn split(messages: &[u8]) -> Option<(u16, u32, &[u8], &[u8])> {
    let length = usize::try_from(u32::from_ne_bytes(*messages.first_chunk()?)).ok()?;
    let payload = messages.get(HEADER..length)?;
    let kind = u16::from_ne_bytes([messages[4], messages[5]]);
    let sequence = u32::from_ne_bytes(*messages[8..].first_chunk()?);
    Some((kind, sequence, payload, messages.get(length.next_multiple_of(4)..).unwrap_or_default()))
}

/// Appends an attribute.
pub(super) fn put(payload: &mut Vec<u8>, kind: u16, value: &[u8]) {
    // All values that this crate sends are short.
    let length = u16::try_from(4 + value.len()).unwrap_or(u16::MAX);
    payload.extend(length.to_ne_bytes());
    payload.extend(kind.to_ne_bytes());
    payload.extend(value);
    payload.resize(payload.len().next_multiple_of(4), 0);
}

/// Appends an attribute that consists of those that `fill` appends.
pub(super) fn put_nested(payload: &mut Vec<u8>, kind: u16, fill: impl FnOnce(&mut Vec<u8>)) {
    let mut value = Vec::new();
    fill(&mut value);
    put(payload, kind | NESTED, &value);
}

/// Returns the value of the first attribute of a type.
pub(super) fn find(mut attributes: &[u8], kind: u16) -> Option<&[u8]> {
    loop {
        let length = usize::from(u16::from_ne_bytes(*attributes.first_chunk()?));
        let value = attributes.get(4..length)?;
        if u16::from_ne_bytes([attributes[2], attributes[3]]) & !FLAGS == kind {
            return Some(value);
        }
        attributes = attributes.get(length.next_multiple_of(4)..)?;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn attributes_are_found_unless_truncated() {
        let mut payload = Vec::new();
        put(&mut payload, 1, b"abc");
        put_nested(&mut payload, 2, |inner| put(inner, 3, &[7]));
        assert_eq!(payload.len(), 8 + 4 + 8);
        assert_eq!(find(&payload, 1), Some(&b"abc"[..]));
        assert_eq!(find(&payload, 2).and_then(|inner| find(inner, 3)), Some(&[7][..]));
        assert_eq!(find(&payload, 3), None);
        for length in 0..payload.len() {
            find(&payload[..length], 9);
            split(&payload[..length]);
        }
        assert_eq!(find(&payload[..8 + 4], 2), None, "its end is missing");
    }
}
