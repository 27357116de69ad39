//! Client connections. Each has one task, which reads requests, writes responses and feeds the connection's watches.
//!
//! ```text
//! frames ─▶ read ─┬─ request + a slot in the queue ─▶ loop ─ response in that slot ─┐
//!                 └─ watch ─▶ feed (pulls from the tree) ───────────────────────────┴─▶ queue ─▶ write ─▶ frames
//! ```
//!
//! A slot for the response is reserved in the queue before the request goes to the loop. The loop therefore never waits
//! for a client, and the member stops reading from a client that does not read its responses.

use super::input::{Input, ReplyTo};
use super::shared::MemberState;
use super::watches;
use crate::protocol::{
    FrameReader, MAX_REQUEST_FRAME, MAX_RESPONSE_FRAME, PREAMBLE, ToClient, ToClientBody, ToMember, ToMemberBody,
    decode, put_frame,
};
use crate::types::ClientError;
use rt::net::{OwnedReadHalf, OwnedWriteHalf, TcpListener, TcpStream};
use rt::task::AbortOnDrop;
use rt::time::{sleep, timeout};
use std::io;
use std::sync::Arc;
use std::time::Duration;
use tokio::io::AsyncWriteExt;
use tokio::sync::mpsc;

/// Maximum number of client connections. An API server needs a handful; more than this means that a client leaks them.
const MAX_CONNECTIONS: usize = 4_096;

/// Maximum number of requests in progress plus messages waiting to be written, per connection.
const QUEUE_CAPACITY: usize = 256;

/// Maximum number of queued commands to open or cancel a watch. The queue stays short, because processing one takes no
/// longer than a pull.
const MAX_WATCH_COMMANDS: usize = 16;

/// Maximum number of response bytes that are batched into one write.
const MAX_WRITE_BYTES: usize = 256 << 10;

/// Time limit for the preamble; after it, the connection is closed.
const PREAMBLE_TIMEOUT: Duration = Duration::from_secs(5);

/// Backoff after a failure to accept a connection, such as too many open files.
const ACCEPT_BACKOFF: Duration = Duration::from_millis(100);

/// The listener for clients, with the state that their connections share.
#[derive(Clone)]
pub struct ClientListener {
    pub inbox: mpsc::Sender<Input>,
    /// The state from which watches read.
    pub shared: Arc<MemberState>,
    /// Time without events after which a watch that asked for bookmarks receives one.
    pub progress_interval: Duration,
}

impl ClientListener {
    /// Accepts clients forever.
    pub async fn run(self, listener: TcpListener) {
        let mut connections: Vec<AbortOnDrop<()>> = Vec::new();
        loop {
            match listener.accept().await {
                Ok((stream, address)) => {
                    connections.retain(|connection| !connection.is_finished());
                    if connections.len() < MAX_CONNECTIONS {
                        let serve = self.clone().serve(stream);
                        connections.push(rt::task::spawn("client-connection", serve).abort_on_drop());
                    } else {
                        tracing::warn!(
                            %address,
                            "refused a client: the limit of {MAX_CONNECTIONS} connections is reached"
                        );
                    }
                }
                Err(error) => {
                    tracing::warn!(%error, "cannot accept client connections");
                    sleep(ACCEPT_BACKOFF).await;
                }
            }
        }
    }

    /// Serves one connection until it closes. An error is only logged.
    async fn serve(self, stream: TcpStream) {
        if stream.set_nodelay(true).is_err() {
            return;
        }
        let (reader, writer) = stream.into_split();
        let (answers, queue) = mpsc::channel(QUEUE_CAPACITY);
        let (commands, orders) = mpsc::channel(MAX_WATCH_COMMANDS);
        let read = read(reader, &self.inbox, answers.clone(), commands);
        let ended = tokio::select! {
            biased;
            ended = write(writer, queue) => ended,
            ended = read => ended,
            () = watches::feed(&self.shared, self.progress_interval, orders, &answers) => Ok(()),
        };
        if let Err(error) = ended {
            tracing::debug!(%error, "a client's connection ended");
        }
    }
}

/// Reads requests from the connection until it closes.
async fn read(
    reader: OwnedReadHalf,
    inbox: &mpsc::Sender<Input>,
    answers: mpsc::Sender<ToClient>,
    commands: mpsc::Sender<watches::Command>,
) -> io::Result<()> {
    let mut frames = FrameReader::new(reader, MAX_REQUEST_FRAME);
    timeout(PREAMBLE_TIMEOUT, frames.preamble(&PREAMBLE)).await.map_err(|_| io::ErrorKind::TimedOut)??;
    let gone = |_| io::Error::from(io::ErrorKind::BrokenPipe);
    while let Some(frame) = frames.next().await? {
        let ToMember { id, body } = decode(&frame)?;
        match body {
            ToMemberBody::Request(request) => {
                let place = answers.clone().reserve_owned().await.map_err(|_| io::ErrorKind::BrokenPipe)?;
                let to = ReplyTo::Client { id, place };
                inbox
                    .send(Input::Request { request, to, from_reserve: false })
                    .await
                    .map_err(|_| io::ErrorKind::BrokenPipe)?;
            }
            ToMemberBody::Watch(request) => {
                commands.send(watches::Command::Open { id, request }).await.map_err(gone)?
            }
            ToMemberBody::CancelWatch => commands.send(watches::Command::Cancel { id }).await.map_err(gone)?,
        }
    }
    Ok(())
}

/// Writes responses until the connection breaks, batching those that are ready.
async fn write(mut writer: OwnedWriteHalf, mut queue: mpsc::Receiver<ToClient>) -> io::Result<()> {
    let mut out = PREAMBLE.to_vec();
    while let Some(first) = queue.recv().await {
        put(&mut out, first);
        while out.len() < MAX_WRITE_BYTES
            && let Ok(next) = queue.try_recv()
        {
            put(&mut out, next);
        }
        writer.write_all(&out).await?;
        out.clear();
        // Frees the memory that one huge response needed.
        out.shrink_to(MAX_WRITE_BYTES);
    }
    Ok(())
}

/// Appends a response, or an error if the response exceeds the frame limit.
fn put(out: &mut Vec<u8>, message: ToClient) {
    if let Err(error) = put_frame(out, &message, MAX_RESPONSE_FRAME) {
        // The request may have had an effect: the response alone does not show that.
        let why = format!("{error}; request less data at once");
        let body = ToClientBody::Error(ClientError::Unknown(why));
        put_frame(out, &ToClient { id: message.id, body }, MAX_RESPONSE_FRAME).expect("an error is short");
    }
}
