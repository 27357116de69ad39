//! Encoding of DNS queries and decoding of answers (RFC 1035).

use crate::failure::{Failure, Outcome};
use std::net::{Ipv4Addr, Ipv6Addr};

/// The type of a record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Record {
    A,
    Aaaa,
    Cname,
    Ptr,
    Srv,
}

impl Record {
    fn number(self) -> u16 {
        match self {
            Record::A => 1,
            Record::Cname => 5,
            Record::Ptr => 12,
            Record::Aaaa => 28,
            Record::Srv => 33,
        }
    }
}

const HEADER: usize = 12;

/// Maximum number of compression pointers to follow in a name.
const MAX_POINTERS: usize = 16;

/// Returns the question for records of a name.
pub fn question(name: &str, record: Record) -> Vec<u8> {
    // An arbitrary ID, recursion desired, one question.
    let mut bytes = vec![0x5e, 0xa1, 1, 0, 0, 1, 0, 0, 0, 0, 0, 0];
    for label in name.trim_end_matches('.').split('.') {
        bytes.push(u8::try_from(label.len()).unwrap_or(u8::MAX));
        bytes.extend_from_slice(label.as_bytes());
    }
    bytes.push(0);
    bytes.extend_from_slice(&record.number().to_be_bytes());
    // Class IN.
    bytes.extend_from_slice(&[0, 1]);
    bytes
}

/// Returns the values of all records of this type in an answer.
///
/// # Errors
/// Fails if the message is not a valid answer.
pub fn values(answer: &[u8], record: Record) -> Outcome<Vec<String>> {
    read(answer, record).ok_or_else(|| Failure::from(format!("a name server answers {answer:02x?}")))
}

fn read(answer: &[u8], record: Record) -> Option<Vec<String>> {
    let number = |at: usize| Some(u16::from_be_bytes([*answer.get(at)?, *answer.get(at + 1)?]));
    let (_, mut at) = name(answer, HEADER)?;
    at += 4;
    let mut values = Vec::new();
    for _ in 0..number(6)? {
        let (_, end) = name(answer, at)?;
        let (kind, length) = (number(end)?, usize::from(number(end + 8)?));
        let data = end + 10;
        let bytes = answer.get(data..data + length)?;
        at = data + length;
        if kind == record.number() {
            values.push(match record {
                Record::A => Ipv4Addr::from(<[u8; 4]>::try_from(bytes).ok()?).to_string(),
                Record::Aaaa => Ipv6Addr::from(<[u8; 16]>::try_from(bytes).ok()?).to_string(),
                Record::Cname | Record::Ptr => name(answer, data)?.0,
                Record::Srv => format!("{} {}", number(data + 4)?, name(answer, data + 6)?.0),
            });
        }
    }
    Some(values)
}

/// Returns the name at this offset, and the offset after it.
fn name(message: &[u8], mut at: usize) -> Option<(String, usize)> {
    let (mut name, mut after, mut jumps) = (String::new(), None, 0);
    loop {
        let length = usize::from(*message.get(at)?);
        if length >= 0xc0 {
            after = after.or(Some(at + 2));
            at = (length & 0x3f) << 8 | usize::from(*message.get(at + 1)?);
            jumps += 1;
            if jumps > MAX_POINTERS {
                return None;
            }
        } else if length == 0 {
            return Some((name, after.unwrap_or(at + 1)));
        } else {
            name += &String::from_utf8_lossy(message.get(at + 1..at + 1 + length)?);
            name.push('.');
            at += 1 + length;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn compressed_names_in_an_answer_are_decoded() {
        let mut answer = question("a.b", Record::Cname);
        answer[7] = 2;
        // Two records for the queried name: an alias `c.b` with a compressed suffix, and an address of another type.
        answer.extend_from_slice(&[0xc0, 12, 0, 5, 0, 1, 0, 0, 0, 9, 0, 4, 1, b'c', 0xc0, 14]);
        answer.extend_from_slice(&[0xc0, 12, 0, 1, 0, 1, 0, 0, 0, 9, 0, 4, 10, 0, 0, 1]);
        assert_eq!(values(&answer, Record::Cname).unwrap(), ["c.b."]);
        assert_eq!(values(&answer, Record::A).unwrap(), ["10.0.0.1"]);
        assert!(values(&answer[..20], Record::A).is_err());
    }
}
