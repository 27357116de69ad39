//! Domain names, which are case-insensitive and case-preserving.

use std::cmp::Ordering;
use std::fmt;
use std::str::FromStr;
use std::sync::Arc;

/// Maximum length of a name, including each label's length and the final zero (RFC 1035, section 2.3.4).
const MAX_NAME_BYTES: usize = 255;
/// Maximum length of a label (RFC 1035, section 2.3.4).
const MAX_LABEL_BYTES: usize = 63;
/// Bits of a length that mark a pointer to an earlier name in the message.
const POINTER: u8 = 0xc0;

/// A domain name. Cloning is cheap.
#[derive(Clone)]
pub struct Name(
    /// The length-prefixed labels, and a final zero.
    Arc<[u8]>,
);

/// An error for an invalid domain name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("a domain name has labels of 1 to 63 bytes and at most 255 bytes")]
pub struct BadName;

impl Name {
    /// Returns the root name, which has no labels.
    pub fn root() -> Name {
        Name(Arc::from([0]))
    }

    /// Returns the name of these labels, the most specific one first.
    ///
    /// # Errors
    /// [`BadName`] if a label is empty, or if a label or the name is too long.
    pub fn from_labels<'a>(labels: impl IntoIterator<Item = &'a [u8]>) -> Result<Name, BadName> {
        let mut wire = Vec::new();
        for label in labels {
            if label.is_empty() || label.len() > MAX_LABEL_BYTES {
                return Err(BadName);
            }
            wire.push(label.len() as u8);
            wire.extend_from_slice(label);
        }
        wire.push(0);
        if wire.len() > MAX_NAME_BYTES { Err(BadName) } else { Ok(Name(wire.into())) }
    }

    /// Returns the name below this one: `web.example.com` for `web` below `example.com`.
    ///
    /// # Errors
    /// [`BadName`], as [`Name::from_labels`].
    pub fn child(&self, prefix: &str) -> Result<Name, BadName> {
        Name::from_labels(prefix.split('.').map(str::as_bytes).chain(self.labels()))
    }

    /// Returns the labels, the most specific one first.
    pub fn labels(&self) -> impl Iterator<Item = &[u8]> {
        let mut rest = &self.0[..];
        std::iter::from_fn(move || {
            let (&length, after) = rest.split_first().filter(|(length, _)| **length > 0)?;
            let (label, after) = after.split_at(usize::from(length));
            rest = after;
            Some(label)
        })
    }

    /// Returns the labels before those of `zone`, none for the zone's own name, or `None` if the name is outside of it.
    pub fn below(&self, zone: &Name) -> Option<Vec<&[u8]>> {
        let mut labels: Vec<&[u8]> = self.labels().collect();
        let end = labels.split_off(labels.len().checked_sub(zone.labels().count())?);
        end.into_iter().zip(zone.labels()).all(|(ours, theirs)| ours.eq_ignore_ascii_case(theirs)).then_some(labels)
    }

    /// Returns the name in wire format, without compression.
    pub(crate) fn wire(&self) -> &[u8] {
        &self.0
    }

    /// Reads the name at offset `at` of a message, and advances `at` past it. Returns `None` if it is malformed.
    pub(crate) fn read(message: &[u8], at: &mut usize) -> Option<Name> {
        let mut wire = Vec::new();
        let (mut position, mut lowest, mut behind) = (*at, *at, None);
        loop {
            let length = *message.get(position)?;
            if length & POINTER == POINTER {
                let target = usize::from(u16::from_be_bytes([length & !POINTER, *message.get(position + 1)?]));
                behind.get_or_insert(position + 2);
                // Each pointer must point further back, which rules out loops.
                if target >= lowest {
                    return None;
                }
                (position, lowest) = (target, target);
                continue;
            }
            let next = position + 1 + usize::from(length);
            wire.extend_from_slice(message.get(position..next)?);
            if usize::from(length) > MAX_LABEL_BYTES || wire.len() > MAX_NAME_BYTES {
                return None;
            }
            position = next;
            if length == 0 {
                *at = behind.unwrap_or(position);
                return Some(Name(wire.into()));
            }
        }
    }
}

impl FromStr for Name {
    type Err = BadName;

    /// Parses a name, which may end with a dot. Has no escapes: every dot separates labels.
    fn from_str(text: &str) -> Result<Name, BadName> {
        let text = text.strip_suffix('.').unwrap_or(text);
        Name::from_labels(text.split('.').map(str::as_bytes).filter(|_| !text.is_empty()))
    }
}

impl PartialEq for Name {
    fn eq(&self, other: &Name) -> bool {
        self.0.eq_ignore_ascii_case(&other.0)
    }
}

impl Eq for Name {}

impl Ord for Name {
    fn cmp(&self, other: &Name) -> Ordering {
        // Length bytes are below 64, so lowercasing does not change them.
        self.0.iter().map(u8::to_ascii_lowercase).cmp(other.0.iter().map(u8::to_ascii_lowercase))
    }
}

impl PartialOrd for Name {
    fn partial_cmp(&self, other: &Name) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

/// Formats the name without its final dot, and bytes other than printable ASCII as `\ddd`.
impl fmt::Display for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, label) in self.labels().enumerate() {
            if index > 0 {
                f.write_str(".")?;
            }
            for byte in label {
                match byte {
                    b'.' | b'\\' => write!(f, "\\{}", char::from(*byte))?,
                    b'!'..=b'~' => write!(f, "{}", char::from(*byte))?,
                    _ => write!(f, "\\{byte:03}")?,
                }
            }
        }
        if self.0.len() == 1 { f.write_str(".") } else { Ok(()) }
    }
}

impl fmt::Debug for Name {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &str) -> Name {
        text.parse().unwrap()
    }

    #[test]
    fn case_is_preserved_but_ignored() {
        assert_eq!(name("Web.Example.com."), name("web.example.COM"));
        assert_eq!(name("Web.Example.com").to_string(), "Web.Example.com");
        assert_eq!(name("Web.a").cmp(&name("weB.A")), Ordering::Equal);
        assert_eq!(name(".").to_string(), ".");
    }

    #[test]
    fn names_have_limits() {
        assert!("a..b".parse::<Name>().is_err());
        assert!("a".repeat(63).parse::<Name>().is_ok() && "a".repeat(64).parse::<Name>().is_err());
        let long = |last: usize| format!("{}{}", format!("{}.", "a".repeat(61)).repeat(4), "a".repeat(last));
        assert!(long(5).parse::<Name>().is_ok() && long(6).parse::<Name>().is_err());
    }

    #[test]
    fn a_name_is_below_whole_labels() {
        let labels = |text: &str, zone: &str| {
            name(text).below(&name(zone)).map(|labels| String::from_utf8(labels.join(&b'|')).unwrap())
        };
        assert_eq!(labels("a.B.c.d", "C.d").as_deref(), Some("a|B"));
        assert_eq!(labels("c.d", "c.d").as_deref(), Some(""));
        assert_eq!(labels("c.d", ".").as_deref(), Some("c|d"));
        assert_eq!(labels("xc.d", "c.d"), None);
        assert_eq!(labels("d", "c.d"), None);
    }

    #[test]
    fn pointers_must_point_backwards() {
        let read = |message: &[u8], mut at: usize| {
            Name::read(message, &mut at).map(|name| (name.to_string(), at)).unwrap_or_default()
        };
        assert_eq!(read(b"\x01a\x00\x01b\xc0\x00!", 3), ("b.a".to_owned(), 7));
        for (malformed, at) in [(&b"\x01a\xc0\x00"[..], 0), (b"\xc0\x02\x00", 0), (b"\x05a", 0), (b"\x41a\x00", 0)] {
            assert_eq!(read(malformed, at), (String::new(), 0));
        }
    }
}
