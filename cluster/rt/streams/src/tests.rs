//! Tests of both ends against each other, in memory.

use crate::headers::Headers;
use crate::input::Input;
use crate::spdy::{self, Frame};
use crate::wire::{ERROR, RESIZE, STDERR, STDIN, STDOUT};
use crate::{Duplex, Error, Forwarded, Session, Size, StreamPurpose, Streams, websocket};
use bytes::Bytes;
use http::{HeaderMap, HeaderName, HeaderValue};
use std::future::{Future, pending};
use std::io;
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::task::{Context, Poll, Waker};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWriteExt, DuplexStream, duplex};
use tokio::sync::{mpsc, oneshot};

/// More polls than any test needs: a test that is still not done then is stuck.
const MAX_POLLS: usize = 10_000_000;

/// Runs a test to completion on this thread. No test waits for anything outside it.
pub(crate) fn run<F: Future>(test: F) -> F::Output {
    let mut test = pin!(test);
    for _ in 0..MAX_POLLS {
        if let Poll::Ready(done) = test.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            return done;
        }
    }
    panic!("the test hangs");
}

/// A `sleep` that never completes.
async fn never(_: Duration) {
    pending().await
}

const TERMINAL: Streams = Streams { stdin: true, stdout: true, stderr: false, tty: true };
const COMMAND: Streams = Streams { stdin: true, stdout: true, stderr: true, tty: false };

/// The far end of a session, where the command runs.
struct Command {
    stdin: DuplexStream,
    stdout: DuplexStream,
    stderr: DuplexStream,
    sizes: mpsc::Receiver<Size>,
    exit: oneshot::Sender<Result<i32, String>>,
}

fn command(streams: Streams) -> (Session, Command) {
    let (near, far): (Vec<_>, Vec<_>) = (0..3).map(|_| duplex(4096)).unzip();
    let ([stdin, stdout, stderr], [far_stdin, far_stdout, far_stderr]) =
        (<[_; 3]>::try_from(near).unwrap(), <[_; 3]>::try_from(far).unwrap());
    let ((resize, sizes), (exit, exited)) = (mpsc::channel(4), oneshot::channel());
    let session = Session {
        stdin: streams.stdin.then_some(Box::new(stdin)),
        stdout: streams.stdout.then_some(Box::new(stdout)),
        stderr: streams.stderr.then_some(Box::new(stderr)),
        resize: streams.tty.then_some(resize),
        exit: Box::pin(async { exited.await.unwrap_or_else(|_| Err("killed".to_owned())) }),
    };
    (session, Command { stdin: far_stdin, stdout: far_stdout, stderr: far_stderr, sizes, exit })
}

impl Command {
    /// Echoes its input, writes "done" as an error output at the end of it, and exits.
    async fn echo(mut self, exit: Result<i32, String>) {
        tokio::io::copy(&mut self.stdin, &mut self.stdout).await.unwrap();
        self.stderr.write_all(b"done").await.unwrap();
        self.exit.send(exit).unwrap();
    }
}

/// Reads a request and responds to it as an agent does.
async fn accept(io: &mut DuplexStream, want: StreamPurpose) -> crate::Negotiated {
    let mut head = Vec::new();
    while !head.ends_with(b"\r\n\r\n") {
        head.push(io.read_u8().await.unwrap());
    }
    let mut headers = HeaderMap::new();
    for (name, value) in std::str::from_utf8(&head).unwrap().lines().filter_map(|line| line.split_once(": ")) {
        headers.append(HeaderName::try_from(name).unwrap(), HeaderValue::try_from(value).unwrap());
    }
    let agreed = crate::negotiate(&headers, want).unwrap();
    io.write_all(b"HTTP/1.1 101 Switching Protocols\r\n").await.unwrap();
    for (name, value) in &agreed.headers {
        io.write_all(format!("{name}: {}\r\n", value.to_str().unwrap()).as_bytes()).await.unwrap();
    }
    io.write_all(b"\r\n").await.unwrap();
    agreed
}

async fn read(mut stream: impl AsyncRead + Unpin) -> String {
    let mut text = String::new();
    stream.read_to_string(&mut text).await.unwrap();
    text
}

/// Returns the output, the error output and the exit status that a user of `open_session` gets from a command that
/// echoes.
async fn round_trip(exit: Result<i32, String>) -> (String, String, Result<i32, String>) {
    let (client, mut server) = duplex(1000);
    let (session, command) = command(COMMAND);
    let serve = async {
        let agreed = accept(&mut server, StreamPurpose::Session).await;
        crate::serve_session(server, &agreed, COMMAND, session, never).await.unwrap();
    };
    let user = async {
        let (session, driver) = crate::open_session(client, "/exec/token", COMMAND).await.unwrap();
        let mut stdin = session.stdin.unwrap();
        let write = async {
            stdin.write_all(b"hello").await.unwrap();
            stdin.shutdown().await.unwrap();
        };
        let (stdout, stderr) = (read(session.stdout.unwrap()), read(session.stderr.unwrap()));
        let ((), (), stdout, stderr, exit) = tokio::join!(driver, write, stdout, stderr, session.exit);
        (stdout, stderr, exit)
    };
    tokio::join!(serve, user, command.echo(exit)).1
}

#[test]
fn a_command_gets_its_input_and_gives_its_output_and_exit_code() {
    let output = |exit| ("hello".to_owned(), "done".to_owned(), exit);
    for exit in [Ok(0), Ok(3), Err("no shell".to_owned())] {
        assert_eq!(run(round_trip(exit.clone())), output(exit));
    }
}

#[test]
fn a_command_can_be_read_through_messages() {
    let (output, exit) = run(async {
        let (client, mut server) = duplex(1000);
        let (session, command) = command(COMMAND);
        let serve = async {
            let agreed = accept(&mut server, StreamPurpose::Session).await;
            crate::serve_session(server, &agreed, COMMAND, session, never).await.unwrap();
        };
        let ends = async {
            let Command { stdin: _stdin, mut stdout, mut stderr, sizes: _sizes, exit } = command;
            stdout.write_all(&[b'x'; 70_000]).await.unwrap();
            stderr.write_all(b"done").await.unwrap();
            exit.send(Ok(3)).unwrap();
        };
        let user = async {
            let protocol = crate::COMMAND_PROTOCOL;
            let messages = crate::open_messages(client, "/exec", protocol, &HeaderMap::new(), [7; 16]).await.unwrap();
            messages.output().await.unwrap()
        };
        let ((), (), output) = tokio::join!(serve, ends, user);
        ((output.stdout.len(), output.stderr), output.exit)
    });
    assert_eq!((output, exit), ((70_000, Bytes::from_static(b"done")), Ok(3)));
}

#[test]
fn a_terminal_receives_resizes() {
    run(async {
        let (client, mut server) = duplex(1000);
        let (session, mut command) = command(TERMINAL);
        let serve = async {
            let agreed = accept(&mut server, StreamPurpose::Session).await;
            crate::serve_session(server, &agreed, TERMINAL, session, never).await.unwrap();
        };
        let size = Size { width: 80, height: 24 };
        let user = async {
            let (session, driver) = crate::open_session(client, "/exec/token", TERMINAL).await.unwrap();
            session.resize.as_ref().unwrap().send(size).await.unwrap();
            assert!(session.stderr.is_none());
            assert_eq!(tokio::join!(driver, session.exit).1, Ok(0));
        };
        let run = async {
            assert_eq!(command.sizes.recv().await, Some(size));
            drop(command.stdout);
            command.exit.send(Ok(0)).unwrap();
        };
        tokio::join!(serve, user, run);
    });
}

#[test]
fn a_slow_reader_causes_backpressure_without_loss() {
    const TOTAL_BYTES: usize = 5_000_000;
    run(async {
        let (client, mut server) = duplex(1000);
        let (session, mut command) = command(COMMAND);
        let serve = async {
            let agreed = accept(&mut server, StreamPurpose::Session).await;
            crate::serve_session(server, &agreed, COMMAND, session, never).await.unwrap();
        };
        let written = AtomicUsize::new(0);
        let write = async {
            while written.load(Ordering::Relaxed) < TOTAL_BYTES {
                command.stdout.write_all(&[7; 1000]).await.unwrap();
                written.fetch_add(1000, Ordering::Relaxed);
            }
            drop((command.stdout, command.stderr));
            command.exit.send(Ok(0)).unwrap();
        };
        let user = async {
            let (session, driver) = crate::open_session(client, "/exec/token", COMMAND).await.unwrap();
            let read = async {
                let mut before = 0;
                // Until no more bytes move.
                for _ in 0..10_000 {
                    yield_now().await;
                    before = written.load(Ordering::Relaxed);
                }
                assert!((1..300_000).contains(&before), "{before} bytes are held");
                let mut all = Vec::new();
                session.stdout.unwrap().read_to_end(&mut all).await.unwrap();
                assert_eq!(all.len(), TOTAL_BYTES);
            };
            tokio::join!(driver, read);
        };
        tokio::join!(serve, write, user);
    });
}

async fn yield_now() {
    let mut yielded = false;
    std::future::poll_fn(|_| if std::mem::replace(&mut yielded, true) { Poll::Ready(()) } else { Poll::Pending }).await;
}

/// Returns all messages, each with its first byte, that a WebSocket client gets until the server is done.
async fn read_messages(mut io: impl AsyncRead + Unpin) -> Vec<(u8, Vec<u8>)> {
    let mut all = Vec::new();
    while let Ok(head) = io.read_u8().await {
        let length = match io.read_u8().await.unwrap() {
            126 => usize::from(io.read_u16().await.unwrap()),
            127 => usize::try_from(io.read_u64().await.unwrap()).unwrap(),
            short => usize::from(short),
        };
        let mut bytes = vec![0; length];
        io.read_exact(&mut bytes).await.unwrap();
        all.push((head, bytes));
        if head == 0x88 {
            break;
        }
    }
    all
}

fn by_websocket(want: StreamPurpose, protocol: &'static str) -> crate::Negotiated {
    let headers = [
        ("connection", "Upgrade"),
        ("upgrade", "websocket"),
        ("sec-websocket-version", "13"),
        ("sec-websocket-key", "dGhlIHNhbXBsZSBub25jZQ=="),
        ("sec-websocket-protocol", protocol),
    ];
    let headers = headers.map(|(name, value)| (HeaderName::from_static(name), HeaderValue::from_static(value)));
    crate::negotiate(&headers.into_iter().collect(), want).unwrap()
}

/// Serves an echo to a client that sends these messages, and returns the messages that the client gets.
async fn websocket_session(protocol: &'static str, messages: &[&[u8]]) -> Vec<(u8, Vec<u8>)> {
    let (client, server) = duplex(1000);
    let (session, command) = command(COMMAND);
    let agreed = by_websocket(StreamPurpose::Session, protocol);
    let serve = crate::serve_session(server, &agreed, COMMAND, session, never);
    let (reader, mut writer) = tokio::io::split(client);
    let user = async {
        for message in messages {
            writer.write_all(&websocket::tests::frame(true, 2, message)).await.unwrap();
        }
        let received = read_messages(reader).await;
        writer.write_all(&websocket::tests::frame(true, 8, b"")).await.unwrap();
        received
    };
    let (served, received, ()) = tokio::join!(serve, user, command.echo(Ok(0)));
    served.unwrap();
    received
}

const SUCCESS: &[u8] = br#"{"metadata":{},"status":"Success"}"#;
const NORMAL: &[u8] = &[3, 232];

#[test]
fn a_v5_websocket_can_close_only_stdin() {
    let received = run(websocket_session("v5.channel.k8s.io", &[b"\0hello", b"\xff\0"]));
    let expected = [(0x82, [b"\x01", &b"hello"[..]].concat()), (0x82, b"\x02done".to_vec())];
    let end = [(0x82, [b"\x03", SUCCESS].concat()), (0x88, NORMAL.to_vec())];
    assert_eq!(received, [expected, end].concat());
}

#[test]
fn a_client_that_vanishes_hangs_up() {
    run(async {
        let (client, server) = duplex(1000);
        let (session, mut command) = command(COMMAND);
        let agreed = by_websocket(StreamPurpose::Session, "v4.base64.channel.k8s.io");
        let user = async move {
            let (mut reader, mut writer) = tokio::io::split(client);
            writer.write_all(&websocket::tests::frame(true, 1, b"0aGVsbG8=")).await.unwrap();
            writer.write_all(&websocket::tests::frame(true, 9, b"?")).await.unwrap();
            let mut both = [0; 6];
            reader.read_exact(&mut both).await.unwrap();
            // The empty message of the output and the pong, in either order.
            both.sort_unstable();
            assert_eq!(&both, b"\x01\x01\x31\x3f\x81\x8a");
        };
        let serve = crate::serve_session(server, &agreed, COMMAND, session, never);
        let (served, ()) = tokio::join!(serve, user);
        served.unwrap();
        assert_eq!(read(&mut command.stdin).await, "hello");
        assert!(command.stdout.write_all(b"?").await.is_err(), "nobody reads it");
    });
}

#[test]
fn a_client_that_opens_no_streams_times_out() {
    run(async {
        let (_client, server) = duplex(1000);
        let (session, _command) = command(COMMAND);
        let mut headers = HeaderMap::new();
        for (name, value) in
            [("connection", "upgrade"), ("upgrade", "SPDY/3.1"), ("x-stream-protocol-version", "v4.channel.k8s.io")]
        {
            headers.insert(name, HeaderValue::from_static(value));
        }
        let agreed = crate::negotiate(&headers, StreamPurpose::Session).unwrap();
        let served = crate::serve_session(server, &agreed, COMMAND, session, |_| async {}).await;
        assert_eq!(served.unwrap_err().to_string(), "timed out waiting for client to create streams");
    });
}

#[test]
fn a_runtimes_refusal_includes_its_reason() {
    run(async {
        let (client, mut server) = duplex(1000);
        let answer = b"HTTP/1.1 404 Not Found\r\nContent-Length: 14\r\n\r\ntoken expired\n";
        server.write_all(answer).await.unwrap();
        let refused = crate::open_session(client, "/exec/token", COMMAND).await.err().unwrap();
        assert_eq!(refused.to_string(), "the server answers 404: token expired");
        let request = "POST /exec/token HTTP/1.1\r\nHost: localhost\r\nX-Stream-Protocol-Version: v4.channel.k8s.io\r\n\
            Content-Length: 0\r\nConnection: Upgrade\r\nUpgrade: SPDY/3.1\r\n\r\n";
        assert_eq!(read(server).await, request);
    });
}

/// Connects to an echo that writes the port's number first. Ports above 9 refuse.
async fn connect(port: u16) -> io::Result<Box<dyn Duplex>> {
    if port > 9 {
        return Err(io::Error::new(io::ErrorKind::ConnectionRefused, "connection refused"));
    }
    let (near, mut far) = duplex(1000);
    far.write_all(port.to_string().as_bytes()).await?;
    Ok(Box::new(Echo { near, far }))
}

/// A connection that returns all bytes written to it.
struct Echo {
    near: DuplexStream,
    far: DuplexStream,
}

impl AsyncRead for Echo {
    fn poll_read(
        mut self: std::pin::Pin<&mut Self>,
        cx: &mut Context<'_>,
        buffer: &mut tokio::io::ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        std::pin::Pin::new(&mut self.near).poll_read(cx, buffer)
    }
}

impl tokio::io::AsyncWrite for Echo {
    fn poll_write(mut self: std::pin::Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        std::pin::Pin::new(&mut self.far).poll_write(cx, bytes)
    }
    fn poll_flush(mut self: std::pin::Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::pin::Pin::new(&mut self.far).poll_flush(cx)
    }
    fn poll_shutdown(mut self: std::pin::Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        std::pin::Pin::new(&mut self.far).poll_shutdown(cx)
    }
}

fn forwarded() -> Forwarded {
    Forwarded { pod: "web".to_owned(), uid: "u1".to_owned(), ports: vec![5, 80] }
}

#[test]
fn a_port_is_reached_through_both_ends() {
    run(async {
        for port in [7, 80] {
            let (client, mut server) = duplex(1000);
            let forwarded = forwarded();
            let serve = async {
                let agreed = accept(&mut server, StreamPurpose::Ports).await;
                crate::serve_ports(server, &agreed, &forwarded, connect, never).await.unwrap();
            };
            let user = async {
                let (mut connection, driver) = crate::open_port(client, "/portforward/token", port).await.unwrap();
                let talk = async {
                    connection.write_all(b"hello").await.unwrap();
                    connection.shutdown().await.unwrap();
                    let mut text = String::new();
                    let read = connection.read_to_string(&mut text).await;
                    (text, read.map_err(|error| error.to_string()))
                };
                tokio::join!(driver, talk).1
            };
            let ((), (text, read)) = tokio::join!(serve, user);
            if port == 7 {
                assert_eq!((text.as_str(), read), ("7hello", Ok(6)));
            } else {
                let expected = "error forwarding port 80 to pod web, uid u1: connection refused";
                assert_eq!((text.as_str(), read), ("", Err(expected.to_owned())));
            }
        }
    });
}

/// Wraps a client's bytes into messages, and unwraps those of the server.
async fn client_tunnel(io: DuplexStream, inner: DuplexStream) {
    let ((mut from_server, mut to_server), (mut from_inner, mut to_inner)) =
        (tokio::io::split(io), tokio::io::split(inner));
    let outwards = async {
        let mut buffer = [0; 50];
        while let Ok(count @ 1..) = from_inner.read(&mut buffer).await {
            to_server.write_all(&websocket::tests::frame(true, 2, &buffer[..count])).await.unwrap();
        }
        to_server.write_all(&websocket::tests::frame(true, 8, b"")).await.unwrap();
    };
    let inwards = async {
        while let Ok(0x82) = from_server.read_u8().await {
            let length = match from_server.read_u8().await.unwrap() {
                126 => from_server.read_u16().await.unwrap(),
                short => u16::from(short),
            };
            let mut bytes = vec![0; usize::from(length)];
            from_server.read_exact(&mut bytes).await.unwrap();
            if to_inner.write_all(&bytes).await.is_err() {
                break;
            }
        }
    };
    tokio::join!(outwards, inwards);
}

#[test]
fn many_connections_share_a_tunnel() {
    const COUNT: u32 = 20;
    run(async {
        let (client, server) = duplex(1000);
        let (near, far) = duplex(1000);
        let agreed = by_websocket(StreamPurpose::Ports, "SPDY/3.1+portforward.k8s.io");
        let forwarded = forwarded();
        let serve = async { crate::serve_ports(server, &agreed, &forwarded, connect, never).await.unwrap() };
        let user = async {
            let (reader, writer) = tokio::io::split(near);
            let (mut reader, mut writer) = (spdy::Reader::new(Input::new(reader)), spdy::Writer::new(writer));
            let write = async {
                for at in 0..COUNT {
                    let (port, request) = ((at % 9 + 1).to_string(), at.to_string());
                    for (id, kind) in [(4 * at + 1, "error"), (4 * at + 3, "data")] {
                        let headers = [("streamtype", kind), ("port", port.as_str()), ("requestid", request.as_str())];
                        writer.open(id, &headers).await.unwrap();
                    }
                }
                for at in (0..COUNT).rev() {
                    writer.data(4 * at + 3, at.to_string().as_bytes(), true).await.unwrap();
                }
            };
            let read = async {
                let (mut ended, mut texts) = (0, std::collections::BTreeMap::<u32, String>::new());
                while ended < 2 * COUNT {
                    if let Frame::Data { id, bytes, fin } = reader.next().await.unwrap().unwrap() {
                        texts.entry(id).or_default().push_str(std::str::from_utf8(&bytes).unwrap());
                        ended += u32::from(fin);
                    }
                }
                texts
            };
            let ((), texts) = tokio::join!(write, read);
            for at in 0..COUNT {
                assert_eq!(texts[&(4 * at + 3)], format!("{}{at}", at % 9 + 1));
                assert_eq!(texts[&(4 * at + 1)], "");
            }
        };
        tokio::join!(serve, client_tunnel(client, far), user);
    });
}

#[test]
fn port_channels_begin_with_the_port_number() {
    run(async {
        let (client, server) = duplex(1000);
        let agreed = by_websocket(StreamPurpose::Ports, "v4.channel.k8s.io");
        let forwarded = forwarded();
        let serve = async { crate::serve_ports(server, &agreed, &forwarded, connect, |_| async {}).await };
        let (reader, mut writer) = tokio::io::split(client);
        let user = async move {
            writer.write_all(&websocket::tests::frame(true, 2, b"\0hello")).await.unwrap();
            let (mut reader, mut messages) = (reader, Vec::new());
            while messages.len() < 7 {
                let mut bytes = vec![0; usize::from(reader.read_u16().await.unwrap() & 0x7f)];
                reader.read_exact(&mut bytes).await.unwrap();
                messages.push(bytes);
            }
            messages.sort();
            let refused = b"\x03error forwarding port 80 to pod web, uid u1: connection refused";
            let expected: [&[u8]; 6] = [b"\0\x05\0", b"\x005", b"\0hello", b"\x01\x05\0", b"\x02\x50\0", b"\x03\x50\0"];
            assert_eq!(messages[..6], expected);
            assert_eq!(messages[6], refused);
        };
        let (served, ()) = tokio::join!(serve, user);
        served.unwrap();
    });
}

/// Frames that spdystream sends to open the streams `error` and `stdout`: SPDY/3, 2.6.1, with headers that Go's zlib
/// has compressed.
const OPENED: [&str; 2] = [
    "80030001000000280000000100000000000078f9e3c6a7c202a62346703a2b294a4dcc851625aca9a08006000000ffff",
    "800300010000001900000003000000000000c22a054ccc29f9a52500000000ffff",
];

async fn frames(bytes: &[u8]) -> Result<Vec<Frame>, Error> {
    let mut reader = spdy::Reader::new(Input::new(bytes));
    let mut all = Vec::new();
    while let Some(frame) = reader.next().await? {
        all.push(frame);
    }
    Ok(all)
}

fn bytes_of(hex: &str) -> Vec<u8> {
    hex::decode(hex).unwrap()
}

#[test]
fn frames_of_spdystream_are_read() {
    run(async {
        let mut bytes = bytes_of(&OPENED.concat());
        // A window update, which is ignored, a ping, data with FIN, a reset, and a GOAWAY.
        bytes.extend(bytes_of("80030009000000080000000100010000"));
        bytes.extend(bytes_of("800300060000000400000001"));
        bytes.extend(bytes_of("00000003010000026869"));
        bytes.extend(bytes_of("80030003000000080000000100000005"));
        bytes.extend(bytes_of("80030007000000080000000000000000"));
        let opened = |id, kind: &str| {
            let headers = Headers::from([("streamtype".to_owned(), kind.to_owned())]);
            Frame::Open { id, fin: false, headers }
        };
        let expected = [
            opened(1, "error"),
            opened(3, "stdout"),
            Frame::Ping(1),
            Frame::Data { id: 3, bytes: Bytes::from_static(b"hi"), fin: true },
            Frame::Reset { id: 1 },
            Frame::GoAway,
        ];
        assert_eq!(frames(&bytes).await.unwrap(), expected);
    });
}

#[test]
fn invalid_spdy_frames_are_rejected() {
    run(async {
        let refused = |bytes: &'static [u8]| async { frames(bytes).await.unwrap_err().to_string() };
        assert_eq!(refused(b"\x80\x02\0\x01\0\0\0\x0a").await, "invalid SPDY/3.1 frame: version 2, 10 bytes");
        assert_eq!(refused(b"\x80\x03\0\x01\0\xff\0\0").await, "invalid SPDY/3.1 frame: version 3, 16711680 bytes");
        assert_eq!(refused(b"\x80\x03\0\x01\0\0\0\0").await, "a SPDY frame is too short");
        assert_eq!(refused(b"\0\0\0\0\0\0\0\0").await, "a SPDY stream has the invalid ID 0");
        assert_eq!(refused(b"\0\0\0\x01\0\0\0\x09cut").await, "unexpected end of file");
    });
}

#[test]
fn channels_have_upstreams_numbers() {
    assert_eq!([STDIN, STDOUT, STDERR, ERROR, RESIZE], [0, 1, 2, 3, 4]);
}
