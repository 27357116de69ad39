//! DNS: a message that was read can be forwarded with the same answers, within the size that its receiver accepts.

use super::Outcome;
use dns::Name;
use dns::message::{Kind, Message, Question, Record};

/// Returns a query with EDNS, and a response for each kind of record.
pub fn samples() -> Vec<Vec<u8>> {
    let [name, other] = ["web.a.svc.cluster.local", "db.a.svc.cluster.local"]
        .map(|name| name.parse::<Name>().expect("the name is valid"));
    let authority = Record::authority(&name, 30, &other, &other, [1; 5]);
    let records = [
        Record::address(&name, 30, [10, 0, 0, 1].into()),
        Record::address(&name, 30, [1_u16; 8].into()),
        Record::pointing(&name, Kind::CNAME, 30, &other),
        Record::service(&name, 30, 80, &other),
        Record::text(&name, 30, &"text".repeat(50)),
    ];
    let responses = records.map(|record| {
        let mut message = Message::query(1, Question::new(name.clone(), record.kind));
        message.response.answers = vec![record.clone(); 2];
        message.response.authorities = vec![authority.clone()];
        message.response.additionals = vec![record];
        message.encode(4096)
    });
    let query = b"\0\x01\x01\0\0\x01\0\0\0\0\0\x01\x01a\0\0\x01\0\x01\0\0\x29\x10\0\0\0\x80\0\0\x06\0\x0a\0\x02ab";
    responses.into_iter().chain([query.to_vec()]).collect()
}

/// Checks a message.
pub fn check(input: &[u8]) -> Outcome {
    let message = Message::decode(input).ok_or("malformed")?;
    for limit in [512, 65_535] {
        let bytes = message.encode(limit);
        assert!(bytes.len() <= limit);
        let again = Message::decode(&bytes).expect("an encoded message is valid");
        assert!(message.response.answers.starts_with(&again.response.answers));
        assert!(again.truncated || again.response.answers == message.response.answers);
    }
    let records = message.response.answers.iter().chain(&message.response.authorities);
    Ok(records.map(|record| record.kind.to_string()).collect())
}
