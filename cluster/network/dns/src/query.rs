//! Parses client messages into queries, and encodes their answers.
//!
//! **Invariant:** any input gets an answer within the client's size limit, or none
//! (`any_bytes_get_an_answer_that_fits`).

use crate::message::{
    Code, Edns, Header, IN, Kind, Message, PLAIN_UDP_BYTES, Question, Response, TCP_BYTES, UDP_BYTES,
};

/// How a client sent a message.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    Udp,
    Tcp,
}

/// The result of parsing a client's message.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Received {
    /// Gets no answer: it is too short, or is itself an answer, and replying could make two servers loop forever.
    Ignored,
    /// Gets this error answer, without a lookup.
    Refused(Code, Vec<u8>),
    Query(Query),
}

/// A valid query from a client.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Query {
    message: Message,
    limit: usize,
}

impl Query {
    /// Parses a client's message.
    pub fn receive(bytes: &[u8], transport: Transport) -> Received {
        let Some(header) = Header::read(bytes).filter(|header| !header.is_response) else { return Received::Ignored };
        if header.opcode != 0 {
            return Received::Refused(Code::NOTIMP, header.refuse(Code::NOTIMP));
        }
        let Some(message) = Message::decode(bytes) else {
            return Received::Refused(Code::FORMERR, header.refuse(Code::FORMERR));
        };
        let limit = match (transport, message.edns) {
            (Transport::Tcp, _) => TCP_BYTES,
            (Transport::Udp, None) => PLAIN_UDP_BYTES,
            (Transport::Udp, Some(edns)) => usize::from(edns.udp_bytes).clamp(PLAIN_UDP_BYTES, UDP_BYTES),
        };
        let query = Query { message, limit };
        let question = query.question();
        let refusal = if query.message.edns.is_some_and(|edns| edns.version > 0) {
            Code::BADVERS
        } else if question.class != IN || matches!(question.kind, Kind::AXFR | Kind::IXFR | Kind::OPT) {
            Code::REFUSED
        } else {
            return Received::Query(query);
        };
        Received::Refused(refusal, query.answer(Response::of(refusal)))
    }

    /// Returns the question.
    pub fn question(&self) -> &Question {
        &self.message.question
    }

    /// Returns whether the client requests DNSSEC records.
    pub fn wants_dnssec(&self) -> bool {
        self.message.edns.is_some_and(|edns| edns.dnssec)
    }

    /// Returns whether the client checks signatures itself.
    pub fn checks_itself(&self) -> bool {
        self.message.checking_disabled
    }

    /// Encodes the answer to the query, within the client's size limit.
    pub fn answer(&self, mut response: Response) -> Vec<u8> {
        // Only for clients that know the flag (RFC 6840, section 5.8).
        response.authenticated &= self.message.response.authenticated || self.wants_dnssec();
        let edns = self.message.edns.map(|edns| Edns { udp_bytes: UDP_BYTES as u16, version: 0, ..edns });
        let question = self.message.question.clone();
        let answer = Message {
            is_response: true,
            recursion_available: true,
            truncated: false,
            question,
            response,
            edns,
            ..self.message.clone()
        };
        answer.encode(self.limit)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::message::Record;
    use expect_test::{Expect, expect};
    use proptest::prelude::*;

    /// Answers a message with an address, repeated `count` times.
    fn answer(bytes: &[u8], transport: Transport, count: usize) -> Option<Vec<u8>> {
        match Query::receive(bytes, transport) {
            Received::Ignored => None,
            Received::Refused(_, answer) => Some(answer),
            Received::Query(query) => {
                let record = Record::address(&query.question().name, 5, "10.1.2.3".parse().unwrap());
                let answers = vec![record; count];
                Some(query.answer(Response { answers, authenticated: true, ..Response::default() }))
            }
        }
    }

    fn query(change: impl FnOnce(&mut Message)) -> Vec<u8> {
        let mut message = Message::query(7, Question::new("wEb.example.com".parse().unwrap(), Kind::A));
        change(&mut message);
        message.encode(TCP_BYTES)
    }

    fn check(bytes: &[u8], expected: Expect) {
        let answer = answer(bytes, Transport::Udp, 1).map_or("none".to_owned(), |bytes| {
            let code = bytes[3] & 0xf;
            match Message::decode(&bytes) {
                Some(it) => format!("{} {:?} ad={}", it.response.code, it.response.answers, it.response.authenticated),
                None => format!("header with code {code}, {} bytes", bytes.len()),
            }
        });
        expected.assert_eq(&answer);
    }

    #[test]
    fn invalid_queries_are_refused_or_ignored() {
        check(&query(|_| ()), expect!["NOERROR [wEb.example.com 5 A 10.1.2.3] ad=false"]);
        check(&query(|it| it.response.authenticated = true), expect!["NOERROR [wEb.example.com 5 A 10.1.2.3] ad=true"]);
        check(&query(|it| it.is_response = true), expect!["none"]);
        check(&query(|it| it.opcode = 5), expect!["header with code 4, 12 bytes"]);
        check(&query(|it| it.question.class = 3), expect!["REFUSED [] ad=false"]);
        check(&query(|it| it.question.kind = Kind::AXFR), expect!["REFUSED [] ad=false"]);
        check(
            &query(|it| it.edns = Some(Edns { udp_bytes: 0, version: 1, dnssec: false })),
            expect!["BADVERS [] ad=false"],
        );
        check(&query(|_| ())[..20], expect!["header with code 1, 12 bytes"]);
        check(&query(|_| ())[..11], expect!["none"]);
    }

    #[test]
    fn an_answer_respects_the_clients_size_limit() {
        let read = |transport, edns: Option<u16>| {
            let edns = edns.map(|udp_bytes| Edns { udp_bytes, version: 0, dnssec: false });
            let bytes = answer(&query(|it| it.edns = edns), transport, 1000).unwrap();
            let message = Message::decode(&bytes).unwrap();
            (message.response.answers.len(), message.truncated, message.edns.is_some())
        };
        assert_eq!(read(Transport::Udp, None), (29, true, false));
        assert_eq!(read(Transport::Udp, Some(100)), (29, true, true));
        assert_eq!(read(Transport::Udp, Some(9000)), (74, true, true));
        assert_eq!(read(Transport::Tcp, None), (1000, false, false));
    }

    proptest! {
        #[test]
        fn any_bytes_get_an_answer_that_fits(
            start in prop::option::of(any::<bool>()),
            bytes in prop::collection::vec(any::<u8>(), 0..600),
            count in 0..200_usize,
        ) {
            // Most random bytes are not a query, so give some the start of one.
            let bytes = match start {
                None => bytes,
                Some(false) => [&query(|_| ())[..12], &bytes].concat(),
                Some(true) => [&query(|_| ()), &bytes[..]].concat(),
            };
            if let Some(answer) = answer(&bytes, Transport::Udp, count) {
                prop_assert!(answer.len() <= UDP_BYTES && answer.starts_with(&bytes[..2]));
            }
            let _ = answer(&bytes, Transport::Tcp, count);
        }
    }
}
