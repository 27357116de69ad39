//! Messages of the DNS protocol (RFC 1035), with the size and the DNSSEC flag of EDNS0 (RFC 6891).
//!
//! Record data is kept as bytes without compressed names, so that records of unknown types are passed on unchanged.
//!
//! **Invariant:** no input makes [`Message::decode`] panic (`any_bytes_are_read_or_refused`), and [`Message::encode`]
//! never exceeds its limit (`oversized_messages_are_truncated_and_flagged`).

use crate::name::Name;
use std::collections::BTreeMap;
use std::fmt;
use std::net::{IpAddr, Ipv4Addr, Ipv6Addr};
use std::sync::Arc;

/// Length of the header.
pub(crate) const HEADER_BYTES: usize = 12;
/// Maximum message size over UDP without EDNS (RFC 1035, section 2.3.4).
pub const PLAIN_UDP_BYTES: usize = 512;
/// Maximum message size over UDP with EDNS, chosen to avoid fragmentation (DNS Flag Day 2020).
pub const UDP_BYTES: usize = 1232;
/// Maximum message size over TCP, where the length prefix has two bytes.
pub const TCP_BYTES: usize = 65_535;
/// Length of the record that carries EDNS, without options.
const EDNS_BYTES: usize = 11;
/// Compression pointers can only refer to offsets below this.
const POINTER_LIMIT: usize = 0x4000;

/// The Internet class.
pub const IN: u16 = 1;
/// Priority and weight of all SRV records: endpoints are equal.
const PRIORITY: u16 = 0;
const WEIGHT: u16 = 100;

const RESPONSE: u16 = 1 << 15;
const AUTHORITATIVE: u16 = 1 << 10;
const TRUNCATED: u16 = 1 << 9;
const RECURSION_DESIRED: u16 = 1 << 8;
const RECURSION_AVAILABLE: u16 = 1 << 7;
const AUTHENTICATED: u16 = 1 << 5;
const CHECKING_DISABLED: u16 = 1 << 4;
/// The DNSSEC OK flag in the EDNS record.
const DNSSEC: u32 = 1 << 15;

/// Type of a record or a question.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct Kind(pub u16);

/// Defines named constants for a numeric type, and its formatting.
macro_rules! named {
    ($type:ident: $($name:ident = $number:literal,)*) => {
        impl $type {
            $(pub const $name: $type = $type($number);)*
        }

        impl fmt::Display for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                match self.0 {
                    $($number => f.write_str(stringify!($name)),)*
                    other => write!(f, "{}{other}", stringify!($type).to_uppercase()),
                }
            }
        }

        impl fmt::Debug for $type {
            fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
                fmt::Display::fmt(self, f)
            }
        }
    };
}

named! { Kind:
    A = 1, NS = 2, CNAME = 5, SOA = 6, PTR = 12, MX = 15, TXT = 16, RP = 17, AFSDB = 18, AAAA = 28, SRV = 33,
    DNAME = 39, OPT = 41, IXFR = 251, AXFR = 252, ANY = 255,
}

/// Response code, with its extension by EDNS.
#[derive(Clone, Copy, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Code(pub u16);

named! { Code:
    NOERROR = 0, FORMERR = 1, SERVFAIL = 2, NXDOMAIN = 3, NOTIMP = 4, REFUSED = 5, BADVERS = 16,
}

/// Question of a message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Question {
    pub name: Name,
    pub kind: Kind,
    pub class: u16,
}

/// A resource record.
#[derive(Clone, PartialEq, Eq)]
pub struct Record {
    pub name: Name,
    pub kind: Kind,
    pub class: u16,
    pub ttl_s: u32,
    /// The data, in which no name is compressed.
    pub data: Arc<[u8]>,
}

/// The contents of a message besides its question.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Response {
    pub code: Code,
    /// True if the answer comes from the server of the zone.
    pub authoritative: bool,
    /// True if the data was authenticated by DNSSEC.
    pub authenticated: bool,
    pub answers: Vec<Record>,
    pub authorities: Vec<Record>,
    pub additionals: Vec<Record>,
}

impl Response {
    /// Returns a response without records.
    pub fn of(code: Code) -> Response {
        Response { code, ..Response::default() }
    }
}

/// The EDNS parameters of a message's sender.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Edns {
    /// Maximum message size that it accepts over UDP.
    pub udp_bytes: u16,
    pub version: u8,
    /// True if it requests DNSSEC records.
    pub dnssec: bool,
}

/// A message with one question.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub id: u16,
    pub is_response: bool,
    /// 0 for a query.
    pub opcode: u8,
    pub truncated: bool,
    pub recursion_desired: bool,
    pub recursion_available: bool,
    pub checking_disabled: bool,
    pub question: Question,
    pub response: Response,
    pub edns: Option<Edns>,
}

impl Question {
    /// Returns the question for the records of a name, in the Internet class.
    pub fn new(name: Name, kind: Kind) -> Question {
        Question { name, kind, class: IN }
    }
}

impl Message {
    /// Returns the query for a question, over UDP or TCP.
    pub fn query(id: u16, question: Question) -> Message {
        Message {
            id,
            is_response: false,
            opcode: 0,
            truncated: false,
            recursion_desired: true,
            recursion_available: false,
            checking_disabled: false,
            question,
            response: Response::default(),
            edns: Some(Edns { udp_bytes: UDP_BYTES as u16, version: 0, dnssec: false }),
        }
    }

    /// Parses a message. Returns `None` if it is malformed, or does not have exactly one question.
    pub fn decode(bytes: &[u8]) -> Option<Message> {
        let mut reader = Reader { bytes, at: 0 };
        let (id, flags) = (reader.u16()?, reader.u16()?);
        let [questions, answers, authorities, additionals] =
            [reader.u16()?, reader.u16()?, reader.u16()?, reader.u16()?];
        if questions != 1 {
            return None;
        }
        let question = Question { name: reader.name()?, kind: Kind(reader.u16()?), class: reader.u16()? };
        let mut response = Response {
            code: Code(flags & 0xf),
            authoritative: flags & AUTHORITATIVE != 0,
            authenticated: flags & AUTHENTICATED != 0,
            answers: reader.records(answers)?,
            authorities: reader.records(authorities)?,
            additionals: reader.records(additionals)?,
        };
        let mut edns = None;
        if let Some(at) = response.additionals.iter().position(|record| record.kind == Kind::OPT) {
            let record = response.additionals.remove(at);
            if record.name.labels().next().is_some() || response.additionals.iter().any(|it| it.kind == Kind::OPT) {
                return None;
            }
            let [extension, version, _, _] = record.ttl_s.to_be_bytes();
            response.code.0 |= u16::from(extension) << 4;
            edns = Some(Edns { udp_bytes: record.class, version, dnssec: record.ttl_s & DNSSEC != 0 });
        }
        Some(Message {
            id,
            is_response: flags & RESPONSE != 0,
            opcode: opcode(flags),
            truncated: flags & TRUNCATED != 0,
            recursion_desired: flags & RECURSION_DESIRED != 0,
            recursion_available: flags & RECURSION_AVAILABLE != 0,
            checking_disabled: flags & CHECKING_DISABLED != 0,
            question,
            response,
            edns,
        })
    }

    /// Encodes the message in at most `limit` bytes; a limit below [`PLAIN_UDP_BYTES`] is raised to it. Omits the
    /// records that do not fit, and marks the message as truncated unless only additional records are missing.
    pub fn encode(&self, limit: usize) -> Vec<u8> {
        let limit = limit.clamp(PLAIN_UDP_BYTES, TCP_BYTES) - if self.edns.is_some() { EDNS_BYTES } else { 0 };
        let mut writer = Writer { bytes: vec![0; HEADER_BYTES], names: BTreeMap::new() };
        writer.name(&self.question.name);
        writer.u16(self.question.kind.0);
        writer.u16(self.question.class);
        let sections = [&self.response.answers, &self.response.authorities, &self.response.additionals];
        let mut written = [0_u16; 3];
        let mut overflow = None;
        'sections: for (section, records) in sections.into_iter().enumerate() {
            for record in records {
                let before = writer.bytes.len();
                writer.record(record);
                if writer.bytes.len() > limit {
                    writer.bytes.truncate(before);
                    overflow = Some(section);
                    // Nothing but EDNS follows, so no name points to what was just removed.
                    break 'sections;
                }
                written[section] += 1;
            }
        }
        let truncated = self.truncated || overflow.is_some_and(|section| section < 2);
        if let Some(edns) = self.edns {
            let dnssec = if edns.dnssec { DNSSEC } else { 0 };
            writer.bytes.push(0);
            writer.u16(Kind::OPT.0);
            writer.u16(edns.udp_bytes);
            writer.u32(u32::from(self.response.code.0 >> 4) << 24 | u32::from(edns.version) << 16 | dnssec);
            writer.u16(0);
            written[2] += 1;
        }
        let flags = [
            (self.is_response, RESPONSE),
            (self.response.authoritative, AUTHORITATIVE),
            (truncated, TRUNCATED),
            (self.recursion_desired, RECURSION_DESIRED),
            (self.recursion_available, RECURSION_AVAILABLE),
            (self.response.authenticated, AUTHENTICATED),
            (self.checking_disabled, CHECKING_DISABLED),
        ];
        let flags = flags.into_iter().filter(|(set, _)| *set).fold(0, |flags, (_, flag)| flags | flag);
        let flags = flags | u16::from(self.opcode & 0xf) << 11 | self.response.code.0 & 0xf;
        for (at, value) in [self.id, flags, 1, written[0], written[1], written[2]].into_iter().enumerate() {
            writer.bytes[at * 2..at * 2 + 2].copy_from_slice(&value.to_be_bytes());
        }
        writer.bytes
    }
}

/// The header of a query.
pub(crate) struct Header {
    pub id: u16,
    pub is_response: bool,
    pub opcode: u8,
    flags: u16,
}

impl Header {
    /// Reads the header of a message that may be malformed after it. Returns `None` if the message is shorter.
    pub fn read(bytes: &[u8]) -> Option<Header> {
        let header = bytes.get(..HEADER_BYTES)?;
        let flags = u16::from_be_bytes([header[2], header[3]]);
        let id = u16::from_be_bytes([header[0], header[1]]);
        Some(Header { id, is_response: flags & RESPONSE != 0, opcode: opcode(flags), flags })
    }

    /// Returns a header-only answer, for a query whose question cannot be echoed.
    pub fn refuse(&self, code: Code) -> Vec<u8> {
        let flags = RESPONSE | self.flags & (0xf << 11 | RECURSION_DESIRED) | code.0 & 0xf;
        let mut bytes = vec![0; HEADER_BYTES];
        bytes[..2].copy_from_slice(&self.id.to_be_bytes());
        bytes[2..4].copy_from_slice(&flags.to_be_bytes());
        bytes
    }
}

fn opcode(flags: u16) -> u8 {
    (flags >> 11 & 0xf) as u8
}

struct Reader<'a> {
    bytes: &'a [u8],
    at: usize,
}

impl Reader<'_> {
    fn take<const N: usize>(&mut self) -> Option<[u8; N]> {
        let taken = self.bytes.get(self.at..self.at + N)?.try_into().ok()?;
        self.at += N;
        Some(taken)
    }

    fn u16(&mut self) -> Option<u16> {
        self.take().map(u16::from_be_bytes)
    }

    fn name(&mut self) -> Option<Name> {
        Name::read(self.bytes, &mut self.at)
    }

    fn records(&mut self, count: u16) -> Option<Vec<Record>> {
        (0..count).map(|_| self.record()).collect()
    }

    fn record(&mut self) -> Option<Record> {
        let (name, kind, class) = (self.name()?, Kind(self.u16()?), self.u16()?);
        let ttl_s = self.take().map(u32::from_be_bytes)?;
        let length = usize::from(self.u16()?);
        let end = self.at + length;
        let data = self.data(kind, end)?;
        Some(Record { name, kind, class, ttl_s, data: data.into() })
    }

    /// Reads data up to `end`, and expands the names that senders may compress (RFC 3597, section 4).
    fn data(&mut self, kind: Kind, end: usize) -> Option<Vec<u8>> {
        let (fixed, names) = match kind {
            Kind::NS | Kind::CNAME | Kind::PTR | Kind::DNAME => (0, 1),
            Kind::SOA | Kind::RP => (0, 2),
            Kind::MX | Kind::AFSDB => (2, 1),
            Kind::SRV => (6, 1),
            // A new type may not have compressed names.
            _ => (0, 0),
        };
        let mut data = self.bytes.get(self.at..self.at + fixed)?.to_vec();
        self.at += fixed;
        for _ in 0..names {
            data.extend_from_slice(self.name()?.wire());
        }
        data.extend_from_slice(self.bytes.get(self.at..end)?);
        self.at = end;
        Some(data)
    }
}

struct Writer {
    bytes: Vec<u8>,
    /// Offsets of the written names and all their suffixes, in lower case.
    names: BTreeMap<Vec<u8>, u16>,
}

impl Writer {
    fn u16(&mut self, value: u16) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    fn u32(&mut self, value: u32) {
        self.bytes.extend_from_slice(&value.to_be_bytes());
    }

    /// Writes a name with compression. The name of the question therefore has the client's case wherever it is
    /// repeated.
    fn name(&mut self, name: &Name) {
        let (wire, lower) = (name.wire(), name.wire().to_ascii_lowercase());
        let mut at = 0;
        while wire[at] > 0 {
            if let Some(position) = self.names.get(&lower[at..]) {
                return self.u16(0xc000 | position);
            }
            if self.bytes.len() < POINTER_LIMIT {
                self.names.insert(lower[at..].to_vec(), self.bytes.len() as u16);
            }
            let next = at + 1 + usize::from(wire[at]);
            self.bytes.extend_from_slice(&wire[at..next]);
            at = next;
        }
        self.bytes.push(0);
    }

    fn record(&mut self, record: &Record) {
        self.name(&record.name);
        self.u16(record.kind.0);
        self.u16(record.class);
        self.u32(record.ttl_s);
        self.u16(record.data.len() as u16);
        self.bytes.extend_from_slice(&record.data);
    }
}

impl Record {
    fn new(name: &Name, kind: Kind, ttl_s: u32, data: &[&[u8]]) -> Record {
        Record { name: name.clone(), kind, class: IN, ttl_s, data: data.concat().into() }
    }

    /// Returns an A or AAAA record.
    pub fn address(name: &Name, ttl_s: u32, ip: IpAddr) -> Record {
        match ip {
            IpAddr::V4(ip) => Record::new(name, Kind::A, ttl_s, &[&ip.octets()]),
            IpAddr::V6(ip) => Record::new(name, Kind::AAAA, ttl_s, &[&ip.octets()]),
        }
    }

    /// Returns a record whose data is a name: `NS`, `CNAME` or `PTR`.
    pub fn pointing(name: &Name, kind: Kind, ttl_s: u32, to: &Name) -> Record {
        Record::new(name, kind, ttl_s, &[to.wire()])
    }

    /// Returns an SRV record.
    pub fn service(name: &Name, ttl_s: u32, port: u16, target: &Name) -> Record {
        let numbers = [PRIORITY, WEIGHT, port].map(u16::to_be_bytes).concat();
        Record::new(name, Kind::SRV, ttl_s, &[&numbers, target.wire()])
    }

    /// Returns a TXT record. `text` has at most 255 bytes.
    pub fn text(name: &Name, ttl_s: u32, text: &str) -> Record {
        Record::new(name, Kind::TXT, ttl_s, &[&[text.len() as u8], text.as_bytes()])
    }

    /// Returns the SOA record of the zone `name`. `numbers` are serial, refresh, retry, expire and minimum.
    pub fn authority(name: &Name, ttl_s: u32, server: &Name, mailbox: &Name, numbers: [u32; 5]) -> Record {
        let numbers = numbers.map(u32::to_be_bytes).concat();
        Record::new(name, Kind::SOA, ttl_s, &[server.wire(), mailbox.wire(), &numbers])
    }

    /// Returns the target name of a CNAME or SRV record.
    pub(crate) fn target(&self) -> Option<Name> {
        let mut at = match self.kind {
            Kind::CNAME => 0,
            Kind::SRV => 6,
            _ => return None,
        };
        Name::read(&self.data, &mut at)
    }

    /// Returns the MINIMUM field of an SOA record: the TTL of negative answers, in seconds.
    pub(crate) fn minimum_s(&self) -> Option<u32> {
        let last = self.data.last_chunk().filter(|_| self.kind == Kind::SOA)?;
        Some(u32::from_be_bytes(*last))
    }

    /// Formats the data, or returns `None` if its type has no format here or the data is malformed.
    fn data_text(&self) -> Option<String> {
        let mut reader = Reader { bytes: &self.data, at: 0 };
        Some(match self.kind {
            Kind::A => Ipv4Addr::from(reader.take::<4>()?).to_string(),
            Kind::AAAA => Ipv6Addr::from(reader.take::<16>()?).to_string(),
            Kind::NS | Kind::CNAME | Kind::PTR => reader.name()?.to_string(),
            Kind::SRV => format!("{} {} {} {}", reader.u16()?, reader.u16()?, reader.u16()?, reader.name()?),
            Kind::TXT => format!("{:?}", String::from_utf8_lossy(self.data.get(1..)?)),
            Kind::SOA => format!("{} {} minimum {}", reader.name()?, reader.name()?, self.minimum_s()?),
            _ => return None,
        })
    }
}

/// Formats a record as in a zone file: `web.example.com 5 A 10.1.2.3`.
impl fmt::Debug for Record {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let data = self.data_text().unwrap_or_else(|| format!("{:02x?}", self.data));
        write!(f, "{} {} {} {data}", self.name, self.ttl_s, self.kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    fn names() -> impl Strategy<Value = Name> {
        prop::collection::vec("[a-cA-C]{1,3}", 0..4).prop_map(|labels| labels.join(".").parse().unwrap())
    }

    fn records() -> impl Strategy<Value = Record> {
        let data = prop_oneof![
            any::<u32>().prop_map(|ip| (Kind::A, ip.to_be_bytes().to_vec())),
            names().prop_map(|name| (Kind::CNAME, name.wire().to_vec())),
            (any::<[u8; 6]>(), names()).prop_map(|(numbers, name)| (Kind::SRV, [&numbers, name.wire()].concat())),
            prop::collection::vec(any::<u8>(), 0..300).prop_map(|bytes| (Kind(999), bytes)),
        ];
        (names(), any::<u32>(), data).prop_map(|(name, ttl_s, (kind, data))| Record {
            name,
            kind,
            class: IN,
            ttl_s,
            data: data.into(),
        })
    }

    fn messages() -> impl Strategy<Value = Message> {
        let sections = || prop::collection::vec(records(), 0..8);
        let edns = prop::option::of((any::<u16>(), any::<bool>()));
        let flags = any::<[bool; 7]>();
        (any::<u16>(), flags, names(), 0..16_u16, (sections(), sections(), sections()), edns).prop_map(
            |(id, flags, name, code, (answers, authorities, additionals), edns)| Message {
                id,
                is_response: flags[0],
                opcode: 0,
                truncated: flags[1],
                recursion_desired: flags[2],
                recursion_available: flags[3],
                checking_disabled: flags[4],
                question: Question { name, kind: Kind::A, class: IN },
                response: Response {
                    code: Code(code),
                    authoritative: flags[5],
                    authenticated: flags[6],
                    answers,
                    authorities,
                    additionals,
                },
                edns: edns.map(|(udp_bytes, dnssec)| Edns { udp_bytes, version: 0, dnssec }),
            },
        )
    }

    proptest! {
        #[test]
        fn dns_messages_round_trip(message in messages()) {
            prop_assert_eq!(Message::decode(&message.encode(TCP_BYTES)), Some(message));
        }

        #[test]
        fn oversized_messages_are_truncated_and_flagged(message in messages(), limit in 0..3000_usize) {
            let bytes = message.encode(limit);
            prop_assert!(bytes.len() <= limit.max(PLAIN_UDP_BYTES));
            let read = Message::decode(&bytes).unwrap();
            prop_assert!(message.response.answers.starts_with(&read.response.answers));
            let complete = read.response.answers == message.response.answers
                && read.response.authorities == message.response.authorities;
            prop_assert_eq!(read.truncated, message.truncated || !complete);
            prop_assert_eq!(read.edns, message.edns);
        }

        #[test]
        fn any_bytes_are_read_or_refused(bytes in prop::collection::vec(any::<u8>(), 0..200)) {
            let _ = Message::decode(&bytes);
        }

        #[test]
        fn damaged_messages_are_read_or_refused(
            message in messages(),
            damage in prop::collection::vec((any::<prop::sample::Index>(), any::<u8>()), 1..6),
        ) {
            let mut bytes = message.encode(TCP_BYTES);
            for (at, byte) in damage {
                let at = at.index(bytes.len());
                bytes[at] = byte;
            }
            if let Some(read) = Message::decode(&bytes) {
                let _ = format!("{read:?}");
                prop_assert!(read.encode(UDP_BYTES).len() <= UDP_BYTES);
            }
        }
    }
}
