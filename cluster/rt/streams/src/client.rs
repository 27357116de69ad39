//! The client's side, for connections to the streaming server of a container runtime. Such servers speak SPDY/3.1
//! alone.
//!
//! A connection does nothing by itself. The caller that opens it also gets its [`Driver`], and runs it as a task.

use crate::input::{CHUNK_BYTES, Input};
use crate::negotiate::{PORT_FORWARD, STREAM_PROTOCOL};
use crate::session::{Streams, resize_document};
use crate::spdy::{self, Frame};
use crate::wire::{ERROR, RESIZE, STDERR, STDIN, STDOUT, STREAM_TYPES};
use crate::{Duplex, Error, Session, Size, status};
use http::header::{CONNECTION, CONTENT_LENGTH, HOST, UPGRADE};
use http::{Request, StatusCode};
use rt::watch;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::task::{Context, Poll};
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, DuplexStream, ReadBuf, ReadHalf, WriteHalf};
use tokio::sync::{Mutex, mpsc, oneshot};

/// Maximum size of the text that explains a refusal.
const MAX_REFUSAL_BYTES: usize = 16 * 1024;

/// Maximum size of a message on the error stream.
const MAX_ERROR_BYTES: usize = 64 * 1024;

/// Buffer between a connection and its user, for each stream and direction.
const PIPE_BYTES: usize = 64 * 1024;

/// Maximum number of terminal resizes that wait to be sent to the runtime.
const QUEUED_SIZES: usize = 4;

/// A future that moves the bytes of a connection, until the connection is closed or no longer used.
pub type Driver = Pin<Box<dyn Future<Output = ()> + Send>>;

type SpdyWriter<T> = Mutex<spdy::Writer<WriteHalf<T>>>;

/// Requests `target`, such as `/exec/TOKEN`, over a new connection, and returns the session that it stands for. The
/// session's output ends when the connection does. Dropping `exit` before it completes hangs up.
///
/// # Errors
/// The runtime refuses, or is not a streaming server.
pub async fn open_session(
    io: impl Duplex + 'static,
    target: &str,
    streams: Streams,
) -> Result<(Session, Driver), Error> {
    let (reader, writer) = upgrade_to_spdy(Box::new(io), target, "v4.channel.k8s.io").await?;
    let wanted = [streams.stdin, streams.stdout, streams.stderr, true, streams.tty];
    let mut spdy = spdy::Writer::new(writer);
    // Opens the streams in upstream's order, the error stream first. A client's streams have odd numbers.
    let mut ids = BTreeMap::new();
    for channel in [ERROR, STDIN, STDOUT, STDERR, RESIZE] {
        if wanted[usize::from(channel)] {
            let id = 2 * ids.len() as u32 + 1;
            spdy.open(id, &[("streamtype", STREAM_TYPES[usize::from(channel)])]).await?;
            ids.insert(channel, id);
        }
    }
    let pipe = |channel| ids.get(&channel).map(|id| (*id, tokio::io::duplex(PIPE_BYTES)));
    let (stdin, stdout, stderr) = (pipe(STDIN), pipe(STDOUT), pipe(STDERR));
    let (resize, sizes) = mpsc::channel(QUEUED_SIZES);
    let (exit, exited) = oneshot::channel();
    let (alive, hung_up) = oneshot::channel::<()>();
    let mut outputs = BTreeMap::new();
    let mut output = |pipe: Option<(u32, (DuplexStream, DuplexStream))>| {
        let (id, (near, far)) = pipe?;
        outputs.insert(id, far);
        Some(Box::new(near) as crate::Reader)
    };
    let (stdout, stderr) = (output(stdout), output(stderr));
    let (stdin, input) = stdin.map(|(id, (near, far))| (Box::new(near) as crate::Writer, (id, far))).unzip();
    let session = Session {
        stdin,
        stdout,
        stderr,
        resize: streams.tty.then_some(resize),
        exit: Box::pin(async move {
            let _alive = alive;
            exited.await.unwrap_or_else(|_| Err("lost the connection to the runtime".to_owned()))
        }),
    };
    let streams = SessionStreams { ids, outputs, exit: Some(exit), exit_reported: AtomicBool::new(false) };
    Ok((session, Box::pin(streams.drive(reader, Mutex::new(spdy), input, sizes, hung_up))))
}

/// The driver's ends of a session.
struct SessionStreams {
    ids: BTreeMap<u8, u32>,
    outputs: BTreeMap<u32, DuplexStream>,
    exit: Option<oneshot::Sender<Result<i32, String>>>,
    /// Set once the exit status of the command is known.
    exit_reported: AtomicBool,
}

impl SessionStreams {
    async fn drive<T: AsyncRead + AsyncWrite>(
        self,
        mut reader: spdy::Reader<ReadHalf<T>>,
        writer: SpdyWriter<T>,
        input: Option<(u32, DuplexStream)>,
        mut sizes: mpsc::Receiver<Size>,
        hung_up: oneshot::Receiver<()>,
    ) {
        let Self { ids, mut outputs, mut exit, exit_reported } = self;
        let (accepted, all_accepted) = watch::channel(0);
        let expected = ids.len();
        let receive = async {
            let mut error = Vec::new();
            while exit.is_some() || !outputs.is_empty() {
                let Ok(Some(frame)) = reader.next().await else { return };
                let ended = match frame {
                    Frame::Accepted { id, fin } => {
                        accepted.send_modify(|accepted| *accepted += 1);
                        fin.then_some(id)
                    }
                    Frame::Data { id, bytes, fin } => {
                        if Some(&id) == ids.get(&ERROR) {
                            let room = MAX_ERROR_BYTES - error.len();
                            error.extend_from_slice(&bytes[..bytes.len().min(room)]);
                        } else if let Some(pipe) = outputs.get_mut(&id) {
                            // The user need not read this output.
                            let _ = pipe.write_all(&bytes).await;
                        }
                        fin.then_some(id)
                    }
                    // spdystream sends this to end a stream that it has not closed.
                    Frame::Reset { id } => Some(id),
                    Frame::Ping(id) => {
                        if writer.lock().await.ping(id).await.is_err() {
                            return;
                        }
                        None
                    }
                    Frame::Open { .. } | Frame::GoAway => None,
                };
                if let Some(id) = ended {
                    outputs.remove(&id);
                    if Some(&id) == ids.get(&ERROR)
                        && let Some(exit) = exit.take()
                    {
                        exit_reported.store(true, Ordering::Release);
                        let _ = exit.send(status::read(&error));
                    }
                }
            }
        };
        let send = async {
            let stdin = async {
                if let Some((id, pipe)) = input {
                    pump(pipe, &writer, id, expected, all_accepted.clone()).await;
                }
            };
            let resize = async {
                let Some(id) = ids.get(&RESIZE) else { return };
                while let Some(size) = sizes.recv().await {
                    until_accepted(expected, all_accepted.clone()).await;
                    if writer.lock().await.data(*id, &resize_document(size), false).await.is_err() {
                        return;
                    }
                }
            };
            tokio::join!(stdin, resize);
            std::future::pending::<()>().await;
        };
        let hung_up = async {
            let _ = hung_up.await;
            if exit_reported.load(Ordering::Acquire) {
                std::future::pending::<()>().await;
            }
        };
        tokio::select! {
            biased;
            () = receive => {}
            () = hung_up => {}
            () = send => {}
        }
        disconnect(&writer).await;
    }
}

/// Requests `target`, such as `/portforward/TOKEN`, over a new connection, and returns a connection to the port. If the
/// runtime cannot reach the port, reading fails with the runtime's message.
///
/// # Errors
/// The runtime refuses, or is not a streaming server.
pub async fn open_port(io: impl Duplex + 'static, target: &str, port: u16) -> Result<(Box<dyn Duplex>, Driver), Error> {
    const ERROR_ID: u32 = 1;
    const DATA_ID: u32 = 3;
    let (mut reader, writer) = upgrade_to_spdy(Box::new(io), target, PORT_FORWARD).await?;
    let mut spdy = spdy::Writer::new(writer);
    let number = port.to_string();
    for (id, kind) in [(ERROR_ID, "error"), (DATA_ID, "data")] {
        spdy.open(id, &[("streamtype", kind), ("port", &number), ("requestid", "0")]).await?;
    }
    let (near, far) = tokio::io::duplex(PIPE_BYTES);
    let (alive, hung_up) = oneshot::channel();
    let failure = Arc::new(OnceLock::new());
    let connection = Port { pipe: near, failure: Arc::clone(&failure), _alive: alive };
    let driver = async move {
        let writer = Mutex::new(spdy);
        let (from_user, mut to_user) = tokio::io::split(far);
        let (accepted, all_accepted) = watch::channel(0);
        let receive = async {
            let (mut open, mut error) = (vec![ERROR_ID, DATA_ID], Vec::new());
            while !open.is_empty() {
                let Ok(Some(frame)) = reader.next().await else { break };
                match frame {
                    Frame::Accepted { .. } => accepted.send_modify(|accepted| *accepted += 1),
                    Frame::Data { id, bytes, fin } => {
                        if id == ERROR_ID {
                            let room = MAX_ERROR_BYTES - error.len();
                            error.extend_from_slice(&bytes[..bytes.len().min(room)]);
                        } else if to_user.write_all(&bytes).await.is_err() {
                            break;
                        }
                        open.retain(|its| !(fin && *its == id));
                    }
                    Frame::Reset { id } => open.retain(|its| *its != id),
                    Frame::Ping(id) => {
                        if writer.lock().await.ping(id).await.is_err() {
                            break;
                        }
                    }
                    Frame::Open { .. } | Frame::GoAway => {}
                }
            }
            // Set the error before closing, so that a reader that sees EOF finds it.
            if !error.is_empty() {
                let _ = failure.set(String::from_utf8_lossy(&error).into_owned());
            }
            let _ = to_user.shutdown().await;
        };
        let send = async {
            pump(from_user, &writer, DATA_ID, 2, all_accepted).await;
            // A user that has only shut down this direction still reads.
            let _ = hung_up.await;
        };
        tokio::select! {
            biased;
            () = receive => {}
            () = send => {}
        }
        disconnect(&writer).await;
    };
    Ok((Box::new(connection), Box::pin(driver)))
}

/// A connection to a port.
struct Port {
    pipe: DuplexStream,
    /// The runtime's error message.
    failure: Arc<OnceLock<String>>,
    _alive: oneshot::Sender<()>,
}

impl AsyncRead for Port {
    fn poll_read(mut self: Pin<&mut Self>, cx: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        let (before, room) = (buffer.filled().len(), buffer.remaining());
        let read = std::task::ready!(Pin::new(&mut self.pipe).poll_read(cx, buffer));
        match self.failure.get() {
            Some(failure) if room > 0 && buffer.filled().len() == before => {
                Poll::Ready(Err(io::Error::other(failure.clone())))
            }
            _ => Poll::Ready(read),
        }
    }
}

impl AsyncWrite for Port {
    fn poll_write(mut self: Pin<&mut Self>, cx: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.pipe).poll_write(cx, bytes)
    }

    fn poll_flush(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_flush(cx)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.pipe).poll_shutdown(cx)
    }
}

/// Waits until the runtime has accepted all streams. It discards data that is sent earlier.
async fn until_accepted(expected: usize, mut accepted: watch::Receiver<usize>) {
    // If the sender is gone, so is the connection.
    let _ = accepted.wait_for(|accepted| *accepted >= expected).await;
}

/// Sends everything that is written to a pipe, and then the end of the stream.
async fn pump<T: AsyncWrite>(
    mut pipe: impl AsyncRead + Unpin,
    writer: &SpdyWriter<T>,
    id: u32,
    expected: usize,
    accepted: watch::Receiver<usize>,
) {
    until_accepted(expected, accepted).await;
    let mut buffer = vec![0; CHUNK_BYTES];
    loop {
        let count = pipe.read(&mut buffer).await.unwrap_or(0);
        if writer.lock().await.data(id, &buffer[..count], count == 0).await.is_err() || count == 0 {
            return;
        }
    }
}

async fn disconnect<T: AsyncWrite>(writer: &SpdyWriter<T>) {
    let mut writer = writer.lock().await;
    // The runtime may have hung up first.
    let _ = writer.go_away(0).await;
    let _ = writer.shutdown().await;
}

/// Upgrades a connection to SPDY.
async fn upgrade_to_spdy(
    io: Box<dyn Duplex>,
    target: &str,
    protocol: &str,
) -> Result<(spdy::Reader<ReadHalf<Box<dyn Duplex>>>, WriteHalf<Box<dyn Duplex>>), Error> {
    let request = Request::post(target).header(HOST, "localhost").header(STREAM_PROTOCOL, protocol);
    let response = request_upgrade(io, request.header(CONTENT_LENGTH, 0), "SPDY/3.1").await?;
    let (reader, writer) = tokio::io::split(response.upgrade().await?);
    Ok((spdy::Reader::new(Input::new(reader)), writer))
}

/// Requests an upgrade to `protocol`, and returns the response if it accepts.
pub(crate) async fn request_upgrade(
    io: Box<dyn Duplex>,
    request: http::request::Builder,
    protocol: &str,
) -> Result<rt::http::Response, Error> {
    let request = request.header(CONNECTION, "Upgrade").header(UPGRADE, protocol).body(());
    let request = request.map_err(|error| Error::Protocol(format!("invalid request: {error}")))?;
    let response = rt::http::send(io, request).await?;
    if response.status() == StatusCode::SWITCHING_PROTOCOLS {
        return Ok(response);
    }
    let code = response.status().as_u16();
    let body = response.body(MAX_REFUSAL_BYTES).await.unwrap_or_default();
    Err(Error::Refused { code, message: String::from_utf8_lossy(&body).trim().to_owned() })
}
