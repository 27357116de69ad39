//! WebSocket and SPDY: the handler of a session or a port forward returns once its client has disconnected.
//!
//! The first byte of an input selects the protocol, and the client sends the rest. Connections are in memory.

use super::Outcome;
use http::{HeaderMap, HeaderValue};
use std::future::{pending, ready};
use std::io::{self, Cursor};
use std::pin::pin;
use std::task::{Context, Poll, Waker};
use streams::{Duplex, Forwarded, Session, StreamPurpose, Streams};
use tokio::io::{join, sink};

/// Poll limit. It exceeds the size of the largest input in bytes.
const MAX_POLLS: usize = 100_000;

/// The values of `Upgrade` and of the protocol's header, and the purpose of the connection.
type Protocols = &'static [(&'static str, &'static str, StreamPurpose)];

/// The protocols over WebSocket.
pub const WEBSOCKET: Protocols = &[
    ("websocket", "v5.channel.k8s.io", StreamPurpose::Session),
    ("websocket", "base64.channel.k8s.io", StreamPurpose::Session),
    ("websocket", "v4.channel.k8s.io", StreamPurpose::Ports),
    ("websocket", "SPDY/3.1+portforward.k8s.io", StreamPurpose::Ports),
];
/// The protocols over SPDY.
pub const SPDY: Protocols = &[
    ("SPDY/3.1", "v4.channel.k8s.io", StreamPurpose::Session),
    ("SPDY/3.1", "portforward.k8s.io", StreamPurpose::Ports),
];

const RESIZE: &[u8] = br#"{"Width":80,"Height":24}"#;

/// Returns a conversation for each of [`WEBSOCKET`].
pub fn websocket_samples() -> Vec<Vec<u8>> {
    // A mask of zeros leaves the payload open to mutation.
    let frame = |head: u8, payload: &[u8]| [&[head, 0x80 | payload.len() as u8, 0, 0, 0, 0][..], payload].concat();
    let fragments = [frame(0x02, b"\0in"), frame(0x89, b"ping"), frame(0x80, b"put")].concat();
    let (resize, close) = (frame(0x82, &[&[4][..], RESIZE].concat()), frame(0x88, b"\x03\xe8"));
    let long = [&[0x82, 0xfe, 0, 126][..], &[0; 130]].concat();
    let tunnel = spdy_ports().chunks(100).flat_map(|chunk| frame(0x82, chunk)).collect();
    vec![
        [vec![0], fragments.clone(), resize, long, frame(0x82, b"\xff\0"), close.clone()].concat(),
        [vec![1], frame(0x01, b"0aW5"), frame(0x80, b"wdXQ="), close.clone()].concat(),
        [vec![2], fragments, frame(0x82, b"\x02more"), close.clone()].concat(),
        [vec![3], tunnel, close].concat(),
    ]
}

/// Returns a conversation for each of [`SPDY`].
pub fn spdy_samples() -> Vec<Vec<u8>> {
    let streams = [(1, "error"), (3, "stdin"), (5, "stdout"), (7, "resize")].map(|(id, kind)| open(id, kind));
    let (ping, settings, go_away) = (control(6, &[0, 0, 0, 1]), control(4, &[0; 4]), control(7, &[0; 8]));
    let session = [vec![0], streams.concat(), data(7, RESIZE), ping, settings, data(3, b"input"), go_away];
    vec![session.concat(), [vec![1], spdy_ports()].concat()]
}

fn spdy_ports() -> Vec<u8> {
    [open(1, "error"), open(3, "data"), data(3, b"request"), control(3, &[0, 0, 0, 3, 0, 0, 0, 5])].concat()
}

/// Returns a SYN_STREAM frame. Its headers are a stored block of zlib, which leaves them open to mutation.
fn open(id: u8, kind: &str) -> Vec<u8> {
    let mut block = vec![0, 0, 0, 3];
    for text in ["streamtype", kind, "port", "80", "requestid", "0"] {
        block.extend([0, 0, 0, text.len() as u8].into_iter().chain(text.bytes()));
    }
    let zlib: &[u8] = if id == 1 { &[0x78, 0x01] } else { &[] };
    let length = block.len() as u8;
    control(1, &[&[0, 0, 0, id][..], &[0; 6], zlib, &[0, length, 0, !length, 0xff], &block].concat())
}

fn control(kind: u8, body: &[u8]) -> Vec<u8> {
    [&[0x80, 3, 0, kind, 0, 0, 0, body.len() as u8][..], body].concat()
}

fn data(id: u8, body: &[u8]) -> Vec<u8> {
    [&[0, 0, 0, id, 1, 0, 0, body.len() as u8][..], body].concat()
}

/// Serves a client that sends `input` and disconnects.
pub fn check(protocols: Protocols, input: &[u8]) -> Outcome {
    let (choice, sent) = input.split_first().ok_or("empty")?;
    let (upgrade, protocol, purpose) = protocols[usize::from(*choice) % protocols.len()];
    let mut headers = HeaderMap::new();
    for (name, value) in [
        ("connection", "upgrade"),
        ("upgrade", upgrade),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("sec-websocket-version", "13"),
        ("sec-websocket-protocol", protocol),
        ("x-stream-protocol-version", protocol),
    ] {
        headers.insert(name, HeaderValue::from_static(value));
    }
    let negotiated = streams::negotiate(&headers, purpose).expect("the protocol is known");
    let client = join(Cursor::new(sent.to_vec()), sink());
    if matches!(purpose, StreamPurpose::Ports) {
        let forwarded = Forwarded { ports: vec![80, 81], ..Forwarded::default() };
        let connect = |_| ready(io::Result::Ok(Box::new(join(&b"response"[..], sink())) as Box<dyn Duplex>));
        finish(streams::serve_ports(client, &negotiated, &forwarded, connect, |_| pending::<()>()))?;
    } else {
        let (resize, _sizes) = tokio::sync::mpsc::channel(MAX_POLLS);
        let session = Session {
            stdin: Some(Box::new(sink())),
            stdout: Some(Box::new(&b"output"[..])),
            stderr: None,
            resize: Some(resize),
            exit: Box::pin(ready(Ok(0))),
        };
        let wanted = Streams { stdin: true, stdout: true, stderr: false, tty: true };
        finish(streams::serve_session(client, &negotiated, wanted, session, |_| pending::<()>()))?;
    }
    Ok(protocol.to_owned())
}

fn finish<T>(server: impl Future<Output = T>) -> T {
    let mut server = pin!(server);
    for _ in 0..MAX_POLLS {
        if let Poll::Ready(result) = server.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return result;
        }
    }
    panic!("the server outlives its client");
}
