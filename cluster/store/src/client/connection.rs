//! A connection to one member. A single task multiplexes many requests and watches over it.
//!
//! ```text
//! callers ──commands──▶ task: encode ─▶ out ─▶ socket ─▶ frames ─▶ the caller waiting for that id
//! ```
//!
//! The task reads while it waits to write. Otherwise two sides that both have much to send could block each other.

use crate::protocol::{
    FrameReader, MAX_REQUEST_FRAME, MAX_RESPONSE_FRAME, PREAMBLE, ToClient, ToClientBody, ToMember, ToMemberBody,
    decode, put_frame,
};
use crate::types::{ClientError, RefusedKind, Request, Response, WatchRequest, WatchResponse};
use rt::net::{OwnedReadHalf, OwnedWriteHalf, TcpStream};
use rt::task::JoinHandle;
use rt::time::{Instant, timeout};
use std::collections::BTreeMap;
use std::io;
use std::sync::atomic::{AtomicBool, AtomicU32, AtomicU64, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc::error::TrySendError;
use tokio::sync::{mpsc, oneshot};

/// Capacity of the task's command queue: enough to keep it busy, small enough to be drained at once.
const MAX_COMMANDS: usize = 64;
/// Maximum number of encoded bytes waiting for the socket; above it, no more commands are accepted. Slightly more than
/// a full TCP window.
const MAX_OUT_BYTES: usize = 256 * 1024;
/// Messages buffered for the reader of a watch. A reader that falls further behind loses its watch and has to resume
/// it.
const MAX_UNREAD: usize = 256;
/// Consecutive timed-out attempts, without a single frame received, after which a connection is abandoned.
const MAX_SILENT_TIMEOUTS: u32 = 2;

/// A connection to a member. Clones are the same connection; it closes when the last is dropped.
#[derive(Clone, Debug)]
pub(super) struct Connection {
    commands: mpsc::Sender<Command>,
    health: Arc<Health>,
    task: Arc<JoinHandle<()>>,
}

#[derive(Debug, Default)]
struct Health {
    /// Number of frames received.
    frames_received: AtomicU64,
    /// Consecutive attempts that timed out without a frame received.
    silent: AtomicU32,
    given_up: AtomicBool,
    /// The reason why the connection was closed.
    over: OnceLock<String>,
}

impl Health {
    fn why(&self) -> String {
        self.over
            .get()
            .map_or_else(|| "the connection was closed because the member did not respond".to_owned(), Clone::clone)
    }
}

type RequestResult = Result<Response, ClientError>;
type Message = Result<WatchResponse, ClientError>;

#[derive(Debug)]
enum Command {
    Request { request: Request, reply: oneshot::Sender<RequestResult> },
    Watch { request: WatchRequest, messages: mpsc::Sender<Message> },
}

impl Connection {
    /// Starts the connection's task on a newly connected stream.
    pub(super) fn over(stream: TcpStream) -> Self {
        // An error is harmless: small requests are only slower.
        let _ = stream.set_nodelay(true);
        let (commands, taken) = mpsc::channel(MAX_COMMANDS);
        let health = Arc::new(Health::default());
        let task = rt::task::spawn("store client connection", Driver::run(stream, taken, health.clone()));
        Self { commands, health, task: Arc::new(task) }
    }

    /// Returns whether the connection is usable, as far as is known.
    pub(super) fn is_usable(&self) -> bool {
        !self.commands.is_closed() && !self.health.given_up.load(Ordering::Relaxed)
    }

    /// Sends a request and waits for its response until `until`.
    pub(super) async fn request(&self, request: Request, until: Instant) -> RequestResult {
        let (reply, receiver) = oneshot::channel();
        let frames_received = self.frames_received();
        if let Err(error) = self.commands.try_send(Command::Request { request, reply }) {
            self.wait_for_capacity(error, until, frames_received).await?;
        }
        match timeout(until - Instant::now(), receiver).await {
            Ok(Ok(reply)) => reply,
            Ok(Err(_)) => Err(ClientError::Unknown(self.health.why())),
            Err(_) => {
                self.timed_out(frames_received);
                Err(ClientError::Unknown("timed out waiting for a response".to_owned()))
            }
        }
    }

    /// Waits for capacity in the command queue after a command could not be queued at once.
    async fn wait_for_capacity(
        &self,
        error: TrySendError<Command>,
        until: Instant,
        frames_received: u64,
    ) -> Result<(), ClientError> {
        let TrySendError::Full(command) = error else { return Err(ClientError::Unavailable(self.health.why())) };
        match timeout(until - Instant::now(), self.commands.send(command)).await {
            Ok(Ok(())) => Ok(()),
            Ok(Err(_)) => Err(ClientError::Unavailable(self.health.why())),
            Err(_) => {
                self.timed_out(frames_received);
                Err(ClientError::Unavailable("timed out while sending the request".to_owned()))
            }
        }
    }

    /// Opens a watch. The channel closes when the watch ends, possibly after a last error.
    pub(super) async fn watch(&self, request: WatchRequest) -> Result<mpsc::Receiver<Message>, ClientError> {
        let (messages, received) = mpsc::channel(MAX_UNREAD);
        let command = self.commands.send(Command::Watch { request, messages });
        command.await.map_err(|_| ClientError::Unavailable(self.health.why()))?;
        Ok(received)
    }

    /// Returns the number of frames received so far, to be passed to [`Self::timed_out`].
    pub(super) fn frames_received(&self) -> u64 {
        self.health.frames_received.load(Ordering::Relaxed)
    }

    /// Records a timeout of a request that started when [`Self::frames_received`] returned `frames_received`. Abandons
    /// the connection after [`MAX_SILENT_TIMEOUTS`] such timeouts without a frame received: after a partition, a new
    /// connection works much sooner than the old one, which waits for its retransmissions.
    pub(super) fn timed_out(&self, frames_received: u64) {
        if self.frames_received() > frames_received {
            self.health.silent.store(0, Ordering::Relaxed);
        } else if self.health.silent.fetch_add(1, Ordering::Relaxed) + 1 >= MAX_SILENT_TIMEOUTS {
            mark::sometimes!("client gives a silent connection up");
            self.health.given_up.store(true, Ordering::Relaxed);
            self.task.abort();
        }
    }
}

/// A request awaiting its response, and the position in the stream at which its frame begins.
struct Waiting {
    reply: oneshot::Sender<RequestResult>,
    begins: u64,
}

struct Driver {
    reader: FrameReader<OwnedReadHalf>,
    writer: OwnedWriteHalf,
    /// Encoded bytes not yet written to the socket.
    out: Vec<u8>,
    /// Total number of bytes written to the socket.
    sent: u64,
    last_id: u64,
    waiting: BTreeMap<u64, Waiting>,
    watches: BTreeMap<u64, mpsc::Sender<Message>>,
    health: Arc<Health>,
}

impl Driver {
    async fn run(stream: TcpStream, mut commands: mpsc::Receiver<Command>, health: Arc<Health>) {
        let (reader, writer) = stream.into_split();
        let mut driver = Driver {
            reader: FrameReader::new(reader, MAX_RESPONSE_FRAME),
            writer,
            out: PREAMBLE.to_vec(),
            sent: 0,
            last_id: 0,
            waiting: BTreeMap::new(),
            watches: BTreeMap::new(),
            health,
        };
        let why = match driver.drive(&mut commands).await {
            Ok(()) => "the connection is no longer used".to_owned(),
            Err(error) => format!("lost the connection: {error}"),
        };
        driver.fail_all(&why);
        // `set` cannot fail: no other place sets it.
        let _ = driver.health.over.set(why.clone());
        // Commands still in the queue were certainly not sent.
        commands.close();
        while let Ok(command) = commands.try_recv() {
            if let Command::Request { reply, .. } = command {
                let _ = reply.send(Err(ClientError::Unavailable(why.clone())));
            }
        }
    }

    /// Runs until the last user is gone (`Ok`) or the stream breaks.
    async fn drive(&mut self, commands: &mut mpsc::Receiver<Command>) -> io::Result<()> {
        let mut greeted = false;
        loop {
            tokio::select! {
                biased;
                command = commands.recv(), if self.out.len() < MAX_OUT_BYTES => {
                    let Some(command) = command else { return Ok(()) };
                    self.take(command);
                    while self.out.len() < MAX_OUT_BYTES && let Ok(command) = commands.try_recv() {
                        self.take(command);
                    }
                }
                taken = self.writer.write(&self.out), if !self.out.is_empty() => match taken? {
                    0 => return Err(io::ErrorKind::WriteZero.into()),
                    taken => {
                        self.out.drain(..taken);
                        self.sent += taken as u64;
                    }
                },
                frame = next_frame(&mut self.reader, &mut greeted) => {
                    let mut frame = frame?;
                    loop {
                        self.dispatch(decode(&frame)?);
                        let Some(next) = self.reader.buffered()? else { break };
                        frame = next;
                    }
                }
            }
        }
    }

    /// Encodes a command and registers its caller for the response.
    fn take(&mut self, command: Command) {
        self.last_id += 1;
        let (id, begins) = (self.last_id, self.sent + self.out.len() as u64);
        match command {
            Command::Request { request, reply } => {
                let message = ToMember { id, body: ToMemberBody::Request(request) };
                if let Err(error) = put_frame(&mut self.out, &message, MAX_REQUEST_FRAME) {
                    let _ = reply.send(Err(RefusedKind::InvalidArgument(error.to_string()).into()));
                    return;
                }
                self.waiting.insert(id, Waiting { reply, begins });
            }
            Command::Watch { request, messages } => {
                let message = ToMember { id, body: ToMemberBody::Watch(request) };
                if let Err(error) = put_frame(&mut self.out, &message, MAX_REQUEST_FRAME) {
                    let _ = messages.try_send(Err(RefusedKind::InvalidArgument(error.to_string()).into()));
                    return;
                }
                self.watches.insert(id, messages);
            }
        }
    }

    /// Delivers a message to the waiting caller. Drops it if the caller is gone.
    fn dispatch(&mut self, ToClient { id, body }: ToClient) {
        self.health.frames_received.fetch_add(1, Ordering::Relaxed);
        self.health.silent.store(0, Ordering::Relaxed);
        match body {
            ToClientBody::Response(response) => {
                if let Some(waiting) = self.waiting.remove(&id) {
                    let _ = waiting.reply.send(Ok(response));
                }
            }
            ToClientBody::Error(error) => {
                if let Some(waiting) = self.waiting.remove(&id) {
                    let _ = waiting.reply.send(Err(error));
                } else if let Some(messages) = self.watches.remove(&id) {
                    let _ = messages.try_send(Err(error));
                }
            }
            ToClientBody::Watch(message) => self.deliver(id, message),
        }
    }

    /// Delivers a message to a watch. Cancels the watch if its reader is gone or too far behind.
    fn deliver(&mut self, id: u64, message: WatchResponse) {
        let Some(messages) = self.watches.get(&id) else { return };
        let last = matches!(message, WatchResponse::Canceled { .. });
        let delivered = messages.try_send(Ok(message)).is_ok();
        if delivered && !last {
            return;
        }
        self.watches.remove(&id);
        if !last {
            let cancel = ToMember { id, body: ToMemberBody::CancelWatch };
            put_frame(&mut self.out, &cancel, MAX_REQUEST_FRAME).expect("a cancellation is a few bytes");
        }
    }

    /// Fails all waiting requests: as unavailable if they were not sent yet, otherwise as unknown.
    fn fail_all(&mut self, why: &str) {
        self.watches.clear();
        for (_, Waiting { reply, begins }) in std::mem::take(&mut self.waiting) {
            let unsent = begins >= self.sent;
            let error = if unsent { ClientError::Unavailable } else { ClientError::Unknown };
            let _ = reply.send(Err(error(why.to_owned())));
        }
    }
}

/// Returns the content of the next frame; checks the preamble before the first one. Cancel-safe.
async fn next_frame(reader: &mut FrameReader<OwnedReadHalf>, greeted: &mut bool) -> io::Result<bytes::Bytes> {
    if !*greeted {
        reader.preamble(&PREAMBLE).await?;
        *greeted = true;
    }
    reader.next().await?.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}
