//! A minimal D-Bus client, which learns from systemd that the machine is about to shut down.
//!
//! ```text
//! authentication(), subscription() ─▶ bus: user id, then Hello, then the signal to forward
//! bus ─▶ Reader::push(bytes) ─▶ true: the shutdown waits for its inhibitors; false: it was cancelled
//! ```

/// The socket of the system bus.
pub const SOCKET: &str = "/run/dbus/system_bus_socket";
/// Rule that selects the signal to forward.
const RULE: &str = "type='signal',interface='org.freedesktop.login1.Manager',member='PrepareForShutdown'";
/// The signal's name as it appears in a message.
const MEMBER: &[u8] = b"PrepareForShutdown\0";
/// Size limit of a message. Those of the bus itself have a few hundred bytes.
const MAX_MESSAGE_BYTES: usize = 64 * 1024;

const CALL: u8 = 1;
const SIGNAL: u8 = 4;
/// Length of a header up to its fields.
const FIXED_HEADER_BYTES: usize = 16;

/// Returns a client's first message, for the user with this id. The bus replies with a line.
pub fn authentication(uid: u32) -> Vec<u8> {
    // The id is sent as text, with each character in hexadecimal.
    let uid = hex::encode(uid.to_string());
    format!("\0AUTH EXTERNAL {uid}\r\n").into_bytes()
}

/// Returns the messages that follow once the bus has accepted the user.
pub fn subscription() -> Vec<u8> {
    let mut said = b"BEGIN\r\n".to_vec();
    said.extend(call(1, "Hello", None));
    said.extend(call(2, "AddMatch", Some(RULE)));
    said
}

/// Returns a call to the bus itself, with at most one text as its argument.
fn call(serial: u32, member: &str, argument: Option<&str>) -> Vec<u8> {
    let mut body = Vec::new();
    if let Some(argument) = argument {
        put_text(&mut body, argument);
    }
    let mut fields = Vec::new();
    let mut put = |code: u8, kind: u8, value: &str| {
        pad(&mut fields, 8);
        fields.extend([code, 1, kind, 0]);
        if kind == b'g' {
            fields.extend([length_of(value).to_le_bytes()[0]]);
            fields.extend(value.as_bytes());
            fields.push(0);
        } else {
            put_text(&mut fields, value);
        }
    };
    put(1, b'o', "/org/freedesktop/DBus");
    put(2, b's', "org.freedesktop.DBus");
    put(3, b's', member);
    put(6, b's', "org.freedesktop.DBus");
    if argument.is_some() {
        put(8, b'g', "s");
    }
    let mut message = vec![b'l', CALL, 0, 1];
    for number in [u32::try_from(body.len()).unwrap_or(0), serial, u32::try_from(fields.len()).unwrap_or(0)] {
        message.extend(number.to_le_bytes());
    }
    message.extend(fields);
    pad(&mut message, 8);
    message.extend(body);
    message
}

fn put_text(out: &mut Vec<u8>, text: &str) {
    out.extend(length_of(text).to_le_bytes());
    out.extend(text.as_bytes());
    out.push(0);
}

fn length_of(text: &str) -> u32 {
    u32::try_from(text.len()).unwrap_or(0)
}

fn pad(out: &mut Vec<u8>, to: usize) {
    out.resize(out.len().next_multiple_of(to), 0);
}

/// A parser for the messages of the bus.
#[derive(Debug, Default)]
pub struct Reader(Vec<u8>);

impl Reader {
    /// Parses more bytes. Returns the content of the last signal among them: whether the machine is about to shut down.
    ///
    /// # Errors
    /// Fails if this is not D-Bus, or a part of it that is not supported here.
    pub fn push(&mut self, bytes: &[u8]) -> Result<Option<bool>, String> {
        self.0.extend(bytes);
        let mut said = None;
        while let Some((kind, fields, length)) = self.header()? {
            let body = FIXED_HEADER_BYTES + fields.next_multiple_of(8);
            if self.0.len() < body + length {
                break;
            }
            let is_it = self.0[FIXED_HEADER_BYTES..FIXED_HEADER_BYTES + fields]
                .windows(MEMBER.len())
                .any(|window| window == MEMBER);
            if kind == SIGNAL && is_it && length >= 4 {
                said = Some(self.number(body) != 0);
            }
            self.0.drain(..body + length);
        }
        Ok(said)
    }

    /// Returns the type of the first message, and the lengths of its fields and its body.
    fn header(&self) -> Result<Option<(u8, usize, usize)>, String> {
        if self.0.len() < FIXED_HEADER_BYTES {
            return Ok(None);
        }
        if self.0[0] != b'l' && self.0[0] != b'B' {
            return Err("invalid D-Bus message".to_owned());
        }
        let (length, fields) = (self.number(4), self.number(12));
        if length > MAX_MESSAGE_BYTES || fields > MAX_MESSAGE_BYTES {
            return Err(format!("D-Bus message of {} bytes is too long", length.saturating_add(fields)));
        }
        Ok(Some((self.0[1], fields, length)))
    }

    /// Returns a number that is in the byte order of the message.
    fn number(&self, at: usize) -> usize {
        let bytes = [self.0[at], self.0[at + 1], self.0[at + 2], self.0[at + 3]];
        let number = if self.0[0] == b'l' { u32::from_le_bytes(bytes) } else { u32::from_be_bytes(bytes) };
        usize::try_from(number).unwrap_or(usize::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the signal as dbus-daemon forwards it.
    fn signal(shutting_down: bool) -> Vec<u8> {
        let mut message = b"l\x04\x01\x01\x04\0\0\0\x02\0\0\0}\0\0\0".to_vec();
        message.extend(b"\x01\x01o\0\x17\0\0\0/org/freedesktop/login1\0");
        message.extend(b"\x02\x01s\0\x1e\0\0\0org.freedesktop.login1.Manager\0\0");
        message.extend(b"\x03\x01s\0\x12\0\0\0PrepareForShutdown\0\0\0\0\0\0");
        message.extend(b"\x08\x01g\0\x01b\0\0\x07\x01s\0\x04\0\0\0:1.1\0\0\0\0");
        message.extend([u8::from(shutting_down), 0, 0, 0]);
        message
    }

    #[test]
    fn the_signal_is_parsed_across_chunk_boundaries() {
        let mut all = call(1, "NameAcquired", Some(":1.3"));
        all.extend(signal(true));
        for cut in 0..all.len() {
            let mut reader = Reader::default();
            let (one, other) = (reader.push(&all[..cut]), reader.push(&all[cut..]));
            assert_eq!((one, other), (Ok(None), Ok(Some(true))), "cut at {cut}");
        }
        assert_eq!(Reader::default().push(&signal(false)), Ok(Some(false)));
    }

    #[test]
    fn invalid_messages_are_rejected() {
        assert!(Reader::default().push(b"ERROR nobody is here").is_err());
        assert!(Reader::default().push(&[b'l', 1, 0, 1, 255, 255, 255, 255, 0, 0, 0, 0, 0, 0, 0, 0]).is_err());
    }

    #[test]
    fn calls_are_encoded_as_specified() {
        assert_eq!(authentication(1000), b"\0AUTH EXTERNAL 31303030\r\n");
        let hello = call(1, "Hello", None);
        assert_eq!(hello[..16], [b'l', 1, 0, 1, 0, 0, 0, 0, 1, 0, 0, 0, 109, 0, 0, 0]);
        assert_eq!(hello.len(), 128);
    }
}
