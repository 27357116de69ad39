//! Incoming connections between members: the ones that other members dial.
//!
//! The dialling member first sends its id, its cluster and the purpose of the connection. Connections from non-members
//! are closed. A newer connection from a member replaces its older one, which may be half open since that member lost
//! power.

use super::frame::{Frame, HELLO_LEN, Hello, MAX_FRAME, Purpose};
use super::inquiry;
use crate::protocol::{FrameReader, decode};
use crate::roster::plan::DOWN_TIMEOUT;
use crate::server::input::Input;
use crate::server::shared::MemberState;
use crate::server::snapshot_transfer::{self, Incoming};
use crate::server::{MemberAddress, PeerTls};
use crate::wal::Identity;
use raft::NodeId;
use rt::net::{TcpListener, TcpStream};
use rt::task::AbortOnDrop;
use rt::time::{Instant, sleep, sleep_until, timeout};
use std::collections::{BTreeMap, VecDeque};
use std::io;
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;
use tokio::io::{AsyncReadExt, AsyncWriteExt};
use tokio::sync::{mpsc, oneshot};

/// Maximum number of connections that [`callers`] reads: several from each member.
const MAX_CALLS: usize = 64;
/// Maximum number of connections from members. Two per member and purpose suffice; the rest allows for half-open ones.
const MAX_CONNECTIONS: usize = 64;

/// Maximum number of connections that have not identified themselves. Above it, a new one replaces the oldest, so that
/// idle connections cannot keep a member out.
const MAX_UNIDENTIFIED: usize = 64;

/// Time limit for a connection to identify itself; after it, the connection is closed.
const HELLO_TIMEOUT: Duration = Duration::from_secs(5);

/// Delay before received frames are acknowledged. It is long because an acknowledgement only shows that the connection
/// works, and well below the dialling member's timeout.
pub(super) const ACK_DELAY: Duration = Duration::from_millis(400);

/// Backoff after a failure to accept a connection, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// Accepts connections from other members. Contains everything that such a connection needs.
#[derive(Clone)]
pub struct PeerListener {
    shared: Arc<MemberState>,
    inbox: mpsc::Sender<Input>,
    /// Destination of incoming snapshots, once the member has an ID.
    incoming: Arc<OnceLock<Incoming>>,
    current: Arc<Mutex<BTreeMap<NodeId, oneshot::Sender<()>>>>,
}

impl PeerListener {
    /// Creates a listener that accepts only inquiries until `incoming` is set.
    pub fn new(shared: Arc<MemberState>, inbox: mpsc::Sender<Input>, incoming: Arc<OnceLock<Incoming>>) -> Self {
        Self { shared, inbox, incoming, current: Arc::default() }
    }

    /// Accepts connections forever.
    pub async fn run(self, listener: TcpListener) {
        let (known, mut introduced) = mpsc::channel(1);
        let mut strangers: VecDeque<AbortOnDrop<()>> = VecDeque::new();
        let mut connections: Vec<AbortOnDrop<()>> = Vec::new();
        loop {
            tokio::select! {
                biased;
                introduced = introduced.recv() => {
                    let Some((stream, hello)) = introduced else { return };
                    connections.retain(|connection| !connection.is_finished());
                    if connections.len() < MAX_CONNECTIONS {
                        let serve = self.clone().serve(stream, hello);
                        connections.push(rt::task::spawn("peer-inbound", serve).abort_on_drop());
                    }
                }
                accepted = listener.accept() => match accepted {
                    Ok((stream, _)) => {
                        strangers.retain(|stranger| !stranger.is_finished());
                        if strangers.len() == MAX_UNIDENTIFIED {
                            tracing::warn!("too many unidentified connections to the peer port; closing the oldest");
                            strangers.pop_front();
                        }
                        let identify = self.clone().identify(stream, known.clone());
                        strangers.push_back(rt::task::spawn("peer-greeting", identify).abort_on_drop());
                    }
                    Err(error) => {
                        tracing::warn!(%error, "cannot accept peer connections");
                        sleep(ACCEPT_BACKOFF).await;
                    }
                },
            }
        }
    }

    /// Waits for a connection to identify itself, and passes it on if it comes from a member.
    async fn identify(self, stream: TcpStream, known: mpsc::Sender<(TcpStream, Hello)>) {
        match timeout(HELLO_TIMEOUT, self.read_hello(stream)).await {
            Ok(Some(introduced)) => drop(known.send(introduced).await),
            Ok(None) => {}
            Err(_) => tracing::warn!("closed a connection to the peer port: it did not identify itself in time"),
        }
    }

    async fn read_hello(&self, stream: TcpStream) -> Option<(TcpStream, Hello)> {
        let (stream, hello) = greet(stream, &self.shared.config.peer_tls).await?;
        let addressee = Identity { cluster: hello.cluster_id, member: hello.to };
        if hello.purpose != Purpose::Inquiry && addressee != self.shared.identity() {
            // Expected during every replacement. A misplaced member detects the problem through its survey.
            tracing::debug!(from = hello.from, %addressee, "refused a connection for another member");
            return None;
        }
        Some((stream, hello))
    }

    /// Serves a member's connection until it closes.
    async fn serve(self, stream: TcpStream, hello: Hello) {
        match hello.purpose {
            Purpose::Messages => {
                let (retire, retired) = oneshot::channel();
                rt::lock(&self.current).retain(|_, connection| !connection.is_closed());
                rt::lock(&self.current).insert(hello.from, retire);
                tokio::select! {
                    biased;
                    _ = retired => {}
                    ended = listen(stream, hello.from, &self.shared, &self.inbox) => match ended {
                        Ok(()) => {}
                        Err(error) => tracing::debug!(peer = hello.from, %error, "a peer's connection ended"),
                    },
                }
            }
            Purpose::Snapshot => {
                if let Some(incoming) = self.incoming.get() {
                    snapshot_transfer::receive(stream, hello.from, incoming.clone(), &self.inbox).await;
                }
            }
            Purpose::Inquiry => inquiry::serve(stream, &self.inbox).await,
        }
    }
}

/// Listens for a few seconds in the place of a member that does not run. Returns those who still count it as a member
/// of their cluster, or nobody if the address is not available.
pub async fn callers(address: &str, tls: &PeerTls) -> Vec<MemberAddress> {
    let Ok(listener) = TcpListener::bind(address).await else { return Vec::new() };
    let deadline = Instant::now() + DOWN_TIMEOUT;
    let mut calls = Vec::new();
    while let Ok(Ok((stream, _))) = timeout(deadline - Instant::now(), listener.accept()).await
        && calls.len() < MAX_CALLS
    {
        let tls = tls.clone();
        let call = async move {
            let (stream, _) = greet(stream, &tls).await.filter(|(_, hello)| hello.purpose == Purpose::Messages)?;
            let (reader, _writer) = stream.into_split();
            let first = FrameReader::new(reader, MAX_FRAME).next().await.ok()??;
            if let Ok(Frame::Report(report)) = decode(&first) { Some(report.address) } else { None }
        };
        calls.push(rt::task::spawn("peer-call", timeout(HELLO_TIMEOUT, call)).abort_on_drop());
    }
    let mut callers = Vec::new();
    for call in calls {
        callers.extend(call.await.ok().and_then(Result::ok).flatten());
    }
    callers
}

/// Reads the hello of a connection that has a member's certificate.
async fn greet(stream: TcpStream, tls: &PeerTls) -> Option<(TcpStream, Hello)> {
    let secured = stream.secure(&tls.server).await;
    let mut stream = secured.inspect_err(|error| tracing::warn!(%error, "TLS handshake with a peer failed")).ok()?;
    if !tls.admits(stream.peer_subject()) {
        tracing::warn!(shown = ?stream.peer_subject(), "refused a connection: its certificate is not a member's");
        return None;
    }
    let mut hello = [0; HELLO_LEN];
    stream.read_exact(&mut hello).await.ok()?;
    let hello = Hello::decode(hello).inspect_err(|error| tracing::warn!(%error, "refused a peer's connection")).ok()?;
    Some((stream, hello))
}

/// Passes incoming frames to the loop and acknowledges them, until the connection or the loop ends.
async fn listen(stream: TcpStream, from: NodeId, shared: &MemberState, inbox: &mpsc::Sender<Input>) -> io::Result<()> {
    let (reader, mut writer) = stream.into_split();
    let mut frames = FrameReader::new(reader, MAX_FRAME);
    let mut received: u64 = 0;
    let mut alarm = sleep_until(Instant::now());
    let mut owing = false;
    writer.write_all(&received.to_le_bytes()).await?;
    loop {
        tokio::select! {
            biased;
            frame = frames.next() => {
                let Some(frame) = frame? else { return Ok(()) };
                received += 1;
                let frame = decode(&frame)?;
                if is_foreign(&frame, shared) {
                    return Err(io::Error::other("it is a member of another cluster"));
                }
                if inbox.send(input(from, frame)).await.is_err() {
                    return Ok(());
                }
                if !owing {
                    owing = true;
                    alarm = sleep_until(Instant::now() + ACK_DELAY);
                }
            }
            () = &mut alarm, if owing => {
                owing = false;
                writer.write_all(&received.to_le_bytes()).await?;
            }
        }
    }
}

/// Returns whether a frame is from another cluster that was founded before rosters with the same list of members.
fn is_foreign(frame: &Frame, shared: &MemberState) -> bool {
    let Frame::Report(report) = frame else { return false };
    let roster = shared.roster();
    roster.is_agreed() && report.cluster.is_some_and(|cluster| cluster != roster.cluster)
}

/// Converts a frame to an input of the loop.
fn input(from: NodeId, frame: Frame) -> Input {
    match frame {
        Frame::Raft(message) => Input::Message(message),
        Frame::Ask { id, request } => Input::Forwarded { from, id, request },
        Frame::Answer { id, outcome } => Input::ForwardedResponse { id, outcome },
        Frame::Report(report) => Input::Report(from, report),
        Frame::Ping(sent) => Input::Ping(from, sent),
        Frame::Pong(pong) => Input::Pong(from, pong),
    }
}
