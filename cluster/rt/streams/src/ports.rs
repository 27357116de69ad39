//! The server's side of port forwarding: many connections to ports, carried over one connection to the client.
//!
//! ```text
//! client ══ SPDY, or SPDY in a WebSocket ══▶ pairs of streams: error, data ──▶ connect(port)
//! client ══ WebSocket ══▶ two channels for each port: data, error ───────────▶ connect(port), once
//! ```

use crate::input::{CHUNK_BYTES, Input};
use crate::negotiate::{Negotiated, Protocol};
use crate::session::LINGER;
use crate::spdy::{self, Frame, Reset};
use crate::tasks::{self, Task};
use crate::wire::{self, Event, Sender};
use crate::{Duplex, Error, websocket};
use bytes::Bytes;
use std::collections::BTreeMap;
use std::future::Future;
use std::io;
use std::pin::pin;
use std::sync::{Mutex as StdMutex, PoisonError};
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt, WriteHalf};
use tokio::sync::{Mutex, mpsc, oneshot};

/// Maximum number of connections of one client, including half-opened ones: more than a browser or a load test opens.
const MAX_CONNECTIONS: usize = 512;

/// Maximum number of chunks queued for one connection. The next chunk blocks the client, for all its connections.
const MAX_QUEUED_CHUNKS: usize = 2;

/// Buffer of a tunnel, for each direction.
const TUNNEL_BYTES: usize = 64 * 1024;

/// Ports that one request can name in the old form: each needs two channels, whose numbers have to fit into a byte.
const MAX_PORTS: usize = 100;

/// The pod whose ports are forwarded, and the ports in the request.
#[derive(Clone, Debug, Default)]
pub struct Forwarded {
    /// The pod's name, which appears in errors for the client.
    pub pod: String,
    /// The pod's UID, which appears there too.
    pub uid: String,
    /// Ports that the request names: `port=80,443`. Only the old form over WebSocket has them there.
    pub ports: Vec<u16>,
}

impl Forwarded {
    fn error(&self, port: u16, error: &io::Error) -> String {
        format!("error forwarding port {port} to pod {}, uid {}: {error}", self.pod, self.uid)
    }
}

/// Serves the client at the other end of `io`, which was upgraded, until it hangs up. Connects each of its connections
/// to the one that `connect` returns for the port.
///
/// `sleep` waits for the duration that it is given.
///
/// # Errors
/// The client is gone or violates the protocol. The error cannot be sent to it, so the caller should log it.
pub async fn serve_ports<T, C, F>(
    io: T,
    negotiated: &Negotiated,
    forwarded: &Forwarded,
    connect: impl Fn(u16) -> C + Send + Sync,
    sleep: impl Fn(Duration) -> F,
) -> Result<(), Error>
where
    T: Duplex + 'static,
    C: Future<Output = io::Result<Box<dyn Duplex>>> + Send,
    F: Future<Output = ()>,
{
    match negotiated.protocol {
        Protocol::Spdy { .. } => by_spdy(Box::new(io), forwarded, &connect).await,
        Protocol::Tunnel => {
            let (inner, outer) = tokio::io::duplex(TUNNEL_BYTES);
            let linger = async { sleep(LINGER).await };
            let (served, carried) =
                tokio::join!(by_spdy(Box::new(inner), forwarded, &connect), websocket::tunnel(io, outer, linger));
            served.and(carried)
        }
        Protocol::Plain => {
            Err(Error::Protocol("the negotiated protocol is for logs, not for port forwarding".to_owned()))
        }
        Protocol::WebSocket { .. } => {
            let linger = async { sleep(LINGER).await };
            by_channels(io, negotiated.protocol, forwarded, &connect, linger).await
        }
    }
}

/// Numbers of the two streams of a connection, as far as the client has opened them.
#[derive(Default)]
struct Pair {
    data: Option<u32>,
    error: Option<u32>,
}

/// The handles by which the reader controls a connection.
struct Connection {
    /// Queue of data for the port; `None` once the client writes no more.
    input: Option<mpsc::Sender<Bytes>>,
    /// Closes the connection when it is dropped.
    _alive: oneshot::Sender<()>,
}

/// Connections by the numbers of their data streams.
type Connections = StdMutex<BTreeMap<u32, Connection>>;

async fn by_spdy<C>(
    io: Box<dyn Duplex>,
    forwarded: &Forwarded,
    connect: &(impl Fn(u16) -> C + Sync),
) -> Result<(), Error>
where
    C: Future<Output = io::Result<Box<dyn Duplex>>> + Send,
{
    let (reader, writer) = tokio::io::split(io);
    let mut reader = spdy::Reader::new(Input::new(reader));
    let writer = Mutex::new(spdy::Writer::new(writer));
    let connections = Connections::default();
    let (begin, arriving) = mpsc::channel::<Task<'_>>(1);
    let mut pairs: BTreeMap<String, Pair> = BTreeMap::new();
    let receive = async {
        while let Some(frame) = reader.next().await? {
            match frame {
                Frame::Open { id, headers, .. } => {
                    let open = lock(&connections).len() + pairs.len();
                    let Some((kind, port)) = port_stream(&headers).filter(|_| open < MAX_CONNECTIONS) else {
                        writer.lock().await.reset(id, Reset::Refused).await?;
                        continue;
                    };
                    // Very old clients send no request ID, but open the error stream right before the data stream.
                    let unnamed = || if kind == Kind::Error { id } else { id.saturating_sub(2) }.to_string();
                    let request = headers.get("requestid").cloned().unwrap_or_else(unnamed);
                    let pair = pairs.entry(request.clone()).or_default();
                    let half = if kind == Kind::Error { &mut pair.error } else { &mut pair.data };
                    if half.replace(id).is_some() {
                        return Err(Error::Protocol(format!("request {request} has two streams of the same type")));
                    }
                    let whole = pair.data.zip(pair.error);
                    writer.lock().await.accept(id).await?;
                    if let Some((data, error)) = whole {
                        pairs.remove(&request);
                        let (input, from_client) = mpsc::channel(MAX_QUEUED_CHUNKS);
                        let (alive, hung_up) = oneshot::channel();
                        lock(&connections).insert(data, Connection { input: Some(input), _alive: alive });
                        let (writer, connections) = (&writer, &connections);
                        let task = async move {
                            let streams = ConnectionStreams { writer, data, error };
                            // A failed write means that the client is gone, and the reader then closes everything.
                            let _ = streams.serve(port, forwarded, connect, from_client, hung_up).await;
                            lock(connections).remove(&data);
                        };
                        // This cannot fail: the receiver lives as long as this loop.
                        let _ = begin.send(Box::pin(task)).await;
                    }
                }
                Frame::Data { id, bytes, fin } => {
                    let input = lock(&connections).get(&id).and_then(|connection| connection.input.clone());
                    if let Some(input) = input.filter(|_| !bytes.is_empty()) {
                        // A closed connection accepts no data.
                        let _ = input.send(bytes).await;
                    }
                    if fin && let Some(connection) = lock(&connections).get_mut(&id) {
                        connection.input = None;
                    }
                }
                Frame::Reset { id } => {
                    lock(&connections).remove(&id);
                    pairs.retain(|_, pair| pair.data != Some(id) && pair.error != Some(id));
                }
                Frame::Ping(id) => writer.lock().await.ping(id).await?,
                Frame::Accepted { .. } | Frame::GoAway => {}
            }
        }
        Ok(())
    };
    let mut running = pin!(tasks::run(arriving));
    tokio::select! {
        biased;
        done = receive => done,
        () = running.as_mut() => Ok(()),
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Kind {
    Data,
    Error,
}

/// Returns the type and port that a stream's headers name, if they are valid.
fn port_stream(headers: &crate::headers::Headers) -> Option<(Kind, u16)> {
    let kind = match headers.get("streamtype")?.as_str() {
        "data" => Kind::Data,
        "error" => Kind::Error,
        _ => return None,
    };
    let port = headers.get("port")?.parse().ok().filter(|port| *port > 0)?;
    Some((kind, port))
}

fn lock(connections: &Connections) -> std::sync::MutexGuard<'_, BTreeMap<u32, Connection>> {
    connections.lock().unwrap_or_else(PoisonError::into_inner)
}

/// The streams of one connection.
struct ConnectionStreams<'a, T> {
    writer: &'a Mutex<spdy::Writer<WriteHalf<T>>>,
    data: u32,
    error: u32,
}

impl<T: AsyncWrite> ConnectionStreams<'_, T> {
    async fn serve<C: Future<Output = io::Result<Box<dyn Duplex>>>>(
        &self,
        port: u16,
        forwarded: &Forwarded,
        connect: &impl Fn(u16) -> C,
        from_client: mpsc::Receiver<Bytes>,
        mut hung_up: oneshot::Receiver<()>,
    ) -> io::Result<()> {
        let connected = tokio::select! {
            biased;
            _ = &mut hung_up => return Ok(()),
            connected = connect(port) => connected,
        };
        let told = match connected {
            Ok(connection) => self.carry(connection, from_client, hung_up).await?,
            Err(error) => Some(error),
        };
        let mut writer = self.writer.lock().await;
        match told {
            Some(error) => {
                writer.data(self.error, forwarded.error(port, &error).as_bytes(), true).await?;
                writer.reset(self.data, Reset::Cancelled).await
            }
            None => {
                writer.data(self.data, &[], true).await?;
                writer.data(self.error, &[], true).await
            }
        }
    }

    /// Copies bytes until the port reaches EOF. Returns the error to report to the client, if there is one.
    async fn carry(
        &self,
        connection: Box<dyn Duplex>,
        from_client: mpsc::Receiver<Bytes>,
        mut hung_up: oneshot::Receiver<()>,
    ) -> io::Result<Option<io::Error>> {
        let (mut from_port, to_port) = tokio::io::split(connection);
        let mut forward = pin!(write_all(from_client, to_port));
        let mut forwarding = true;
        let mut buffer = vec![0; CHUNK_BYTES];
        loop {
            // Only cancel waiting, never a write: half a frame would break all other streams.
            let read = tokio::select! {
                biased;
                _ = &mut hung_up => return Ok(None),
                () = forward.as_mut(), if forwarding => {
                    forwarding = false;
                    continue;
                }
                read = from_port.read(&mut buffer) => read,
            };
            match read {
                Ok(0) => return Ok(None),
                Ok(count) => self.writer.lock().await.data(self.data, &buffer[..count], false).await?,
                // kubectl stops forwarding altogether when it gets an error, and resets are normal.
                Err(error) if is_reset(&error) => return Ok(None),
                Err(error) => return Ok(Some(error)),
            }
        }
    }
}

fn is_reset(error: &io::Error) -> bool {
    matches!(error.kind(), io::ErrorKind::ConnectionReset | io::ErrorKind::BrokenPipe)
}

/// Writes the client's data to the port, then shuts down that direction.
async fn write_all(mut from_client: mpsc::Receiver<Bytes>, mut to_port: impl AsyncWrite + Unpin) {
    while let Some(bytes) = from_client.recv().await {
        if to_port.write_all(&bytes).await.is_err() || to_port.flush().await.is_err() {
            return;
        }
    }
    // The port's end may be gone. The task that reads from it finds out.
    let _ = to_port.shutdown().await;
}

async fn by_channels<T, C>(
    io: T,
    protocol: Protocol,
    forwarded: &Forwarded,
    connect: &(impl Fn(u16) -> C + Sync),
    linger: impl Future<Output = ()>,
) -> Result<(), Error>
where
    T: AsyncRead + AsyncWrite + Send,
    C: Future<Output = io::Result<Box<dyn Duplex>>> + Send,
{
    let (mut receiver, sender) = wire::split(io, protocol);
    let (begin, arriving) = mpsc::channel::<Task<'_>>(MAX_PORTS);
    let mut inputs: Vec<mpsc::Sender<Bytes>> = Vec::new();
    for (at, port) in forwarded.ports.iter().take(MAX_PORTS).enumerate() {
        let (input, from_client) = mpsc::channel(MAX_QUEUED_CHUNKS);
        inputs.push(input);
        let (sender, channel) = (&sender, u8::try_from(2 * at).unwrap_or(u8::MAX));
        let task = async move {
            // A failed write means that the client is gone, and the reader then closes everything.
            let _ = serve_channel(sender, channel, *port, forwarded, connect, from_client).await;
        };
        let _ = begin.send(Box::pin(task)).await;
    }
    drop(begin);
    let mut receive = pin!(async {
        while let Some(event) = receiver.next(&sender).await? {
            let Event::Data(channel, bytes, _) = event else { continue };
            if channel % 2 == 0
                && let Some(input) = inputs.get(usize::from(channel / 2))
            {
                let _ = input.send(bytes).await;
            }
        }
        Ok(())
    });
    tokio::select! {
        biased;
        gone = receive.as_mut() => return gone,
        () = tasks::run(arriving) => {}
    }
    sender.lock().await.close().await?;
    tokio::select! {
        biased;
        _ = receive => {}
        () = linger => {}
    }
    Ok(())
}

/// Serves a port whose data is on `channel` and whose errors are on the next one.
async fn serve_channel<T: AsyncWrite, C: Future<Output = io::Result<Box<dyn Duplex>>>>(
    sender: &Mutex<Sender<T>>,
    channel: u8,
    port: u16,
    forwarded: &Forwarded,
    connect: &impl Fn(u16) -> C,
    from_client: mpsc::Receiver<Bytes>,
) -> io::Result<()> {
    // Each channel begins with its port number, which tells the client that the channel is open.
    for channel in [channel, channel + 1] {
        sender.lock().await.data(channel, &port.to_le_bytes(), false).await?;
    }
    let failure = match connect(port).await {
        Ok(connection) => {
            let (mut from_port, to_port) = tokio::io::split(connection);
            let back = async {
                let mut buffer = vec![0; CHUNK_BYTES];
                loop {
                    match from_port.read(&mut buffer).await {
                        Ok(0) => return Ok(None),
                        Ok(count) => sender.lock().await.data(channel, &buffer[..count], false).await?,
                        Err(error) => return Ok::<_, io::Error>(Some(error)),
                    }
                }
            };
            let forward = async {
                write_all(from_client, to_port).await;
                std::future::pending::<()>().await;
            };
            tokio::select! {
                biased;
                failure = back => failure?,
                () = forward => None,
            }
        }
        Err(error) => Some(error),
    };
    if let Some(error) = failure {
        let text = forwarded.error(port, &error);
        sender.lock().await.data(channel + 1, text.as_bytes(), false).await?;
    }
    Ok(())
}
