//! Transfer of snapshots to followers that need entries which the leader's log no longer has.
//!
//! ```text
//! leader:   Body::Snapshot ─▶ ship: the applied state ─▶ offer, chunks ─▶ ... ─▶ verdict ─▶ report_snapshot
//! follower: receive: chunks, checksums ─▶ decode ─▶ save durably ─▶ loop: step Body::Snapshot ─▶ install
//! ```
//!
//! Each snapshot has its own connection, so that heartbeats never wait behind it. The receiver sends one byte per
//! chunk, and further bytes while it decodes and saves. A side that receives nothing for [`IDLE_TIMEOUT`] aborts, and
//! the leader retries.
//!
//! **Invariant:** Raft receives the message only after the whole snapshot is verified and durable
//! (test `a_snapshot_cut_short_or_damaged_is_refused`).

use super::input::Input;
use super::peer::{Hello, MAX_FRAME, Purpose, Route, dial};
use super::shared::MemberState;
use crate::format::Format;
use crate::protocol::{FrameReader, decode, put_frame};
use crate::snapshot_file::SnapshotDir;
use crate::state::StateMachine;
use bytes::Bytes;
use raft::{Body, Message, NodeId, SnapshotMeta};
use rt::net::{OwnedReadHalf, OwnedWriteHalf, TcpStream};
use rt::time::{sleep, timeout};
use serde::{Deserialize, Serialize};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::{AsyncRead, AsyncReadExt, AsyncWrite, AsyncWriteExt};
use tokio::sync::{Semaphore, mpsc};

/// Time without any data after which either side aborts. It is longer than the slowest useful round trip, and short
/// because the leader sends the follower nothing else meanwhile.
const IDLE_TIMEOUT: Duration = Duration::from_secs(3);

/// Interval at which the receiver sends a byte while it decodes and saves.
const KEEPALIVE_INTERVAL: Duration = Duration::from_millis(500);

/// Maximum number of snapshots received at once. A new leader's snapshot must not wait for an old leader's to time out.
/// Each needs memory for a whole state.
const MAX_RECEIVING: usize = 2;

/// Size limit of a snapshot, in bytes: twice the default quota, because the quota only covers keys and values.
const MAX_SNAPSHOT_BYTES: u64 = 16 << 30;

/// Size limit of a chunk, in bytes. It has to arrive within [`IDLE_TIMEOUT`], however large a record is.
const MAX_CHUNK_BYTES: usize = 128 << 10;

/// Byte by which the receiver shows that it is still working.
const ALIVE: u8 = 0;
/// Byte by which the receiver reports that the snapshot is durable, or that it does not need it.
const ACCEPTED: u8 = 1;

/// First frame of a transfer.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Offer {
    /// The Raft message that the snapshot belongs to.
    message: Message,
    /// Total size of the chunks that follow, in bytes.
    length: u64,
}

/// A chunk of the snapshot: large compared with its envelope, and quickly sent even over a slow link.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
struct Chunk {
    crc32c: u32,
    data: Bytes,
}

/// A snapshot that was received completely and is durable.
pub struct Received {
    /// The message to pass to Raft.
    pub message: Message,
    /// The index, term and voters of the snapshot.
    pub meta: SnapshotMeta,
    /// The state decoded from the snapshot.
    pub state: StateMachine,
}

/// Everything needed to receive snapshots.
#[derive(Clone)]
pub struct Incoming {
    snapshots: Arc<SnapshotDir>,
    shared: Arc<MemberState>,
    reads: Format,
    gate: Arc<Semaphore>,
}

impl Incoming {
    /// Accepts snapshots that are newer than `shared` and in a format up to `reads`, and saves them to `snapshots`.
    pub fn new(snapshots: Arc<SnapshotDir>, shared: Arc<MemberState>, reads: Format) -> Self {
        Self { snapshots, shared, reads, gate: Arc::new(Semaphore::new(MAX_RECEIVING)) }
    }
}

/// Sends `state` as the snapshot that `message` describes.
///
/// # Errors
/// The follower did not accept the snapshot; it can be sent again later.
pub async fn ship(route: Route, message: Message, state: StateMachine) -> io::Result<()> {
    let (length, state) = rt::task::unblock("measure a snapshot", move || (state.snapshot_bytes() as u64, state)).await;
    let hello = Hello { purpose: Purpose::Snapshot, ..route.hello };
    let (mut reader, writer) = dial(&route.address, &route.tls).await?.into_split();
    tokio::select! {
        biased;
        verdict = await_verdict(&mut reader) => verdict,
        Err(error) = deliver(writer, hello, Offer { message, length }, &state) => Err(error),
    }
}

/// Sends the snapshot in chunks, and then keeps the connection open until the future is dropped.
async fn deliver(mut writer: OwnedWriteHalf, hello: Hello, offer: Offer, state: &StateMachine) -> io::Result<()> {
    let mut out = hello.encode().to_vec();
    put_frame(&mut out, &offer, MAX_FRAME).map_err(io::Error::other)?;
    for data in state.snapshot().flat_map(split) {
        let chunk = Chunk { crc32c: crc32c::crc32c(&data), data };
        put_frame(&mut out, &chunk, MAX_FRAME).map_err(io::Error::other)?;
        writer.write_all(&out).await?;
        out.clear();
    }
    writer.write_all(&out).await?;
    std::future::pending().await
}

fn split(mut data: Bytes) -> impl Iterator<Item = Bytes> {
    std::iter::from_fn(move || {
        (!data.is_empty())
            .then(|| data.split_to(data.len().min(rt::knob("snapshot chunk size", MAX_CHUNK_BYTES, 1 << 10))))
    })
}

async fn await_verdict(reader: &mut OwnedReadHalf) -> io::Result<()> {
    loop {
        match timeout(IDLE_TIMEOUT, reader.read_u8()).await.map_err(|_| io::ErrorKind::TimedOut)?? {
            ALIVE => {}
            ACCEPTED => return Ok(()),
            other => return Err(io::Error::other(format!("invalid response {other} from the receiver"))),
        }
    }
}

/// Receives one snapshot and passes it to the loop.
pub async fn receive(stream: TcpStream, from: NodeId, incoming: Incoming, inbox: &mpsc::Sender<Input>) {
    let Ok(_permit) = incoming.gate.try_acquire() else { return };
    let (reader, mut writer) = stream.into_split();
    match take(reader, &mut writer, from, &incoming, inbox).await {
        // If this byte is lost, the leader also learns it from Raft.
        Ok(()) => drop(writer.write_u8(ACCEPTED).await),
        Err(error) => tracing::warn!(leader = from, %error, "cannot receive a snapshot"),
    }
}

async fn take(
    reader: OwnedReadHalf,
    writer: &mut OwnedWriteHalf,
    from: NodeId,
    incoming: &Incoming,
    inbox: &mpsc::Sender<Input>,
) -> io::Result<()> {
    let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
    let mut frames = FrameReader::new(reader, MAX_FRAME);
    let Offer { message, length } = decode(&next(&mut frames).await?)?;
    let foreign = || io::Error::other("the snapshot is not from the member that offers it");
    let Body::Snapshot { meta } = &message.body else { return Err(foreign()) };
    if message.from != from || length > MAX_SNAPSHOT_BYTES {
        return Err(foreign());
    }
    let meta = meta.clone();
    if meta.index <= incoming.shared.applied() {
        // Raft's response reports this member's progress to the leader. The data is not needed.
        return inbox.send(Input::Message(message)).await.map_err(gone);
    }
    let data = collect(&mut frames, writer, length).await?;
    let kept = with_keepalive(writer, persist(incoming, meta.clone(), data)).await?;
    let received = Received { message, meta, state: kept };
    inbox.send(Input::Received(Box::new(received))).await.map_err(gone)
}

/// Returns the content of the chunks, in order.
async fn collect<R: AsyncRead + Unpin, W: AsyncWrite + Unpin>(
    frames: &mut FrameReader<R>,
    writer: &mut W,
    length: u64,
) -> io::Result<Vec<Bytes>> {
    let (mut data, mut missing) = (Vec::new(), length);
    while missing > 0 {
        let chunk: Chunk = decode(&next(frames).await?)?;
        if crc32c::crc32c(&chunk.data) != chunk.crc32c || chunk.data.is_empty() {
            return Err(io::Error::other("a chunk of the snapshot is damaged"));
        }
        missing = missing
            .checked_sub(chunk.data.len() as u64)
            .ok_or_else(|| io::Error::other("the snapshot is longer than announced"))?;
        data.push(chunk.data);
        writer.write_u8(ALIVE).await?;
    }
    Ok(data)
}

async fn next<R: AsyncRead + Unpin>(frames: &mut FrameReader<R>) -> io::Result<Bytes> {
    let frame = timeout(IDLE_TIMEOUT, frames.next()).await.map_err(|_| io::ErrorKind::TimedOut)??;
    frame.ok_or_else(|| io::ErrorKind::UnexpectedEof.into())
}

/// Decodes a received snapshot and makes it durable.
async fn persist(incoming: &Incoming, meta: SnapshotMeta, data: Vec<Bytes>) -> io::Result<StateMachine> {
    let encoded = data.clone();
    let decoded = rt::task::unblock("decode a snapshot", move || StateMachine::decode(encoded)).await;
    let state = decoded.and_then(|state| state.within(incoming.reads)).map_err(io::Error::other)?;
    if state.index() != meta.index {
        return Err(io::Error::other(format!("the snapshot has the index {}, not {}", state.index(), meta.index)));
    }
    let data_bytes = data.iter().map(Bytes::len).sum();
    incoming.snapshots.save(&meta, data_bytes, data).await?;
    Ok(state)
}

/// Sends a byte every [`KEEPALIVE_INTERVAL`] until `work` is done.
async fn with_keepalive<T>(writer: &mut OwnedWriteHalf, work: impl Future<Output = io::Result<T>>) -> io::Result<T> {
    let mut work = std::pin::pin!(work);
    loop {
        tokio::select! {
            biased;
            done = &mut work => return done,
            () = sleep(KEEPALIVE_INTERVAL) => writer.write_u8(ALIVE).await?,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the result of receiving these chunks if `length` bytes were announced. `change` may damage each chunk.
    fn check(length: u64, change: impl Fn(usize, &mut Chunk)) -> Result<Vec<u8>, String> {
        simulator::block_on(async {
            let (ours, theirs) = tokio::io::duplex(1 << 20);
            let (reader, mut writer) = tokio::io::split(ours);
            let (_acks, mut sender) = tokio::io::split(theirs);
            let mut out = Vec::new();
            for (at, piece) in [&b"abc"[..], b"de"].into_iter().enumerate() {
                let mut chunk = Chunk { crc32c: crc32c::crc32c(piece), data: piece.into() };
                change(at, &mut chunk);
                put_frame(&mut out, &chunk, MAX_FRAME).unwrap();
            }
            sender.write_all(&out).await.unwrap();
            sender.shutdown().await.unwrap();
            let mut frames = FrameReader::new(reader, MAX_FRAME);
            let collected = collect(&mut frames, &mut writer, length).await;
            collected.map(|pieces| pieces.concat()).map_err(|error| error.to_string())
        })
    }

    #[test]
    fn a_snapshot_cut_short_or_damaged_is_refused() {
        assert_eq!(check(5, |_, _| {}).unwrap(), b"abcde");
        assert_eq!(check(3, |_, _| {}).unwrap(), b"abc", "what follows is not its business");
        assert_eq!(check(4, |_, _| {}).unwrap_err(), "the snapshot is longer than announced");
        assert_eq!(check(6, |_, _| {}).unwrap_err(), "unexpected end of file");
        let damaged = check(5, |at, chunk| {
            if at == 1 {
                chunk.data = b"dE"[..].into()
            }
        });
        assert_eq!(damaged.unwrap_err(), "a chunk of the snapshot is damaged");
        let empty = check(5, |_, chunk| *chunk = Chunk { crc32c: 0, data: Bytes::new() });
        assert_eq!(empty.unwrap_err(), "a chunk of the snapshot is damaged");
    }
}
